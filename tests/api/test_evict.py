"""Buckets with ``evict=True`` mark what they write, and every reader reads that."""

import asyncio
import io
import json
from dataclasses import dataclass

import pytest

import dynamokv
from dynamokv import backup, limits
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.large import heads
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.plumbing.calls import Scope
from dynamokv.causality.vector_clock import KeyState
from dynamokv.protocol.base.effects import Received
from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.api.conftest import siblings
from tests.api.simulated_stores import FACES, face_of
from tests.documents import ROOT
from tests.support.handles import scope_of, session_of
from tests.support.marks import marked_keys


@dataclass
class Page:
    text: str


class Json:
    def dumps(self, value):
        return json.dumps(value).encode()

    def loads(self, data):
        return json.loads(data)


@pytest.fixture
def ring():
    with Ring(3) as ring:
        yield ring


def marks(ring, bucket, key):
    """For each version of an ordinary key, whether it is marked."""
    ring.advance(0.1)
    record = session_of(ring[0]).read_here(scope_of(ring[0].bucket(bucket)).name(key))
    return [it.value.startswith(evictable.HEADER) for it in records.newest_first(record)]


@pytest.mark.sampled
@pytest.mark.parametrize("face", FACES)
def test_every_write_of_an_ordinary_bucket_is_marked(ring, face):
    kv = face_of(ring, face)
    pages = kv.bucket("b", evict=True)
    pages.put("put", 1)
    pages.batch_put({"batch": (2, "two")})
    pages.update("update", lambda found: [*found, 3], resolver="latest", default=[])
    kv.bucket("b", evict=True, max_stale=1).put("copied", b"4" * 70_000)
    kv.bucket("b", evict=True, type=Page).put("typed", Page("5"))
    values = {"put": 1, "batch": (2, "two"), "update": [3], "copied": b"4" * 70_000}
    assert dict(ring[0].bucket("b").items()) == values | {"typed": {"text": "5"}}
    assert ring[0].bucket("b", type=Page)["typed"] == Page("5")
    assert [marks(ring, "b", key) for key in (*values, "typed")] == [[True]] * 5


@pytest.mark.sampled
@pytest.mark.parametrize("serializer", [None, Json()])
def test_every_reader_reads_a_marked_value(ring, serializer):
    kv = ring.client(serializer=serializer)
    siblings(kv.bucket("b", evict=True), "k", [1], [2])
    plain, copied = kv.bucket("b"), kv.bucket("b", max_stale=1)
    assert (plain["k"], copied["k"], plain.batch_get(["k"])["k"]) == ([2], [2], [2])
    assert (marks(ring, "b", "k"), copied["k"]) == ([True, True], [2])
    assert plain.read("k").values == plain.wait("k", None).values == [[2], [1]]
    assert sorted(kv.bucket("b", resolver="union")["k"]) == [1, 2]


def test_the_header_counts_towards_the_limit(ring):
    pages, fits = ring[0].bucket("b", evict=True), bytes(limits.VALUE_BYTES_MAX - 21)
    pages.put("k", fits)
    assert (pages["k"] == fits, marks(ring, "b", "k")) == (True, [True])
    with pytest.raises(dynamokv.ValueTooLarge, match="evict=True"):
        pages.put("k", fits + b"0")
    assert list(pages.batch_put({"k": fits + b"0", "small": 1}, partial=True).errors) == ["k"]


@pytest.mark.parametrize("wrong", [None, 0, 1, "lru"])
def test_evict_is_a_bool(ring, wrong):
    for kv in (ring[0], ring[0].asynchronous):
        for opening in (kv.bucket, kv.atomic):
            with pytest.raises(dynamokv.UsageError, match="evict must be True or False"):
                opening("b", evict=wrong)


@pytest.mark.parametrize("way", ["backup", "export"])
def test_a_copy_of_the_ring_keeps_the_marks(ring, tmp_path, way):
    ring[0].bucket("b", evict=True).put("marked", 1)
    ring.client(serializer=Json()).bucket("b", evict=True).put("foreign", 2)
    ring[0].bucket("b").put("plain", 3)
    with Ring(1) as other:
        copy(ring[0], other[0], way, tmp_path)
        found = [marks(other, "b", key) for key in ("marked", "foreign", "plain")]
        assert found == [[True], [True], [False]]
        assert other.client(serializer=Json()).bucket("b")["foreign"] == 2
        assert other[0].bucket("b")["marked"] == 1


def copy(source, target, way, folder):
    if way == "backup":
        backup.create(source, folder)
        backup.restore(target, folder)
    else:
        backup.export_to(source, file := io.BytesIO())
        backup.import_from(target, io.BytesIO(file.getvalue()))


def test_an_import_marks_no_set(ring):
    entry = b'{"bucket": "b", "key": "k", "value": {"$set": [1]}, "set": true, "evict": true}'
    with pytest.raises(dynamokv.UsageError, match="a set is never evicted"):
        backup.import_from(ring[0], io.BytesIO(entry))


# --- atomic keys ----------------------------------------------------------------------------------

GOLDEN = ROOT / "tests" / "golden"
LARGE = "page " * 300_000


@pytest.mark.parametrize(
    "line", (GOLDEN / "atomic-content.txt").read_text("utf-8").splitlines()[1:]
)
def test_the_content_of_an_atomic_key_keeps_its_bytes(line):
    version, content, value = line.split()
    assert atomic_calls.decode(Scope(), bytes.fromhex(content)) == json.loads(value)
    assert atomic_calls.encode(Scope(evict=version == "2"), json.loads(value)).hex() == content


