"""Functions and classes that have one name get different keys, or are refused."""

import enum
import functools
import runpy
import sys
import threading
import types
from collections import namedtuple
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, cast

import pytest

from dynamokv import UsageError
from dynamokv.api.cached import definitions
from dynamokv.api.cached.keys import Keys

MODULE = """
import functools, threading
from dataclasses import dataclass

def locked(function):
    lock = threading.Lock()
    return functools.wraps(function)(lambda *args: lock and function(*args))

@dataclass
class Query:
    lock = threading.Lock()

db = threading.Lock()

@locked
def load(query, db=db):
    return db

keys.append(key(load, Query()))
"""


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(definitions, "_definitions", {})


def key(function, *args, name=None, bucket=b""):
    return Keys(function, bucket, None, name).of(args, {})


def refusal(cure="name="):
    return pytest.raises(UsageError, match=cure)


def for_tenant(tenant):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*args):
            return tenant, function(*args)

        return wrapper

    return decorate


class ForTenant:
    def __init__(self, tenant, function):
        self.tenant = tenant
        functools.update_wrapper(self, function)

    def __call__(self):
        return self.tenant


def load(x=0):
    return x


def test_a_second_function_of_one_name_needs_a_name_or_another_bucket():
    def read():
        return "salary"

    first = key(read)

    def read():
        return "lamp"

    with refusal(r"read too \(see line \d+ of .*test_definitions.py.*name="):
        key(read)
    assert len({first, key(read, name="product"), key(read, bucket=b"other")}) == 3


def test_a_factory_may_make_the_same_function_again():
    def make(limit):
        @for_tenant("all")
        @functools.cache
        def read(x, limit=limit, marker=object(), convert=load):  # noqa: B008
            return [it for it in x if it in {"a", "b"}]

        return read

    assert key(make(1), 1) == key(make(1), 1) != key(make(2), 1)


def test_a_default_that_a_factory_binds_is_refused_even_for_the_first_function():
    def make(db):
        def read(db=db):
            pass

        return read

    for db in (threading.Lock(), lambda: 1, [].append):
        with refusal(r"default of 'db'.*name=.*key="):
            key(make(db))
        assert key(make(db), 1) == key(make(None), 1)
        assert key(make(db), name="north") != key(make(db), name="south")


@pytest.mark.parametrize("defaults", ["threading.Lock(), threading.Lock()", "min, max"])
def test_a_default_that_a_loop_binds(defaults):
    keys = []
    source = f"for db in ({defaults}):\n def read(*, db=db): pass\n keys.append(key(read))"
    with refusal("default of 'db'"):
        exec(source, {"__name__": "app", "key": key, "keys": keys, "threading": threading})  # noqa: S102
    assert len(keys) == 1


@pytest.mark.parametrize("wrap", [lambda tenant, f: for_tenant(tenant)(f), ForTenant])
def test_one_function_under_different_decorators(wrap):
    assert key(wrap("north", load)) == key(wrap("north", load))
    for other in (load, wrap("south", load), wrap(threading.Lock(), load)):
        with refusal():
            key(other)


def test_functions_that_differ_in_an_attribute():
    def make(tenant):
        def read():
            return read.tenant

        read.tenant = tenant
        return read

    assert key(make("north")) == key(make("north"))
    with refusal():
        key(make("south"))


def test_attributes_that_a_factory_sets_after_decorating(node):
    def make(tenant):
        @node.bucket("shop").cached()
        def read():
            read.calls += 1
            return read.tenant

        read.tenant, read.calls = tenant, 0
        return read

    north, south, again = make("north"), make("south"), make("north")
    assert [north(), south(), north(), again()] == ["north", "south", "north", "north"]
    north.invalidate()
    assert (again(), north.calls, again.calls) == ("north", 1, 1)
    north.tenant = "west"
    assert north() == "west"
    with refusal("attribute 'tenant'.*name="):
        make(threading.Lock())()


def test_attributes_tell_functions_apart_across_processes():
    def key_in_a_new_process(**attributes):
        def read():
            return load(read)

        definitions._definitions.clear()
        vars(read).update(attributes)
        return key(read)

    assert key_in_a_new_process(tenant="north") != key_in_a_new_process(tenant="south")
    assert key_in_a_new_process(unread=threading.Lock()) == key_in_a_new_process()


def test_a_decorators_default_replaces_the_functions():
    wrapper = functools.wraps(load)(lambda x=1: load(x))
    assert key(wrapper) == key(wrapper, 1) != key(wrapper, 0)


