"""What works on the bytes of records agrees with the general merge. Actors and times are made of
the same few bytes, so that a dot also appears across the borders of entries."""

from itertools import product
from random import Random

import pytest

from dynamokv.causality.vector_clock import Dot, KeyState, Version, join, update
from dynamokv.records import record as records
from tests.wire.samples import raw_record

ACTORS = [bytes([a] * 4 + [b] * 4) for a, b in product((1, 2), repeat=2)]
TIMES = [*map(int.from_bytes, ACTORS)]
OWN = b"this one"

seeded = pytest.mark.parametrize("seed", range(8))


def drawn_state(random):
    context = {it: random.choice(TIMES) for it in random.sample(ACTORS, random.randint(1, 4))}
    dots = sorted(random.sample([*context.items()], random.choice((1, 1, len(context)))))
    kinds = (b"value", False, 0), (b"value", False, 7), (b"", True, 0)
    return KeyState(tuple(Version(Dot(*it), *random.choice(kinds)) for it in dots), context)


@seeded
def test_a_write_over_a_record_is_its_update_and_needs_no_merge(seed):
    random = Random(seed)
    for _ in range(200):
        state, actor = drawn_state(random), random.choice(ACTORS)
        held, time = records.encode(state), state.context.get(actor, 0) + 1
        made = records.encode_over(held, actor, time, b"new", tombstone=False, expires_ms=0)
        assert made == records.encode(update(state, None, Version(Dot(actor, time), b"new")))
        assert records.time_over(made, held, OWN) == time
        assert records.time_over(made, held, actor) == records.time_over(made, made, OWN) == 0


@seeded
def test_a_dot_anywhere_in_a_context_is_taken_only_if_the_merge_agrees(seed):
    random, taken = Random(seed), 0
    for _ in range(200):
        state, actor, time = drawn_state(random), random.choice(ACTORS), random.choice(TIMES)
        held, dot = records.encode(state), actor + time.to_bytes(8)
        known = records.context_bytes(held)
        rest = raw_record([], [(actor, time, 0, 0, 3)], b"new")
        for at, replaced in product(range(0, len(known) + 1, 4), (0, 16, 32)):
            context = known[:at] + dot + known[at + replaced :]
            made = bytearray(rest[:5] + bytes([len(context) // 16]) + context + rest[6:])
            if random.random() < 0.2:
                made[random.randrange(len(made))] = random.randrange(4)
            if records.time_over(bytes(made), held, OWN):
                taken += 1
                assert records.encode(join(state, records.decode(bytes(made)))) == made != held
    assert taken > 20


def test_a_context_of_more_than_255_actors_is_not_read_by_its_last_count_byte():
    context = {it.to_bytes(8): 1 for it in range(1, 259)}
    first, second, *_ = context
    state = KeyState((Version(Dot(first, 1), b"old"),), context)
    held, new = records.encode(state), Version(Dot(first, 2), b"new")
    made = records.encode_over(held, first, 2, b"new", tombstone=False, expires_ms=0)
    assert made == records.encode(update(state, None, new))
    assert records.decode_context(records.context_bytes(held)) == context
    short = records.encode(KeyState((new,), {first: 2, second: 1}))
    assert records.time_over(short, held, OWN) == records.time_over(short, None, OWN) == 0


def test_digests_and_heads_of_many_records_are_those_of_each():
    random = Random(0)
    found = [None, b"", *(records.encode(drawn_state(random)) for _ in range(100))]
    assert records.digests(found) == [*map(records.digest, found)]
    heads = dict(enumerate(found))
    records.cut_to_heads(heads.keys(), heads)
    assert [*heads.values()] == [it and records.head_of(it) for it in found]
    for it in filter(None, found):
        kind = records.UNCERTAIN
        if len(versions := records.decode(it).versions) == 1:
            [(_, _, is_tombstone, expires_ms)] = versions
            kind = records.DELETED if is_tombstone else kind if expires_ms else records.LIVE
        assert records.kind_and_digest(it) == (kind, records.digest(it))
    assert [*map(records.kind_and_digest, found[:2])] == [(records.NO_ROW, 0), (records.DELETED, 0)]


def test_the_mark_of_a_matching_digest_is_no_record():
    assert records.SAME == b"="
    with pytest.raises(ValueError, match="record"):
        records.check(records.SAME)
