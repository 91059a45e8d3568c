"""An acknowledged write is on the disks that its durability promises.

Rules:
    - In a ring with disks, as many members with a data directory confirm a write as its level
      needs. Members in memory may count only in a region that has had fewer than three of those,
      until they own nothing again.
    - With ``FSYNC``, a power cut at the moment of the receipt leaves the write on each of them.
      Stores on simulated files take too long to open, so only real power cuts test those.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from itertools import chain

from dynamokv.limits import SAFE_COPIES
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.disk_loss import PowerCut
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Durability, NodeId
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Acknowledged, Checker


class WritesAreOnDisks(Checker):
    """Held at every receipt. ``machines``: by their names."""

    def __init__(
        self,
        report: Callable[[Rule, bytes, str], None],
        machines: Mapping[str, Machine],
        *,
        durable: bool,
    ) -> None:
        super().__init__(report, durable=durable)
        self._machines = machines
        self._in_memory: set[NodeId] = set()
        self._epoch = 0
        self._lacks_disks = False
        self._excused_epochs: set[int] = set()

    def watch(self, process: Process, *_: object) -> None:
        """One step."""
        record = process.state.ring.topology
        if process.committer is not None and record and record.epoch > self._epoch:
            self.adopt(record)

    def adopt(self, record: RingRecord) -> None:
        """Some member has a newer record than all others."""
        self._in_memory.update(it.node_id for it in record.members if not it.durable)
        staying = (it for it in record.members if it.state is MemberState.UP)
        disks = Counter(it.region for it in staying if it.durable)
        owners = chain(*record.owners, *(it.next_owners for it in record.moves if it))
        self._lacks_disks &= not self._in_memory.isdisjoint(owners)
        self._lacks_disks |= any(disks[it.region] < SAFE_COPIES for it in record.members)
        if self._lacks_disks:
            self._excused_epochs.add(record.epoch)
        self._epoch = record.epoch

    def on_acknowledged(self, told: Acknowledged) -> None:
        done, key = told.done, told.asked.key
        if told.minted is None or done.sloppy:
            return  # ``membership.py`` counts the stand-ins
        disks = len({*done.replicas} - self._in_memory)
        if disks < done.needed and done.epoch not in self._excused_epochs:
            text = f"{told.minted.label} needs {done.needed} copies, and is on {disks} disks"
            self.report(Rule.DISKS, key, text)
        for name, _ in told.copies if self.durable else ():
            if not self._survives_power_cut(told, self._machines[name]):
                self.report(Rule.DISKS, key, f"{name} has not synced {told.minted.label}")

    def _survives_power_cut(self, told: Acknowledged, machine: Machine) -> bool:
        disk, history = machine.disk, told.history
        is_promised = machine.durability is Durability.FSYNC and machine.settings["durable"]
        if not is_promised or not isinstance(disk, MemoryDisk):
            return True
        left = disk.survivor(PowerCut(contents=0.0, names=0.0)).get(told.asked.key)
        return bool((history.seen(left).known | history.collected) & told.minted.bit)
