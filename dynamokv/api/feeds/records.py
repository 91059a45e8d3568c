"""The transactional outbox: how a commit adds its changes to the feeds of its buckets.

If a writer added its change after the commit, a crash in between would lose the change. So the
changes are written by the same transaction as the items. A *record* has the changes of one commit
for one queue of a feed, and its name begins with a time, its *stamp*. A queue's *floor* is the
least stamp that may still commit. The feed's consumers, its *followers*, raise the floor as they
read. A new feed can also be given the existing items: a commit that ``makes_copies`` changes no
item, and records their present values.

A commit *holds* (locks) its keys before it decides. Its steps, with the methods of this file::

    hold the items -> fill -> hold the records -> are_above_floors -> commit -> announce

Rules:
    - A record is a held key of its transaction. As a plain write, it would deliver aborted changes.
    - Records are held after the items, because holding an item returns its new version, which the
      record contains. Only the new versions give the order of a key's changes. An item's old
      version cannot give that order, because it is 0 after a delete.
    - The floor is read after the records are held. So if a follower raises the floor past a record,
      either the follower's listing shows that record, or the record's transaction sees the new
      floor and aborts.
    - A record that has only deletes is marked, so that a full ring accepts it
      (``records/receipts.py``). The record needs only the room that the deleted values had.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

import cbor2

from dynamokv.api.feeds import bounds
from dynamokv.api.feeds.queues import PART_BYTES, Feed, FeedQueue, RecordName
from dynamokv.api.plumbing.atomic_batch import PLAIN, all_done
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.records.keys import split_name
from dynamokv.util import gil
from dynamokv.wire.messages.atomic import VALUE, Action, integer_in

SAMPLES_MIN: Final = 256
"""A few records are also noted in a second list, as *samples* from which a backlog's size is
estimated. A backlog at its limit has between this many samples and twice as many. The estimate is
then accurate to about 6 %."""


class _NewRecord:
    """The record that one attempt to commit writes to one queue."""

    def __init__(self, feed: Feed, queue: FeedQueue) -> None:
        self.feed = feed
        self.queue = queue
        self.items: list[bytes] = []  # for each change, the storage name of its item
        self.changes: list[list[Any]] = []
        self.has_only_deletes = True
        self.lowest_version = 0

    def add(self, item: bytes, old: bytes, new: KeyCopy, later_writes: int) -> None:
        """Add a change. ``later_writes`` counts the writes of the same item that come after this
        change in the same commit."""
        self.items.append(item)
        self.changes.append([split_name(item)[1], old, new.content, new.expires_ms, later_writes])
        self.has_only_deletes &= not new.content

    def finish(self, *, is_copy: bool) -> list[bytes]:
        """Name the record, and return the storage names of its keys."""
        self.data = cbor2.dumps(self.changes)
        stamp = self.feed.stamps.stamp()
        size, count = len(self.data), len(self.changes)
        name = RecordName(stamp, gil.urandom(8), size, count, sample_bits=0, is_copy=is_copy)
        # One sample is drawn for each 2 ** bits bytes, on average. ``weight`` is the number of
        # bytes that this record adds to the backlog.
        bits = (self.feed.stored.max_backlog // SAMPLES_MIN).bit_length() - 1
        has_sample = int.from_bytes(name.random) % (1 << bits) < name.weight
        self.name = name._replace(sample_bits=bits) if has_sample else name
        self.keys = self.queue.keys_of(self.name)
        return self.keys

    def contents(self, versions: list[int]) -> dict[bytes, KeyCopy]:
        """The value of each of the record's keys. Only the first key has the versions. The key of a
        sample comes after all parts of the data, so it gets no data."""
        mark = [True] if self.has_only_deletes else []
        contents = {}
        for at, key in enumerate(self.keys):
            part = self.data[at * PART_BYTES : (at + 1) * PART_BYTES]
            content = VALUE + cbor2.dumps([[] if at else versions, part, *mark])
            contents[key] = KeyCopy(version=1, content=content)
        return contents


class CommitRecords:
    """The records of one attempt to commit. The constructor adds their keys to the transaction's
    writes, which ``space`` collects.

    Attributes:
        keys: their storage names. There are none if the attempt changes no item of a feed.
    """

    def __init__(self, held: HeldKeys, space: Workspace) -> None:
        self._held = held
        self._space = space
        by_queue: dict[bytes, _NewRecord] = {}
        for item, feeds in space.feeds.items():
            # A write to a bucket with a feed always reads its item. So an unread item was written
            # before this process knew of the feed, and the owners will refuse that write.
            if item not in space.writes or item not in space.reads:
                continue
            changes = self._changes_of(item)
            for feed in feeds if changes else ():
                if feed.is_kept:  # false once a writer has found the feed lost or dropped
                    queue = feed.queue_of(item)
                    # Writes of one commit may have loaded the bucket's list of feeds separately,
                    # and so have different objects for one queue. The floor's name identifies it.
                    if queue.floor not in by_queue:
                        by_queue[queue.floor] = _NewRecord(feed, queue)
                    for change in changes:
                        by_queue[queue.floor].add(item, *change)
        self._records = [*by_queue.values()]
        # The key that lists a feed's followers, its ``roster``, identifies the feed likewise.
        self._feeds = {it.feed.roster: it.feed for it in self._records}
        self.keys = {key for it in self._records for key in it.finish(is_copy=space.makes_copies)}
        space.writes |= dict.fromkeys(self.keys, KeyCopy(version=1))

    def _changes_of(self, item: bytes) -> list[tuple[bytes, KeyCopy, int]]:
        """The arguments of ``_NewRecord.add`` for each change of an item."""
        states = self._space.states_of(item)
        if self._space.makes_copies:
            return [(b"", states[-1], 0)]
        return [
            (old.content, new, states[-1].version - new.version)
            for old, new in pairwise(states)
            if new != old and (old.content or new.content)
        ]

    def fill(self) -> bool:
        """Give the records their contents, once all items are held. Returns False if a record's
        stamp is above the lowest version that the holds of its items have returned, or far below
        it. The attempt then has to abort."""
        for it in self._records:
            versions = [self._space.versions[item] for item in it.items]
            it.lowest_version = min(versions)
            self._space.writes |= it.contents(versions)
        # Ask about every record, even after a refusal: ``admits`` also corrects later stamps.
        verdicts = [it.feed.stamps.admits(it.name.stamp, it.lowest_version) for it in self._records]
        return all(verdicts)

    def are_above_floors(self) -> Call[bool]:
        """Whether each record's stamp is still at or above the floor of its queue. Call this once
        the records are held."""
        reads = dict.fromkeys([it.queue.floor for it in self._records], PLAIN)
        found = all_done((yield from self._held.send_all(reads, Action.READ)))
        floors = [integer_in(it.content) if it.content else 0 for it in found]
        verdicts = [
            it.feed.stamps.admits(it.name.stamp, it.lowest_version, floor)
            for it, floor in zip(self._records, floors, strict=True)
        ]
        return all(verdicts)

    def announce(self) -> Call[None]:
        """After the commit, wake the followers. If a sample was added, also check whether the
        feed's backlog has exceeded its limit."""
        for roster, feed in self._feeds.items():
            records = [it for it in self._records if it.feed.roster == roster]
            feed.wake_followers([(it.queue.number, it.name) for it in records])
            if any(it.name.sample_bits and not it.name.is_copy for it in records):
                yield from bounds.check(feed)

    def make_room(self) -> Call[bool]:
        """After a full ring has refused the attempt, give up those of its feeds that nobody
        follows. Returns whether there was one, so that another attempt may pass."""
        for it in self._feeds.values():
            yield from bounds.give_up_if_forgotten(it)
        return not all(it.is_kept for it in self._feeds.values())
