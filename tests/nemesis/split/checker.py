"""Judges the calls around a network partition. Times are seconds since the cut."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from benchmarks.harness.calls import percentile

SIDES = {"six": 6, "three": 3}
"""The number of members on each side."""

DETECTION_SECONDS = 3.0
"""A write that is sent across the cut before that is detected may end as ``Indeterminate``."""


class Write(NamedTuple):
    """A ``put`` of a new key, or an ``add`` of a new item. ``seconds`` count from when it was
    ``due``, so that a stalled caller hides no delay."""

    side: str
    kind: str
    key: str
    value: str
    due: float
    seconds: float = 0.0
    error: str = ""
    sloppy: bool = False


def judge(writes, missing, *, cut_seconds, p99_ms):
    """The lines of the report, and the broken promises."""
    lines, findings = [f"{'calls':>26} {'failed':>7} {'p50 ms':>8} {'p99 ms':>8} {'max ms':>8}"], []
    for side in SIDES:
        periods = {"before": [], "first 3 s": [], "cut": [], "repaired": []}
        for write in writes:
            if write.side == side:
                passed = sum(write.due >= at for at in (0, DETECTION_SECONDS, cut_seconds))
                [*periods.values()][passed].append(write)
        lines += [_row(f"{side}, {name}", calls) for name, calls in periods.items()]
        if failed := [it for it in periods["cut"] + periods["repaired"] if it.error]:
            findings.append(f"{len(failed)} calls failed among the {side}, such as {failed[0]}")
        if _latency_ms(periods["cut"], 0.99) >= p99_ms:
            findings.append(f"the p99 among the {side} is not under {p99_ms:g} ms")
        if not any(it.sloppy for it in periods["cut"]):
            findings.append(f"no put among the {side} was sloppy, so the run shows nothing")
    lines.append(f"{len(missing)} acknowledged writes are missing after the repair")
    if missing:
        findings.append(f"writes are lost, such as {missing[0]}")
    return lines, findings


def missing_from(stored, writes):
    """The acknowledged writes whose value is not among those that are ``stored`` for their key."""
    return [it for it in writes if not it.error and it.value not in stored.get(it.key, ())]


def _latency_ms(calls, fraction):
    return 1000 * percentile((it.seconds for it in calls), fraction)


def _row(name, calls):
    errors = Counter(f"{it.kind} {it.error.partition(':')[0]}" for it in calls if it.error)
    times = " ".join(f"{_latency_ms(calls, fraction):8.1f}" for fraction in (0.5, 0.99, 1))
    kinds = ", ".join(f"{count} {error}" for error, count in errors.items())
    return f"{name:<18} {len(calls):7} {errors.total():7} {times}  {kinds}".rstrip()
