"""Indexes by fields in buckets with a type."""

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from fractions import Fraction
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import cbor2
import pytest
from pydantic import (
    BaseModel,
    Field,
    PlainSerializer,
    RootModel,
    SecretStr,
    computed_field,
    model_serializer,
)
from typing_extensions import TypedDict

from dynamokv import Index, IndexNotReady, InvalidValue, UniqueViolation, UsageError, sort_key
from dynamokv.testing import Ring
from tests.documents import ROOT
from tests.support.indexed import indexed

NEVER, TEXT = "is never stored", "is stored as text"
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
    sequel: Video | None

    @computed_field
    def slug(self) -> str:
        return self.title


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
def test_a_creation_refuses_the_paths_that_do_not_suit(simulated, key, kind, paths, problem):
    bucket = simulated[0].atomic(key, type=kind)
    for path in paths.split():
        with pytest.raises(UsageError, match=f"{path!r} {problem}") if problem else nullcontext():
            bucket.create_index(Index(path, field=path, sort_by=path))
    assert len(bucket.indexes()) == (0 if problem else len(paths.split()))


def class_with(**fields):
    """A dataclass. A field is a type, or a pair of a type and a default."""
    specs = [(name, *it) if type(it) is tuple else (name, it) for name, it in fields.items()]
    return make_dataclass("Changed", specs)


SERIAL = UUID(int=7)
WRITES = [
    lambda kv, users, user: users.put("eve", user),
    lambda kv, users, user: users.ordered("p").put("eve", user),
    lambda kv, users, user: users.batch_put({"eve": user}, partial=True).raise_for_errors(),
    lambda kv, users, user: kv.transact(lambda tx: tx[users].put("eve", user)),
]


@pytest.mark.parametrize("use", [*WRITES, lambda kv, users, user: [*users.query("email", "a")]])
@pytest.mark.parametrize(
    "user", [Renamed(email="a"), class_with(mail=str)("a"), class_with(email=UUID)(SERIAL)]
)
def test_a_class_that_renames_or_retypes_the_field_is_refused(store, key, use, user):
    """It gave a unique address to a second user."""
    store.atomic(key, type=User).create_index(EMAIL)
    for _ in range(2):
        with pytest.raises(UsageError, match=r"does not suit.*'email'"):
            use(store, store.atomic(key, type=type(user)), user)
    assert store.atomic(key).estimated_count() == 0


@pytest.mark.parametrize("by_function", [False, True])
@pytest.mark.parametrize(("stored", "new"), [(str(SERIAL), SERIAL), (7, "7")])
def test_a_retyped_class_is_refused_by_the_items_alone(simulated, key, by_function, stored, new):
    """No class has used the index, as after a command or a restore."""
    function = Index("email", lambda it: it["email"] if type(it) is dict else it.email, unique=True)
    indexes = [function if by_function else EMAIL]
    indexed(simulated[0], key, indexes)["ada"] = {"email": stored}
    users = simulated[0].atomic(key, type=(kind := class_with(email=type(new))), indexes=indexes)
    with pytest.raises(UsageError, match="does not suit"):
        users["eve"] = kind(new)
    with pytest.raises(UsageError, match="does not suit"):
        users.create_index(indexes[0])


@pytest.mark.parametrize(
    ("old", "new"), [(7, Decimal(7)), (7, 7.0), ("a", StrEnum("Letter", "a").a)]
)
def test_a_type_with_the_same_keys_passes(simulated, key, old, new):
    before, after = class_with(email=type(old)), class_with(email=type(new))
    indexed(simulated[0], key, [EMAIL], type=before)["ada"] = before(old)
    with pytest.raises(UniqueViolation):
        simulated[0].atomic(key, type=after)["eve"] = after(new)


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("default", [None, "free"])
def test_an_older_class_writes_unless_its_item_would_read_a_default(store, key, write, default):
    newer = class_with(email=str, plan=(str | None, default))
    indexed(store, key, [Index("plan", field="plan")], type=newer)["ada"] = newer("a", "paid")
    old = store.atomic(key, type=User)
    with pytest.raises(UsageError, match=NEVER) if default else nullcontext():
        write(store, old, User("e"))
    assert old.expire("ada", 60)
    assert old.delete("ada")


