"""Large entries in virtual time: whole values or misses, and no parts that stay."""

import hashlib
import io
import tracemalloc
import zlib
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.large import calls, heads
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.large.calls import LargeEntries
from dynamokv.api.large.updates import change_entry
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.records.part_names import part_names
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import Action, calls_of
from dynamokv.wire.schema import is_write
from tests.documents import ROOT
from tests.support.handles import scope_of, session_of
from tests.support.interruptions import skip_time

pytestmark = pytest.mark.slow

A, B = (hashlib.shake_128(seed).digest(1_100_000) for seed in (b"a", b"b"))
"""Three parts each, which do not shrink."""

TEXT = "page " * 300_000
OF_ONE_ENTRY = 4
"""Three parts and a label."""


class Killed(BaseException):
    pass


@pytest.fixture
def ring():
    with Ring(3) as ring:
        yield ring


def bucket_at(kv, **options):
    return LargeBucket(kv.atomic("cache"), **options)


def parts_of(ring):
    return ring[0].atomic(heads.PARTS_BUCKET)


def ttls(ring):
    """Of all parts and labels."""
    return [parts_of(ring).read(key).ttl for key in parts_of(ring)]


def before(monkeypatch, method, action):
    """Run an action before the next call of a method of ``LargeEntries``."""
    real = getattr(LargeEntries, method)

    def once(*arguments, **options):
        monkeypatch.setattr(LargeEntries, method, real)
        action()
        return real(*arguments, **options)

    monkeypatch.setattr(LargeEntries, method, once)


def between_writes(kv, action, after=lambda: None):
    """Call ``action`` before each write that a client sends, with the number of that write. Call
    ``after`` behind each write but a transaction's hold, which a read of its key would undo."""
    session, points = session_of(kv), count()
    real = session.call_all

    def call_all(requests):
        if not any(map(is_write, requests)):
            return real(requests)
        action(next(points))
        replies = real(requests)
        if getattr(requests[0], "action", None) != Action.HOLD:
            after()
        return replies

    session.call_all = call_all


def kill():
    raise Killed


def test_every_read_gives_the_whole_value(ring):
    values = {"plain": A, "packed": TEXT, "small": 1}
    assert bucket_at(ring[0]).batch_put(values).keys() == values.keys()
    reader = bucket_at(ring.client())
    assert reader.batch_get([*values, "missing"]) == values | {"missing": None}
    assert (reader.get("plain") == A, "packed" in reader) == (True, True)
    assert sorted(reader) == sorted(values)
    assert len(ttls(ring)) == OF_ONE_ENTRY + 2  # The text is one part.


def test_a_value_that_fits_keeps_its_bytes(ring):
    bucket_at(ring[0]).put("key", TEXT[:1_000_000])
    assert (ring[1].atomic("cache").get("key") == TEXT[:1_000_000], ttls(ring)) == (True, [])


@pytest.mark.parametrize("damage", [None, b"other bytes", 7])
def test_a_missing_or_wrong_part_is_a_miss_and_frees_the_key(ring, damage):
    bucket, parts = bucket_at(ring[0]), parts_of(ring)
    bucket.put("key", A)
    part = next(parts.keys("part:"))
    parts.delete(part) if damage is None else parts.put(part, damage)
    assert bucket_at(ring[1]).add("key", "small")
    assert (bucket.get("key"), ttls(ring)) == ("small", [])


def test_a_reader_that_is_overtaken_follows_the_new_head(ring, monkeypatch):
    bucket_at(ring[0]).put("key", A)
    before(monkeypatch, "_read", lambda: bucket_at(ring[1]).put("key", B))
    assert bucket_at(ring[2]).get("key") == B


@pytest.mark.parametrize("step", ["_write_label", "sweep", "commit"])
def test_of_two_writers_one_entry_stays(ring, monkeypatch, step):
    before(monkeypatch, step, lambda: bucket_at(ring[1]).put("key", B))
    bucket_at(ring[0]).put("key", A)
    assert bucket_at(ring[2]).get("key") == (A if step == "commit" else B)
    assert len(list(parts_of(ring).keys("part:"))) == 3


