"""Cache keys: equal for equal calls in all processes, and different for all others."""

import enum
import functools
import os
import random
import subprocess
import sys
from collections import OrderedDict, namedtuple
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import PurePosixPath
from uuid import UUID

import pytest

from dynamokv import UsageError
from dynamokv.api.cached.forms import canonical
from dynamokv.api.cached.keys import Keys


@dataclass
class Point:
    x: object


class Colour(enum.IntEnum):
    RED = 1


class Right(enum.Flag):
    READ = 1
    WRITE = 2


class Text(str):
    __slots__ = ()


class Service:
    def method(self):
        return super().__repr__()


def function(x, y=2, *rest, marker=object(), **options):  # noqa: B008
    pass


def key(*args, **kwargs):
    return Keys(function, b"", None, "f").of(args, kwargs)


def test_keys_do_not_change_between_releases():
    assert (
        key({"b": {2, 1}, "a": [None, 1.5, b"x", ("é", date(2020, 1, 2))]})
        == "f:1d004138b8061a2fcc82667f3fb07f63"
    )


def test_spellings_of_one_call_agree():
    assert key(1) == key(x=1) == key(1, 2) == key(y=2, x=1)
    assert key(1, a={"p": 1, "q": 2}, b=2) == key(1, b=2, a={"q": 2, "p": 1})


def test_different_values_have_different_keys():
    values = [
        *(1, 1.0, True, "1", b"1", Text("1"), Text("2"), Decimal(1), Colour.RED, None, "None"),
        *([1], (1,), {1}, frozenset({1}), {1: 1}, namedtuple("N", "a")(1), [[1]], ["1,1"], [1, 1]),
        *(Point(1), Point(True), Point, Colour, Right.READ, Right.READ | Right.WRITE, 10**5000),
        *(date(2020, 1, 1), datetime(2020, 1, 1), datetime(2020, 1, 1, tzinfo=UTC), timedelta(1)),
        *(OrderedDict(a=1, b=2), OrderedDict(b=2, a=1), UUID(int=1), PurePosixPath("1"), "\ud800"),
        *(ip_address(1), ip_address(2), ip_address("::1"), ip_network(1), ip_network("::1")),
        *(ip_interface("10.0.0.1/8"), ip_interface("10.0.0.1/16")),
    ]
    assert len({key(value) for value in values}) == len(values)


def test_random_values_have_equal_forms_only_if_they_are_the_same():
    rng, seen = random.Random(1), {}

    def value(depth):
        if not depth or rng.random() < 0.3:
            return rng.choice([0, 0.0, False, None, "", ",", "'", "','", ")", ":", b",", "0x0"])
        items = [value(depth - 1) for _ in range(rng.randrange(3))]
        return rng.choice([items, tuple(items), Point(items), dict(enumerate(items))])

    for one in (value(3) for _ in range(2000)):
        assert seen.setdefault(canonical(one), repr(one)) == repr(one)
    assert len(seen) == len(set(seen.values())) > 500


def test_pydantic_models():
    pydantic = pytest.importorskip("pydantic")

    class Query(pydantic.BaseModel, extra="allow"):
        tags: set[str]
        _tenant: int = 0

        @functools.cached_property
        def handle(self):
            return object()

    used, private = Query(tags=["b", "a"]), Query(tags=["a", "b"])
    private._tenant = 1
    assert used.handle
    assert key(used) == key(Query(tags=["a", "b"]))
    assert len({key(it) for it in (used, private, Query(tags=[]), Query(tags=[], more=1))}) == 4


def test_urls_of_pydantic():
    url = pytest.importorskip("pydantic").HttpUrl
    assert key(url("http://a.test")) == key(url("http://A.test/")) != key(url("http://a.test/?b"))


def test_what_has_no_stable_form_is_refused_with_the_cure():
    circle = []
    circle.append(circle)
    for value in (object(), Service(), [len], iter([]), circle, Point(Service())):
        with pytest.raises(UsageError, match=r"argument 'x' of f .* key=lambda x, y"):
            key(value)
    with pytest.raises(UsageError, match="result of key="):
        Keys(function, b"", lambda *_, **__: object(), None).of((1,), {})


def test_functions_without_a_name_of_their_own_need_one():
    captured = 1

    def closure():
        return captured

    def recursive():
        return recursive()

    for nameless in (lambda: 1, closure, functools.partial(function, 1), Service().method):
        with pytest.raises(UsageError, match="name="):
            Keys(nameless, b"", None, None)
        assert Keys(nameless, b"", None, "given").of((), {}).startswith("given:")
    for named in (recursive, Service.method, functools.cache(function)):
        assert Keys(named, b"", None, None).name == f"{__name__}.{named.__qualname__}"


@pytest.mark.slow
def test_a_script_and_its_importers_agree_whatever_their_hash_seeds(tmp_path):
    (tmp_path / "app.py").write_text(
        "import enum\nfrom dynamokv.api.cached.keys import Keys\n"
        "class E(enum.Enum): A = 1\ndef f(x): pass\n"
        "print(Keys(f, b'', None, None).of(({*'abcdef', E.A},), {}))",
        "utf-8",
    )
    printed = {
        subprocess.check_output(
            [sys.executable, *how],
            cwd=tmp_path,
            env=os.environ | {"PYTHONHASHSEED": str(seed), "PYTHONPATH": os.pathsep.join(sys.path)},
        )
        for seed, how in enumerate([["app.py"], ["-m", "app"], ["-c", "import app"]])
    }
    assert [it[:6] for it in printed] == [b"app.f:"]
