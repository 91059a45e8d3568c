"""Reads one queue of a feed in batches, with at-least-once delivery.

A queue is a sorted range of *records*, each with the changes of one commit. Their names begin with
a *stamp*, the writer's estimate of the time. A cursor alone cannot read such a range: a slow writer
may commit a record with stamp 100 after the reader has passed 105. So each queue has two more keys:

    floor       no record with a lower stamp may commit any more; the reader raises it
    position    the queue's present reader, the stamp at which listings ``start``, and the records
                that are acknowledged but perhaps not deleted

The steps for one batch::

    take the position -> list -> read -> list again -> confirm -> (deliver) -> acknowledge -> delete

Rules:
    - After reading its records, a reader lists the queue a second time, and adds any earlier
      changes of the same keys to the batch. With only one listing, a key's later change could be
      delivered first, because a listing is no snapshot, and stamps are not in the order of the
      keys' versions. Versions are times too, and a record's stamp is never above the final
      versions of its keys. So the second listing can stop at the highest version that was read.
    - One compare-and-set of the position acknowledges a batch, and the deletes come afterwards.
      Otherwise a follower that dies while deleting could leave a key's old change in the queue
      without its newer one, and the next follower would apply the old change last.
    - The position's version is a fencing token. A follower that has lost its queue acknowledges
      nothing, and delivers nothing that it has read since.
    - A listing begins at ``start``, so that it need not walk over the tombstones of delivered
      records. ``start`` moves only up to a floor that was raised before the listing. So it never
      passes a record that a slow writer may still commit.
    - Writers announce their new records on a channel. A reader is *behind* if the queue may have
      records of which it knows nothing. A reader that is not behind reads the announced records
      directly, without the first listing. The second listing still finds all earlier changes of
      their keys. Such a reader also deletes in the background. So each poll costs few round trips.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Any, Final

import cbor2

from dynamokv import errors, limits
from dynamokv.api.atomic import calls
from dynamokv.api.feeds.changes import Change
from dynamokv.api.feeds.queues import (
    BATCH_RECORDS_MAX,
    NOBODY,
    Feed,
    FeedQueue,
    QueuePosition,
    RecordName,
    RecordPages,
)
from dynamokv.api.plumbing.atomic_batch import PLAIN, all_done, ask_all
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call
from dynamokv.causality.hlc import time_at
from dynamokv.wire.messages.atomic import VALUE, Action, integer, integer_in

BATCH_CHANGES: Final = 256
BATCH_BYTES: Final = limits.MiB
"""A batch takes no further record from a queue once it has this many changes, or this many bytes,
from that queue."""

FLOOR_LAG: Final = time_at(4000)
FLOOR_STEP: Final = time_at(1000)
"""In a busy queue, the floor stays ``FLOOR_LAG`` behind the ring's time, and rises in steps of
``FLOOR_STEP``. If a commit takes longer than the lag, its stamp may fall below the floor, and the
writer then has to repeat the commit."""

UNDELETED_RECORDS: Final = 16
"""A reader that is not behind deletes acknowledged records once it has this many, or is idle."""

QUIET_SECONDS: Final = 0.1
QUIET_TOMBSTONES: Final = 8
"""If a queue has been empty for ``QUIET_SECONDS``, and has at least ``QUIET_TOMBSTONES`` tombstones
of acknowledged records, the floor is raised past them all, so that listings skip them. About 20
tombstones in each queue would double the cost of a poll."""

type _Records = dict[RecordName, list[Change[Any]]]


class QueueReader:
    """One follower's side of one queue.

    Attributes:
        taken: the records that the application has got, and has not acknowledged.
        is_behind: the queue may have records of which this reader knows nothing.
        named: the records that their writers have announced, and that were not read yet.
    """

    def __init__(self, feed: Feed, queue: FeedQueue, token: bytes) -> None:
        self._feed = feed
        self._scope = feed.scope
        self._queue = queue
        self._token = token
        self._version = 0  # the position's version while this reader has the queue, else 0
        self._start = self._floor = 0  # the position's ``start``, and the floor as last seen
        # Acknowledged, and still to be deleted. The scheduler's thread removes names from it.
        self._undeleted: set[RecordName] = set()
        self._read: _Records = {}  # read, and not acknowledged
        self._chosen: list[RecordName] = []  # the next batch, until it is delivered
        self._has_more = False  # the last ``read`` has left records for the next
        self._tombstones = 0  # records acknowledged since the floor last passed them all
        self._last_stamp = 0  # the highest stamp of an acknowledged record
        self._acknowledged_at = 0.0
        self.taken: list[RecordName] = []
        self.is_behind = True
        self.named: set[RecordName] = set()

    @property
    def has_news(self) -> bool:
        """Whether a ``read`` may find records."""
        return self.is_behind or bool(self.named or self._read)

    @property
    def has_queue(self) -> bool:
        """Whether it is the queue's reader, as far as it knows."""
        return self._version > 0

    def read(self, live: Collection[bytes]) -> Call[bool]:
        """Choose the next batch, and return whether there is one. ``live`` has the tokens (ids) of
        the followers whose leases have not ended. The queue is not taken away from such a
        follower."""
        has_to_list = self.is_behind or not self._version
        known = sorted(self.named | self._read.keys())
        self.taken = []
        self._chosen = []
        self.named = set()
        self._has_more = False
        self.is_behind = True  # stays set if this call fails
        if self._version or (yield from self._take_queue(live)):
            floor = self._floor
            if has_to_list:
                first = yield from self._first_records()
            else:
                first = yield from self._existing(known[: (count := _fitting(known))])
                self._has_more = count < len(known)
            if first:
                self._chosen = _first_in_order((yield from self._with_earlier(first)))
            if first or has_to_list:
                # Move ``start`` up to the floor, but not past a record that was read and is not
                # deleted yet. This skips nothing: a record below the floor was either listed, or
                # has a higher stamp than a record that was read.
                stamps = [it.stamp for it in (*self._read, *self._undeleted.copy())]
                self._start = max(self._start, min([floor, *stamps]))
            if has_to_list and not first:
                yield from self._tidy_empty_queue()
        self.is_behind = self._has_more
        return bool(self._chosen)

    def confirm(self) -> Call[None]:
        """Forget the chosen batch if another follower has taken the queue."""
        found = yield from ask(self._scope, self._queue.position, None, Action.READ)
        if found.version != self._version:
            self._version = 0
            self._chosen = []
            self._read = {}

    def deliver(self) -> list[Change[Any]]:
        """Return the changes of the confirmed batch. The next ``acknowledge`` applies to them."""
        self.taken = self._chosen
        return [change for name in self.taken for change in self._read[name]]

    def acknowledge(self) -> Call[bool]:
        """Acknowledge the records in ``taken``, and return whether that has worked. If not, they
        are delivered again."""
        if len(self._undeleted) + len(self.taken) > BATCH_RECORDS_MAX:
            yield from self.tidy()
        is_saved = self.has_queue and (
            yield from self._save(self._version, self._token, self.taken)
        )
        self.taken = []
        if is_saved and self.is_behind:
            with suppress(errors.QuorumError, errors.Overloaded):  # a later call tries again
                yield from self.tidy()
        elif is_saved and len(self._undeleted) >= UNDELETED_RECORDS:
            self._feed.in_background(self.tidy())
        return is_saved

    def tidy(self) -> Call[None]:
        """Delete the acknowledged records, and raise the floor if it has fallen too far behind."""
        if done := sorted(self._undeleted.copy()):
            yield from self._feed.delete(self._queue, done)
            self._undeleted.difference_update(done)
            # Versions are timestamps. So the position's version tells the ring's time, even if this
            # process's clock is wrong.
            if self._version - FLOOR_LAG > self._floor + FLOOR_STEP:
                yield from self._raise_floor(self._version - FLOOR_LAG)

    def hand_over(self) -> Call[None]:
        """Let another follower take the queue."""
        self.taken = []
        yield from self._save(self._version, NOBODY, ())
        self._version = 0
        self._feed.wake_followers()

    def _take_queue(self, live: Collection[bytes]) -> Call[bool]:
        """Enter this follower in the position as the queue's reader, unless another live follower
        is its reader. Returns whether that has worked."""
        self._read = {}
        found = yield from calls.read(self._scope, self._queue.position, None, None)
        position = QueuePosition.decode(found.value)
        # A queue has no position at the start of the feed's creation, and after its drop.
        if not found.exists or (position.reader != self._token and position.reader in live):
            return False
        self._start = position.start
        self._undeleted = set()
        if position.done:  # the last reader may have left any number of tombstones
            self._tombstones = QUIET_TOMBSTONES
        return (yield from self._save(found.version, self._token, position.done))

    def _save(self, expected: int, reader: bytes, done: Collection[RecordName]) -> Call[bool]:
        """Replace the position, if it still has this version. That acknowledges ``done``."""
        self._version = 0  # after an error, the position is read again
        was_behind, self.is_behind = self.is_behind, True
        value = QueuePosition(reader, self._start, (*sorted(self._undeleted.union(done)),)).encode()
        saved = yield from calls.write(self._scope, self._queue.position, value, version=expected)
        if saved.applied:
            self._version = saved.version
            self.is_behind = was_behind
            self._undeleted.update(done)
            self._acknowledged_at = self._scope.clock.monotonic()
            self._tombstones += len(done)
            self._last_stamp = max([self._last_stamp, *(it.stamp for it in done)])
            for name in done:
                self._read.pop(name, None)
        return saved.applied

    def _tidy_empty_queue(self) -> Call[None]:
        """Tidy up an empty queue. If it stays quiet, raise the floor past its tombstones, so that
        later listings can skip them."""
        yield from self.tidy()
        is_quiet = self._scope.clock.monotonic() >= self._acknowledged_at + QUIET_SECONDS
        if is_quiet and self._tombstones >= QUIET_TOMBSTONES:
            yield from self._raise_floor(self._last_stamp + 1)
            self._tombstones = 0

    def _raise_floor(self, wanted: int) -> Call[None]:
        key = self._queue.floor
        found = yield from ask(self._scope, key, None, Action.READ)
        if found.content and (floor := integer_in(found.content)) >= wanted:
            self._floor = floor
        elif found.content:
            write = ask(self._scope, key, None, Action.WRITE, integer(wanted), found.version)
            self._floor = wanted if (yield from write).applied else self._floor

    def _first_records(self) -> Call[_Records]:
        """The records with the lowest stamps, as many as a batch takes."""
        pages = RecordPages(self._queue.records, self._start, size=BATCH_RECORDS_MAX)
        listed: list[RecordName] = []
        found: _Records = {}
        while not found and (listed or not pages.over):
            while len(listed) < BATCH_RECORDS_MAX and not pages.over:  # a page may be short
                listed += self._unacknowledged((yield from pages.names()))
            count = _fitting(listed)
            found = yield from self._existing(listed[:count])
            del listed[:count]
        self._has_more = bool(listed) or not pages.over
        return found

    def _with_earlier(self, chosen: _Records) -> Call[_Records]:
        """Return the ``chosen`` records, together with every record that has an earlier change of
        one of their keys. An added record may change further keys, so the search is repeated until
        it adds nothing."""
        # A change's ``_item`` is its key, and ``_held_version`` is the version that its commit got
        # when it locked that key.
        latest: dict[bytes, int] = {}  # by item, the highest version among its chosen changes
        added = chosen
        while added:
            for changes in added.values():
                for it in changes:
                    latest[it._item] = max(it._held_version, latest.get(it._item, 0))
            stop = max(latest.values()) + 1
            pages = RecordPages(self._queue.records, self._start, stop, size=limits.RANGE_ROWS_MAX)
            others = [it for it in (yield from pages.rest()) if it not in chosen]
            added = {
                name: changes
                for name, changes in (yield from self._existing(others)).items()
                if any(it._held_version < latest.get(it._item, 0) for it in changes)
            }
            chosen = chosen | added
        return chosen

    def _unacknowledged(self, names: list[RecordName]) -> list[RecordName]:
        return [it for it in names if it not in self._undeleted]

    def _existing(self, names: list[RecordName]) -> Call[_Records]:
        """Those of the listed records that are committed. If a transaction still has a record
        locked, the read waits for that transaction. A record never changes, so each is read
        once."""
        names = self._unacknowledged(names)
        unread = {it: self._queue.parts_of(it) for it in names if it not in self._read}
        keys = [key for parts in unread.values() for key in parts]
        rows: dict[bytes, Any] = {}
        for at in range(0, len(keys), limits.BATCH_ITEMS_MAX):
            reads = dict.fromkeys(keys[at : at + limits.BATCH_ITEMS_MAX], PLAIN)  # no options
            found = all_done((yield from ask_all(ask, self._scope, reads, Action.READ, None)))
            rows |= {
                key: cbor2.loads(it.content[len(VALUE) :])
                for key, it in zip(reads, found, strict=True)
                if it.content
            }
        for name, parts in unread.items():
            if all(it in rows for it in parts):
                # A large record is split over several keys. Each key holds a list of versions and a
                # piece of the data, but the list is empty in all keys except the first. A third
                # element, which marks a record that has only deletes, is not needed here.
                values = [rows[it] for it in parts]
                versions, *_ = values[0]
                fields = cbor2.loads(b"".join([data for _, data, *_ in values]))
                pairs = zip(fields, versions, strict=True)
                self._read[name] = [Change(self._feed.items, *it, name.is_copy) for it in pairs]
            elif parts[0] in rows:  # it was committed between two reads, or is being deleted
                raise errors.Overloaded("a record of the feed has changed while it was read")
        return {it: self._read[it] for it in names if it in self._read}


