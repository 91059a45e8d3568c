"""Serializers refuse each other's values, and every stored layout stays readable."""

from __future__ import annotations

import datetime as dt
import json
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value, evictable_value
from dynamokv.errors import SerializationError
from dynamokv.ports import Serializer

EARLIER: Final[list[tuple[Any, str]]] = [
    (None, "f6"),
    (True, "f5"),
    (-22, "35"),
    (2**70, "c249400000000000000000"),
    (1.5, "fb3ff8000000000000"),
    ("5", "6135"),
    ("naïve", "666e61c3af7665"),
    (b"\x00\xff", "4200ff"),
    ([1, [2]], "82018102"),
    ({"a": {1: b"b"}}, "a16161a1014162"),
    ({7}, "d901028107"),
    ({(1, 2)}, "d9010281820102"),
    (
        dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC),
        "c074323032362d30312d30325430333a30343a30355a",
    ),
    (dt.date(2026, 1, 2), "d903ec6a323032362d30312d3032"),
    (Decimal("1.10"), "c48221186e"),
    (uuid.UUID(int=5), "d8255000000000000000000000000000000005"),
]
"""Values as the first version stored them, without a mark."""

DEFAULT: Final = "ff8e1d6ac35b97f0"
TUPLES: Final = "ff8e1d6ac35b97f1"
OWN: Final = "ff3ce7904ab21df8"


class Json:
    def dumps(self, value: object, /) -> bytes:
        return json.dumps(value).encode()

    def loads(self, data: bytes, /) -> object:
        return json.loads(data)


class Raw:
    """For applications that have bytes already."""

    def dumps(self, value: Any, /) -> bytes:
        return bytes(value)

    def loads(self, data: bytes, /) -> object:
        return data


@pytest.mark.parametrize(("value", "stored"), EARLIER)
def test_what_earlier_versions_stored_is_read(value: object, stored: str) -> None:
    found = decode_value(bytes.fromhex(stored), CBOR)
    assert (found, type(found)) == (value, type(value))
    assert encode_value(value, CBOR).hex() == stored + DEFAULT, "and they read what this one stores"


def test_what_an_own_serializer_stored_without_a_mark_is_read() -> None:
    for value in (5, "text", [1, {"a": None}]):
        assert decode_value(Json().dumps(value), Json()) == value
    assert decode_value(b"", Raw()) == b""


def test_marks_are_for_ever() -> None:
    assert encode_value([(1, [2]), 3], CBOR).hex() == "8282018102030a" + "00000001" + TUPLES
    assert encode_value(b"raw", Raw()).hex() == OWN + b"raw".hex()


JSON_VALUES: Final = [*range(-30, 30), 2026, 1.5, "text", "", [], [1, 2], {}, {"a": 1}, None, True]
RAW_VALUES: Final = [b"", b"5", b"\x05", b"\xf6", b"\xf7", b"\xe3", b"hello world", bytes(40)]


@pytest.mark.parametrize(
    ("own", "values"), [(Json(), JSON_VALUES), (Raw(), RAW_VALUES)], ids=["json", "raw"]
)
def test_no_value_is_another_one_elsewhere(own: Serializer, values: list[Any]) -> None:
    for value in values:
        for writer, reader in ((own, CBOR), (CBOR, own)):
            with pytest.raises(SerializationError, match="another serializer"):
                decode_value(encode_value(value, writer), reader)
        assert decode_value(encode_value(value, own), own) == value


@pytest.mark.parametrize(
    "stored",
    [
        b"", b"12", b"2026", b'"text"', b"hello world", b"[1, 2]", b'{"a": 1}', b"\x18\x05",
        b"\xf7", b"\xe3", b"\x80\x04K\x05.", b"\x82\x01\x02\x03", b"\x9f\xff", b"\xc1\x05", b"\xff",
    ],
)  # fmt: skip
def test_unmarked_bytes_that_the_default_never_made_are_refused(stored: bytes) -> None:
    with pytest.raises(SerializationError, match="read back"):
        decode_value(stored, CBOR)


def test_a_value_at_the_limit_has_no_room_for_a_mark() -> None:
    for size in range(limits.VALUE_BYTES_MAX - 20, limits.VALUE_BYTES_MAX + 1):
        assert decode_value(encode_value(bytes(size), Raw()), Raw()) == bytes(size)
        if size <= limits.VALUE_BYTES_MAX - 5:
            data = encode_value(bytes(size), CBOR)
            assert len(data) <= limits.VALUE_BYTES_MAX
            assert decode_value(data, CBOR) == bytes(size)


def test_readers_of_a_ring_are_told_about_the_other_serializer() -> None:
    with (
        dynamokv.join(serializer=Json()) as kv,
        dynamokv.connect([kv.address]) as plain,
    ):
        kv.put("number", 5)
        plain.put("plain", 5)
        for reader, key in ((plain, "number"), (kv, "plain")):
            with pytest.raises(SerializationError, match="another serializer"):
                reader.get(key)
        assert (kv.get("number"), plain.get("plain")) == (5, 5)


NAMES = {"UTC": UTC, "date": date, "datetime": datetime, "Decimal": Decimal, "UUID": UUID}
NAMES |= {"ZoneInfo": ZoneInfo}
LINES = (Path(__file__).parents[2] / "golden" / "values.txt").read_text("utf-8").splitlines()[1:]


@pytest.mark.parametrize("line", LINES)
def test_a_stored_value_is_read(line: str) -> None:
    version, stored, source = line.split(maxsplit=2)
    value = eval(source, NAMES)  # noqa: S307 of a file of this repository
    found = decode_value(bytes.fromhex(stored), CBOR)
    assert (found, type(found)) == (value, type(value))
    if version == "5":
        assert repr(found) == repr(value)
    if version in ("2", "5"):
        assert encode_value(value, CBOR).hex() == stored
    if version == "4":
        assert evictable_value(encode_value(value, CBOR)).hex() == stored