@pytest.mark.parametrize("ttl", [None, 300])
def test_a_writer_that_is_paused_at_any_step_keeps_the_old_value_or_stores_its_own(ttl):
    """A sweep deleted the parts, the head replaced the old value, and a read deleted the head."""
    for point in count():
        with Ring(1, partitions=8) as ring:
            kv, other = ring.client(), bucket_at(ring[0])
            other.put("key", "old")
            seen = []

            def pause(other=other, seen=seen, ring=ring):
                skip_time(ring[0], 3600)
                other.sweep()
                seen.append(other.get("key"))

            def read(other=other, seen=seen):
                if seen:
                    seen.append(other.get("key"))

            between_writes(kv, lambda at, point=point: pause() if at == point else read())
            with suppress(dynamokv.Overloaded):
                bucket_at(kv).put("key", TEXT, ttl=ttl)
            if not seen:
                break
            read()
            # If the head was stored before the pause, an entry with a ttl has expired in it.
            assert set(seen) <= ({None} if ttl and seen[0] is None else {"old", TEXT}), point
    assert point > 3


def test_a_write_whose_parts_have_expired_keeps_the_old_value(ring, monkeypatch):
    bucket_at(ring[0]).put("key", "old")
    before(monkeypatch, "_prepare", lambda: skip_time(ring[0], 3600))
    with pytest.raises(dynamokv.Overloaded, match="nothing was written"):
        bucket_at(ring[0]).put("key", TEXT)
    assert bucket_at(ring[1]).get("key") == "old"


def test_the_export_of_a_bucket_has_the_parts_of_its_large_entries(ring):
    """It had only their heads, so each large entry was a miss after the import."""
    bucket_at(ring[0]).put("key", A)
    own, both = set(parts_of(ring).keys()), ["cache", heads.PARTS_BUCKET]
    assert backup.export_to(ring[0], io.BytesIO(), bucket=both, share=1) == 1 + OF_ONE_ENTRY
    LargeBucket(ring[0].atomic("other")).put("key", TEXT)
    backup.export_to(ring[0], file := io.BytesIO(), bucket="cache", share=1)
    with Ring(1) as new:
        backup.import_from(new[0], io.BytesIO(file.getvalue()))
        assert (bucket_at(new[0]).get("key") == A, set(parts_of(new).keys())) == (True, own)


def test_an_imported_head_without_its_parts_replaces_no_value(ring):
    bucket_at(ring[0]).put("key", TEXT)
    backup.export_to(ring[0], file := io.BytesIO(), bucket="cache", share=1)
    bucket_at(ring[0]).put("key", "newer")
    head = file.getvalue().splitlines()[-1]
    assert backup.import_from(ring[0], io.BytesIO(head), overwrite=True).expired == 1
    assert bucket_at(ring[0]).get("key") == "newer"


def test_add_keeps_the_entry_and_leaves_no_parts(ring):
    bucket = bucket_at(ring[0])
    assert [bucket.add("key", value) for value in (A, B, 1)] == [True, False, False]
    assert (bucket.get("key") == A, len(ttls(ring))) == (True, OF_ONE_ENTRY)


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("put", ["key", 1]),
        ("batch_put", [{"key": 1}]),
        ("delete", ["key"]),
        ("batch_delete", [["key"]]),
    ],
)
def test_a_process_that_has_read_an_entry_deletes_its_parts(ring, method, arguments):
    bucket_at(ring[0]).put("key", TEXT)
    assert "key" in bucket_at(ring[1])
    getattr(bucket_at(ring[1]), method)(*arguments)
    assert ttls(ring) == []


def test_the_next_large_write_and_clear_find_what_others_have_left(ring):
    bucket_at(ring[0]).put("key", A)
    ring[0].atomic("cache").delete("key")
    bucket_at(ring[1]).put("key", B)
    assert len(ttls(ring)) == OF_ONE_ENTRY
    LargeBucket(ring[0].atomic("other")).put("key", TEXT)
    bucket_at(ring[2]).clear()
    assert len(ttls(ring)) == 2


