"""The bounds of queries, their types, and items that change or cannot be read."""

import re
from contextlib import nullcontext
from datetime import UTC, date, datetime
from uuid import UUID

import pytest

from dynamokv import Index, IndexNotReady, UsageError, sort_key
from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.indexes import index_queries, query_hints
from tests.support.indexed import indexed

PAIR = [Index("i", lambda it: (_part(it["p"]), _part(it.get("s", ()))))]
NOON = datetime(2027, 1, 9, 12, tzinfo=UTC)


def _part(value):
    return tuple(value) if isinstance(value, list) else value


@pytest.fixture
def bucket(simulated, key):
    return indexed(simulated[0], key, PAIR)


def fill(bucket, **sort_keys):
    bucket.batch_put({name: {"p": 0, "s": it} for name, it in sort_keys.items()}).raise_for_errors()


def found(bucket, partition_key=0, **options):
    return "".join(it.key for it in bucket.query("i", partition_key, **options))


def test_equals_and_through(bucket):
    fill(bucket, a=["x", 1], b=["x", 10], c=["x", 10], d=["x", 10.5], e=["xy", 0])
    assert found(bucket, equals=("x", 10)) == "bc"
    assert found(bucket, equals=("x", 2)) == ""
    assert found(bucket, start=("x", 10), through=("x", 10), reverse=True) == "cb"
    assert found(bucket, start=("x", 2), through="x") == "bcd"
    assert found(bucket, prefix="x", through="xy") == "abcde"


@pytest.mark.parametrize(
    ("bounds", "text"),
    [
        ({"equals": 1, "start": 0}, "leave out start"),
        ({"equals": None}, "None"),
        ({"stop": 1, "through": 1}, "one end"),
        ({"start": 10, "through": 9}, "start=10 is above through=9"),
        ({"start": 10, "stop": 9}, "start=10 is above stop=9"),
    ],
)
def test_contradictory_bounds_are_refused(bucket, bounds, text):
    with pytest.raises(UsageError, match=text):
        bucket.query("i", 0, **bounds)


@pytest.mark.parametrize(
    ("stored", "bounds", "text"),
    [
        ("5", {"start": 20}, "start= is (number), and entries have the sort key (text)"),
        ("5", {"through": 20}, "through= is (number)"),
        (5, {"equals": "5"}, "equals= is (text)"),
        (5, {"prefix": "5"}, "prefix= is (text)"),
        (["a", 5], {"stop": ("a", "9")}, "(text, number)"),
        (["a", 5], {"equals": "a"}, "prefix=(part,)"),
        ([], {"start": 1}, "no sort key"),
        (8, {"start": sort_key(7), "stop": sort_key(9) + "\0"}, "without sort_key()"),
        ("b", {"stop": sort_key("c") + "\0"}, "without sort_key()"),
        (NOON, {"through": NOON.date()}, "through= is (date)"),
        (NOON, {"start": NOON.date(), "stop": date(2028, 1, 1)}, None),
        (sort_key(8), {"start": sort_key(7)}, None),
        (5, {"start": 5.5}, None),
    ],
)
def test_a_bound_of_another_type_is_refused(bucket, stored, bounds, text):
    """``start=20`` selected all the totals of a CSV file, without a word."""
    assert found(bucket, **bounds) == ""  # an empty index does not end the checks
    fill(bucket, a=stored)
    for _ in range(query_hints.LOOKS + 1):
        with pytest.raises(UsageError, match=re.escape(text)) if text else nullcontext():
            found(bucket, **bounds)


def test_an_index_may_have_sort_keys_of_several_types(bucket):
    fill(bucket, a=1, b="x")
    assert found(bucket, equals="y") + found(bucket, start=0, stop=9) == "a"


@pytest.mark.parametrize(
    ("stored", "given", "text"),
    [
        ("acme", ("acme", "secret"), "equals="),
        ("7", 7, "is (number), but the index has it as (text)"),
        (["acme", 7], ("acme", "7"), "(text, number)"),
        (UUID(int=1), str(UUID(int=1)), "(UUID)"),
        ("2027-01-09", NOON.date(), "is (date)"),
        ("secret", b"secret", "is (bytes)"),
    ],
)
def test_a_partition_key_of_another_shape_is_refused(bucket, stored, given, text):
    bucket["a"] = {"p": stored, "s": "secret"}
    assert found(bucket, "nan") == ""
    with pytest.raises(UsageError, match=re.escape(text)) as raised:
        found(bucket, given)
    assert "secret" not in str(raised.value).partition("because")[2]


def test_misses_are_examined_only_a_few_times(bucket, monkeypatch):
    looks = []
    monkeypatch.setattr(query_hints, "_lookalikes", lambda it: looks.append(it) or [])
    fill(bucket, a=1)
    assert [found(bucket, it) for it in (0, 1, *"abcdefghijkl")] == ["a"] + [""] * 13
    assert looks == [(it,) for it in "abcdefghijkl"[: query_hints.LOOKS]]


