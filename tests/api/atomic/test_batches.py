"""Batches, listings and mapping access of atomic buckets, blocking and asyncio."""

import asyncio

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.atomic import batches as atomic_batches
from dynamokv.api.atomic.pacing import within_rate
from dynamokv.api.plumbing.atomic_batch import ask_all
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.drivers import Wait
from dynamokv.api.transactions import queueing
from dynamokv.runtime.calls.pending import REJOINING, Calls
from dynamokv.testing import Ring
from dynamokv.wire.messages import AtomicBatchDone, Failed, FailedCode
from tests.api.simulated_stores import FACES, Face, face_of
from tests.support.dead_callers import BEFORE, abandon_transfer
from tests.support.handles import scope_of

MANY = 2 * limits.CALLS_AT_ONCE + 1


@pytest.fixture
def bucket(kv, key):
    """A bucket that no other test uses."""
    return kv.atomic(key)


@pytest.fixture(params=FACES)
def face(request):
    """An atomic bucket of each face of a simulated ring."""
    with Ring(3) as ring:
        yield Face(face_of(ring, request.param).store.atomic("stock"))


@pytest.mark.sampled
def test_every_face_has_batches_clear_and_conditional_deletes(face):
    versions = face.batch_put({"a": 1, b"b": [2], "c": None}, ttl=50)
    assert versions == {key: face.read(key).version for key in ("a", b"b", "c")}
    assert 49 < face.read("a").ttl <= 50
    found = face.batch_get(["c", "x", b"b", "a"], "none")
    assert [*found.items()] == [("c", None), ("x", "none"), (b"b", [2]), ("a", 1)]
    assert face.incr("a") == 2
    assert not face.delete("a", version=versions["a"])
    assert not face.delete("a", version=0)
    assert face.delete("a", version=face.read("a").version)
    assert face.batch_delete(["a", "b"]) == {"a": False, "b": True}
    assert (face.estimated_count(), face.clear(), face.clear()) == (1, 1, 0)
    assert face.batch_get([]) == {}


@pytest.mark.slow
@pytest.mark.sampled
def test_more_keys_than_are_sent_at_once_all_arrive(bucket):
    items = {f"{n}": n for n in range(MANY)}
    assert bucket.batch_put(items).ok
    assert bucket.batch_get(items) == dict(bucket.items()) == items
    assert all(bucket.batch_delete([*items][1:]).values())
    assert list(bucket.items()) == [("0", 0)]


@pytest.mark.slow
def test_later_writes_do_not_overtake_a_batch():
    async def write(bucket):
        batch = bucket.batch_put({f"{n}": "old" for n in range(MANY)})
        await asyncio.gather(batch, bucket.delete("0", timeout=9), bucket.put(f"{MANY - 1}", "new"))
        return await bucket.get("0"), await bucket.get(f"{MANY - 1}")

    with Ring(3) as ring:
        assert asyncio.run(write(ring.client().asynchronous.atomic())) == (None, "new")


@pytest.fixture(params=["plain", "indexed", "indexed by another"])
def in_parts(request, monkeypatch):
    """An asyncio bucket whose batches have parts of three keys."""
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 3)
    with Ring(1, partitions=4) as ring:
        client = ring.client()
        if request.param != "plain":
            creator = client if request.param == "indexed" else ring[0]
            creator.atomic("a").create_index(dynamokv.Index("by", field="by"))
        yield client.asynchronous.atomic("a")


def written_by(writer, keys="0123456789"):
    return {key: {"by": writer} for key in keys}


def test_later_writes_do_not_overtake_the_later_parts_of_a_batch(in_parts):
    async def write(bucket):
        await asyncio.gather(
            bucket.put("7", {"by": "earlier put"}),
            bucket.batch_put(written_by("first")),
            bucket.put("9", {"by": "put"}),
            bucket.delete("8"),
            bucket.batch_put(written_by("second", "65430")),
            bucket.batch_delete(["0", "4"]),
        )
        return {key: value async for key, value in bucket.items()}

    expected = written_by("first", "127") | written_by("second", "356") | written_by("put", "9")
    assert asyncio.run(write(in_parts)) == expected
    assert not in_parts._scope.pending.latest


def test_a_write_waits_for_a_slow_batch_also_after_another_has_given_up(node, key, monkeypatch):
    def slow(*arguments, **options):
        yield Gate()
        return (yield from ask_all(*arguments, **options))

    class Gate(Wait):
        is_open = asyncio.Event()

        async def wait_async(self):
            await self.is_open.wait()

    async def write(bucket):
        batch = asyncio.ensure_future(bucket.batch_put(written_by("batch")))
        await asyncio.sleep(0)
        for _ in range(2):
            with pytest.raises(dynamokv.Overloaded):
                await bucket.put("9", {"by": "hasty"}, timeout=0.02)
        Gate.is_open.set()
        await asyncio.gather(batch, bucket.put("9", {"by": "put"}))
        return await bucket.get("9")

    monkeypatch.setattr(atomic_batches, "ask_all", slow)
    monkeypatch.setattr(queueing, "TURN_SECONDS_MAX", 0.001)
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 3)
    assert asyncio.run(write(node.atomic(key).asyncio)) == {"by": "put"}


