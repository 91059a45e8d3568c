"""Processes that call one factory with different arguments get different keys, or none."""

import contextlib
import enum
import functools
import math
import threading
from collections import namedtuple
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, ClassVar

import pydantic
import pytest

from dynamokv import UsageError
from dynamokv.api.cached import definitions
from dynamokv.api.cached.keys import Keys, NoKey
from tests.api.cached.test_definitions import (
    ForTenant,
    for_tenant,
    load,
    with_a_special_method,
    with_attribute,
    with_method,
)

ASCENDING, DESCENDING = object(), object()


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(definitions, "_definitions", {})


def key_in_a_new_process(function, *args, name=None):
    definitions._definitions.clear()
    keys = Keys(function, b"", None, name)
    key, (stem, longer) = keys.of(args, {}), keys.related(args, {})
    assert key.startswith(stem) if longer is None else key in (stem, *longer)
    return key


class North:
    tenant = "north"


class South:
    tenant = "south"


def with_default(value):
    def read(x=1, value=value):
        return value

    return (read,)


def with_static_method(value):
    class Repository:
        tenant = value

        @staticmethod
        def read():
            return __class__.tenant

    return (Repository.read,)


def with_field(value):
    @dataclass
    class Repository:
        tenant: str = value

        @staticmethod
        def read():
            return __class__.tenant

    return (Repository.read,)


def with_base(base):
    class Repository(base):
        @staticmethod
        def read():
            return __class__.tenant

    return (Repository.read,)


def with_helper(value):
    @dataclass
    class Repository:
        db: ClassVar = value

        def rows(self):
            return self.db

        def read(self):
            return self.rows()

    return Repository.read, Repository()


def with_decorator(value):
    @for_tenant(value)
    def read():
        pass

    return (read,)


def with_context(value):
    @contextlib.contextmanager
    def schema(name):
        yield

    return (schema(value)(load),)


def with_decorated_special_method(value):
    @dataclass
    class Job:
        @for_tenant(value)
        def __call__(self):
            pass

    return load, Job()


def with_injection(value):
    def read(session, x, tenant=value):
        return tenant

    return functools.wraps(read)(lambda *args: read("session", *args)), 1


def with_dropped_argument(value):
    def read(x, tenant=value):
        return tenant

    return functools.wraps(read)(lambda *args: read(*args[1:])), "user", 1


def with_options(value):
    @dataclass
    class Row:
        __table_args__: ClassVar = {"schema": value}

    return load, Row()


def with_later_options(value):
    @dataclass
    class Row:
        pass

    Row.__table_args__ = ({"schema": value},)
    return load, Row()


def with_overridden_default(value):
    @dataclass(slots=True)
    class Row:
        tenant: object = value

    def read(row):
        return type(row).tenant

    return read, Row("own")


def with_later_default(value):
    @dataclass
    class Row:
        tenant: str = ""

    Row.tenant = value
    return load, Row("own")


def with_default_factory(value):
    @dataclass
    class Row:
        tenant: str = field(default_factory=lambda: value)

    return load, Row("own")


def with_alias(value):
    class Row(pydantic.BaseModel):
        number: int = pydantic.Field(1, serialization_alias=value)

    return load, Row()


def with_configuration(value):
    class Row(pydantic.BaseModel, title=value):
        pass

    return load, Row()


def with_label(value):
    class Status(enum.Enum):
        OPEN = 1

    Status.OPEN.label = value
    return load, Status.OPEN


TEXTS = "north", "south"

