"""``rewrite`` brings all items into the form of the present class, and loses no write."""

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from uuid import UUID

import pytest
from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from dynamokv import Index, InvalidValue, Overloaded, UpgradeRequired, UsageError
from dynamokv.api.plumbing import updates
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.updates import versions_of
from dynamokv.api.rewrites.forms import NewForms
from dynamokv.records import evictable
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import Action
from tests.api.conftest import siblings


@dataclass
class User:
    name: str
    plan: str = "free"


OLD = {"name": "Ann", "fax": "1", "later": True}
NEW = {"name": "Ann", "plan": "free", "later": True}


@pytest.fixture
def ring():
    with Ring(1, partitions=8) as made:
        yield made


@pytest.fixture(params=["atomic", "ordinary"])
def users(request, ring):
    """Returns the bucket with these options."""
    kv = ring.client()
    if request.param == "atomic":
        return lambda **options: kv.atomic("users", **options)
    return lambda **options: kv.bucket("users", **{"resolver": "latest"} | options)


@pytest.mark.parametrize("is_awaited", [False, True])
def test_plain_and_ordered_items_are_rewritten_once(users, is_awaited):
    places = [users(), users().ordered("red"), users().ordered(b"\xff")]
    for place in places:
        place.batch_put({"a": OLD, b"\xfe": OLD, "done": NEW})
    typed = users(type=User)
    for expected in (6, 0):
        call = (typed.asyncio if is_awaited else typed).rewrite(drop=["fax"])
        assert (asyncio.run(call) if is_awaited else call) == expected
    assert [value for place in places for _, value in place.items()] == [NEW] * 9


def test_an_ordered_bucket_rewrites_only_its_own_items(users):
    places = [users().ordered("red"), users().ordered("redder"), users()]
    for place in places:
        place["a"] = OLD
    assert users(type=User).ordered("red").rewrite(drop=["fax"]) == 1
    assert [it["a"] for it in places] == [NEW, OLD, OLD]


def test_expiries_and_marks_for_eviction_stay_whatever_the_bucket_says(users):
    users().put("short", OLD, ttl=1000)
    users().put("lasting", OLD)
    users(evict=True).put("cached", OLD)
    before = users().read("short").ttl
    assert users(type=User, ttl=5).rewrite() == 3
    assert before - 60 < users().read("short").ttl <= before
    assert users().read("lasting").ttl is None
    assert [is_evictable(users(), it) for it in ("cached", "lasting")] == [True, False]


def is_evictable(bucket, key):
    if hasattr(bucket, "compare_and_set"):
        found = bucket._run(ask(bucket._scope, key, None, Action.READ))
        return found.content.startswith(evictable.VALUE)
    [version], _ = bucket._run(versions_of(bucket._scope, key))
    return version.value.startswith(evictable.HEADER)


def test_sets_and_counters_of_the_bucket_are_left_alone(ring):
    kv = ring[0]
    kv.sets("users").add("tags", "a")
    kv.counters("users").incr("visits")
    assert kv.bucket("users", type=User, resolver="latest").rewrite() == 0
    assert (kv.sets("users").get("tags"), kv.counters("users").get("visits")) == ({"a"}, 1)


def test_a_call_goes_on_from_the_cursor_of_one_that_died(users, monkeypatch):
    monkeypatch.setattr("dynamokv.api.rewrites.passes.KEYS_AT_ONCE", 10)
    users().batch_put({f"k{at}": OLD for at in range(40)})
    cursors = []

    def die(cursor):
        cursors.append(cursor)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        users(type=User).rewrite(progress=die)
    done = [key for key, value in users().items() if "plan" in value]
    assert 0 < len(done) < 40
    users()[done[0]] = OLD  # which shows that it is not read again
    assert users(type=User).rewrite(after=cursors[0]) == 40 - len(done)
    assert [key for key, value in users().items() if "plan" not in value] == done[:1]


