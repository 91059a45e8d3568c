"""The working set: the rows that the core is using, which it can read without waiting for a disk.

The core (the protocol's state machine) reads its store synchronously, on the event loop. One read
from a slow disk would stop all requests of the member. So such a read raises ``WouldBlock``
instead, and a thread fetches the row. Then the core repeats its *step*, the handling of one event.
The working set is the cache that keeps the fetched row for the repeated step.

A row enters the cache when it is read or written. It is *pinned* while a request that names it
waits or is under way, so the later steps of that request find it. This module does no I/O itself,
and the simulator runs it too.

A read *misses* if its row is only on the disk. Another thread then *fetches* it. The *head* of a
record is its first ``ROW_HEAD_BYTES``, which list its versions without their values.

Rules:
    - A read that misses starts a fetch, and raises ``WouldBlock`` if the present step can be
      repeated (``may_retry``). In any other step, the exception would leave work half done, so the
      read waits for the disk. Such a wait is counted, and fails a test in the simulator.
    - A cached row always equals the stored one. Each batch of writes updates the cache, and
      discards the results of running fetches of its rows, which may have read the old values. A job
      that changes rows outside any batch has the same two effects (``after_bypass``).
    - The error of a fetch is raised by the repeated read. A miss never looks like an error, or like
      a row that does not exist.
    - The member's own few rows, such as its identity, are loaded at the start and stay.
    - The start also notes if the store has no hints (writes that are kept for another member). A
      scan for hints could otherwise miss even in an empty store, because the keys of hints lie
      between those of the member's own rows. That matters when two rings have formed and meet: a
      member with an empty store may join the other ring, but must be able to show that the store is
      empty.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from itertools import chain, islice
from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.limits import ROW_HEAD_BYTES, MiB
from dynamokv.ports import Range, Row, WouldBlock
from dynamokv.records import keys as row_keys
from dynamokv.runtime.working_set.fetches import DiskFetch, Fetches, Soon, StartJob, outcome_of
from dynamokv.runtime.working_set.ranges import FetchedRanges, OpenScan, SnapshotScan
from dynamokv.runtime.working_set.row_fetch import RowFetch
from dynamokv.storage.page_cache import this_thread
from dynamokv.util.classes import NamedTuple

ENTRY_BYTES: Final = 256
"""The memory of an entry without its value."""

LOOSE_BYTES: Final = 2 * MiB
"""After this many bytes were added, ``trim`` drops the entries that are not pinned."""

PINNED_BYTES_MAX: Final = 32 * MiB
"""If the pinned rows exceed this size, ``trim`` drops the large rows of the latest requests
although they are pinned. Those rows are fetched again when they are needed."""
SMALL_BYTES: Final = 2048
"""A pinned row below this size is never dropped."""

AHEAD_ROWS: Final = 256
"""The most rows that one fetch reads, so that a large batch leaves the disk to others too."""

_TREES: Final = row_keys.TREE_ROWS, row_keys.END_OF_TREES
_OWN: Final = (row_keys.BALLOTS, row_keys.TREE_ROWS), (row_keys.END_OF_HINTS, b"\xff\xff\xff")
"""The key ranges of the member's own rows, apart from its saved Merkle trees and its hints."""


class StoreReads(NamedTuple):
    """All reads of one store. Any thread may call them."""

    get: Callable[[bytes], bytes | None]
    head: Callable[[bytes], bytes | None]
    scan: Callable[[bytes, bytes], Iterator[Any]]
    scan_heads: Callable[..., Iterator[Any]]
    walk_heads: Callable[..., Iterator[Row]]


