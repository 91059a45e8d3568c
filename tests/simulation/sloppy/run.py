"""One seed: calls go on while the network is partitioned, and members restart, join and leave.

Horizons need a ring that is whole, and fallback members one that is not. So a run alternates
between the two, as in ``collecting_trial``.
"""

from __future__ import annotations

from contextlib import contextmanager
from itertools import product
from typing import Final
from unittest.mock import patch

from dynamokv.protocol.coordinator import new_versions
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader
from dynamokv.wire.stored import record as records
from tests.simulation.campaign.inspection import hints_of
from tests.simulation.campaign.machines import is_at_rest
from tests.simulation.collecting_ring import HEAL_SECONDS
from tests.simulation.sloppy.ring import RegionalRing
from tests.simulation.sloppy.users import NAMES, Users

SETTLE_SECONDS: Final = 0.3
"""A partition is settled this long after its connections have broken."""

RARE_STATES: Final = (
    *("coordinated by a fallback member", "reads without an owner", "reads failed: NO_COPY"),
    *("puts that had to succeed", "adds that had to succeed", "sloppy batches", "sets read"),
    *("hints with a floor", "dead rows deleted"),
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
        cuts = {self.split: 3, self.settled_split: 4, self.cut_one_way: 1}
        meanwhile = {self.restart: 3, self.mend_one: 3, self.split: 2, self.disturb_frames: 1}
        meanwhile |= {self.join: 1, self.leave: 1}
        ends = {self.heal: 5, self.delay_hints: 2, self.lose_a_disk: 1, self.heal_and_move: 2}
        with self.histories.recording(), _floors_above(self.random.choice((1, 1, 3, 6))):
            self.form()
            self.call(4)
            for faults in (cuts, meanwhile, ends) * (3 if len(self.machines) < 8 else 2):
                fault = self.random.choices([*faults], [*faults.values()])[0]
                self.note(fault.__name__)
                self.histories.seen[f"struck: {fault.__name__}"] += fault()
                self.call(3 if faults is ends else 8)
            self.repair()
            self.users.start(self.clients[0], self.users.read_all(self.clients[0]))
            self.users.finish()
        return self.histories.wrong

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
        if not self.comes(self.is_whole, HEAL_SECONDS):
            hints = {it.name: len(hints_of(it)) for it in self.members()}
            self.histories.wrong.append(f"not repaired after {HEAL_SECONDS} s; hints: {hints}")

    # --- the network ------------------------------------------------------------------------------

    def _sides(self):
        """Two or three groups of addresses. Mostly, the first has all owners of the busiest key."""
        random = self.random
        sides = [[] for _ in range(random.choice((2, 2, 2, 2, 3)))]
        owners = [it.address for it in self.owners(NAMES[0])]
        together = owners if random.random() < 0.8 and len(owners) < len(self.machines) else []
        for address in (it.address for it in (*self.machines, *self.clients)):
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
                reached |= dict.fromkeys(here, tuple(it.name for it in members))
        self.users.settle(reached)
        self.call(14)
        self.users.settle({})
        return True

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
        if self.random.random() < 0.7:
            cluster.start(machine)
        return True

    def lose_a_disk(self):
        """A member is replaced by an empty one. Each write that another disk has must survive."""
        self.users.finish()
        members = self.members()
        is_steady = all(it.ready and is_at_rest(it.state.ring.topology) for it in members)
        if self.leaving or len(members) < len(self.machines) or not is_steady:
            return False
        machine = self.cluster.kill(self._victim())
        self.note(f"{machine.name} loses its disk")
        machine.wipe()
        self.histories.keep_only(it.disk for it in self.machines)
        machine.settings.update(replace=machine.address, seeds=self.seeds())
        self.repair()
        return True
