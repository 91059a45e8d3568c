"""A write that revises what it has read keeps the stored fields that its class lacks."""

import asyncio
from copy import deepcopy
from dataclasses import dataclass, field, replace
from random import Random
from typing import Annotated, NotRequired

import pytest
from pydantic import (
    AliasChoices,
    AliasPath,
    BaseModel,
    ConfigDict,
    Field,
    RootModel,
    model_validator,
)
from typing_extensions import TypedDict

import dynamokv
from dynamokv import InvalidValue
from dynamokv.api.atomic import calls
from dynamokv.api.plumbing import updates
from dynamokv.testing import Ring
from tests.api.conftest import siblings
from tests.api.siblings.test_resolvers import JSON


@dataclass
class Line:
    count: int
    sku: str


@dataclass
class Address:
    city: str


@dataclass
class Order:
    visits: int = 0
    address: Address | None = None
    lines: list[Line] = field(default_factory=list)
    saved: list[Line] = field(default_factory=list)
    sites: dict[str, Address] = field(default_factory=dict)


def line(sku, count, note=None):
    return {"count": count, "sku": sku} | ({"note": note} if note else {})


A, B, C = line("a", 1, "for Ann"), line("b", 2, "for Bob"), line("c", 3)
ROME = {"city": "Rome", "zip": "00100"}
STORED = {
    "visits": 0,
    "address": ROME,
    "lines": [A, B, C],
    "saved": [],
    "sites": {"x": ROME},
    "wants_mail": False,
}


def visit(order):
    return replace(order, visits=order.visits + 1)


def by_update(kv, key, kind, change):
    kv.atomic("orders", type=kind).update(key, change)


def by_awaited_update(kv, key, kind, change):
    asyncio.run(kv.atomic("orders", type=kind).asyncio.update(key, change))


def by_version(kv, key, kind, change):
    orders = kv.atomic("orders", type=kind)
    found = orders.read(key)
    assert orders.compare_and_set(key, change(found.value), found.version)


def by_a_version_from_elsewhere(kv, key, kind, change):
    found = kv.atomic("orders", type=kind).read(key)
    assert kv.atomic("orders", type=kind).compare_and_set(key, change(found.value), found.version)


def by_update_in_a_transaction(kv, key, kind, change):
    kv.transact(lambda tx: tx[kv.atomic("orders", type=kind)].update(key, change))


def by_put_in_a_transaction(kv, key, kind, change):
    orders = kv.atomic("orders", type=kind)
    kv.transact(lambda tx: tx[orders].put(key, change(tx[orders][key])))


def ordinary_update(kv, key, kind, change):
    kv.bucket("orders", type=kind, resolver="latest").update(key, change)


def ordinary_put(kv, key, kind, change):
    orders = kv.bucket("orders", type=kind)
    found = orders.read(key)
    orders.put(key, change(found.value), context=found.context)


def ordinary_awaited_put_with_a_context_from_elsewhere(kv, key, kind, change):
    found = kv.bucket("orders", type=kind).read(key)
    orders = kv.bucket("orders", type=kind).asyncio
    asyncio.run(orders.put(key, change(found.value), context=found.context))


def ordinary_batch(kv, key, kind, change):
    found = kv.bucket("orders", type=kind).read(key)
    orders = kv.bucket("orders", type=kind)
    orders.batch_put({key: change(found.value)}, contexts={key: found.context})


WRITES = [it for name, it in [*globals().items()] if name.startswith(("by_", "ordinary_"))]


def revised(kv, key, kind, stored, change, write=by_update):
    plain = kv.bucket("orders") if write.__name__.startswith("ordinary") else kv.atomic("orders")
    plain[key] = stored
    write(kv, key, kind, change)
    return plain[key]


@pytest.mark.parametrize("write", WRITES)
def test_each_write_that_follows_a_read_keeps_them_at_any_depth(kv, key, write):
    """In a rolling deploy, an old process counted a visit, and erased the user's opt-out."""
    assert revised(kv, key, Order, STORED, visit, write) == STORED | {"visits": 1}


def test_a_custom_serializer_keeps_them_too():
    with Ring(1, serializer=JSON) as ring:
        for write in (by_update, ordinary_update):
            assert revised(ring[0], "k", Order, STORED, visit, write) == STORED | {"visits": 1}


def test_a_plain_put_replaces_all_and_so_does_one_after_a_delete(node, key):
    orders = node.atomic("orders", type=Order)

    def anew(tx):
        tx[orders].put(key, tx[orders].pop(key))

    for write in (lambda: orders.put(key, orders[key]), lambda: node.transact(anew)):
        node.atomic("orders")[key] = STORED
        write()
        assert "wants_mail" not in node.atomic("orders")[key]