def test_a_cancelled_batch_frees_the_keys_of_its_later_parts(in_parts):
    async def write(bucket):
        batch = asyncio.ensure_future(bucket.batch_put(written_by("batch")))
        put = asyncio.ensure_future(bucket.put("9", {"by": "put"}))
        await asyncio.sleep(0)
        batch.cancel()
        await put
        return await bucket.get("9")

    assert asyncio.run(write(in_parts)) == {"by": "put"}


def test_large_values_are_sent_in_parts(node, key, monkeypatch):
    """A hundred of them at once ended in ``Indeterminate``: no answer in time."""
    parts = []

    def noted(ask, scope, calls, *options, **more):
        parts.append(len(calls))
        return ask_all(ask, scope, calls, *options, **more)

    monkeypatch.setattr(atomic_batches, "ask_all", noted)
    items = {f"{n}": [bytes([n]) * 1_000_000] for n in range(9)}
    node.atomic(key).batch_put(items).raise_for_errors()
    assert parts == [5, 4]
    assert node.atomic(key).batch_get(items) == items


@pytest.mark.slow
def test_a_read_of_large_values_takes_several_answers(monkeypatch):
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 3000)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 10_000)
    items = {f"{n}": bytes([n]) * 1000 for n in range(60)}
    with Ring(3, partitions=4, read_lease=0) as ring:
        ring[0].atomic().batch_put(items)
        for reader in (ring[1], ring.client()):
            assert [*reader.atomic().batch_get(items).items()] == [*items.items()]


@pytest.mark.slow
def test_a_batch_takes_a_request_for_each_group_of_keys(monkeypatch):
    """1,000 keys took about 70 rounds of Paxos."""
    items, sizes, submit = {f"{n}": n for n in range(1000)}, [], Calls.submit

    def noted(calls, request, waiter, *, has_turn=False):
        sizes.extend([len(request.names)] * has_turn)
        return submit(calls, request, waiter, has_turn=has_turn)

    with Ring(3, partitions=8) as ring:
        bucket = ring.client().atomic()
        monkeypatch.setattr(Calls, "submit", noted)
        bucket.batch_put(items)
        assert len(sizes) < 50  # with the Prepare of each partition
        for call in (bucket.batch_put, bucket.batch_get, bucket.batch_delete):
            sizes.clear()
            call(items)
            assert (len(sizes), sum(sizes)) == (3, 1000)


@pytest.mark.slow
def test_a_batch_waits_for_the_keys_that_a_transaction_holds():
    with Ring(3) as ring:
        bank = ring[0].atomic("bank")
        bank.batch_put(BEFORE)
        abandon_transfer(ring[0], bank, committed=True)
        assert bank.batch_delete(["ada", "bob", "eve", "x"]) == {
            "ada": True,
            "bob": False,
            "eve": True,
            "x": False,
        }


def test_a_wrong_key_or_value_fails_alone(bucket):
    written = bucket.batch_put(
        [("first", 1), ("", 2), ("odd", object()), ("last", 3)], partial=True
    )
    assert {key: type(error) for key, error in written.errors.items()} == {
        "": dynamokv.InvalidKey,
        "odd": dynamokv.SerializationError,
    }
    assert [*written] == ["first", "last"]
    assert dict(bucket.items()) == {"first": 1, "last": 3}


def test_wrong_arguments_are_refused(bucket):
    for call in (
        lambda: bucket.batch_get("key"),
        lambda: bucket.batch_delete(5),
        lambda: bucket.batch_put(["key"]),
        lambda: bucket.batch_put({"key": 1}, ttl=0),
        lambda: bucket.batch_get(["key"], timeout=-1),
        lambda: bucket.delete("key", version="1"),
        lambda: 5 in bucket,
    ):
        with pytest.raises(dynamokv.UsageError):
            call()


@pytest.mark.slow
def test_without_a_majority_each_key_has_its_error():
    with Ring(3) as ring:
        bucket = ring[0].atomic()
        ring.crash("n2")
        ring.crash("n3")
        for result in (
            bucket.batch_put({"a": 1, "b": 2}, partial=True),
            bucket.batch_get(["a", "b"], partial=True),
        ):
            assert (result, [*result.errors]) == ({}, ["a", "b"])
            assert all(isinstance(it, dynamokv.QuorumError) for it in result.errors.values())
        with pytest.raises(dynamokv.QuorumError):
            bucket.clear()


