"""The read table: a hash table in shared memory, with the values that can be read without a call.

A request to the member costs many times more than a look-up, above all from a worker process. A
dictionary would serve only the member's own process, and a lock between processes would stay locked
if its holder were killed. So this table is in shared memory, and its readers take no lock.

One thread of the member writes it, and any thread or process of the host reads it. A *copy* is the
record of a key, and a *name* is a key with its bucket. Copies are valid only while the member holds
read leases, so the *gate* says until when the table may be read. Its layout is::

    table = gate | run | clock | counters of hits | uses | index | log
    gate  = end by the monotonic clock | end by the wall clock | seed | rate-limited
            | number of slots in uses | checksum
    run   = a random stamp of this start of the member
    clock = the member's monotonic time, for a worker to compare with its own
    uses  = by hash of the name: when and how often it was read; only for eviction, and for the
            lending of copies to other processes
    index = buckets of ``WAYS`` slots
    slot  = tag | checksum | start and end of the entry | serial number
    entry = name | copy

A name's *tag* is its hash under the seed, and chooses its bucket of the index, which has nothing to
do with the key's bucket. Entries are appended to a circular log, which overwrites the oldest ones.
So a key that is read all the time misses once for each turn of the log.

Rules:
    - Readers take no lock. They copy what they need, and check the copy against its checksum.
      Whatever is half written or overwritten counts as a miss.
    - The order in which other processors see the writes to memory matters only at the gate. When a
      lease has ended, the copies under it are dropped, and the gate opens again for the remaining
      copies. A reader that sees the reopened gate must see the drops too, which ARM processors do
      not promise by themselves. So there is a memory barrier before the gate is written, and
      another after a reader has found the gate changed. A read under an unchanged gate needs no
      barrier.
    - A tag has one slot at most, and entries never move. To drop a copy is to wipe that slot, and
      to clear the table is to change the seed. Neither needs a barrier: the system call that then
      acknowledges the write makes the change visible to all processors.
    - Memory that is all zeros is a valid table, closed and empty. So pages take memory only once
      they are used.
    - The mapping ends with its last reference. Closing it would break a read in another thread.
    - A forked child lets go of its parent's tables. Otherwise the child would keep their memory
      after the member has ended.
"""

from __future__ import annotations

import mmap as mapping
import os
from contextlib import suppress
from math import inf
from mmap import ACCESS_COPY, mmap
from struct import Struct
from threading import Lock
from time import time_ns
from typing import Final
from weakref import WeakSet

from xxhash import xxh3_64_digest, xxh3_64_intdigest

from dynamokv.util import forks
from dynamokv.util.real_time import monotonic
from dynamokv.wire.messages.uses import COUNT_MASK, counted, slot_of

WAYS: Final = 8
"""Slots in a bucket. A ninth key replaces the oldest."""

INDEX_SHARE: Final = 8
"""The index takes an eighth of the table. If entries have under 224 bytes, the index fills up
before the log does."""

USES_SHARE: Final = 32
"""The uses take 1/32 of the table."""

ENTRY_SHARE: Final = 128
"""An entry that would take over 1/128 of the table is left out."""

COUNTERS: Final = 256
"""The number of counters of hits. A process uses the counter at its process id modulo this number.
Two processes that share a counter may lose a few counts."""

STAMP_BYTES: Final = 8
"""The size of the stamp of a run."""

_LINE_BYTES: Final = 64
"""Each counter has a cache line of its own."""

_SPARE_BYTES: Final = 1 << 15
"""The least memory that works as a table."""

_GATE: Final = Struct("=dqQII")  # the fields of the gate, without its checksum
_GATE_BYTES: Final = _GATE.size + 8
_WORD: Final = Struct("=Q")
_TIME: Final = Struct("=d")
_RUN_AT: Final = _LINE_BYTES
_CLOCK_AT: Final = _RUN_AT + STAMP_BYTES
_COUNTERS_AT: Final = 2 * _LINE_BYTES
_USES_AT: Final = _COUNTERS_AT + COUNTERS * _LINE_BYTES

_SLOT: Final = Struct("=QQIIQ")
_FREE: Final = bytes(_SLOT.size)
_BUCKET_BYTES: Final = WAYS * _SLOT.size
_SERIALS: Final = Struct("=" + "24xQ" * WAYS)
"""Reads the serial numbers of all slots in a bucket."""

_pack_tag: Final = _WORD.pack
_unpack_slot: Final = Struct("=8xQII").unpack_from


