"""Export and import: values survive the way there and back, and files are read as people save
them."""

from __future__ import annotations

import io
import json
import math
import pickle
import re
import zlib
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any, Final
from uuid import UUID

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynamokv import UsageError, backup, limits
from dynamokv.api.serializers.values import CBOR, encode_value
from dynamokv.bulk.plain_values import CBOR_TYPES, JSON_TYPES, plain, value_of
from dynamokv.import_export import entries
from dynamokv.import_export.exports import FORMATS
from dynamokv.import_export.readers.cbor_reader import ENTRY_BYTES_MAX
from dynamokv.import_export.readers.file_input import ENTRY_CHARACTERS_MAX
from dynamokv.testing.ring import Ring
from tests.documents import ROOT

VALUES: Final[dict[str, Any]] = {
    "text": "Zoë\u2028",
    "number": 1 << 70,
    "float": -0.0,
    "infinity": math.inf,
    "bytes": b"\xff\0",
    "list": [1, [None, True]],
    "tuple": (1, [2, (3,)]),
    "set": {1, (2, 3), frozenset({4})},
    "map": {"a": {"$bytes": "no bytes"}},
    "numbers": {1: "one", b"2": "two"},
    "moment": datetime(2026, 12, 20, 12, 0, 0, 5, UTC),
    "day": date(2026, 12, 20),
    "price": Decimal("1.50"),
    "id": UUID(int=7),
}


@pytest.fixture
def other() -> Iterator[Ring]:
    with Ring(1, seed=9) as found:
        yield found


def exported(kv: Any, format: str = "jsonl", **selection: Any) -> bytes:
    file = io.BytesIO()
    count = backup.export_to(kv, file, format=format, share=1, **selection)
    assert count == 0 or file.tell()
    return file.getvalue()


def without_positions(export: bytes) -> bytes:
    """JSON Lines as the versions before 6 have them."""
    return re.sub(rb', "export_position": (\d+|"last")}\n', b"}\n", export)


def load(kv: Any, data: bytes | str, **options: Any) -> backup.Restored:
    content = data.encode() if isinstance(data, str) else data
    return backup.import_from(kv, io.BytesIO(content), **options)


@pytest.mark.slow
@pytest.mark.parametrize("format", FORMATS)
def test_all_values_survive(kv: Any, other: Ring, format: str) -> None:
    kv.batch_put(VALUES)
    kv.bucket("carts").put("ada", ["tea"], ttl=60)
    kv.bucket(b"\xfe").put(b"\xff", 1)
    kv.atomic("stock").put("pens", 7)
    kv.atomic("stock").put("text", "x")
    kv.put("gone", 1)
    kv.delete("gone")
    data = exported(kv, format)
    restored = other.client()
    assert load(restored, data, format=format)[1:] == (len(VALUES) + 4, 0, 0)
    for key, value in VALUES.items():
        assert repr(restored.get(key)) == repr(value)
        assert type(restored.get(key)) is type(value)
    assert restored.bucket("carts").read("ada").ttl == pytest.approx(60, abs=5)
    assert restored.bucket(b"\xfe").get(b"\xff") == 1
    assert restored.atomic("stock").incr("pens") == 8
    assert restored.atomic("stock").get("text") == "x"


def test_people_can_read_it(kv: Any) -> None:
    kv.bucket("carts").put("ada", ["tea", "Brötchen"])
    assert without_positions(exported(kv)).decode() == (
        '{"bucket": "carts", "key": "ada", "value": ["tea", "Brötchen"]}\n'
    )


def test_other_systems_can_read_it(kv: Any) -> None:
    kv.put("photo", b"\xff\xd8")
    assert cbor2.loads(exported(kv, "cbor"))["value"] == b"\xff\xd8"


@pytest.mark.sampled
@pytest.mark.parametrize("format", FORMATS)
def test_values_of_another_serializer_stay_as_they_are(
    ring: Ring, other: Ring, format: str
) -> None:
    class Upper:
        def dumps(self, value: Any) -> bytes:
            return str(value).upper().encode()

        def loads(self, data: bytes) -> str:
            return data.decode()

    ring.client(serializer=Upper()).put("key", "text")
    data = exported(ring.client(), format)
    assert b"$stored" in data
    load(other.client(), data, format=format)
    assert other.client(serializer=Upper()).get("key") == "TEXT"


