"""One seed: calls go on while the network is partitioned, and members restart, come and go.

Horizons need a ring that is whole, and fallback members one that is not. So a run alternates
between the two, as in ``collecting_trial``. In about half of its rounds, a few members are cut off
and keep writing, while the others change the ring without them.
"""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from itertools import chain, product
from typing import Final
from unittest.mock import patch

from dynamokv import limits
from dynamokv.protocol.coordinator import new_versions
from dynamokv.protocol.membership.phase import ENDED
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader
from dynamokv.wire.stored import record as records
from tests.simulation.campaign.inspection import hints_of
from tests.simulation.campaign.machines import is_at_rest
from tests.simulation.collecting_ring import HEAL_SECONDS
from tests.simulation.sloppy.ring import RegionalRing
from tests.simulation.sloppy.users import LEVELS_APART, NAMES, Users, beside_busiest

SETTLE_SECONDS: Final = 0.3
"""A partition is settled this long after its connections have broken."""

CHANGE_SECONDS: Final = 7.0
"""A change of members that can end during a cut does so in this time."""

RARE_STATES: Final = (
    *("coordinated by a fallback member", "reads without an owner", "reads failed: NO_COPY"),
    *("puts that had to succeed", "adds that had to succeed", "sloppy batches", "sets read"),
    *("hints with a floor", "dead rows deleted", "rows let go", "hints let go", "hints refused"),
    *("members that left", "members removed on request", "members removed automatically"),
    *("members in memory removed", "members that rejoined", "writes of a removed member"),
    *("writes before the cut is noticed", "writes that only rescue has", "struck: replace"),
    "partitions moved from a member that is cut off",
    *("dead rows deleted without a removed member", "siblings in the order of time"),
    *("struck: lose_memory", "struck: kill_and_write"),
)


@contextmanager
def _floors_above(entries):
    """Contexts with more entries get a floor. A short run seldom reaches the real threshold."""
    with (
        patch.multiple(records, SHORT_ENTRIES=entries, SHORT=entries.to_bytes(2)),
        patch.object(new_versions, "SHORT", entries.to_bytes(2)),
    ):
        yield