def test_a_write_after_its_own_read_sends_no_further_read(node, key, monkeypatch):
    actions = []
    ask = calls.ask
    node.atomic("orders")[key] = node.bucket("orders")[key] = STORED
    monkeypatch.setattr(calls, "ask", lambda *it, **by: actions.append(it[3]) or ask(*it, **by))
    monkeypatch.setattr(updates, "versions_of", None)
    by_version(node, key, Order, visit)
    ordinary_put(node, key, Order, visit)
    assert [it.name for it in actions] == ["READ", "WRITE"]


def test_another_process_may_repeat_a_compare_and_set_with_its_request_id(node, key):
    version = node.atomic("orders").put(key, STORED)
    value = visit(node.atomic("orders", type=Order)[key])
    for _ in range(2):
        assert node.atomic("orders", type=Order).compare_and_set(key, value, version, request="r")
    assert node.atomic("orders")[key] == STORED | {"visits": 1}


def more(it):
    return replace(it, count=it.count + 1)


def plus(stored):
    return stored | {"count": stored["count"] + 1}


CHANGES = [
    (lambda it: {"lines": it.lines[::-1]}, {"lines": [C, B, A]}),
    (lambda it: {"lines": [*it.lines[1:], Line(1, "d")]}, {"lines": [B, C, line("d", 1)]}),
    (lambda it: {"lines": [*it.lines, Line(1, "a")]}, {"lines": [A, B, C, line("a", 1)]}),
    (lambda it: {"lines": [*map(more, it.lines)]}, {"lines": [*map(plus, (A, B, C))]}),
    (lambda it: {"lines": [more(it.lines[1])]}, {"lines": [plus(B)]}),
    (lambda it: {"lines": [Line(9, "z")]}, {"lines": [line("z", 9)]}),
    (lambda it: {"lines": [], "saved": it.lines[1:2]}, {"lines": [], "saved": [B]}),
    (lambda it: {"lines": [], "saved": [more(it.lines[1])]}, {"lines": [], "saved": [plus(B)]}),
    (lambda it: {"address": Address("Oslo")}, {"address": ROME | {"city": "Oslo"}}),
    (lambda it: {"address": None}, {"address": None}),
    (lambda it: {"sites": {}}, {"sites": {}}),
    (lambda it: {"sites": {"y": it.sites["x"]}}, {"sites": {"y": ROME}}),
    (
        lambda it: {"sites": it.sites | {"y": Address("Rome")}},
        {"sites": {"x": ROME, "y": {"city": "Rome"}}},
    ),
]


@pytest.mark.parametrize("write", [by_update, by_version])
@pytest.mark.parametrize(("change", "expected"), CHANGES)
def test_they_follow_their_object(node, key, change, expected, write):
    found = revised(node, key, Order, STORED, lambda it: replace(it, **change(it)), write)
    assert found == STORED | expected


@pytest.mark.parametrize("seed", range(10))
def test_each_item_keeps_its_own_through_drawn_changes(node, key, seed):
    rng = Random(seed)
    lines = [line(f"s{at}", rng.randrange(3), f"note s{at}") for at in range(8)]

    def change(order):
        order = rng.choice([order, deepcopy(order)])
        kept = rng.sample(order.lines, rng.randrange(1, 8))
        return replace(order, lines=[*(rng.choice([it, more(it)]) for it in kept), Line(7, "new")])

    *old, new = revised(node, key, Order, {"lines": lines}, change, rng.choice(WRITES))["lines"]
    assert [it["note"] for it in old] == [f"note {it['sku']}" for it in old]
    assert new == line("new", 7)


def test_an_item_that_may_be_changed_or_replaced_is_refused_unless_changed_in_place(node, key):
    def in_place(order):
        order.lines[0].sku = "z"
        return order

    with pytest.raises(InvalidValue, match=r"lines\.0: .* in place"):
        revised(node, key, Order, STORED, lambda it: in_place(deepcopy(it)))
    assert node.atomic("orders")[key] == STORED
    assert revised(node, key, Order, STORED, in_place)["lines"] == [A | {"sku": "z"}, B, C]


@dataclass(frozen=True)
class Point:
    x: int


@dataclass(frozen=True)
class Coupon:
    code: str


@dataclass
class Cat:
    name: str


class Prefs(TypedDict):
    theme: NotRequired[str]


class Renamed(BaseModel):
    home: Address = Field(validation_alias=AliasChoices("home", "address"))
    first: str = Field("", validation_alias=AliasPath("names", 0))
    cache: int = Field(0, exclude=True)


