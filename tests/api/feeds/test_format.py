"""The stored form of a feed, as ``docs/formats/feeds.md`` has it."""

import pytest

from dynamokv import SerializationError, UsageError
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import (
    FEEDS_MAX,
    BucketCatalog,
    StoredFeed,
    catalog_from,
    catalog_in,
)
from dynamokv.api.feeds.queues import Feed, QueuePosition, RecordName
from dynamokv.api.feeds.records import _NewRecord
from dynamokv.api.feeds.rosters import RosterEntry, assignment, decode_roster, encode_roster
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.records.keys import ROW_PREFIX_BYTES
from dynamokv.records.receipts import is_left_by_delete
from tests.documents import ROOT

ORDERS = Scope().atomic("orders", None, None)
SEARCH = StoredFeed("search", 1_800_000_000_000, "ready", 6, True, 2**16)
CATALOG = BucketCatalog().with_feed(SEARCH, SEARCH.id)
NAME = RecordName(1_800_000_000_007 << 20, b"randomly", 1_000_000, 2, 8, False)
POSITION = QueuePosition(b"follower", 1_800_000_000_003 << 20, (NAME,))
ROSTER = [RosterEntry(b"follower", 1_800_000_030_000, 30_000, 0b100001)]


def record_of(new):
    """The storage name and the content of a record with one change of the key "a"."""
    feed = Feed(ORDERS, SEARCH)
    record = _NewRecord(feed, feed.queues[0])
    record.add(ORDERS.name("a"), calls.encode(ORDERS, "old"), new, later_writes=1)
    name = record.finish(is_copy=False)[0]
    return name, record.contents([NAME.stamp + 5])[name].content


def written():
    feed = Feed(ORDERS, SEARCH)
    queue = feed.queues[5]
    record, part, sample = queue.keys_of(NAME)
    return {
        "catalog": calls.encode(ORDERS, CATALOG.as_value()),
        "catalog-after-drop": calls.encode(ORDERS, CATALOG.with_feed_dropped(SEARCH).as_value()),
        "queues-of-a-to-h": bytes(feed.queue_of(ORDERS.name(it)).number for it in "abcdefgh"),
        "floor-name": queue.floor,
        "position-name": queue.position,
        "roster-name": feed.roster,
        "channel-name": feed.channel,
        "record-name": record,
        "part-name": part,
        "sample-name": sample,
        "copy-sample-name": queue.keys_of(NAME._replace(is_copy=True))[-1],
        "record": record_of(KeyCopy(2, calls.encode(ORDERS, 7), 1_800_000_060_000))[1],
        "record-of-delete": record_of(KeyCopy(2))[1],
        "position": POSITION.encode(),
        "roster": encode_roster(ROSTER),
    }


def test_the_golden_bytes_are_written_and_read():
    lines = (ROOT / "tests" / "golden" / "feeds-v1.txt").read_text().splitlines()
    golden = {name: bytes.fromhex(data) for name, data in map(str.split, lines)}
    assert golden == written()
    assert catalog_in(ORDERS, golden["catalog"]) == CATALOG
    assert catalog_in(ORDERS, golden["catalog-after-drop"]).may_have_had_feed("search")
    assert QueuePosition.decode(golden["position"]) == POSITION
    assert decode_roster(golden["roster"]) == ROSTER


def test_a_position_and_a_roster_never_grow():
    assert len(QueuePosition(done=(NAME,) * 128).encode()) == len(QueuePosition().encode()) == 3090
    assert len(encode_roster(ROSTER * 32)) == len(encode_roster([]))


def test_a_full_member_knows_the_record_of_a_delete():
    records = record_of(KeyCopy(2)), record_of(KeyCopy(2, b"\0\1"))
    rows = [(bytes(ROW_PREFIX_BYTES) + name, content) for name, content in records]
    assert [is_left_by_delete(*it) for it in rows] == [True, False]


@pytest.mark.parametrize("field", StoredFeed._fields)
def test_a_damaged_field_of_a_feed_is_noticed(field):
    value = CATALOG.as_value()
    for wrong in None, "", 0, 2**70, []:
        with pytest.raises(SerializationError):
            catalog_from(value | {"feeds": [value["feeds"][0] | {field: wrong}]})


def test_a_lost_feed_stays_lost_and_the_feeds_of_a_bucket_are_bounded():
    lost = CATALOG.renewed(0)
    assert lost.with_feed(SEARCH).with_feed_state(SEARCH, "ready").feed("search").state == "lost"
    for number in range(FEEDS_MAX - 1):
        lost = lost.with_feed(SEARCH._replace(name=str(number)))
    with pytest.raises(UsageError, match=str(FEEDS_MAX)):
        lost.with_feed(SEARCH._replace(name="more"))


def test_queues_go_evenly_to_the_followers_that_may_read_them():
    entries = [
        RosterEntry(token, 0, 0, queues) for token, queues in [(b"a", 0b0111), (b"b", 0b0011)]
    ]
    assert assignment(entries, 4) == [b"a", b"b", b"a", None]
