"""A value whose parts are shared many times is refused before anything encodes it."""

import io
import json
import pickle
import zlib
from dataclasses import dataclass
from typing import Any, ClassVar

import pytest
from pydantic import BaseModel, Field

from dynamokv import UsageError, ValueTooLarge, limits
from dynamokv.api.serializers.value_size import check_repeats, check_size
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.bulk.plain_values import JSON_TYPES, STORED
from dynamokv.bulk.ring_rows import single_version
from dynamokv.errors import SerializationError
from dynamokv.import_export.entries import entries_of
from dynamokv.testing import Ring
from tests.support.handles import scope_of


def doubled(pair=lambda it: [it, it], levels=60, part=None):
    for _ in range(levels):
        part = pair(part)
    return part


@dataclass
class Branch:
    left: Any
    right: Any


class Model(BaseModel):
    parts: Any = None
    unstored: Any = Field(None, exclude=True)


class PackedJson:
    def dumps(self, value):
        return zlib.compress(json.dumps(value).encode(), 1)

    def loads(self, data):
        return json.loads(zlib.decompress(data))


# Functions, because pytest would try to print the values.
SHARED = {
    "lists": doubled,
    "tuples": lambda: doubled(lambda it: (it, it)),
    "dicts": lambda: doubled(lambda it: {1: it, 2: it}),
    "sets": lambda: doubled(lambda it: frozenset({(it, 0), (it, 1)}), 40),
    "at two depths": lambda: doubled(lambda it: [it, [it]], 45),
    "wide": lambda: [[[[]] * 2000] * 2000] * 2000,
    "text": lambda: ["x" * 500_000] * 20_000,
    "keys": lambda: [{key: 1} for key in ["x" * 500_000] * 20_000],
    "integers": lambda: [1 << 4_000_000] * 20_000,
}


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=2) as ring:
        yield ring[0]


@pytest.mark.sampled
@pytest.mark.parametrize("serializer", [CBOR, PackedJson()], ids=["default", "own"])
@pytest.mark.parametrize("kind", SHARED)
def test_shared_parts_are_refused_without_being_unfolded(kind, serializer):
    """``put`` ran until the memory was used up."""
    with pytest.raises(ValueTooLarge):
        encode_value(SHARED[kind](), serializer, 32 * limits.MiB)


def test_shared_parts_that_fit_are_stored_as_copies_would_be():
    part = [(number, [number], {"text": "x" * 9}) for number in range(100)]
    frozen = tuple((number,) for number in range(300))
    shared = [{frozen}, frozen, part, (part, [part])]
    stored = encode_value(shared, CBOR)
    assert decode_value(stored, CBOR) == shared
    assert encode_value(decode_value(stored, CBOR), CBOR) == stored


def test_a_shared_part_is_too_deep_where_it_comes_again():
    part = doubled(lambda it: [it], 60, "x" * 1000)
    with pytest.raises(SerializationError, match=str(limits.VALUE_DEPTH_MAX)):
        encode_value([part, doubled(lambda it: [it], 60, part)], CBOR)


WRITES = {
    "put": lambda kv, it: kv.put("k", it),
    "batch": lambda kv, it: kv.batch_put({"k": it}).raise_for_errors(),
    "atomic": lambda kv, it: kv.atomic("a").put("k", it),
    "update": lambda kv, it: kv.update("k", lambda found: found, resolver="latest", default=it),
    "set": lambda kv, it: kv.sets("s").add("k", it),
    "discard": lambda kv, it: kv.sets("s").discard("k", it),
    "channel": lambda kv, it: kv.publish("c", it),
    "typed": lambda kv, it: kv.bucket("t", type=Model).put("k", Model(parts=it)),
    "data class": lambda kv, _: kv.atomic("t", type=Branch).put(
        "k", doubled(lambda it: Branch(it, it))
    ),
}


@pytest.mark.parametrize("write", WRITES)
def test_every_write_refuses_shared_parts(kv, write):
    with pytest.raises(ValueTooLarge):
        WRITES[write](kv, SHARED["tuples"]())


def test_a_cached_function_refuses_them_as_a_key_and_does_not_store_them_as_a_result(kv):
    @kv.cached(ttl=60, name="shared")
    def grow(argument):
        return doubled()

    assert len(grow(1)) == 2
    with pytest.raises(UsageError, match="key="):
        grow(doubled())


def test_a_serializer_that_keeps_parts_shared_or_compresses_them_gets_them(kv):
    stored = encode_value(doubled(), pickle)
    left, right = decode_value(stored, pickle)
    assert left is right
    assert len(encode_value(["x" * 1000] * 3000, PackedJson())) < limits.VALUE_BYTES_MAX
    scope = scope_of(kv)._replace(serializer=pickle)
    (entry,) = entries_of(scope, scope.name("k"), single_version(1, stored, 0), JSON_TYPES)
    assert list(entry["value"]) == [STORED]


def test_only_what_an_encoder_would_visit_is_measured():
    cycle = [io.BytesIO()]
    cycle.append(cycle)
    check_size([cycle, Model(unstored=doubled())], 10)
    check_repeats([[number] for number in range(100)], 0)
    with pytest.raises(ValueTooLarge, match="10"):
        check_size([cycle, Model(parts="x" * 10)], 10)
    with pytest.raises(ValueTooLarge):
        check_repeats(doubled(levels=5000))


def test_a_serializer_without_memory_refuses_the_value():
    class Starved(PackedJson):
        def dumps(self, value):
            raise MemoryError

    with pytest.raises(ValueTooLarge, match="memory"):
        encode_value("text", Starved())


def test_a_class_variable_is_no_shared_part():
    @dataclass
    class Price:
        RATES: ClassVar[list[int]] = [1] * 1000
        cents: int

    check_repeats([Price(1), Price(2)], 0)
    with pytest.raises(ValueTooLarge):
        check_repeats([Price(1)] * 2, 0)
