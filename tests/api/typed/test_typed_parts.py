"""A typed value is read back the same in all its parts or refused, and no error shows it."""

import traceback
from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from json import dumps, loads
from types import SimpleNamespace
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import pytest
from pydantic import AfterValidator, BaseModel, Field, RootModel, Secret, SecretBytes, SecretStr
from pydantic_core import PydanticCustomError

import dynamokv
from dynamokv import InvalidValue, SerializationError
from dynamokv.api.typed.value_type import ValueType
from dynamokv.util.logs import get_logger
from tests.support.signals import lost_interrupts

TOKEN = "sk-hunter2"
BERLIN = datetime(2027, 3, 22, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass(frozen=True)
class Booking:
    at: datetime
    price: Decimal


JSON = SimpleNamespace(dumps=lambda value: dumps(value).encode(), loads=loads)


@dataclass(frozen=True)
class Tag:
    name: str
    note: Any = field(default=None, compare=False)


@dataclass(frozen=True)
class Key:
    token: SecretStr


@dataclass
class Entity:
    id: int

    def __post_init__(self):
        self.me, self.double = self, 2 * self.id

    def __eq__(self, other):
        return self.id == other.id

    @cached_property
    def cached(self):
        return object()


class Special(Entity):
    pass


class Box[T](BaseModel):
    item: T


def entity(**attributes):
    found = Entity(1)
    vars(found).update(attributes)
    return found


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (time, BERLIN.timetz(), "without its time zone"),
        (datetime, datetime(2027, 10, 31, 2, 30, fold=1), "summer time ends .* give it a zone"),
        (Tag, Tag("a", Tag("b")), "note: Tag would be read back as dict"),
        (set[Tag], {Tag("a", (1,))}, "note: tuple would be read back as list"),
        (Entity, Special(1), "Special would be read back as Entity"),
        (Entity, entity(double=5), "double: this int"),
        (Entity, entity(added=5), "another value"),
        (deque[int], deque([1], maxlen=3), "another value"),
    ],
)
def test_a_value_that_would_lose_a_part_is_refused(node, key, kind, value, problem):
    with pytest.raises(InvalidValue, match=problem):
        node.bucket("b", type=kind).put(key, value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (datetime, BERLIN),
        (set[datetime], {BERLIN}),
        (dict[datetime, int], {BERLIN: 1}),
        (Secret[datetime], Secret(BERLIN)),
        (datetime, BERLIN.astimezone(ZoneInfo("UTC"))),
        (set[Booking], {Booking(BERLIN, Decimal("-0.0")), Booking(BERLIN, Decimal(1))}),
        (datetime, BERLIN.astimezone(timezone(timedelta(hours=2)))),
        (tuple[datetime, ZoneInfo], (BERLIN.astimezone(UTC), BERLIN.tzinfo)),
        (Entity, entity(cached=1, _private=2)),
        (Box[int], Box(item=1)),
        (float, 1),
    ],
)
def test_a_value_that_loses_nothing_is_stored(node, key, kind, value):
    node.bucket("b", type=kind).put(key, value)
    assert node.bucket("b", type=kind)[key] == value


@pytest.mark.parametrize("settings", [{}, {"serializer": JSON}], ids=["default", "custom"])
def test_secrets_are_read_back(node, key, settings):
    secret = SecretStr(TOKEN)
    with dynamokv.connect([node.address], **settings) as kv:
        for kind, value in [
            (set[Key], {Key(secret), Key(SecretStr("other"))}),
            (Box[dict[str, list[SecretBytes]]], Box(item={"a": [SecretBytes(b"b")]})),
            (RootModel[SecretStr], RootModel[SecretStr](secret)),
            (Secret[Key], Secret(Key(secret))),
        ]:
            kv.atomic("b", type=kind).put(key, value)
            assert kv.atomic("b", type=kind)[key] == value


def test_what_a_custom_serializer_loses_is_refused(node, key):
    lossy = SimpleNamespace(dumps=lambda value: dumps(value[:1]).encode(), loads=loads)
    with dynamokv.connect([node.address], serializer=lossy) as kv, pytest.raises(InvalidValue):
        kv.bucket("b", type=list[int]).put(key, [1, 2])


