"""Dot entries, by which a context covers one write without the earlier ones of its actor."""

from functools import reduce
from itertools import permutations

from dynamokv.causality.vector_clock import (
    EMPTY,
    FLOOR,
    Dot,
    Version,
    covers,
    dot_entry,
    join,
    raise_floor,
    update,
)
from dynamokv.types import Actor

A, B, C = (Actor(it * 8) for it in (b"a", b"b", b"c"))
BREAD, TEA = Version(Dot(A, 5), b"bread"), Version(Dot(A, 7), b"tea")
MILK, JUICE = Version(Dot(B, 9), b"milk"), Version(Dot(C, 11), b"juice")
OWNER = update(update(EMPTY, {}, BREAD), {}, TEA)
LACKING = update(EMPTY, {}, MILK, TEA.dot)


def test_it_covers_one_write():
    dots = [BREAD.dot, TEA.dot, Dot(A, 8), Dot(B, 7)]
    assert [it for it in dots if covers(dot_entry(TEA.dot), it)] == [TEA.dot]


def test_its_actor_is_the_same_in_every_release():
    assert dot_entry(TEA.dot) == {bytes.fromhex("6161acd3d3e0c528"): 7}


def test_a_chain_of_receipts_leaves_the_last_write_and_the_unseen_one_in_any_order():
    states = OWNER, LACKING, update(OWNER, {}, JUICE, MILK.dot), update(EMPTY, {}, BREAD)
    first, *others = (reduce(join, order) for order in permutations(states))
    assert first.versions == (BREAD, JUICE)
    assert all(it == first for it in others)


def test_a_known_write_needs_none():
    assert update(OWNER, {}, MILK, TEA.dot).context == {A: 7, B: 9}


def test_a_floor_prunes_it():
    assert raise_floor(join(OWNER, LACKING), 8).context == {A: 5, B: 9, FLOOR: 8}
