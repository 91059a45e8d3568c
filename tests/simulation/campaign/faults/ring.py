"""Changes of the ring while everything else goes wrong: members join, leave, are lost for good and
replaced, and the member that decides about that ends meanwhile."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.node import MemberNode
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.blocks import BlockFetched
from tests.simulation.campaign.family import Family

LOST_MAX: Final = 2
"""Newcomers that are lost in one run: it takes some seconds until another can have the place."""

SOME_STAY: Final = 2
"""Members that are never sent away. With one, the loss of its disk would be that of the ring."""

ENDED_MAX: Final = 5
"""Members that end while they decide: the ring is to get on, too."""


class Change(Family):
    """A change of the ring. A voter whose disk forgets what it has promised may help to choose two
    records, so no lossy fault goes with it."""

    changes_ring = True
    spares_quorums = True


class Join(Change):
    """Members that join while everything else goes wrong, also more than n."""

    name = "join"
    spares_sites = True
    period_seconds = 1.5

    def strike(self) -> bool:
        """Have one come."""
        return self.world.join() is not None


class LostNewcomer(Change):
    """A newcomer ends while it copies and does not come back; another takes its place."""

    name = "lost newcomer"
    beside = ("join",)
    shuns = ("remove_after",)
    period_seconds = 0.02

    def strike(self) -> bool:
        """Take it away."""
        world, newcomer = self.world, self.world.newcomer()
        if newcomer is None or self.struck == LOST_MAX or not world.may_lose(newcomer):
            return False
        world.lose(newcomer)
        world.comes_instead(newcomer)
        return True


class RestartedNewcomer(Change):
    """A newcomer ends while it copies, and comes back."""

    name = "restarted newcomer"
    beside = ("join",)
    period_seconds = 0.1

    def strike(self) -> bool:
        """End it."""
        newcomer = self.world.newcomer()
        if newcomer is None or self.struck == ENDED_MAX:
            return False
        self.world.kill(newcomer)
        return True


class Leave(Change):
    """A member leaves for good, as it should be."""

    name = "leave"
    spares_sites = True
    period_seconds = 2.5

    def strike(self) -> bool:
        """Let one leave, when no other member goes."""
        world = self.world
        process = world.pick(self.random)
        if process is None or not process.ready or process.paused or world.is_short():
            return False
        if len(world.machines) <= SOME_STAY or process.machine in world.lent:
            return False
        if world.region_needs(process):
            return False
        world.leave(process)
        return True


class OrderlyStop(Change):
    """Members hand over and leave, also several at once. The last two step aside and restart."""

    name = "orderly stop"
    period_seconds = 1.0

    def strike(self) -> bool:
        """Stop one, unless a member is lost."""
        world = self.world
        process = world.pick(self.random)
        if process is None or not process.ready or process.paused or world.lacks_a_member():
            return False
        if process.machine in world.lent or process.machine in world.leaving:
            return False
        if len(world.machines) - len(world.leaving) > SOME_STAY and not world.region_needs(process):
            world.leave(process, Management.HAND_OVER)
        else:
            world.step_aside(process)
        return True


class LostMember(Change):
    """A member is gone for good, with its disk, and an operator removes it."""

    name = "lost member"
    spares_sites = True
    shuns = ("remove_after",)
    period_seconds = 2.0

    def strike(self) -> bool:
        """Take one away, when all copies are there."""
        process = self._one()
        if process is None:
            return False
        self.world.lose(process)
        return True

    def _one(self) -> Process | None:
        world = self.world
        process = world.pick(self.random)
        fits = process is not None and len(world.machines) > SOME_STAY and world.all_whole()
        fits = fits and world.may_lose(process) and not world.region_needs(process)
        return process if fits else None


class ReplacedMember(LostMember):
    """The same, and a new machine is started to replace it, by its id or its address."""

    name = "replaced member"

    def strike(self) -> bool:
        """Replace one."""
        process = self._one()
        if process is None:
            return False
        self.world.lose(process, removed=False)
        name = self.random.choice((process.state.node_id.hex(), process.address))
        self.world.comes_instead(process, replace=name)
        return True


class KilledProposer(Change):
    """The member that proposes the next record ends in the middle of that."""

    name = "killed proposer"
    beside = ("join",)
    period_seconds = 0.02

    def strike(self) -> bool:
        """End it."""
        if self.struck == ENDED_MAX:
            return False
        for process in self.world.members():
            core = process.core
            proposes = isinstance(core, MemberNode) and core.life.ballots.is_busy
            if proposes and self.random.random() < 0.5:
                self.world.kill(process)
                return True
        return False


class Visitor(Change):
    """A member in memory comes, and goes after a while: cleanly, or not."""

    name = "visitor"
    shuns = ("remove_after",)
    period_seconds = 2.0

    def strike(self) -> bool:
        """Have one come."""
        self.world.visit(self._some_seconds(), clean=self.random.random() < 0.5)
        return True


class DamagedStreams(Change):
    """Blocks of streams arrive torn, or with a flipped bit."""

    name = "damaged streams"
    needs = ("stream_block_bytes", "has_files")
    shuns = ("small_space",)
    beside = ("join",)

    def begin(self) -> None:
        self.world.cluster.watchers.append(self._damage)

    def end(self) -> None:
        self.world.cluster.watchers.remove(self._damage)

    def _damage(self, _process, _event, effects) -> None:
        for at, effect in enumerate(effects):
            is_block = type(effect) is Send and type(effect.message) is BlockFetched
            if is_block and self.random.random() < 0.1 * self.strength:
                data = bytearray(effect.message.data)
                place = self.random.randrange(len(data))
                if self.random.random() < 0.5:
                    del data[place:]
                else:
                    data[place] ^= 1
                effects[at] = Send(effect.peer, effect.message._replace(data=bytes(data)))
                self.struck += 1
