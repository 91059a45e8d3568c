"""Secondary indexes."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

import pytest

from dynamokv import Index, UniqueViolation, UsageError, sort_key
from tests.api.indexes.test_indexed_writes import Operator
from tests.support.indexed import indexed

INDEXES = [
    Index("email", lambda user: user.get("email"), unique=True),
    Index("city", lambda user: (user["city"], user.get("age"))),
]


@pytest.fixture
def users(store, key):
    return indexed(store, key, INDEXES)


def user(email=None, city="Rome", age=30):
    return {"email": email, "city": city, "age": age}


def found(bucket, *query, **options):
    return [it.key for it in bucket.query(*query, **options)]


def is_exact(bucket):
    return all(bucket.check_index(it.name)[1:] == (0, 0, []) for it in INDEXES)


def test_each_write_keeps_the_entries(users):
    version = users.put("ada", user("a@x"))
    assert version == users.read("ada").version
    assert users.compare_and_set("ada", user("b@x"), version)
    assert not users.add("ada", user("c@x"))
    users.update("ada", lambda it: it | {"city": "Oslo"})
    users.ordered("guests").batch_put({"bob": user(), "eve": user(age=None)}).raise_for_errors()
    assert [found(users, "email", it) for it in ("a@x", "b@x", "c@x")] == [[], ["ada"], []]
    [bob] = users.query("city", "Rome")
    assert (bob.partition_key, bob.key, bob.value) == ("guests", "bob", user())
    assert is_exact(users)
    assert users.pop("ada")
    assert users.clear() == 2
    assert is_exact(users)


def test_a_query_has_ranges_and_pages(users):
    ages = {"a": 9, "b": 10, "c": 10, "d": 10.5, "e": 100}
    users.batch_put({name: user(age=age) for name, age in ages.items()}).raise_for_errors()
    assert found(users, "city", "Rome", start=10, stop=100) == [*"bcd"]
    for reverse in False, True:
        pages, cursor = [], None
        while page := [*users.query("city", "Rome", after=cursor, limit=2, reverse=reverse)]:
            pages, cursor = [*pages, "".join(it.key for it in page)], page[-1].cursor
        assert pages == (["ed", "cb", "a"] if reverse else ["ab", "cd", "e"])


def test_a_prefix_is_text_or_parts(node, key):
    bucket = indexed(node, key, [Index("all", lambda it: (0, tuple(it)))])
    bucket.batch_put({"a": ["x", 1], "b": ["xy", 0], "c" * 1024: ["z", 0]}).raise_for_errors()
    assert found(bucket, "all", 0, prefix="x") == ["a", "b"]
    assert found(bucket, "all", 0, prefix=("x",)) == ["a"]
    assert found(bucket, "all", 0, prefix="z") == ["c" * 1024]


def test_a_unique_index_admits_one_item(store, users):
    result = users.batch_put({name: user("a@x") for name in "abcd"}, partial=True)
    [winner] = result
    assert {(type(it), it.key) for it in result.errors.values()} == {(UniqueViolation, winner)}

    def hand_over(tx):
        with suppress(UniqueViolation):
            tx[users]["early"] = user("a@x")
        del tx[users][winner]
        tx[users]["heir"] = user("a@x")

    store.transact(hand_over)
    assert [*users] == found(users, "email", "a@x") == ["heir"]
    assert is_exact(users)


def test_entries_expire_with_their_item(simulated, key):
    users, entries = (
        indexed(simulated[0], key, INDEXES),
        simulated[0].atomic("dynamokv.indexes"),
    )
    before = entries.estimated_count()
    users.put("short", user("s@x"), ttl=1)
    users.update("short", lambda it: it | {"age": 31})
    users.put("kept", user("k@x"), ttl=1)
    users.expire("kept")
    simulated.advance(1.1)
    assert found(users, "city", "Rome") == ["kept"]
    assert is_exact(users)
    simulated.advance(5)
    assert entries.estimated_count() - before == 2
    assert found(users, "city", "Rome") == ["kept"]


def test_damaged_entries_mislead_no_query_and_are_repaired(store, users, key):
    users.batch_put({"ada": user("a@x", "Oslo"), "bob": user("b@x")})
    entries = store.atomic("dynamokv.indexes")
    entries.ordered(sort_key(key, "city", "Oslo")).clear()
    entries.ordered(sort_key(key, "city", "Rome"))[f"{sort_key(30)} {b'ada'.hex()}"] = b"ada"
    entries.ordered(sort_key(key, "email", "e@x"))[" "] = b"ada"
    assert found(users, "city", "Rome", limit=1) == ["bob"]
    assert users.check_index("city") == users.check_index("city", repair=True) == (2, 1, 1, [])
    users["eve"] = user("e@x")  # the stale entry blocks nobody
    assert is_exact(users)


def test_a_value_that_the_function_cannot_take_is_refused(users):
    with pytest.raises(UsageError, match=r"index 'city' fails for the key 'ada'.*KeyError"):
        users["ada"] = {}
    assert "ada" not in users


@dataclass
class Order:
    status: str


def test_a_typed_bucket_with_asyncio(kv, key):
    async def use(orders):
        await asyncio.gather(orders.put("1", Order("open")), orders.put("2", Order("paid")))
        return [it.value async for it in orders.query("status", "open")]

    orders = indexed(kv, key, [Index("status", lambda it: it.status)], type=Order)
    assert asyncio.run(use(orders.asyncio)) == [Order("open")]


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda kv: Index("email", "email"), "a function"),
        (lambda kv: kv.atomic("b", indexes=INDEXES[0]), "a list"),
        (lambda kv: kv.atomic("b", indexes={"email": str}), "a list"),
        (lambda kv: kv.atomic("b", indexes=INDEXES * 2), "rename"),
        (lambda kv: kv.atomic("b", indexes=INDEXES, evict=True), "evict"),
        (lambda kv: kv.atomic("b", indexes=INDEXES).ordered("p").query("city", 1), "all partition"),
        (lambda kv: kv.atomic("b")["ada", 7], r"ordered\(partition_key\)"),
        (lambda kv: [*kv.atomic("b").query("email", "a@x")], "create_index"),
        (lambda kv: kv.atomic("b", indexes=INDEXES).query(INDEXES[0], "a@x"), "the name of"),
        (lambda kv: kv.transact(lambda tx: tx[kv.atomic("b")].query("i", 1)), "without tx"),
        (lambda kv: kv.atomic("b", indexes=INDEXES).query("city", "Rome", after="ab"), "cursor"),
        (lambda kv: indexed(kv, "tuples", [Index("i", tuple)]).put("k", [1, 2, 3]), "a tuple"),
    ],
)
def test_mistakes_name_their_cure(node, call, text):
    with pytest.raises(UsageError, match=text):
        call(node)


@pytest.mark.asyncio
async def test_concurrent_writes_of_an_item_keep_their_order(store, key):
    """They all competed for the item, so any of them came last, and most of 200 timed out."""
    ages = []
    index = Index("age", lambda age: ages.append(age) or age)
    bucket = store.asyncio.atomic(key, indexes=[index])
    await bucket.create_index(index)
    await asyncio.gather(
        *(bucket.put("a", n) if n % 3 else bucket.batch_put({"a": n, "b": n}) for n in range(8))
    )
    assert len(ages) <= 2 * 11, "each of the writes looks at its old and its new value once"
    assert dict(await bucket.batch_get(["a", "b"])) == {"a": 7, "b": 6}


@pytest.mark.asyncio
async def test_only_the_default_timeout_begins_again_in_the_queue_of_an_item(
    simulated, key, monkeypatch
):
    monkeypatch.setattr("dynamokv.limits.TRANSACTIONS_AT_ONCE", 1)  # no commit is shared
    kv = simulated.client(request_timeout=0.3).asyncio
    bucket = kv.atomic(key, indexes=[index := Index("number", int)])
    await bucket.create_index(index)
    puts = [bucket.put("k", n) for n in range(40)] + [bucket.put("k", 40, timeout=0.3)]
    *versions, late = await asyncio.gather(*puts, return_exceptions=True)
    assert "behind this process's other writes" in str(late)
    assert {*map(type, versions)} == {int}


@pytest.mark.parametrize("count", [2, 60])
def test_a_check_foresees_the_duplicates_of_a_new_unique_index(simulated, key, count):
    plain, users = simulated[0].atomic(key), simulated[0].atomic(key, indexes=INDEXES)
    plain.batch_put({str(n): user("a@x") for n in range(count)}).raise_for_errors()
    Operator(simulated, key).create(INDEXES[0], is_ready=False)
    for repair in False, True:
        report = users.check_index("email", repair=repair)
        assert (report.missing, len({*report.duplicates})) == (1, count - 1)


@pytest.mark.parametrize("method", ["query", "check_index"])
def test_an_ordinary_bucket_says_where_indexes_are(node, method):
    with pytest.raises(AttributeError, match=r"kv\.atomic\(name\)\.create_index"):
        getattr(node.bucket("b"), method)


def test_an_ordinary_bucket_refuses_indexes_with_the_cure(node):
    with pytest.raises(UsageError, match=r"kv\.atomic\(name\)\.create_index"):
        node.bucket("b", indexes=INDEXES)


def test_a_transaction_swaps_unique_values_by_way_of_none(store, users):
    def assign(tx, *emails):
        for name, email in emails:
            tx[users][name] = user(email)

    store.transact(assign, ("ada", "a@x"), ("bob", "b@x"))
    with pytest.raises(UniqueViolation):
        store.transact(assign, ("ada", "b@x"), ("bob", "a@x"))
    store.transact(assign, ("bob", None), ("ada", "b@x"), ("bob", "a@x"))
    assert [found(users, "email", it) for it in ("a@x", "b@x")] == [["bob"], ["ada"]]