def test_a_match_for_which_the_function_fails_raises_after_the_others(simulated, bucket, key):
    fill(bucket, a=1, b=2, c=3)
    broken = Index("i", lambda it: (0, it["s"] + 0 // (it["s"] - 2)))
    matches = simulated[0].atomic(key, indexes=[broken]).query("i", 0)
    assert [next(matches).key for _ in "ac"] == [*"ac"]
    with pytest.raises(UsageError, match=r"'b'.*ZeroDivisionError"):
        next(matches)


@pytest.mark.parametrize(
    ("moved_to", "options", "keys"),
    [
        (9, {}, "acb"),
        (0, {"reverse": True}, "cab"),
        (9, {"through": 5}, "ac"),
        (9, {"limit": 2}, "ac"),
        (0, {"limit": 2, "reverse": True}, "ca"),
    ],
)
def test_an_item_that_moves_during_a_page_takes_its_new_place(
    bucket, monkeypatch, moved_to, options, keys
):
    """A job whose heartbeat was its sort key was missing from the running jobs."""
    fill(bucket, a=1, b=2, c=3)
    read, moves = index_queries.contents_of, [moved_to]

    def after_a_move(*arguments):
        if moves:
            bucket["b"] = {"p": 0, "s": moves.pop()}
        return read(*arguments)

    monkeypatch.setattr(index_queries, "contents_of", after_a_move)
    assert found(bucket, **options) == keys


TAGS = Index("i", each="tags", sort_by="rank")


def step(bucket, *steps):
    """Change the catalog alone, as a caller does that dies afterwards."""
    for one in steps:
        bucket._run(bucket_catalog.change(Internals(bucket).scope, one))


def begin(catalog):
    return catalog.with_index(TAGS)


def finish(catalog):
    return catalog.with_ready(catalog.named("i"))


def begin_to_drop(catalog):
    return catalog.with_dropping("i")


def remove(catalog):
    return catalog.with_dropped(catalog.named("i"))


@pytest.fixture
def tagged(simulated, key):
    """A bucket object without declarations, whose items have their entries."""
    items = {name: {"tags": [0, 0.0, name], "rank": 1} for name in ("a", "b", "c" * 49)}
    indexed(simulated[0], key, [TAGS]).batch_put(items)
    bucket = simulated[0].atomic(key)
    step(bucket, begin_to_drop, remove)
    return simulated[1].atomic(key)


def test_a_stored_index_needs_no_declaration(tagged):
    step(tagged, begin, finish)
    assert found(tagged) == "ab" + "c" * 49
    assert found(tagged, "b") == "b"


@pytest.mark.parametrize("declared", [[], [TAGS]])
def test_a_query_waits_for_a_build(simulated, tagged, key, monkeypatch, declared):
    bucket = simulated[1].atomic(key, indexes=declared)
    step(tagged, begin)
    with pytest.raises(IndexNotReady, match=r"building.*create_index"):
        found(bucket, timeout=0.3)
    looks = []

    def load(scope):
        looks.append(scope)
        if len(looks) == 3:
            step(tagged, finish)
        return bucket_catalog.load(scope)

    monkeypatch.setattr(index_queries, "load", load)
    assert found(bucket, "a") == "a"
    assert len(looks) == 3
    assert found(bucket, "b") == "b"
    assert len(looks) == 3, "the next query reads the catalog only in the batch of its items"


def test_a_declared_index_answers_nothing_while_it_is_stored(simulated, tagged, key):
    declaring = simulated[0].atomic(key, indexes=[TAGS])

    def look(_):
        with pytest.raises(IndexNotReady, match="building"):
            found(declaring, "b", timeout=0.1)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        tagged.create_index(TAGS, progress=look)


@pytest.mark.parametrize("count", [1, 2, 4])
def test_a_query_ends_with_an_error_if_its_index_is_dropped(tagged, monkeypatch, count):
    monkeypatch.setattr("dynamokv.api.ordered.ranges.FIRST_PAGE_ITEMS", 1)
    step(tagged, begin, finish)
    matches = tagged.query("i", 0)
    assert next(matches).key == "a"
    step(tagged, *[begin_to_drop, remove, begin, finish][:count])
    with pytest.raises(IndexNotReady, match="dropped"):
        next(matches)


def test_a_remembered_catalog_neither_allows_nor_refuses_a_query(tagged):
    step(tagged, begin, finish)
    assert found(tagged, "a") == "a"
    step(tagged, begin_to_drop, remove)
    with pytest.raises(IndexNotReady, match="create_index"):
        found(tagged, "a")
    step(tagged, lambda it: it.with_index(PAIR[0]), finish)
    with pytest.raises(UsageError, match="function"):
        found(tagged, "a")
    step(tagged, begin_to_drop, remove, begin, finish)
    assert found(tagged, "a") == "a"


@pytest.mark.parametrize("is_write", [True, False])
def test_another_declaration_under_the_name_of_a_stored_index_is_refused(simulated, key, is_write):
    """The application relied on a unique index by a function, which the ring did not have."""
    simulated[0].atomic(key).create_index(stored := Index("email", field="email"))
    for index in stored, Index("email", lambda it: it["email"].lower(), unique=True):
        bucket = simulated[1].atomic(key, indexes=[index])
        with pytest.raises(UsageError, match="declaration") if index.key else nullcontext():
            bucket.put("a", {"email": "A"}) if is_write else list(bucket.query("email", "A"))
