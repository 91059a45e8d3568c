"""An import recognises a file by its content, and shows what it has guessed."""

from __future__ import annotations

import csv
import gzip
import io
import json
import shlex
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest

from dynamokv import UsageError, backup, sort_key
from dynamokv.import_export.readers import file_input
from tests.import_export.test_tables import (
    COPY,
    DYNAMODB,
    ITEM,
    any_attribute,
    any_text,
    check_drawn_files,
    file_of,
    values,
)

JSON: Final[dict[str, Any]] = {"format": "json", "key_column": "id"}
CSV: Final[dict[str, Any]] = {"format": "csv", "key_column": "id"}
PUT: Final = {"PutRequest": {"Item": ITEM}}
KEYS: Final = {"PartitionKey": {"AttributeName": "id"}}


def any_envelope(random: Random, tables: dict[str, list[Any]]) -> Any:
    pairs = tables.items()
    batch = {name: [{"PutRequest": {"Item": it}} for it in items] for name, items in pairs}
    puts = [{"TableName": name, "Item": it} for name, items in pairs for it in items]
    model = [
        {"TableName": name, "KeyAttributes": KEYS, "TableData": items[:1]}
        | {"TableFacets": [{"FacetName": "all", "TableData": items}]}
        for name, items in pairs
    ]
    return random.choice(
        [
            tables,
            batch,
            puts,
            {"RequestItems": batch, "ReturnConsumedCapacity": "NONE"},
            {"Responses": tables, "UnprocessedKeys": {}},
            {"TransactItems": [{"Put": it} for it in puts]},
            {"ModelName": "shop", "ModelMetadata": {"Version": "3.0"}, "DataModel": model},
            [{"TableName": name, "By": {"tags": [1, {}]}, "Items": it} for name, it in pairs],
            {name: {"Items": it, "Count": len(it)} for name, it in pairs},
            {"tables": [{"name": name, "data": it} for name, it in pairs]},
        ]
    )


def any_tables(random: Random) -> tuple[list[Any], str, dict[str, Any]]:
    names = random.sample(["users", "items", "data", "a.b-c"], random.randint(1, 3))
    column = random.choice(["Item", "Items", "Put", "TableName", "M", "S", "value"])
    drawn = {name: [any_attribute(random) for _ in range(random.randint(1, 3))] for name in names}
    tables = {
        name: [{"id": {"N": str(at)}, column: it[1]} for at, it in enumerate(drawn[name])]
        for name in names
    }
    layout: Any = {"indent": random.choice([None, 2]), "sort_keys": random.random() < 0.5}
    text, name = json.dumps(any_envelope(random, tables), **layout), random.choice(names)
    options = random.choice([JSON, DYNAMODB])
    if len(names) > 1:
        with pytest.raises(UsageError, match=f"--table.*'{name}'"):
            next(backup.preview(file_of(text), **options))
        options = options | {"table": name}
    return [{"id": at, column: it[0]} for at, it in enumerate(drawn[name])], text, options


def any_console_csv(random: Random) -> tuple[list[Any], str, dict[str, Any]]:
    (value, typed), text, file = any_attribute(random), any_text(random), io.StringIO(newline="")
    cells = ["[]", json.dumps([typed]), json.dumps({text: typed}), text, '[{"S": 1}]', "007"]
    header = random.choice([("id", "it"), ("id (S)", "it (L)")])
    csv.writer(file, quoting=csv.QUOTE_ALL).writerows([header, *enumerate(cells)])
    read = [[], [value], {text: value}, *cells[3:]]
    rows = [{"id": str(at), "it": it} for at, it in enumerate(read)]
    return rows, file.getvalue(), random.choice([CSV, JSON, DYNAMODB])


@pytest.mark.slow
@pytest.mark.parametrize("draw", [any_tables, any_console_csv])
def test_items_are_found_in_any_envelope_and_damage_gives_a_usage_error(draw: Any) -> None:
    check_drawn_files(draw)


