"""Tables of DynamoDB and Cassandra arrive exactly, and ambiguous files are refused."""

from __future__ import annotations

import csv
import gzip
import io
import json
import re
import time
import tracemalloc
from base64 import b64encode
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, Final
from uuid import UUID

import pytest

from dynamokv import UsageError, backup, sort_key
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.bulk.plain_values import value_of
from dynamokv.cli import main
from tests.import_export.import_memory import FILES, content
from tests.import_export.test_readers import saved

DYNAMODB: Final[dict[str, Any]] = {"format": "dynamodb", "key_column": "id"}
COPY: Final[dict[str, Any]] = {"format": "cassandra", "key_column": "id"}
ITEM: Final = {"id": {"S": "a"}}


def file_of(data: Any) -> io.BytesIO:
    return io.BytesIO((data if type(data) is str else json.dumps(data)).encode())


def values(file: Any, **options: Any) -> list[Any]:
    return [value_of(it["value"]) for it in backup.preview(file, **options)]


def any_text(random: Random) -> str:
    return "x" + "".join(random.choices("an ,;|'\"\\\r\n\t\0{}[]:é😀\xa0", k=random.randint(0, 6)))


def any_attribute(random: Random, depth: int = 2) -> tuple[Any, Any]:
    """A value, and its JSON."""
    kind = random.choice(["S", "N", "B", "SS", "NS", "BS", "BOOL", "NULL", *"LM" * depth])
    if kind in "LM":
        names = random.sample(["$set", "S", "Items", "$stored"], random.randint(0, 2))
        parts = [any_attribute(random, depth - 1) for _ in names]
        plain, typed = (
            {name: it[side] for name, it in zip(names, parts, strict=True)} for side in (0, 1)
        )
        return (
            (plain, {"M": typed}) if kind == "M" else ([*plain.values()], {"L": [*typed.values()]})
        )
    if kind in ("BOOL", "NULL"):
        return (False, {kind: False}) if kind == "BOOL" else (None, {kind: True})
    number = Decimal(f"{random.randrange(-(10**37), 10**37)}E{random.choice([0, -9, -90, 80])}")
    value = {"S": any_text(random), "N": number, "B": random.randbytes(4)}[kind[0]]
    text = b64encode(value).decode() if type(value) is bytes else str(value)
    return ({value}, {kind: [text]}) if kind[1:] else (value, {kind: text})


def any_scan(random: Random) -> tuple[list[Any], str, dict[str, Any]]:
    drawn = [any_attribute(random) for _ in range(random.randint(1, 5))]
    items = [{"id": {"N": str(at)}, "Items": it[1]} for at, it in enumerate(drawn)]
    cut = random.randint(0, len(items))
    pages = [
        {"LastEvaluatedKey": ITEM, "Items": items[:cut]},
        {"Items": items[cut:], "NextToken": None},
    ]
    parts: Any = random.choice([pages, [pages], items, [items], [{"Item": it} for it in items]])
    text = "\n".join(json.dumps(it, indent=random.choice([None, 4])) for it in parts)
    return [{"id": at, "Items": it[0]} for at, it in enumerate(drawn)], text, DYNAMODB


def any_cell(random: Random, depth: int, quote: str = "'") -> tuple[str, Any, str]:
    """A type, a value, and how cqlsh prints it."""
    if depth:
        kind, value, text = any_cell(random, depth - 1)
        of_key, key, name = any_cell(random, 0)
        return random.choice(
            [
                (f"list<frozen<{kind}>>", [value, value], f"[{text}, {text}]"),
                (f"map<{of_key}, {kind}>", {key: value}, f"{{{name}: {text}}}"),
                (f"set<{of_key}>", {key}, f"{{{name}}}"),
                (f"tuple<{of_key}, {kind}>", (key, value), f"({name}, {text})"),
            ]
        )
    value, number = any_text(random), random.getrandbits(128)
    text = re.sub(r"[\\\0-\x1f\xa0]", lambda it: repr(it[0])[1:-1], value).replace("'", "'" + quote)
    return random.choice(
        [("text", value, quote + text + quote)] * 5
        + [
            ("varint", -number, f"-{number}"),
            ("decimal", Decimal(f"0.{number}"), f"0.{number}"),
            ("double", 1.5e20, "1.5e+20"),
            ("boolean", False, "False"),
            ("blob", value.encode(), f"0x{value.encode().hex()}"),
            ("uuid", UUID(int=number), str(UUID(int=number))),
            ("date", date(2020, 1, 2), "2020-01-02"),
            ("time", "01:02:03.000000004", "01:02:03.000000004"),
            (
                "timestamp",
                datetime(2020, 1, 2, tzinfo=UTC),
                f"{quote}2020-01-02 01:00:00.000+0100{quote}",
            ),
        ]
    )


