"""The laws of ``union`` and ``merge`` for all storable types, and refused resolvers."""

import enum
import json
import pickle
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal, FloatOperation, localcontext
from fractions import Fraction
from functools import partial, wraps
from itertools import permutations
from math import inf, nan
from operator import itemgetter
from random import Random
from types import SimpleNamespace
from typing import Annotated, Any, Literal, NamedTuple, NotRequired
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from pydantic import BaseModel, Field, PlainSerializer, PlainValidator, RootModel, Secret
from typing_extensions import TypedDict

from dynamokv import InvalidValue, UsageError
from dynamokv.api.plumbing.calls import NO_SEAL, Scope
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.api.siblings.resolvers import merge, union
from dynamokv.records.context import token_of
from dynamokv.testing import Ring
from tests.api.conftest import siblings
from tests.api.siblings.test_sibling_errors import NAMED, READS
from tests.api.typed.test_typed import FORMS

JSON = SimpleNamespace(dumps=lambda value: json.dumps(value).encode(), loads=json.loads)
NUMBERS = [-inf, -3, Decimal("0.1"), 0.1, 2, Decimal("12.50"), 2**80, Decimal("Infinity")]
ATOMS = [None, "a", b"a", nan, date(2020, 1, 1), datetime(2020, 1, 1, tzinfo=UTC), UUID(int=1), 7]
ITEMS = [*ATOMS, 0, False, 1, True, [1], (1,), [True], [nan], {"a": [nan]}, {1}, Decimal("0.5")]


def resolved(resolver, values, kind=None, serializer=CBOR):
    """The result for these siblings, newest first, after it was stored in its turn."""
    scope = Scope(resolver=resolver, serializer=serializer)
    scope = scope if kind is None else scope.typed(kind)

    def stored(value):
        return decode_value(encode_value(value, scope.serializer), scope.serializer)

    values = [*map(stored, values)]
    before = repr(values)
    result = scope.show(scope.name("k"), values, token_of(b"", NO_SEAL))
    assert repr(values) == before
    return stored(result)


def random_value(rng, depth=2):
    parts = {
        "number": rng.choice([nan, *NUMBERS]),
        "list": rng.choices(ITEMS, k=rng.randrange(5)),
        b"tuple": tuple(rng.choices(ITEMS, k=rng.randrange(5))),
        nan: set(rng.sample([*ATOMS, (1, nan), frozenset({2})], 3)),
        UUID(int=2): random_value(rng, depth - 1) if depth else {},
    }
    return dict(rng.sample([*parts.items()], 4))


def facts(value, path=()):
    """A model of a value as a multiset, in which a merge is the union."""
    if isinstance(value, dict):
        return sum((facts(it, (*path, repr(key))) for key, it in value.items()), Counter([path]))
    if isinstance(value, (list, tuple, set)):
        return Counter((path, type(value), repr(item)) for item in value)
    return Counter((path, it) for it in NUMBERS if value in NUMBERS and it <= value)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(25))
def test_merge_keeps_everything_in_any_order_grouping_and_repetition(seed):
    rng = Random(seed)
    values = [random_value(rng) for _ in range(3)]
    expected = facts(values[0]) | facts(values[1]) | facts(values[2])
    for a, b, c in permutations(values):
        assert facts(resolved(merge, [a, b, c, a])) == expected
        assert facts(resolved(merge, [a, resolved(merge, [b, c])])) == expected
        assert facts(resolved(union, [a, a])) == facts(a)


class Stats(NamedTuple):
    best: int
    at: tuple[int, int]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([1, None, True, "9", Fraction(7, 2), 2.5, Decimal(3), Decimal("sNaN")], Fraction(7, 2)),
        ([[1], None, [2]], [2, 1]),
        ([None, [1]], None),
        ([frozenset({1}), {2}], frozenset({1, 2})),
        ([Counter(a=1), Counter(a=2)], Counter(a=2)),
        ([Stats(1, ()), Stats(2, ())], Stats(2, ())),
        ([[bytearray(1)], [bytearray(1), bytearray(2)]], [bytearray(1), bytearray(2)]),
    ],
)
def test_mixed_kinds_and_the_types_of_a_custom_serializer(values, expected):
    with localcontext(traps=[FloatOperation]):
        assert repr(resolved(merge, values, serializer=pickle)) == repr(expected)


class Corner(enum.Enum):
    LOW = (0, 0)
    HIGH = (1, 1)


class Stage(enum.Enum):
    OPEN = 1
    PAID = 2


@dataclass(frozen=True, slots=True)
class Off:
    amount: int = field(compare=False)


@dataclass(frozen=True)
class Percent:
    percent: int
    amount: int


class First(TypedDict):
    version: Literal[1]
    at: tuple[int, int]
    tags: NotRequired[list[str]]


class Second(TypedDict):
    version: Literal[2]
    at: tuple[int, ...]


class Tree[T](BaseModel, frozen=True, extra="allow"):
    at: T
    child: Tree[T] | None = None


