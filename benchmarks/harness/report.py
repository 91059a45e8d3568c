"""The report of a run: a table for the terminal, and a JSON document for later comparison."""

from __future__ import annotations

import itertools
import json
import platform
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from importlib import metadata
from typing import Any, Final

import zmq

import dynamokv
from benchmarks.harness import machine
from benchmarks.harness.figures import Row, is_cut_off

FORMAT: Final = 1
"""The version of the JSON document."""

NOISY_SHARE: Final = 0.05
"""If other programs use more of the machine than this, absolute figures are unreliable."""

COLUMNS: Final = ("", "median", "low", "high", "unit", "target", "verdict")


def begin(what: str, *, quick: bool) -> dict[str, Any]:
    """The head of the document: what is measured, when, where, and with which versions."""
    python = f"{platform.python_implementation()} {platform.python_version()}"
    return {
        "format": FORMAT,
        "began": datetime.now(UTC).isoformat(timespec="seconds"),
        "what": what,
        "command": what,
        "quick": quick,
        "machine": machine.describe(),
        "versions": {
            "python": f"{python} free-threaded" if machine.is_free_threaded() else python,
            "dynamokv": dynamokv.__version__,
            "libzmq": zmq.zmq_version(),
            **{name: metadata.version(name) for name in ("pyzmq", "cbor2", "xxhash", "zstandard")},
        },
    }


def as_json(document: Mapping[str, Any], rows: Iterable[Row]) -> str:
    entries = [
        {
            "name": row.name,
            **row.figure._asdict(),
            "median": row.median,
            "low": min(row.values),
            "high": max(row.values),
            "values": row.values,
            "target": str(row.target) if row.target else None,
            "verdict": row.verdict or None,
        }
        for row in rows
    ]
    return json.dumps({**document, "rows": entries}, indent=1) + "\n"


def headline(document: Mapping[str, Any]) -> list[str]:
    """The lines above the table."""
    lines = [_host(document), _listed(document["versions"])]
    if document["quick"]:
        lines.append("quick run: too short for the figures to be meaningful")
    return lines


def table(rows: Sequence[Row]) -> list[str]:
    """One line for each row, under the headings of the groups."""
    widths = [max(map(len, column)) for column in zip(COLUMNS, *map(_cells, rows), strict=True)]
    head = COLUMNS if any(row.target for row in rows) else (*COLUMNS[:-2], "", "")
    lines = [_aligned(head, widths)]
    for group, grouped in itertools.groupby(rows, lambda row: row.figure.group):
        lines += ["", group, *(_aligned(_cells(row), widths) for row in grouped)]
    return lines


def missed(rows: Iterable[Row]) -> list[str]:
    """One line for each missed target, with its reason."""
    return [
        f"{row.verdict}: {row.figure.group}: {row.figure.label}: {row.target} {row.figure.unit}, "
        f"because {row.target.reason}"
        for row in rows
        if row.target and row.verdict != "met"
    ]


def noise(share: float) -> str:
    text = f"other programs used {share:.0%} of the CPU time during the run"
    return f"{text}: the machine was not idle" if share > NOISY_SHARE else text


def shown(value: float) -> str:
    """A count as it is; another value with three significant digits, and at most two decimals."""
    if isinstance(value, int) or value >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _host(document: Mapping[str, Any]) -> str:
    return "{cpu}, {cores} cores, {kernel}".format(**document["machine"])


def _listed(versions: Mapping[str, str]) -> str:
    return ", ".join(f"{name} {version}" for name, version in versions.items())


def _cells(row: Row) -> tuple[str, ...]:
    numbers = (
        f"over {shown(it)}" if is_cut_off(it, row.figure.cut_off_at) else shown(it)
        for it in (row.median, min(row.values), max(row.values))
    )
    return (f"  {row.figure.label}", *numbers, row.figure.unit, str(row.target or ""), row.verdict)


def _aligned(cells: Sequence[str], widths: Sequence[int]) -> str:
    columns = zip(cells, "<>>><><", widths, strict=True)
    return "  ".join(f"{cell:{side}{width}}" for cell, side, width in columns).rstrip()