@pytest.mark.parametrize("plan", ["paid", None])
def test_an_older_class_updates_an_item_but_does_not_replace_it(simulated, key, plan):
    """Its put removed the field, so the item read the default, but no query of that found it."""
    newer = class_with(email=str, plan=(str | None, "free"))
    users = indexed(simulated[0], key, [Index("plan", field="plan")], type=newer)
    users["ada"] = newer("a", plan)
    old = simulated[0].atomic(key, type=User)
    old.update("ada", lambda _: User("b"))
    with pytest.raises(UsageError, match=NEVER):
        old["ada"] = User("c")
    assert users["ada"] == newer("b", plan)


def test_a_class_that_cannot_read_an_item_does_not_prolong_it_without_its_entry(simulated, key):
    """The entry kept its earlier expiry, and queries then missed the item."""
    by_email = Index("email", lambda it: it.email)
    users = indexed(simulated[0], key, [by_email], type=User)
    users.put("ada", User("a@x"), ttl=10)
    with pytest.raises(UsageError):
        simulated[0].atomic(key, type=int, indexes=[by_email]).expire("ada", 3600)
    assert users.read("ada").ttl <= 10


def test_a_class_that_renames_an_optional_field_is_refused(simulated, key):
    """Only its unknown field tells it from the older class of a rolling deploy."""
    before, after = (class_with(name=str, **{it: (str | None, None)}) for it in ("email", "mail"))
    indexed(simulated[0], key, [EMAIL], type=before)["ada"] = before("Ada", "a")
    with pytest.raises(UsageError, match=NEVER):
        simulated[0].atomic(key, type=after)["eve"] = after("Eve", "a")
    with pytest.raises(UsageError, match=NEVER):
        simulated[0].atomic(key, type=after).update("ada", lambda _: after("Ada", "b"))


def member(name, **fields):
    """A member of a union, whose name is also that of its first field."""
    specs = [(k, *it) if type(it) is tuple else (k, it) for k, it in fields.items()]
    return make_dataclass(name, [(name[0].lower(), int), *specs])


ADMIN, GUEST = member("Admin", email=str), member("Guest", email=str)


@pytest.mark.parametrize("first", [ADMIN | GUEST, ADMIN])
@pytest.mark.parametrize(
    "renamed",
    [
        member("Guest", mail=str),
        member("Guest", a=str),
        member("Gast", mail=str),
        member("Visitor", mail=str, since=(int, 0)),
        make_dataclass("Admin", [("g", int), ("mail", str)]),
    ],
)
def test_a_union_that_renames_the_field_in_one_member_is_refused(simulated, key, first, renamed):
    """It passed as a new member without the field, and took a unique address again."""
    indexed(simulated[0], key, [EMAIL], type=first)
    simulated[0].atomic(key, type=ADMIN | GUEST)["ada"] = GUEST(1, "a")
    users = simulated[0].atomic(key, type=ADMIN | renamed)
    with pytest.raises(UsageError, match="no longer stores the field 'email'"):
        users["eve"] = renamed(2, "a")
    simulated[0].atomic(key).drop_index("email")
    users["eve"] = renamed(2, "a")


@pytest.mark.parametrize("gains", [False, True])
def test_a_union_that_also_gains_or_loses_a_member_does_not_hide_a_rename(simulated, key, gains):
    indexed(simulated[0], key, [EMAIL], type=ADMIN | GUEST | (ADMIN if gains else member("Bot")))
    renamed, staff = member("Guest", mail=str), member("Staff", email=str) if gains else ADMIN
    with pytest.raises(UsageError, match="no longer stores the field 'email'"):
        simulated[0].atomic(key, type=ADMIN | renamed | staff)["eve"] = renamed(2, "a")


class Signed(BaseModel):
    g: int
    mail: str

    @model_serializer(mode="wrap")
    def _signed(self, dump):
        return dump(self) | {"version": 2}


class Hiding(BaseModel):
    g: int
    email: str = Field(validation_alias="mail")

    @model_serializer
    def _renamed(self):
        return {"g": self.g, "mail": self.email}


@pytest.mark.parametrize("user", [Signed(g=2, mail="a"), Hiding(g=2, mail="a")])
def test_a_member_with_a_serializer_has_to_store_the_field(simulated, key, user):
    indexed(simulated[0], key, [EMAIL], type=ADMIN | GUEST)
    users = simulated[0].atomic(key, type=ADMIN | type(user))
    users["ada"] = ADMIN(1, "a")
    with pytest.raises(UsageError, match="no longer stores the field 'email'"):
        users["eve"] = user


def test_an_update_does_not_hide_a_rename_behind_the_field_that_it_keeps(simulated, key):
    class Optional(Signed):
        mail: str | None = None

    indexed(simulated[0], key, [EMAIL], type=GUEST)
    users = simulated[0].atomic(key, type=Optional)
    simulated[0].atomic(key)["eve"] = {"g": 2, "email": "e"}
    with pytest.raises(UsageError, match="no longer stores the field 'email'"):
        users.update("eve", lambda it: it.model_copy(update={"mail": "a"}))


