"""Ports: the interfaces between the protocol core, the runtime and the outside world, as small
Protocols.

In this order, the file has: time and randomness; the core's view of the store (``Reader``); the
table of values that may be read under leases (``CopyTable``); listeners to the store's changes;
``StorageEngine`` with its optional extensions; files; the network; and the serializer of values.

Every clock, random source, disk and socket is behind one of these. So production, the simulator and
the unit tests differ only in the objects that they pass in. If the fake of a port becomes long, the
port is too large.

The *core* is the protocol's state machine, which does no I/O. A *step* is its handling of one
event, and returns *effects*, such as a ``Write``, for the runtime to carry out. The runtime gives
writes to the storage engine in *batches*. A *cold* row is one that is only on the disk.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol, runtime_checkable

from dynamokv.errors import DiskFull
from dynamokv.util.classes import NamedTuple

Row = tuple[bytes, bytes | None]
"""A key and its new value; ``None`` deletes the row from the store. (A deleted key of the ring is
a tombstone, which to a storage engine is a value like any other.)"""


class Staged(list[Row]):
    """Rows that ``Reader.stage`` has put into the next batch of writes. The core stages every row
    that it writes."""

    __slots__ = ()


type Stat = int | float | list[str]
"""A number, or lines of text for an operator."""


class Clock(Protocol):
    """A source of time."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970. May jump either way, so nothing may depend on it for
        correctness."""

    def monotonic(self) -> float:
        """Seconds that never go back. Only differences have a meaning."""


class Rng(Protocol):
    """A source of random numbers."""

    def random(self) -> float:
        """A float in [0, 1)."""

    def randbytes(self, n: int, /) -> bytes:
        """``n`` random bytes. In production they have to be unpredictable, because identities are
        made from them."""


class WouldBlock(Exception):
    """A read would wait for the disk. Nothing has failed: its row is being fetched, and the step is
    to be repeated. The arguments are for the runtime."""


class WorkingSet(Protocol):
    """The rows that the core can read without waiting for a disk. These are the rows that this step
    has already read, and the rows that the first step of a pending request has read.

    Reading any other row, or any key range, may raise ``WouldBlock``. So a step may do that only
    while ``may_retry`` is true.

    If the step for a message raises ``WouldBlock``, the runtime delivers that message again. A
    background task catches it, and tries again in a later tick.

    Attributes:
        may_retry: this step has changed nothing yet, so its reads may raise ``WouldBlock``.
    """

    may_retry: bool

    def attempt[T](self, step: Callable[..., T], *arguments: Any) -> T:
        """Call a function that may be repeated, so that its reads may raise ``WouldBlock``."""

    def require(self, keys: Sequence[bytes], *, heads: bool = False) -> None:
        """Add these rows to the working set. With ``heads``, only their metadata is needed (see
        ``Reader``). If some are cold, begin to fetch them and raise ``WouldBlock``."""

    def has(self, keys: Sequence[bytes], *, heads: bool = False) -> bool:
        """Like ``require``, but return False instead of raising ``WouldBlock``."""

    def prefetch(self, keys: Iterable[bytes], *, heads: bool = False) -> None:
        """Begin to fetch the first few of these rows. A caller that has just met a cold row passes
        the keys that it will read next."""

    def off_loop[T](self, read: Callable[..., T], *arguments: Hashable) -> T:
        """Call a function on another thread. Raises ``WouldBlock`` until its result is there."""


class WholeStore:
    """``WorkingSet`` of an engine that is in memory, or cannot tell if a read would wait."""

    may_retry = False

    def attempt[T](self, step: Callable[..., T], *arguments: Any) -> T:
        """Call the function."""
        return step(*arguments)

    def has(self, keys: Sequence[bytes], *, heads: bool = False) -> bool:
        """Return True: no row is cold."""
        return True

    def prefetch(self, keys: Iterable[bytes], *, heads: bool = False) -> None:
        """No row is cold."""

    off_loop = attempt
    require = prefetch


class Reader(Protocol):
    """The protocol core's view of the local store, within one step.

    The *head* of a data row is its versions and its vector clock, without the values. The methods
    whose names contain ``head`` serve callers that do not need the values. They return either the
    whole record, or only its first ``ROW_HEAD_BYTES`` bytes if these contain the head.

    Attributes:
        can_stream: the store can send and receive whole key ranges in blocks of rows.
        on_stage: if set, it is called with the rows of each call of ``stage``.
        extender: if set, it adds rows to each batch.
    """

    can_stream: bool
    working_set: WorkingSet
    on_stage: Callable[[Staged], None] | None
    extender: BatchExtender | None

    @property
    def staged(self) -> Mapping[bytes, bytes | None]:
        """The rows whose write is queued or under way."""

    @property
    def queued_bytes(self) -> int:
        """The size of the rows whose write is queued or under way."""

    @property
    def image_bytes(self) -> int:
        """The size of the overwritten rows that are kept because a running backup still needs them.
        They are deleted if current data needs their room."""

    def backlog_bytes(self) -> int:
        """About the memory of the writes that wait for the next batch."""

    def disk_waits(self) -> Sequence[Hashable]:
        """A token for each job that the disk has yet to finish. The tokens of different jobs are
        never equal."""

    def last_key(self, start: bytes, end: bytes) -> bytes | None:
        """The last visible key with start <= key < end. Only for a store with ``can_stream``."""

    def stage(self, rows: Iterable[Row]) -> Staged:
        """Put rows into the next batch, for a ``Write`` that this step returns. ``newest`` returns
        them from now on, and they reach the store in the order of these calls.

        One step may continue several operations, and its effects are carried out only after the
        step. Without staging, two operations would build on the same record, and one update would
        be lost.
        """

    def visible(self, key: bytes) -> bytes | None:
        """The record that reads may return: durable at the level that this node promises."""

    def cached(self, key: bytes) -> bytes | None:
        """Like ``visible``, but any thread may call it. Raises ``WouldBlock`` if the row is
        cold."""

    def newest(self, key: bytes) -> bytes | None:
        """The record that writes build on: the last one written, durable or not."""

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """``newest`` rows with start <= key < end, in key order."""

    def scan_visible(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """``visible`` rows with start <= key < end in key order, as of the call or later."""

    def scan_readable(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like ``scan_visible``, but without the ranges that the store has quarantined."""

    def visible_head(self, key: bytes) -> bytes | None:
        """The head of the ``visible`` record."""

    def newest_head(self, key: bytes) -> bytes | None:
        """The head of the ``newest`` record."""

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The heads of ``scan_visible``."""

    def snapshot(self, start: bytes, end: bytes, *, heads: bool) -> Iterator[tuple[bytes, bytes]]:
        """Like ``scan_heads`` if ``heads``, or else like ``scan_visible``, but the rows are exactly
        those at the time of the call.

        This iterator can go on after it has raised ``WouldBlock``. The iterators of the other
        methods cannot: they then seem to have ended.
        """

    def walk_heads(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """The heads of ``visible`` rows as ``Walks.walk`` returns them, with any engine."""

    def stored_bytes(self) -> int:
        """About the size of the store."""

    def is_changing(self, start: bytes, end: bytes) -> bool:
        """Whether a write of a row with start <= key < end is queued or under way."""

    def quarantined(self) -> Sequence[Range]:
        """The quarantined ranges (``Quarantines``)."""

    def at_rest(self, action: Callable[[], None]) -> None:
        """Run the action at a moment when no batch is being written, and all earlier batches are
        accounted for. That is either at once, or before the next batch."""


class CopyReader(Protocol):
    """A reader's view of the table in which a member keeps copies of keys. Read leases guarantee
    that the copies are current. Any thread may use this view."""

    def get(self, name: bytes) -> bytes | None:
        """The copy of a key (``messages.read_leases``), if there is one, and the table is open."""


class CopyTable(CopyReader, Protocol):
    """The writer's view of the table of copies. Only the member's core changes the table, and when
    a call returns, every reader sees its effect.

    A new table starts closed, so nothing can be read from it before ``open_until``. By the time it
    is made, the table of the member's earlier run has been closed too."""

    @property
    def hits(self) -> int:
        """How many copies its readers have got, in all processes."""

    def has(self, name: bytes) -> bool:
        """Whether ``get`` would find a copy. This does not add to ``hits``, and is not noted as a
        use of the key. Any thread may ask."""

    def put(self, name: bytes, copy: bytes) -> None:
        """Add or replace a copy. If room is short, the table may drop this copy or others."""

    def drop(self, name: bytes) -> bool:
        """Remove a copy. Returns whether there was one."""

    def clear(self) -> None:
        """Remove all copies."""

    def open_until(self, monotonic: float, wall_ms: int) -> None:
        """Open the table: let copies be read while both clocks are before these times. After that
        the table is closed, but keeps its copies."""

    def note_uses(self, slots: int) -> None:
        """Let readers record when they last got each copy, for ``last_use``. At least this many
        slots are used for that, if they fit."""

    def last_use(self, name: bytes) -> int:
        """The stamp (``messages.uses``) of the last read that was noted for a key, from which
        eviction learns what is in use; 0 for none. This resets the key's count of reads."""


