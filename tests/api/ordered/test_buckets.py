"""Ordered buckets, beside a sorted dictionary and beside the other keys of their bucket."""

import asyncio
from dataclasses import dataclass
from random import Random

import pytest

import dynamokv
from dynamokv import Consistency, InvalidKey, KeyTooLarge, UsageError, limits, sort_key
from dynamokv.api.batches import batches
from dynamokv.api.listings import listing
from dynamokv.records.key_kinds import COUNTERS, SEPARATOR, item_key
from dynamokv.testing import Ring
from tests.api.shared_workers import sharing


@dataclass
class Order:
    cents: int


@pytest.fixture(scope="module")
def ring():
    with Ring(4, partitions=8) as ring:
        yield ring


@pytest.fixture(scope="module")
def client(ring):
    return ring.client()


@pytest.fixture
def bucket(client, request):
    return client.bucket(request.node.name[-60:])


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.slow) for n in (1, 2, 3))])
def test_ranges_agree_with_a_sorted_dictionary(ring, client, seed):
    random = Random(seed)

    def key():
        return bytes(random.choices(b"\0ab\xff", k=random.randint(1, 3)))

    model, parent = {key(): number for number in range(70)}, client.bucket(f"model {seed}")
    for neighbour in (b"o", b"p\0", b"p" + SEPARATOR[:-1]):
        parent.ordered(neighbour).put("a", "of another partition key")
    parent.ordered("p").batch_put(model, consistency="ALL")
    deleted = random.sample(sorted(model), 12)
    parent.ordered("p").batch_delete(deleted, consistency="ALL")
    listed = 0
    for _ in range(60):
        start, stop = [random.choice((None, it)) for it in sorted((key(), key()))]
        after, prefix = random.choice((None, key())), random.choice((b"", b"", key()[:2]))
        limit, reverse = random.choice((None, None, 0, 1, 5)), random.random() < 0.5
        expected = [
            (it, model[it])
            for it in sorted(model.keys() - deleted, reverse=reverse)
            if it.startswith(prefix) and (start or b"") <= it and (not stop or it < stop)
            if not after or (it < after if reverse else it > after)
        ][:limit]
        items = random.choice([*ring, client]).bucket(f"model {seed}").ordered("p")
        wanted = {"start": start, "stop": stop, "after": after, "limit": limit, "reverse": reverse}
        level = random.choice([*Consistency])
        assert [*items.items(prefix, consistency=level, **wanted)] == expected
        assert [*items.keys(prefix, **wanted)] == [it for it, _ in expected]
        listed += len(expected)
    assert listed > 100


@pytest.mark.slow
@pytest.mark.parametrize("reverse", [False, True])
def test_a_stale_owner_neither_hides_items_nor_brings_any_back(reverse):
    with Ring(3, partitions=8, hint_bytes=0, hint_bytes_per_target=0) as ring:
        items, keys = ring[0].ordered("p"), [sort_key(number) for number in range(60)]
        keys.sort(reverse=reverse)
        items.batch_put(dict.fromkeys(keys[::2], 0), consistency="ALL")
        ring.partition([2])
        items.batch_delete(keys[:40])
        items.batch_put(dict.fromkeys(keys[41::2], 0))
        stale = ring[2].ordered("p")
        assert [*stale.keys(reverse=reverse, limit=1, consistency="ANY")] == keys[:1]
        with pytest.raises(dynamokv.Unavailable):
            next(stale.keys(consistency="SLOPPY_QUORUM"))
        ring.partition([0])
        assert [*dict(stale.items(reverse=reverse, limit=5))] == keys[40:45]
        assert [*stale.keys(reverse=reverse)] == keys[40:]


def test_the_first_item_behind_deleted_and_expired_ones_is_found(ring, bucket, monkeypatch):
    queue = bucket.ordered("jobs")
    queue.batch_put({sort_key(number): 0 for number in range(20)}, ttl=0.05)
    queue.batch_delete(sort_key(number) for number in range(20, 40))
    queue[sort_key(40)] = "next"
    ring.advance(0.06)
    monkeypatch.setattr(limits, "RANGE_ROWS_MAX", 7)
    assert [*queue.items(limit=1)] == [(sort_key(40), "next")]
    assert (queue.estimated_count(), queue.clear(), [*queue]) == (1, 1, [])


def test_it_has_the_options_and_calls_of_its_parent(client):
    orders = client.bucket("typed", type=Order, ttl=60, resolver="keep_all").ordered("ada")
    assert repr(orders) == "<OrderedBucket 'ada' in 'typed', resolver=keep_all>"
    with orders.watch("a") as watch:
        assert not watch.get().exists
        orders["a"] = Order(1)
        assert watch.get().value == Order(1)
    orders.update("a", lambda order: Order(order.cents + 1), resolver="latest")
    assert [*orders.items()] == [("a", Order(2))]
    assert 59 < orders.read("a").ttl <= 60
    orders.put("a", Order(3), context=dynamokv.REPLACE_NOTHING)
    assert [*reversed(orders)] == ["a"]
    with pytest.raises(dynamokv.SiblingsError) as caught:
        next(orders.items())
    assert caught.value.key == "a"