@dataclass
class Aliased:
    new: Annotated[int, Field(validation_alias="old")]


class Flat(BaseModel):
    city: str = Field(validation_alias=AliasPath("home", "address", "city"))


class Migrating(BaseModel):
    new: int

    @model_validator(mode="before")
    @classmethod
    def migrate(cls, data):
        return data | {"new": data["old"]} if "old" in data else data


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")


def same(value):
    return value


class Listed(BaseModel):
    first: str = Field(
        validation_alias=AliasChoices(
            AliasPath("names", 0), AliasPath("people", -1, "name"), AliasPath("first", "text")
        )
    )


def to_bob(value):
    return value.model_copy(update={"first": "Bob"})


X = {"extra": 1}
KINDS = [
    (Prefs, {"theme": "dark"} | X, lambda it: {}, X),
    (dict[str, int], {"a": 1}, lambda it: {}, {}),
    (Open, X, lambda it: Open(), {}),
    (Cat | Address, ROME, lambda it: Cat("Tom"), {"name": "Tom"}),
    (RootModel[list[Address]], [ROME], same, [ROME]),
    (tuple[Cat, Address], ({"name": "T"} | X, ROME), deepcopy, ({"name": "T"} | X, ROME)),
    (list[Point], [{"x": 1} | X], lambda it: [Point(5)], [{"x": 5} | X]),
    (list[Point], [{"x": 1} | X, {"x": 2}], lambda it: [it[1], Point(3)], [{"x": 2}, {"x": 3}]),
    (
        set[Coupon],
        [{"code": it, "of": it} for it in "abcdef"],
        lambda it: it & {Coupon("c")},
        [{"code": "c", "of": "c"}],
    ),
    (
        Renamed,
        {"address": ROME, "names": ["Ann"], "cache": 5} | X,
        same,
        {"home": ROME, "first": "Ann"} | X,
    ),
    (Flat, {"home": {"address": {"city": "Rome"}}}, same, {"city": "Rome"}),
    (
        Flat,
        {"home": {"address": {"city": "Rome"} | X} | X},
        lambda it: it.model_copy(update={"city": "Oslo"}),
        {"city": "Oslo", "home": {"address": X} | X},
    ),
    (
        Flat,
        {"city": "Oslo", "home": {"address": X}},
        same,
        {"city": "Oslo", "home": {"address": X}},
    ),
    (Listed, {"names": ["Ann", "Lee"]}, to_bob, {"first": "Bob", "names": ["Bob", "Lee"]}),
    (Listed, {"people": [X, {"name": "Ann"} | X]}, to_bob, {"first": "Bob", "people": [X, X]}),
    (Listed, {"people": [{"name": "Ann"}]}, to_bob, {"first": "Bob"}),
    (Listed, {"first": {"text": "Ann"} | X}, to_bob, {"first": {"text": "Bob"} | X}),
    (Listed, {"first": {"text": "Ann"}}, to_bob, {"first": "Bob"}),
    (Aliased, {"old": 1} | X, same, {"new": 1} | X),
    (Migrating, {"old": 1} | X, lambda it: Migrating(new=2), {"new": 2} | X),
]


@pytest.mark.parametrize(("kind", "stored", "change", "expected"), KINDS)
def test_only_what_the_class_does_not_know_is_kept(node, key, kind, stored, change, expected):
    assert revised(node, key, kind, stored, change) == expected


@pytest.mark.parametrize(
    ("resolver", "expected"),
    [
        ("latest", {"tags": ["new"]}),
        ("union", {"tags": ["old", "new"], "only": 1}),
        (lambda values: values[-1], {"tags": ["old"], "only": 1}),
    ],
)
def test_those_of_siblings_are_resolved_too(node, key, resolver, expected):
    plain = node.bucket("cats")
    siblings(plain, key, {"name": "T", "tags": ["old"], "only": 1}, {"name": "T", "tags": ["new"]})
    node.bucket("cats", type=Cat, resolver=resolver).update(key, same)
    assert plain.read(key).values == [{"name": "T"} | expected]


def test_a_value_that_does_not_fit_can_still_be_replaced_by_its_version(node, key):
    version = node.atomic("cats").put(key, {"lives": 9})
    assert node.atomic("cats", type=Cat).compare_and_set(key, Cat("Tom"), version)
    assert node.atomic("cats")[key] == {"name": "Tom"}
    with pytest.raises(dynamokv.UsageError, match="version"):
        node.atomic("cats", type=Cat).compare_and_set(key, Cat("Tom"), "1")