def test_a_marked_head_keeps_its_bytes():
    plain, marked = (
        bytes.fromhex((GOLDEN / name).read_text("utf-8"))
        for name in ("large-head-v1.txt", "large-head-evictable-v1.txt")
    )
    head = heads.head_in(plain)._replace(is_evictable=True)
    assert (heads.head_in(marked), head.content(heads.NONE)) == (head, marked)


@pytest.mark.sampled
@pytest.mark.parametrize("serializer", [None, Json()])
def test_every_write_of_an_atomic_bucket_is_marked_except_for_integers(ring, serializer):
    kv = ring.client(serializer=serializer)
    pages = kv.atomic("a", evict=True)
    pages.put("put", "1")
    pages.add("add", "2")
    pages.compare_and_set("cas", "3", 0)
    pages.update("update", lambda _: "4")
    pages.batch_put({"batch": "5", "integer": 6})
    pages.incr("counter")
    kv.atomic("a", evict=True, type=Page).put("typed", Page("7"))
    asyncio.run(kv.asynchronous.atomic("a", evict=True).put("task", "8"))
    values = {"put": "1", "add": "2", "cas": "3", "update": "4", "batch": "5", "task": "8"}
    values["typed"] = {"text": "7"}
    assert marked_keys(kv, "a") == values.keys()
    assert dict(kv.atomic("a").items()) == values | {"integer": 6, "counter": 1}
    assert kv.atomic("a").wait("put", None).value == "1"
    kv.atomic("a").put("put", "kept")
    assert "put" not in marked_keys(kv, "a")


def test_a_large_entry_is_marked_in_all_its_keys_whoever_renews_it(ring):
    kv = ring[0]
    LargeBucket(kv.atomic("a", evict=True)).put("k", LARGE, ttl=10)
    reader = LargeBucket(kv.atomic("a"))
    assert (reader.expire("k", 100), reader.batch_get(["k"])["k"] == LARGE) == (True, True)
    parts = set(kv.atomic(heads.PARTS_BUCKET))
    assert (marked_keys(kv, "a"), marked_keys(kv, heads.PARTS_BUCKET)) == ({"k"}, parts)
    assert len(parts) == 2
    kv.atomic(heads.PARTS_BUCKET).delete(max(parts))
    assert reader.get("k", "missing") == "missing"


@pytest.mark.slow
@pytest.mark.parametrize("way", ["backup", "export"])
def test_a_copy_of_the_ring_keeps_the_marks_of_atomic_keys(ring, tmp_path, way):
    LargeBucket(ring[0].atomic("a", evict=True)).batch_put({"small": "1", "large": LARGE})
    ring.client(serializer=Json()).atomic("a", evict=True).put("foreign", "2")
    ring[0].atomic("a").put("plain", "3")
    with Ring(1) as other:
        copy(ring[0], other[0], way, tmp_path)
        assert marked_keys(other[0], "a") == {"small", "large", "foreign"}
        assert LargeBucket(other[0].atomic("a")).get("large") == LARGE


# --- what an eviction leaves ----------------------------------------------------------------------


def evict(ring, key, value):
    """Turn the version with this value into a tombstone of the same dot, as a member does."""
    ring.advance(0.1)
    name = scope_of(ring[0].bucket("b")).name(key)
    states = [session_of(node).process.state for node in ring]
    versions, context = records.decode(session_of(ring[0]).read_here(name))
    left = [
        it._replace(value=b"", tombstone=True) if value.encode() in it.value else it
        for it in versions
    ]
    raised = {**context, states[0].dots.actor: max(context.values()) + 1}
    record = records.encode(KeyState(tuple(left), raised))
    row = states[0].ring.locate(name)[0]
    for at, node in enumerate(ring):
        message = m.Replicate(0, states[at].ring.epoch, 1000, [row], [record])
        session_of(node).process.feed(Received(states[at - 1].node_id, message))
    ring.advance(0.1)
    assert session_of(ring[1]).read_here(name) == record


@pytest.mark.parametrize("older", [[], ["older"]])
def test_watches_and_copies_take_an_eviction_for_a_delete(ring, older):
    kv = ring.client()
    siblings(kv.bucket("b", evict=True), "k", *older, "page")
    copied = kv.bucket("b", max_stale=60)
    with kv.bucket("b").watch("k") as watch:
        assert next(watch).value == copied.get("k") == "page"
        evict(ring, "k", "page")
        assert (watch.get(1).exists, copied.get("k"), watch.get(5)) == (False, None, None)


@pytest.mark.sampled
@pytest.mark.parametrize("sibling", [None, "sibling"])
def test_freeing_an_expired_value_is_no_change(ring, sibling):
    """Beside a living sibling, the raised context was reported as a write."""
    bucket = ring[0].bucket("b")
    context = bucket.read("k").context
    bucket.put("k", "page", ttl=5, context=context)
    if sibling:
        bucket.put("k", sibling, context=context)
    with bucket.watch("k") as watch:
        assert "page" in next(watch).values
        assert next(watch).value == sibling
        seen = bucket.read("k")
        evict(ring, "k", "page")
        assert watch.get(1) is bucket.wait("k", seen, timeout=1) is None
        bucket.put("k", "sibling")
        assert watch.get(1).value == "sibling"


def test_an_incremental_backup_has_no_evicted_value(ring, tmp_path):
    """A sibling was taken over from the earlier backup, because the dots were the same."""
    bucket = ring[0].bucket("b", evict=True)
    bucket.put("single", "page")
    siblings(bucket, "several", "page", "sibling")
    backup.create(ring[0], tmp_path)
    for key in ("single", "several"):
        evict(ring, key, "page")
    backup.create(ring[0], tmp_path)
    with Ring(1) as other:
        backup.restore(other[0], tmp_path)
        restored = other[0].bucket("b")
        assert (list(restored), restored.read("several").values) == (["several"], ["sibling"])
