"""The short cuts of encoding and decoding give what the long way gives."""

import sys
from datetime import UTC, datetime
from decimal import Decimal

import cbor2
import pytest

from dynamokv.api.serializers import values
from dynamokv.api.serializers.values import (
    CBOR,
    decode_value,
    decode_values,
    encode_value,
    evictable_value,
)
from dynamokv.errors import SerializationError

USUAL = [None, 1, 2**70, "a", b"b", [1], {"a": {"b": 1.5}}, {1}, Decimal(1), datetime.now(UTC)]
STORED = [encode_value(it, CBOR) for it in USUAL]
MARK = STORED[0][1:]


def calls_of(function, *args):
    """The names of the Python functions that run."""
    names = []
    sys.setprofile(lambda frame, event, _: event == "call" and names.append(frame.f_code.co_name))
    try:
        function(*args)
    finally:
        sys.setprofile(None)
    return names


@pytest.mark.parametrize("value", [{"a": {1: None, b"": 1.5}}, {"a": [True, 2**70, []]}, [(1,)]])
def test_cbor2_runs_no_python_code_that_could_swallow_an_interrupt(value):
    assert "__instancecheck__" not in calls_of(encode_value, value, CBOR)


def test_a_plain_value_is_encoded_without_a_table(monkeypatch):
    options = []
    monkeypatch.setattr(values, "_dumps", lambda it, **given: options.append(given) or b"")
    monkeypatch.setattr(values, "_LISTS_NEED_TABLE", False)
    for value in ({"a": [1, {2: None}]}, [{"a": (1,)}], [{Decimal(1): 1}]):
        encode_value(value, CBOR)
    assert [*map(bool, options)] == [False, True, True]


def test_usual_values_are_decoded_together():
    stored = [*STORED, *map(evictable_value, STORED)]
    assert repr(decode_values(stored, CBOR)) == repr(USUAL * 2)
    assert calls_of(decode_values, stored, CBOR).count("_load_closed") == 1


@pytest.mark.parametrize("odd", [(1,), MARK, [MARK * 2], Decimal("inf"), bytes(100_000)], ids=type)
def test_an_unusual_value_among_many_is_decoded_as_it_is_alone(odd):
    stored = [*STORED, encode_value(odd, CBOR), *STORED]
    assert repr(decode_values(stored, CBOR)) == repr([*USUAL, odd, *USUAL])


@pytest.mark.parametrize(
    "item", [b"", b"\x83\x01", b"\x4a", b"\xc6", cbor2.dumps(cbor2.CBORTag(30, [1, 2]))]
)
def test_a_damaged_value_does_not_run_into_the_next(item):
    stored = [item + MARK, b"\x01\x01\x01" + MARK, *STORED, *STORED]
    with pytest.raises(SerializationError):
        decode_value(stored[0], CBOR)
    with pytest.raises(SerializationError):
        decode_values(stored, CBOR)