class DiskWorkingSet:
    """The working set of a store on a disk. Only the event loop calls it, unless noted.

    Args:
        start: runs a function on a thread that may wait, and then another on the event loop.
        soon: runs a function on the event loop, between two steps.

    Attributes:
        may_retry: the present step has changed nothing yet, so it can be repeated after a miss.
            The runtime sets it before such a step, and the core clears it at its first change.
        pinned: returns the keys of the rows that requests have pinned, the most needed first.
        on_wait: called before the event loop waits for the disk after all.
        disk_waits: returns a token for the oldest unfinished fetch. If the token stays the same,
            the disk has stalled.
        writing: the rows of the batch that is being written. The store may make them visible at any
            moment, so reads of these keys ask the store first.
        added_bytes: the bytes added to the cache since the last ``trim``. The next ``trim`` is due
            when they exceed ``added_bytes_max``.
        extra_reads: the number to add to the engine's count of reads, to get the number of the
            core's reads. A hit in this cache adds one, because the engine does not see it. A miss,
            a fetch, and a check whether a row is in memory each subtract one, because they return
            no row to the core.
    """

    def __init__(self, store: StoreReads, start: StartJob, soon: Soon) -> None:
        self.may_retry = False
        # Until the runtime sets these two, ``tuple`` serves as a function that does nothing.
        self.pinned: Callable[[], Iterable[bytes]] = tuple
        self.on_wait: Callable[[], object] = tuple
        self.writing: dict[bytes, bytes | None] = {}
        self.fetches = Fetches(start, soon)
        self.disk_waits = self.fetches.oldest
        self._store = store
        self._get = store.get
        self._head = store.head
        self._ranges = FetchedRanges(self.fetches, self._may_wait)
        self._rows: dict[bytes, bytes | None] = {}
        self._heads: dict[bytes, bytes] = {}  # the first bytes of rows that may be longer
        self._errors: dict[bytes, Exception] = {}
        self._fetching: dict[bytes, DiskFetch] = {}
        self._own: dict[bytes, bytes | None] = {}  # the member's own rows
        self._own_ranges: list[Range] = []
        self._may_have_hints = True
        # The keys that background tasks have missed in this second, and in the previous second.
        # Their rows stay pinned, so that the tasks find them at their next attempt.
        self._wanted: dict[bytes, None] = {}
        self._wanted_before: dict[bytes, None] = {}
        self._calls: dict[Hashable, DiskFetch] = {}  # the calls that ``off_loop`` has begun
        # The last key that ``cached`` has missed, and the file offset of that miss. The caller of
        # ``cached`` makes a request for the key next. ``get`` then starts the fetch at once, and
        # saves a look-up that would miss again.
        self._latest_miss: tuple[bytes | None, tuple[int, ...]] = None, ()
        self.added_bytes = self.extra_reads = 0
        self.added_bytes_max = LOOSE_BYTES

    def load(self) -> None:
        """Read what the member needs to start. Call it on another thread, before any write."""
        for start, end in (*_OWN, _TREES):
            with suppress(StorageError):  # the start meets the damage again, and handles it
                self._own.update([*self._store.scan(start, end)])
                self._own_ranges.append((start, end))
        with suppress(StorageError):
            self._may_have_hints = any(self._store.scan(row_keys.HINTS, row_keys.END_OF_HINTS))

    # --- rows -------------------------------------------------------------------------------------

    def get(self, key: bytes, head: bool = False) -> bytes | None:
        """The stored record of a key. With ``head``, the result may be only the record's head."""
        if key not in self.writing:
            if key in self._rows:
                self.extra_reads += 1
                return self._rows[key]
            if head and key in self._heads:
                self.extra_reads += 1
                return self._heads[key]
        latest, missed = self._latest_miss
        if key == latest and self.may_retry and key not in self.writing:
            self._latest_miss = None, ()  # ``cached`` has just missed it, so skip the look-up
        elif key not in self._fetching or key in self.writing:
            try:
                # With this flag off, the store raises ``WouldBlock`` rather than wait for the disk.
                this_thread.may_wait = False
                row = self._head(key) if head else self._get(key)
            except WouldBlock as miss:
                self.extra_reads -= 1
                missed = miss.args[:1]  # the offset of a ``PageMiss``
            except StorageError as error:
                self._errors[key] = copy(error)
                raise
            else:
                # ``_keep``, inlined: nearly every read comes here.
                size = len(row) if row else 0
                if head and size == ROW_HEAD_BYTES:
                    self._heads[key] = row  # type: ignore[assignment]
                elif self.added_bytes < PINNED_BYTES_MAX or size < SMALL_BYTES:
                    self._rows[key] = row
                self.added_bytes += size + ENTRY_BYTES
                return row
            finally:
                this_thread.may_wait = True
        return self._on_miss(key, head, missed)

    def _on_miss(self, key: bytes, head: bool, missed: tuple[int, ...]) -> bytes | None:
        if key in self._rows:
            return self._rows[key]
        if head and key in self._heads:
            return self._heads[key]
        if key in self._errors:
            raise copy(self._errors[key])
        # The member's own rows begin at ``BALLOTS``. Those in ``_own_ranges`` are all in memory.
        if key >= row_keys.BALLOTS and _within(self._own_ranges, key):
            return self._own.get(key)
        if self._may_wait():
            return self._head(key) if head else self._get(key)
        raise WouldBlock(self._fetching.get(key) or self._fetch([key], head, missed), key, head)

    def _may_wait(self) -> bool:
        """Whether a miss has to wait for the disk, because its step cannot be repeated. Such a wait
        is reported to ``on_wait``."""
        if not self.may_retry:
            self.on_wait()
        return not self.may_retry

    def cached(self, key: bytes) -> bytes | None:
        """The stored record of a key, if the store has it in memory. Any thread may call this. A
        miss raises ``WouldBlock``, and starts no fetch."""
        could_wait = this_thread.may_wait  # a signal handler may interrupt another read
        try:
            this_thread.may_wait = False
            return self._get(key)
        except WouldBlock as miss:
            self._latest_miss = key, miss.args[:1]
            raise
        finally:
            this_thread.may_wait = could_wait

    def require(self, keys: Sequence[bytes], *, heads: bool = False) -> None:
        """Raise ``WouldBlock`` unless these rows are in memory, and fetch those that are not."""
        could_retry = self.may_retry
        self.may_retry = True
        room = PINNED_BYTES_MAX // 2
        try:
            for key in keys:
                try:
                    row = self.get(key, heads)
                except StorageError:
                    continue  # the read that needs the row reports it
                self.extra_reads -= 1
                if row and not heads and (room := room - len(row)) < 0:
                    return  # further rows would displace the first ones
        except WouldBlock:
            self._wanted.update(dict.fromkeys(keys))
            self.prefetch(keys, heads=heads)
            raise
        finally:
            self.may_retry = could_retry

    def has(self, keys: Sequence[bytes], *, heads: bool = False) -> bool:
        """Whether these rows are in memory. If not, they are fetched, and kept for a later
        attempt."""
        try:
            self.require(keys, heads=heads)
        except WouldBlock:
            return False
        return True

    def is_cold(self, key: bytes, *, head: bool) -> bool:
        """Whether a read would miss. Unlike ``has``, it does not pin the row for a later
        attempt."""
        try:
            self.attempt(self.get, key, head)
        except WouldBlock, StorageError:
            return True
        self.extra_reads -= 1
        return False

    def last_fetch(self, keys: Sequence[bytes]) -> DiskFetch | None:
        """Among these keys, find the last whose row is being fetched, and return that fetch."""
        return next(filter(None, map(self._fetching.get, reversed(keys))), None)

    def prefetch(self, keys: Iterable[bytes], *, heads: bool = False) -> None:
        """Begin to fetch those of these rows that are neither here nor being fetched."""
        missing: dict[bytes, None] = {}
        under_way: set[DiskFetch] = set()
        for key in keys:
            if key in self._fetching:
                under_way.add(self._fetching[key])
            elif not (key in self._rows or key in self._errors or (heads and key in self._heads)):
                missing[key] = None
        # A task may repeat this call while it waits. Start no further fetch while a fetch of
        # several of its rows is running, or each repetition would add ``AHEAD_ROWS`` more reads.
        if missing and not any(fetch.is_batch for fetch in under_way):
            self._fetch([*islice(missing, AHEAD_ROWS)], heads)

    def _fetch(
        self, keys: list[bytes], head: bool, missed: tuple[int, ...] = ()
    ) -> DiskFetch | None:
        """Begin to read these rows, or their heads. Returns None if too many fetches are under way.
        ``missed`` has the file offset at which a look-up has just missed, if that is known."""

        def finish() -> None:
            if self.added_bytes > self.added_bytes_max:
                self.trim()
            self.extra_reads -= len(row_fetch.found) + row_fetch.misses
            for key in keys:
                if self._fetching.get(key) is fetch:
                    del self._fetching[key]
                    if key in row_fetch.found:
                        self._keep(key, row_fetch.found[key], head)

        if fetch := self.fetches.add(finish):
            self._fetching.update(dict.fromkeys(keys, fetch))
            fetch.is_batch = len(keys) > 1
            row_fetch = RowFetch(self.fetches, fetch, self._head if head else self._get)
            # ``poll`` repeats the look-ups on the loop, because a miss usually starts the read in
            # the kernel. ``wait`` leaves them to threads at once.
            if missed or fetch.is_batch:
                row_fetch.poll(keys, missed)
            else:
                row_fetch.wait(keys)
        return fetch

    def _keep(self, key: bytes, row: bytes | Exception | None, head: bool) -> None:
        if isinstance(row, Exception):
            self._errors[key] = row
            return
        self.added_bytes += len(row or b"") + ENTRY_BYTES
        if head and row and len(row) == ROW_HEAD_BYTES:
            self._heads[key] = row
        else:
            self._rows[key] = row

    # --- ranges, and other reads ------------------------------------------------------------------

    def scan(self, start: bytes, end: bytes) -> Iterator[Any]:
        if not self._may_have_hints and start >= row_keys.HINTS and end <= row_keys.END_OF_HINTS:
            self._store.scan(start, end)  # raises if the range is quarantined
            return iter(())
        if any(first <= start and end <= last for first, last in self._own_ranges):
            self._store.scan(start, end)  # raises if the range is quarantined
            own = self._own.items()
            return iter(
                sorted((key, row) for key, row in own if start <= key < end and row is not None)
            )
        return self._ranges.read("values", self._store.scan, start, end)

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[Any]:
        scan = partial(self._store.scan_heads, snapshot=False)
        return self._ranges.read("heads", scan, start, end)

    def walk_heads(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        walk = partial(self._store.walk_heads, reverse=reverse)
        return self._ranges.read("reverse walk" if reverse else "walk", walk, start, end)

    def snapshot(self, start: bytes, end: bytes, *, heads: bool) -> Iterator[Any]:
        store = self._store
        scan: OpenScan = partial(store.scan_heads, snapshot=True) if heads else store.scan
        # Open the same scan twice. The event loop reads from one until a read misses, and threads
        # read the remaining rows from the other.
        return SnapshotScan(self.fetches, scan(start, end), scan(start, end))

    def attempt[T](self, step: Callable[..., T], *arguments: Any) -> T:
        """Call a function that can be repeated, so that its misses raise ``WouldBlock``."""
        could_retry = self.may_retry
        self.may_retry = True
        try:
            return step(*arguments)
        finally:
            # If the function has changed something and cleared the flag, it stays cleared.
            self.may_retry &= could_retry

    def off_loop[T](self, read: Callable[..., T], *arguments: Hashable) -> T:
        """Call a function on another thread. Raises ``WouldBlock`` until the function has finished.
        Repeating this call with the same arguments then returns the result."""
        call = read, arguments
        # Nothing has to be done when the fetch finishes, so ``tuple`` serves as a no-op.
        fetch = self._calls.get(call) or self.fetches.begin(partial(read, *arguments), tuple)
        if fetch is None or not fetch.is_done:
            if fetch is not None:
                self._calls[call] = fetch
            raise WouldBlock(fetch)
        outcome: T = self._calls.pop(call).outcome
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    # --- the store changes ------------------------------------------------------------------------

    def on_batch(self, *, is_applied: bool) -> None:
        """The batch in ``writing`` has ended."""
        rows = self.writing
        self.writing = {}
        if not is_applied:
            return
        for key, row in rows.items():
            if row_keys.HINTS <= key < row_keys.END_OF_HINTS:
                self._may_have_hints = True
            elif key >= row_keys.BALLOTS:
                self._own[key] = row
            self.added_bytes += len(row) + ENTRY_BYTES if row else ENTRY_BYTES
        for outdated in (self._heads, self._errors, self._fetching):
            for key in outdated.keys() & rows.keys() if outdated else ():
                del outdated[key]
        self._rows |= rows
        if self._ranges.fetched:
            self._ranges.on_written(rows)

    def after_bypass(
        self, ranges: Sequence[Range], staged: Callable[[], Iterable[bytes]]
    ) -> Iterator[Callable[[], None]]:
        """Update the cache after a job has changed these ranges without a batch of writes. Yields
        functions that the caller must run on another thread. They read the cached rows in the
        ranges again, and also the rows there whose keys ``staged`` returns. No batch may begin
        meanwhile."""
        self.trim()
        self._ranges.forget(ranges)
        self._may_have_hints |= any(
            start < row_keys.END_OF_HINTS and end > row_keys.HINTS for start, end in ranges
        )
        self._calls.clear()
        is_changed = partial(_within, ranges)
        self._fetching = {
            key: fetch for key, fetch in self._fetching.items() if not is_changed(key)
        }
        keys = {*filter(is_changed, chain(self._rows, self._heads, self._errors, self._own))}
        read_again: dict[bytes, Any] = {}

        def read(keys: list[bytes]) -> None:
            read_again.update({key: outcome_of(self._get, key) for key in keys})

        while missing := keys.union(filter(is_changed, staged())).difference(read_again):
            yield partial(read, sorted(missing))
        for key, row in read_again.items():
            for entries in (self._rows, self._heads, self._errors):
                entries.pop(key, None)
            self._keep(key, row, head=False)
            if key in self._own and not isinstance(row, Exception):
                self._own[key] = row

    # --- bounds -----------------------------------------------------------------------------------

    def expire(self) -> None:
        """Drop the fetched rows and results that no caller has asked for again. Call it once a
        second, between two steps."""
        self._wanted_before = self._wanted
        self._wanted = {}
        self._calls = {call: fetch for call, fetch in self._calls.items() if not fetch.is_done}
        self._ranges.expire()
        self.trim()

    def trim(self) -> None:
        """Drop the entries that are not pinned. Call it between two steps."""
        rows = self._rows
        heads = self._heads
        errors = self._errors
        room = PINNED_BYTES_MAX
        self._rows = {}
        self._heads = {}
        self._errors = {}
        self.added_bytes = 0
        for key in chain(self.pinned(), self._wanted, self._wanted_before):
            if key in rows:
                row = rows.pop(key)
                if room > 0 or len(row or b"") < SMALL_BYTES:
                    self._rows[key] = row
                    room -= len(row or b"")
            if key in heads:
                self._heads[key] = heads[key]
            if key in errors:
                self._errors[key] = errors[key]
        # Saved trees are large, and only the start reads them.
        if trees := [key for key in self._own if row_keys.TREE_ROWS <= key < row_keys.END_OF_TREES]:
            self._own_ranges = [own for own in self._own_ranges if own != _TREES]
            for key in trees:
                del self._own[key]


def _within(ranges: Iterable[Range], key: bytes) -> bool:
    return any(start <= key < end for start, end in ranges)