def _fitting(listed: list[RecordName]) -> int:
    """How many of the first records make a batch."""
    size = changes = 0
    for count, it in enumerate(listed):
        if count == BATCH_RECORDS_MAX or size >= BATCH_BYTES or changes >= BATCH_CHANGES:
            return count
        size += it.size
        changes += it.changes
    return len(listed)


def _first_in_order(records: _Records) -> list[RecordName]:
    """Choose at most ``BATCH_RECORDS_MAX`` records, which is as many as a position can list as
    acknowledged. A record is chosen only together with all records that have earlier changes of its
    keys."""
    if len(records) <= BATCH_RECORDS_MAX:
        return [*records]
    earlier: dict[RecordName, set[RecordName]] = {name: set() for name in records}
    last: dict[bytes, RecordName] = {}  # by key, the record with its latest change so far
    writes = {(it._held_version, it._item, name) for name, found in records.items() for it in found}
    for _, item, name in sorted(writes):
        if item in last:
            earlier[name].add(last[item])
        last[item] = name
    # This is a topological sort. Transactions are serializable, so there is no cycle, and some
    # record always has all its predecessors in ``first``.
    first: set[RecordName] = set()
    while len(first) < BATCH_RECORDS_MAX:
        first.add(next(name for name, it in earlier.items() if name not in first and it <= first))
    return sorted(first)
