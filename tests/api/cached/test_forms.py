"""Arguments that a function can tell apart have different keys, or are refused."""

import builtins
import enum
import functools
import sys
import time
import types
from collections import defaultdict, deque
from dataclasses import InitVar, dataclass, field
from datetime import date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from ipaddress import IPv4Address, ip_network
from pathlib import PurePosixPath, PureWindowsPath
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from dynamokv import UsageError
from dynamokv.api.cached.keys import Keys, NoKey

NOON = datetime(2020, 1, 1, 12)
HOUR = timedelta(hours=1)


def key(value):
    return Keys(lambda x: x, b"", None, "f").of((value,), {})


def assert_apart(*values):
    assert len(set(map(key, values))) == len(values)


def holding(value, **state):
    for name, it in state.items():
        object.__setattr__(value, name, it)
    return value


@dataclass
class Api[T]:
    host: str = "h"


@pytest.mark.parametrize("slots", [{}, {"__slots__": ("user",)}], ids=["dict", "slot"])
@pytest.mark.parametrize(
    ("base", "arguments"),
    [
        *[(base, ()) for base in (Api, str, float, list, dict, set, Decimal, timedelta)],
        (date, (2020, 1, 1)),
        (datetime, (2020, 1, 1)),
        (UUID, ("0" * 32,)),
        (PurePosixPath, ("a",)),
        (IPv4Address, (1,)),
    ],
)
def test_the_attributes_of_a_subclass_count(base, arguments, slots):
    kind = type("Sub", (base,), slots)
    ada, bob, again = (holding(kind(*arguments), user=it) for it in ("ada", "bob", "ada"))
    assert_apart(base(*arguments), kind(*arguments), ada, bob)
    assert key(ada) == key(again)
    with pytest.raises(UsageError, match="key="):
        key(holding(ada, user=object()))


def test_state_of_a_dataclass_outside_its_fields():
    @dataclass
    class Login:
        token: InitVar[str]
        later: int = field(init=False)

        def __post_init__(self, token):
            self.user = token

    @dataclass
    class Rows(list):
        pass

    @dataclass
    class Queue(deque):
        pass

    full = Rows()
    full.append(1)
    assert_apart(Login("ada"), Login("bob"), Rows(), full, Api[int](), Api[str]())
    with pytest.raises(UsageError, match="key="):
        key(Queue())


def test_the_value_of_a_cached_property_counts():
    @dataclass
    class Request:
        @functools.cached_property
        def user(self):
            return "ada"

    ada, bob = (holding(Request(), user=it) for it in ("ada", "bob"))
    assert_apart(Request(), ada, bob, [ada, bob], [bob, ada])
    with pytest.raises(NoKey):
        key(holding(Request(), user=deque()))
    network = ip_network("10.0.0.0/8")
    assert network.broadcast_address
    assert key(network) == key(ip_network("10.0.0.0/8"))


def test_subclasses_cannot_hide_what_they_hold():
    class Masked(UUID):
        def __str__(self):
            return "***"

    class Visible(list):
        def __iter__(self):
            return iter(self[:1])

    class Bag(dict):
        pass

    class Coarse(datetime):
        def isoformat(self):
            return super().isoformat(timespec="hours")

    assert_apart(Coarse(2020, 1, 1, 0, 1), Coarse(2020, 1, 1, 0, 2))
    assert_apart(Masked(int=1), Masked(int=2), Visible([1, 2]), Visible([1, 3]))
    assert_apart(Bag(a=1), holding(Bag(), a=1), defaultdict(list), defaultdict(int))
    assert_apart(PurePosixPath("a"), PureWindowsPath("a"))
    assert_apart(*(time.struct_time((2020, *[1] * 8, "Z", offset)) for offset in (0, 3600)))


def test_members_that_an_enum_makes_up():
    class Code(enum.Enum):
        KNOWN = 1

        @classmethod
        def _missing_(cls, value):
            return holding(object.__new__(cls), _name_="UNKNOWN", _value_=value)

    assert_apart(Code(1), Code(2), Code(3))