class TableReader:
    """The table as the callers of one process read it. While the member has a rate limit, it finds
    nothing, so that the member counts each call.

    Args:
        stamp: a mapped file with the stamp of the latest run, if another process may start one.
            Once that stamp differs from the one in the table, the table is outdated.
        lag: seconds by which this process's monotonic clock may be behind the member's.
    """

    _obeys_limits = True

    def __init__(self, memory: mmap, stamp: mmap | None = None, lag: float = 0.0) -> None:
        self._memory = memory
        self._buckets = len(memory) // INDEX_SHARE // _BUCKET_BYTES
        self._lag = lag
        self._gate = b"", -inf, 0, 0, 0  # the last result of ``_read_gate``; at first closed
        self._index_at = _USES_AT + len(memory) // USES_SHARE // _LINE_BYTES * _LINE_BYTES
        self._uses = memoryview(memory)[_USES_AT : self._index_at].cast("I")
        counter_at = _COUNTERS_AT + os.getpid() % COUNTERS * _LINE_BYTES
        self._counter = _words(memory, counter_at, 1)
        self._stamp = stamp
        self._run = b"" if stamp is None else memory[_RUN_AT : _RUN_AT + STAMP_BYTES]
        _readers.add(self)

    def let_go(self) -> None:
        """Become an empty, closed table in a little memory of its own. No other thread may be
        using this object."""
        type(self).__init__(self, mmap(-1, _SPARE_BYTES, access=ACCESS_COPY))

    def get(self, name: bytes) -> bytes | None:
        """The copy of a name; None if there is none, or the gate is closed."""
        memory = self._memory
        gate, until, until_ns, seed, use_slots = self._gate
        if memory[:_GATE_BYTES] != gate:
            _, until, until_ns, seed, use_slots = self._gate = self._read_gate()
        if monotonic() >= until or time_ns() >= until_ns:
            return None
        if self._stamp is not None and self._stamp[:] != self._run:
            return None
        tag = xxh3_64_intdigest(name, seed)
        bucket = self._index_at + tag % self._buckets * _BUCKET_BYTES
        slot = memory.find(_pack_tag(tag), bucket, bucket + _BUCKET_BYTES)
        if slot < 0:
            return None
        checksum, start, end = _unpack_slot(memory, slot)
        entry = memory[start:end]
        length = len(name)
        if xxh3_64_intdigest(entry, tag ^ length) != checksum or entry[:length] != name:
            return None
        self._counter[0] += 1
        if use_slots:
            use = slot_of(name, use_slots)
            self._uses[use] = counted(self._uses[use], time_ns() // 1_000_000)
        return entry[length:]

    def _read_gate(self) -> tuple[bytes, float, int, int, int]:
        """The gate's bytes, its end by the monotonic clock and by the wall clock (in nanoseconds),
        the seed, and the number of slots for uses. A closed gate has ended at ``-inf``."""
        gate = self._memory[:_GATE_BYTES]
        _memory_barrier()
        until, until_ms, seed, is_limited, use_slots = _GATE.unpack_from(gate)
        is_torn = xxh3_64_digest(gate[: _GATE.size]) != gate[_GATE.size :]
        if is_torn or (is_limited and self._obeys_limits):
            return gate, -inf, 0, 0, 0
        return gate, until - self._lag, until_ms * 1_000_000, seed, use_slots


class ReadTable(TableReader):
    """The writer's side of a table, in memory that is all zeros. Only the member's loop may use it.

    Args:
        run: the stamp of the member's run, if workers will read the table.
    """

    _obeys_limits = False

    def __init__(self, memory: mmap, run: bytes = b"") -> None:
        super().__init__(memory)
        # Where the log begins, and where its newest entry ends.
        self._log_at = self._end = self._index_at + self._buckets * _BUCKET_BYTES
        self._entry_bytes_max = len(memory) // ENTRY_SHARE
        self._counters = _words(memory, _COUNTERS_AT, COUNTERS)
        self._serial = 0
        # Random, so that nobody can choose keys that all fall into one bucket of the index.
        self._seed = int.from_bytes(os.urandom(7))
        self._until = -inf, 0  # as in ``open_until``
        self.is_limited = False
        self._use_slots = 0  # in how many slots of the uses readers note their reads; 0 for none
        memory[_RUN_AT : _RUN_AT + len(run)] = run

    def reader(self) -> TableReader:
        """The table as the callers of this process see it."""
        return TableReader(self._memory)

    @property
    def hits(self) -> int:
        return sum(self._counters)

    def has(self, name: bytes) -> bool:
        """Whether ``get`` would find a copy. It counts as no hit and no use."""
        _, until, until_ns, seed, _ = self._read_gate()
        memory = self._memory
        tag = xxh3_64_intdigest(name, seed)
        bucket = self._index_at + tag % self._buckets * _BUCKET_BYTES
        slot = memory.find(_pack_tag(tag), bucket, bucket + _BUCKET_BYTES)
        if slot < 0 or monotonic() >= until or time_ns() >= until_ns:
            return False
        checksum, start, end = _unpack_slot(memory, slot)
        return bool(xxh3_64_intdigest(memory[start:end], tag ^ len(name)) == checksum)

    def put(self, name: bytes, copy: bytes) -> None:
        self.drop(name)
        memory = self._memory
        entry = name + copy
        if len(entry) > self._entry_bytes_max:
            return
        start = self._end if self._end + len(entry) <= len(memory) else self._log_at
        self._end = end = start + len(entry)
        memory[start:end] = entry
        tag = xxh3_64_intdigest(name, self._seed)
        bucket = self._index_at + tag % self._buckets * _BUCKET_BYTES
        serials = _SERIALS.unpack_from(memory, bucket)
        slot = bucket + serials.index(min(serials)) * _SLOT.size  # a free one, or the oldest
        self._serial += 1
        checksum = xxh3_64_intdigest(entry, tag ^ len(name))
        memory[slot : slot + _SLOT.size] = _SLOT.pack(tag, checksum, start, end, self._serial)

    def drop(self, name: bytes) -> bool:
        """Remove the copy of a name. Returns whether it had a slot."""
        tag = xxh3_64_intdigest(name, self._seed)
        bucket = self._index_at + tag % self._buckets * _BUCKET_BYTES
        slot = self._memory.find(_pack_tag(tag), bucket, bucket + _BUCKET_BYTES)
        if slot < 0:
            return False
        self._memory[slot : slot + _SLOT.size] = _FREE
        return True

    def clear(self) -> None:
        """Drop all copies: under a new seed, no name has the tag of an existing slot."""
        self._seed += 1
        self._end = self._log_at
        self._write_gate()

    def open_until(self, monotonic: float, wall_ms: int) -> None:
        """Let copies be read while both clocks are before these times."""
        self._until = monotonic, wall_ms
        self._write_gate()

    def note_uses(self, slots: int) -> None:
        """Let readers note their reads from now on, in at least this many slots if they fit."""
        self._use_slots = max(self._use_slots, min(slots, len(self._uses)))
        self._write_gate()

    def last_use(self, name: bytes) -> int:
        """The time of the last read of a name, with a count of its reads in the low bits. This
        resets the count."""
        use = slot_of(name, self._use_slots or 1)
        if (time_and_count := self._uses[use]) & COUNT_MASK:
            self._uses[use] = time_and_count & ~COUNT_MASK
        return time_and_count

    def set_limited(self, *, is_limited: bool) -> None:
        """Tell the readers whether the member has a rate limit for their calls."""
        if is_limited != self.is_limited:
            self.is_limited = is_limited
            self._write_gate()

    def close(self) -> None:
        """End all reading, and let go of the memory."""
        hits = self.hits
        self.open_until(-inf, 0)
        self.let_go()
        self._counter[0] = hits  # in the new, empty memory, so that ``hits`` keeps its value

    def show_clock(self) -> None:
        """Write down the monotonic clock, for a worker to compare with its own."""
        _TIME.pack_into(self._memory, _CLOCK_AT, monotonic())

    def _write_gate(self) -> None:
        gate = _GATE.pack(*self._until, self._seed, self.is_limited, self._use_slots)
        _memory_barrier()
        self._memory[:_GATE_BYTES] = gate + xxh3_64_digest(gate)


_readers: Final[WeakSet[TableReader]] = WeakSet()


@forks.in_child
def _forget_parent() -> None:
    for reader in [*_readers]:
        reader.let_go()


def private_table(size_bytes: int) -> ReadTable:
    """A table for this process alone. Raises ``OSError`` without memory for it."""
    memory = mmap(-1, size_bytes, mapping.MAP_PRIVATE)
    with suppress(AttributeError, OSError):  # only Linux has it
        # With huge pages, the first copies would take megabytes each.
        memory.madvise(mapping.MADV_NOHUGEPAGE)
    return ReadTable(memory)


def shown_clock(memory: mmap) -> float:
    """What ``show_clock`` has written last."""
    seconds: float = _TIME.unpack_from(memory, _CLOCK_AT)[0]
    return seconds


def _memory_barrier() -> None:
    """Keep this thread's earlier loads before its later loads, and its earlier stores before its
    later stores, for all processors.

    Python has no barrier of its own. But no earlier access to memory may be moved after the release
    of a lock, and no later access before an acquisition. ARM also keeps a release before a later
    acquisition of the same lock. So releasing a lock and acquiring it again acts as a barrier.
    """
    lock = Lock()
    with lock:
        pass
    with lock:
        pass


def _words(memory: mmap, at: int, lines: int) -> memoryview:
    """The first 64-bit number of each of ``lines`` cache lines."""
    return memoryview(memory)[at : at + lines * _LINE_BYTES].cast("Q")[:: _LINE_BYTES // _WORD.size]