def test_items_are_apart_from_the_ordinary_keys(bucket):
    bucket.batch_put({"ada": 0, "bob": 0, b"\xffada": 0})
    for customer in ("ada", "adam", "bob"):
        bucket.ordered(customer).batch_put({"1": 1, "2": 2})
    assert dict(bucket.items()) == {"ada": 0, "bob": 0, b"\xffada": 0}
    assert sorted(bucket.partition_keys()) == ["ada", "adam", "bob"]
    assert [*bucket.partition_keys(b"b")] == [b"bob"]
    assert bucket.estimated_count() == 9
    assert bucket.ordered("adam").clear("1") == 1
    assert (bucket.clear(), bucket.estimated_count()) == (8, 0)


@pytest.mark.slow
def test_a_wide_partition_key_is_counted_once(bucket, monkeypatch):
    monkeypatch.setattr(listing, "COUNTED", 100)
    for customer in "abc":
        bucket.ordered(customer).batch_put({str(number): 0 for number in range(2500)})
    bucket[b"\xffz"] = 0
    assert bucket.estimated_count() == 7501
    assert (sorted(bucket.partition_keys()), [*bucket]) == (["a", "b", "c"], [b"\xffz"])


def test_no_key_reaches_the_items_of_another_partition_key(bucket):
    bucket.ordered("ada")["secret"] = 1
    for forged in (item_key(b"ada", b"secret"), COUNTERS + b"views"):
        for call in (bucket.get, bucket.delete, bucket.keys, bucket.clear, bucket.watch):
            with pytest.raises(InvalidKey, match=SEPARATOR.hex()):
                call(forged)
    for call in (bucket.ordered, bucket.ordered("ad").get):
        with pytest.raises(InvalidKey, match=SEPARATOR.hex()):
            call(b"ada" + SEPARATOR + b"secret")
    for prefix in (b"\xff", b"\xffada", b"ada" + SEPARATOR[:3], b"ada" + SEPARATOR):
        assert ([*bucket.keys(prefix)], bucket.clear(prefix)) == ([], 0)
    assert bucket.ordered("ada")["secret"] == 1


def test_both_keys_share_one_limit(bucket):
    items = bucket.ordered("p" * 1000)
    items["s" * 16] = 1
    assert ([*items], [*items.keys(after="s" * 16)]) == (["s" * 16], [])
    with pytest.raises(KeyTooLarge, match="16"):
        items.get("s" * 17)
    with pytest.raises(KeyTooLarge, match="1,016"):
        bucket.ordered("p" * 1016)
    with pytest.raises(InvalidKey, match="partition key"):
        bucket.ordered(42)


@pytest.mark.parametrize(
    ("call", "cure"),
    [
        (lambda it: it.keys(limit=-1), "limit"),
        (lambda it: it.keys(limit="20"), "limit"),
        (lambda it: it.keys(limit=True), "limit"),
        (lambda it: it.keys(reverse="false"), "reverse"),
        (lambda it: it.items(start="z", stop="a", reverse=True), "lower bound"),
        (lambda it: it.items(stop=""), "None"),
        (lambda it: it.items(start=5), "sort_key"),
        (lambda it: it.items(after=("key", "value")), "after"),
        (lambda it: it.items(consistency="most"), "consistency"),
        (lambda it: it.put(5, "value"), "sort_key"),
        (lambda it: it.clear(None), "prefix"),
        (lambda it: it.ordered("again"), "ordered already"),
        (lambda it: it.atomic(), "from the store"),
        (lambda it: it.counters("views"), "from the store"),
        (lambda it: it.partition_keys(), "parent"),
    ],
)
def test_a_wrong_argument_is_refused_at_once(client, call, cure):
    with pytest.raises(UsageError, match=cure):
        call(client.ordered("p"))


def test_a_guess_gets_a_pointer(bucket):
    with pytest.raises(TypeError, match=r"'reverse'.*\.ordered\("):
        bucket.keys(reverse=True)
    for name, pointer in (("incr", "counters"), ("scan", "ordered"), ("delete_prefix", "clear")):
        assert name not in dir(bucket)
        with pytest.raises(AttributeError, match=pointer):
            getattr(bucket, name)