@pytest.mark.parametrize(
    ("data", "options", "named"),
    [
        ({"TableName": "t", "SavedAt": "May", "Items": [ITEM]}, {}, "--key-column"),
        ({"TableName": "t", "SavedAt": "May", "Items": []}, {}, "--key-column"),
        ({"from": "t", "saved": [ITEM]}, {}, "--key-column"),
        ({"from": "t", "saved": [ITEM | {"n": {"N": "x"}}]}, {}, "attribute 'n'.*typed"),
        (ITEM | {"m": {"M": {"a": 1, "b": [{"S": "x"}]}}}, JSON, "attribute 'm'.*found 1"),
        ("id,t\na,26-01-02 03:04:05.000+0000", COPY | {"columns": "t timestamp"}, "year"),
        ({"t": [ITEM | {"n": {"N": True}}]}, JSON, "attribute 'n'"),
        ({"t": [PUT]}, JSON | {"table": "u"}, "'u'.*'t'"),
        ({"id": "a"}, JSON | {"table": "u"}, "--table"),
        ({"t": [{"DeleteRequest": {"Key": ITEM}}]}, JSON, "item 1: .*DeleteRequest"),
        ({"t": [PUT, {"id": "plain"}]}, JSON, "item 2.*typed value.*'plain'"),
        ({"t": [{"id": "plain"}]}, DYNAMODB, "jq.*'t'"),
        ({"t": {"Items": [ITEM], "NextToken": "x"}}, JSON | {"table": "t"}, "NextToken"),
        ({"Responses": {"t": [ITEM]}, "UnprocessedKeys": {"t": {}}}, JSON, "UnprocessedKeys"),
        ("id,t\na,St\\\\nRome", COPY, r"2, .*'St\\nRome'.* 4 'St<line break>Rome'"),
        ("id,t\na,C:\\\\dir", COPY, r"2, .*'C:\\dir'.* 4 it is invalid"),
        ("u1,email,none", COPY | {"columns": "id, channel, email"}, "header"),
        ("a,7,Ada", COPY | {"columns": "id, name, age int"}, "'7'.*'id text, age int, name text'"),
        ("id, t\na, b", COPY, "line 2: a space follows"),
        ("id, t\na,b\nid, t", COPY | {"delimiter": ","}, "only the first row"),
        ('id,t\na,"""C:\\new"""', COPY, "--format csv"),
        ('a|"x"|1', COPY | {"columns": "id, t"}, "with 3 cells"),
        ("id,t\na,2020-01-02", COPY | {"columns": "t timestamp"}, "as date"),
        ("id,state\na,", COPY | {"sort_column": "state"}, "second --sort-column"),
    ],
)
def test_a_refusal_names_its_cause(data: Any, options: Any, named: str) -> None:
    with pytest.raises(UsageError, match=named):
        values(file_of(data), **{"format": "json"} | options)


@pytest.mark.parametrize(
    ("data", "options", "expected"),
    [
        ({"value": {"Items": [ITEM]}, "key": "a"}, {}, [{"Items": [ITEM]}]),
        ([{"Items": [ITEM], "id": "a"}], JSON, [{"Items": [ITEM], "id": "a"}]),
        ({"shirt": {"S": "small"}}, {}, [{"S": "small"}]),
        ({"scan": [ITEM]} | {str(it): it for it in range(20)}, {}, [[ITEM], *range(20)]),
        ({"winds": [{"days": {"N": 3}}]}, {}, [[{"days": {"N": 3}}]]),
        ({"t": [PUT]}, {"format": "map"}, [[PUT]]),
        ("id,t\na,[]", CSV, [{"id": "a", "t": "[]"}]),
        ('key,value\na,[{"S":"b"}]', {"format": "csv"}, ['[{"S":"b"}]']),
        ('id,t\na,[{"S":"b"}]', CSV | {"columns": "t text"}, [{"id": "a", "t": '[{"S":"b"}]'}]),
        ('id,t\na,"{""1"",""2""}"', CSV | {"columns": "t set<int>"}, [{"id": "a", "t": {1, 2}}]),
        ('"id (N)","t (BOOL)"\n"7","true"', CSV, [{"id": 7, "t": True}]),
        ('id,t,u\na,"x, ""y""",', COPY, [{"id": "a", "t": 'x, "y"', "u": None}]),
        ("id, t\na,b", COPY, [{"id": "a", "t": "b"}]),
        ("1,to,a@b", COPY | {"columns": "id, by, to"}, [{"id": "1", "by": "to", "to": "a@b"}]),
    ],
)
def test_data_is_not_mistaken_for_structure(data: Any, options: Any, expected: Any) -> None:
    assert values(file_of(data), **{"format": "json"} | options) == expected