def test_the_parts_follow_the_expiry_of_their_head(ring):
    bucket = bucket_at(ring[0])
    bucket.put("key", TEXT, ttl=30)
    assert ttls(ring) == [pytest.approx(35, abs=1)] * 2
    for ttl, expected in ((9000, 9005), (None, calls.UNREAD_SECONDS), (10, 15)):
        assert bucket.expire("key", ttl)
        assert ttls(ring) == [pytest.approx(expected, abs=1)] * 2


RIVALS = {
    "two expiries": (TEXT, lambda it: it.expire("key", 9000), lambda it: it.expire("key", 1000)),
    "large": (TEXT, lambda it: append(it, TEXT), lambda it: it.expire("key", 9000)),
    "growing": ("small", lambda it: append(it, TEXT), lambda it: it.expire("key", 9000)),
}


def append(bucket, text):
    change_entry(bucket, "key", lambda value: (value + text, None))


@pytest.mark.parametrize("name", RIVALS)
def test_a_call_that_is_overtaken_and_then_stops_leaves_parts_that_last(name):
    """The head had the expiry of one call, and the parts the earlier expiry of the other."""
    value, call, rival = RIVALS[name]

    def has_ended(point):
        with Ring(1, partitions=8) as ring:
            kv, other = ring.client(), bucket_at(ring[0])
            other.put("key", value, ttl=3000)
            plain, rivals = ring[0].atomic("cache"), []

            def check():
                """What a kill would leave. A read of the entry would repair it."""
                read = atomic_calls.ask(scope_of(plain), "key", None, Action.READ)
                found = plain._run(read)
                if head := heads.head_in(found.content):
                    lives = [parts_of(ring).read(it).ttl for it in part_names(*head[:2])]
                    assert min(lives) >= other.read("key").ttl, point

            def step(at):
                if at == point:
                    rivals.append(rival(other))

            between_writes(kv, step, after=check)
            call(bucket_at(kv))
            assert other.get("key") == (value if name == "two expiries" else value + TEXT)
            if rivals and name != "two expiries":
                assert other.read("key").ttl > 8000
            return not rivals

    assert next(filter(has_ended, count())) > 3


def test_a_new_expiry_keeps_the_kind_of_an_entry(ring):
    def stored():
        read = atomic_calls.ask(scope_of(bucket), "key", None, Action.READ)
        content = bucket._run(read).content
        return heads.head_in(content)._replace(token=b""), heads.stand_in_of(content)

    bucket = bucket_at(ring[0], is_lasting=True)
    bucket.evicting.put("key", TEXT, ttl=30)
    first = stored()
    assert bucket.expire("key", 9000)
    assert (stored(), first[0].is_evictable, first[1]) == (first, True, heads.NONE)


def test_concurrent_calls_with_the_same_ttl_share_one_write(ring, monkeypatch):
    bucket, versions = bucket_at(ring[0]), []
    bucket.put("key", TEXT, ttl=30)

    def overtake():
        bucket_at(ring[1]).expire("key", 9000)
        versions.append(bucket.read("key").version)

    before(monkeypatch, "commit", overtake)
    assert bucket.expire("key", 9000)
    assert ([bucket.read("key").version], len(ttls(ring))) == (versions, 2)


def test_without_an_expiry_parts_stay_while_they_are_read_or_if_they_are_no_cache(
    ring, monkeypatch
):
    monkeypatch.setattr(calls, "UNREAD_SECONDS", 4)
    monkeypatch.setattr(calls, "UNCOMMITTED_SECONDS", 1)
    bucket = bucket_at(ring[0])
    bucket.put("read", TEXT)
    bucket.put("unread", TEXT)
    bucket_at(ring[0], is_lasting=True).put("lasting", TEXT)
    for _ in range(2):
        ring.advance(3)
        assert "read" in bucket
    assert ("unread" in bucket, "lasting" in bucket, len(ttls(ring))) == (False, True, 4)