def test_times_with_one_offset_and_different_zones():
    class Rules(tzinfo):
        def utcoffset(self, moment):
            return moment and HOUR

    zones = [None, timezone(HOUR), timezone(HOUR, "CET"), timezone(HOUR, "WAT")]
    for name in ("Europe/Berlin", "Africa/Lagos"):
        zones += [ZoneInfo(name), holding(Rules(), zone=name)]
    assert_apart(NOON.replace(fold=1), *(NOON.replace(tzinfo=zone) for zone in zones))
    with pytest.raises(UsageError, match=r"time zone.*key="):
        key(NOON.replace(tzinfo=Rules()))


def test_zones_of_dateutil():
    tz = pytest.importorskip("dateutil.tz")
    assert_apart(*(NOON.replace(tzinfo=tz.gettz(it)) for it in ("Europe/Berlin", "Africa/Lagos")))


def test_a_proxy_is_refused():
    class Lazy:
        __class__ = dict

    with pytest.raises(UsageError, match=r"proxy.*key="):
        key(Lazy())


def test_all_state_of_a_pydantic_model():
    pydantic = pytest.importorskip("pydantic")

    class Filter(pydantic.BaseModel, extra="allow"):
        owner: str | None = None
        tags: list[int] = pydantic.Field(default_factory=list)
        page: int = pydantic.Field(default_factory=lambda: 1)
        hidden: int = pydantic.Field(0, exclude=True)
        _tenant: int = 0

    changed = Filter()
    changed.tags.append(1)
    one, other = Filter(_tenant=1), Filter(_tenant=0)
    other._tenant = 1
    assert_apart(
        *(Filter(), Filter(owner=None), Filter(tags=[]), Filter(page=1), Filter(hidden=1)),
        *(changed, Filter(tags=[1]), one, other, holding(Filter(), user="ada")),
    )
    with pytest.raises(UsageError, match="key=") as refusal:
        key(Filter(password=pydantic.SecretStr("hunter2")))
    assert "hunter2" not in str(refusal.value)


def test_attrs():
    attrs = pytest.importorskip("attrs")

    @attrs.define
    class Alone:
        user: str

    @attrs.define
    class Derived(Api):
        user: str

    assert_apart(Derived("ada"), Derived("bob"))
    with pytest.raises(UsageError, match="key="):
        key(Alone("ada"))


def test_a_generic_class_of_a_script_has_one_key_in_all_its_processes(monkeypatch):
    """A worker of ``multiprocessing`` had another key, so ``invalidate`` missed its result."""
    keys = set()
    for module in ("__main__", "__mp_main__", "shop"):
        monkeypatch.setitem(sys.modules, module, types.ModuleType(module))
        sys.modules[module].__file__ = "shop.py"
        monkeypatch.setattr(Api, "__module__", module)
        keys.add(key(Api[Api]()))
    assert len(keys) == 1


def test_a_template_string_is_refused():
    with pytest.raises(UsageError, match="key="):
        key(t"at {NOON}")


@pytest.mark.skipif(sys.version_info < (3, 15), reason="needs frozendict")
def test_a_frozendict_is_part_of_the_key():
    """It was refused as an argument, and left out as a default, whose change was not noticed."""
    frozen = builtins.frozendict
    assert_apart({"a": 1}, frozen(a=1), frozen(a=True), frozen(b=1), frozen())
    assert key(frozen(a=1, b=2)) == key(frozen(b=2, a=1))
    functions = [lambda rates=rates: rates for rates in (frozen(tax=7), frozen(tax=19))]
    assert len({Keys(it, b"", None, "f").of((), {}) for it in functions}) == 2


@pytest.mark.skipif(sys.version_info < (3, 15), reason="needs sentinel")
def test_a_sentinel_is_accepted_only_as_the_default():
    missing = builtins.sentinel("MISSING")
    keys = Keys(lambda x=missing: x, b"", None, "f")
    assert keys.of((), {}) == keys.of((missing,), {}) != keys.of(("MISSING",), {})
    with pytest.raises(UsageError, match="key="):
        keys.of((builtins.sentinel("MISSING"),), {})
