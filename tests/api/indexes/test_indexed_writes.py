"""Every write keeps the stored indexes of its bucket, in a handle that has declared nothing."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

import pytest

from dynamokv import REPLACE_NOTHING, Index, SiblingsError, UniqueViolation, UsageError, limits
from dynamokv.api.atomic import bucket_catalog, calls, fences
from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.indexes.index_upkeep import REFRESH_SECONDS
from dynamokv.api.indexes.indexed_writes import IndexedWrite
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.atomic_request import RetryToken, ask
from dynamokv.api.plumbing.drivers import run
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.transactions.request_receipts import RequestReceipt
from tests.support.handles import scope_of, session_of
from tests.support.indexed import put_as_declared

EMAIL = Index("email", field="email", unique=True)
TAG = Index("tag", each="tags")
NUMBER = Index("number", lambda it: it)


class Operator:
    """Makes the single steps of creating and dropping indexes, in another process."""

    def __init__(self, ring, name):
        self._session, self._scope = session_of(ring[1]), scope_of(ring[1].atomic(name))

    def change(self, step):
        return run(self._session, bucket_catalog.change(self._scope, step))

    def fence(self, version, change=fences.raise_fence):
        run(self._session, change(self._scope, version))

    def create(self, *indexes, is_ready=True):
        for index in indexes:
            self.fence(self.change(lambda it, index=index: it.with_index(index)).version)
            if is_ready:
                self.finish(index.name)

    def finish(self, name):
        self.change(lambda it: it.with_ready(it.named(name)))

    def drop(self, name, lifts=True):
        self.fence(version := self.change(lambda it: it.with_dropping(name)).version)
        if not self.change(lambda it: it.with_dropped(it.named(name))).stored and lifts:
            self.fence(version, fences.lift_fence)

    def entries(self, name):
        pages = Pages(*place_of_entries(self._scope, name), of_items=True)
        while not pages.over:
            run(self._session, pages.names(self._session))
        return pages.shown


@pytest.fixture
def operator(simulated, key):
    return Operator(simulated, key)


@pytest.fixture
def users(store, key):
    return store.atomic(key)


def found(bucket, *query):
    return [it.key for it in bucket.query(*query)]


WRITES = {
    "put": lambda kv, it: it.put("ada", {"tags": [2]}),
    "cas": lambda kv, it: it.compare_and_set("ada", {"tags": [2]}, it.read("ada").version),
    "update": lambda kv, it: it.update("ada", lambda _: {"tags": [2]}),
    "batch": lambda kv, it: it.batch_put({"ada": {"tags": [2]}}).raise_for_errors(),
    "delete": lambda kv, it: it.delete("ada") and it.add("ada", {"tags": [2]}),
    "clear": lambda kv, it: it.clear() and it.ordered("p").put("ada", {"tags": [2]}),
    "transact": lambda kv, it: kv.transact(lambda tx: tx[it].put("ada", {"tags": [2]})),
    "by name": lambda kv, it: it._run(
        calls.write(HeldKeys(ask, scope_of(it), 0).scope, scope_of(it).name("ada"), {"tags": [2]})
    ),
    "asyncio": lambda kv, it: asyncio.run(it.asyncio.put("ada", {"tags": [2]})),
}


@pytest.mark.sampled
@pytest.mark.parametrize("write", WRITES)
def test_the_first_write_of_a_handle_keeps_the_index(simulated, store, users, operator, key, write):
    operator.create(TAG)
    simulated[2].atomic(key)["ada"] = {"tags": [1, 3]}
    WRITES[write](store, users)
    assert (found(users, "tag", 2), operator.entries("tag")) == (["ada"], 1)


@dataclass
class User:
    email: str


def test_a_typed_bucket_keeps_an_index_by_fields(store, users, operator, key):
    operator.create(EMAIL)
    store.atomic(key, type=User).ordered("p")["ada"] = User("a@x")
    with pytest.raises(UniqueViolation, match=r"'ada'.*partition key 'p'") as refusal:
        users["bob"] = {"email": "a@x"}
    assert (refusal.value.partition_key, refusal.value.key) == ("p", "ada")


def test_entries_follow_the_expiry_of_their_item(simulated, operator, key):
    operator.create(TAG)
    simulated[2].atomic(key).put("ada", {"tags": [1]}, ttl=1)
    assert simulated[0].atomic(key).expire("ada")
    simulated.advance(7)
    assert operator.entries("tag") == 1


def test_a_missing_function_is_named_until_its_index_is_dropped(store, users, operator, key):
    operator.create(NUMBER)
    with pytest.raises(UsageError, match=r"Index\('number', function\)"):
        users.incr("n")
    declared = store.atomic(key, indexes=[NUMBER])
    assert (declared.incr("n"), found(declared, "number", 1)) == (1, ["n"])
    operator.drop("number")
    assert users.incr("n") == 2


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_dropped_unique_index_refuses_nothing(store, users, operator, in_transaction):
    operator.create(EMAIL, TAG)
    users["ada"] = value = {"email": "a@x", "tags": [1]}
    operator.drop("email")
    if in_transaction:
        store.transact(lambda tx: tx[users].put("bob", value))
    else:
        users["bob"] = value
    assert found(users, "tag", 1) == ["ada", "bob"]


def test_writes_go_on_after_each_step_at_which_an_operator_may_die(users, operator, monkeypatch):
    operator.create(TAG)
    users["n"] = 0
    operator.drop("tag", lifts=False)
    assert users.incr("n") == 1
    operator.fence(2, fences.lift_fence)
    operator.change(lambda it: it.with_index(EMAIL))
    assert users.incr("n") == 2
    monkeypatch.delattr(IndexedWrite, "run")
    assert users.incr("n") == 3, "a plain write again"


def test_a_fence_without_its_catalog_is_an_error(store, users, operator):
    operator.fence(9)
    with pytest.raises(UsageError, match="create_index"):
        users["n"] = 1
    with pytest.raises(UsageError, match="create_index"):
        store.transact(lambda tx: tx[users].put("n", 1))


def test_a_writer_learns_that_a_build_has_ended(simulated, users, operator):
    operator.create(TAG, is_ready=False)
    users["n"] = 1
    operator.finish("tag")
    simulated.advance(REFRESH_SECONDS)
    users["n"] = 2
    assert scope_of(users).catalogs[scope_of(users).prefix].catalog.named("tag").state == "ready"


def test_an_item_that_is_saved_again_gets_its_entry(users, operator):
    users.batch_put(dict.fromkeys(["ada", "twin"], value := {"email": "a@x"})).raise_for_errors()
    operator.create(EMAIL, is_ready=False)
    users["ada"] = value
    users.put("twin", value, ttl=60)  # an old duplicate may keep its value
    with pytest.raises(UniqueViolation, match="'ada'"):
        users["eve"] = value


def test_an_odd_item_can_be_changed_and_blocks_nobody(store, users, operator, key):
    put_as_declared(store, key, EMAIL, {"ada": {"email": "a@x"}})
    users.batch_put(dict.fromkeys(["ada", "bob"], odd := {"email": []})).raise_for_errors()
    operator.create(EMAIL)
    with pytest.raises(UsageError, match=r"'eve'.*None"):
        users["eve"] = odd
    users["eve"] = {"email": "a@x"}
    assert users.expire("ada", 60)
    assert users.delete("ada")
    users["bob"] = {"email": "b@x"}
    assert found(users, "email", "a@x") + found(users, "email", "b@x") == ["eve", "bob"]


def test_an_item_of_an_earlier_type_keeps_its_unique_value(store, key):
    """A deploy whose type had a further field gave the address to a second user."""

    @dataclass
    class Adult(User):
        age: int

    indexes = [Index("email", lambda it: it.email, unique=True)]
    old, new = (store.atomic(key, type=it, indexes=indexes) for it in (User, Adult))
    old.create_index(indexes[0])
    new["kim"], old["ada"] = Adult("k@x", 30), User("a@x")
    with pytest.raises(UsageError, match=r"'ada'.*age"):
        new.expire("ada", 60)  # its entry would expire without it
    with pytest.raises(UsageError, match=r"'ada'.*age"):
        new["bob"] = Adult("a@x", 30)
    new["bob"], new["ada"] = Adult("b@x", 30), Adult("a@x", 36)
    assert found(new, "email", "a@x") == ["ada"]


@pytest.mark.slow
def test_evictable_and_large_values_are_refused(simulated, operator, key):
    evicting, large = simulated[0].atomic(key, evict=True), LargeBucket(simulated[0].atomic(key))
    evicting["old"] = "value"
    operator.create(TAG)
    with pytest.raises(UsageError, match="evict=True"):
        evicting["new"] = "value"
    with pytest.raises(UsageError, match="another bucket"):
        large.put("new", bytes(limits.VALUE_BYTES_MAX + 1))
    assert (evicting.delete("old"), [*evicting]) == (True, [])


def test_a_transaction_learns_of_indexes_without_running_again(store, users, operator, key):
    """Its function may have used up its arguments, which fails a second run."""
    others, rows = store.atomic(f"{key}2"), [{"tags": [1]}]
    operator.create(TAG)

    def move(tx, rows):
        tx[others]["ada"] = tx[users]["ada"] = rows.pop()
        return "moved"

    assert store.transact(move, rows) == "moved"
    assert (found(users, "tag", 1), [*others]) == (["ada"], ["ada"])


def test_a_transaction_runs_again_to_see_a_refusal(simulated, store, users, operator, key):
    operator.create(EMAIL)
    simulated[2].atomic(key)["ada"] = {"email": "a@x"}

    def register(tx):
        tx[users]["eve"] = {"email": "e@x"}
        with suppress(UniqueViolation):
            return tx[users].add("bob", {"email": "a@x"})

    assert store.transact(register) is None
    assert (sorted(users), operator.entries("email")) == (["ada", "eve"], 2)


@pytest.mark.parametrize("change", ["create", "drop"])
def test_the_writes_of_a_key_keep_their_order_while_a_handle_learns(users, operator, change):
    operator.create(TAG)
    if change == "drop":
        users["other"] = 0
        operator.drop("tag")

    calls_made = count(1)

    async def count_on(bucket):
        for _ in range(3):
            assert next(calls_made) == await bucket.incr("n")

    async def write(bucket):
        tasks = [asyncio.create_task(bucket.put("other", 1))]
        for _ in range(10):
            tasks += [asyncio.create_task(count_on(bucket))]
            await asyncio.sleep(0)
        await asyncio.gather(*tasks)

    asyncio.run(write(users.asyncio))
    assert not scope_of(users).pending.latest


@pytest.mark.parametrize("is_known", [False, True])
def test_a_batch_goes_in_groups_and_is_not_overtaken(users, operator, monkeypatch, is_known):
    monkeypatch.setattr(limits, "TRANSACTIONS_AT_ONCE", 2)
    operator.create(EMAIL)
    if is_known:
        users["other"] = 0
    items = {str(n): {"email": n % 6} for n in range(8)}

    async def write(bucket):
        return await asyncio.gather(
            bucket.batch_put(items, partial=True), bucket.put("5", {"email": "last"})
        )

    result, _ = asyncio.run(write(users.asyncio))
    assert ([*result], [*result.errors]) == ([*"012345"], [*"67"])
    assert users["5"] == {"email": "last"}


@pytest.mark.sampled
@pytest.mark.parametrize("retry", ["plain", "declared", "stored"])
@pytest.mark.parametrize("first", ["plain", "declared", "stored"])
def test_a_request_id_is_applied_once_whatever_became_of_the_index(
    simulated, operator, key, first, retry
):
    def answers_of(kind):
        bucket = simulated[0].atomic(key, indexes=[] if kind == "plain" else [NUMBER])
        return [
            bucket.incr("n", 5, request="a"),
            bucket.put("n", 7, request="b"),
            bucket.add("m", 1, request="c"),
            bucket.delete("m", request="d"),
            bucket.read("n").version,
        ]

    operator.create(*[NUMBER] * (first == "stored"))
    five, version, added, deleted, present = answers = answers_of(first)
    assert (five, version, added, deleted) == (5, present, True, True)
    if retry == "stored":
        operator.create(NUMBER)
    elif first == "stored":
        operator.drop("number")
    assert answers_of(retry) == answers


def test_a_refused_write_does_not_use_up_its_request_id(users, operator):
    """The retry was told that the write had been applied."""
    operator.create(EMAIL)
    users["ada"] = {"email": "a@x"}
    for _ in range(2):
        with pytest.raises(UniqueViolation):
            users.put("bob", {"email": "a@x"}, request="sign-up")
    del users["ada"]
    assert users.put("bob", {"email": "a@x"}, request="sign-up") == users.read("bob").version
    assert found(users, "email", "a@x") == ["bob"]


def test_twins_with_one_request_id_are_applied_once(simulated, operator, key):
    operator.create(NUMBER)
    twins = [simulated[n].atomic(key, indexes=[NUMBER]).asyncio for n in range(3)]

    async def twice():
        return await asyncio.gather(*(it.incr("n", request="once") for it in twins))

    assert asyncio.run(twice()) == [1, 1, 1]
    assert (simulated[0].atomic(key)["n"], operator.entries("number")) == (1, 1)


def test_a_twin_that_comes_and_goes_before_the_hold_is_noticed(simulated, key, monkeypatch):
    """The item is missing before and after, so only the token of the commit shows the twin."""
    first_answer, plain = RequestReceipt.first_answer, simulated[2].atomic(key)

    def then_the_twin(receipt, keys):
        answer = yield from first_answer(receipt, keys)
        assert plain.add("n", 1, request=RetryToken(b"once"))
        plain.delete("n")
        return answer

    monkeypatch.setattr(RequestReceipt, "first_answer", then_the_twin)
    assert simulated[0].atomic(key, indexes=[NUMBER]).add("n", 1, request="once")
    assert ([*plain], Operator(simulated, key).entries("number")) == ([], 0)


@pytest.mark.slow
def test_threads_and_a_large_batch_of_a_real_handle(kv, key):
    users = kv.atomic(key)
    users.create_index(Index("name", each="names", unique=True))
    users.batch_put({str(n): {"names": [n, -n]} for n in range(200)}).raise_for_errors()

    def claim(n):
        with suppress(UniqueViolation):
            return users.add(f"rival {n}", {"names": ["wanted", f"own {n}"]})

    with ThreadPoolExecutor(8) as pool:
        assert [*pool.map(claim, range(8))].count(True) == 1
    assert users.check_index("name") == (201, 0, 0, [])


def test_siblings_name_their_partition_key_too(store, key):
    items = store.bucket(key, resolver="keep_all").ordered("p")
    for value in 1, 2:
        items.put("k", value, context=REPLACE_NOTHING)
    with pytest.raises(SiblingsError, match="partition key 'p'") as siblings:
        items.get("k")
    assert siblings.value.partition_key == "p"
