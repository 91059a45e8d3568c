"""A look at what a process holds, which nothing in the simulated world notices.

Rule: faults of a disk are for its own process. A look neither meets them nor uses them up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Row, Staged
from dynamokv.protocol.base.effects import Write
from dynamokv.protocol.client import ClientNode
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.protocol.replica.identity import FALLBACK_PREFIX
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.record import size_of, without_values
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId


class Noted:
    """``ports.Reader`` of a member that notes what the writes of one step build on.

    Attributes:
        notes: what ``newest`` said last; ``None`` also where it is damaged. A read that fails
            after another one takes that back only if the member gives the record up.
        stagings: the rows of each write, and the records that they replace.
    """

    def __init__(self, process: Process) -> None:
        self.notes: dict[bytes, bytes | None] = {}
        self.stagings: list[tuple[Staged, dict[bytes, bytes | None]]] = []
        self._process = process
        self._reader, store = process.state.reader, process.state.store
        self._read_for_write, store.read_for_write = store.read_for_write, self._for_write

    def __getattr__(self, name: str):
        return getattr(self._reader, name)

    def newest(self, key: bytes) -> bytes | None:
        """What writes build on."""
        self.notes[key] = found = self._read(self._reader.newest, key)
        return found

    def _read(self, read: Callable[[bytes], bytes | None], key: bytes) -> bytes | None:
        try:
            return read(key)
        except StorageError:
            self.notes.setdefault(key, None)
            raise

    def _for_write(self, key: bytes, *, head: bool = False) -> bytes | None:
        self.notes.pop(key, None)
        return self._read_for_write(key, head=head)

    def newest_head(self, key: bytes) -> bytes | None:
        head = self._read(self._reader.newest_head, key)
        is_cut = head and len(head) < size_of(head)
        self.notes[key] = without_values(head) if is_cut else head
        return head

    def stage(self, rows: Iterable[Row]) -> Staged:
        """Note what the rows replace, before they hide it. A fallback coordinator has hints."""
        rows = list(rows)
        replaced = {
            key: newest(self._process, key) if record is None else held(self._process, key)
            for key, record in rows
            if row_keys.is_data_row(key)
        }
        for key, value in rows:
            if key.startswith(row_keys.HINTS) and value and FALLBACK_PREFIX in value:
                row = row_keys.split_hint_row(key)[1]
                if row not in replaced:
                    replaced[row] = kept(self._process, row, newest)
        self.stagings.append((self._reader.stage(rows), replaced))
        return self.stagings[-1][0]

    def replaced_by(self, rows: Sequence[Row]) -> dict[bytes, bytes | None]:
        """The records of keys that were there before the rows of this write."""
        found = next((replaced for staged, replaced in self.stagings if staged is rows), {})
        assert all(key in found for key, _ in rows if row_keys.is_data_row(key)), "not staged"
        return found

    def end_step(self, writes: list[Write]) -> None:
        """Forget the notes. The step must have returned a write for all rows that it staged."""
        written = {key for write in writes for key, _ in write.rows}
        assert all(key in written for rows, _ in self.stagings for key, _ in rows), "only staged"
        self.notes.clear()
        self.stagings.clear()


NEW_PLACE: Final = "newplace"
"""What the addresses of members begin with that came back somewhere else."""


def disk_of(machine: Machine) -> SimulatedDisk:
    """Its disk of files."""
    assert isinstance(machine.disk, SimulatedDisk)
    return machine.disk


def held(process: Process, key: bytes) -> bytes | None:
    """What a coordinator builds a write on; ``None`` where it is damaged."""
    reader = process.state.reader
    if isinstance(reader, Noted) and key in reader.notes:
        return reader.notes[key]
    return newest(process, key)


def newest(process: Process, key: bytes) -> bytes | None:
    """What was written last, applied or not; ``None`` where it is damaged."""
    assert process.committer is not None
    staged = process.committer.staged
    return staged[key] if key in staged else stored(process, key)


def stored(process: Process, key: bytes) -> bytes | None:
    """What its store has; ``None`` where it is damaged."""
    return looked(process, lambda: process.engine.get(key))


def hints_of(process: Process) -> list[tuple[NodeId, bytes, bytes]] | None:
    """What its store keeps for others: for whom, the row, and what is kept of it; ``None`` where it
    is damaged."""

    def look() -> list[tuple[NodeId, bytes, bytes]]:
        rows = process.engine.scan(row_keys.HINTS, row_keys.END_OF_HINTS)
        return [(*row_keys.split_hint_row(at), value) for at, value in rows]

    return looked(process, look)


def kept(process: Process, key: bytes, look: Callable[..., bytes | None] = stored) -> bytes | None:
    """Its hints of this row, for any target."""
    joined, state = None, process.state
    owners = state.ring.replicas(row_keys.partition_of(key))
    for target in sorted({*owners, *state.hints.by_target}):
        value = look(process, at := row_keys.hint_row(target, key))
        if value and (hint := StoredHint.read(at, value)).kind is HintKind.DATA:
            joined = records.join_records(joined, hint.content)
    return joined


def looked[T](process: Process, look: Callable[[], T | None]) -> T | None:
    """What a look at its store sees; ``None`` where it is damaged."""
    if isinstance(process.machine.disk, MemoryDisk):
        return look()
    try:
        with _unnoticed(process.machine.disk):
            return look()
    except StorageError:
        return None


@contextmanager
def _unnoticed(disk: SimulatedDisk) -> Iterator[None]:
    kept = disk.faults, disk.crash_at, disk.calls
    disk.faults, disk.crash_at = [], None
    try:
        yield
    finally:
        disk.faults, disk.crash_at, disk.calls = kept


def dead_rows(process: Process, within_ms: int = 0) -> list[bytes]:
    """The keys that its store has, and of which a read will show nothing so much later."""
    wall_ms = process.clock.wall_ms() + within_ms
    first, last = bytes(3), row_keys.END_OF_DATA
    rows = looked(process, lambda: list(process.engine.scan(first, last))) or []
    return [key for key, record in rows if not records.live_values(record, wall_ms)]


def remembered(process: Process) -> int:
    """Requests that its core knows."""
    core = process.core
    assert isinstance(core, (MemberNode, ClientNode))
    left = len(core.pending.operations) + len(core.pending.by_ticket)
    if isinstance(core, MemberNode):
        left += len(core.gate.parked) + len(core.hint_delivery.calls.open) + len(core.scans)
    return left


def subscribed(process: Process) -> bool:
    """Whether a member has sessions of any poll, or watched rows."""
    core = process.core
    return isinstance(core, MemberNode) and (core.polls.active or bool(core.state.store.watched))


def local_copy(process: Process, name: bytes) -> bytes | None:
    """What a read finds in the table, or else in a member's store. It adds nothing to the table."""
    is_armed = getattr(process.machine.disk, "crash_at", None) is not None
    if process.committer is None or not (process.alive and process.state.ring.owners) or is_armed:
        return process.table.get(name)
    copies = process.state.leases.copies
    allowance, copies.allowance = copies.allowance, 0
    copy = copies.get(name)
    copies.allowance = allowance
    return copy
