"""The keys of a feed in the atomic bucket ``dynamokv.feeds``, and what they hold.

A feed delivers the changes of a bucket to its consumers, the *followers*. It has several *queues*,
and all changes of a key go to the same queue. A *record* has the changes of one transaction for one
queue. A record's name begins with a time, its *stamp*, so a queue is a range of an ordered bucket.
Each queue also has two permanent keys:

    floor       no record with a lower stamp may commit any more
    position    who reads the queue, and what was acknowledged

One more key, the *roster*, lists the followers of the feed.

Rules:
    - All names contain the feed's id. So no slow caller can touch a later feed of the same name.
    - A record's name includes the record's size. So a listing of the names is enough to measure the
      *backlog* (the records that await acknowledgement), and to limit the size of a batch.
    - A few records have a *sample*: a key of the same name in a second list. They are chosen at
      random, large records more often. That short list gives the size of a long backlog. A counter
      would be one hot key for all writers, and would drift whenever a writer dies.
    - The floor, the position and the roster have a fixed size from the start. A full ring lets no
      value grow. If these had to grow, a follower could not acknowledge changes, which is how it
      frees room.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from struct import Struct
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from dynamokv import errors, limits
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import StoredFeed, catalogs_of
from dynamokv.api.feeds.stamps import StampClock
from dynamokv.api.ordered.ranges import RangePages
from dynamokv.api.ordered.sort_keys import sort_key
from dynamokv.api.plumbing.atomic_batch import PLAIN, all_done, ask_all
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call, Scope, publish
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.api.serializers.key_names import shown
from dynamokv.records.keys import FEED_BUCKET, atomic_name, name_of, split_name
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.atomic import Action

PART_BYTES: Final = 960 * limits.KiB
"""A longer record is split over several keys, so that it can hold an old and a new value of the
largest size."""

ROW_BYTES: Final = 256
"""Roughly the bytes that a record takes in the ring in addition to its changes."""

BATCH_RECORDS_MAX: Final = 128
"""The most records of one queue in one batch. The queue's position has room for that many names."""

QUEUES_TOGETHER: Final = 4
"""How many queues share one partition key. Such queues have the same owners, so a commit locks
their records in one request. A feed with more queues spreads over more members."""

WAKE_SECONDS: Final = 1.0
"""The timeout of a message that wakes the followers. With a longer timeout, these messages would
pile up while an owner of the channel does not answer."""

ID_DIGITS: Final = 16
"""The hexadecimal digits of a feed's id, in the partition keys of its queues."""

NOBODY: Final = bytes(8)
"""Stands where a follower's token (its random id) would be, if there is no follower."""

_NAME: Final = Struct(">Q8sIHB?")
_POSITION: Final = Struct(">8sQH")


class RecordName(NamedTuple):
    """The sort key of a record.

    Attributes:
        stamp: a time of the ring's hybrid clock, which also gives keys their versions. The stamp is
            not above the final version of any changed key. If the commit writes a key several
            times, the earlier changes have lower versions, which may lie below the stamp.
        size, changes: the bytes of its encoded changes, and their number.
        sample_bits: 0 if the record has no sample. Otherwise the sample of the record stands for
            ``2**sample_bits`` bytes of the backlog.
        is_copy: its "changes" are the present values of existing items, which ``create_feed`` adds
            to a new feed.
    """

    stamp: int
    random: bytes
    size: int
    changes: int
    sample_bits: int
    is_copy: bool

    def encode(self) -> bytes:
        """Its bytes. The sort key has them as hexadecimal digits."""
        return _NAME.pack(*self)

    @classmethod
    def decode(cls, data: bytes) -> RecordName:
        """The inverse of ``encode``. Raises ``struct.error``."""
        return cls._make(_NAME.unpack(data))

    @property
    def weight(self) -> int:
        """The bytes that it adds to the backlog."""
        return self.size + ROW_BYTES

    @property
    def sample_weight(self) -> int:
        """The bytes of the backlog for which its sample stands."""
        return max(self.weight, 1 << self.sample_bits)


class QueuePosition(NamedTuple):
    """How far a queue is acknowledged.

    Attributes:
        reader: the token of the follower that reads the queue at present.
        start: no unacknowledged record has a lower stamp, or ever will.
        done: the records of the last acknowledged batch. Their keys may still exist.
    """

    reader: bytes = NOBODY
    start: int = 0
    done: tuple[RecordName, ...] = ()

    def encode(self) -> bytes:
        """The value of its key."""
        names = b"".join([it.encode() for it in self.done])
        head = _POSITION.pack(self.reader, self.start, len(self.done))
        return head + names.ljust(BATCH_RECORDS_MAX * _NAME.size, b"\0")

    @classmethod
    def decode(cls, value: bytes | None) -> QueuePosition:
        """The inverse of ``encode``. None stands for a missing key."""
        if value is None:
            return cls()
        reader, start, count = _POSITION.unpack_from(value)
        names = _NAME.iter_unpack(value[_POSITION.size :][: count * _NAME.size])
        return cls(reader, start, tuple(map(RecordName._make, names)))


class RecordList(NamedTuple):
    """The keys of an ordered bucket that consist of ``prefix`` and the name of a record."""

    scope: Scope
    prefix: str

    def key_of(self, record: RecordName) -> bytes:
        """The storage name of this record's key: the key with the prefix of its bucket."""
        return self.scope.prefix + (self.prefix + record.encode().hex()).encode()