type Range = tuple[bytes, bytes]
"""A range of keys: the first key, and the first one after the range."""

type Changes = tuple[dict[bytes, bytes | None], dict[bytes, bytes | None]]
"""Two mappings from keys to records, or to their heads: one as before a batch, and one as after it.
The mapping for after the batch may contain further keys. ``None`` means no record. (One mapping of
pairs would cost more, because the garbage collector would have to scan every pair.)"""


class ChangeListener(Protocol):
    """Gets the changes of every batch, to keep Merkle trees or other summaries of the store up to
    date."""

    def about_to_change(
        self, rows: Iterable[Row], visible: Callable[[bytes], bytes | None]
    ) -> Changes:
        """The records that a batch of these rows is about to change. ``visible`` returns the
        present record, perhaps from the disk. Called for every batch, while no other is being
        written."""

    def changed(self, changes: Changes) -> None:
        """The batch was applied, with these changes."""

    def lost_track(self, key: bytes) -> None:
        """A batch has changed this row, whose earlier record could not be read."""


class BatchExtender(Protocol):
    """Maintains rows that describe the rest of the store, such as saved Merkle trees. It adds them
    to the batches, so that they change atomically with the data. It is called while nothing is
    being written."""

    def rows_for(self, changes: Changes, unreadable: Sequence[bytes]) -> list[Row]:
        """Rows to add to the batch for which the ``ChangeListener`` has just noted these changes.
        The earlier records of the ``unreadable`` keys are unknown."""

    def on_refused(self) -> None:
        """The engine has refused the batch of the last ``rows_for``."""

    def rows_before_bypass(self, ranges: Sequence[Range]) -> list[Row]:
        """Rows that have to be durable before these ranges are changed without a batch."""


