"""Buckets with ``type=``: what they store, what they return, and what they refuse."""

import asyncio
import enum
import math
import sys
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from ipaddress import IPv4Address
from json import dumps, loads
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import pydantic
import pytest
from pydantic import BaseModel, ConfigDict, Field, HttpUrl, SecretStr

import dynamokv
from dynamokv import AtomicBucket, InvalidValue, UsageError
from dynamokv.api.typed.value_type import value_type
from dynamokv.bulk import plain_values
from dynamokv.testing import Ring
from tests.api.conftest import siblings


class Role(enum.Enum):
    GUEST = "guest"
    ADMIN = "admin"


class Size(enum.IntEnum):
    SMALL = 1


@dataclass
class User:
    name: str
    role: Role = Role.GUEST
    tags: set[str] = field(default_factory=set)


@dataclass
class Admin(User):
    since: int = 0


@dataclass(frozen=True)
class Cat:
    name: str


@dataclass(frozen=True)
class Dog:
    name: str


class Point(NamedTuple):
    x: int
    y: int


class Order(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid")

    order_id: int = Field(validation_alias="orderId", serialization_alias="id", gt=0)
    state: Role = Role.GUEST
    note: str = Field("", exclude=True)

    @pydantic.computed_field
    def double(self) -> int:
        return 2 * self.order_id


class Renamed(BaseModel):
    name: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def from_any_version(cls, data):
        return {"name": data.pop("name", None) or data.pop("login")}


ANN, BOB = User("Ann", Role.ADMIN, {"a"}), User("Bob", tags={"b"})
PLAIN_ANN = {"name": "Ann", "role": "admin", "tags": {"a"}}
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)

FORMS = [
    (User, ANN, PLAIN_ANN),
    (list[User], [ANN], [PLAIN_ANN]),
    (dict[Role, User | None], {Role.GUEST: None}, {"guest": None}),
    (User | Cat | int, 5, 5),
    (User | None, None, None),
    (Role, Role.ADMIN, "admin"),
    (Size, Size.SMALL, 1),
    (Literal["on", "off"], "on", "on"),
    (Order, Order(orderId=7), {"order_id": 7, "state": "guest"}),
    (Renamed, Renamed(login="a"), {"name": "a"}),
    (datetime, NOON, NOON),
    (datetime, datetime(2030, 1, 2, 12), "2030-01-02T12:00:00"),
    (date, NOON.date(), NOON.date()),
    (time, time(12), "12:00:00"),
    (timedelta, timedelta(seconds=90), "PT1M30S"),
    (UUID, UUID(int=5), UUID(int=5)),
    (Decimal, Decimal("1.50"), Decimal("1.50")),
    (bytes, b"\xff\0", b"\xff\0"),
    (float, math.inf, math.inf),
    (frozenset[Role], frozenset({Role.ADMIN}), {"admin"}),
    (set[tuple[int, str]], {(1, "a")}, {(1, "a")}),
    (set[Cat], {Cat("Tom")}, [{"name": "Tom"}]),
    (tuple[int, Role], (1, Role.ADMIN), (1, "admin")),
    (Point, Point(1, 2), (1, 2)),
    (deque[int], deque([1]), [1]),
    (Path, Path("/a"), "/a"),
    (IPv4Address, IPv4Address("127.0.0.1"), "127.0.0.1"),
    (HttpUrl, HttpUrl("http://localhost/"), "http://localhost/"),
    (SecretStr, SecretStr("word"), "word"),
    (Annotated[int, {"not": "hashable"}], 1, 1),
]


@pytest.fixture
def simulated():
    with Ring(1) as ring:
        yield ring


@pytest.fixture(params=["bucket", "atomic"])
def bucket(request, node):
    return getattr(node, request.param)