def test_a_reader_extends_the_parts_that_would_expire_too_early(ring):
    bucket_at(ring[0], is_lasting=True).put("key", TEXT)
    parts = parts_of(ring)
    parts.delete(next(parts.keys("label:")))
    parts.expire(next(parts.keys("part:")), calls.UNCOMMITTED_SECONDS)
    assert (bucket_at(ring[1]).get("key") == TEXT, ttls(ring)) == (True, [None, None])


def test_a_write_that_finds_no_room_leaves_no_parts(ring):
    def commit(_):
        error = dynamokv.Overloaded()
        error.no_room = True
        raise error

    bucket = bucket_at(ring[0])
    with pytest.raises(dynamokv.Overloaded):
        bucket._run(bucket._large.write("key", A, None, commit, heads.NONE))
    assert ttls(ring) == []


def test_the_parts_of_a_write_that_an_outage_has_failed_go_when_it_ends(ring):
    """They stayed for ten minutes, and filled the members."""

    def commit(head):
        ring.partition([ring[0]], [ring[1], ring[2]])
        ring.advance(5)
        return atomic_calls.ask(scope_of(bucket), "key", None, Action.WRITE, head)

    bucket = bucket_at(ring[0])
    with pytest.raises(dynamokv.QuorumError):
        bucket._run(bucket._large.write("key", A, None, commit, heads.NONE))
    ring.advance(12)
    assert len(list(ring[1].atomic(heads.PARTS_BUCKET).keys("part:"))) == 3
    ring.heal()
    ring.advance(8)
    assert ttls(ring) == []


def test_the_parts_of_a_cancelled_write_go_at_once_and_late_ones_too(ring):
    bucket = bucket_at(ring[0])
    write = bucket._large.write("key", A, None, None, heads.NONE)
    parts = write.send(session_of(bucket).call(next(write)))  # The lease comes first.
    *early, late = (it._replace(budget_ms=1000) for it in calls_of(parts))
    session_of(bucket).call_all(early)
    write.close()
    ring.advance(0.2)
    assert ttls(ring) == []
    assert session_of(bucket).call(late).applied
    ring.advance(scope_of(ring[0]).budget_ms / 1000 + 1)
    assert ttls(ring) == []


def test_a_write_that_fails_after_its_head_keeps_its_parts(ring, monkeypatch):
    before(monkeypatch, "_write_label", kill)
    with pytest.raises(Killed):
        bucket_at(ring[0]).put("key", TEXT)
    ring.advance(scope_of(ring[0]).budget_ms / 1000 + 1)
    assert bucket_at(ring[1]).get("key") == TEXT


def test_an_add_of_a_key_that_exists_sends_no_parts(ring, monkeypatch):
    bucket_at(ring[0]).put("key", 1)
    before(monkeypatch, "_put_parts", kill)
    assert not bucket_at(ring[0]).add("key", A)


def test_a_value_over_the_limit_is_refused_without_a_copy(ring):
    kv, text = ring[0], "x" * (33 << 20)
    data, cache = text.encode(), DynamoKVCache(kv)
    cached = kv.cached(name="f")(lambda: value)
    tracemalloc.start()
    try:
        for value in (text, data, {"rows": [(text,)]}, [A] * 40):
            for put in (kv.put, bucket_at(kv).put, bucket_at(kv).add):
                with pytest.raises(dynamokv.ValueTooLarge):
                    put("key", value)
            assert cached() is value
        assert tracemalloc.get_traced_memory()[1] < len(data) / 4
        assert cache.set("key", "stale")
        assert not any([cache.set("key", data), cache.has("key"), cache.add("key", data)])
        for _ in range(2):
            assert cache.set_many({"key": data, "other": 1}) == ["other"]
        assert tracemalloc.get_traced_memory()[1] < len(data) * 1.9, "one pickle, as it grows"
    finally:
        tracemalloc.stop()


def test_decompression_stops_at_the_size_in_the_head(monkeypatch):
    head, _ = heads.split(bytes(1000), bytes(16), is_lasting=False)
    made = []
    monkeypatch.setattr(heads, "len", lambda it: made.append(len(it)) or len(it), raising=False)
    assert (head.joined([zlib.compress(bytes(1 << 20))]), made) == (None, [1001])
    assert heads.head_in(head._replace(size=heads.BYTES_MAX + 1).content(b"\xff")) is None