class RecordPages(RangePages):
    """A listing of records or samples by their stamps, ``start <= stamp < stop``. It may also name
    records that are already deleted, or whose transaction will be aborted."""

    def __init__(self, keys: RecordList, start: int, stop: int | None = None, *, size: int) -> None:
        end = None if stop is None else f"{keys.prefix}{max(start, stop):016x}"
        super().__init__(keys.scope, keys.prefix, f"{keys.prefix}{start:016x}", end, limit=size)
        self._skipped = len(keys.prefix)

    def names(self) -> Call[list[RecordName]]:
        """The next page. It may be empty."""
        # At the time 0 nothing has expired, so the owners leave out no key for that reason.
        keys = (yield from self._list(wall_ms=0)).sort_keys
        return [RecordName.decode(bytes.fromhex(it[self._skipped :].decode())) for it in keys]

    def rest(self) -> Call[list[RecordName]]:
        """All further pages."""
        found: list[RecordName] = []
        while not self.over:
            found += yield from self.names()
        return found


class FeedQueue:
    """The keys of one queue.

    Attributes:
        records: the list of its records.
        samples, copy_samples: the samples of its changes, and of its copies of existing items.
        floor, position: the storage names (bucket prefix and key) of its two permanent keys.
    """

    def __init__(self, scope: Scope, number: int) -> None:
        self.number = number
        # The keys of each list begin with the queue's number and a letter: r for records, p for the
        # further parts of long records, s for samples, and c for the samples of copies.
        self.records, self._parts, self.samples, self.copy_samples = (
            RecordList(scope, f"{number:x}{kind}") for kind in "rpsc"
        )
        self.floor = scope.name(f"{number:x}-floor")
        self.position = scope.name(f"{number:x}-position")

    def parts_of(self, record: RecordName) -> list[bytes]:
        """The storage names of the keys with a record's changes."""
        further = range(1, (record.size - 1) // PART_BYTES + 1)
        return [
            self.records.key_of(record),
            *(self._parts.key_of(record) + b"%x" % it for it in further),
        ]

    def keys_of(self, record: RecordName) -> list[bytes]:
        """``parts_of``, and then the record's sample if it has one."""
        samples = self.copy_samples if record.is_copy else self.samples
        sample = [samples.key_of(record)] if record.sample_bits else []
        return self.parts_of(record) + sample


class Feed:
    """The keys of one feed. ``items`` has the settings of the bucket whose changes it delivers.

    Attributes:
        stored: its name, id, state and options, as the bucket's list of feeds has them.
        scope: the options for requests to the feed's keys, which are passed as whole storage names.
        roster: the storage name of the list of its followers.
        channel: the name of the publish/subscribe channel that wakes the followers.
        is_kept: False once a writer has found that the feed is lost (given up). Commits then add no
            records to it.
    """

    def __init__(self, items: Scope, stored: StoredFeed) -> None:
        self.items = items
        self.stored = stored
        self.is_kept = stored.is_kept
        self.stamps = StampClock(items.clock)
        all_feeds, stem = place_of_feeds(items, stored.name)
        stem += f"{stored.id:0{ID_DIGITS}x}"
        self.scope = all_feeds.of_all_buckets()
        self.queues = [
            FeedQueue(all_feeds.ordered(f"{stem}{number // QUEUES_TOGETHER}"), number)
            for number in range(stored.queues)
        ]
        self.roster = all_feeds.ordered(f"{stem}0").name("roster")
        self.channel = name_of(FEED_BUCKET, stem.encode())

    def queue_of(self, item: bytes) -> FeedQueue:
        """The queue with the changes of the item that has this storage name."""
        return self.queues[xxh3_64_intdigest(item) % len(self.queues)]

    def position_of(self, queue: FeedQueue) -> Call[QueuePosition]:
        """Read a queue's position."""
        return QueuePosition.decode((yield from calls.get(self.scope, queue.position, None, None)))

    def delete(self, queue: FeedQueue, records: Iterable[RecordName]) -> Call[None]:
        """Delete these records, with all their keys."""
        return delete_keys(self.scope, [key for it in records for key in queue.keys_of(it)])

    def wake_followers(self, records: Iterable[tuple[int, RecordName]] = ()) -> None:
        """Announce new records to the followers, each with the number of its queue. If no record is
        named, the followers look at everything. The caller does not wait for the message to be
        sent, since a lost message only causes a delay."""
        news = [[number, name.encode()] for number, name in records]
        self.in_background(publish(self.scope, self.channel, news, WAKE_SECONDS))

    def in_background(self, call: Call[Any]) -> None:
        """Run a call on the process's scheduler, if that is open. It may fail unnoticed."""

        def quietly() -> Call[None]:
            with suppress(errors.DynamoKVError):
                yield from call

        with suppress(errors.HandleError):
            if session := self.scope.catalogs.session():
                # Without ``for_view``, an asyncio handle would refuse a caller outside its loop.
                scheduler = session.scheduler(for_view=True)
                scheduler.post_if_open(Task(scheduler, quietly()).start)


def place_of_feeds(items: Scope, name: str) -> tuple[Scope, str]:
    """The settings of the bucket of all queues, and the prefix of the partition keys of all feeds
    with this name. A feed's id follows that prefix."""
    # It has the settings of the other internal bucket, that of the catalogs, under its own name.
    all_feeds = catalogs_of(items)._replace(prefix=atomic_name(FEED_BUCKET, b""))
    return all_feeds, sort_key(shown(split_name(items.prefix)[0]), name)


def delete_keys(scope: Scope, names: list[bytes]) -> Call[None]:
    """Delete the keys with these storage names, or raise."""
    for at in range(0, len(names), limits.BATCH_ITEMS_MAX):
        # A write with the options ``PLAIN`` has no content and no condition: it is a delete.
        part = dict.fromkeys(names[at : at + limits.BATCH_ITEMS_MAX], PLAIN)
        all_done((yield from ask_all(ask, scope, part, Action.WRITE, None)))
