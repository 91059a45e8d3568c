"""Which entries a value has in an index by fields."""

import json
from dataclasses import dataclass
from enum import Enum
from types import SimpleNamespace

import pytest

from dynamokv import Index, UsageError
from dynamokv.api.atomic import calls
from dynamokv.api.indexes.index_entries import IndexEntries, check_serializer
from dynamokv.api.plumbing.calls import Scope

USERS = Scope().atomic("users", None, None)
ADA = {"home": {"city": "Rome"}, "age": 36, "name": "Ada", "tags": ["a", "b", None, "a"]}


def entries(value, *function, scope=USERS, **options):
    index = IndexEntries(Index("i", *function, **options), scope)
    return index.entries_of(USERS.name("ada"), calls.encode(scope, value))


@pytest.mark.parametrize("unique", [False, True])
@pytest.mark.parametrize(
    ("fields", "results"),
    [
        ({"field": "home.city"}, ["Rome"]),
        ({"field": "name", "sort_by": "age"}, [("Ada", 36)]),
        ({"field": "age", "sort_by": ["home.city", "name"]}, [(36, ("Rome", "Ada"))]),
        ({"each": "tags", "sort_by": "age"}, [("a", 36), ("b", 36)]),
    ],
)
def test_fields_give_the_entries_of_the_equal_function(fields, results, unique):
    expected = [entries(ADA, lambda _, it=it: it, unique=unique).pop() for it in results]
    assert sorted(entries(ADA, **fields, unique=unique)) == expected


@pytest.mark.parametrize("value", [7, "a", None, [], {}, {"a": 1}, {"a": []}, {"a": {"b": None}}])
def test_a_value_without_the_field_is_left_out(value):
    assert entries(value, field="a.b") == entries(value, each="a.b") == set()
    assert not entries({"x": 1, "y": value}, field="x", sort_by="y.a.b")


@pytest.mark.parametrize("kind", ["field", "each"])
def test_a_path_through_a_list_is_refused(kind):
    """MongoDB follows such a path. Here it left out every item, so nothing was unique."""
    with pytest.raises(UsageError, match=r"'stock\.size' leads through a list"):
        entries({"stock": [{"size": "S"}]}, **{kind: "stock.size"})
    assert not entries([{"stock": {"size": ["S"]}}], **{kind: "stock.size"})


def test_the_refusal_of_a_list_names_each():
    with pytest.raises(UsageError, match="each="):
        entries(ADA, field="tags")


@pytest.mark.parametrize("value", [0, "", False, b""])
def test_an_empty_field_is_indexed(value):
    assert len(entries({"a": value}, field="a", sort_by="a")) == 1


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("field", [1]),
        ("field", "x" * 2000),
        ("each", "ab"),
        ("each", [{}]),
        ("each", [*range(101)]),
    ],
    ids=range(5),
)
def test_an_odd_value_is_refused_with_its_key_and_the_cure(kind, value):
    with pytest.raises(UsageError, match=rf"'ada'.*None.*{kind}='a'"):
        entries({"a": value}, **{kind: "a"})


def test_only_distinct_elements_count():
    assert len(entries({"a": [*range(100)] * 2}, each="a")) == 100


class Colour(Enum):
    RED = "red"


@dataclass
class Lamp:
    colour: Colour


def test_fields_are_those_of_the_stored_value():
    typed = entries(Lamp(Colour.RED), field="colour", scope=USERS.typed(Lamp))
    assert typed == entries({"colour": "red"}, field="colour") != set()


def test_fields_need_the_default_serializer():
    own = SimpleNamespace(dumps=lambda it: json.dumps(it).encode(), loads=json.loads)
    scope = USERS._replace(serializer=own)
    assert entries(ADA, lambda it: it["age"], scope=scope) == entries(ADA, field="age")
    with pytest.raises(UsageError, match="default serializer"):
        entries(ADA, field="age", scope=scope)
    with pytest.raises(UsageError, match="default serializer"):
        check_serializer(scope, Index("i", field="age"))


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"field": "a", "each": "b"},
        {"field": ""},
        {"field": "a..b"},
        {"field": ["a", "b"]},
        {"field": "a", "sort_by": {"b": -1}},
        {"field": "a", "sort_by": "-b"},
        {"key": len, "sort_by": "a"},
        {"field": "a", "unique": 1},
    ],
)
def test_a_wrong_definition_is_refused(options):
    with pytest.raises(UsageError):
        Index("i", **options)