@pytest.mark.sampled
@pytest.mark.parametrize(("kind", "value", "plain"), FORMS)
def test_the_plain_value_is_stored_and_the_typed_one_returned(bucket, key, kind, value, plain):
    bucket("b", type=kind).put(key, value)
    back, stored = bucket("b", type=kind)[key], bucket("b")[key]
    assert (type(back), back) == (type(value), value)
    assert (type(stored), stored) == (type(plain), plain)
    exported = dumps(plain_values.plain(stored, plain_values.JSON_TYPES))
    assert plain_values.value_of(loads(exported)) == plain


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (User, User(5), "name: Input should be a valid string"),
        (list[User], [ANN, User("x", "boss")], "1.role: Input should be 'guest' or 'admin'"),
        (User, User("x", "admin"), "role: str would be read back as Role"),
        (User, {"name": "Ann"}, "dict would be read back as User"),
        (User, None, "Input should be a dictionary or an instance of User"),
        (User, Admin("Ann", since=3), "Admin would be read back as User"),
        (Cat | Dog, Dog("Rex"), "Dog would be read back as Cat"),
        (dict[str, Any], {"pet": Cat("Tom")}, "pet: Cat would be read back as dict"),
        (Order, Order(orderId=1).model_copy(update={"order_id": 0}), "order_id: .* greater than"),
        (int, "5", "str would be read back as int"),
        (Annotated[int, Field(ge=0)], -1, "greater than or equal to 0"),
        (Annotated[str, pydantic.AfterValidator(str.lower)], "A", "with another value"),
        (list[int], ["x"] * 100, "and 95 more$"),
        (User, object(), "cannot be stored as User"),
    ],
)
def test_a_wrong_value_is_refused(bucket, key, kind, value, problem):
    with pytest.raises(InvalidValue, match=problem):
        bucket("b", type=kind).put(key, value)
    assert key not in bucket("b")


def test_values_that_are_unequal_to_their_copies_are_stored(bucket, key):
    @dataclass(eq=False)
    class Reading:
        value: float

    bucket("b", type=Reading).put(key, Reading(math.nan))
    assert math.isnan(bucket("b", type=Reading)[key].value)
    bucket("b", type=Order).put(key, Order(orderId=1, note="excluded"))
    assert bucket("b", type=Order)[key].note == ""


@pytest.mark.parametrize(("stored", "problem"), [({"age": "secret"}, "name: Field"), (5, "User")])
def test_a_stored_value_that_does_not_fit_raises_and_can_be_deleted(bucket, key, stored, problem):
    bucket("b").put(key, stored)
    users = bucket("b", type=User)
    with pytest.raises(InvalidValue, match=problem) as caught:
        users.get(key)
    assert "secret" not in str(caught.value)
    assert type(users.batch_get([key], partial=True).errors[key]) is InvalidValue
    assert key in users
    del users[key]
    assert users.get(key, "gone") == "gone"


def test_an_old_value_gets_the_defaults_of_new_fields(node, key):
    node.atomic("b").put(key, {"name": "Ann", "removed": 1})
    users = node.atomic("b", type=User)
    old = users.read(key)
    assert old.value == User("Ann")
    assert users.compare_and_set(key, ANN, old.version)
    assert not users.compare_and_set(key, BOB, old.version)
    assert users.pop(key) == ANN


def test_batches_and_listings(bucket, key):
    users = bucket(key, type=User)
    result = users.batch_put({"ann": ANN, "bad": User(5)}, partial=True)
    assert (list(result), type(result.errors["bad"])) == (["ann"], InvalidValue)
    assert users.batch_get(["ann", "bad"]) == {"ann": ANN, "bad": None}
    assert list(users.items()) == [("ann", ANN)]


def test_update(bucket, key):
    users = bucket("b", type=User)
    is_atomic = isinstance(users, AtomicBucket)
    update = users.update if is_atomic else partial(users.update, resolver="latest")
    for _ in range(2):
        update(key, lambda user: User(user.name + "!"), default=BOB)
    with pytest.raises(UsageError, match="in place"):
        update(key, lambda user: user.tags.add("x"))
    with pytest.raises(InvalidValue):
        update(key, lambda user: user.name)
    assert users[key] == User("Bob!!")


