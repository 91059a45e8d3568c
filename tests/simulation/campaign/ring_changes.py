"""Members that come and go for good, as operators would have it: who is lost is removed, and
who was told to leave is closed when the ring names it no more.

Knows: processes, and the calls by which a ring is changed. Must not know: why a member goes.

Rules:
    - One member is lost at a time, and the next one when its copies have been replaced: what a
      quorum has acknowledged stays.
    - Operators repeat what did not succeed, at any member that runs.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple

from dynamokv.limits import MiB
from dynamokv.protocol.membership.phase import ENDED
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management, Message
from tests.simulation.campaign.checkers.wishes import Subject, Wish, Wishes
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.process_manager import ProcessManager
from tests.simulation.campaign.size_limits import limit_files

TEND_SECONDS: Final = 0.5

CALL_SECONDS: Final = 5.0
"""An operator asks again after this time, perhaps another member."""

LEASE_TIME_SCALE: Final = 0.02
"""A run is short, and so are the pauses of holders, and the time until idle ones rest."""

GRACE_SECONDS: Final = 4.0
"""So short that a hand-over under faults soon shrinks partitions."""

VOLUME_BYTES: Final = 64 * MiB
"""The room for data in a run that measures it. No run needs so much."""

NEVER_FOUNDS: Final = 100
"""Members that a process waits for before it founds a ring: it is to join the one that there is."""

PROMISING: Final = (Management.LEAVE, Management.STAY, Management.CHANGE_N)
"""The calls whose success says what the record has. A hand-over may also end without a leave."""


class Going(NamedTuple):
    """A member that goes for good. ``epoch``: the newest one when that began; ``removed``: by an
    operator, and not because another one takes its place."""

    node_id: NodeId
    epoch: int
    removed: bool = True


class RingChanges(ProcessManager):
    """Who comes and goes.

    Attributes:
        spare: names of machines that may join when all members are there.
        lost: members that do not come back, by their machines.
        destroyed: the ids of the members whose disks are gone.
        leaving: members that were told to leave.
        staying: those of them whose leave is called off.
        stayed: members whose stay has succeeded.
        wishes: the management calls so far.
        may_recover: operators recover a ring that has lost most of its voters.
        visitors: members in memory.
        founders: the number of members that found the ring.
        unnamed: the region whose processes name none, as before a second one is added.
        formed: there is a ring, and no process is to found another one.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self.spare = [f"newcomer{number + 1}" for number in range(plan.newcomers)]
        self.lost: dict[Machine, Going] = {}
        self.destroyed: set[NodeId] = set()
        self.leaving: dict[Machine, Going] = {}
        self.staying: set[Machine] = set()
        self.stayed: dict[Machine, Going] = {}
        self.wishes = Wishes(partial(self.history.report, Rule.WISHES, b""))
        self.may_recover = True
        self.visitors: dict[Machine, Process] = {}
        self.founders = 1 if plan.grows else plan.members
        self.unnamed = ""
        self.formed = False
        self._asked_ns: dict[NodeId, int] = {}

    def join(self, *, replace: str = "", site: str = "") -> Machine | None:
        """The next newcomer comes, if there is one left."""
        names = self.coming or self.spare
        if not names:
            return None
        plan = self.plan
        machine = self.cluster.machine(names.pop(0), options=plan.store, durability=plan.durability)
        if plan.bounds:
            machine.bytes_max = plan.bounds[len(self.machines) % len(plan.bounds)]
            machine.other_bytes = 0 if "crowded disk" in dict(plan.families) else None
            if machine.bytes_max and plan.has_files:
                limit_files(machine, machine.bytes_max, is_small_space=plan.small_space)
        elif plan.measures_room:
            machine.bytes_max, machine.other_bytes = VOLUME_BYTES, 0
        machine.commit_latency.set(plan.disk_us * 1_000, plan.disk_us * 1_000)
        machine.settings = {**self._settings(), **self._locate(machine, site), "replace": replace}
        self.machines.append(machine)
        self.start(machine)
        return machine

    def comes_instead(self, lost: Process, *, replace: str = "") -> None:
        """A new machine comes for one that is lost, in its site."""
        self.add_host(self.site_of(lost), replace=replace)

    def add_host(self, site: str = "", *, replace: str = "") -> None:
        """A machine comes that the plan does not count."""
        # Whose address is the least one founds rings, so this sorts after the first members'.
        self.spare.insert(0, f"other{len(self.cluster.machines)}")
        coming, self.coming = self.coming, []
        self.join(replace=replace, site=site)
        self.coming = coming

    def _locate(self, machine: Machine, site: str = "") -> dict[str, str]:
        """Put a machine into its site, or else into any. Returns the setting that names it."""
        if not self.sites:
            return {}
        present = [it for it in self.sites if self.machines_in(it) and it not in self.dropped]
        site = self.site_of(machine) or site or self.random.choice(present)
        self.place(machine, site)
        return {} if site == self.unnamed else {"region" if self.regions else "zone": site}

    def _settings(self) -> dict[str, Any]:
        plan = self.plan
        return {
            "partitions": plan.partitions,
            "n": plan.first_n,
            "expect_members": NEVER_FOUNDS if self.formed else self.founders,
            "durable": not plan.in_memory,
            "hedge_after": plan.hedge_after,
            "read_lease": plan.read_lease,
            "remove_after": plan.remove_after,
            "leave_on_exit": plan.leave_on_exit,
            "grace_period": GRACE_SECONDS,
            "lease_reads_min": 1,
            "lease_time_scale": LEASE_TIME_SCALE,
            "fast_path": plan.fast_path,
            "one_round_trip": plan.one_round_trip,
            "sibling_cap": plan.sibling_cap,
            "in_flight_max": plan.in_flight_max,
            "tombstone_grace": plan.tombstone_grace,
            "tree_check_interval": plan.tree_check_interval,
            "hint_bytes_per_target": plan.hint_bytes,
            "scan_page_items": plan.scan_page_items,
            **self._streams(),
        }

    def _streams(self) -> dict[str, int]:
        """One member in five offers no streams, so its copies are made row by row."""
        size_bytes = self.plan.stream_block_bytes
        dice = Random(f"{self.plan.seed} streams {len(self.cluster.machines)}")
        offers = size_bytes and dice.random() < 0.8
        return {"stream_rows_min": 1 if offers else 1 << 30, "stream_block_bytes": size_bytes or 1}

    def visit(self, seconds: float, *, clean: bool) -> Process:
        """A member in memory comes, and goes when so much time has passed, or later."""
        self.happened["visits"] += 1
        name = f"visitor{self.happened['visits']}"
        machine = self.cluster.machine(name, disk=MemoryDisk())
        machine.settings = {**self._settings(), "durable": False, "seeds": self.seeds()}
        process = self.visitors[machine] = self.cluster.start(machine, **self._locate(machine))
        self.has_started(process)
        self.workload.meet(process)
        self.during_chaos(seconds, lambda: self._end_visit(machine, clean=clean))
        return process

    def _end_visit(self, machine: Machine, *, clean: bool) -> None:
        """It goes, unless a copy of it would be missed."""
        process = self.visitors.get(machine)
        if process is None:
            return
        if process.alive:
            if not self.may_lose(process):
                self.during_chaos(TEND_SECONDS, lambda: self._end_visit(machine, clean=clean))
                return
            (self.stop if clean else self.kill)(process)
        del self.visitors[machine]
        self.lost[machine] = Going(process.state.node_id, self._epoch(), removed=False)
        self.history.lost_a_copy()

    # --- who goes ---------------------------------------------------------------------------------

    def newcomer(self) -> Process | None:
        """A process without a place, or to which partitions move for the first time."""
        for process in self.members():
            if not process.ready and process.machine not in self.ids:
                return process
        return None

    def may_lose(self, process: Process) -> bool:
        """Whether what was acknowledged stays when this member is lost for good."""
        record = self.record()
        if record is None or process.machine in self.lent or self.is_short():
            return False
        # A write may have been acknowledged within its region alone.
        node_id, region = process.state.node_id, self.region_of[process.state.node_id]
        may_shrink = self.regions or self.plan.changes_n
        groups = [*record.owners, *(it.next_owners for it in record.moves if it and may_shrink)]
        return all(
            sum(self.region_of[owner] == region for owner in owners) > 1
            for owners in groups
            if node_id in owners
        )

    def region_needs(self, member: Process) -> bool:
        """Whether it is the last one of its region, or that region is being added or dropped."""
        if not self.regions:
            return False
        region, record = self.site_of(member), self.record()
        staying = [it for it in self.machines_in(region) if it not in self.leaving]
        others = [it for it in staying if it in self.ids and it is not member.machine]
        return not others or region in self.dropped or not self.serves(region, record)

    def is_short(self) -> bool:
        """Whether a member is lost whose copies have not been replaced, or is about to go."""
        record = self.record()
        if record is None or self.leaving or self.lacks_a_member():
            return True
        if any(map(self.machines_in, self.dropped)):
            return True
        if any(member.core.life.changes.attendance.presence().pausing for member in self.members()):
            return True
        return any(member.state is not MemberState.UP for member in record.members)

    def lacks_a_member(self) -> bool:
        """Whether there is no ring yet, or a member is lost that the ring still counts on."""
        return not self.formed or bool(self._waiting())

    def lose(self, process: Process, *, removed: bool = True) -> None:
        """It ends for ever, with all that it holds; ``removed``: an operator says so."""
        self.give_up(process, removed=removed)
        self.destroyed.add(process.state.node_id)
        self.take_away(process.machine)

    def give_up(self, process: Process, *, removed: bool) -> None:
        """Operators take it for lost, though it may still run."""
        self.lost[process.machine] = Going(process.state.node_id, self._epoch(), removed)

    def take_away(self, machine: Machine) -> None:
        """The machine of a member that was given up is gone."""
        if process := self.process_on(machine):
            self.kill(process)
        self.machines.remove(machine)
        self.forget(machine)

    def wipe(self, process: Process, *, replace: str) -> SimulatedDisk | MemoryDisk:
        """A machine loses its disk, and its next process is another member. Returns the old one."""
        machine = process.machine
        # If it was to leave, the next member stays.
        self.leaving.pop(machine, None)
        self.staying.discard(machine)
        self.lost[machine] = Going(process.state.node_id, self._epoch(), removed=False)
        self.destroyed.add(process.state.node_id)
        self.kill(process)
        old = machine.snapshot()
        machine.wipe()
        machine.settings["replace"] = replace
        self.forget(machine)
        return old

    def leave(self, process: Process, how: Management = Management.LEAVE) -> None:
        """Its application lets it leave."""
        self.leaving[process.machine] = Going(process.state.node_id, self._epoch())
        self._call(process, how, process.state.node_id)

    def stay(self, machine: Machine) -> None:
        """The operator interrupts a leave, and calls it off. That may be too late."""
        self.staying.add(machine)
        self.wishes.interrupt(self.leaving[machine].node_id)
        self._asked_ns.pop(self.leaving[machine].node_id, None)
        self.tend()

    def step_aside(self, process: Process) -> None:
        """Its application restarts: it closes the member when that has stepped aside, or cannot."""

        def close() -> None:
            self.during_chaos(0.0, lambda: self.stop(process))

        self._call(process, Management.STEP_ASIDE, process.state.node_id, then=close)

    def forget(self, machine: Machine) -> None:
        """What its member held is gone for ever. A process that starts on it is another member."""
        self.wiped.add(machine)
        self.ids.pop(machine, None)
        self.copies.pop(machine, None)
        self.history.lost_a_copy()

    # --- operators --------------------------------------------------------------------------------

    def tend_often(self) -> None:
        """From now on operators do what they must."""
        self.tend()
        self.during_chaos(TEND_SECONDS, self.tend_often)

    def tend(self) -> None:
        """Remove who is lost, and close who has left."""
        if self.plan.remove_after or self.plan.in_memory:
            self._set_data_aside()
        record = self.record()
        if record is None:
            return
        self._notice_late_leaves(record)
        for machine, (node_id, epoch, _) in list(self.leaving.items()):
            if record.epoch >= epoch and _is_out(record, node_id):
                self._retire(machine)
            elif machine not in self.staying:
                self._call(self.pick(self.random), Management.LEAVE, node_id)
            elif self.wishes.is_certain(node_id, MemberState.UP):
                self.happened["leaves called off"] += 1
                self.stayed[machine] = self.leaving.pop(machine)
                self.staying.remove(machine)
            else:
                self._call(self.pick(self.random), Management.STAY, node_id)
        waiting = self._waiting()
        left = [voter for voter in record.voters if voter not in waiting]
        needs_force = self.may_recover and 2 * len(left) <= len(record.voters)
        for node_id, _, removed in self.lost.values():
            if node_id in waiting and (removed or needs_force):
                action = Management.RECOVER if needs_force else Management.REMOVE
                # To recover is to name all who are lost.
                others = [one for one in waiting if needs_force and one != node_id]
                self._call(self.pick(self.random), action, node_id, *others)
        for machine in self.machines:
            if not waiting:
                # Whom it was to replace is out already.
                machine.settings["replace"] = ""
        if not self.chaos:
            for machine in list(self.visitors):
                self._end_visit(machine, clean=True)

    def _notice_late_leaves(self, record: RingRecord) -> None:
        """A member may leave in spite of its stay. ``Wishes`` judges whether it was allowed to."""
        for machine, going in list(self.stayed.items()):
            is_out = record.epoch >= going.epoch and _is_out(record, going.node_id)
            if self.ids.get(machine) != going.node_id or machine in self.lost:
                del self.stayed[machine]
            elif is_out and not self.wishes.is_certain(going.node_id, MemberState.UP):
                self.leaving[machine] = self.stayed.pop(machine)

    def _set_data_aside(self) -> None:
        """Members that have found that they were removed start again, as new ones."""
        last = {process.machine: process for process in self.process_manager}
        for machine in self.machines:
            process = last[machine]
            life = process.core.life
            if life.phase in ENDED and machine not in self.leaving and machine not in self.lent:
                self.happened["returned as a new member"] += 1
                self.stop(process)
                machine.wipe()
                self.forget(machine)
                self.start(machine)

    def nobody_goes(self) -> bool:
        """Whether all that was to go is gone."""
        return not self.leaving and not self.visitors and not self._waiting()

    def _waiting(self) -> list[NodeId]:
        """Members that are lost, and still in the record."""
        record = self.record()
        if record is None:
            return [going.node_id for going in self.lost.values()]
        return [
            node_id
            for node_id, epoch, _ in self.lost.values()
            if record.epoch < epoch or not _is_out(record, node_id)
        ]

    def _retire(self, machine: Machine) -> None:
        """It has left, so its application ends."""
        self.happened["left"] += 1
        del self.leaving[machine]
        self.staying.discard(machine)
        self.stayed.pop(machine, None)
        process = self.process_on(machine)
        if process is not None:
            if process.state.ring.topology is None:
                # It has restarted as a newcomer, and its last request may still get it a place.
                self.lost[machine] = Going(process.state.node_id, epoch=0)
            self.stop(process)
        if machine in self.machines:
            self.machines.remove(machine)
        self.history.lost_a_copy()

    def _call(
        self,
        user: Process | None,
        action: Management,
        node_id: NodeId,
        *others: NodeId,
        then: Callable[[], None] = lambda: None,
    ) -> None:
        """Ask for a change, unless a member was asked for it just now."""
        asked_ns = self._asked_ns.get(node_id)
        if asked_ns is not None and self.now_ns - asked_ns < CALL_SECONDS * 1e9:
            return
        if user is None or user.paused or user.state.ring.topology is None:
            return
        self._asked_ns[node_id] = self.now_ns
        self.happened[f"asked to {action.name.lower()}"] += 1
        budget_ms = round(CALL_SECONDS * 1_000)
        request = m.ManageRequest(
            0, 0, budget_ms, action, [one.hex() for one in (node_id, *others)]
        )

        def done(reply: Message) -> None:
            what = "refused to" if type(reply) is m.Failed else "done:"
            self.happened[f"{what} {action.name.lower()}"] += 1
            then()

        wish = MemberState.UP if action is Management.STAY else MemberState.LEAVING
        self.ask_for(node_id, wish, user, request, done)

    def ask_for(
        self,
        subject: Subject,
        wish: Wish,
        user: Process,
        request: m.ManageRequest,
        done: Callable[[Message], None],
    ) -> None:
        """Make a management call, and note what it wishes and promises."""
        call, workload = self.wishes.begin(subject, wish), self.workload

        def on_answer(reply: Message) -> None:
            if type(reply) is not m.Failed and request.action in PROMISING:
                self.wishes.succeed(call)
            done(reply)

        ticket = workload.manage(user, request, on_answer)
        call.is_waiting = lambda: user.alive and (user, ticket) in workload.open
        call.interrupt = partial(workload.forget, user, ticket)

    def _epoch(self) -> int:
        record = self.record()
        return record.epoch if record is not None else 0


def _is_out(record: RingRecord, node_id: NodeId) -> bool:
    member = record.member(node_id)
    return member is None or member.state is MemberState.LOST
