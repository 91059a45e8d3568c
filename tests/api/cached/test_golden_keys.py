"""A key changes only if different calls could share it. Releases share results during an upgrade,
and must invalidate each other's."""

import enum
import functools
import ipaddress
import json
from collections import Counter, OrderedDict, namedtuple
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path, PurePosixPath
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from dynamokv.api.cached.keys import Keys

pydantic = pytest.importorskip("pydantic")

Pair = namedtuple("Pair", "a b")
Colour = enum.IntEnum("Colour", "RED")
Right = enum.Flag("Right", "READ WRITE")


@dataclass
class Box[T]:
    x: T
    tags: list = field(default_factory=list, compare=False)

    @functools.cached_property
    def handle(self):
        return object()


@dataclass(frozen=True, slots=True)
class Slotted:
    x: int


@pydantic.dataclasses.dataclass
class Checked:
    x: int


class Query(pydantic.BaseModel, extra="allow"):
    text: str
    limit: int = 10
    tags: list[str] = pydantic.Field(default_factory=list)
    since: datetime | None = None
    _tenant: int = 0


class Text(str):
    pass


class Id(UUID):
    pass


def passing(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


def plain(x, y=2, *rest, marker=object(), **options):  # noqa: B008
    pass


@passing
def decorated(x, y=2):
    pass


def keys_of_usual_calls():
    def nested(x, y=2, marker=object()):  # noqa: B008
        pass

    def measuring(x, measure=len):
        pass

    used, text, moment = Box(1), Text("a"), datetime(2020, 10, 25, 2, 30)
    text.language = "en"
    assert used.handle
    values = {
        "atoms": [None, True, 1, -(10**30), 1.5, "é", b"x"],
        "containers": [(1,), {2, 1}, frozenset("a"), {"b": 1, "a": 2}],
        "subclasses": [OrderedDict(b=1, a=2), Counter("aab"), Pair(1, 2), text, Id(int=1)],
        "enums and classes": [Colour.RED, Right.READ | Right.WRITE, Box, int],
        "dataclasses": [used, Slotted(1), Checked(1)],
        "model with defaults": Query(text="a"),
        "model without": Query(text="a", limit=1, tags=["b"], since="2020-01-01T00:00+01:00", z=1),
        "url": pydantic.HttpUrl("http://a.test/b"),
        "times": [moment, date(2020, 1, 2), time(1, 2), timedelta(1, 2)],
        "offsets": [moment.replace(tzinfo=it) for it in (UTC, timezone(timedelta(hours=-1)))],
        "zone": [moment.replace(tzinfo=ZoneInfo("Europe/Berlin"), fold=it) for it in (0, 1)],
        "texts": [Decimal("1.0"), UUID(int=1), Path("a/b"), PurePosixPath("a")],
        "addresses": [
            make(address)
            for make in (ipaddress.ip_address, ipaddress.ip_network, ipaddress.ip_interface)
            for address in ("10.0.0.1", "::1")
        ],
    }
    keys = {what: Keys(plain, b"b", None, "f").of((it,), {}) for what, it in values.items()}
    for function in (plain, decorated, nested, measuring):
        keys[function.__name__] = Keys(function, b"", None, None).of((1,), {})
    keys["key="] = Keys(decorated, b"", lambda x, y: (x, y), None).of((1,), {})
    return keys


def test_usual_calls_keep_their_keys():
    golden = Path(__file__).with_name("golden_keys.json").read_text("utf-8")
    assert keys_of_usual_calls() == json.loads(golden)