ROWS: Final = '{"key": "a", "value": "é"}\n\n{"key": "b", "value": 2}\n'


@pytest.mark.sampled
@pytest.mark.parametrize(
    "data",
    [
        ROWS.encode("utf-8-sig"),
        ROWS.encode("utf-16"),
        ROWS.replace("\n", "\r\n").encode(),
        ROWS.replace("\n", "\r").encode(),
        ROWS.rstrip().encode(),
        b"\n  \n" + ROWS.encode(),
    ],
    ids=["mark", "utf-16", "crlf", "cr", "no end", "blank lines"],
)
def test_files_are_read_as_people_save_them(kv: Any, data: bytes) -> None:
    assert load(kv, data).written == 2
    assert (kv["a"], kv["b"]) == ("é", 2)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("line", "named"),
    [
        ('{"key": "x", "value": 1', "not a complete JSON object"),
        ("[1]", "must be an object with 'key' and 'value', not list"),
        ('{"key": "x"}', "the entry has no 'value'"),
        ('{"value": 1}', "the entry has no 'key'"),
        ('{"key": "x", "value": 1, "tll": 5}', "field 'tll': an entry may have bucket, key, value"),
        ('{"key": "x", "value": 1, "ttl": 0}', "'ttl' must be a positive number of seconds"),
        ('{"key": "x", "value": 1, "ttl": "5"}', "'ttl' must be a positive number of seconds"),
        ('{"key": "x", "value": 1, "ttl": 5, "expires": ""}', "'ttl' or 'expires', but not both"),
        ('{"key": "", "value": 1}', "the key is empty"),
        ('{"key": 5, "value": 1}', "a key must be str or bytes, not a number: put it in quotes"),
        ('{"id": 5, "name": "Ada"}', "no 'key' field; each record must have the form"),
        ('{"key": "x", "value": 1, "bucket": 7}', "a bucket's name must be str or bytes"),
        ('{"key": "x", "value": 1, "atomic": 1}', "'atomic' must be true or false"),
        ('{"key": "x", "value": 1, "expires": 5}', "'expires' must be an ISO 8601"),
        ('{"key": "x", "value": 1, "expires": "2026-12-20"}', "'expires' must be an ISO 8601"),
        ('{"key": "x", "value": 1, "expires": "soon"}', "'expires' must be an ISO 8601.*soon"),
        ('{"key": "x", "value": {"$bytes": "?"}}', r"\$bytes cannot be read"),
        ('{"key": "x", "value": {"$bytes": 5}}', r"\$bytes cannot hold a value of type int"),
        ('{"key": "x", "value": {"$decimal": "?"}}', r"\$decimal cannot be read"),
        ('{"key": "x", "value": {"$dict": [1]}}', r"\$dict must hold a list"),
        ('{"key": "x", "value": {"$list": []}}', r"unknown type tag '\$list'"),
        ('{"key": "x", "value": {"$stored": 5}}', r"\$stored must hold a base64"),
        ('{"key": "é", "value": 1}', "not valid UTF-8: save the file as UTF-8"),
    ],
)
def test_a_faulty_line_is_named(kv: Any, line: str, named: str) -> None:
    data = '{"key": "a", "value": 1}\n\n' + line + '\n{"key": "b", "value": 1}'
    with pytest.raises(UsageError, match=rf"^line 3: .*{named}.*import the file again$"):
        load(kv, data.encode("latin-1" if "é" in data else "utf-8"))
    assert (kv.get("a"), kv.get("b")) == (1, None)


def test_a_value_that_is_nested_too_deep_is_named(kv: Any) -> None:
    with pytest.raises(UsageError, match=r"^line 1: .*nested"):
        load(kv, '{"key": "x", "value": ' + "[" * 5000 + "]" * 5000 + "}")


@pytest.mark.sampled
@pytest.mark.parametrize("end", [b"\xa1\x61", b"\xff", cbor2.dumps(5)])
def test_a_faulty_object_is_named(kv: Any, end: bytes) -> None:
    data = cbor2.dumps({"key": "a", "value": 1}) + end
    with pytest.raises(UsageError, match=r"^object 2: "):
        load(kv, data, format="cbor")
    assert kv["a"] == 1


