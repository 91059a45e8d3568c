"""What a run found, and what it counted."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from typing import NamedTuple

from tests.nemesis.history import Outcome, grouped
from tests.nemesis.workloads.workload import Finding

KEYS_SHOWN = 3
"""Of each workload, in the summary."""
CALLS_SHOWN = 8
CALM = "between faults"


class BadKey(NamedTuple):
    """A key with findings, and all of its calls."""

    workload: str
    key: str
    findings: list[Finding]
    calls: list

    @property
    def moment(self):
        """When its first finding was complete."""
        return max(call.begin for call in self.findings[0].calls or self.calls)

    def lines(self, findings):
        for finding in findings:
            yield f"{self.workload}, key {self.key}: {finding.text}"
            yield from (f"    {call}" for call in finding.calls[:CALLS_SHOWN])


class Verdict:
    """The outcome of one run.

    Attributes:
        injected: counts the faults.
        problems: the findings that belong to no key.
        notes: further lines of the summary.
        why_not: counts the reasons of those that lacked leases or loans at the end of a calm.
        borrowing: for each calm, whether a client had borrowed keys at its end, and a member.
    """

    def __init__(self, injected, problems):
        self.injected = injected
        self.problems = problems
        self.notes = []
        self.why_not = Counter()
        self.borrowing = defaultdict(list)
        self.counts = {}
        self.bad_keys = []

    @property
    def passed(self):
        return not self.problems and not self.bad_keys

    def judge(self, calls, workloads, seconds):
        by_workload = grouped(calls, lambda call: call.workload)
        for workload in workloads:
            own = by_workload[workload.name]
            counts = self.counts[workload.name] = Counter(f"calls {call.outcome}" for call in own)
            for key, of_key in grouped(own, lambda call: call.key).items():
                if findings := [*_unexpected(of_key), *workload.check(of_key, counts)]:
                    self.bad_keys.append(BadKey(workload.name, key, findings, of_key))
            for what, in_a_minute in workload.needed.items():
                if counts[what] < (needed := math.ceil(in_a_minute * seconds / 60)):
                    self.problems.append(
                        f"too little happened: {workload.name} counted {counts[what]} {what},"
                        f" and needs {needed}"
                    )
        self.bad_keys.sort(key=lambda bad: bad.moment)

    def judge_reads(self, reads, share_min):
        """``reads`` are those of a ``Ring``. With few local ones, a run says little about loans."""
        for (when, who), counts in reads.items():
            local, total = counts["local"], counts.total()
            share = local / max(1, total)
            self.notes.append(
                f"{when}, {local:,} of the {who}' {total:,} reads were local: {share:.0%}"
            )
            if (when, who) == (CALM, "clients") and share < share_min:
                self.problems.append(
                    f"too little happened: under {share_min:.0%} of the clients' reads were local"
                )
        for who, calms in self.borrowing.items():
            self.notes.append(f"{who} had borrowed keys after {sum(calms)} of {len(calms)} calms")
        self.notes += (f"  {n:,} times: {why}" for why, n in self.why_not.most_common())

    def summary(self):
        lines = [f"faults: {_listed(self.injected)}"]
        lines += (f"{name}: {_listed(counts)}" for name, counts in self.counts.items())
        lines += self.notes + self.problems
        for name, bad_keys in grouped(self.bad_keys, lambda bad: bad.workload).items():
            first = bad_keys[0].moment
            lines.append(f"\n{name}: findings in {len(bad_keys)} keys, the first at {first:.1f} s")
            kinds = Counter(finding.text for bad in bad_keys for finding in bad.findings)
            lines += (f"  {count:,} times: {text}" for text, count in kinds.items())
            for bad in bad_keys[:KEYS_SHOWN]:
                lines += bad.lines(bad.findings[:1])
        return "\n".join([*lines, "no findings" if self.passed else "FAILED"])

    def details(self):
        """All findings, each key with its whole history."""
        lines = []
        for bad in self.bad_keys:
            lines += [*bad.lines(bad.findings), "all of its calls:"]
            lines += [*(f"    {call}" for call in bad.calls), ""]
        return "\n".join(lines)


def _unexpected(calls):
    for call in calls:
        if call.outcome is Outcome.BROKEN:
            yield Finding("a correct call raised an error that it must not raise", (call,))


def _listed(counts):
    return ", ".join(f"{count:,} {what}" for what, count in sorted(counts.items())) or "none"