def any_copy(random: Random) -> tuple[list[Any], str, dict[str, Any]]:
    kind, value, cell = any_cell(random, random.randint(0, 2), quote="")
    file = io.StringIO(newline="")
    writer = csv.writer(file, delimiter=random.choice(",|\t"), escapechar="\\", doublequote=False)
    writer.writerows([*[["id", "it"]] * random.randint(0, 1), [0, ""], [1, cell]])
    backslashes = random.choice([2, 4])
    text = file.getvalue().replace("\\\\", "\\" * (backslashes // 2))
    options = COPY | {"columns": f"id int, it {kind}", "backslashes": backslashes}
    return [{"id": 0, "it": None}, {"id": 1, "it": value}], text, options


@pytest.mark.slow
@pytest.mark.parametrize("draw", [any_scan, any_copy])
def test_a_table_is_read_as_it_was_written_and_damage_gives_a_usage_error(draw: Any) -> None:
    check_drawn_files(draw)


def check_drawn_files(draw: Any) -> None:
    refused = 0
    for random in map(Random, range(300)):
        rows, text, options = draw(random)
        assert values(saved(random, text), **options) == rows
        at = random.randrange(len(text))
        try:
            values(file_of(text[:at] + random.choice("\"'\\,{[1") + text[at + 1 :]), **options)
        except UsageError:
            refused += 1
    assert refused > 100


@pytest.mark.slow
def test_items_are_those_of_boto3() -> None:
    types = pytest.importorskip("boto3.dynamodb.types")
    for random in map(Random, range(200)):
        typed = types.TypeSerializer().serialize({"id": "a", "it": any_attribute(random)[0]})
        text = json.dumps({"Item": typed["M"]}, default=lambda it: b64encode(it).decode())
        assert values(file_of(text), **DYNAMODB) == [types.TypeDeserializer().deserialize(typed)]


@pytest.mark.slow
@pytest.mark.parametrize("format", FILES)
def test_ten_times_the_rows_take_the_same_memory(format: str, monkeypatch) -> None:
    monkeypatch.setattr("dynamokv.import_export.readers.file_input.CHUNK_BYTES", 1 << 14)
    peaks = []
    for count in (150, 1500):
        file = io.BytesIO(content(format, count))
        tracemalloc.start()
        try:
            assert sum(1 for _ in backup.preview(file, format=format, key_column="id")) == count
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert peaks[1] < 1.5 * peaks[0]


def test_a_sort_key_makes_an_ordered_bucket_whose_items_expire(kv: Any) -> None:
    now = Internals(kv).scope.clock.wall_ms() // 1000
    ends = {"10": now + 600, "9": 0, "-1.5": 0, "3": now - 60}
    scan = {"Items": [ITEM | {"n": {"N": n}, "ttl": {"N": str(it)}} for n, it in ends.items()]}
    options = DYNAMODB | {"bucket": "b", "sort_column": "n", "expires_column": "ttl"}
    assert backup.import_from(kv, file_of(scan), **options)[1:] == (3, 0, 1)
    orders = kv.bucket("b").ordered("a")
    assert [repr(it["n"]) for _, it in orders.items()] == ["Decimal('-1.5')", "9", "10"]
    assert orders.read(sort_key(10)).ttl == pytest.approx(600, abs=30)
    assert backup.import_from(kv, file_of(scan), **options)[1:] == (0, 3, 1)


def test_a_second_row_of_a_key_replaces_nothing(kv: Any) -> None:
    with pytest.raises(UsageError, match=r"^line 3: .*--sort-column"):
        backup.import_from(kv, file_of("id,n\na,1\na,2\n"), atomic=True, bucket="b", **COPY)
    assert kv.atomic("b").get("a") == {"id": "a", "n": "1"}


@pytest.mark.parametrize("format", ["csv", "cassandra"])
@pytest.mark.parametrize(
    ("kind", "cell", "key", "sort"),
    [
        ("text", "007", "007", "007"),
        ("blob", "0xfe", b"\xfe", b"\xfe"),
        ("decimal", "1.50", "1.5", sort_key(1.5)),
        ("decimal", "1E+2", "100", sort_key(100)),
        ("timeuuid", UUID(int=7 << 96), str(UUID(int=7 << 96)), sort_key(7, UUID(int=7 << 96))),
    ],
)
def test_keys_have_their_documented_form(format: str, kind: str, cell, key, sort) -> None:
    (entry,) = backup.preview(
        file_of(f"a,b\n{cell},{cell}"),
        format=format,
        key_column="a",
        sort_column="b",
        columns=f"a {kind}, b {kind}",
    )
    assert value_of([entry["partition_key"], entry["sort_key"]]) == [key, sort]


@pytest.mark.parametrize(
    ("data", "options", "named"),
    [
        ({"Count": 1, "Items": [ITEM]}, {}, "--format dynamodb"),
        ({"Items": [ITEM] * 99_999}, {}, "--format dynamodb"),
        ({"Items": [], "Count": 0, "ScannedCount": 0}, {}, "--format dynamodb"),
        ({"Item": ITEM}, {}, "--format dynamodb"),
        ({"Item": ITEM}, {"format": "jsonl"}, "--format dynamodb"),
        ({"total_rows": 1, "rows": [{"id": 1}]}, {}, "--format map"),
        ({"Items": [ITEM], "NextToken": "x"}, DYNAMODB, "NextToken"),
        ({"LastEvaluatedKey": ITEM, "Items": []}, DYNAMODB, "LastEvaluatedKey"),
        (ITEM, {"format": "dynamodb"}, "--key-column.*'id'"),
        (ITEM | {"n": {"N": "NaN"}}, DYNAMODB, "attribute 'n'"),
        (ITEM | {"ttl": {"N": "1700000000"}}, DYNAMODB, "--expires-column ttl"),
        ({"key": "a", "value": 1, "ttl": "2030-01-01T00:00:00Z"}, {}, "--expires-column ttl"),
        ('key,value\na,{\\"b\\": 1}', {"format": "csv"}, "--format cassandra"),
        ('key,value\na,"[\\"b\\", 1]"', {"format": "csv"}, "--format cassandra"),
        ("id,t\na,1700000000000", COPY | {"expires_column": "t"}, "milliseconds"),
        ("id,t\na,3600", COPY | {"expires_column": "t"}, "duration"),
        ("id,t\na,3600", COPY | {"expires_column": "u"}, "no column 'u'"),
        ("key,t\na,b", {"format": "csv", "expires_column": "u"}, "no column 'u'"),
        ({"key": "a", "value": 1}, {"expires_column": "u"}, "'u'.*omit the option"),
        ({"Item": ITEM}, {"key_column": "id", "expires_column": "u"}, "'u'.*but 'id'"),
        ("id,t\na,b\\\\n", COPY, "--backslashes"),
        ('id,t\na,b"c"', COPY, "--format csv"),
        ('id,t\na,"b', COPY, "cut off"),
        ("a,b", COPY | {"columns": "id text"}, "--columns"),
        ("1, b", COPY | {"columns": "t, id"}, "space"),
        ("id,t\n4.00638E+12,b", COPY, "rounded"),
        ("Users,\nt,id", COPY | {"columns": "id, t"}, "title"),
        ("a|b,c", COPY | {"columns": "id, t"}, "--delimiter"),
        ("id,name\na,b", COPY | {"columns": "id, other"}, "no column 'other'"),
        ("id,ttl\na,3600", COPY, "'ttl' is data.*--expires-column ''"),
        ({"key": "a", "value": 1, "ttl": 1_700_000_000_001}, {}, "milliseconds"),
        ('"key","it"\n"a","[{""S"":""b""}]"', {"format": "csv"}, "--key-column key"),
        ("", {"format": "csv"}, "empty"),
        ("", {"key_column": "id"}, "empty"),
        ("", DYNAMODB, "empty"),
        ({"id": "a"}, {"accept_missing": True, "key_column": "id"}, "--accept-missing applies"),
        ("id\na", COPY | {"as_listed": True}, "--as-listed needs"),
        ("a,2020-01-02 03:04:05", COPY | {"columns": "id, t timestamp"}, "column 't'"),
    ],
)
def test_an_ambiguous_file_is_refused_with_its_cure(data: Any, options: Any, named: str) -> None:
    with pytest.raises(UsageError, match=named):
        values(file_of(data), **{"format": "json"} | options)


@pytest.mark.parametrize(
    ("data", "options", "expected"),
    [
        ({"rows": [{}], "total": 1}, {"format": "map"}, [[{}], 1]),
        ({"Items": ["tea"], "Count": 1}, {}, [["tea"], 1]),
        ({"items": [{}], "ada": 1}, {}, [[{}], 1]),
        ({"key": "a", "value": 1, "ttl": 50 * 365 * 86_400}, {}, [1]),
        ({"key": "a", "value": 1, "ttl": 1.7e9}, {"expires_column": "ttl"}, []),
        (
            {"id": 1, "ttl": 1.7e9},
            {"key_column": "id", "expires_column": ""},
            [{"id": 1, "ttl": 1.7e9}],
        ),
        (
            "key,n,TTL\na,1,1700000000\nb,2,",
            {"format": "csv", "expires_column": "ttl"},
            [{"n": "2"}],
        ),
        ("id,ttl\na,0", COPY, [{"id": "a", "ttl": "0"}]),
        ("key,value\ntotal,5", {"format": "csv"}, ["5"]),
        ('key,value\n"total",', {"format": "csv"}, [""]),
        (
            "ID,Age,Name\na, 7 , Ada",
            {"format": "csv", "key_column": "id", "columns": "age int"},
            [{"id": "a", "age": 7, "Name": " Ada"}],
        ),
        ('key,value\na,{\\"b\\": 1}', {"format": "cassandra"}, ['{"b": 1}']),
        ('key\tvalue\na\t["\\""]', {"format": "csv"}, ['["\\""]']),
    ],
)
def test_a_file_with_one_meaning_is_read(data: Any, options: Any, expected: Any) -> None:
    assert values(file_of(data), **{"format": "json"} | options) == expected


def test_an_export_must_have_what_its_manifests_list(tmp_path: Path) -> None:
    (data := tmp_path / "AWSDynamoDB/01-a/data").mkdir(parents=True)
    files, summary = (data.parent / f"manifest-{it}.json" for it in ("files", "summary"))
    for name in "ab":
        (data / f"{name}.json.gz").write_bytes(
            gzip.compress(file_of({"Item": {"id": {"S": name}}}).read())
        )
    with pytest.raises(UsageError, match=f"{files.name}.*--accept-missing"):
        values(data, **DYNAMODB)
    assert len(values(data, accept_missing=True, **DYNAMODB)) == 2
    files.write_text(
        "\n".join(
            json.dumps({"itemCount": 1, "dataFileS3Key": f"x/data/{it}.json.gz"}) for it in "ab"
        )
    )
    summary.write_text('{"itemCount": 2}')
    for folder in (data, *data.parents[:3]):
        assert values(folder, **DYNAMODB) == [{"id": "a"}, {"id": "b"}]
    for damage, named in (
        (lambda: (data / "b.json.gz").write_bytes(b""), "b.json.gz has 0 items"),
        (lambda: summary.write_text('{"itemCount": 3}'), "lists 2 items"),
        ((data / "b.json.gz").unlink, "lacks data/b.json.gz"),
        (lambda: summary.write_text('{"itemCount": 2, "outputFormat": "ION"}'), "ION"),
    ):
        damage()
        with pytest.raises(UsageError, match=named):
            values(tmp_path, **DYNAMODB)


def test_a_dry_run_needs_no_ring(tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.delattr("dynamokv.cli.connection.connected")
    (path := tmp_path / "t.csv").write_text("a,b\n" + "".join(f"x,{it}\n" for it in range(12)))
    assert main(["import", str(path), "--dry-run", "--key-column=a", "--key-column=b"]) == 0
    *shown, total = capsys.readouterr().out.splitlines()
    assert json.loads(shown[-1]) == {"key": sort_key("x", "9"), "value": {"a": "x", "b": "9"}}
    assert total.startswith("12 ")


@pytest.mark.parametrize("kind", ["path", "file", "pipe", "gzip pipe", "folder"])
def test_an_expiry_column_that_no_row_has_is_refused_before_any_write(
    kind: str, kv: Any, tmp_path: Path, monkeypatch
) -> None:
    """A misspelt name gave a warning at the end, when all rows were stored without an expiry."""
    monkeypatch.setattr("dynamokv.import_export.readers.file_input.PIPE_MEMORY_BYTES", 10)
    monkeypatch.setattr("dynamokv.import_export.readers.file_input.CHUNK_BYTES", 16)
    items: list[dict[str, Any]] = [{"id": {"S": name}} for name in "abcdefgh"]
    items[3]["expiresAt"] = {"N": "1700000000"}
    data = "\n".join(json.dumps({"Item": it}) for it in items).encode()
    (path := tmp_path / "data/a.json.gz").parent.mkdir()
    path.write_bytes(gzip.compress(data))

    def run(column: str) -> tuple[int, ...]:
        file: Any = {
            "path": path,
            "file": io.BytesIO(data),
            "pipe": SimpleNamespace(read=io.BytesIO(data).read),
            "gzip pipe": SimpleNamespace(read=io.BytesIO(path.read_bytes()).read),
            "folder": path.parent,
        }[kind]
        options = DYNAMODB | {"expires_column": column, "accept_missing": kind == "folder"}
        return backup.import_from(kv, file, bucket=kind, **options)[1:]

    with pytest.raises(UsageError, match=r"'expires_at'.*'id'.*--expires-column expiresAt,"):
        run("expires_at")
    assert [*kv.bucket(kind)] == []
    assert run("expiresAt") == (7, 0, 1)


def test_a_file_without_rows_lacks_no_expiry_column() -> None:
    assert values(file_of({"Items": []}), expires_column="ttl", **DYNAMODB) == []


@pytest.mark.parametrize("name", ["expiresAt", "expire_at", "expiry", "Expiration", "TimeToLive"])
def test_a_date_under_a_usual_name_of_an_expiry_is_refused(name: str) -> None:
    """Only ``ttl`` was noticed, so other tables were imported without their expiry."""
    item = ITEM | {name: {"N": "1700000000"}}
    with pytest.raises(UsageError, match=f"--expires-column {name} .*--expires-column ''"):
        values(file_of(item), **DYNAMODB)
    assert values(file_of(item), **DYNAMODB, expires_column=name) == []
    assert len(values(file_of(item), **DYNAMODB, expires_column="")) == 1
    assert len(values(file_of(ITEM | {name: {"S": "12/27"}}), **DYNAMODB)) == 1
    assert len(values(file_of({"key": "a", "value": {name: 1_700_000_000}}))) == 1


def test_a_future_time_of_dynamodb_is_refused_under_any_name() -> None:
    """A table whose TTL attribute had an unusual name was imported, and no item ever expired."""
    tomorrow = {"N": str(int(time.time()) + 86_401)}
    item = ITEM | {"validUntil": tomorrow}
    with pytest.raises(UsageError, match=r"--expires-column validUntil .*--expires-column ''"):
        values(file_of(item), **DYNAMODB)
    [entry] = backup.preview(file_of(item), **DYNAMODB, expires_column="validUntil")
    assert "expires" in entry
    assert len(values(file_of(item), **DYNAMODB, expires_column="")) == 1
    with pytest.raises(UsageError, match="--expires-column ttl "):
        values(file_of(item | {"ttl": tomorrow}), **DYNAMODB)
    # A key, a past time, milliseconds and text are not what DynamoDB lets expire.
    data = {
        "id": tomorrow,
        "created": {"N": "1700000000"},
        "due": {"N": tomorrow["N"] + "000"},
        "phone": {"S": tomorrow["N"]},
    }
    assert len(values(file_of(data), **DYNAMODB)) == 1


@pytest.mark.parametrize(
    ("row", "named"), [("a,", "--sort-column.*another bucket"), ("b,1700000000", "--expires-col")]
)
def test_a_missing_option_is_not_blamed_on_the_entry(row: str, named: str, kv: Any) -> None:
    """The message said to correct a valid entry, and not which keys stay behind."""
    data, options = f"id,ttl\na,\n{row}", COPY | {"format": "csv"}
    with pytest.raises(UsageError, match=named) as imported:
        backup.import_from(kv, file_of(data), bucket="missing option", **options)
    with pytest.raises(UsageError, match="-column") as previewed:
        values(file_of(data), **options)
    assert "correct this entry" not in f"{imported.value} {previewed.value}"


def test_a_dry_run_counts_expired_rows(tmp_path: Path, capsys) -> None:
    """Only the real import said how many rows it left out."""
    (path := tmp_path / "t.csv").write_text("a,t\nx,1700000000\ny,\nz,1700000000\n")
    assert main(["import", str(path), "--dry-run", "--key-column=a", "--expires-column=t"]) == 0
    assert "expired: 2;" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("ttl", "is_date"), [(3600, False), (50 * 365 * 86_400, False), (1_577_880_000, True)]
)
def test_a_ttl_that_may_be_a_unix_time_needs_an_option(kv: Any, ttl, is_date) -> None:
    """Expired sessions were imported for 50 years."""
    data, options = f"key,value,ttl\na,1,{ttl}", {"format": "csv", "bucket": str(ttl)}
    if is_date:
        with pytest.raises(UsageError, match=r"--expires-column ttl.*--expires-column ''"):
            backup.import_from(kv, file_of(data), **options)
        assert backup.import_from(kv, file_of(data), expires_column="ttl", **options).expired == 1
    backup.import_from(kv, file_of(data), expires_column="" if is_date else None, **options)
    assert kv.bucket(str(ttl)).read("a").ttl == pytest.approx(ttl, abs=600)