def test_keys_that_a_ring_has_stay(kv: Any) -> None:
    kv.put("a", "mine")
    data = json.dumps({"key": "a", "value": "theirs"})
    assert load(kv, data)[1:] == (0, 1, 0)
    assert kv["a"] == "mine"
    assert load(kv, data, overwrite=True)[1:] == (1, 0, 0)
    assert kv["a"] == "theirs"


def test_a_file_is_left_open(kv: Any) -> None:
    file = io.BytesIO(b"")
    assert backup.import_from(kv, file, accept_missing=True).written == 0
    assert not file.closed


def test_the_format_is_known(kv: Any) -> None:
    with pytest.raises(UsageError, match="format must be jsonl or cbor, not 'csv'"):
        exported(kv, "csv")


def test_an_expiry_after_the_year_9999_stops_no_export(kv: Any) -> None:
    load(kv, '{"key": "a", "value": 1, "expires": "9999-12-31T23:59:59-05:00"}')
    assert json.loads(exported(kv))["expires"] == "9999-12-31T23:59:59.999+00:00"


def test_a_ttl_counts_from_the_import(kv: Any) -> None:
    ttls = {"a": 60, "b": 90.5, "c": None, "d": -1}
    array = [{"key": key, "value": 1, "ttl": ttl} for key, ttl in ttls.items()]
    load(kv, json.dumps(array), format="json")
    assert [kv.read(key).ttl for key in "ab"] == pytest.approx([60, 90.5], abs=1)
    assert [kv.read(key).ttl for key in "cd"] == [None, None]


@pytest.mark.parametrize(
    ("format", "data"),
    [
        ("jsonl", '{"key": "a", "value": "old"}\n{"key": "a", "value": "new"}'),
        ("json", '{"a": "old", "a": "new"}'),
        ("csv", "key,value\na,old\na,new"),
    ],
)
def test_the_last_entry_of_a_key_counts(kv: Any, format: str, data: str) -> None:
    assert load(kv, data, format=format)[1:] == (1, 0, 0)
    assert kv["a"] == "new"


def test_an_object_maps_keys_to_ordinary_json(kv: Any) -> None:
    pairs = {"user:1": {"$ref": "a"}, "ttl": [1.5, None]}
    load(kv, json.dumps(pairs, indent=2), format="json")
    assert dict(kv) == pairs


def test_cells_stay_text(kv: Any) -> None:
    load(kv, 'sep=;\r\nKey;Value;TTL;bucket\r\n007;1,50;60;\r\n2;"";;b\r\n;;;\r\n', format="csv")
    assert (kv["007"], kv.bucket("b")["2"]) == ("1,50", "")
    assert kv.read("007").ttl == pytest.approx(60, abs=1)


def test_the_rows_of_a_table_become_dicts(kv: Any) -> None:
    load(kv, "name,key,Zip,\nAda,7,01234,\n", format="csv")
    assert dict(kv) == {"7": {"name": "Ada", "Zip": "01234"}}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("data", "name"),
    [
        ('"first\nname";key\r\nAda;7\r\n', "first\nname"),
        ('"name, key, or alias";key\r\nAda;7\r\n', "name, key, or alias"),
        (";;\r\n;key;name\r\n;7;Ada\r\n", "name"),
        ("\tkey\tname\r\n\t7\tAda\r\n", "name"),
        ('"sep=;"\r\nkey;name\r\n7;Ada\r\n', "name"),
    ],
)
def test_the_first_row_is_read_as_a_spreadsheet_saves_it(kv: Any, data: str, name: str) -> None:
    load(kv, data, format="csv")
    assert dict(kv) == {"7": {name: "Ada"}}


def test_a_row_of_another_encoding_is_named(kv: Any) -> None:
    with pytest.raises(UsageError, match=r"^line 3: the text is not valid UTF-8"):
        load(kv, "key,value\na,Bob\nb,Zoë\n".encode("cp1252"), format="csv")
    assert dict(kv) == {"a": "Bob"}