def test_a_borrowed_name_hides_no_state():
    def make(price):
        class Shop:
            def price(self=None):
                return price

        return Shop.price

    for function in (functools.update_wrapper(functools.partial(load, 1), load), make(1)):
        with refusal():
            key(function)


def test_a_module_may_run_again(tmp_path):
    keys, path = [], tmp_path / "app.py"
    path.write_text(MODULE, "utf-8")
    for name in ("__main__", "app", "app"):
        runpy.run_path(str(path), {"key": key, "keys": keys}, name)
    assert keys == keys[:1] * 3


def test_modules_of_one_name_with_different_globals():
    def run(tenant):
        scope = {"__name__": "plugin", "TENANT": tenant}
        exec("def read(): return TENANT", scope)  # noqa: S102
        return key(scope["read"])

    assert run("north") == run("north")
    with refusal():
        run("south")


def test_in_a_notebook_the_code_is_part_of_the_key(monkeypatch):
    main = types.ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", main)

    def cell(result):
        exec(f"def read(): return {result}", vars(main))  # noqa: S102
        return key(main.read)

    assert cell(1) == cell(1) != cell(2)


def with_attribute(tenant):
    @dataclass(slots=True)
    class Repository:
        x: int = 1
        owner = tenant

    return Repository()


def with_method(tenant):
    @dataclass
    class Repository:
        @property
        def owner(self):
            return tenant

    return Repository()


@pytest.mark.parametrize(
    "make",
    [
        with_attribute,
        with_method,
        lambda tenant: namedtuple("Row", tenant)(1),
        lambda tenant: enum.Enum("Tenant", {"OWN": tenant}).OWN,
    ],
)
def test_different_classes_of_one_name(make):
    assert key(load, make("north")) == key(load, make("north"))
    with refusal(r"two different classes.*key="):
        key(load, make("south"))


def with_a_special_attribute(text):
    @dataclass
    class Row:
        __tablename__ = text

    return Row()


def with_a_special_method(text):
    @dataclass(frozen=True, order=True, slots=True)
    class Label:
        tags: list[str] = field(default_factory=lambda: ["new"])

        def __str__(self):
            return text

    return Label()


def dataclass_with_a_field(name):
    return make_dataclass("Columns", [name])


def model_with_a_field(name):
    return pytest.importorskip("pydantic").create_model("Form", **{name: (int, 1)})


def with_an_alias(alias):
    pydantic = pytest.importorskip("pydantic")

    class Body(pydantic.BaseModel):
        id: Annotated[int, pydantic.AfterValidator(lambda it: it)] = pydantic.Field(1, alias=alias)

    return Body()


@pytest.mark.parametrize(
    "make",
    [
        with_a_special_attribute,
        with_a_special_method,
        dataclass_with_a_field,
        model_with_a_field,
        with_an_alias,
    ],
)
def test_classes_that_differ_only_under_special_names(make):
    keys = Keys(load, b"", None, "load")
    assert keys.of((make("north"),), {}) == keys.of((make("north"),), {})
    with refusal(r"two different classes.*key="):
        keys.of((make("south"),), {})


def test_the_suggested_key_function_takes_the_same_arguments():
    def search(db: object, *words: str, limit: int = 10, **filters: str) -> None: ...

    with refusal(r"key=lambda db, \*words, limit, \*\*filters: "):
        key(search, object())


def test_a_factory_may_make_the_same_model_with_a_cached_method_again(node):
    pydantic, runs = pytest.importorskip("pydantic"), []

    def make():
        class Order(pydantic.BaseModel):
            id: int = 1
            _seen: int = 0

            @node.bucket("shop").cached()
            def total(self):
                return id(type(self))

        runs.append(Order)
        return Order()

    assert make().total() == make().total() == id(runs[0])


def test_annotations_are_not_evaluated(node, request):
    @dataclass
    class Place:
        x: int

        @node.cached(name=request.node.name)
        @for_tenant("north")
        def distance(self, other: Place) -> ForTypeCheckers:  # noqa: F821
            return other.x - self.x

    assert Place(1).distance(Place(4)) == ("north", 3)
    Place(1).distance.invalidate(Place(4))


def first[T](items: list[T]) -> T | OnlyForTypeCheckers:  # noqa: F821
    return cast(T, items[0])


class Stack[T]:
    @staticmethod
    def top(items):
        return cast(T, items[-1])


def bounded(kind):
    def bound[T: kind]():
        return T.__bound__

    return bound


def test_a_function_may_use_its_type_parameters():
    """They were taken for variables of a factory."""
    assert key(first, [1]) != key(first, [2])
    assert key(Stack.top, [1]) != key(Stack.top, [2])
    with refusal():
        key(bounded(int))
