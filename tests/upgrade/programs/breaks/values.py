"""The rows about indexes, classes and values."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Annotated
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import AfterValidator, Field

import dynamokv
from dynamokv import Index
from tests.upgrade.programs.breaks.rows import expect, gets, row

CITY = Index("city", field="city")
ID = UUID(int=7)


def keys_of(matches):
    return [it.key for it in matches]


def items(*indexes, **values):
    """What was stored: an atomic bucket with these indexes and items."""

    def store(app):
        app.atomic().batch_put(values)
        for index in indexes:
            app.atomic().create_index(index)

    return store


@row("IndexNotReady", stored=lambda app: app.atomic(indexes=[CITY]).put("ada", {"city": "Rome"}))
def declared_index(app, stepped):
    users = app.atomic(indexes=[CITY])
    if stepped:
        users.create_index(CITY)
    expect(keys_of(users.query("city", "Rome", timeout=2)), ["ada"])


@row("IndexNotReady")
def staged_index(app, stepped):
    """The first of two deploys: it only declares the index."""
    staged = {"staged": True} if stepped else {}
    users = app.atomic(indexes=[Index("name", lambda it: it["name"], unique=True, **staged)])
    users.put("ada", {"name": "Ada"}, timeout=2)
    expect(users["ada"], {"name": "Ada"})


@row("UsageError", "city", stored=items(CITY, ada={"city": "Rome"}))
def class_lacks_field(app, stepped):
    @dataclass
    class User:
        city: str

    @dataclass
    class Renamed:
        town: str = Field(validation_alias="city")

    users = app.atomic(type=User if stepped else Renamed)
    users.update("ada", lambda it: it)
    expect([*vars(users["ada"]).values()], ["Rome"])


@row("UsageError", "city", stored=items(CITY, ada={"city": "Rome"}))
def classes_share_bucket(app, stepped):
    @dataclass
    class User:
        city: str

    @dataclass
    class Group:
        title: str

    users = app.atomic(type=User | Group if stepped else User)
    groups = app.atomic(type=User | Group if stepped else Group)
    users["bob"] = User("Oslo")
    groups["chess"] = Group("Chess")
    expect((keys_of(users.query("city", "Oslo")), groups["chess"]), (["bob"], Group("Chess")))


@row("UsageError", "rewrite", stored=items(CITY, ada={"city": "Rome"}, bob={}))
def class_with_default(app, stepped):
    @dataclass
    class User:
        city: str = "Oslo"

    users = app.atomic(type=User)
    if stepped:
        users.rewrite()
    expect(keys_of(users.query("city", "Rome")), ["ada"])
    expect(keys_of(users.query("city", "Oslo")), ["bob"] if stepped else [])


@row("UsageError", "rewrite", stored=items(CITY, ada={"city": "rome"}, bob={"city": "Rome"}))
def class_with_validator(app, stepped):
    @dataclass
    class User:
        city: Annotated[str, AfterValidator(str.lower)]

    users = app.atomic(type=User)
    if stepped:
        users.rewrite()
    expect(keys_of(users.query("city", "rome")), ["ada", "bob"] if stepped else ["ada"])


@row("UsageError", "convert the value")
def index_key_type(app, stepped):
    devices = app.atomic(type=dict[str, UUID])
    devices.create_index(Index("id", field="id"))
    devices["a"] = {"id": UUID(int=1)}
    app.atomic()["b"] = {"id": ID if stepped else str(ID)}
    expect(devices["b"], {"id": ID})


@row("UnfinishedIndex", stored=items(ada={"city": "Rome"}, bob={"city": {"name": "Rome"}}))
def unfinished_index(app, stepped):
    users = app.atomic()
    if stepped:
        users["bob"] = {"city": "Oslo"}
    users.create_index(CITY)
    expect(keys_of(users.query("city", "Rome")), ["ada"])


def index_by_name(app):
    index = Index("name", lambda it: it["name"])
    users = app.atomic(indexes=[index])
    users.create_index(index)
    users["ada"] = {"name": "Ada"}


@row("UsageError", "function", stored=index_by_name)
def changed_function(app, stepped):
    index = Index("folded" if stepped else "name", lambda it: it["name"].casefold())
    if stepped:
        app.atomic().drop_index("name")
    users = app.atomic(indexes=[index])
    users.create_index(index)
    users["bob"] = {"name": "Bob"}
    expect(keys_of(users.query(index.name, "bob")), ["bob"])


@row("UsageError", "city", stored=items(CITY, ada={"city": "Rome"}))
def different_declaration(app, stepped):
    users = app.atomic() if stepped else app.atomic(indexes=[Index("city", field="town")])
    expect(keys_of(users.query("city", "Rome")), ["ada"])


@row("InvalidValue", stored=items(CITY, ada={"city": "Rome"}, bob={"city": "Rome", "age": 7}))
def match_does_not_fit(app, stepped):
    users, found = app.atomic(type=dict[str, str]), []
    with suppress(*[dynamokv.InvalidValue] if stepped else []):
        for match in users.query("city", "Rome"):
            found.append(match.key)
    expect(found, ["ada"])


@row("UsageError", "text", stored=items(Index("zip", field="zip"), ada={"zip": "10115"}))
def query_type(app, stepped):
    found = app.atomic().query("zip", "10115" if stepped else 10115)
    expect(keys_of(found), ["ada"] if stepped else [])


@row(gets({"name": "Ada L.", "fax": "555"}), stored=items(ada={"name": "Ada", "fax": "555"}))
def removed_field(app, stepped):
    @dataclass
    class User:
        name: str

    users = app.atomic(type=User)
    if stepped:
        users.rewrite(drop=["fax"])
    users.update("ada", lambda it: User(f"{it.name} L."))
    expect(app.atomic()["ada"], {"name": "Ada L."})


@row("InvalidValue", stored=items(ada=[{"id": 1, "product": "tea", "note": "a gift"}]))
def replaced_list_item(app, stepped):
    @dataclass
    class Line:
        id: int
        product: str

    def replace(lines):
        return [Line(2, lines[0].product)]

    def change_in_place(lines):
        lines[0].id = 2
        return lines

    carts = app.atomic(type=list[Line])
    expect(carts.update("ada", change_in_place if stepped else replace), [Line(2, "tea")])


@row("InvalidValue")
def merge_breaks_constraint(app, stepped):
    @dataclass
    class Cart:
        products: Annotated[list[str], Field(max_length=1)]

    carts = app.bucket(type=Cart, resolver="union")
    for product in ("tea", "milk"):
        carts.put("ada", Cart([product]), context=dynamokv.REPLACE_NOTHING)
    if stepped:
        carts.put("ada", Cart(["milk"]), context=carts.read("ada").context)
    expect(carts["ada"], Cart(["milk"]))


@dataclass(frozen=True)
class Tag:
    name: str


@dataclass
class Device:
    id: UUID
    tags: set[Tag] = field(default_factory=lambda: {Tag("new")})


@row(
    gets({"old": str, "new": UUID}),
    stored=lambda app: app.atomic(type=Device).put("old", Device(ID)),
)
def set_of_dataclasses(app, stepped):
    devices = app.atomic(type=Device)
    devices["new"] = Device(ID)
    if stepped:
        devices.rewrite()
    stored_as = {key: type(app.atomic()[key]["id"]) for key in ("old", "new")}
    expect(stored_as, dict.fromkeys(stored_as, UUID if stepped else str))


@row("UsageError", "Counter")
def update_default(app, stepped):
    def count(words):
        words = Counter(words) if stepped else words
        words["tea"] += 1
        return dict(words)

    expect(app.atomic().update("words", count, default={} if stepped else Counter()), {"tea": 1})


@row(gets(timedelta(hours=23)))
def named_zone(app, stepped):
    """Summer time begins in the night after this noon."""
    noon = datetime(2027, 3, 27, 12, tzinfo=ZoneInfo("Europe/Berlin"))
    app.bucket().put("start", noon.astimezone(UTC) if stepped else noon)
    end = app.bucket()["start"] + timedelta(days=1)
    expect(end.astimezone(UTC) - noon, timedelta(hours=24))


@row("SerializationError", "zone")
def unnamed_zone(app, stepped):
    from dateutil import tz

    noon = datetime(2027, 3, 27, 12, tzinfo=tz.tzstr("CET-1CEST,M3.5.0,M10.5.0/3"))
    app.bucket().put("start", noon.astimezone(ZoneInfo("Europe/Berlin")) if stepped else noon)
    expect(app.bucket()["start"], noon)