@pytest.mark.slow
def test_a_cell_may_be_as_large_as_a_value(kv: Any) -> None:
    value = ("x" * 999 + "\n") * 1000
    load(kv, f'key,value\na,"{value}"\n', format="csv")
    assert kv["a"] == value


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("format", "data", "named"),
    [
        ("jsonl", '{"a": 1, "b": 2}', "line 1: .*not jsonl .*json for an array or object"),
        ("json", '{"kye": "a", "value": 1}', "line 1: the entry has no 'key'"),
        ("json", '{"id": 1}\n{"id": 2}', "line 1: the entry has no 'key'"),
        ("json", '[\n{"key": "a"}]', "line 2, entry 1: the entry has no 'value'"),
        ("json", '{\n"a": 1,\n}', "line 1: the text is not valid JSON: .* in line [23]"),
        ("json", '{\n"": 1}', "line 2, entry 1: the key is empty"),
        ("json", "a,1", "line 1: .*not json .*csv"),
        ("csv", "a,1\n", "line 1: the first row must name the columns"),
        ("csv", "Users\n\nkey,value\n", "line 1: .*remove any title"),
        ("csv", "key\na\n", "line 1: the file has no column 'value'"),
        ("csv", "key,value,Value\n", "line 1: two columns have the same name"),
        ("csv", "key,value,tll\n", "line 1: unknown column 'tll'"),
        ("csv", "key,value\na,1,50\n", "line 2: the row has 3 cells, but the first row has 2"),
        ("csv", "key,value,\na,1,50\n", "line 2: .* a column without a name: name or remove"),
        ("csv", "key,value\n,1\n", "line 2: .* the column 'key' is empty"),
        ("csv", 'key,value\na,"1\nb,2\n', "line 2: the row is not valid CSV"),
        ("csv", "key,value,ttl\na,1,soon\n", "line 2: the field 'ttl' must be .*'soon'"),
    ],
)
def test_a_misread_file_writes_nothing(kv: Any, format: str, data: str, named: str) -> None:
    with pytest.raises(UsageError, match=f"^{named}"):
        load(kv, data, format=format)
    assert not list(kv)


def test_a_file_of_another_format_is_answered_with_the_right_one(kv: Any) -> None:
    """An indented array in a ``.jsonl`` file was "not a complete JSON object"."""
    entry = {"key": "a", "value": 1}
    for data, wrong, right in [
        (json.dumps([entry]).encode(), "jsonl", "json"),
        (json.dumps([entry], indent=2).encode("utf-8-sig"), "jsonl", "json"),
        (json.dumps([entry], indent=2).encode("utf-16"), "jsonl", "json"),
        (json.dumps(entry, indent=2).encode(), "jsonl", "json"),
        (json.dumps(entry).encode(), "csv", "json"),
        (json.dumps(entry).encode(), "cbor", "json"),
        (b"ttl;Key;value\n60;a;1", "json", "csv"),
        (cbor2.dumps(entry), "jsonl", "cbor"),
    ]:
        with pytest.raises(UsageError, match=f"read as {wrong}; .* --format {right} "):
            backup.import_from(kv, io.BytesIO(data), format=wrong)
        assert backup.import_from(kv, io.BytesIO(data), format=right, overwrite=True).written == 1


def test_the_example_of_the_manual_is_imported(kv: Any) -> None:
    """Its set had no bucket."""
    page = (ROOT / "docs/operate/backups.md").read_text("utf-8")
    example = page.partition("```json\n")[2].partition("```")[0]
    done = backup.import_from(kv, io.BytesIO(example.encode()))
    assert done.written == len(example.splitlines()) > 1


def test_a_refusal_does_not_repeat_a_large_entry(kv: Any) -> None:
    with pytest.raises(UsageError, match=r"^line 1: ") as caught:
        load(kv, json.dumps({"key": "a", "value": 1, "expires": "x" * 100_000}))
    assert len(str(caught.value)) < 1000


def test_a_value_of_too_many_parts_is_refused_before_it_is_copied(kv: Any, monkeypatch) -> None:
    monkeypatch.setattr(entries, "ITEMS_MAX", 10)
    with pytest.raises(UsageError, match="line 1: the value has more than 10 parts"):
        load(kv, json.dumps({"key": "a", "value": {"a": [[0] * 5] * 2}}))