def test_an_item_that_does_not_fit_is_named_after_all_others_are_done(users):
    users().batch_put({f"k{at}": OLD for at in range(20)} | {"odd": 5})
    with pytest.raises(InvalidValue, match="'odd'") as caught:
        users(type=User).rewrite(drop=["fax"])
    assert "20 keys" in caught.value.__notes__[0]
    assert dict(users().items()) == {f"k{at}": NEW for at in range(20)} | {"odd": 5}


def during_the_rewrite(monkeypatch, *writes):
    """Make one of these writes between each read of the rewrite and its write."""
    left = [*writes]
    plain_of = NewForms.plain_of

    def interrupted(self, value):
        if left:
            left.pop(0)()
        return plain_of(self, value)

    monkeypatch.setattr(NewForms, "plain_of", interrupted)
    return left


@pytest.mark.parametrize("names", [["Bob"], [None], ["Bob", "Cy"], ["Bob", None]])
def test_concurrent_writes_and_deletes_win(ring, users, monkeypatch, names):
    """In an ordinary bucket, the rewritten value was the newer sibling, and hid them."""
    typed = users(type=User)
    other = (ring[0].atomic if hasattr(typed, "add") else ring[0].bucket)("users")
    other["a"] = OLD
    left = during_the_rewrite(
        monkeypatch,
        *(
            partial(other.put, "a", {"name": it}) if it else partial(other.delete, "a")
            for it in names
        ),
    )
    typed.rewrite()
    assert not left
    assert other.get("a") == (names[-1] and {"name": names[-1], "plan": "free"})


@pytest.mark.parametrize("age", [0.001, 600])
@pytest.mark.parametrize("later", [{"name": "Bob"}, None])
def test_a_death_after_an_ordinary_write_undoes_no_concurrent_one(ring, monkeypatch, later, age):
    """The rewritten value was the newer sibling, until the call had put the other one back."""
    plain = ring[0].bucket("users")
    plain["a"] = OLD
    ring.advance(age)

    def die():
        raise KeyboardInterrupt

    def write_and_doom():
        plain.put("a", later) if later else plain.delete("a")
        monkeypatch.setattr(updates, "versions_of", lambda *_: die())

    during_the_rewrite(monkeypatch, write_and_doom)
    with pytest.raises(KeyboardInterrupt):
        ring.client().bucket("users", type=User, resolver="latest").rewrite()
    assert plain.get("a") == later
    assert ring[0].bucket("users", resolver="union").get("a")["plan"] == "free"  # it was written


def test_only_the_newest_sibling_stays(ring):
    plain = ring[0].bucket("users")
    siblings(plain, "a", OLD | {"name": "Bob"}, NEW)
    assert ring[0].bucket("users", type=User, resolver="latest").rewrite() == 1
    assert plain.read("a").values == [NEW]


def test_a_value_that_a_concurrent_delete_hides_stays_deleted(ring, monkeypatch):
    plain = ring[0].bucket("users")
    seen = plain.put("a", OLD).context

    def read_after_the_race(scope, key):
        monkeypatch.undo()
        plain.put("a", OLD, context=seen)
        plain.delete("a", context=seen)
        return versions_of(scope, key)

    monkeypatch.setattr(updates, "versions_of", read_after_the_race)
    ring.client().bucket("users", type=User, resolver="latest").rewrite()
    assert ring[0].bucket("users", resolver="union").get("a") is None


def test_a_key_that_old_writers_keep_busy_is_named(ring, monkeypatch):
    plain = ring[0].bucket("users")
    plain["a"] = OLD
    during_the_rewrite(monkeypatch, *[partial(plain.put, "a", OLD)] * 100)
    with pytest.raises(Overloaded, match="'a'"):
        ring.client().bucket("users", type=User, resolver="latest").rewrite()


def test_a_member_that_does_not_know_the_token_of_a_rewrite_is_named(ring, monkeypatch):
    monkeypatch.setattr("dynamokv.api.rewrites.items.for_rewrite", lambda it: b"\x08" + it[1:])
    ring[0].bucket("users")["a"] = OLD
    with pytest.raises(UpgradeRequired):
        ring[0].bucket("users", type=User, resolver="latest").rewrite()


