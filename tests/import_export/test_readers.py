"""The readers of imports: they agree with the libraries that write files, wherever a read ends, and
they refuse what has no end."""

from __future__ import annotations

import csv
import gzip
import io
import json
import zlib
from collections.abc import Iterator
from itertools import chain, repeat
from random import Random
from typing import Any, Final

import cbor2
import pytest

from dynamokv import BackupError, UsageError
from dynamokv.config.sources import decoded
from dynamokv.import_export import imports
from dynamokv.import_export.entries import Decoded, Foreign
from dynamokv.import_export.readers import cbor_reader, csv_reader, file_input
from dynamokv.import_export.readers.file_input import InvalidEntry, content_of

SEEDS: Final = 150
CHARACTERS: Final = 'ab ,;\t"\\\r\n{}[]:é😀\u2028'
ENTRY: Final = b'{"key": "a", "value": 1}'


class Pipe:
    """A file that has nothing but ``read``, which returns these pieces.

    Attributes:
        sent: the bytes that were read.
    """

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self.sent = 0
        self._pieces, self._rest = filter(None, pieces), b""

    def read(self, size: int) -> bytes:
        data = self._rest or next(self._pieces, b"")
        data, self._rest = data[:size], data[size:]
        self.sent += len(data)
        return data


def dripping(random: Random, data: bytes) -> Pipe:
    step = random.randint(1, 7)
    return Pipe(data[at : at + step] for at in range(0, len(data), step))


ENCODINGS = "utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"


def saved(random: Random, text: str) -> Pipe:
    encoding = random.choice(["utf-8", *ENCODINGS])
    has_mark = encoding != "utf-8" or random.random() < 0.5
    data = ("\ufeff" * has_mark + text).encode(encoding)
    if random.random() < 0.3:
        cut = random.randint(0, len(data))
        data = gzip.compress(data[:cut]) + gzip.compress(data[cut:])
    return dripping(random, data)


def located(format: str, file: Any) -> list[tuple[str, Any]]:
    source = io.BytesIO(file) if isinstance(file, bytes) else file
    return list(imports._READERS[format](content_of(source)))


def read(format: str, file: Any) -> list[Any]:
    return [entry for _, entry in located(format, file)]


def any_text(random: Random) -> str:
    return "".join(random.choices(CHARACTERS, k=random.randint(0, 8)))


def any_value(random: Random, depth: int = 2) -> Any:
    values = [None, True, False, random.randint(-999, 10**9), -1.5e-70, -float("inf"), 0.25]
    values += [any_text(random), any_text(random)]
    if depth:
        parts = [any_value(random, depth - 1) for _ in range(random.randint(0, 2))]
        values += [parts, {any_text(random): part for part in parts}] * 2
    return random.choice(values)


def dumped(random: Random, value: Any) -> str:
    text = json.dumps(value, indent=random.choice([None, 0, 2]), ensure_ascii=random.random() < 0.5)
    return text.replace("\n", random.choice(["\n", "\r\n"]))


@pytest.mark.slow
def test_json_is_read_as_it_was_written() -> None:
    for random in map(Random, range(SEEDS)):
        pairs = {f"k{any_text(random)}": any_value(random) for _ in range(random.randint(0, 5))}
        entries = [{"key": key, "value": value} for key, value in pairs.items()]
        lines = random.choice(["\n", "\r\n", "\r", "\n \n"]).join(map(json.dumps, entries))
        assert read("jsonl", saved(random, lines)) == entries
        assert read("json", saved(random, lines)) == entries
        assert read("json", saved(random, dumped(random, entries))) == entries
        assert read("json", saved(random, "".join(dumped(random, it) for it in entries))) == entries