class StorageEngine(Protocol):
    """A member's local store: an ordered, durable map from bytes to bytes. An engine needs no base
    class. It needs these six methods and two attributes, which ``join`` checks.
    ``dynamokv.testing.EngineConformance`` tests the rest of this contract.

    **Opening.** The class or function given as ``engine`` is called with the data directory, a
    ``Path``. It creates the directory if that is missing, and opens the store in it, also after a
    crash. It raises ``DataDirLocked`` while another engine has the store open; ``DirectoryLock``
    does that. The member's own files are there too: ``ENGINE``, ``REFUSED``, ``removed*``,
    ``*.lock``, ``*.sock`` and ``*.stamp``. Leave these names alone. Keep the whole store inside
    the directory, because a member that has lost its place in the ring moves these files aside.

    **Rows.** Keys and values are ``bytes`` with any content, never ``memoryview`` or ``bytearray``.
    Keys have 1 to 1,110 bytes, and sort as ``bytes`` do. (LMDB's usual limit is 511, so an engine
    on it has to map longer ones.) A value may be empty, and may have 24 MiB.

    **Threads.** ``apply``, ``flush``, ``close`` and the optional methods that write are called one
    at a time, but on different threads, and not on the one that opened the engine. ``get``,
    ``scan`` and ``stats`` are called by any threads at any moment, also during a write. They may
    see each row of the batch being written either before or after its change. But once a read has
    seen the change, later reads must see it too. One lock around all methods is correct. It is
    slow, because reads run on the member's event loop, which then waits for each fsync.

    **Errors.** Raise ``StorageError`` or a subclass in place of ``OSError`` and the errors of your
    library: ``CorruptionError`` for damaged data, and ``DiskFull`` for a lack of space. The request
    then fails on this member, and other owners can answer it. Never return ``None`` or end a scan
    early in place of an error: that would say that the rows do not exist.

    **Optional methods** are those of ``Walks``, ``ReadsHeads``, ``DropsRanges``, ``Checkpoints``,
    ``Quarantines`` and ``ReportsLoss``.

    Attributes:
        forgot: whether the engine found, when it was opened, that writes may be missing, for
            example because it cut off a damaged log. The member then counts in no quorum until it
            has caught up with the other owners. An engine can spare the member that wait with a
            further attribute, ``damaged = False``. This promises that only unsynced writes are
            lost, or that the lost keys are quarantined (see ``Quarantines``). An engine that raises
            an error for all damage sets ``forgot = False``.
    """

    forgot: bool

    @property
    def congested(self) -> bool:
        """Whether an ``apply`` without ``sync`` may block now. If so, the member calls ``apply`` on
        a thread, and otherwise perhaps on its event loop. This property is read before each such
        write, so it must be fast. ``congested = True`` is always correct."""

    def get(self, key: bytes) -> bytes | None:
        """The value of a key, or ``None`` if it has none.

        Raises:
            CorruptionError: the row is damaged.
            StorageError: it cannot be read.
        """

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """An iterator over the rows with start <= key < end, in key order. ``start`` may be empty,
        and there are no rows if it is not below ``end``.

        The rows are a snapshot as of this call: later writes do not show, and do not wait for the
        scan. So ``scan`` cannot be a generator function, whose code only starts at the first
        ``next``. The member keeps several scans open while it writes, and drops many before their
        end, without closing them. To read the whole range into a list is correct, but costs the
        time and memory of a partition for each page of a listing.

        Raises as ``get`` does, also from the iterator.
        """

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Write a batch of rows, atomically: after a crash or an error, the store has all of them
        or none. On return, reads see them.

        Args:
            batch: pairs of a key and its new value, or ``None`` to delete it. It may be empty, and
                may delete keys that do not exist. Of several rows with one key, the last wins.
            sync: this batch and all earlier ones must be safe from a power cut (fsync) before reads
                see this batch. Without ``sync``, a crash may lose the latest batches, but if a
                batch survives, all earlier ones must survive too. To sync every batch is correct.

        Raises:
            DiskFull: nothing was applied, and none of it will ever appear. Later calls may succeed.
            StorageError: the batch may or may not be there after a restart. Unless you know that
                the files are intact, as after a rollback, refuse all later writes. Reads continue.
        """

    def flush(self) -> None:
        """Sync all earlier batches, as ``sync`` does. Raises as ``apply`` does."""

    def stats(self) -> Mapping[str, Stat]:
        """Figures for ``metrics()["storage"]``: numbers, or lists of strings. It is called on the
        event loop, so it should be quick.

        ``rows`` and ``storage_bytes`` (the size of the store) are required, and may be estimates.
        The metric ``cache_hit_rate`` needs a figure of that name, or the counters ``reads`` and
        ``disk_reads``; otherwise it is 0.
        """

    def close(self) -> None:
        """Flush, close all files, and unlock the directory, even if scans are unfinished. A second
        call does nothing."""


class Walks(Protocol):
    """An optional extension of ``StorageEngine``: read a few rows from either end of a wide range,
    for a page of an ordered bucket. Without it, the member uses ``scan``, and reads the whole range
    for each page in reverse. A subclass that overrides ``scan`` needs its own ``walk``."""

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """A lazy iterator over the rows with start <= key < end, in key order or in reverse. Its
        cost should depend on the rows that are taken, not on the width of the range.

        The iterator need not be a snapshot, but it must yield a row that exists throughout exactly
        once. It may also yield a deleted key of the range, at its place in the order, with the
        value ``None``. That lets the member pause within a long run of deleted rows. Threading and
        errors are as for ``scan``.
        """


class ReadsHeads(Protocol):
    """An optional extension of ``StorageEngine``: read only the beginning of large values. That is
    enough for deletes, overwrites, repair and listings. Each method returns a value whole, or
    exactly its first 192 bytes. A subclass that overrides ``get`` or ``scan`` must override these
    methods too."""

    def head(self, key: bytes) -> bytes | None:
        """Like ``get``."""

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like ``scan``."""

    def walk_heads(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """Like ``Walks.walk``."""


class DropsRanges(Protocol):
    """An optional extension of ``StorageEngine``: delete a range of keys at once. A member drops
    the partitions that it has given away. Without this extension, it deletes them row by row."""

    def drop(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end, durably. It need not be atomic: after a crash or
        an error, the member deletes what is left. Earlier scans still return the rows. Raises as
        ``apply`` does."""


class Checkpoints(Protocol):
    """An optional extension of ``StorageEngine``: copy the open store, for your own tools. A member
    never calls it, because backups read through the ring."""

    def checkpoint(self, directory: Path) -> None:
        """Write a snapshot that the same engine can open.

        Raises:
            StorageError: ``directory`` exists already, or cannot be written.
        """


@runtime_checkable
class Quarantines(Protocol):
    """An optional extension of ``StorageEngine``: isolate damaged ranges, and keep working. The
    node copies the lost rows from other owners. Without this extension, damaged rows stay
    unreadable until the store is replaced.

    Reads in a quarantined range raise ``CorruptionError``, except for keys that were written since.
    An older version of a row is never returned in place of a damaged one.
    """

    def quarantined(self) -> Sequence[Range]:
        """Ranges start <= key < end, in any order; they may overlap. Called by any thread at any
        moment. ``stats`` reports the same for operators, as ``quarantined``."""

    def heal(self, ranges: Sequence[Range]) -> None:
        """Lift the quarantine of these ranges, which lie within ranges that ``quarantined``
        returned earlier. The node has rewritten all rows that other owners still have. The
        remaining damaged rows are dropped, and the ranges become readable.

        Other ranges stay quarantined, and so does damage that is found during this call, because no
        owner was asked for those rows. The engine must first make the rewritten rows durable, and
        then record durably that the quarantine has ended, both before the call returns. Threading
        and errors are as for ``apply``. Raises ``CorruptionError`` if more damage is found; the
        quarantine then stays, wholly or in part.
        """


@runtime_checkable
class ReportsLoss(Protocol):
    """An optional extension of ``StorageEngine``: report ``forgot`` at every opening until the node
    has handled the loss. A node may crash between the opening of its store and its own first write.
    If an engine reports the loss only once, the next start then knows nothing of it."""

    def taken_in(self) -> None:
        """Acknowledge the loss: the node has durably handled ``forgot``, so the engine need not
        report it at the next opening. A repeated report, for example after a crash, costs work but
        loses nothing. Threading and errors are as for ``apply``."""


class Bound(NamedTuple):
    """A limit on a store's size, as three phrases for an error message: what is limited, the size
    of the limit, and what to do about it at this member. For example: "memory",
    "memory_bytes_max=1,048,576", "delete keys"."""

    what: str
    size: str
    cure: str

    @staticmethod
    def of(what: str, setting: str, bytes_max: int) -> Bound:
        """The bound that a setting gives."""
        return Bound(what, f"{setting}={bytes_max:,}", f"delete keys, or raise {setting}")

    def text(self, owner: str = "this member") -> str:
        """Says that the bound is reached."""
        return f"the {self.what} of {owner} is full ({self.size}): {self.cure}"

    def refusal(self, prefix: str = "") -> DiskFull:
        """The error of a store that refuses a batch for this bound."""
        error = DiskFull(prefix + self.text())
        error.at_bound = True
        return error


class HasRoom(Protocol):
    """What the ring asks of a store to judge whether a partition fits. A ``Bounded`` engine answers
    itself. For any other engine with a directory, the answers come from the volume of that
    directory."""

    @property
    def limit_bytes(self) -> float:
        """The room for data."""

    @property
    def bound(self) -> Bound:
        """What limits the room."""

    @property
    def lasting_bytes(self) -> float:
        """About the size of the data without garbage and cache entries. It is cheap to read."""


@runtime_checkable
class Bounded(HasRoom, Protocol):
    """An optional extension of ``StorageEngine``: report that the store is full while it can still
    take writes. If the engine refused a whole batch, the deletes in that batch would fail too. With
    this report, the member itself refuses each write that adds data, before it is in a batch."""

    @property
    def used_share(self) -> float:
        """The share of the room for data that is used: at 1 the store is full. It is cheap to read,
        and any thread may read it."""

    def measure(self) -> None:
        """Bring ``used_share`` up to date with all deletions. It may take milliseconds."""

    def watch_bound(self, listener: Callable[[Bound | None], None]) -> None:
        """Call the listener now, and on any thread after each change: with the bound that the store
        has reached, or with ``None`` if it has room."""


class CacheBound(NamedTuple):
    """The size near which a store begins to evict cache entries. ``is_crowded``: that size is small
    because other programs have filled the volume."""

    bytes: float
    is_crowded: bool = False


@runtime_checkable
class SharesVolume(Protocol):
    """An optional extension of ``Bounded``, for a store whose volume other programs use too. Its
    properties are cheap, and any thread may read them."""

    @property
    def cache_bound(self) -> CacheBound:
        """The size near which cache entries are evicted. It is at most ``limit_bytes``."""

    @property
    def data_bytes(self) -> float:
        """The size of the data. When it is near ``cache_bound``, it includes no garbage."""


class FileSystem(Protocol):
    """The file operations that an engine needs, so that a test can make each of them fail."""

    def make_dir(self, path: Path) -> None:
        """Create a directory and its parents, unless they exist. The entries are durable on
        return."""

    def list_dir(self, path: Path) -> list[str]:
        """Names in a directory, sorted."""

    def read(self, path: Path) -> bytes:
        """The whole file."""

    def open_read(self, path: Path) -> ReadFile:
        """Open for reading at any offset. An open file stays readable when its name is removed."""

    def open_append(self, path: Path) -> AppendFile:
        """Open for appending, and create the file if it is absent. ``sync_dir`` makes a new entry
        durable."""

    def replace(self, source: Path, target: Path) -> None:
        """Atomic rename over the target."""

    def remove(self, path: Path) -> None:
        """Delete a file."""

    def sync_dir(self, path: Path) -> None:
        """Make the directory's entries durable. If the last call was for the same directory, this
        call must work without opening a new file descriptor."""

    def link(self, source: Path, target: Path) -> None:
        """Make a hard link: a second name for a file. The file must not change afterwards."""


class ReadFile(Protocol):
    """A file that is open for reading, by any number of threads at once."""

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """``size_bytes`` bytes from this offset, or fewer at the end of the file."""

    def size(self) -> int:
        """Length in bytes."""

    def close(self) -> None:
        """Close the file. A second call does nothing."""


class AppendFile(Protocol):
    """A file that is open for appending. It can only grow, or be truncated to an earlier length."""

    def append(self, data: bytes) -> None:
        """Write all the data, or raise ``OSError``. A failed write may leave part of the data."""

    def truncate(self, size_bytes: int) -> None:
        """Truncate the file to this length. The next append continues there."""

    def sync(self) -> None:
        """fdatasync. An error is final for this file."""

    def size(self) -> int:
        """Length in bytes."""

    def close(self) -> None:
        """Close without syncing."""


@runtime_checkable
class WritesThrough(Protocol):
    """An optional extension of ``AppendFile``, so that a thread waits for the disk only once."""

    def append_synced(self, data: bytes) -> None:
        """``append`` and ``sync`` in one call, for a file whose earlier content is synced. After an
        error the file and the disk may contain the data, or part of it."""


ROUTE_BYTES: Final = 5
"""The length of a *route*, the name of a connection that another process has opened to this one. A
route consists of a zero byte and the transport's number for the connection. It never equals the
name of a *link*, which is a connection that this process has opened."""


class Transport(Protocol):
    """Sends and receives frames. Frames may be lost, but not silently: ``send`` returns False, and
    a lost link is reported.

    After ``connect``, a peer is known by its node id. Before that, it is known by the opaque route
    of its frames (``ROUTE_BYTES``).
    """

    def connect(self, peer: bytes, address: str) -> None:
        """Keep a link to this address under this name, until ``disconnect``. An older link of that
        name to another address is dropped."""

    def disconnect(self, peer: bytes) -> None:
        """Drop the link, if there is one."""

    def send(self, peer: bytes, frame: bytes) -> bool:
        """Queue a frame without blocking. Returns False if the peer cannot be reached now; then
        nothing was queued."""

    def remember(self, peer: bytes, route: bytes) -> None:
        """Note that the frames of this peer arrive by this route. While there is no link to the
        peer, answers are sent back by that route."""


class Serializer(Protocol):
    """The interface of a custom serializer (``serializer=``), which converts values to bytes and
    back. ``dumps`` must raise ``ValueError`` or ``TypeError`` for values that it does not support.
    """

    def dumps(self, value: object, /) -> bytes:
        """Encode a value as bytes."""

    def loads(self, data: bytes, /) -> object:
        """Decode bytes that ``dumps`` returned, and return the value."""
