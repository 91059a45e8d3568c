"""The functions of ``docs/guides/modelling.md`` do what it says in a split, and after a crash."""

import ast
from contextlib import suppress
from functools import partial
from itertools import combinations
from types import SimpleNamespace

import pytest

from dynamokv import Unavailable
from dynamokv.testing import Ring
from tests.documents import ROOT, program, python_blocks

pytestmark = pytest.mark.slow

CODE = program([*python_blocks((ROOT / "docs/guides/modelling.md").read_text("utf-8"))])
EMAIL, ORDER = "ada@example.com", {"customer": "ada"}
NOTICE_SECONDS, REPAIR_SECONDS = 12, 30


@pytest.fixture(scope="module")
def guide():
    """The page's functions, without its other statements."""
    functions = [it for it in ast.parse(CODE).body if isinstance(it, ast.FunctionDef)]
    names = {}
    exec(compile(ast.Module(functions, []), "modelling.md", "exec"), names)  # noqa: S102
    return SimpleNamespace(**names)


def split(ring, minority):
    """Cut these members off. Returns a member of each side."""
    ring[0].counters("views").incr("tea")
    majority = [it for it in range(len(ring)) if it not in minority]
    ring.partition(minority, majority)
    ring.advance(NOTICE_SECONDS)
    return ring[minority[0]], ring[majority[0]]


def answers(sides, call):
    """The results of the sides on which the call is available."""
    results = []
    for kv in sides:
        with suppress(Unavailable):
            results.append(call(kv))
    return results


@pytest.mark.parametrize(
    ("size", "level", "minority"),
    [(3, "ANY", (0,)), *((5, "SLOPPY_QUORUM", it) for it in combinations(range(5), 2))],
    ids=str,
)
def test_both_sides_of_a_split_write_and_agree_afterwards(guide, size, level, minority):
    """Over all splits of five members, each key meets a side with each number of owners."""
    with Ring(size, consistency=level) as ring:
        sides = split(ring, minority)
        for name, kv in zip("ab", sides, strict=True):
            kv.bucket("profiles").put("ada", name)
            guide.history(kv, "ada").put(name, ORDER)
            guide.pending(kv).put(name, ORDER)
            kv.counters("views").incr("tea")
            ring.advance(1)

        readers = 2 if level == "ANY" else 1
        charges = {}
        bill = partial(guide.bill_pending, charge=charges.setdefault)
        assert answers(sides, lambda kv: kv.bucket("profiles").get("ada")) == ["a", "b"]
        assert answers(sides, lambda kv: len([*guide.history(kv, "ada").items()])) == [1] * readers
        assert max(answers(sides, lambda kv: kv.counters("views").get("tea"))) == 2
        assert answers(sides, lambda kv: guide.register(kv, kv.address, EMAIL)) == [True]
        assert len(answers(sides, bill)) == len(charges) == readers

        ring.heal()
        ring.advance(REPAIR_SECONDS)
        for kv in ring:
            assert kv.bucket("profiles").get("ada") == "b"
            assert [*guide.history(kv, "ada")] == ["a", "b"]
            assert kv.counters("views").get("tea") == 3
        assert sorted(guide.register(kv, kv.address, EMAIL) for kv in sides) == [False, True]
        bill(ring[0])
        assert (sorted(charges), [*guide.pending(ring[0])]) == (["a", "b"], [])


def test_a_lone_member_refuses_all_writes(guide):
    with Ring(3, consistency="SLOPPY_QUORUM") as ring:
        alone, _ = split(ring, [0])
        for write in (
            alone.bucket("profiles").put,
            guide.history(alone, "ada").put,
            alone.counters("views").incr,
            alone.atomic("emails").add,
            guide.pending(alone).put,
        ):
            with pytest.raises(Unavailable):
                write("key", 1)


def test_a_job_whose_worker_crashes_runs_again_with_the_same_key(guide):
    with Ring(3, consistency="SLOPPY_QUORUM") as ring:
        keys = []

        def charge_and_crash(key, _order):
            keys.append(key)
            ring.crash(0)
            raise SystemExit

        guide.pending(ring[0]).put("a", ORDER)
        with pytest.raises(SystemExit):
            guide.bill_pending(ring[0], charge_and_crash)
        for kv in (ring[1], ring[2]):
            guide.bill_pending(kv, lambda key, _order: keys.append(key))
        assert keys == ["a", "a"]
        assert dict(guide.history(ring[1], "ada").items()) == {"a": ORDER}


def test_the_example_has_the_same_level_and_buckets():
    example = (ROOT / "examples/orders/app.py").read_text("utf-8").replace(", type=Order", "")
    for shared in (
        'consistency="SLOPPY_QUORUM"',
        'kv.bucket("histories").ordered(customer)',
        'kv.bucket("work").ordered("billing")',
        'kv.counters("views")',
    ):
        assert shared in CODE
        assert shared in example