@dataclass
class Child:
    tags: list[str]


@dataclass
class Parent:
    child: Child

    def __post_init__(self):
        self.child.parent = self


class Tags:
    def __init__(self, names):
        self._names = names

    def __repr__(self):
        return f"Tags({self._names})"


def converted(kind, load, dump):
    return Annotated[kind, PlainValidator(load), PlainSerializer(dump)]


Pair = tuple[int, int]
Pairs, Root = Tree[Pair], RootModel[dict[str, Pair]]
TAGS = converted(Tags, lambda it: Tags(it), lambda it: it._names)
V1, V2 = {"version": 1, "at": (1, 2)}, {"version": 2, "at": (3,)}

# The type, the newer value, the older one, and what ``merge`` makes of them.
TYPED = [
    (Decimal, Decimal("9.5"), Decimal(250), Decimal(250)),
    (Fraction, Fraction(1, 3), Fraction(1, 2), Fraction(1, 2)),
    (str, "1", "2", "1"),
    (bool, False, True, False),
    (timedelta, timedelta(1), timedelta(2), timedelta(1)),
    (Stage, Stage.OPEN, Stage.PAID, Stage.PAID),
    (Pair, (1, 2), (2, 1), (1, 2)),
    (Pair | None, (1, 1), (3, 4), (1, 1)),
    (tuple[int, ...], (1, 2), (3, 4), (3, 4, 1, 2)),
    (tuple[int, list[int]], (1, [1]), (2, [2]), (1, [2, 1])),
    (Stats, Stats(1, (1, 2)), Stats(2, (2, 1)), Stats(2, (1, 2))),
    (list[Pair], [(1, 2)], [(2, 1), (1, 2)], [(2, 1), (1, 2)]),
    (Sequence[int], [1], [2], [2, 1]),
    (deque[int], deque([1]), deque([2]), deque([2, 1])),
    (frozenset[int], frozenset({1}), frozenset({2}), frozenset({1, 2})),
    (set[Percent], set(), {Percent(1, 2)}, {Percent(1, 2)}),
    (list[Off], [Off(1)], [Off(2)], [Off(2), Off(1)]),
    (Off, Off(1), Off(2), Off(2)),
    (Percent | Off, Percent(1, 1), Off(50), Percent(1, 1)),
    (Mapping[int, Pair], {1: (1, 2)}, {1: (2, 1), 2: (0, 0)}, {1: (1, 2), 2: (0, 0)}),
    (OrderedDict[str, Pair], OrderedDict(a=(1, 2)), OrderedDict(a=(2, 1)), OrderedDict(a=(1, 2))),
    (defaultdict[str, int], *(defaultdict(int, a=it) for it in (1, 2, 2))),
    (Counter[str], Counter(a=1), Counter(a=2), Counter(a=2)),
    (dict[str, int | None], {"a": None}, {"a": 2}, {"a": 2}),
    (dict[str, str | None], {"a": None}, {"a": "x"}, {"a": None}),
    (dict[str, Any], {"a": [1]}, {"a": [True]}, {"a": [True, 1]}),
    (First | Second, V1, V2, V1),
    (First | Second, V1, V1 | {"at": (2, 1), "tags": ["a"]}, V1 | {"tags": ["a"]}),
    (Annotated[First | Second, Field(discriminator="version")], V2 | {"at": ()}, V2, V2),
    (Pairs, Pairs(at=(1, 2)), Pairs(at=(2, 1), more=1), Pairs(at=(1, 2), more=1)),
    (Pairs, *(Pairs(at=it, child=Pairs(at=it)) for it in [(1, 2), (2, 1), (1, 2)])),
    (Root, Root({"a": (1, 2)}), Root({"a": (2, 1), "b": (0, 0)}), Root({"a": (1, 2), "b": (0, 0)})),
    (converted(list, lambda it: it.split(), lambda it: " ".join(it)), ["a"], ["b"], ["b", "a"]),
    (Parent, Parent(Child(["a"])), Parent(Child(["b"])), Parent(Child(["b", "a"]))),
    (Annotated[Pair, PlainValidator(lambda it: (*it,))], (1, 2), (2, 1), (1, 2)),
    (TAGS, Tags(["a"]), Tags(["b"]), Tags(["b", "a"])),
    (list[TAGS], [Tags(["a"])], [Tags(["a"])], [Tags(["a"])]),
]


@pytest.mark.sampled
@pytest.mark.parametrize(("kind", "newer", "older", "expected"), TYPED)
def test_typed_values_are_merged_whatever_their_stored_form(kind, newer, older, expected):
    for serializer in (CBOR, JSON):
        assert repr(resolved(merge, [newer, older], kind, serializer)) == repr(expected)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(25))