def test_an_integer_may_lack_its_quotes() -> None:
    item = ITEM | {"n": {"N": 0}, "m": {"M": {"l": {"L": [{"NS": [10**30]}]}}}}
    file = file_of({"t": [{"PutRequest": {"Item": item}}]})
    assert values(file, **JSON) == [{"id": "a", "n": 0, "m": {"l": [{10**30}]}}]


@pytest.mark.parametrize("sort_column", [(), "at"])
def test_keys_other_than_those_of_the_model_are_logged(sort_column, caplog) -> None:
    caplog.set_level("INFO", "dynamokv.backup")
    keys = KEYS | {"SortKey": {"AttributeName": "at"}}
    table = {"TableName": "t", "KeyAttributes": keys, "TableData": [ITEM | {"at": {"S": "x"}}]}
    values(file_of({"DataModel": [table]}), sort_column=sort_column, **JSON)
    assert ("--sort-column at" in caplog.text) == (not sort_column)


def test_a_table_that_begins_after_the_survey_is_not_mixed_in(monkeypatch) -> None:
    monkeypatch.setattr("dynamokv.import_export.readers.dynamodb_reader.SURVEY_ITEMS", 0)
    entries = backup.preview(file_of([ITEM, {"other": [PUT]}]), **JSON)
    assert next(entries)["key"] == "a"
    with pytest.raises(UsageError, match="--table other"):
        next(entries)


def test_the_tables_of_a_folder_are_not_mixed(tmp_path: Path) -> None:
    for name in "tu":
        (tmp_path / f"{name}.json").write_text(json.dumps({name: [PUT]}))
    with pytest.raises(UsageError, match="'t', 'u'"):
        values(tmp_path, accept_missing=True, **JSON)
    assert values(tmp_path, table="u", accept_missing=True, **JSON) == [{"id": "a"}]


def test_damage_that_the_survey_meets_is_still_reported() -> None:
    data = gzip.compress(file_of({"Items": [ITEM], "Note": "x" * 99}).read())
    with pytest.raises(UsageError, match="damaged"):
        values(gzip.GzipFile(fileobj=io.BytesIO(data[:-8] + bytes(8))), **DYNAMODB)


@pytest.mark.parametrize("first", ["User Id,Full-Name", "customer,person", "ada,Ada"])
def test_a_first_row_that_may_be_a_header_is_refused(first: str) -> None:
    """A header with other names was imported as a row."""
    options = COPY | {"columns": "id, full_name"}
    with pytest.raises(UsageError, match=r"header or data.*--as-listed"):
        values(file_of(f"{first}\na,Ada"), **options)
    assert len(values(file_of(f"{first}\nid,Ada"), as_listed=True, **options)) == 2
    assert len(values(file_of(f"7,Bob\n{first}"), **options)) == 2


def test_a_copy_that_fits_two_orders_of_its_columns_is_refused() -> None:
    """With the columns of CREATE TABLE, addresses were stored as names."""
    data, options = "0,,\n1,a@b,Ada\n2,c@d,Bob", COPY | {"columns": "id, name, email"}
    with pytest.raises(UsageError, match=r"'a@b'.*'name'.*'email'.*--as-listed") as caught:
        values(file_of(data), **options)
    (advised,) = shlex.split(str(caught.value).rpartition("--columns")[2].partition(";")[0])
    assert values(file_of(data), columns=advised, **COPY)[1]["email"] == "a@b"
    assert values(file_of(data), as_listed=True, **options)[1]["name"] == "a@b"
    assert values(file_of("1,Ada,7"), columns="id, name, age int", **COPY)[0]["age"] == 7


@pytest.mark.parametrize("options", [COPY, CSV])
def test_a_part_of_a_sort_key_may_be_empty_text(options: Any) -> None:
    """The import stopped halfway, at a city without a state."""
    file = file_of("id,state,city\na,,Paris")
    (entry,) = backup.preview(file, sort_column=["state", "city"], **options)
    assert (entry["sort_key"], entry["value"]["state"]) == (sort_key("", "Paris"), "")


