"""A context with a floor gives the siblings that an unbounded one gives, and stays short."""

from __future__ import annotations

from itertools import permutations, product
from random import Random

import pytest

from dynamokv.causality.add_wins_set import Add, SetState, merge
from dynamokv.causality.vector_clock import (
    EMPTY,
    FLOOR,
    Dot,
    KeyState,
    Version,
    covers,
    dominates,
    join,
    known_until,
    raise_floor,
    update,
)
from dynamokv.records import record as records
from tests.causality.oracle import actor

A, B, C = sorted(actor(number) for number in range(1, 4))


def write(name, time):
    return Version(Dot(name, time), b"%d" % time)


def test_a_floor_counts_for_every_actor():
    context = {FLOOR: 7, A: 9}
    assert [known_until(context, it) for it in (A, B)] == [9, 7]
    assert covers(context, Dot(B, 7))
    assert not covers(context, Dot(B, 8))
    assert dominates(context, {A: 9, B: 7, FLOOR: 6})
    assert not dominates(context, {B: 8})
    assert not dominates({A: 9, B: 9}, context)


def test_a_floor_prunes_all_entries_below_it_but_those_of_versions():
    state = KeyState((write(A, 2), write(C, 9)), {A: 4, B: 5, C: 9})
    raised = raise_floor(state, 5)
    assert raised == KeyState(state.versions, {FLOOR: 5, A: 2, C: 9})
    assert raise_floor(raised, 3) == raised, "a floor never sinks"
    assert update(raised, None, write(C, 10)).context == {FLOOR: 5, C: 10}
    assert update(raised, state.context, write(C, 10)).context == {FLOOR: 5, C: 10}
    assert join(raised, state) == raised


def history(seed):
    """States of one key on three owners, each as a pair: without floors, and with them."""
    random, states, owners = Random(seed), [(EMPTY, EMPTY)], [(EMPTY, EMPTY)] * 3
    horizons, agreed = [0] * 3, 0
    for now in range(1, 120):
        at, step = random.randrange(3), random.random()
        old = random.choice(states[-random.choice((2, 10, 200)) :])
        if step < 0.45:
            version, is_plain = write(actor(10 + now // 4 * 3 + at), now), random.random() < 0.3
            exact, short = (
                update(held, None if is_plain else seen.context, version)
                for held, seen in zip(owners[at], old, strict=True)
            )
            owners[at] = exact, raise_floor(short, horizons[at]) if horizons[at] else short
        elif step < 0.8:
            owners[at] = tuple(map(join, owners[at], old))
        elif step < 0.9:
            for to, source in product(range(3), repeat=2):
                owners[to] = tuple(map(join, owners[to], owners[source]))
            agreed = now
        else:
            horizons[at] = agreed
        states.append(owners[at])
    return states


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_floors_change_no_siblings_and_keep_the_laws_of_a_join(seed):
    states, random = history(seed), Random(seed)
    for exact, short in states:
        assert short.versions == exact.versions
        assert records.decode(records.encode(short)) == short
    for _ in range(30):
        exacts, shorts = zip(*random.sample(states, 3), strict=True)
        (joined,) = {records.encode(join(join(a, b), c)) for a, b, c in permutations(shorts)}
        assert records.decode(joined).versions == join(join(*exacts[:2]), exacts[2]).versions
        a, b, _ = shorts
        if a.versions and b.versions:
            assert records.join_records(*map(records.encode, (a, b))) == records.encode(join(a, b))
            made = records.encode_over(records.encode(a), C, 999, b"999", **LASTING)
            assert made == records.encode(update(a, None, write(C, 999)))


LASTING = {"tombstone": False, "expires_ms": 0}


def test_those_histories_do_get_shorter():
    exact, short = zip(*[history(seed)[-1] for seed in range(5)], strict=True)
    assert 2 * sum(len(it.context) for it in short) < sum(len(it.context) for it in exact)


# --- sets -----------------------------------------------------------------------------------------

TEA = SetState({b"1": Add(Dot(A, 2), [b"tea"])}, {A: 2, B: 3}, [])


def test_a_set_forgets_an_actor_below_the_floor_once_its_adds_are_removed():
    state = merge([TEA], [], {FLOOR: 5, C: 9})
    assert state.seen == {FLOOR: 5, C: 9, A: 2}
    assert merge([state.without({b"tea"})], [], {FLOOR: 5, C: 10}).seen == {FLOOR: 5, C: 10}


def test_a_stored_mark_of_a_retired_actor_goes_when_the_floor_has_passed_it():
    marked = SetState({}, {B: 3, B + b"-": 9}, [])
    assert merge([marked], [], {FLOOR: 9, C: 13}).seen == {FLOOR: 9, C: 13}


def test_a_removal_counts_by_its_floor_against_a_late_sibling():
    assert not merge([TEA, SetState({}, {FLOOR: 5}, [])], [], {FLOOR: 5, C: 9}).items