def test_paths_lead_through_lists_and_dicts(users):
    room = {"size": 1, "note": "x"}
    users()["a"] = {"lines": [room, room], "rooms": {"x": room}, "home": room, "note": "y"}
    assert users().rewrite(drop=["lines.note", "rooms.*.note", "home.size", "no.such"]) == 1
    bare = {"size": 1}
    expected = {"lines": [bare, bare], "rooms": {"x": bare}, "home": {"note": "x"}, "note": "y"}
    assert users()["a"] == expected


class Renamed(BaseModel):
    model_config = ConfigDict(extra="allow")
    full_name: str = Field(validation_alias="name")


def test_an_alias_is_read_before_it_is_dropped_and_extra_fields_are_dropped_too(users):
    users()["a"] = OLD
    users(type=Renamed).rewrite(drop=["name", "fax"])
    assert users()["a"] == {"full_name": "Ann", "later": True}


def test_an_equal_number_of_another_type_is_rewritten(users):
    users()["a"] = {"price": 1}
    assert users(type=dict[str, float]).rewrite() == 1
    assert type(users()["a"]["price"]) is float


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"drop": ["plan"]}, "'plan'"),
        ({"drop": ["name"]}, "'name'"),
        ({"drop": "fax"}, "drop"),
        ({"drop": ["a..b"]}, "drop"),
        ({"drop": [1]}, "drop"),
        ({"after": "ann"}, "cursor"),
        ({"progress": asyncio.sleep}, "progress"),
    ],
)
def test_mistakes_are_refused_and_change_nothing(users, options, named):
    users()["a"] = OLD | {"plan": "paid"}
    with pytest.raises(UsageError, match=named):
        users(type=User).rewrite(**options)
    assert users()["a"] == OLD | {"plan": "paid"}


def test_it_needs_something_to_do_a_resolver_and_no_transaction(ring):
    kv = ring[0]
    with pytest.raises(UsageError, match="type="):
        kv.atomic("users").rewrite()
    for options in {}, {"resolver": "union"}:
        with pytest.raises(UsageError, match="resolver"):
            kv.bucket("users", type=User, **options).rewrite()
    with pytest.raises(UsageError, match="transaction"):
        kv.transact(lambda tx: tx[kv.atomic("users", type=User)].rewrite())


@dataclass(frozen=True)
class Coupon:
    code: str


@dataclass
class Order:
    customer: UUID
    placed: datetime
    coupons: set[Coupon] = field(default_factory=set)


def test_a_value_that_was_stored_as_json_is_read_and_gets_into_its_index(ring):
    """A set of dataclasses turned the whole order into JSON's types, and queries missed it."""
    order = Order(UUID(int=7), datetime(2027, 1, 1, tzinfo=UTC), {Coupon("WINTER")})
    ring[0].atomic("orders")["old"] = TypeAdapter(Order).dump_python(order, mode="json")
    orders = ring[0].atomic("orders", type=Order)
    assert orders["old"] == order
    assert orders.rewrite() == 1
    orders.create_index(Index("customer", field="customer", sort_by="placed"))
    orders["new"] = order
    assert [it.key for it in orders.query("customer", order.customer)] == ["new", "old"]


@pytest.mark.slow
def test_old_ordinary_values_survive_their_rewrite_beside_the_collection_of_tombstones():
    """A rewritten version has an earlier time than its write, and owners refuse one that is below
    their horizon."""
    with Ring(3, partitions=2, tombstone_grace=2) as ring:
        plain = ring.client().bucket("users", resolver="latest")
        fields = {f"f{at}": at for at in range(12)}
        plain.batch_put(dict.fromkeys("abcd", fields | NEW))
        for name in fields:
            plain.put(name, NEW)
            plain.delete(name)
            ring.advance(1.3)
            assert plain.rewrite(drop=[name]) == 4
        ring.advance(10)
        assert sum(it.session.process.state.counters["rounds"] for it in ring) > 2
        for member in ring:
            users = member.bucket("users")
            assert [users.read(it, consistency="ONE").values for it in "abcd"] == [[NEW]] * 4