def test_the_golden_head_is_written_and_read(ring):
    golden = bytes.fromhex((ROOT / "tests/golden/large-head-v1.txt").read_text("ascii"))
    head, parts = heads.split(b"\x64page", bytes(range(16)), is_lasting=True)
    assert (head.content(heads.NONE), parts) == (golden, [b"\x64page"])
    bucket = bucket_at(ring[0])
    parts_of(ring).put("part:000102030405060708090a0b0c0d0e0f:0", b"\x64page")
    bucket._run(atomic_calls.ask(scope_of(bucket), "key", None, Action.WRITE, golden))
    assert bucket.get("key") == "page"


# --- cached functions -----------------------------------------------------------------------------


@dataclass
class Page:
    text: str


@pytest.mark.parametrize("method", ["invalidate", "invalidate_all"])
def test_a_large_result_is_computed_once_and_invalidated_with_its_parts(ring, method):
    results = [B, A]
    first, second = (kv.cached(name="f")(lambda: results.pop()) for kv in (ring[0], ring[1]))
    assert first() == second() == second() == A
    getattr(second, method)()
    assert (ttls(ring), first() == B) == ([], True)


def test_a_large_result_of_a_type_is_computed_again_if_a_part_is_missing(ring):
    pages = [Page(TEXT + "."), Page(TEXT)]
    page = ring[0].bucket("pages", type=Page).cached(name="f")(lambda: pages.pop())
    assert page() == page() == Page(TEXT)
    parts_of(ring).clear()
    assert page() == page() == Page(TEXT + ".")


def test_a_large_result_from_before_an_invalidation_is_not_stored(ring):
    other = ring[1].cached(name="f")(lambda: "fresh")
    assert ring[0].cached(name="f")(lambda: other.invalidate() or TEXT)() == TEXT
    assert (other(), ttls(ring)) == ("fresh", [])


def test_a_result_that_is_too_large_is_returned_and_logged(ring, caplog, monkeypatch):
    monkeypatch.setattr(heads, "BYTES_MAX", len(A) - 1)
    results = [1, A]
    f = ring[0].cached(name="f")(lambda: results.pop())
    assert (f() == A, f()) == (True, 1)
    assert "is not cached: the value has at least 1,100,000 bytes" in caplog.text


@pytest.mark.parametrize("evicts", [False, True])
def test_a_plain_read_of_a_large_entry_is_refused(ring, evicts):
    """It returned None, so a script that copied a cache stored None."""
    large, plain = bucket_at(ring[0]), ring[0].atomic("cache")
    (large.evicting if evicts else large).put("k", A, ttl=100)
    for read in (
        lambda: plain.get("k"),
        lambda: plain["k"],
        lambda: plain.read("k"),
        lambda: plain.batch_get(["k"]),
        lambda: dict(plain.items()),
        lambda: plain.update("k", repr),
        lambda: plain.pop("k"),
    ):
        with pytest.raises(dynamokv.DynamoKVError, match="export_to"):
            read()
    assert large.get("k") == A
    assert large.read("k").ttl == pytest.approx(100, abs=10)
    assert ("k" in plain, [*plain.keys()], plain.clear()) == (True, ["k"], 1)


@pytest.mark.parametrize("evict", [True, False])
def test_a_new_expiry_without_room_for_a_second_copy_evicts_the_entry_or_is_refused(evict):
    value = hashlib.shake_128(b"c").digest(5_000_000)
    with dynamokv.join(partitions=2, memory_bytes_max="32MiB") as kv:
        bucket = bucket_at(kv)
        (bucket.evicting if evict else bucket).put("k", value, ttl=60)
        kv.atomic("records").batch_put({f"{n}": value[:500_000] for n in range(48)})
        if evict:
            assert (bucket.expire("k", 600), bucket.get("k")) == (False, None)
        else:
            with pytest.raises(dynamokv.Overloaded, match="full"):
                bucket.expire("k", 600)
            assert (bucket.get("k") == value, bucket.read("k").ttl <= 60) == (True, True)