def test_a_bucket_of_null_names_no_bucket(kv: Any) -> None:
    load(kv, '{"key": "a", "value": 1, "bucket": null}', bucket="chosen")
    assert (dict(kv.bucket("chosen")), dict(kv)) == ({"a": 1}, {})


def test_an_import_has_a_bucket_for_entries_without_one(kv: Any) -> None:
    data = '{"key": "a", "value": 1}\n{"key": "b", "value": 2, "bucket": "own", "atomic": false}'
    load(kv, data, bucket=b"own", atomic=True)
    assert (kv.atomic("own").incr("a"), kv.bucket("own")["b"]) == (2, 2)


@pytest.mark.parametrize("has_plain_keys", [False, True])
def test_an_import_into_one_bucket_writes_to_no_other(kv: Any, has_plain_keys: bool) -> None:
    """With ``--bucket yesterday --overwrite``, all live buckets went back to the export."""
    data = '{"key": "a", "value": 1}\n' * has_plain_keys + '{"bucket":"b", "key":"k", "value":1}'
    kv.bucket("b")["k"] = "today"
    with pytest.raises(UsageError, match=r"bucket 'b'.*--bucket"):
        load(kv, data, bucket="yesterday", overwrite=True)
    assert kv.bucket("b")["k"] == "today"


@pytest.mark.parametrize(
    "fields",
    [
        {"key": "k", "set": True, "value": [1]},
        {"key": "k", "counter": True},
        {"key": "k", "atomic": False},
        {"partition_key": "p", "sort_key": "s"},
    ],
)
def test_atomic_is_refused_if_it_applies_to_no_entry(kv: Any, fields: Any) -> None:
    line = json.dumps({"bucket": "b", "value": 1} | fields)
    with pytest.raises(UsageError, match="--atomic applies to no entry"):
        load(kv, line, atomic=True)
    assert exported(kv) == b""
    assert load(kv, line + '\n{"key": "a", "value": 1}', atomic=True).written == 2


@pytest.mark.sampled
@pytest.mark.parametrize(
    "item", [b"", (), (True, False), ((((),),),), {b"": {b"": b""}}, set(), "\0" * 9, math.inf]
)
def test_no_value_has_a_longer_entry_than_an_import_reads(kv: Any, item: Any, monkeypatch) -> None:
    """An import stopped at a list of tuples, and left out all keys behind it."""
    kv["map"] = value = [item] * 2000
    fraction = len(encode_value(value, CBOR)) / limits.VALUE_BYTES_MAX
    monkeypatch.setattr(entries, "ITEMS_MAX", entries.ITEMS_MAX * fraction)
    for format, bound in {"jsonl": ENTRY_CHARACTERS_MAX, "cbor": ENTRY_BYTES_MAX}.items():
        data = exported(kv, format)
        assert len(data) < bound * fraction
        assert load(kv, data, format=format, overwrite=True).written == 1
        assert kv["map"] == value


class Packed:
    """Stores more than the default serializer does, in fewer bytes."""

    def dumps(self, value: Any) -> bytes:
        return zlib.compress(pickle.dumps(value))

    def loads(self, data: bytes) -> Any:
        return pickle.loads(zlib.decompress(data))  # noqa: S301


@pytest.mark.sampled
@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize(
    "value",
    ["x" * (20 << 20), "\ud800", datetime.fromisoformat("2026-01-02T03:04"), 1j],
    ids=["compressed", "surrogate", "no zone", "complex"],
)
def test_what_only_the_own_serializer_stores_comes_back(ring, other, format, value) -> None:
    old, new = ring.client(serializer=Packed()), other.client(serializer=Packed())
    old["k"] = value
    old.sets("b").add("k", value)
    load(other.client(), exported(old, format), format=format)
    assert (new["k"], new.sets("b").get("k")) == (value, {value})


@pytest.mark.slow
def test_a_set_of_several_values_is_exported_in_parts(kv: Any, other: Ring) -> None:
    """As one entry, its text could exceed what an import reads."""
    items = [f"{number}" + "\0" * 400_000 for number in range(8)]
    parts = [{"sibling": [at + 1, 8], "value": [it]} for at, it in enumerate(items)]
    load(kv, "\n".join(json.dumps({"bucket": "b", "key": "k", "set": True} | it) for it in parts))
    assert load(other.client(), exported(kv)).written == 1
    assert other.client().sets("b").get("k") == set(items)


