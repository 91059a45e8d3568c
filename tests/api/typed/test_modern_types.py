"""Typed buckets with aliases, type parameters and deferred annotations."""

from dataclasses import dataclass, make_dataclass, replace
from typing import Annotated, Literal, NotRequired, ReadOnly, TypedDict
from uuid import UUID

import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field

from dynamokv import Index, UniqueViolation, UsageError
from dynamokv.api.indexes.class_readings import ClassReading
from dynamokv.api.typed.value_type import value_type
from dynamokv.testing import Ring

EMAIL = Index("email", field="email", unique=True)

type Count = int
type Positive = Annotated[int, Field(gt=0)]
type Email = str
type Same[T] = T
type Emails = str | list[Emails]
type Uuids = UUID | list[Uuids]
type Forest[T] = list[T | Forest[T]]
type Owner = Person | Company
type Card = Literal["card"]
type Cash = Literal["cash"]


@dataclass
class Person:
    address: Address  # defined below
    friends: list[Person]


class Company(BaseModel):
    address: Address


@dataclass
class Address:
    city: str


@dataclass(frozen=True)
class Box[T = str]:
    email: T


class Page[T = str](BaseModel):
    email: T


class Row[T = str](TypedDict):
    email: ReadOnly[T]


class ByCard(TypedDict):
    kind: Card
    earlier: NotRequired[Card]  # pydantic refers to an alias that is used twice


class ByCash(TypedDict):
    kind: Cash
    earlier: NotRequired[Cash]


@pytest.fixture
def ring():
    with Ring(1, partitions=2) as made:
        yield made


def user_with(kind, *default):
    return make_dataclass("User", [("name", str), ("email", kind, *default)])


def users_of(ring, kind):
    """The bucket, in a new process."""
    return ring.client().atomic("users", type=kind)


def updated(ring, kind, stored, change):
    ring[0].atomic("users")["k"] = stored
    users_of(ring, kind).update("k", change)
    return ring[0].atomic("users")["k"]


def test_incr_takes_an_alias_of_int(ring):
    """It was refused, like an integer with constraints."""
    assert users_of(ring, Count).incr("k", 2) == 2
    with pytest.raises(UsageError, match="update"):
        users_of(ring, Positive).decr("k", 5)


def test_aliases_of_literals_tell_the_typed_dicts_of_a_union_apart(ring):
    """A payment in cash got the unknown fields of the card that it replaced."""
    card = {"kind": "card", "number": "4111"}
    assert updated(ring, ByCard | ByCash, card, dict) == card
    assert updated(ring, ByCard | ByCash, card, lambda _: {"kind": "cash"}) == {"kind": "cash"}


@pytest.mark.parametrize(
    ("kind", "member"),
    [
        (Box[int], {"email": 1, "note": "kept"}),
        (Box[UUID], {"email": str(UUID(int=1)), "note": "kept"}),
        (Box[Box], {"email": {"email": "a", "note": "kept"}}),
    ],
)
def test_generic_members_of_a_set_keep_their_unknown_fields(ring, kind, member):
    """They were read again without their type arguments, and so were not recognised."""
    stored = {"name": "Ann", "email": [member]}
    after = updated(ring, user_with(set[kind]), stored, lambda it: replace(it, name="Bob"))
    assert after == stored | {"name": "Bob"}


def test_objects_in_a_recursive_alias_keep_their_unknown_fields(ring):
    rome = {"city": "Rome", "zip": "00100"}
    after = updated(ring, Forest[Address], [[rome]], lambda it: [*it, Address("Oslo")])
    assert after == [[rome], {"city": "Oslo"}]


@pytest.mark.parametrize(
    "kind",
    [str, int | None, Literal["a"], list[UUID], Address, Annotated[str, AfterValidator(str.lower)]],
    ids=str,
)
@pytest.mark.parametrize("path", ["email", "email.city"])
def test_an_index_sees_no_difference_between_an_alias_and_its_value(kind, path):
    type Alias = kind

    def reading(it):
        twice = make_dataclass("User", [("email", it), ("other", it)])
        found = ClassReading(value_type(twice).schema, Index("i", field=path))
        return found.fingerprint, found.kinds, found.members

    assert reading(kind) == reading(Alias) == reading(Same[kind])


@pytest.mark.filterwarnings("ignore:.*ReadOnly")
@pytest.mark.parametrize("generic", [Box, Page, Row])
def test_another_type_argument_of_an_indexed_field_is_refused(ring, generic):
    users_of(ring, generic).create_index(EMAIL)
    users_of(ring, generic)["ann"] = generic(email="a")
    with pytest.raises(UniqueViolation):
        users_of(ring, generic[Email])["bob"] = generic(email="a")
    with pytest.raises(UsageError, match="UUID"):
        users_of(ring, generic[UUID])["bob"] = generic[UUID](email=UUID(int=1))


@pytest.mark.parametrize(
    ("kind", "email", "cure"),
    [
        (user_with(Annotated[Emails, BeforeValidator(str.lower)]), "a@x", "rewrite"),
        (user_with(Emails, "none@x"), "none@x", "rewrite"),
        (user_with(Uuids), UUID(int=1), "UUID"),
    ],
    ids=["validator", "default", "type"],
)
def test_a_changed_field_with_a_recursive_alias_is_noticed(ring, kind, email, cure):
    """Such a field counted as read unchanged, so a unique value could be taken twice."""
    users_of(ring, user_with(Emails)).create_index(EMAIL)
    ring[0].atomic("users").batch_put({"ann": {"name": "", "email": "A@x"}, "eve": {"name": ""}})
    with pytest.raises(UsageError, match=cure):
        users_of(ring, kind)["bob"] = kind("Bob", email)


def test_an_alias_of_classes_with_forward_references_is_a_type(ring):
    ring[0].atomic("users")["acme"] = {"address": {"city": "Rome", "zip": "00100"}}
    ring[0].atomic("users")["ann"] = {"address": {"city": "Oslo"}, "friends": []}
    owners = users_of(ring, Owner)
    owners.create_index(Index("city", field="address.city"))
    owners.update("acme", lambda _: Company(address=Address("Oslo")))
    assert owners.rewrite() == 0
    assert {it.key: it.value for it in owners.query("city", "Oslo")} == {
        "acme": Company(address=Address("Oslo")),
        "ann": Person(Address("Oslo"), []),
    }
    assert ring[0].atomic("users")["acme"] == {"address": {"city": "Oslo", "zip": "00100"}}


def test_a_feed_reads_its_changes_through_an_alias(ring):
    boxes = users_of(ring, Same[Box[UUID]])
    boxes.create_feed("audit")
    boxes["k"] = Box(UUID(int=1))
    with boxes.changes("audit") as follower:
        assert [it.new for it in follower.get(timeout=10)] == [Box(UUID(int=1))]
