"""A default that is a marker keeps its identity, and one that is a value is never changed."""

import enum
import pickle
from collections import deque, namedtuple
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
    namedtuple("Absent", "name")("MISSING"),
    type("Text", (str,), {})("MISSING"),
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
