"""One run: found a ring, disturb it, let it heal, and judge the history."""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack, closing, nullcontext
from dataclasses import dataclass
from random import Random

from tests.nemesis import faults, history
from tests.nemesis.availability import judge_cuts, judge_hangs
from tests.nemesis.durations import Period, longest_calls, measuring_stalls
from tests.nemesis.ring import Ring, Stuck
from tests.nemesis.space import Space
from tests.nemesis.verdict import CALM, Verdict
from tests.nemesis.workloads import HOT, USUAL, WORKLOADS
from tests.waiting import pass_time

OVERLAP_SHARE = 0.35
"""Of the faults, during which a second one happens."""
BUSY_SHARE = 0.25
"""Of the time of a run with lulls: about so much is under full load."""


@dataclass(frozen=True)
class Plan:
    """What a run does. The seed fixes the faults, but not the timing of real processes.

    Attributes:
        seconds: after which no new fault begins.
        bound_bytes: the ``data_bytes_max`` of all members.
        pace: callers take turns so many times as often as usual.
        rounds_min: of faults, however long they take.
        fault_seconds, calm_seconds: the least and the most that a fault lasts, and the time after.
        loans_seconds: a calm is longer by up to so much, until the clients have loans again.
        lull_share: of the faults, those through which the lull of the calm goes on.
        local_share_min: of the clients' reads between faults, in a run with lulls.
    """

    seconds: float
    seed: int
    members: int = 3
    faults: tuple = faults.ALL
    workloads: tuple[str, ...] = USUAL
    bound_bytes: int | None = None
    pace: float = 1.0
    rounds_min: int = 1
    fault_seconds: tuple[float, float] = (1.0, 7.0)
    calm_seconds: tuple[float, float] = (4.0, 8.0)
    loans_seconds: float = 10.0
    lull_share: float = 0.4
    local_share_min: float = 0.5

    @property
    def has_lulls(self):
        return set(HOT) <= set(self.workloads) and not self.bound_bytes


def run(plan, machines, folder):
    """The last of the machines runs the client. History and logs are written to the folder."""
    verdict = Verdict(Counter(), [])
    random = Random(plan.seed)
    ring = Ring(machines, plan.members, folder, random, plan.workloads, plan.bound_bytes, plan.pace)
    space = Space(machines, plan.bound_bytes, ring.now) if plan.bound_bytes else None
    with closing(ring), space or nullcontext(), measuring_stalls(folder, ring.now) as stalls:
        try:
            ring.found()
            _disturb(ring, plan, verdict)
            _finish(ring, folder)
        except Stuck as error:
            verdict.problems.append(f"at {ring.now():.1f} s: {error}")
    if space:
        space.judge(ring.evicted(), verdict)
    workloads = [WORKLOADS[name] for name in plan.workloads]
    calls = history.load(folder)
    verdict.notes += longest_calls(calls, ring.faults, stalls + ring.pauses)
    verdict.judge_reads(ring.reads, plan.local_share_min if plan.has_lulls else 0)
    if len(ring.regions) > 1:
        judge_cuts(calls, ring.faults, stalls + ring.pauses, verdict)
    judge_hangs(calls, ring.faults, stalls + ring.pauses, verdict)
    verdict.judge(
        calls, workloads, plan.seconds * plan.pace * (BUSY_SHARE if plan.has_lulls else 1)
    )
    return verdict


def _disturb(ring, plan, verdict):
    """Faults are drawn like cards, so that each kind comes once before any comes again."""
    deck, rounds, end = [], 0, ring.now() + plan.seconds
    _calm(ring, plan, verdict)
    while ring.now() < end or rounds < plan.rounds_min:
        if not any(faults.is_possible(fault, ring) for fault in plan.faults):
            raise Stuck("none of the chosen faults is possible in this ring")
        deck = deck or ring.random.sample(plan.faults, len(plan.faults))
        fault = deck.pop()
        if faults.is_possible(fault, ring):
            _round(ring, plan, fault, verdict.injected)
            _calm(ring, plan, verdict)
            rounds += 1


def _round(ring, plan, fault, injected):
    if fault in (*faults.OF_REGIONS, faults.hanging_disk):
        ring.wait_until_ready()  # No earlier fault is to be blamed on this one.
    before, began = dict(ring.running), {}
    ring.set_lull(plan.has_lulls and ring.random.random() < plan.lull_share)
    with ExitStack() as repairs:

        def inject(fault, machines):
            kind = faults.kind_of(fault)
            began[kind] = ring.now()
            repairs.enter_context(fault(ring, machines))
            injected[kind] += 1
            pass_time(ring.random.uniform(*plan.fault_seconds))

        inject(fault, ring.machines)
        others = [one for one in plan.faults if one in faults.OVERLAPPING and one is not fault]
        # The second fault leaves alone the processes that the first one has ended or started.
        machines = [one for one in ring.machines if ring.running.get(one, 0) is before.get(one)]
        # A process that is paused, or whose disk hangs, could not be stopped in good order.
        if fault in (faults.pause, faults.lone_worker, *faults.STALLING):
            others = [one for one in others if one is not faults.restart]
        if ring.random.random() < OVERLAP_SHARE and others and len(machines) > 1:
            inject(ring.random.choice(others), machines)
        ring.note("repair")
    ring.wait_for_stage("working", ring.machines)
    ring.wait_until_settled()
    ring.faults += (Period(begin, ring.now(), kind) for kind, begin in began.items())


def _calm(ring, plan, verdict):
    """It waits for loans, so that the next fault hits them. The reads of that wait count too."""
    ring.note("calm")
    ring.set_lull(plan.has_lulls)
    with ring.counting_reads(CALM):
        end = ring.now() + (plan.loans_seconds if plan.has_lulls else 0)
        ring.wait(lambda: ring.now() >= end or _have_loans(ring), "the clients borrow")
        pass_time(ring.random.uniform(*plan.calm_seconds))
    verdict.why_not.update(filter(None, ring.reported("why_not", ring.members + ring.clients)))
    for who, machines in (("a client", ring.clients), ("a member", ring.members)):
        verdict.borrowing[who].append(any(ring.reported("borrows", machines)))


def _have_loans(ring):
    return all(ring.reported("borrows", ring.clients))


def _finish(ring, folder):
    """Each process has to be served again. Once no hint is left, the client reads all keys."""
    ring.note("finish")
    for machine in ring.machines:
        ring.running[machine].tell(["finish", {}])
    ring.wait_for_stage("finished", ring.machines)
    ring.wait_for_hints()
    ring.note("last reads")
    by_workload = history.grouped(history.load(folder), lambda call: call.workload)
    keys = {name: sorted({call.key for call in calls}) for name, calls in by_workload.items()}
    ring.running[ring.client].tell(["read", {"keys": keys}])
    ring.wait_for_stage("done reading", [ring.client])
    for machine in reversed(ring.machines):
        ring.stop(machine)