@pytest.mark.parametrize(
    "depth", [150, *(pytest.param(it, marks=pytest.mark.slow) for it in (600, 50_000))]
)
def test_deep_nesting_is_a_usage_error_in_every_format(depth: int) -> None:
    plain, typed = "[" * depth + "]" * depth, '{"L":[' * depth + "]}" * depth
    entry, item = f'{{"key":"a","value":{plain}}}', f'{{"id":{{"S":"a"}},"it":{typed}}}'
    cases: list[tuple[Any, Any]] = [
        *((entry, {"format": it}) for it in ("json", "jsonl", "map")),
        ('{"a":' * depth + "1" + "}" * depth, {"format": "json"}),
        (f'{{"id":"a","it":{plain}}}', JSON),
        (item, JSON),
        (f'{{"t":[{{"PutRequest":{{"Item":{item}}}}}]}}', DYNAMODB),
        (f"id,it\na,[{typed}]", CSV),
        (f"a,{plain}", COPY | {"columns": f"id, it {'list<' * depth}int{'>' * depth}"}),
        (b"\xa2ckeyaaevalue" + b"\x81" * depth + b"\0", {"format": "cbor"}),
    ]
    for data, options in cases:
        with pytest.raises(UsageError, match=r"nest(ed|ing)"):
            values(io.BytesIO(data) if type(data) is bytes else file_of(data), **options)


def test_a_list_or_map_may_hold_plain_json() -> None:
    """Models of NoSQL Workbench have such maps. Their fractions keep all digits."""
    plain = '{"on": true, "sizes": {"S": 1, "M": [null, "x"]}, "pi": 3.14159265358979323846}'
    item = (
        f'{{"id": {{"S": "a"}}, "m": {{"M": {plain}}}, "l": {{"L": [1, {{}}]}}, "n": {{"N": 0.1}}}}'
    )
    expected = json.loads(plain, parse_float=Decimal)
    model = f'{{"TableName": "t", "KeyAttributes": {json.dumps(KEYS)}, "TableData": [{item}]}}'
    for data in (item, f'{{"Item": {item}}}', f'{{"DataModel": [{model}]}}'):
        (row,) = values(file_of(data), **JSON)
        assert row == {"id": "a", "m": expected, "l": [1, {}], "n": Decimal("0.1")}


@pytest.mark.parametrize("kind", ["int", "boolean", "timestamp", "list<int>", "set<text>", "text"])
def test_the_null_of_the_console_is_none_unless_it_may_be_text(kind: str) -> None:
    file = file_of('"id","it","other","until"\n"a","null","null","null"')
    (row,) = values(file, columns=f"it {kind}", expires_column="until", **CSV)
    assert (row["it"], row["other"]) == ("null" if kind == "text" else None, "null")


@pytest.mark.parametrize("year", [1, 987])
def test_the_year_of_a_copy_need_not_be_padded(year: int) -> None:
    """A COPY on Linux stopped halfway, at the smallest time of .NET."""
    cell, time = f"{year}-01-01 00:00:00.000+0000", datetime(year, 1, 1, tzinfo=UTC)
    file, columns = file_of(f"id,at,all\na,{cell},['{cell}']"), "at timestamp, all list<timestamp>"
    found = values(file, columns=columns, sort_column="at", **COPY)
    assert found == [{"id": "a", "at": time, "all": [time]}]


@pytest.mark.slow
@pytest.mark.parametrize("envelope", ["Items", "Item", "orders"])
def test_the_indentation_of_an_item_does_not_count(envelope: str) -> None:
    """A legal item, as the aws command prints it, was refused as too large."""
    item = ITEM | {"it": {"L": [{"S": " \n  x"}] * 9000}}
    around = {"Items": [item], "Item": item, "orders": [{"PutRequest": {"Item": item}}]}
    text = json.dumps(
        ({"Count": 1} if envelope == "Items" else {}) | {envelope: around[envelope]}, indent=160
    )
    assert len(text) > file_input.ENTRY_CHARACTERS_MAX
    assert values(file_of(text), **JSON) == [{"id": "a", "it": [" \n  x"] * 9000}]
    lines = text.count("\n")
    with pytest.raises(UsageError, match=f"^line {lines + 2}: "):
        values(file_of(f"{text}\n?"), **JSON)