def quoting(value):
    raise ValueError(f"bad token {value}")


def looking_up(value):
    return {}[value]


def custom(value):
    raise PydanticCustomError("revoked", f"revoked: {value}")


def literal(_):
    raise ValueError("too short")


class Cat(BaseModel):
    kind: Literal["cat"]


class Dog(BaseModel):
    kind: Literal["dog"]


def assert_discreet(error):
    assert TOKEN not in "".join(traceback.format_exception(error))
    assert error.__cause__ is error.__context__ is None


@pytest.mark.parametrize(
    ("kind", "stored", "problem"),
    [
        (Box[int], {"token": TOKEN}, "item: Field required"),
        (Annotated[str, AfterValidator(quoting)], TOKEN, r"bad token \.\.\. \(raised in quoting"),
        (Annotated[str, AfterValidator(looking_up)], TOKEN, "KeyError: .* looking_up"),
        (Annotated[str, AfterValidator(custom)], TOKEN, "revoked"),
        (Annotated[str, AfterValidator(literal)], TOKEN, r"too short\. "),
        (Annotated[Cat | Dog, Field(discriminator="kind")], {"kind": TOKEN}, "'cat', 'dog'"),
        (Box[dict[SecretStr, int]], {"item": {TOKEN: "x"}}, "item.*valid integer"),
    ],
)
def test_no_error_shows_a_value(node, key, kind, stored, problem):
    node.bucket("b").put(key, stored)
    with pytest.raises(InvalidValue, match=problem) as read:
        node.bucket("b", type=kind).get(key)
    with pytest.raises(InvalidValue) as written:
        node.bucket("b", type=kind).put(key, stored)
    assert_discreet(read.value)
    assert_discreet(written.value)


def test_the_error_of_a_custom_serializer_shows_no_secret(node, key):
    serializer = SimpleNamespace(dumps=quoting, loads=quoting)
    with dynamokv.connect([node.address], serializer=serializer) as kv:
        for bucket in (kv.bucket, kv.atomic):
            with pytest.raises(SerializationError, match="bad token") as caught:
                bucket("b", type=SecretStr).put(key, SecretStr(TOKEN))
            assert_discreet(caught.value)


def test_text_stays_on_its_line_in_errors_and_in_the_log(node, key, caplog):
    text, escaped = "é\nERROR \x1b[2J\u2028", r"é\nERROR \x1b[2J\u2028"
    with pytest.raises(InvalidValue) as caught:
        node.bucket("b", type=dict[str, int]).put(key, {text: "x"})
    assert escaped in str(caught.value)
    assert escaped in str(dynamokv.Unavailable(1, 0, (), text))
    get_logger("dynamokv.test_lines").warning("the key %s", text)
    assert f"the key {escaped}" in caplog.messages


@pytest.mark.slow
def test_the_exception_of_a_signal_handler_arrives_as_itself(node, key):
    bucket = node.bucket("b", type=Box[Entity])
    value = Box(item=Entity(1))
    assert lost_interrupts(lambda: (bucket.put(key, value), bucket.get(key))) == {}


def test_a_class_may_name_itself(node, key):
    @dataclass
    class Tree:
        children: list[Tree]

        def show(self) -> OnlyForTypeCheckers: ...  # noqa: F821

    node.bucket("b", type=Tree).put(key, Tree([Tree([])]))
    assert node.bucket("b", type=Tree)[key] == Tree([Tree([])])


@pytest.mark.parametrize(
    ("module", "told"), [("shop", "defined twice"), ("old", "old.Order.*shop")]
)
def test_two_classes_of_one_name_are_told_apart(module, told):
    """The error said that Order would be read back as Order."""
    declared, given = (make_dataclass("Order", [("item", str)], frozen=True) for _ in range(2))
    declared.__module__, given.__module__ = "shop", module
    with pytest.raises(InvalidValue, match=told):
        ValueType(declared).check(given("tea"), {"item": "tea"})
    with pytest.raises(InvalidValue, match=told):
        ValueType(set[declared]).check({given("tea")}, [{"item": "tea"}])