def test_fields_are_merged_independently_at_any_depth(seed):
    rng = Random(seed)

    def case(depth):
        if not depth:
            return rng.choice(TYPED)
        kinds, *values = zip(*(case(rng.randrange(depth)) for _ in range(3)), strict=True)
        made = make_dataclass("Made", zip("abc", kinds, strict=True))
        return rng.choice([made, made | None]), *(made(*it) for it in values)

    kind, newer, older, expected = case(3)
    assert repr(resolved(merge, [newer, older, older], kind)) == repr(expected)
    assert repr(resolved(union, [older, older], kind)) == repr(older)


@pytest.mark.sampled
@pytest.mark.parametrize(("kind", "value"), [form[:2] for form in FORMS])
def test_equal_siblings_of_every_stored_form_stay_as_they_are(kind, value):
    assert resolved(merge, [value, value], kind) == value


def test_a_msgspec_struct_is_merged_by_its_annotations():
    msgspec = pytest.importorskip("msgspec")
    struct = msgspec.defstruct("Struct", [("tags", list[int]), ("at", Pair)], frozen=True)
    kind = converted(struct, partial(msgspec.convert, type=struct), msgspec.structs.asdict)
    values = [struct([1], (1, 2)), struct([2], (2, 1))]
    assert resolved(merge, values, kind) == struct([2, 1], (1, 2))


def test_enums_stay_whole_and_secrets_are_merged():
    assert resolved(union, [Corner.LOW, Corner.HIGH], Corner) is Corner.LOW
    assert resolved(union, [Secret([1]), Secret([2])], Secret[list[int]]) == Secret([2, 1])


class Limited(BaseModel):
    low: int
    few: Annotated[list[str], Field(max_length=1)]
    same: list[int] | list[str]
    tags: set[str]
    high: int

    @pydantic.model_validator(mode="after")
    def ordered(self):
        assert self.low <= self.high
        return self


def test_a_merge_that_breaks_a_constraint_raises_until_a_put_settles_it():
    """Reads left out the older sibling's part, and the next update erased it."""
    older = Limited(low=5, few=["hush"], same=[1], tags={"a"}, high=6)
    newer = Limited(low=1, few=["b"], same=["x"], tags={"b"}, high=2)
    with Ring(1) as ring:
        carts = ring[0].bucket("carts", type=Limited, resolver="merge")
        siblings(carts, "ada", older, newer)
        for read in READS:
            with pytest.raises(InvalidValue, match=f"{NAMED}.* few: ") as caught:
                read(carts)
            assert "hush" not in str(caught.value)
        entry = carts.read("ada")
        assert entry.values == [newer, older]
        carts.put("ada", older, context=entry.context)
        assert carts["ada"] == older


@pytest.mark.parametrize("max_stale", [None, 5])
def test_all_reads_agree_and_a_concurrent_delete_loses(max_stale):
    with Ring(1) as ring:
        carts = ring[0].bucket("carts", type=Stats, resolver="merge", max_stale=max_stale)
        context = carts.read("ada").context
        siblings(carts, "ada", Stats(9, (3, 4)), Stats(1, (1, 2)))
        carts.delete("ada", context=context)
        assert {read(carts) for read in READS} == {Stats(9, (1, 2))}


async def awaited(values): ...


def generated(values):
    yield values


async def streamed(values):
    yield values


def test_resolvers_that_cannot_work_are_refused(node):
    functions = [awaited, generated, streamed, lambda: 0, lambda a, b, c: 0, lambda a, *, b: 0]
    objects = [type("Callable", (), {"__call__": it})() for it in functions]
    for resolver in [*functions, *objects, partial(lambda a: 0, b=1), divmod]:
        for form in (resolver, partial(resolver)):
            with pytest.raises(UsageError, match="resolver"):
                node.bucket("b", resolver=form)


def test_other_callables_are_accepted(node):
    blocking = wraps(awaited)(lambda values: 0)
    for resolver in (max, sum, set, sorted, itemgetter(0), partial(max, key=len), Tags, blocking):
        node.bucket("b", resolver=resolver)


def test_a_function_can_neither_return_a_coroutine_nor_empty_an_entry(node, key):
    siblings(node.bucket("b"), key, 1, 2)
    with pytest.raises(UsageError, match=f"{key}.*coroutine"):
        node.bucket("b", resolver=lambda values: awaited([*values])).get(key)
    entry = node.bucket("b", resolver=list.pop).read(key)
    assert (entry.value, entry.value, entry.values) == (1, 1, [2, 1])


def test_union_keeps_both_passes_of_a_repeated_hour():
    first = datetime(2027, 10, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    second = first.replace(fold=1)
    merged = resolved(union, [[second], [first], [first.astimezone(UTC)]])
    assert [it.timestamp() for it in merged] == [first.timestamp(), second.timestamp()]


def test_the_annotations_of_a_resolver_are_not_evaluated(node):
    """A name that was imported only for type checkers raised ``NameError``."""

    def first(carts: list[OnlyForTypeCheckers]):  # noqa: F821
        return carts[0]

    def pair(one: OnlyForTypeCheckers, other):  # noqa: F821
        return one

    node.bucket("b", resolver=first)
    with pytest.raises(UsageError, match="resolver"):
        node.bucket("b", resolver=pair)
