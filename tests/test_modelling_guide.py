"""The functions of ``docs/guides/modelling.md`` do what it says in a split, and after a crash."""

import re
from contextlib import suppress
from functools import partial
from itertools import combinations

import pytest

import dynamokv
from dynamokv import Overloaded, Unavailable, UniqueViolation
from dynamokv.testing import Ring
from tests.documents import ROOT, functions_in, program, python_blocks

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/guides/modelling.md").read_text("utf-8")
CODE = program([*python_blocks(PAGE)])
EMAIL, ORDER = "ada@example.com", {"customer": "ada"}
NOTICE_SECONDS, REPAIR_SECONDS = 12, 30


@pytest.fixture(scope="module")
def guide():
    return functions_in(CODE, dynamokv=dynamokv)


def create_indexes(guide, kv):
    guide.users(kv).create_index(guide.by_email())
    guide.invoices(kv).create_index(guide.unpaid())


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
        with suppress(Unavailable, Overloaded):
            results.append(call(kv))
    return results


def register(guide, kv):
    """Whether the user of this member gets the address."""
    with suppress(UniqueViolation):
        guide.users(kv).put(kv.address, {"email": EMAIL})
        return True
    return False


@pytest.mark.parametrize(
    ("size", "level", "minority"),
    [(3, "ANY", (0,)), *((5, "SLOPPY_QUORUM", it) for it in combinations(range(5), 2))],
    ids=str,
)
def test_both_sides_of_a_split_write_and_agree_afterwards(guide, size, level, minority):
    """Over all splits of five members, each key meets a side with each number of owners."""
    with Ring(size, consistency=level) as ring:
        create_indexes(guide, ring[0])
        sides = split(ring, minority)
        for name, kv in zip("ab", sides, strict=True):
            kv.bucket("profiles").put("ada", name)
            guide.history(kv, "ada").put(name, ORDER)
            guide.inbox(kv).put(name, ORDER)
            kv.counters("views").incr("tea")
            ring.advance(1)

        readers = 2 if level == "ANY" else 1
        charges = {}
        bill = partial(guide.bill, charge=lambda key, _: charges.setdefault(key, "paid"))
        assert answers(sides, lambda kv: kv.bucket("profiles").get("ada")) == ["a", "b"]
        assert answers(sides, lambda kv: len([*guide.history(kv, "ada").items()])) == [1] * readers
        assert max(answers(sides, lambda kv: kv.counters("views").get("tea"))) == 2
        assert answers(sides, partial(register, guide)) in ([], [True])
        assert len(answers(sides, bill)) <= 1

        ring.heal()
        ring.advance(REPAIR_SECONDS)
        for kv in ring:
            assert kv.bucket("profiles").get("ada") == "b"
            assert [*guide.history(kv, "ada")] == ["a", "b"]
            assert kv.counters("views").get("tea") == 3
        assert sorted(register(guide, kv) for kv in sides) == [False, True]
        bill(ring[0])
        assert (sorted(charges), [*guide.inbox(ring[0])]) == (["a", "b"], [])
        assert [it["status"] for _, it in guide.invoices(ring[0]).items()] == ["paid"] * 2
        assert guide.invoices(ring[0]).check_index("status") == (2, 0, 0, [])


def test_a_lone_member_refuses_all_writes(guide):
    with Ring(3, consistency="SLOPPY_QUORUM") as ring:
        alone, _ = split(ring, [0])
        for write in (
            alone.bucket("profiles").put,
            guide.history(alone, "ada").put,
            alone.counters("views").incr,
            guide.users(alone).add,
            guide.inbox(alone).put,
        ):
            with pytest.raises(Unavailable):
                write("key", 1)


def test_a_job_whose_worker_crashes_runs_again_with_the_same_key(guide):
    with Ring(3, consistency="SLOPPY_QUORUM") as ring:
        create_indexes(guide, ring[0])
        keys = []

        def charge_and_crash(key, _order):
            keys.append(key)
            ring.crash(0)
            raise SystemExit

        guide.inbox(ring[0]).put("a", ORDER)
        with pytest.raises(SystemExit):
            guide.bill(ring[0], charge_and_crash)
        assert [it.key for it in guide.invoices(ring[1]).query("status", "open")] == ["a"]
        for kv in (ring[1], ring[2]):
            guide.inbox(kv).put("a", ORDER)  # the customer retries
            guide.bill(kv, lambda key, _order: keys.append(key) or "paid")
        assert keys == ["a", "a"]
        assert dict(guide.invoices(ring[1]).items()) == {"a": ORDER | {"status": "paid"}}


def test_the_example_has_the_same_level_and_buckets():
    example = re.sub(r", type=\w+", "", (ROOT / "examples/orders/app.py").read_text("utf-8"))
    for shared in (
        'consistency="SLOPPY_QUORUM"',
        'kv.bucket("histories").ordered(customer)',
        'kv.bucket("inbox").ordered("orders")',
        'kv.atomic("outbox").ordered("charges")',
        'kv.atomic("users", indexes=[by_email',
        'kv.atomic("invoices", indexes=[unpaid',
    ):
        assert shared in PAGE
        assert shared in example