@pytest.mark.parametrize("file", ["keys.jsonl", io.StringIO("{}")])
def test_an_import_needs_a_binary_file(kv: Any, file: Any) -> None:
    with pytest.raises(UsageError, match="must be a file in binary mode"):
        backup.import_from(kv, file)


@pytest.fixture(params=["ring", "backup"])
def export(request: Any, kv: Any, tmp_path: Path) -> Any:
    """Exports a selection of the same keys from a ring, or from its backup."""
    kv.bucket("a").put("1", 0)
    kv.atomic("a").put("12", 0)
    kv.sets("a").add("3", 0)
    kv.counters("a").incr("13")
    kv.bucket("a").ordered("p").put("14", 0)
    kv.atomic("a").ordered("q").put("15", 0)
    kv.bucket("ab").put("4", 0)
    kv.put("5", 0)
    kv.atomic("").put("6", 0)
    kv.bucket("emptied").put("7", 0)
    kv.bucket("emptied").delete("7")
    if request.param == "ring":
        return partial(backup.export_to, kv, share=1)
    backup.create(kv, tmp_path, share=1)
    return partial(backup.export_backup, tmp_path)


def test_an_export_has_the_selected_keys(export: Any) -> None:
    for selection, keys in [
        ({}, "1 12 13 14 15 3 4 5 6"),
        ({"bucket": "a"}, "1 12 13 14 15 3"),
        ({"bucket": [b"ab", "", "ab"]}, "4 5 6"),
        ({"bucket": "a", "key": ["1", "13"]}, "1 13"),
        ({"bucket": "a", "prefix": "1"}, "1 12 13"),
        ({"bucket": "a", "partition_key": ["p", "q"]}, "14 15"),
        ({"bucket": "a", "partition_key": "q", "prefix": "1"}, "15"),
        ({"key": "6"}, "6"),
    ]:
        file = io.BytesIO()
        assert export(file, **selection) == len(keys.split())
        found = map(json.loads, file.getvalue().splitlines())
        assert sorted(it.get("key") or it["sort_key"] for it in found) == keys.split()


def test_a_selection_that_matches_nothing_fails_the_export(export: Any) -> None:
    for selection, named in [
        ({"bucket": "emptied"}, "'emptied'"),
        ({"bucket": ["a", "typo"]}, "'typo'"),
        ({"bucket": "a", "key": ["1", "14"]}, "'14'"),
        ({"bucket": []}, "empty"),
    ]:
        with pytest.raises(UsageError, match=named):
            export(io.BytesIO(), **selection)


@pytest.mark.parametrize("format", FORMATS)
def test_a_failed_export_cannot_be_taken_for_a_whole_one(kv: Any, format: str) -> None:
    def interrupt(progress: backup.Progress) -> None:
        if progress.keys == 2:
            raise KeyboardInterrupt

    kv.batch_put({"a": 1, "b": 2})
    file = io.BytesIO()
    with pytest.raises(KeyboardInterrupt):
        backup.export_to(kv, file, format=format, share=1, progress=interrupt)
    assert b"the export failed here" in file.getvalue()
    with pytest.raises(UsageError, match=r"^(line|object) 2: "):
        load(kv, file.getvalue(), format=format)


atoms = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False)
    | st.text()
    | st.binary()
    | st.dates()
    | st.decimals(allow_nan=False)
    | st.uuids()
    | st.datetimes(timezones=st.just(UTC))
)
hashable = st.recursive(atoms, lambda inner: st.lists(inner, max_size=3).map(tuple), max_leaves=5)
values = st.recursive(
    atoms | st.sets(hashable, max_size=3),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.lists(inner, max_size=3).map(tuple)
        | st.dictionaries(atoms | st.sampled_from(["$bytes", "$x"]), inner, max_size=3)
    ),
    max_leaves=10,
)


@pytest.mark.slow
@given(values)
def test_plain_values_are_read_back(value: Any) -> None:
    through_json = json.loads(json.dumps(plain(value, JSON_TYPES)))
    through_cbor = cbor2.loads(cbor2.dumps(plain(value, CBOR_TYPES)))
    for found in (value_of(through_json), value_of(through_cbor)):
        assert found == value
        assert type(found) is type(value)
