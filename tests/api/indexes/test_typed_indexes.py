"""Indexes by fields in buckets with a type."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

import pytest
from pydantic import BaseModel, Field, PlainSerializer, RootModel, SecretStr, computed_field
from typing_extensions import TypedDict

from dynamokv import Index, InvalidValue

NEVER, TEXT, DEFAULT = "is never stored", "is stored as text", "from a default or an alias"
EMAIL = Index("email", field="email", unique=True)


@dataclass
class User:
    email: str


class Renamed(BaseModel):
    address: str = Field(validation_alias="email")


class Lenient(Renamed, extra="allow"):
    pass


class Point(NamedTuple):
    x: int


class Clip(TypedDict, total=False):
    length: timedelta


class Video(BaseModel):
    title: str = Field(alias="Title")
    draft: str = Field("", exclude=True)
    length: timedelta | None
    seconds: Annotated[timedelta, PlainSerializer(lambda it: it.total_seconds())]
    shown: Annotated[timedelta, PlainSerializer(lambda it: it.total_seconds(), when_used="json")]
    marks: Sequence[timedelta]
    price: Decimal
    at: datetime
    ratio: Fraction
    host: IPv4Address
    file: Path
    token: SecretStr
    owner: User | Clip | None
    point: Point
    clips: dict[str, Clip]
    notes: Any
    sequel: "Video | None"

    @computed_field
    def slug(self) -> str:
        return self.title


def warnings_in(caplog):
    return [it.getMessage() for it in caplog.records if it.name == "dynamokv.indexes"]


@pytest.mark.parametrize(
    ("kind", "paths", "problem"),
    [
        (Video, "title seconds price at file token owner.email notes.a.b sequel.title", None),
        (Video, "Title draft slug titel title.a owner.mail point.x sequel.sequel.a", NEVER),
        (Video, "length shown marks ratio host owner.length clips.a.length sequel.length", TEXT),
        (Renamed, "email", NEVER),
        (Lenient, "email", NEVER),
        (Lenient, "address extra extra.part", None),
        (Point, "x", NEVER),
        (int, "x", NEVER),
        (dict, "x x.y", None),
        (RootModel[User], "email", None),
        (RootModel[User], "root", NEVER),
    ],
)
def test_a_creation_warns_of_the_paths_that_do_not_suit(
    simulated, key, caplog, kind, paths, problem
):
    first, *others = paths = paths.split()
    simulated[0].atomic(key, type=kind).create_index(Index("i", field=first, sort_by=others))
    for path, warning in zip(paths if problem else [], warnings_in(caplog), strict=True):
        assert f"{path!r} {problem}" in warning


@pytest.mark.parametrize("is_stored", [True, False])
@pytest.mark.parametrize(
    "use",
    [
        lambda kv, users: users.put("ada", Renamed(email="a@x")),
        lambda kv, users: users.ordered("p").put("ada", Renamed(email="a@x")),
        lambda kv, users: users.batch_put({"ada": Renamed(email="a@x")}).raise_for_errors(),
        lambda kv, users: kv.transact(lambda tx: tx[users].put("ada", Renamed(email="a@x"))),
        lambda kv, users: [*users.query("email", "a@x")],
    ],
)
def test_the_first_use_by_another_type_warns(store, key, caplog, is_stored, use):
    declared = [] if is_stored else [EMAIL]
    old = store.atomic(key, type=User, indexes=declared)
    if is_stored:
        old.create_index(EMAIL)
    old["bob"] = User("b@x")
    for _ in range(2):
        use(store, store.atomic(key, type=Renamed, indexes=declared))
    [warning] = warnings_in(caplog)
    assert f"type=Renamed, whose field 'email' {NEVER}" in warning


def test_decimals_are_sorted_as_numbers(simulated, key):
    prices = simulated[0].atomic(key, type=dict[str, Decimal])
    prices.create_index(Index("price", field="shop", sort_by="price"))
    prices.batch_put({it: {"shop": Decimal(1), "price": Decimal(it)} for it in ("10", "9.5")})
    assert [it.key for it in prices.query("price", 1)] == ["9.5", "10"]


@dataclass
class Account(User):
    plan: str = "free"
    roles: list[str] = field(default_factory=lambda: ["guest"])
    boss: User = field(default_factory=lambda: User("boss@x"))
    phone: str | None = None


@pytest.mark.parametrize(
    ("kind", "options", "warns"),
    [
        (Account, {"field": "plan"}, True),
        (Account, {"each": "roles"}, True),
        (Account, {"field": "email", "sort_by": "boss.email"}, True),
        (Renamed, {"field": "address"}, True),
        (Account, {"field": "phone"}, False),
    ],
)
def test_items_that_are_stored_without_a_field_are_counted(
    simulated, key, caplog, kind, options, warns
):
    simulated[0].atomic(key).batch_put({"ada": {"email": "a@x"}, "bob": {"email": "b@x"}, "x": 1})
    users = simulated[0].atomic(key, type=kind)
    report = users.create_index(Index("i", **options))
    assert (report, report.lacking, "lacking=3" in repr(report)) == ((3, 0, 0, []), 3, True)
    assert (users.check_index("i").lacking, caplog.text.count(DEFAULT)) == (3, 2 * warns)
    for name in "ada", "bob":
        users.update(name, lambda it: it)
    assert users.check_index("i").lacking == (1 if warns else 3)
    assert caplog.text.count(DEFAULT) == 2 * warns


@pytest.mark.parametrize("limit", [None, 2])
def test_a_match_that_does_not_fit_is_left_out(store, key, caplog, limit):
    plain = store.atomic(key)
    plain.create_index(Index("state", field="state"))
    plain.batch_put({it: {"state": "open"} for it in "bd"})
    plain.batch_put({it: {"state": "open", "kind": "sms"} for it in "ac"})
    plain["e"] = {"state": "done", "kind": "sms"}
    jobs = store.atomic(key, type=dict[Literal["state"], str])
    assert [it.key for it in jobs.query("state", "open", limit=limit)] == ["b", "d"]
    assert caplog.text.count("leaves out an item") == 1
    with pytest.raises(InvalidValue, match="'e'"):  # no match fits, so the type may be wrong
        [*jobs.query("state", "done")]
