"""A simulated ring that loses rows in each way that the manual has a procedure for."""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import replace
from random import Random
from typing import Final

from dynamokv.cli.data_files import _abandon
from dynamokv.errors import CorruptionError
from dynamokv.records.keys import partition_range
from dynamokv.testing import Ring

PARTITIONS: Final = 4

LAYOUTS: Final = ((1, 3), (2, 1), (3, 1), (3, 2), (4, 2), (5, 3))
"""Members and ``n``. Few copies make a loss cheap."""

SETTLE_SECONDS: Final = 3.0
"""Until all processes have noticed a failure, or a new record."""

SILENCE_SECONDS: Final = 12.0
"""Until ``recover`` believes that a member is down."""

BLOCK_BYTES: Final = 256
"""So that a damaged block holds a few rows of a small store."""

DAMAGE_ATTEMPTS: Final = 5


class Site:
    """The hosts of one run. A method for a loss returns whether the ring's layout allowed it."""

    def __init__(self, seed: int, random: Random) -> None:
        members, self._n = random.choice(LAYOUTS)
        self.ring = Ring(members, seed=seed, n=self._n, partitions=PARTITIONS)
        self._hosts, self._random = self.ring.nodes, random

    def recover(self) -> bool:
        """Most members are lost with their disks, and the others accept the loss."""
        ring = self.ring
        if len(ring) == 1:
            return False
        lost = self._random.sample(ring.nodes, (len(ring) + 1) // 2)
        survivor = next(it for it in ring if it not in lost)
        for it in lost:
            ring.crash(it)
        ring.advance(SILENCE_SECONDS)
        survivor.recover([it.address for it in lost], accept_loss=True)
        ring.advance(SETTLE_SECONDS)
        return True

    def abandon(self) -> bool:
        """A block of a sole owner is damaged, and its rows are given up."""
        ring = self.ring
        if min(len(ring), self._n) > 1:
            return False
        member = self._random.choice(ring.nodes)
        member.close()
        machine = member.session.machine
        machine.options = replace(machine.options, block_bytes=BLOCK_BYTES)
        with closing(machine.open()[0]) as engine:
            engine.flush()
        is_damaged = any(self._damage_and_abandon(machine) for _ in range(DAMAGE_ATTEMPTS))
        ring.heal()
        ring.advance(SETTLE_SECONDS)
        return is_damaged

    def _damage_and_abandon(self, machine) -> bool:
        """Damage that hits more than keys has other cures, so it is undone."""
        before, files = machine.snapshot(), machine.disk.contents()
        path = max(
            (it for it in files if it.name.startswith("table")), key=lambda it: len(files[it])
        )
        machine.disk.flip(path, self._random.randrange(len(files[path]) * 4))
        with closing(machine._open_engine()) as engine:
            for partition in range(PARTITIONS):
                with suppress(CorruptionError):
                    list(engine.scan(*partition_range(partition)))
            engine.write_stall.work_off()  # the job that quarantines them
            ranges, end = engine.quarantined(), partition_range(PARTITIONS - 1)[1]
            if ranges and all(it[1] <= end for it in ranges):
                _abandon(engine, accept_loss=False)
                if not engine.quarantined():
                    return True
        machine.restore(before)
        return False

    def found_again(self) -> bool:
        """All hosts start with empty disks at their addresses. The clients keep running."""
        for host in self._hosts:
            host.close()
            host.session.machine.wipe()
        for host in self._hosts:
            host.session.start()
        self.ring.advance(SETTLE_SECONDS)
        self.ring.heal()
        return True
