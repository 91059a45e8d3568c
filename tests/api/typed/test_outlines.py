"""The quick check of a typed write misses nothing, and one part never changes another's form."""

import enum
import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, NamedTuple
from uuid import UUID

import pytest
from pydantic import BaseModel, ConfigDict, PlainSerializer, PlainValidator, SecretStr

from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.api.typed.outlines import outline_of

NOON = datetime(2027, 1, 1, 12, tzinfo=UTC)
ADA = UUID(int=7)


class Size(enum.IntEnum):
    SMALL = 1
    LARGE = 2


@dataclass(frozen=True, slots=True)
class Line:
    sku: str
    count: object = field(default=1, compare=False)


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")


def test_different_values_have_different_outlines():
    values = [
        *(1, 1.0, True, "1", b"1", None, Decimal(1), *Size),
        *([], (), {}, set(), [[1], []], [[], [1]], [1, "a"], ["a", 1], {"a": "b"}, {"b": "a"}),
        *(NOON, NOON.astimezone(timezone(timedelta(hours=1))), NOON.replace(fold=1)),
        *(Line("a"), Line("a", 2), Line("a", True), Open(), Open(a=1), Open(a=2)),
        *([{"a": 1, "b": it}, {"a": 2, "b": 3}, {"a": 4, "b": 5 - it}] for it in (0, 5)),
        [{"a": 1, "b": 0}, {"a": 2}, {"b": 3, "a": 4, "c": 5}],
        [{}, {}],
    ]
    for wrap in (lambda it: it, lambda it: [0, Line("x", it), {"k": it}]):
        outlines = [outline_of(wrap(it)) for it in values]
        assert None not in outlines
        assert [outlines.count(it) for it in outlines] == [1] * len(values)


def test_cycles_repeats_and_further_attributes_have_none():
    cycle, repeated, marked = [], ["x"], Open()
    cycle.append(cycle)
    for _ in range(40):
        repeated = [repeated, repeated]
    vars(marked)["note"] = 1
    for value in (cycle, repeated, marked, ["x" * 1000] * 1000, [object()]):
        assert outline_of(value, 10_000) is None


def test_a_list_of_objects_takes_few_python_calls_for_each():
    """Five checks walked each object. Only that of the encoder is left."""
    serializer = Scope().typed(list[Line]).serializer
    lines = [Line(f"sku{at}", at) for at in range(500)]
    events = []
    sys.setprofile(lambda _frame, event, _: events.append(event))
    try:
        encode_value(lines, serializer)
    finally:
        sys.setprofile(None)
    assert events.count("call") < 5 * len(lines)


class Handle:
    def __init__(self, text):
        self.text = text


class Pair(NamedTuple):
    who: UUID
    lines: frozenset[Line]


ONLY_JSON = Annotated[
    Handle,
    PlainValidator(lambda it: it if isinstance(it, Handle) else Handle(it)),
    PlainSerializer(lambda it: it.text, when_used="json"),
]
LINE = {"sku": "a", "count": 1}


@pytest.mark.parametrize(
    ("kind", "part", "stored"),
    [
        (set[Line], {Line("a")}, [LINE]),
        (dict[UUID, list[set[Line]]], {ADA: [set(), {Line("a")}]}, {ADA: [set(), [LINE]]}),
        (Pair, Pair(ADA, frozenset({Line("a")})), (ADA, [LINE])),
        (tuple[set[Line], set[UUID]], ({Line("a")}, {ADA}), ([LINE], {ADA})),
        (ONLY_JSON, Handle("h"), "h"),
        (list[ONLY_JSON], [Handle("h")], ["h"]),
    ],
)
def test_a_part_in_the_types_of_json_leaves_the_other_fields_as_they_are(kind, part, stored):
    """The whole value became JSON, so an index on the customer missed this order."""

    class Order(BaseModel):
        customer: UUID = ADA
        placed: datetime = NOON
        price: Decimal = Decimal("1.50")
        token: SecretStr = SecretStr("hush")
        part: kind

    data = encode_value(Order(part=part), Scope().typed(Order).serializer)
    others = {"customer": ADA, "placed": NOON, "price": Decimal("1.50"), "token": "hush"}
    assert decode_value(data, CBOR) == others | {"part": stored}