def test_keys_that_were_not_sent_within_the_timeout_are_not_written(monkeypatch):
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 1)
    with Ring(3) as ring:
        bucket = ring[0].atomic()
        errors = bucket.batch_put(
            {f"{n}": n for n in range(200)}, timeout=0.01, partial=True
        ).errors
        assert isinstance(errors["199"], dynamokv.Overloaded)
        assert ("0" in bucket, "199" in bucket) == (True, False)


def test_clear_deletes_the_keys_of_its_bucket_only(kv, key, bucket):
    others = [kv.atomic(f"{key}0"), kv.atomic(), kv.bucket(key)]
    for other in others:
        other.put("0", "stays")
    bucket.batch_put({f"{n}": n for n in range(MANY)} | {b"\xff": 1})
    assert bucket.clear() == MANY + 1
    assert list(bucket) == []
    assert [it.get("0") for it in others] == ["stays"] * 3


def test_the_blocking_bucket_is_a_mapping(bucket, monkeypatch):
    """``in`` listed the whole bucket, and did not find a key given as bytes."""
    monkeypatch.setattr(dynamokv.AtomicBucket, "keys", None)
    bucket["lamp"] = None
    assert (b"lamp" in bucket, "lamp" in bucket, "desk" in bucket) == (True, True, False)
    assert bucket["lamp"] is None
    del bucket["lamp"]
    assert "lamp" not in bucket
    with pytest.raises(KeyError):
        bucket["lamp"]
    with pytest.raises(KeyError):
        del bucket["lamp"]


def test_asyncio_items_leave_out_what_has_expired():
    async def items(bucket):
        return [item async for item in bucket.items("a")]

    with Ring(3) as ring:
        ring[0].atomic().batch_put({"a1": 1, "b": 2})
        ring[0].atomic().put("a2", 3, ttl=1)
        ring.advance(2)
        assert asyncio.run(items(ring[1].asynchronous.atomic())) == [("a1", 1)]


@pytest.mark.slow
def test_buckets_lists_buckets_and_no_atomic_keys():
    """Each atomic key and each lock was shown as a bucket."""
    with Ring(1, partitions=2) as ring:
        kv = ring[0]
        for name in ("carts", "x" * limits.BUCKET_NAME_BYTES_MAX):
            kv.bucket(name).put("ada", 1)
        for name in ("", "carts", "stock", "emptied", "dynamokv.locks"):
            kv.atomic(name).batch_put({"a": 1, "b": 2})
        kv.atomic("many").batch_put({f"{n}": n for n in range(1200)})
        kv.atomic("emptied").clear()
        assert kv.buckets() == ["carts", "x" * limits.BUCKET_NAME_BYTES_MAX]
        assert kv.buckets(atomic=True) == ["carts", "many", "stock"]


def test_calls_of_different_lengths_run_together():
    def count(rounds):
        for turn in range(rounds):
            assert (yield (rounds, turn)) == f"{rounds} {turn}"
        return rounds

    asked = []

    def run(call):
        try:
            requests = next(call)
            while True:
                asked.append(requests)
                requests = call.send([f"{rounds} {turn}" for rounds, turn in requests])
        except StopIteration as done:
            return done.value

    assert run(together([count(n) for n in (2, 0, 3, 1)])) == [2, 0, 3, 1]
    assert asked == [[(2, 0), (3, 0), (1, 0)], [(2, 1), (3, 1)], [(3, 2)]]


def test_each_key_gets_the_error_of_a_member_that_is_joining_again(bucket):
    """The refusal of the whole batch raised ``AttributeError``."""
    call = atomic_batches.batch_put(scope_of(bucket), {"a": 1, "b": 2}, None, None)
    next(call)
    with pytest.raises(StopIteration) as ended:
        call.send(REJOINING)
    errors = ended.value.value.errors
    assert {key: type(it) for key, it in errors.items()} == dict.fromkeys(
        "ab", dynamokv.Unavailable
    )


def test_a_batch_that_has_waited_for_a_rate_limit_may_meet_a_member_that_is_joining_again(bucket):
    """The refusal of the repeated batch raised ``AttributeError``, which no caller retries."""
    limited = Failed.because(0, FailedCode.RATE_LIMITED, "over the limit")
    batch = atomic_batches.batch_put(scope_of(bucket), {"a": 1, "b": 2}, None, None)
    call = within_rate(batch, wait=lambda seconds, reason: [])
    first = next(call)
    assert call.send(AtomicBatchDone(0, [limited, limited])).names == first.names
    with pytest.raises(StopIteration) as ended:
        call.send(REJOINING)
    errors = ended.value.value.errors
    assert {key: type(it) for key, it in errors.items()} == dict.fromkeys(
        "ab", dynamokv.Unavailable
    )
