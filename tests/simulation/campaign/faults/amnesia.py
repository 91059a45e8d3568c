"""Amnesia: one member loses writes that it has acknowledged, while another owner has missed them.

Afterwards these two are cut off from the members that still have the writes, and would be a
majority. The run is not lossy: the checkers demand all that they demand without this fault, except
of a read at ONE from an older copy that no member can have noticed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol.node import MemberNode
from dynamokv.records.keys import marks_row
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import SYNCED
from dynamokv.storage.lsm.wal.synced_mark import decode_mark
from dynamokv.testing.simulation.machine import DIRECTORY, Machine
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.inspection import disk_of
from tests.simulation.campaign.rounds import Aimed
from tests.simulation.campaign.unnoticed import UnnoticedCopies

LOOK_SECONDS: Final = 0.05
LOOKS_MAX: Final = 60


class _Amnesia(Aimed):
    """One owner of a busy key at a time, and the next only when the last one has caught up."""

    spares_quorums = damages = alone = True
    period_seconds = 0.3
    is_busy = False

    def strike(self) -> bool:
        """Restart a member, which puts its identity and topology into a table. Then go on."""
        world = self.world
        if self.is_busy or len(world.members()) < 3 or not self._is_calm():
            return False
        self.aim()
        if self._take(self.random.choice(self.owners() or world.members())):
            self.is_busy = True
            self._begin()
        return False

    def _take(self, process: Process) -> bool:
        """Stop the member that is to forget, if the ring can bear that."""
        if not (self._is_calm() and self.world.may_lose(process)):
            return False
        self.machine, self.agreed = process.machine, (process.state.ring.epoch, _votes(process))
        self.world.stop(process)
        return True

    def _forget(self) -> bool:
        """End that member and take writes from it. A lost vote or topology is another fault."""
        world, process = self.world, self.world.process_on(self.machine)
        if process is None or (process.state.ring.epoch, _votes(process)) != self.agreed:
            return False
        if self.machine in world.lent or not self._lose(process):
            return False
        self.struck += 1
        world.history.lost_a_copy()
        world.history.forgot_ns[process.name] = world.now_ns
        return True

    def _begin(self) -> None:
        raise NotImplementedError

    def _lose(self, process: Process) -> bool:
        """End the process and damage its disk; False if that cannot be done."""
        raise NotImplementedError

    def _is_calm(self) -> bool:
        states = [member.state for member in self.world.members()]
        has_doubt = any(state.health.doubt.partitions or state.peers.unheard for state in states)
        return self.world.all_whole() and not has_doubt

    def _when(self, is_due: Callable[[], bool], action: Callable[[], None], looks: int) -> None:
        if is_due():
            action()
        elif looks:
            self.world.during_chaos(LOOK_SECONDS, lambda: self._when(is_due, action, looks - 1))
        else:
            self.is_busy = False

    def _leave_one_behind(self) -> None:
        world = self.world
        others = [it for it in world.machines if it is not self.machine]
        owners = [it.machine for it in self.owners() if it.machine in others]
        behind = self.random.choice(owners or others)
        sides = [behind.address], [one for one in world.addresses() if one != behind.address]
        world.network.partition(*sides)
        for call in (self.target.delete, self.target.write):
            self.ask(call, world.process_on(self.machine))

        def read() -> None:
            self.ask(self.target.read, world.process_on(behind))

        def go_on() -> None:
            world.network.reunite(*sides)
            self.is_busy = False
            if self._forget():
                self._hide_the_others([self.machine.address, behind.address])
                world.start(self.machine)
                for seconds in (0.1, 0.3, 0.5, 0.7):
                    world.during_chaos(seconds, read)

        world.during_chaos(self.random.uniform(0.2, 0.8), go_on)

    def _hide_the_others(self, pair: list[str]) -> None:
        world = self.world
        others = [it.address for it in world.machines if it.address not in pair]
        world.network.partition(pair, others)
        world.during_chaos(
            self.random.uniform(0.8, 2.0), lambda: world.network.reunite(pair, others)
        )

    def _restart(self) -> None:
        if self.world.process_on(self.machine) is None:
            self.world.start(self.machine)

    def end(self) -> None:
        """All members reach each other."""
        self.world.network.heal()


class DamagedLog(_Amnesia):
    """A log has flipped bits, has lost its end, or is gone."""

    name = "damaged log"
    needs = ("has_files",)

    def _begin(self) -> None:
        self._restart()
        self._when(self._is_calm, self._leave_one_behind, LOOKS_MAX)

    def _lose(self, process: Process) -> bool:
        engine = process.engine
        assert isinstance(engine, LSMEngine)
        self.world.stop(process)
        disk = disk_of(self.machine)
        files = disk.contents()
        # Without the mark of a clean stop, a log that lost its end is like one that a crash tore.
        if decode_mark(files.get(DIRECTORY / SYNCED, b""))[0] != engine.log.sequence:
            return False
        # On a full disk, the restart has made no table, and the log still has the only identity.
        if not any(path.name.startswith("table-") for path in files):
            return False
        log = max(path for path in files if path.name.startswith("wal-"))
        how = self.random.choice(("flip", "cut", "lose"))
        if how == "flip":
            for bit in self.random.sample(range(8 * len(files[log])), 20):
                disk.flip(log, bit)
        elif how == "cut":
            disk.cut(log, self.random.randrange(len(files[log])))
        else:
            disk.lose(log)
        return True


class OlderCopy(_Amnesia):
    """A member starts from a copy of its directory. Each other member has met it since."""

    name = "older copy"

    def begin(self) -> None:
        """From now on things go wrong, and the answers of older copies are watched."""
        self.unnoticed = UnnoticedCopies(self.world.history)
        self.world.cluster.watchers.append(self.unnoticed.watch)
        super().begin()

    def _begin(self) -> None:
        self._copy_and_restart()
        self._when(self._is_remembered, self._leave_one_behind, LOOKS_MAX)

    def _copy_and_restart(self) -> None:
        self.copy = self.machine.snapshot()
        self._restart()
        process = self.world.process_on(self.machine)
        self.told = {} if process is None else self._marks(process, of_others=False)

    def _marks(self, process: Process, *, of_others: bool) -> dict[Machine, bytes]:
        """For each member that shares a partition, the mark that it or ``process`` has stored."""
        found, me = {}, process.state.node_id
        for other in self.world.members():
            peer = other.state.node_id
            if peer != me and any(
                {me, peer} <= set(owners) for owners in process.state.ring.owners
            ):
                row = _row(other, marks_row(me)) if of_others else _row(process, marks_row(peer))
                found[other.machine] = row[9:] if of_others else row[1:9]
        return found

    def _is_remembered(self) -> bool:
        process = self.world.process_on(self.machine)
        if process is None or not self._is_calm():
            return False
        heard = self._marks(process, of_others=True)
        return all(mark > self.told.get(other, b"\xff") for other, mark in heard.items())

    def _lose(self, process: Process) -> bool:
        self.world.kill(process)
        self.machine.restore(self.copy)
        self.unnoticed.restored.add(self.machine)
        return True


def _row(process: Process, key: bytes) -> bytes:
    try:
        return process.engine.get(key) or bytes(17)
    except StorageError:
        return bytes(17)


def _votes(process: Process) -> object:
    assert isinstance(process.core, MemberNode)
    return process.core.life.ballots.acceptor.state
