"""One plan, played: a ring forms, everything goes wrong, everything is healed, and then everything
must be right.

Knows: the order of things, and what liveness means. What must hold meanwhile is the checkers'.

Liveness, after healing: within a bound every member is ready, every request is over, every member
believes in every other, and every user is served, also with one member away, or with a held GIL;
every key can be read at ALL, its replicas are equal, and another round of reads repairs nothing;
and no core remembers any request, nor chatters on.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import count
from random import Random
from unittest.mock import patch

from dynamokv import limits
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import StorageError
from dynamokv.limits import EXCHANGE_ROUND_SECONDS
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.coordinator import counters, new_versions
from dynamokv.protocol.node import MemberNode
from dynamokv.records import record as records
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from tests.simulation.campaign.checkers import all_checkers
from tests.simulation.campaign.checkers.changes import ChangeChecks
from tests.simulation.campaign.checkers.copies import CopyChecks
from tests.simulation.campaign.checkers.disks import WritesAreOnDisks
from tests.simulation.campaign.checkers.membership import MembersAgree
from tests.simulation.campaign.checkers.outages import Outage
from tests.simulation.campaign.checkers.regions import RegionChecks
from tests.simulation.campaign.checkers.removals import RemovalChecks
from tests.simulation.campaign.checkers.survival import Survival
from tests.simulation.campaign.coverage import Coverage
from tests.simulation.campaign.detector_checks import DetectorChecks, doubts
from tests.simulation.campaign.faults.regrouping import founded_scattered
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.history import History
from tests.simulation.campaign.inspection import dead_rows, remembered, stored, subscribed
from tests.simulation.campaign.lost_ranges import give_up_lost_ranges
from tests.simulation.campaign.old_records import founded_long_ago
from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.pairs import CHANGES_OF_N
from tests.simulation.campaign.plan import NO_GRACE_SECONDS, Plan
from tests.simulation.campaign.quiet_phase import AWAY_SECONDS, PACE_SECONDS, QuietPhase
from tests.simulation.campaign.size_limits import rare_states_of
from tests.simulation.campaign.tasks import VirtualForTurn
from tests.simulation.campaign.trees import differing_owners, small_trees_saved, wrong_trees
from tests.simulation.campaign.world import World
from tests.simulation.campaign.writes import Writes
from tests.simulation.rejected_frames import RejectedFrameError, no_frame_rejected
from tests.simulation.shared_commits import shared_commits_counted
from tests.support.deadlines import assert_deadlines_reported
from tests.support.fingerprint import Fingerprint

type Watcher = Callable[[Process, Event | None, list[Effect]], None]

SLICE_SECONDS = 0.25
"""The chaos ends at the first finding, looked for this often: what follows one is noise."""

READY_SECONDS = 60.0
WORK_OFF_SECONDS = 30.0
"""A stalled disk needs some of them for the job that it has."""

LAPSE_SECONDS = 20.0
"""Until members and owners have forgotten the sessions that nobody polls."""

REPAIR_SECONDS = 2.0
FORGET_SECONDS = 30.0
LOOKING_MS = 60_000
"""Longer than everything is looked at; what ends later than this ends tomorrow."""

HEAL_SECONDS = 60.0
"""Until all owners hold the same, without reads."""


def play(plan: Plan, watcher: Watcher | None = None) -> Outcome:
    """Run a plan to its end; ``watcher`` sees every step."""
    run = _Run(World(plan))
    if watcher is not None:
        run.world.cluster.watchers.append(watcher)
    shortest_ms, longest_ms = plan.share_rest_ms
    with (
        small_trees_saved(plan.tree_journal_bytes),
        _floors_above(plan.floors_above),
        founded_scattered(plan),
        founded_long_ago(plan),
        no_frame_rejected(),
        shared_commits_counted(run.world.happened),
        patch.object(limits, "RANGE_ROWS_MAX", plan.range_rows),
        patch("dynamokv.runtime.commits.gaps.COST_MIN", 1 / 8),  # one marker makes a gap
        patch("dynamokv.storage.lsm.space.SAMPLED_BYTES_MIN", 1),  # below any bound of a run
        patch("dynamokv.util.gil.urandom", Random(f"{plan.seed} ids").randbytes),
        patch("dynamokv.api.ordered.first_times._done", set()),  # no run knows of earlier ones
        patch("dynamokv.api.plumbing.turns.ForTurn", VirtualForTurn),
        patch("dynamokv.api.indexes.settled_items.STEP_ITEMS", plan.scan_page_items),
        patch("dynamokv.api.indexes.index_checkpoints.PATIENCE_MS", 400),  # so builders overlap
        patch.multiple(counters, REST_MIN_MS=shortest_ms, REST_MAX_MS=longest_ms),
        run.world.at_exit,
    ):
        run.play()
    return run.outcome()


def replay(plan: Plan) -> None:
    """For tests of what a campaign has found.

    Raises:
        AssertionError: a rule is broken; the text says which.
    """
    outcome = play(plan)
    assert outcome.writes or not plan.operations_per_second, "nothing was checked"
    assert not outcome.findings, "\n".join(map(str, outcome.findings))


@contextmanager
def _floors_above(entries: int) -> Iterator[None]:
    with (
        patch.multiple(records, SHORT_ENTRIES=entries, SHORT=entries.to_bytes(2)),
        patch.object(new_versions, "SHORT", entries.to_bytes(2)),
    ):
        yield


def _deadline_check(every: int = 7) -> Watcher:
    """Looks for unreported deadlines, after only some steps because it asks every mechanism."""
    steps = count()

    def watch(process, event, _effects) -> None:
        if next(steps) % every == 0 and isinstance(process.core, MemberNode):
            assert_deadlines_reported(process.core, event)

    return watch


class _Run:
    """One world from beginning to end."""

    def __init__(self, world: World, *, checked: bool = True) -> None:
        self.world = world
        self._fingerprint = Fingerprint(world.cluster)
        self.history = history = world.history
        self._served: list[str] = []
        if checked:
            self._check(world, history)
        else:  # Applications cannot judge without a history, and must not end the chaos.
            history.FINDINGS_MAX = 0

    def _check(self, world: World, history: History) -> None:
        """From now on, checkers watch all members."""
        plan = world.plan
        repeats = any(kind.repeats for kind in plan.kinds)
        history.checkers = all_checkers(history.report, durable=plan.durable, repeats=repeats)
        lossy = any(kind.lossy for kind in plan.kinds)
        forgets = lossy or any(kind.damages or kind.alone for kind in plan.kinds)
        detector_checks = DetectorChecks(
            lambda text: self._report(Rule.LIVENESS, text), durable=not forgets
        )
        members = MembersAgree(
            history.report,
            durable=plan.durable,
            votes=not lossy,
            history=history,
            members=world.members,
            resumed_ns=world.resumed_ns,
        )
        history.checkers.append(members)
        wrong_clocks = any(kind.wrong_clocks for kind in plan.kinds)
        changes = ChangeChecks(lambda text: self._report(Rule.MEMBERSHIP, text))
        writes = Writes(history, wrong_clocks=wrong_clocks)
        world.cluster.watchers += [writes.watch, members.watch, changes.watch, _deadline_check()]
        world.cluster.watchers += [Coverage(world.happened).watch, detector_checks.watch]
        world.cluster.watchers.append(CopyChecks(world).watch)
        disks = WritesAreOnDisks(history.report, world.cluster.machines, durable=plan.durable)
        history.checkers.append(disks)
        world.cluster.watchers += [disks.watch, world.wishes.watch]
        self._custody = Survival(history, world.happened, world.destroyed, durable=plan.durable)
        history.checkers.append(self._custody)
        world.cluster.watchers.append(self._custody.watch)
        self._regions = RegionChecks(world) if plan.has_regions else None
        if plan.remove_after:
            removals = RemovalChecks(
                lambda text: self._report(Rule.MEMBERSHIP, text), world.happened
            )
            world.cluster.watchers.append(removals.watch)

    def play(self) -> None:
        try:
            for _ in self.chaos():
                pass
            self._trees_are_right()
            if self.world.plan.heals and not self.history.findings:
                self._peace()
                self._trees_are_right()
            if self.world.plan.both_paths and not self.history.findings:
                self._play_without_fast_path()
        except RejectedFrameError as error:
            self._report(Rule.FRAMES, str(error))
        except Exception:  # whatever comes out of a core, an engine or the simulator
            self._report(Rule.CRASH, traceback.format_exc())

    def outcome(self) -> Outcome:
        world, history = self.world, self.history
        happened = world.happened + world.workload.happened
        for life in world.process_manager:
            happened.update(life.state.counters)
            happened.update(rare_states_of(life))
            happened["local reads"] += life.table.hits
        for process in (*world.clients, *world.workers):
            happened.update(process.direct.counters if process.direct else ())
        happened["floors raised"] = sum(len(it.floors) for it in history.keys.values())
        happened["simulated seconds"] = round(world.now_ns / 1e9)
        return Outcome(
            plan=world.plan,
            findings=history.findings,
            fingerprint=self._fingerprint.text(),
            struck=Counter({family.name: family.struck for family in world.families}),
            happened=happened,
            served=self._served,
            writes=history.writes,
            reads=history.reads,
        )

    def _report(self, rule: Rule, text: str, key: bytes = b"") -> None:
        self.history.report(rule, key, text)

    # --- chaos ------------------------------------------------------------------------------------

    def chaos(self) -> Iterator[str]:
        """Everything goes wrong. After each slice of it: the fingerprint so far."""
        world = self.world
        world.form()
        if world.plan.begins_with_leases and world.plan.read_lease and not world.plan.grows:
            world.local_reads.warm_up()
        world.chaos = True
        world.stalls.begin()
        for family in world.families:
            family.begin()
        world.upgrades.begin()
        world.keep_running()
        world.tend_often()
        if world.plan.workers:
            world.sharing.begin()
        for application in world.applications:
            application.begin()
        ends_ns = world.now_ns + round(world.plan.seconds * 1e9)
        while world.now_ns < ends_ns and not self.history.findings:
            world.cluster.run(min(SLICE_SECONDS, (ends_ns - world.now_ns) / 1e9))
            yield self._fingerprint.text()
        happened = world.happened + world.workload.happened
        self._served = [it.name for it in world.applications if happened[it.evidence]]
        self._served += [it for it in CHANGES_OF_N if happened[it]]

    def _play_without_fast_path(self) -> None:
        """The same chaos, up to the first slice in which a member did something else.

        Both leave out workers, and the applications that poll. Any step on the
        general path may also answer or repeat a poll that is due, which would otherwise wait for
        its timer. Atomic writes are forwarded in both: one round trip has other messages than the
        general path, so ``test_submitted.py`` compares its records and answers instead.
        """
        findings = self.history.findings
        plan, kept = self.world.plan, [it for it in self.world.applications if not it.polls]
        plan = replace(
            plan,
            one_round_trip=False,
            workers=0,
            cold_share=0.0,  # Only on the general path does a cold row use up a request id.
            applications={it.name: it.count for it in kept},
            families=tuple(it for it in plan.families if it[0] != "takeover"),
        )
        marks = _Run(World(plan), checked=False).chaos()
        other = _Run(World(replace(plan, fast_path=not plan.fast_path)), checked=False)
        for mark, again in zip(marks, other.chaos(), strict=True):
            self.world.happened["slices on both paths"] += 1
            if mark != again:
                text = "with and without the fast path, the ring does not do the same"
                findings.append(Finding(Rule.FAST_PATH, other.world.now_ns, b"", text))
                return

    # --- peace ------------------------------------------------------------------------------------

    def _peace(self) -> None:
        world = self.world
        world.heal()
        world.room.check()
        settled = world.settle()
        if not self._all_ready():
            return
        if not settled and world.happened["lost ranges given up"]:
            settled = world.settle()  # a move may have waited for that step of the operator
        if not settled:
            self._report(Rule.LIVENESS, f"the ring does not settle: {world.unsettled()}")
            return
        for application in world.applications:
            application.finish()
        self._work_off()
        world.stalls.check()
        world.upgrades.check()
        self._calm_down()
        if self._regions:
            self._regions.check()
        world.sharing.check()
        for application in world.applications:
            application.check()
        for host in world.hosts.values():
            host.scheduler.post(host.scheduler.close)
        if not self._survives_outages():
            return
        with suppress(TimeoutError):
            world.cluster.run_until(self._custody.is_delivered, HEAL_SECONDS, every=SLICE_SECONDS)
        self._custody.check()
        if world.plan.aftermath:
            self._aftermath()
        else:
            self._read_everything()  # shows any write that is lost

    def _survives_outages(self) -> bool:
        """Let hosts die, if the plan has such a fault. Returns whether the ring is whole again."""
        world, outage = self.world, Outage(self.world)
        for family in world.families:
            if not self.history.findings:
                family.after_healing(outage)
        if not world.may_recover:
            outage.demand(lambda: world.rests() and world.all_ready(), "the ring does not settle")
            self._calm_down()
        return not self.history.findings

    def _aftermath(self) -> None:
        """What the ring does long after it has healed."""
        world = self.world
        for member in world.members():
            if not member.state.health.writable:
                self._report(Rule.LIVENESS, f"{member.name} still takes no writes")
        for text in world.workload.still_open():
            self._report(Rule.LIVENESS, text)
        quiet_phase = QuietPhase(world, self._unserved)
        quiet_phase.everybody_is_believed()
        quiet_phase.everybody_is_served()
        if quiet_phase.without_one():
            if not self._all_ready():
                return
            world.cluster.run(AWAY_SECONDS)  # until all have noticed
            quiet_phase.everybody_is_believed()
            quiet_phase.with_one_held()
        undelivered = quiet_phase.everything_is_handed_over()
        if undelivered:
            self._report(Rule.HINTS, undelivered)
        for name in world.workload.touched:
            row, owners = world.owners_of(name)
            copies = {owner.state.node_id: stored(owner, row) or b"" for owner in owners}
            self.history.handed_over(row, copies)
        healed = self._healed_unread()
        self._forget_everything()
        before = self._repairs()
        self._read_everything()
        world.cluster.run(REPAIR_SECONDS)
        if healed and self._repairs() != before:
            self._report(Rule.CONVERGENCE, "all trees were equal, and reads found what to repair")
        for name in world.workload.touched:
            row, owners = world.owners_of(name)
            if not self._is_damaged(row, owners):
                self.history.at_the_end(row, [owner.engine.get(row) for owner in owners])
        before = self._repairs()
        self._read_everything()
        world.cluster.run(1.0)
        if self._repairs() != before:
            self._report(Rule.CONVERGENCE, "reads still find something to repair")
        self._nothing_left()
        frames, frames_max = quiet_phase.frames_of_a_second()
        # While hints cannot be read, rounds of collecting fail, and soon begin again.
        if frames > frames_max and not any(mb.state.hints.doubtful for mb in world.members()):
            self._report(Rule.LIVENESS, f"{frames} frames in a second in which nobody asks")
        for text in doubts(world.members()):
            self._report(Rule.LIVENESS, f"nothing is wrong, and {text}")

    def _healed_unread(self) -> bool:
        """Whether all copies become equal in time without reads."""
        world = self.world
        # A write that a relay has lost unnoticed waits for a routine comparison. When writes stop,
        # these are saved up for a round, so two of one partition can be almost two rounds apart.
        seconds = 2 * EXCHANGE_ROUND_SECONDS if world.regions else HEAL_SECONDS
        ends_ns = world.now_ns + round(seconds * 1e9)
        while differing := list(differing_owners(world.members())):
            if world.now_ns >= ends_ns:
                for text in differing:
                    self._report(Rule.CONVERGENCE, text)
                return False
            world.cluster.run(SLICE_SECONDS)
        return True

    def _all_ready(self) -> bool:
        world = self.world
        try:
            world.cluster.run_until(world.all_ready, READY_SECONDS)
        except TimeoutError:
            if give_up_lost_ranges(world):
                return self._all_ready()
            for machine in world.machines:
                process = world.process_on(machine)
                if process is None or not process.ready:
                    reports = (process.refused + process.reports)[-2:] if process else ["down"]
                    self._report(Rule.LIVENESS, f"{machine.name} is not ready: {reports}")
            return not self.history.findings
        return True

    def _forget_everything(self) -> None:
        """Until nothing is left of what was deleted, or has ended, or does so while the rest is
        looked at: owners collect it one after the other, and in between it looks as if some lacked
        it."""
        world, plan = self.world, self.world.plan
        if plan.tombstone_grace == NO_GRACE_SECONDS:
            return

        def all_forgotten() -> bool:
            return not any(dead_rows(member, LOOKING_MS) for member in world.members())

        try:
            seconds = FORGET_SECONDS + 3 * plan.tombstone_grace
            world.cluster.run_until(all_forgotten, seconds, every=PACE_SECONDS)
        except TimeoutError:
            # Where data was destroyed owners may differ, until what they have is compared.
            if plan.durable and not any(kind.damages for kind in plan.kinds):
                for member in world.members():
                    left = len(dead_rows(member, LOOKING_MS))
                    text = f"{member.name} still has {left} rows of which nothing is left"
                    self._report(Rule.LIVENESS, text)

    def _work_off(self) -> None:
        """Until every disk has done what it was given while it was slow."""
        world = self.world

        def all_idle() -> bool:
            return all(mb.committer is None or mb.committer.idle for mb in world.members())

        try:
            world.cluster.run_until(all_idle, WORK_OFF_SECONDS)
        except TimeoutError:
            self._report(Rule.LIVENESS, "a disk still has work that it was given long ago")

    def _calm_down(self) -> None:
        """Until every request is over, and every stamp is in the past for all members."""
        world = self.world
        world.cluster.run(world.plan.budget_ms / 1_000 + 1.5)
        newest = max(self.history.newest_time(), *(mb.state.hybrid.last for mb in world.members()))
        latest_ms = min(member.clock.wall_ms() for member in world.members())
        world.cluster.run(max(0, wall_ms_of(newest) + 1 - latest_ms) / 1_000)

    def _read_everything(self) -> None:
        """At ALL, by another user each time; all at once."""
        world = self.world
        users = world.users()
        together = min(len(users), world.plan.in_flight_max)
        unanswered: set[bytes] = set()
        for at, name in enumerate(world.workload.touched):
            unanswered.add(name)
            self._read(users[at % len(users)], name, unanswered)
            if at % together == together - 1:
                world.cluster.run(PACE_SECONDS + world.plan.round_trips(1))
        world.cluster.wait(lambda: not unanswered, world.plan.budget_ms / 1_000 + 1.0)

    def _read(self, user: Process, name: bytes, unanswered: set[bytes]) -> None:
        row = user.state.ring.locate(name)[0]
        read = self.history.read_begins(row, Consistency.ALL)

        def done(reply: Message) -> None:
            unanswered.discard(name)
            if type(reply) is m.GetDone:
                self.history.read_ends(read, reply.records[0], reply)
            elif not self._is_being_repaired(*self.world.owners_of(name)):
                self._report(Rule.LIVENESS, f"a read at ALL by {user.name} failed: {reply}", row)

        budget_ms = self.world.plan.budget_ms
        request = m.GetRequest(0, 0, budget_ms, Consistency.ALL, True, [name])
        self.world.workload.ask(user, request, done)

    def _unserved(self, name: bytes, text: str) -> None:
        if not name:
            self._report(Rule.LIVENESS, text)
            return
        row, owners = self.world.owners_of(name)
        if not self._is_damaged(row, owners):
            self._report(Rule.LIVENESS, text, row)

    def _is_being_repaired(self, row: bytes, owners: list[Process]) -> bool:
        """The last reads may be the first to meet some damage. A repair that then overwrites the
        damaged row puts its owner in doubt, which had ended everywhere before."""
        is_doubted = any(owner.state.health.doubt.partitions for owner in owners)
        may_be_damaged = any(kind.damages for kind in self.world.plan.kinds)
        return (is_doubted and may_be_damaged) or self._is_damaged(row, owners)

    def _is_damaged(self, row: bytes, owners: list[Process]) -> bool:
        """Whether an owner still cannot read its copy, after all that others brought back."""
        try:
            for owner in owners:
                owner.engine.get(row)
        except StorageError:
            self.world.happened["rows left damaged"] += 1
            return any(kind.damages for kind in self.world.plan.kinds)
        return False

    def _trees_are_right(self) -> None:
        """What members believe of their stores is so."""
        for member in self.world.members():
            for text in wrong_trees(member):
                self._report(Rule.TREES, text)
        for life in self.world.process_manager:
            if life.state.counters["tree_mismatches"]:
                self._report(Rule.TREES, f"{life.name} has found a tree of its own to be wrong")

    def _repairs(self) -> int:
        return sum(member.state.counters["read_repairs"] for member in self.world.members())

    def _nothing_left(self) -> None:
        """No core remembers a request, or a subscription."""
        users = self.world.users()
        self.world.cluster.wait(lambda: not any(map(subscribed, users)), LAPSE_SECONDS)
        self.world.cluster.wait(
            lambda: not any(map(remembered, users)), self.world.plan.budget_ms / 1_000 + 1.0
        )
        for process in users:
            left = remembered(process)
            if left:
                self._report(Rule.LIVENESS, f"{process.name} still remembers {left} requests")
            if subscribed(process):
                self._report(Rule.LIVENESS, f"{process.name} still serves subscriptions")