def test_an_object_is_streamed_beyond_the_bound_of_an_entry(monkeypatch) -> None:
    monkeypatch.setattr(file_input, "ENTRY_CHARACTERS_MAX", 600)
    for random in map(Random, range(SEEDS // 5)):
        pairs = {f"k{n}": any_value(random, 1) for n in range(random.choice([0, 3, 120]))}
        assert read("json", saved(random, dumped(random, pairs))) == [
            {"key": key, "value": Foreign(value)} for key, value in pairs.items()
        ]


def test_a_damaged_array_is_refused_if_and_only_if_json_refuses_it() -> None:
    refused = 0
    for random in map(Random, range(4 * SEEDS)):
        text = dumped(random, [any_value(random) for _ in range(3)])
        at = random.randrange(1, len(text) - 1)
        text = text[:at] + random.choice(["", text[at + 1 :], f",{text[at:]}", f" {text[at:]}"])
        try:
            expected, end = json.JSONDecoder().raw_decode(text)
        except ValueError:
            refused += 1
            with pytest.raises(InvalidEntry):
                read("json", dripping(random, text.encode()))
        else:
            if end == len(text):
                assert read("json", dripping(random, text.encode())) == expected
    assert SEEDS < refused < 4 * SEEDS


def test_csv_is_read_as_it_was_written() -> None:
    for random in map(Random, range(SEEDS)):
        rows = [[f"k{any_text(random)}", any_text(random)] for _ in range(random.randint(0, 5))]
        file = io.StringIO(newline="")
        quoting = random.choice([csv.QUOTE_ALL, csv.QUOTE_MINIMAL])
        writer = csv.writer(file, delimiter=random.choice(csv_reader.DELIMITERS), quoting=quoting)
        writer.writerow(["Key", "Value"])
        expected = []
        for key, value in rows:
            line = len(io.StringIO(file.getvalue(), newline="").readlines()) + 1
            expected.append((f"line {line}", {"key": key, "value": Decoded(value)}))
            writer.writerows([[key, value], *[["", ""]] * random.randint(0, 1)])
        assert located("csv", saved(random, file.getvalue())) == expected


@pytest.mark.parametrize(
    ("data", "value"),
    [
        ("key, value, ttl\na, b c, 60\n", "b c"),
        ("key , value , ttl \n  a , b c  , 60 \n   \n", "b c"),
        ("key   |value |ttl\na     |      |60\n", ""),
        ('ttl; "key"; value\n60; "a"; " b; ""c"" "\n', ' b; "c" '),
        ('value, key, ttl\n"b\r\n""c", a , 60\n', 'b\r\n"c'),
        ("key,\tvalue,\tttl\na,\tb\xa0,\t60\n", "b"),
        ('key,value,ttl,set\na, " b", 60 , \n', " b"),
    ],
)
def test_spaces_around_typed_cells_are_dropped(data: str, value: str) -> None:
    assert read("csv", data.encode()) == [{"key": "a", "value": Decoded(value), "ttl": 60}]


@pytest.mark.parametrize(
    ("data", "named"),
    [
        ("key,name,sum\nTotal,,12", "totals of a spreadsheet"),
        ('key, value\n"a" , b', "remove any space after a closing one"),
        ('key, value\na,\t"b"', "a tab or a special space precedes the quote"),
        ("key;value;ttl\na;b;86.400", "thousands or decimals: write 86400 or 86.4000"),
        ("key\tvalue\tttl\na\tb\t3.600", "thousands or decimals"),
        ("key;value;ttl\na;b;86,400", "plain digits.* not '86,400'"),
        ("key;value;ttl\na;b;1.209.600", "plain digits"),
        ("key;value;ttl\na;b;86 400", "plain digits"),
        ("key,value,ttl\na,b,8.64E+04", "plain digits"),
        ("key,value\n4.00638E+12,b", "a spreadsheet has rounded: format the column as text"),
        ("key,value\n4.00638e+12,b", "a spreadsheet has rounded"),
        ("key;value\n4,00638E+12;b", "a spreadsheet has rounded"),
    ],
)
def test_a_cell_with_two_meanings_is_refused(data: str, named: str) -> None:
    with pytest.raises(InvalidEntry, match=f"^line 2: .*{named}"):
        read("csv", data.encode())


@pytest.mark.parametrize("ttl", ["86400", "86400.00", "0.500", "86.4000", "3600.125", "-1"])
def test_a_number_with_one_meaning_is_read(ttl: str) -> None:
    (entry,) = read("csv", f'key;value;ttl\n"1E+12";86.400;{ttl}'.encode())
    assert entry == {"key": "1E+12", "value": Decoded("86.400"), "ttl": float(ttl)}


@pytest.mark.parametrize("cell", ["Bob ", " Bob", " Bob ", "\xa0", " ", "\tBob"])
def test_spaces_are_kept_as_they_are_written_and_pointed_out_once(caplog, cell: str) -> None:
    """A table with a no-break space in each blank cell stopped at its second row."""
    entries = read("csv", f"key,value\na,Ada\nb,{cell}\nc ,{cell}\n".encode())
    found = [(entry["key"], entry["value"].value) for entry in entries]
    assert found == [("a", "Ada"), ("b", cell), ("c ", cell)]
    (warning,) = caplog.messages
    assert warning.startswith("line 3: ")


def test_cbor_is_read_as_it_was_written() -> None:
    for random in map(Random, range(SEEDS)):
        entries = [any_value(random) for _ in range(3)]
        assert read("cbor", dripping(random, b"".join(map(cbor2.dumps, entries)))) == entries


def compressed(pieces: Iterator[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(wbits=31)
    return (compressor.compress(piece) + compressor.flush(zlib.Z_SYNC_FLUSH) for piece in pieces)


@pytest.mark.sampled
@pytest.mark.parametrize("is_compressed", [False, True], ids=["plain", "gzip"])
@pytest.mark.parametrize(
    ("format", "start", "repeated", "where"),
    [
        ("jsonl", ENTRY + b"\n", b"\0", "line 2"),
        ("jsonl", b"", b"\n", r"line \d+"),
        ("json", b"[" + ENTRY + b',\n{"key": "', b"a", "line 2"),
        ("json", b'{"key": "a", "value": [', b"0,", "line 1"),
        ("json", b'{"a": 1,\n"b": [', b"[],", "line 2"),
        ("json", b"[", b" ", "line 1"),
        ("json", b'[{"key": "a", "value": [', b"\n" + b" " * 15, "line 1"),
        ("csv", b'key,value\na,1\nb,"', b"text\n", "line 3"),
        ("csv", b"key,value\n", b",", "line 2"),
        ("csv", b"key,value\n", b"\n", r"line \d+"),
        ("cbor", b"\x01\x9f", b"\x63abc", "object 2"),
        ("cbor", b"\x5b" + (1 << 40).to_bytes(8), b"\0", "object 1"),
        ("cbor", b"\x9b" + (1 << 40).to_bytes(8), b"\x63abc", "object 1"),
    ],
)
def test_an_endless_entry_is_refused(
    monkeypatch, format: str, start: bytes, repeated: bytes, where: str, is_compressed: bool
) -> None:
    monkeypatch.setattr(file_input, "ENTRY_CHARACTERS_MAX", 20_000)
    monkeypatch.setattr(file_input, "INDENTATION_MAX", 20_000)
    monkeypatch.setattr(cbor_reader, "ENTRY_BYTES_MAX", 20_000)
    pieces = chain([start], repeat(repeated * 1000))
    file = Pipe(compressed(pieces) if is_compressed else pieces)
    with pytest.raises(InvalidEntry, match=f"^{where}: the entry does not end within"):
        read(format, file)
    assert file.sent < 200_000


def test_the_lines_of_each_csv_entry_are_bounded(monkeypatch) -> None:
    monkeypatch.setattr(csv_reader, "LINES_MAX", 5)
    rows = b"key,value\n" + b'a,"1\n2"\n\n' * 10
    assert len(read("csv", rows)) == 10
    with pytest.raises(InvalidEntry, match=r"^line 32: the entry does not end within 5 lines"):
        read("csv", rows + b'b,"' + b"\n" * 9)


@pytest.mark.parametrize("first", ["key", "user:1"])
def test_a_large_first_object_is_known_by_its_first_member(first: str) -> None:
    found = {first: "a", "value": "x" * 2_000_000}
    pairs = [{"key": key, "value": Foreign(value)} for key, value in found.items()]
    assert read("json", json.dumps(found).encode()) == ([found] if first == "key" else pairs)


def test_a_large_object_of_many_members_may_begin_with_the_name_of_a_field() -> None:
    found = {"bucket": "a"} | {f"k{number}": "x" * 1000 for number in range(2000)}
    pairs = [{"key": key, "value": Foreign(value)} for key, value in found.items()]
    assert read("json", json.dumps(found).encode()) == pairs


@pytest.mark.parametrize(
    ("item", "named"),
    [
        (cbor2.dumps([[1]] * 2, value_sharing=True), "shared values"),
        (cbor2.dumps(["text"] * 2, string_referencing=True), "shared values"),
        (cbor2.dumps(cbor2.CBORTag(35, "a*")), "pattern"),
        (cbor2.dumps(cbor2.CBORTag(4, [1 << 63, 1])), "exponent"),
    ],
    ids=["values", "strings", "pattern", "decimal"],
)
def test_cbor_that_is_costly_to_decode_is_refused(item: bytes, named: str) -> None:
    with pytest.raises(InvalidEntry, match=f"^object 1: .*{named}"):
        read("cbor", item)


@pytest.mark.parametrize(
    ("data", "named"),
    [
        (gzip.compress((ENTRY + b"\n") * 9)[:-8], "line 10: the gzip data is cut off"),
        (gzip.compress((ENTRY + b"\n") * 9)[:-8] + bytes(8), "line 10: .*CRC check failed"),
        (b"\x1f\x8bnothing else", "the start of the file: the gzip data"),
        ((ENTRY.decode() + "\n1").encode("utf-16")[:-1], "line 2: the text is not valid UTF-16"),
    ],
    ids=["cut", "checksum", "header", "utf-16"],
)
def test_damage_is_not_taken_for_the_end(data: bytes, named: str) -> None:
    with pytest.raises(InvalidEntry, match=named):
        read("jsonl", data)


@pytest.mark.parametrize("mark", ["", "\ufeff"], ids=["no mark", "mark"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_an_import_reads_the_encodings_of_a_settings_file(encoding: str, mark: str) -> None:
    """Imports refused UTF-32, and UTF-16 without a byte order mark."""
    text = '{"key": "süd", "value": "😀"}\n'
    data = (mark + text).encode(encoding)
    assert decoded(data) == text
    assert read("jsonl", data) == [json.loads(text)]


@pytest.mark.parametrize("lines", [1, 9])
@pytest.mark.parametrize("mark", ["", "\ufeff"], ids=["no mark", "mark"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_all_entries_before_damaged_text_are_read(encoding: str, mark: str, lines: int) -> None:
    text = mark + '{"key":"😀"}\n' * lines + "\ud800 and more"
    data = text.encode(encoding, "surrogatepass")
    for file in io.BytesIO(data), *(dripping(Random(seed), data) for seed in range(9)):
        entries = imports._READERS["jsonl"](content_of(file))
        assert [next(entries)[1] for _ in range(lines)] == [{"key": "😀"}] * lines
        with pytest.raises(InvalidEntry, match=f"^line {lines + 1}: .*{encoding[:6].upper()}:"):
            next(entries)


@pytest.mark.parametrize("format", imports._READERS)
@pytest.mark.parametrize(
    ("error", "raised"), [(OSError(5, "I/O error"), BackupError), (KeyboardInterrupt(), None)]
)
def test_a_failed_read_is_no_fault_of_an_entry(format: str, error: Any, raised: Any) -> None:
    def pieces() -> Iterator[bytes]:
        yield b"\x78\xff" + b"a" * 100 if format == "cbor" else b" " * 100
        raise error

    with pytest.raises(raised or KeyboardInterrupt):
        read(format, Pipe(pieces()))


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
@pytest.mark.parametrize(
    ("data", "named"),
    [
        (b"REDIS0011\xfa\tredis-ver", r"Redis dump \(RDB\).*--dbfilename.*import redis://"),
        (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", "append-only file.*--appendonly.*import redis://"),
        (b"file appendonly.aof.1.base.rdb seq 1 type b\n", "append-only file"),
        (b"PK\x03\x04\x14", "save the sheet as CSV"),
        (b"\xd0\xcf\x11\xe0\xa1", "save the sheet as CSV"),
        (b"\x28\xb5\x2f\xfd\0", "decompress it first"),
    ],
)
def test_other_files_are_named_with_the_cure(data: bytes, named: str, pack: Any) -> None:
    with pytest.raises(UsageError, match=named):
        content_of(dripping(Random(1), pack(data)))