def test_each_kind_of_bucket_clears_a_prefix(client):
    atomic, sets = client.atomic("parts"), client.sets("parts")
    for key in ("a1", "a2", "b"):
        atomic.put(key, 1)
        sets.add(key, 1)
    for kind in (atomic, sets):
        assert kind.clear("a*") == 0
        with pytest.raises(InvalidKey):
            kind.clear(None)
        assert (kind.clear("a"), [*kind.keys()]) == (2, ["b"])


def test_a_simulated_ring_names_the_owners_of_a_partition_key(ring, client):
    for key in "abcdef":
        confirmed = client.ordered(key).put("item", 1, consistency="ALL").replicas
        assert {it.node_id for it in ring.owners(key, kind="ordered")} == {*confirmed}


@pytest.mark.slow
@pytest.mark.parametrize(
    "engine", ["memory", "lsm", "rocksdb", "examples.sqlite_engine:SQLiteEngine"]
)
def test_real_clients_page_on_each_engine(tmp_path, engine):
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
    keys = [sort_key(number) for number in range(300)]

    async def first_use(address):
        async with dynamokv.DistributedKVStore(nodes=[address]) as client:
            items = client.bucket("b", max_stale=1).ordered("p")
            await items.batch_put(dict.fromkeys(keys, 1))
            assert await items.get(keys[0]) == 1
            assert [key async for key in items] == keys

    folder = None if engine == "memory" else tmp_path
    with dynamokv.join(data_dir=folder, engine=engine) as kv:
        asyncio.run(first_use(kv.address))
        with dynamokv.connect([kv.address]) as client:
            page = client.bucket("b").ordered("p").keys(reverse=True, limit=3, after=keys[100])
            assert [*page] == keys[99:96:-1]


@pytest.mark.slow
def test_a_worker_writes_and_lists_items(tmp_path):
    with sharing(2, data_dir=str(tmp_path)) as workers:
        worker = next(it for it in workers if not it.ask("runs()"))
        assert worker.ask("len(kv.ordered('p').batch_put({'b': 2, 'a': 1}))") == 2
        assert worker.ask("[*kv.ordered('p').items(reverse=True)]") == [["b", 2], ["a", 1]]


def test_an_unreadable_item_beyond_the_limit_does_not_fail_a_page(client):
    """After a listed key that was deleted, the next page is larger, and raised for all its keys."""
    plain, typed = (client.bucket("beyond", type=it).ordered("p") for it in (None, int))
    context = plain.read("a").context
    plain.batch_put({"a": 1, "b": 2, "c": "no int"}, consistency="ALL")
    plain.delete("a", context=context)
    assert list(typed.items(limit=1)) == [("b", 2)]
    with pytest.raises(dynamokv.InvalidValue):
        list(typed.items(limit=2))


def test_bounds_are_compared_as_text_whatever_the_keys_look_like(bucket):
    """``start="r"`` raised, because the word that it selects looks like a ``sort_key``."""
    words, texts = bucket.ordered("words"), bucket.ordered("texts")
    words["go"] = words["stop!"] = texts[sort_key("tea")] = texts["about"] = 1
    assert [[*words.keys(start=it)] for it in "arz"] == [["go", "stop!"], ["stop!"], []]
    assert [*texts.keys(sort_key("te")[:-1], stop=sort_key("tea") + "~")] == ["stea!"]
    assert [*texts.keys(after="about")] == ["stea!"]


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_through_is_an_included_end(client, kind):
    words, days = map(getattr(client, kind)("through").ordered, ("words", "days"))
    words.batch_put(dict.fromkeys(["a", "b", "b\0", "ba"], 0)).raise_for_errors()
    days.batch_put({sort_key(it, "id"): it for it in (9, 10, 10.5, 100)}).raise_for_errors()
    assert [*words.keys(through="b", reverse=True)] == ["b", "a"]
    assert [*words.keys(start="b", through="b")] == ["b"]
    assert [day for _, day in days.items(through=sort_key(10))] == [9, 10]
    for bounds in {"stop": "b"}, {"start": "b\0"}, {"through": ""}:
        with pytest.raises(UsageError, match="through"):
            words.keys(**{"through": "b"} | bounds)


def test_a_page_under_a_read_lease_takes_one_step(monkeypatch):
    items = [(f"{number:02}", {"n": number}) for number in range(30)]
    with Ring(3, read_lease=1) as ring:
        bucket = ring[0].ordered("p")
        bucket.batch_put(items)
        bucket.put("29", {"n": 29}, ttl=3600)
        for _ in range(100):  # reads make a member ask for leases
            assert [*bucket.items()] == items
            ring.advance(0.05)
        monkeypatch.setattr(batches, "_read", None)
        monkeypatch.setattr(batches, "SEAL_BYTES", None)  # nor does the read table serve it
        assert [*bucket.items(start="05", limit=25)] == items[5:]
        assert [*bucket.items(reverse=True, limit=2)] == items[:27:-1]
