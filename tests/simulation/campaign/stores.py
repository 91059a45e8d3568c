"""The store of a member, read through its engine whether the member runs, is down, or is gone."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress

from dynamokv.cli import rescue
from dynamokv.errors import StorageError
from dynamokv.ports import Row, StorageEngine
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.records import keys as row_keys
from dynamokv.testing.disk_loss import Kill
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.inspection import looked


def copy_in(at: bytes, value: bytes | None) -> tuple[bytes, bytes]:
    """The row key and the record in a stored row or hint. Both are empty for other rows."""
    if value and row_keys.is_data_row(at):
        return at, value
    if value and at.startswith(row_keys.HINTS):
        hint = StoredHint.read(at, value)
        if hint.kind is HintKind.DATA:
            return hint.key, hint.content
    return b"", b""


def records_of(key: bytes, rows: Iterable[Row]) -> list[bytes]:
    """The records of one key among these rows and hints."""
    return [record for its, record in (copy_in(*row) for row in rows) if its == key]


class Store:
    """What one member has stored, across its restarts. Damaged rows count as absent.

    Attributes:
        process, disk: those of its last step.
        written: by row key, all records that it has ever written, as rows or as hints.
        removed_in: the epoch in which it lost its place without leaving, or 0.
        is_discarded: it has left and handed everything over, so its directory may be deleted.
    """

    def __init__(self, process: Process) -> None:
        self.process, self.disk = process, process.machine.disk
        self.node_id, self.is_durable = process.state.node_id, process.state.settings.durable
        self.written: dict[bytes, set[bytes]] = defaultdict(set)
        self.removed_in = 0
        self.is_discarded = False
        self._opened: dict[Process, StorageEngine] = {}

    def get(self, at: bytes) -> bytes | None:
        return self._look(lambda engine: engine.get(at))

    def scan(self, first: bytes, end: bytes) -> list[Row]:
        return self._look(lambda engine: [*engine.scan(first, end)]) or []

    def hints(self) -> list[Row]:
        return self.scan(row_keys.HINTS, row_keys.END_OF_HINTS)

    def copies(self, key: bytes) -> list[bytes]:
        """Its row and its hints of a key, as the command ``rescue`` reads them."""
        found = self._look(lambda engine: [*rescue._copies_in(engine)]) or []
        return [record for its, record in found if its == key]

    def _look[T](self, look: Callable[[StorageEngine], T]) -> T | None:
        process = self.process
        if process.alive:
            return looked(process, lambda: look(process.engine))
        if process not in self._opened:
            self._opened = {process: self._open_copy()}
        try:
            return look(self._opened[process])
        except StorageError:
            return None

    def _open_copy(self) -> StorageEngine:
        """What its next start would find. If its machine has another disk by now, what it had."""
        machine = self.process.machine
        for disk in (machine.disk, self.disk):
            with suppress(StorageError):
                copy = Machine("look", disk.survivor(Kill()), machine.clock)
                engine, known = copy.open()
                if disk is self.disk or known.identity.node_id == self.node_id:
                    return engine
        return MemoryDisk()