FACTORIES = {
    "built-in default": (with_default, min, max),
    "default of a module": (with_default, load, math.sqrt),
    "method as default": (with_default, str.upper, str.lower),
    "strategy as default": (with_default, North(), South()),
    "sentinel as default": (with_default, ASCENDING, DESCENDING),
    "static method": (with_static_method, *TEXTS),
    "function in a class": (with_static_method, min, max),
    "field of the own class": (with_field, *TEXTS),
    "base": (with_base, North, South),
    "self": (with_helper, *TEXTS),
    "decorator": (with_decorator, *TEXTS),
    "later decorator": (lambda it: (for_tenant(it)(load),), *TEXTS),
    "class as decorator": (lambda it: (ForTenant(it, load),), *TEXTS),
    "object in a decorator": (with_context, *TEXTS),
    "decorated special method": (with_decorated_special_method, *TEXTS),
    "injection": (with_injection, *TEXTS),
    "dropped argument": (with_dropped_argument, *TEXTS),
    "class attribute": (lambda it: (load, with_attribute(it)), *TEXTS),
    "property": (lambda it: (load, with_method(it)), *TEXTS),
    "special method": (lambda it: (load, with_a_special_method(it)), *TEXTS),
    "named tuple": (lambda it: (load, namedtuple("Row", it)(1)), *TEXTS),
    "enum": (lambda it: (load, enum.Enum("Tenant", {"OWN": it}).OWN), *TEXTS),
    "type()": (lambda it: (load, type("Repository", (), {"tenant": it})), *TEXTS),
    "fields": (lambda it: (load, make_dataclass("Columns", [it])), *TEXTS),
    "special name": (with_options, *TEXTS),
    "special name, assigned later": (with_later_options, *TEXTS),
    "overridden default": (with_overridden_default, *TEXTS),
    "default, assigned later": (with_later_default, *TEXTS),
    "default factory": (with_default_factory, *TEXTS),
    "alias": (with_alias, *TEXTS),
    "configuration": (with_configuration, *TEXTS),
    "label": (with_label, *TEXTS),
}


@pytest.mark.sampled
@pytest.mark.parametrize("what", FACTORIES)
def test_what_a_factory_binds_is_part_of_the_key(what):
    make, one, other = FACTORIES[what]
    first, again, second = (key_in_a_new_process(*make(it)) for it in (one, one, other))
    assert first == again != second


@pytest.mark.parametrize(
    "make", [with_static_method, with_helper, with_injection, with_overridden_default]
)
def test_a_binding_without_a_form_needs_a_name(make, caplog):
    with pytest.raises(NoKey):
        key_in_a_new_process(*make(threading.Lock()))
    assert "name=" in caplog.text
    assert key_in_a_new_process(*make(threading.Lock()), name="north")


def test_a_static_method_of_a_second_class_of_one_name_is_refused():
    north, south = (Keys(*with_static_method(it), b"", None, None) for it in TEXTS)
    assert north.of((), {})
    with pytest.raises(UsageError, match=r"two different classes.*name="):
        south.of((), {})


def test_a_class_in_which_nothing_is_bound_adds_nothing_to_the_key():
    @dataclass(slots=True)
    class Page:
        number: int = 1
        unread = threading.Lock()

        def following(self):
            return __class__(self.number + 1)

    class Query(pydantic.BaseModel):
        text: str = ""
        _seen: int = 0

    keys, args = Keys(load, b"", None, None), ([Page(), Query()],)
    assert keys.related(args, {}) == (keys.of(args, {}), [])


def test_a_counter_in_a_class_does_not_change_the_key(node):
    class Repository:
        calls = 0

        @node.bucket("shop").cached()
        @staticmethod
        def read():
            __class__.calls += 1
            return __class__.calls

    assert Repository.read() == Repository.read() == 1
    Repository.read.invalidate()
    assert Repository.read() == 2


def test_decorating_evaluates_no_lazy_object():
    lazy = pytest.importorskip("django.utils.functional").SimpleLazyObject(pytest.fail)
    assert key_in_a_new_process(*with_decorator(lazy))
    assert key_in_a_new_process(*with_decorator([lazy]))


def with_an_alias(length):
    type Name = Annotated[str, pydantic.Field(max_length=length)]
    type Names[T] = T | Name | list[Names[T]]

    class Form(pydantic.BaseModel):
        names: Names[int]

    return Form(names="a")


def with_an_inner_class(length):
    class Inner(pydantic.BaseModel):
        name: str = pydantic.Field(max_length=length)

    @dataclass
    class Form:
        inner: Inner | None = None

    return Form()


@pytest.mark.parametrize("factory", [with_an_alias, with_an_inner_class])
def test_the_definitions_that_a_field_names_are_bindings(factory):
    """Only their names counted, so two forms with different limits shared their results."""
    one, same, other = (key_in_a_new_process(load, factory(it)) for it in (5, 5, 9))
    assert one == same != other