class SloppyTrial(RegionalRing):
    """Each fault returns whether it was possible.

    Attributes:
        note: is told of each fault.
    """

    def __init__(self, seed):
        super().__init__(seed)
        self.users = Users(self, self.histories)
        self.note = lambda _text: None

    def play(self):
        """Returns what was wrong."""
        with self.histories.recording(), _floors_above(self.random.choice((1, 1, 3, 6))):
            self.form()
            self.call(4)
            rounds = [self.split_round, self.change_round]
            rounds += self.random.sample(rounds, 2 if len(self.machines) < 8 else 0)
            self.random.shuffle(rounds)
            for play_round in rounds:
                play_round()
            self.repair()
            self.users.start(self.clients[0], self.users.read_all(self.clients[0]))
            self.users.finish()
        counters = [it.process.state.counters for it in self.survival.stores.values()]
        self.histories.seen["hints refused"] += sum(it["hints_refused"] for it in counters)
        return self.histories.findings()

    def strike(self, faults):
        """Inject one of these faults, which have weights."""
        fault = self.random.choices([*faults], [*faults.values()])[0]
        self.note(fault.__name__)
        self.histories.seen[f"struck: {fault.__name__}"] += (struck := fault())
        return struck

    def split_round(self):
        self.strike({self.split: 3, self.settled_split: 4, self.cut_one_way: 1, self.flap: 2})
        self.call(8)
        faults = {self.restart: 3, self.mend_one: 3, self.split: 2, self.disturb_frames: 1}
        self.strike(faults | {self.kill_and_write: 2, self.join: 1, self.leave: 1, self.remove: 1})
        self.call(8)
        self.strike({self.heal: 5, self.delay_hints: 2, self.lose_a_disk: 1, self.heal_and_move: 2})
        self.call(3)

    def change_round(self):
        """The ring changes and collects tombstones without some members, which keep writing."""
        apart = self.isolate()
        before, seen = self.survival.topology, self.histories.seen
        changes = {self.join: 5, self.leave: 2, self.remove: 3, self.replace: 2, self.linger: 0.5}
        awaits_removal = self.remove_after > 0 and self.random.random() < 0.7
        for _ in range(self.random.choice((1, 1, 1, 2)) - awaits_removal):
            _ = self.strike(changes) or self.strike(changes)
        if awaits_removal:
            self.comes(lambda: apart[0].machine in self.former, CHANGE_SECONDS)
        self.comes(lambda: self._has_moved(before), 1.0 if awaits_removal else CHANGE_SECONDS)
        ids = {it.state.node_id for it in apart}
        for old, new in zip(before.owners, self.survival.topology.owners, strict=True):
            seen["partitions moved from a member that is cut off"] += bool(ids & {*old} - {*new})
        collected, at = seen["dead rows deleted"], self.best_connected()
        self.users.start(at, self.users.delete_all(at))
        self.cluster.run(self.random.choice((0.2, 1.5, 1.5)))
        if any(it.machine in self.former for it in apart):
            collected = seen["dead rows deleted"] - collected
            seen["dead rows deleted without a removed member"] += collected
        if apart[0] in self.callers():
            self.users.start(apart[0], self.users.fill_set(apart[0], Consistency.ANY))
        self._write_apart(apart, 3)
        faults = {self.restart: 2, self.mend_one: 1, self.split: 1, self.kill_and_write: 1}
        _ = self.strike(faults | {self.lose_memory: 6}) or self.strike(faults)
        self.call(4)
        self.strike({self.heal: 5, self.delay_hints: 1, self.heal_and_move: 1})
        self.users.start(at := self.best_connected(), self.users.get_set(at, Consistency.QUORUM))

    def _has_moved(self, before):
        topology = self.survival.topology
        return topology.members != before.members and is_at_rest(topology)

    def call(self, count):
        """Begin calls, some of them at the same moment in one process."""
        at = self._caller()
        for _ in range(count):
            self.users.begin(at)
            if pause := self.random.choice((0.0, 0.002, 0.02, 0.1)):
                self.cluster.run(pause)
                at = self._caller()

    def _caller(self):
        """Mostly one that is cut off from two or more owners of a key."""
        callers, cuts, owners = self.callers(), self.network.cuts, self.owners(NAMES[0])
        apart = [it for it in callers if sum((it.address, to.address) in cuts for to in owners) > 1]
        return self.random.choice(callers + 2 * apart)

    def repair(self):
        """End all faults, and wait until all hints are delivered and all owners hold the same."""
        self.note("repair")
        self.return_all()
        self.users.finish()
        self.cluster.run(self.network.notice_ns / SECOND)
        if self.former:
            # Give removed members the time to learn of it, and to do any harm.
            self.comes(lambda: all(map(self._knows_its_end, self.former)), CHANGE_SECONDS)
            self.cluster.run(1.0)
        if not self.comes(self.is_whole, HEAL_SECONDS):
            hints = {it.name: len(hints_of(it)) for it in self.members()}
            self.histories.wrong.append(f"not repaired after {HEAL_SECONDS} s; hints: {hints}")

    def _knows_its_end(self, machine):
        process = self.cluster.running.get(machine.name)
        return process is None or process.core.life.phase in ENDED

    # --- the network ------------------------------------------------------------------------------

    def _sides(self):
        """Two or three groups of addresses. Mostly, the first has all owners of the busiest key."""
        random = self.random
        sides = [[] for _ in range(random.choice((2, 2, 2, 2, 3)))]
        owners = [it.address for it in self.owners(NAMES[0])]
        together = owners if random.random() < 0.8 and len(owners) < len(self.machines) else []
        for address in (it.address for it in (*self.machines, *self.former, *self.clients)):
            others = sides[1:] if together and random.random() < 0.9 else sides
            (sides[0] if address in together else random.choice(others)).append(address)
        self.note(f"sides: {sides}")
        return sides

    def split(self, sides=()):
        """A new partition replaces the last one."""
        self.network.heal()
        self.network.partition(*sides or self._sides())
        self.cluster.run(self.random.choice((0.0, 0.3)))
        return True

    def isolate(self):
        """Cut off an owner, and perhaps others with it. They write at once, and again when they
        have noticed. Returns them."""
        random = self.random
        self.return_all()
        self.comes(self.is_whole, 1.0)
        members = [it for it in self.callers() if it.machine in self.machines]
        # A member that owns much is the first to give partitions to a new one.
        shares = Counter(chain(*self.survival.topology.owners))
        apart = random.choices(members, [0.01 + shares[it.state.node_id] ** 3 for it in members])
        self.users.start(apart[0], self.users.fill_set(apart[0], Consistency.QUORUM))
        self.cluster.run(0.15)
        apart += [it for it in members if not it.state.settings.durable and random.random() < 0.7]
        apart += [it for it in (random.choice(members), *self.clients) if random.random() < 0.25]
        addresses = [*dict.fromkeys(it.address for it in apart)]
        everyone = [it.address for it in (*self.machines, *self.former, *self.clients)]
        self.note(f"isolate: {addresses}")
        self.network.partition(addresses, [it for it in everyone if it not in addresses])
        for level in (*LEVELS_APART, Consistency.ANY, Consistency.ANY):
            self.users.start(apart[0], self.users.put_unnoticed(apart[0], level))
        self.cluster.run(self.network.notice_ns / SECOND + SETTLE_SECONDS)
        self.users.start(apart[0], self.users.put_once(apart[0], Consistency.QUORUM))
        self._write_apart(apart, 4)
        return apart

    def _write_apart(self, apart, count):
        for _ in range(count):
            if callers := [it for it in self.callers() if it in apart]:
                self.users.begin_write(self.random.choice(callers))
                self.cluster.run(0.03)

    def linger(self):
        """The partition lasts until the ring gives up silent members in memory and newcomers."""
        self.cluster.run(limits.REMOVE_SECONDS + 1)
        return True

    def settled_split(self):
        """A partition that all have noticed, and in which nothing else goes wrong."""
        self.split(sides := self._sides())
        self.cluster.run(self.network.notice_ns / SECOND + SETTLE_SECONDS)
        self.users.finish()
        reached = {}
        for side, region in product(sides, self.sizes):
            here = [it for it in self.callers() if it.address in side and it.name[0] == region]
            members = [it for it in here if it not in self.clients]
            # The cut may have come before all had heard of a new member.
            if all(it.state.ring.is_member(to.state.node_id) for it, to in product(here, members)):
                durable = [it.name for it in members if it.state.settings.durable]
                reached |= dict.fromkeys(here, tuple(durable))
        self.users.settle(reached)
        self.call(14)
        self.users.settle({})
        return True

    def flap(self):
        """A member that is no owner writes a key in two partitions, and delivers its hints in
        between. Its second write has not seen the first, and may be delivered late."""
        owners = self.owners(NAMES[0])
        others = [it for it in self._durable() if it in self.callers() and it not in owners]
        if not others:
            return False
        at = self.random.choice(others)
        name = beside_busiest(at, b"flapping")
        for _ in range(2):
            self.return_all()
            self.comes(self.is_whole, 1.5)
            self.network.partition([at.address], [it.address for it in owners])
            self.cluster.run(self.network.notice_ns / SECOND + SETTLE_SECONDS)
            if at in self.callers():
                self.users.start(at, self.users.add_sibling(at, name))
            self.cluster.run(0.1)
        return self.random.random() < 0.5 or self.delay_hints()

    def cut_one_way(self):
        """Requests arrive and their answers do not, or the reverse."""
        self.network.heal()
        self.cluster.run(0.1)
        for pair in product(*self.random.sample(self._sides(), 2)):
            self.network.cut_one_way(*pair)
        return True

    def mend_one(self):
        """For a moment all reach one owner, so that only some hints of a key are delivered."""
        cuts, owners = dict(self.network.cuts), self.owners(NAMES[0])
        if not cuts or not owners:
            return False
        owner = self.random.choice(owners)
        for machine in self.machines:
            self.network.mend(owner.address, machine.address)
        self.call(6)
        self.network.cuts.update(cuts)
        self.network.review()
        self.cluster.run(0.3)
        return True

    def disturb_frames(self):
        """Frames are lost, or arrive twice or seconds late."""
        network = self.network
        network.lateness.set(SECOND // 2, 2 * SECOND)
        network.drop.share = network.duplicate.share = network.late.share = 0.15
        self.call(8)
        network.drop.share = network.duplicate.share = network.late.share = 0.0
        return True

    def heal(self):
        """All return, mostly for long enough to agree on horizons."""
        self.return_all()
        self.call(4)
        self.cluster.run(self.random.choice((0.1, 1.0, 2.0)))
        return True

    def heal_and_move(self):
        """All return, and partitions are moving when the next cut comes."""
        self.return_all()
        return self.random.choice((self.join, self.leave))()

    def delay_hints(self):
        """A partition ends, but its hints are lost on their way while owners want a horizon."""
        network, before = self.network, self.network.on_send
        owners = {it.address for it in self.owners(NAMES[0])}

        def on_send(source, frame):
            sent = () if source.address in owners else FrameReader().messages(frame)
            network.drop.share = float(any(type(it) in (m.Replicate, m.Hint) for it in sent))

        self.return_all()
        network.on_send = on_send
        self.cluster.run(0.2)
        self.users.start(self.clients[0], self.users.leave_a_tombstone(self.clients[0]))
        self.cluster.run(2.0)
        network.on_send, network.drop.share = before, 0.0
        return True

    # --- members ----------------------------------------------------------------------------------

    def _victim(self):
        members = self.members()
        return self.random.choice(members + [it for it in members if it.state.hints.size] * 2)

    def restart(self):
        """A member stops or crashes. It returns at once, or when all do."""
        if len(self.members()) < 3:
            return False
        cluster = self.cluster
        machine = self.random.choice((cluster.stop, cluster.kill, cluster.power_cut))(
            self._victim()
        )
        self.note(f"{machine.name} has ended")
        if not machine.settings.get("durable", True):
            self.wipe(machine)
        if self.random.random() < 0.7:
            cluster.start(machine)
        return True

    def kill_and_write(self):
        """An owner is killed, and writes as soon as it is back. Others write a moment later."""
        if not (owners := [it for it in self.owners(NAMES[0]) if it.state.settings.durable]):
            return False
        process = self.cluster.start(self.cluster.kill(self.random.choice(owners)))
        if self.comes(lambda: process in self.callers(), 2.0):
            self.users.start(process, self.users.add_sibling(process))
        self.cluster.run(0.8)
        self.users.start(at := self._caller(), self.users.add_sibling(at))
        return True

    def lose_memory(self):
        """All members in memory are killed, and start again."""
        running = [*self.cluster.running.values()]
        victims = [it for it in running if not it.state.settings.durable]
        for machine in [self.cluster.kill(it) for it in victims if it not in self.clients]:
            self.wipe(machine)
            self.cluster.start(machine)
        return bool(victims)

    def lose_a_disk(self):
        """A member is replaced by an empty one. Each write that another disk has must survive."""
        self.users.finish()
        members = self.members()
        is_steady = all(it.ready and is_at_rest(it.state.ring.topology) for it in members)
        if self.leaving or len(members) < len(self.machines) or not is_steady:
            return False
        if not (victim := self._victim()).state.settings.durable:
            return self.lose_memory()
        machine = self.cluster.kill(victim)
        self.cluster.run(0.05)  # Others may still act on its last acknowledgements.
        self.note(f"{machine.name} loses its disk")
        self.wipe(machine)
        machine.settings["replace"] = machine.address
        self.repair()
        return True