def test_watch_and_wait(simulated):
    for users in (simulated[0].bucket("b", type=User), simulated[0].atomic("b", type=User)):
        seen = users.read("k")
        users.put("k", ANN)
        assert users.wait("k", seen).value == ANN
        with users.watch("k") as watch:
            assert next(watch).value == ANN


def test_counters(node, key):
    node.atomic("b", type=int).put(key, 1)
    assert (node.atomic("b").incr(key), node.atomic("b", type=int).incr(key)) == (2, 3)
    with pytest.raises(UsageError, match="use update"):
        node.atomic("b", type=Annotated[int, Field(ge=0)]).decr(key, 9)


def test_siblings_and_resolvers(node, key):
    def users(resolver):
        return node.bucket("b", type=User, resolver=resolver)

    siblings(users(None), key, ANN, BOB)
    assert users(None).read(key).values == [BOB, ANN]
    assert users(lambda found: min(found, key=lambda it: it.name)).get(key) == ANN
    assert users("union").get(key) == users("merge").read(key).value == User("Bob", tags={*"ab"})
    with pytest.raises(dynamokv.SiblingsError) as caught:
        users("keep_all").get(key)
    assert caught.value.values == [BOB, ANN]


def test_channels(simulated, key):
    node = simulated[0]
    users = node.bucket("b", type=User)
    with users.subscribe(key) as typed, node.bucket("b").subscribe(key) as plain:
        users.publish(key, ANN)
        assert (typed.get(30).value, plain.get(30).value) == (ANN, PLAIN_ANN)


def test_local_copies_are_shared_with_untyped_readers_but_objects_are_not(simulated):
    users, plain = (simulated[0].bucket("b", type=it, max_stale=5) for it in (User, None))
    users.put("k", ANN)
    for _ in range(3):
        users.get("k").tags.add("changed")
        assert (users.get("k"), plain.get("k")) == (ANN, PLAIN_ANN)
        simulated.advance(0.5)


@pytest.mark.asyncio
async def test_asyncio(node, key):
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        copied = kv.bucket(key, type=User, max_stale=60)
        for users in (kv.bucket(key, type=User), kv.atomic(key, type=User), copied):
            await users.put("k", ANN)
            assert await users.get("k") == await asyncio.to_thread(users.blocking.get, "k") == ANN
            assert [item async for item in users.items()] == [("k", ANN)]
    for users in (node.bucket(key, type=User), node.atomic(key, type=User)):
        assert await users.asyncio.get("k") == ANN


def test_a_custom_serializer_gets_the_types_of_json(node, key):
    json = SimpleNamespace(dumps=lambda value: dumps(value).encode(), loads=loads)
    with dynamokv.connect([node.address], serializer=json) as kv:
        for bucket in (kv.bucket, kv.atomic):
            bucket("b", type=User).put(key, ANN)
            assert bucket("b", type=User)[key] == ANN
            assert bucket("b")[key] == PLAIN_ANN | {"tags": ["a"]}


def test_types_are_cached():
    assert value_type(list[User]) is value_type(list[User])
    assert value_type(Cat | Dog) is not value_type(Dog | Cat)


@pytest.mark.parametrize("kind", [asyncio.Lock, "Undefined", list["Undefined"], 5, ANN])  # noqa: F821
def test_an_unsupported_type_is_refused_at_once(bucket, kind):
    with pytest.raises(UsageError, match="is not supported: pass a dataclass"):
        bucket("b", type=kind)


def test_the_missing_extra_is_named(bucket, monkeypatch):
    monkeypatch.delitem(sys.modules, "dynamokv.api.typed.value_type")
    monkeypatch.setitem(sys.modules, "pydantic", None)
    with pytest.raises(UsageError, match=r"dynamokv\[typed\]"):
        bucket("b", type=User)


def test_an_untyped_bucket_names_the_cure(bucket, key):
    with pytest.raises(dynamokv.SerializationError, match="type="):
        bucket("b").put(key, ANN)
