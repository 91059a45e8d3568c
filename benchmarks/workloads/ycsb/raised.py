"""The part ``raised``: what a call costs a ring whose ``n`` was raised to its number of members.

Such a ring is compared with one of its size that has kept ``n=3``, which is of the other revision
if there is one, and with as many members in separate rings of three. The rings, turns and costs are
those of ``sizes``.
"""

from __future__ import annotations

from typing import Final

from benchmarks.harness import local_reads, machine
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.workloads.ycsb import sizes
from benchmarks.workloads.ycsb.deployments import OURS, MemberBinding
from dynamokv.bench.load import Outcomes

NAME: Final = "raised"
SIZES: Final = ("3", "6", "9")

CASES: Final = {"C": "C", "B99": "99 % reads", "B": "B", "A": "A"}
"""Each name begins with the case of ``--cases`` that selects it. A is last, because members give
up their leases in it."""

OTHERS: Final = {
    "revision": "the other revision with n=3",
    "unraised": "the same members with n=3",
    "control": "rings of three",
}
SUFFIXES: Final = {OURS: ""} | {name: f", {title}" for name, title in OTHERS.items()}
ROWS: Final = {
    **{f"{it}.ratio": (f"CPU time a call / {title}", "x") for it, title in OTHERS.items()},
    **{
        f"{side}.{name}": (label + suffix, unit)
        for name, (label, unit) in (sizes.COSTS | sizes.CAPACITY | local_reads.SHARES).items()
        for side, suffix in SUFFIXES.items()
    },
    "idle": sizes.ROWS["idle"],
}
FIGURES: Final = {
    f"ycsb.{NAME}.{size}.{case}.{name}": Figure(f"{size} members, n={size}: {title}", *row)
    for size in SIZES
    for case, title in CASES.items()
    for name, row in ROWS.items()
}

_REASON: Final = "with a copy on each member, more members serve more reads"
TARGETS: Final = {
    f"ycsb.{NAME}.6.B.revision.ratio": Target(_REASON, at_most=0.45),
    f"ycsb.{NAME}.6.C.control.ratio": Target(_REASON, at_most=1.15),
    f"ycsb.{NAME}.6.B99.control.ratio": Target(_REASON, at_most=1.5),
    **{
        f"ycsb.{NAME}.3.{case}.revision.ratio": Target("n=3 pays for no larger n", at_most=1.03)
        for case in CASES
    },
}


async def measure(counts: sizes.Counts, results: Results, failures: Outcomes) -> None:
    if not machine.HAS_PROC:
        results.notes.append(f"skipped: {NAME} reads the CPU time of processes from Linux's /proc")
        return
    cases = [case for case in CASES if case[0] in counts.cases]
    for size in map(int, counts.members if cases else ()):
        is_raised = size > sizes.CONTROL_SIZE
        twins = ["unraised"] if is_raised and not counts.revision else []
        async with sizes.started(size, "members", counts, failures, twins) as sides:
            if is_raised:
                progress(f"raising n to {size}")
                await sides[OURS].members[0].run(_change_n, size)
                await sides[OURS].come_to_rest()
            for case in cases:
                progress(f"{size} members, n={size}: {CASES[case]}")
                await sizes.compare(f"ycsb.{NAME}.{size}.{case}", case, sides, counts, results)


async def _change_n(member: MemberBinding, n: int) -> None:
    await member.handle.change_n(n, timeout=sizes.SETTLE_SECONDS)
