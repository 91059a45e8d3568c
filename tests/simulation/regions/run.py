"""One plan, played: the ring forms, goes through the chaos, and is healed.

After healing, within a bound each: the ring settles with all members ready, no hint is left, the
owners hold the same without any read, and each site can read at every level.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from dynamokv import limits
from dynamokv.testing.simulation.cluster import Watcher
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.checkers import all_checkers
from tests.simulation.campaign.checkers.changes import ChangeChecks
from tests.simulation.campaign.checkers.fallback_replicas import StandInsAreTold
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.inspection import hints_of
from tests.simulation.campaign.plan import NO_GRACE_SECONDS
from tests.simulation.campaign.trees import differing_owners
from tests.simulation.campaign.writes import Writes
from tests.simulation.regions.plan import RegionPlan
from tests.simulation.regions.world import RegionWorld

SLICE_SECONDS: Final = 0.25

REPAIR_SECONDS: Final = 60.0
"""Until the ring has settled, and again until all hints are delivered."""

CONVERGENCE_SECONDS: Final = 2 * limits.EXCHANGE_ROUND_SECONDS
"""A write that was lost unnoticed waits for a routine comparison. When writes stop, these are saved
up for a whole round, so two of one partition can be almost two rounds apart."""


@dataclass(frozen=True, slots=True)
class RegionOutcome:
    """What came of one plan. ``story`` has the faults, the records, and the calls of the key of the
    first finding."""

    plan: RegionPlan
    findings: list[Finding]
    happened: Counter[str]
    story: str


def play(
    plan: RegionPlan, watcher: Callable[[RegionWorld], Watcher] | None = None
) -> RegionOutcome:
    """Run a plan to its end, or to its first finding."""
    world = RegionWorld(plan)
    history = world.history
    repeats = any(kind.repeats for kind in plan.kinds)
    history.checkers = [*all_checkers(history.report, durable=True, repeats=repeats), world.records]
    if world.regions:
        # It counts one group of owners. ``RecordChecks`` counts those of each region.
        history.checkers = [it for it in history.checkers if type(it) is not StandInsAreTold]
    changes = ChangeChecks(lambda text: history.report(Rule.MEMBERSHIP, b"", text))
    world.cluster.watchers += [watcher(world)] if watcher else []
    world.cluster.watchers += [Writes(history, wrong_clocks=False).watch, world.records.watch]
    world.cluster.watchers.append(changes.watch)
    try:
        for phase in (_chaos, _settle, _repair, _serve):
            if not history.findings:
                phase(world)
    except Exception:  # whatever comes out of a core or the simulator
        history.report(Rule.CRASH, b"", traceback.format_exc())
    happened = world.happened + world.workload.happened
    happened.update({f"struck: {family.name}": family.struck for family in world.families})
    happened["simulated seconds"] = round(world.now_ns / 1e9)
    rows = (b"", *(finding.key for finding in history.findings[:1]))
    story = "".join(f"{ns / 1e9:8.3f}  {text}\n" for ns, text, row in world.story if row in rows)
    return RegionOutcome(plan, history.findings, happened, story)


def replay(plan: RegionPlan) -> RegionOutcome:
    """For tests. Raises ``AssertionError`` if a rule is broken."""
    outcome = play(plan)
    assert not outcome.findings, "\n".join([outcome.story, *map(str, outcome.findings)])
    return outcome


def _chaos(world: RegionWorld) -> None:
    world.form()
    if world.local_reads.count:
        world.local_reads.warm_up()
    world.chaos = True
    world.note("the chaos begins, with " + world.trace.topology(world.records.latest))
    for family in world.families:
        family.begin()
    world.keep_running()
    world.tend_often()
    for users in (world.workload, world.atomic_users, world.lock_users, world.local_reads):
        users.begin()
    _wait(world, lambda: "", world.plan.seconds, whole=True)


def _wait(
    world: RegionWorld, wrong: Callable[[], str], seconds: float, *, whole: bool = False
) -> str:
    """Let time pass until nothing is wrong, or the ``whole`` time. A finding ends the wait.
    Returns what is still wrong when the time is over."""
    ends_ns = world.now_ns + round(seconds * 1e9)
    while not world.history.findings and (whole or wrong()):
        if world.now_ns >= ends_ns:
            return wrong()
        world.cluster.run(SLICE_SECONDS)
    return ""


def _settle(world: RegionWorld) -> None:
    world.heal()

    def unsettled() -> str:
        world.tend()
        staying = [site for site in world.regions if site not in world.dropped]
        all_serve = all(world.serves(site, world.records.latest) for site in staying)
        if all_serve and world.nobody_goes() and world.all_whole() and world.all_ready():
            return world.records.missing_copies()
        unready = [user.name for user in world.users() if not user.ready]
        return f"the ring does not settle: not ready {unready}, {world.unsettled()}"

    if text := _wait(world, unsettled, REPAIR_SECONDS):
        world.history.report(Rule.LIVENESS, b"", text)


def _repair(world: RegionWorld) -> None:
    def unanswered() -> str:
        waiting = {it.process.name for it in world.workload.open.values() if it.process.alive}
        return " ".join(sorted(waiting)) and f"calls have no answer at {sorted(waiting)}"

    def hints() -> str:
        holders = [member.name for member in world.members() if hints_of(member)]
        return f"hints are left at {' '.join(holders)}" if holders else ""

    def differences() -> str:
        return next(differing_owners(world.members()), "")

    for rule, wrong, seconds in (
        (Rule.LIVENESS, unanswered, REPAIR_SECONDS),
        (Rule.HINTS, hints, REPAIR_SECONDS),
        (Rule.CONVERGENCE, differences, CONVERGENCE_SECONDS),
    ):
        if text := _wait(world, wrong, seconds):
            world.history.report(rule, b"", text)
    if world.history.findings:
        return
    world.promises.at_the_end()
    for name in world.workload.touched:
        row, owners = world.owners_of(name)
        copies = [owner.engine.get(row) for owner in owners]
        # Owners collect a tombstone one after the other.
        if world.plan.tombstone_grace == NO_GRACE_SECONDS or all(copies):
            world.history.at_the_end(row, copies)


def _serve(world: RegionWorld) -> None:
    workload = world.workload
    left: list[tuple[Process, int]] = []

    def ask(user: Process, level: int) -> None:
        def done(reply: m.Message) -> None:
            if type(reply) is m.Failed:
                world.after(SLICE_SECONDS, lambda: ask(user, level))
            else:
                left.remove((user, level))

        workload.read(user, [world.random.choice(workload.hot)], level, done)

    levels = Consistency.LOCAL_QUORUM, Consistency.EACH_QUORUM, Consistency.QUORUM, Consistency.ALL
    left += [(client, level) for client in world.clients for level in levels]
    for user, level in list(left):
        ask(user, level)
    world.atomic_users.read_all()

    def unserved() -> str:
        waiting = [f"{user.name} at {Consistency(level).name}" for user, level in left]
        waiting += [it.process.name for it in workload.open.values() if it.process.alive]
        return f"no read succeeds for {', '.join(waiting)}" if waiting else ""

    world.cluster.run(0.001)
    if text := _wait(world, unserved, 10.0):
        world.history.report(Rule.LIVENESS, b"", text)
    world.atomic_users.judge()
    world.lock_users.check()
