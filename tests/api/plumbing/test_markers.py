"""A default that is a marker keeps its identity, and one that is a value is never changed."""

import enum
import json
import pickle
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from copy import deepcopy
from dataclasses import dataclass
from types import SimpleNamespace
from unittest import mock

import pytest

import dynamokv
from dynamokv.testing import Ring


class Named:
    def __init__(self, name):
        self.name = name


class Slotted:
    __slots__ = ("name",)
    __init__ = Named.__init__


@dataclass
class Unset:
    pass


@dataclass
class Record:
    name: str


@dataclass(frozen=True, slots=True)
class Frozen:
    content: object


MARKERS = [
    object(),
    Named("MISSING"),
    Slotted("MISSING"),
    Named,
    Unset(),
    Frozen(1),
    enum.Enum("Absent", "KEY").KEY,
    mock.sentinel.MISSING,
    (object(),),
]


@pytest.fixture(scope="module", params=[None, pickle], ids=["cbor", "pickle"])
def kv(request):
    with Ring(1, partitions=8, serializer=request.param) as ring:
        yield ring[0]


@pytest.fixture(params=["bucket", "atomic", "ordered"])
def bucket(kv, request):
    name = request.node.name[-60:]
    if request.param == "atomic":
        return kv.atomic(name)
    ordinary = kv.bucket(name, resolver="latest")
    return ordinary.ordered("all") if request.param == "ordered" else ordinary


def test_a_marker_keeps_its_identity(bucket):
    """The function got a copy of a marker with a name, and took a new key for a known one."""
    for number, marker in enumerate(MARKERS):
        key = str(number)
        assert bucket.batch_get([key], marker)[key] is marker
        assert bucket.wait(key, None, default=marker).value is marker
        bucket.update(key, lambda found, it=marker: found is it, default=marker)
        assert bucket.get(key) is True, marker


def test_an_update_changes_a_copy_of_its_default(bucket):
    """One customer's item was in the next one's cart."""
    cases = [
        ({"items": []}, lambda it: it["items"].append("tea")),
        (deque(), lambda it: it.append("tea")),
        (([],), lambda it: it[0].append("tea")),
        (Frozen([]), lambda it: it.content.append("tea")),
        (SimpleNamespace(), lambda it: setattr(it, "item", "tea")),
        (Record("guest"), lambda it: setattr(it, "name", "tea")),
    ]
    for number, (default, change) in enumerate(cases):
        before = deepcopy(default)
        bucket.update(str(number), lambda it, do=change: do(it) or repr(it), default=default)
        assert "tea" in bucket.get(str(number))
        assert default == before


def test_results_share_no_changeable_default(bucket):
    empty = []
    found = bucket.batch_get(["ada", "bob"], empty)
    found["ada"].append("tea")
    bucket.wait("ada", None, default=empty).value.append("milk")
    assert found["bob"] == empty == []


@pytest.mark.parametrize("kv", [pickle], indirect=True)
@pytest.mark.parametrize("kind", [Named, Slotted])
def test_a_value_that_looks_like_a_marker_is_restored(bucket, kind):
    guest = kind("guest")
    bucket.update("ada", lambda it: setattr(it, "name", "Ada") or it, default=guest)
    with pytest.raises(dynamokv.UsageError, match="in place"):
        bucket.update("bob", lambda it: setattr(it, "name", "Bob"), default=guest)
    assert (bucket.get("ada").name, guest.name) == ("Ada", "guest")


@pytest.mark.parametrize("kv", [None], indirect=True)
def test_a_dataclass_is_a_value_where_it_can_be_stored(kv):
    guest = Record("guest")
    assert kv.bucket("guests").batch_get(["ada"], guest)["ada"] is guest
    assert kv.bucket("guests", type=Record).batch_get(["ada"], guest)["ada"] is not guest


@dataclass
class Sales:
    tally: dict[str, int]


LOST = [
    Counter(),
    defaultdict(list),
    OrderedDict(),
    frozenset(),
    namedtuple("Point", "x y")(0, 0),
    enum.IntEnum("Level", "LOW").LOW,
    {"days": [Counter()]},
    {enum.StrEnum("Day", "MONDAY").MONDAY: 0},
]


def add_tea(tally):
    tally.update({"tea": 3})
    return tally


@pytest.mark.parametrize("kv", [None], indirect=True)
def test_a_default_that_would_come_back_as_another_class_is_refused(bucket):
    """Only the first call got a Counter. The later ones replaced its counts."""
    bucket.put("stored", {})
    for default in LOST:
        for key in ("missing", "stored"):
            with pytest.raises(dynamokv.UsageError, match="another class"):
                bucket.update(key, pytest.fail, default=default)
    for _ in range(2):
        bucket.update("missing", lambda it: add_tea(Counter(it)), default={})
    assert bucket.get("missing") == {"tea": 6}


def test_a_default_passes_where_its_class_comes_back(kv):
    tallies = kv.atomic("tallies", type=Counter[str])
    for _ in range(2):
        tallies.update("monday", add_tea, default=Counter())
    assert tallies["monday"] == {"tea": 6}


@pytest.mark.parametrize(
    ("kind", "default"),
    [(dict[str, int], Counter()), (Sales, Sales(Counter())), (frozenset[int], set())],
)
def test_a_default_that_the_type_would_convert_is_refused(kv, kind, default):
    with pytest.raises(dynamokv.UsageError, match="another class"):
        kv.atomic("converted", type=kind).update("monday", pytest.fail, default=default)


def test_a_custom_serializer_is_asked_what_comes_back():
    as_text = SimpleNamespace(
        dumps=lambda it: json.dumps(it, default=str).encode(), loads=json.loads
    )
    with Ring(1, partitions=8, serializer=as_text) as ring:
        bucket = ring[0].atomic("b")
        with pytest.raises(dynamokv.UsageError, match="tuple"):
            bucket.update("a", pytest.fail, default={"at": (0, 0)})
        assert bucket.update("a", lambda _: 1, default=object()) == 1
    with Ring(1, partitions=8, serializer=pickle) as ring:
        assert ring[0].atomic("b").update("a", add_tea, default=Counter()) == {"tea": 3}