def test_a_union_may_gain_lose_and_extend_members(simulated, key):
    bot, wider = member("Bot", url=str), member("Bot", url=str, port=(int, 80))
    renamed, grown = member("Gast", email=str), member("Guest", email=str, x=(int, 0))
    indexed(simulated[0], key, [EMAIL], type=ADMIN | GUEST)["ada"] = ADMIN(1, "a")
    for kind in GUEST | bot, renamed | wider, grown | wider, bot, bot | member("Cat", lives=int):
        users = simulated.client().atomic(key, type=ADMIN | kind)
        users["other"] = ADMIN(2, "b")
        assert [it.key for it in users.query("email", "a")] == ["ada"]
        users.create_index(EMAIL)


@pytest.mark.parametrize("default", [None, "free"])
def test_an_older_member_writes_unless_its_item_would_read_a_default(simulated, key, default):
    newer, older = member("Guest", email=(str | None, default)), member("Guest")
    indexed(simulated[0], key, [Index("email", field="email")], type=ADMIN | newer)
    with pytest.raises(UsageError, match="no longer stores") if default else nullcontext():
        simulated[0].atomic(key, type=ADMIN | older)["eve"] = older(1)


def test_the_first_transaction_of_a_class_runs_its_function_once(simulated, key):
    simulated[0].atomic(key, type=User).create_index(EMAIL)
    kv, runs = simulated.client(), []
    users = kv.atomic(key, type=User)
    kv.transact(lambda tx: runs.append(tx[users].put("ada", User("a"))))
    assert (len(runs), users["ada"]) == (1, User("a"))


def test_a_class_may_add_the_field_in_its_serializer(simulated, key):
    class Device(BaseModel):
        serial: str

        @model_serializer(mode="wrap")
        def _with_id(self, dump):
            return dump(self) | {"id": UUID(self.serial)}

    devices = indexed(simulated[0], key, [Index("id", field="id")], type=Device)
    devices["a"] = Device(serial=str(SERIAL))
    assert [it.key for it in devices.query("id", SERIAL)] == ["a"]
    declaring, retyped = (class_with(serial=str, id=it) for it in (UUID, str))
    for _ in range(2):  # first by the items, then by the class that has declared the field
        with pytest.raises(UsageError, match="stores the field 'id' as text"):
            simulated.client().atomic(key, type=retyped)["b"] = retyped("b", "b")
        simulated[0].atomic(key, type=declaring)["a"] = declaring("a", SERIAL)
        devices.delete("a")


def test_an_item_that_the_class_converts_has_to_be_rewritten(simulated, key):
    plain = indexed(simulated[0], key, [EMAIL])
    plain.batch_put({"ada": {"email": SERIAL}, "bob": {"email": str(other := UUID(int=8))}})
    users = simulated[0].atomic(key, type=(kind := class_with(email=UUID)))
    with pytest.raises(UsageError, match=r"'bob'.*rewrite"):
        users["eve"] = kind(other)
    with pytest.raises(UsageError, match=r"'bob'.*rewrite"):
        [*users.query("email", other)]
    users.update("bob", lambda it: it)
    with pytest.raises(UniqueViolation):
        users["eve"] = kind(other)


def test_a_time_that_is_stored_as_text_is_no_change_of_type(simulated, key):
    """The first class was refused by an index that a command had created on its items."""
    visits, noon = simulated[0].atomic(key, type=dict[str, datetime]), "2027-01-05T12:00:00"
    visits["a"] = {"at": datetime.fromisoformat(noon)}
    simulated[0].atomic(key).create_index(Index("at", field="at"))
    assert [it.key for it in visits.query("at", noon)] == ["a"]


def test_a_dropped_index_refuses_no_class(simulated, key):
    indexed(simulated[0], key, [EMAIL], type=User)
    users = simulated.client().atomic(key, type=(kind := class_with(email=UUID)))
    with pytest.raises(UsageError, match="drop_index"):
        users["ada"] = kind(SERIAL)
    simulated[0].atomic(key).drop_index("email")
    users["ada"] = kind(SERIAL)
    assert users.create_index(EMAIL).items == 1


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
    ("kind", "options", "waits"),
    [
        (Account, {"field": "plan"}, True),
        (Account, {"each": "roles"}, True),
        (Account, {"field": "email", "sort_by": "boss.email"}, True),
        (Renamed, {"field": "address"}, True),
        (Account, {"field": "phone"}, False),
    ],
)
def test_items_that_read_a_default_keep_an_index_unfinished(simulated, key, kind, options, waits):
    simulated[0].atomic(key).batch_put({"ada": {"email": "a@x"}, "bob": {"email": "b@x"}, "x": 1})
    users, index = simulated[0].atomic(key, type=kind), Index("i", **options)
    with pytest.raises(IndexNotReady, match=r"2 of.*rewrite") if waits else nullcontext():
        users.create_index(index)
    for name in "ada", "bob":
        users.update(name, lambda it: it)
    users.create_index(index)
    assert users.check_index("i").lacking == (1 if waits else 3)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("unfit", ["a", "c", "e", "abcde"])
@pytest.mark.parametrize("limit", [None, 1, 2, 4])
def test_a_match_that_does_not_fit_raises_after_the_others(simulated, key, limit, unfit, reverse):
    """Pages left it out without an error, unless they had no other match."""
    plain = indexed(simulated[0], key, [Index("state", field="state")])
    plain.batch_put({it: {"state": "open"} | ({"sms": 1} if it in unfit else {}) for it in "abcde"})
    jobs, found = simulated[0].atomic(key, type=dict[Literal["state"], str]), []

    def read_pages():
        for _ in range(6):
            cursor = found[-1].cursor if found else None
            for match in jobs.query("state", "open", limit=limit, after=cursor, reverse=reverse):
                found.append(match)

    with pytest.raises(InvalidValue, match=f"'[{unfit}]'"):
        read_pages()
    fitting = sorted({*"abcde"} - {*unfit}, reverse=reverse)
    assert [it.key for it in found] == fitting[: len(found) if limit else None]


def test_the_first_write_of_a_class_passes_under_a_rate_limit():
    with Ring(1, partitions=8) as ring:
        indexed(ring[0], "users", [EMAIL]).batch_put({it: {"email": it} for it in "abcdef"})
        ring[0].limit_rate(10)
        ring[0].atomic("users", type=User).batch_put({"g": User("g")})
        ring[0].limit_rate(None)
        assert ring[0].atomic("users").check_index("email") == (7, 0, 0, [])


def test_the_golden_bytes_of_an_index_s_readers():
    with Ring(1, partitions=2, seed=1) as ring:
        indexed(ring[0], "a", [Index("i", field="plan", sort_by="boss.email")], type=Account)
        created = ring[0].atomic("a").indexes()[0].created
        *found, [reader], version = ring[0].atomic("dynamokv.builds")[
            sort_key("a", "i") + "readers"
        ]
    assert (reader.pop(2), version) == (created, created + 1)
    [line] = (ROOT / "tests" / "golden" / "index-readers-v1.txt").read_text().splitlines()
    *golden, [golden_reader], _ = cbor2.loads(bytes.fromhex(line.split()[1])[1:])
    del golden_reader[2]
    assert (found, reader) == (golden, golden_reader)


@pytest.mark.parametrize(
    ("first", "stored", "writer", "other"),
    [
        (UUID, UUID(int=7), None, str(UUID(int=7))),
        (int, 7, None, "7"),
        (str, str(UUID(int=7)), None, UUID(int=7)),
        (str, str(UUID(int=7)), dict[str, UUID | str], UUID(int=7)),
        (str, "7", dict[str, Any], 7),
    ],
)
def test_a_value_is_not_taken_again_as_another_type(simulated, key, first, stored, writer, other):
    devices = indexed(simulated[0], key, [EMAIL], type=dict[str, first])
    devices["old"] = {"email": stored}
    others = simulated[0].atomic(key, type=writer)
    with pytest.raises(UsageError, match="convert the value"):
        others["new"] = {"email": other}
    with pytest.raises(UniqueViolation):
        others["new"] = {"email": stored}
    others["old"] = {"email": stored, "note": "it may write the index's type"}
    assert [*others.keys()] == ["old"]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (datetime, datetime.fromisoformat("2027-01-05T09:00")),
        (Annotated[UUID, PlainSerializer(str)], UUID(int=7)),
        (int | str, "7"),
        (Path, Path("7")),
    ],
)
def test_a_writer_without_a_class_may_copy_what_the_class_stores(simulated, key, kind, value):
    typed = indexed(simulated[0], key, [Index("i", field="at")], type=dict[str, kind])
    typed["a"] = {"at": value}
    plain = simulated[0].atomic(key)
    plain["b"] = plain["a"]
    assert typed["b"] == {"at": value}
