"""Records: one encoding for each state, and what is read from the bytes without decoding them."""

from __future__ import annotations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from dynamokv import limits
from dynamokv.causality.vector_clock import EMPTY, Dot, KeyState, Version, join, update
from dynamokv.records import record as records
from dynamokv.types import Actor
from tests.causality.oracle import World, worlds
from tests.wire.samples import STATE, U64, WALLS, A, B, C, Entries, RawVersion, raw_record, states


def test_the_only_value_is_there_though_it_has_expired() -> None:
    one = Version(Dot(Actor(b"actor 01"), 5), b"value", False, 1)
    other = one._replace(dot=Dot(Actor(b"actor 02"), 5))
    context = {one.dot.actor: 5, other.dot.actor: 5}
    assert records.only_value(records.encode(KeyState((one,), context))) == b"value"
    assert records.only_value(records.encode(KeyState((one, other), context))) is None
    assert records.only_value(b"") is None


def test_an_expired_version_counts_as_a_value_and_a_tombstone_does_not() -> None:
    assert records.has_value(records.encode_over(None, A, 5, b"", tombstone=False, expires_ms=1))
    assert not records.has_value(records.encode_over(None, A, 5, b"", tombstone=True, expires_ms=0))
    assert not records.has_value(records.ABSENT)


def test_layout() -> None:
    assert records.encode(STATE) == raw_record(
        [(A, U64 - 1), (B, 300), (C, 1)],
        [(A, 100, 0, 0, 5), (A, 2**63, 1, 0, 0), (B, 300, 0, 1_800_000_000_000, 11)],
        b"firstthird value",
    )
    assert records.encode(EMPTY) == b"\x01\0\0\0\0\0"


@pytest.mark.slow
@given(states(), st.sampled_from([A, B]), st.binary(max_size=3), st.booleans(), WALLS)
def test_a_write_over_a_record_is_an_update_of_its_state(
    state: KeyState, actor: Actor, value: bytes, tombstone: bool, expires_ms: int
) -> None:
    held = records.encode(state) if state.context else None
    known = records.time_of(held, actor) if held else 0
    assert known == state.context.get(actor, 0)
    assume(known + 1 < U64)
    value = b"" if tombstone else value
    version = Version(Dot(actor, known + 1), value, tombstone, expires_ms)
    made = records.encode_over(
        *(held, *version.dot, value), tombstone=tombstone, expires_ms=expires_ms
    )
    assert made == records.encode(update(state, None, version))
    assert records.time_over(made, held, bytes(8)) == known + 1
    assert not records.time_over(made, held, actor)
    assert not records.time_over(made, made, bytes(8))
    assert not records.time_over(held or b"", made, bytes(8))


@pytest.mark.parametrize("value", [b"value", b""], ids=["value", "tombstone"])
@pytest.mark.parametrize("writers", ["a", "aa", "ab", "ba", "acb", "abca", "abcb"])
def test_no_damaged_write_is_taken_without_a_merge_that_would_change_it(
    writers: str, value: bytes
) -> None:
    held = made = b""
    for time, writer in enumerate(writers, 1):
        actor, held = writer.encode() * 8, made
        made = records.encode_over(held, actor, time, value, tombstone=not value, expires_ms=0)
    assert records.time_over(made, held, bytes(8))
    damaged = [made + b"\0", *(made[:end] for end in range(len(made)))]
    damaged += [made.replace(time.to_bytes(8), earlier.to_bytes(8)) for earlier in range(time)]
    for at in range(len(made)):
        damaged += [made[:at] + bytes([byte]) + made[at + 1 :] for byte in (0, 1, 2, 255)]
    for record in damaged:
        if records.time_over(record, held, bytes(8)):
            assert records.join_records(held, record) == record != held


@pytest.mark.slow
@given(states(), states())
def test_a_record_that_needs_no_merge_is_its_own_merge(ours: KeyState, theirs: KeyState) -> None:
    if records.time_over(records.encode(theirs), records.encode(ours), bytes(8)):
        assert join(ours, theirs) == theirs


@pytest.mark.slow
@given(states())
def test_round_trip(state: KeyState) -> None:
    record = records.encode(state)
    assert records.decode(record) == state
    assert records.encode(records.decode(record)) == record
    assert records.context_of(record) == state.context


@pytest.mark.slow
@pytest.mark.unmeasured
@given(states())
def test_the_order_of_a_context_in_memory_does_not_show(state: KeyState) -> None:
    backwards = dict(reversed(list(state.context.items())))
    assert records.encode(KeyState(state.versions, backwards)) == records.encode(state)


@pytest.mark.slow
@pytest.mark.unmeasured
@given(states(), states())
def test_another_state_has_other_bytes(one: KeyState, other: KeyState) -> None:
    assert (one == other) == (records.encode(one) == records.encode(other))


# --- contexts -------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.unmeasured
@given(states())
def test_a_context_is_cut_out_as_it_stands(state: KeyState) -> None:
    piece = records.context_bytes(records.encode(state))
    assert piece == b"".join(a + t.to_bytes(8) for a, t in sorted(state.context.items()))
    assert records.decode_context(piece) == state.context


# --- live values ----------------------------------------------------------------------------------


@pytest.mark.slow
@given(states(), WALLS | st.integers(0, U64 - 1))
def test_a_read_shows_what_is_alive_newest_first(state: KeyState, wall_ms: int) -> None:
    alive = [version for version in state.versions if version.alive(wall_ms)]
    alive.sort(key=lambda version: (version.dot.time, version.dot.actor))
    expected = [version.value for version in reversed(alive)]
    assert records.live_values(records.encode(state), wall_ms) == expected


@pytest.mark.parametrize(
    ("flags", "expires_ms", "wall_ms", "shown"),
    [
        (0, 0, 2**50, [b"value"]),
        (0, 1000, 999, [b"value"]),
        (0, 1000, 1000, []),
        (0, 1000, 2**50, []),
        (1, 0, 0, []),
        (1, 1000, 0, []),
    ],
)
@pytest.mark.parametrize("siblings", [0, 1])
def test_deleted_and_expired_versions_are_not_shown(
    flags: int, expires_ms: int, wall_ms: int, shown: list[bytes], siblings: int
) -> None:
    value = b"" if flags else b"value"
    versions = [(A, 1, flags, expires_ms, len(value)), (B, 2, 1, 0, 0)][: 1 + siblings]
    record = raw_record([(A, 1), (B, 2), (C, 3)], versions, value)
    assert records.live_values(record, wall_ms) == shown


def test_the_newest_comes_first_and_the_actor_decides_at_the_same_time() -> None:
    versions = [(A, 5, 0, 0, 2), (A, 7, 0, 0, 2), (B, 6, 0, 0, 2), (C, 6, 0, 0, 2)]
    record = raw_record([(A, 9), (B, 9), (C, 9)], versions, b"a5a7b6c6")
    assert records.live_values(record, 0) == [b"a7", b"c6", b"b6", b"a5"]


def test_a_context_alone_shows_nothing() -> None:
    assert records.live_values(raw_record([(A, 1)], []), 0) == []
    assert records.latest_value(raw_record([(A, 1)], []), 0) is None


@pytest.mark.slow
@given(states(), WALLS | st.integers(0, U64 - 1))
def test_the_newest_version_decides_dead_or_alive(state: KeyState, wall_ms: int) -> None:
    record = records.encode(state)
    newest = max(state.versions, key=lambda v: (v.dot.time, v.dot.actor), default=None)
    shown = newest.value if newest and newest.alive(wall_ms) else None
    assert records.latest_value(record, wall_ms) == shown
    assert records.newest_first(record)[:1] == ([newest] if newest else [])


@pytest.mark.slow
@given(states(), WALLS)
def test_a_value_that_stays_is_the_latest_one(state: KeyState, wall_ms: int) -> None:
    record = records.encode(state)
    value = records.lasting_value(record)
    assert value is None or value == records.latest_value(record, wall_ms)


def test_the_usual_record_has_a_value_that_stays() -> None:
    usual = raw_record([(A, 1)], [(A, 1, 0, 0, 5)], b"value")
    assert records.lasting_value(usual) == b"value"


@pytest.mark.parametrize("actors", [1, 3, 255, 256, 257])
@pytest.mark.parametrize(("tombstone", "expires_ms"), [(False, 0), (False, 1), (True, 0)])
def test_one_version_is_read_alike_whatever_number_of_members_wrote_before(
    actors: int, tombstone: bool, expires_ms: int
) -> None:
    context = {Actor(number.to_bytes(8)): 7 for number in range(actors)}
    value = b"" if tombstone else b"value"
    version = Version(Dot(Actor(bytes(8)), 7), value, tombstone, expires_ms)
    record = records.encode(KeyState((version,), context))
    lasts = not (tombstone or expires_ms)

    assert records.lasting_value(record) == (value if lasts and actors < 256 else None)
    assert records.is_passing(record) is not lasts
    assert records.latest_time(records.head_of(record)) == 7
    assert records.last_expiry_ms(records.head_of(record)) == expires_ms
    assert records.head_of(record) + value == record
    assert records.digest(record) == xxh3_64_intdigest(records.head_of(record))
    bare = KeyState((version._replace(value=b""),), context)
    assert records.without_values(record) == records.encode(bare)
    assert records.are_lasting([records.encode(bare)]) is lasts


def test_an_empty_row_of_an_earlier_release_has_nothing_to_collect() -> None:
    assert not records.is_passing(b"")


def test_one_record_with_siblings_or_none_keeps_a_page_from_lasting() -> None:
    usual = raw_record([(A, 1)], [(A, 1, 0, 0, 0)], b"")
    siblings = raw_record([(A, 1), (B, 2)], [(A, 1, 1, 0, 0), (B, 2, 0, 0, 0)], b"")
    assert records.are_lasting([usual, usual])
    assert not records.are_lasting([usual, siblings])
    assert not records.are_lasting([usual, records.ABSENT])


def test_an_older_sibling_does_not_stand_in_for_what_was_deleted_or_has_expired() -> None:
    for newer in ((B, 2, 1, 0, 0), (B, 2, 0, 1000, 0)):
        record = raw_record([(A, 1), (B, 2)], [(A, 1, 0, 0, 3), newer], b"old")
        assert records.latest_value(record, 1000) is None
        assert records.live_values(record, 1000) == [b"old"], "for resolvers that merge"


# --- digests --------------------------------------------------------------------------------------


BASE = ([(A, 5), (B, 6)], [(A, 5, 0, 7, 3), (B, 4, 0, 0, 3)], b"onetwo")


def test_the_digest_leaves_values_out() -> None:
    assert records.digest(raw_record(*BASE)) == records.digest(raw_record(*BASE[:2], b"TWOONE"))


@pytest.mark.parametrize(
    ("context", "versions", "values"),
    [
        ([(A, 8), (B, 6)], *BASE[1:]),
        ([(A, 5), (C, 6)], [(A, 5, 0, 7, 3), (C, 4, 0, 0, 3)], BASE[2]),
        ([*BASE[0], (C, 1)], *BASE[1:]),
        (BASE[0], [(A, 4, 0, 7, 3), BASE[1][1]], BASE[2]),
        (BASE[0], [(A, 5, 1, 7, 0), BASE[1][1]], b"two"),
        (BASE[0], [(A, 5, 0, 8, 3), BASE[1][1]], BASE[2]),
        (BASE[0], BASE[1][:1], b"one"),
        (BASE[0], [], b""),
    ],
    ids=["time", "actor", "one more", "dot", "tombstone", "expiry", "one less", "none"],
)
def test_the_digest_covers_everything_else(
    context: Entries, versions: list[RawVersion], values: bytes
) -> None:
    record = raw_record(context, versions, values)
    records.decode(record)
    assert records.digest(record) != records.digest(raw_record(*BASE))


@pytest.mark.slow
@given(states())
def test_a_digest_is_64_bits_and_never_that_of_nothing(state: KeyState) -> None:
    assert 0 < records.digest(records.encode(state)) < U64


def test_no_record_has_the_digest_zero() -> None:
    assert records.digest(None) == records.digest(records.ABSENT) == 0
    assert records.ABSENT == b""


def test_a_hash_of_zero_is_not_taken_for_no_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "xxh3_64_intdigest", lambda data: 0)
    assert records.digest(records.encode(STATE)) == 1


# --- joining --------------------------------------------------------------------------------------


@pytest.mark.slow
@given(worlds(), st.data())
def test_records_join_as_their_states_do(world: World, data: st.DataObject) -> None:
    """Of all states that can come about: whether a record may be taken whole is seen from contexts
    alone."""
    one, other = (data.draw(st.sampled_from(world.views)).state for _ in range(2))
    held, incoming = records.encode(one), records.encode(other)
    joined = records.join_records(held, incoming)
    assert joined == records.encode(join(one, other))
    assert (joined is held) == (join(one, other) == one)


@pytest.mark.slow
@given(states(), WALLS, WALLS)
def test_only_values_that_live_are_extended(state: KeyState, wall_ms: int, expires_ms: int) -> None:
    record = records.encode(state)
    extended = records.extended(record, wall_ms, expires_ms)
    after = records.decode(extended)
    assert after.context == state.context
    for now, before in zip(after.versions, state.versions, strict=True):
        assert now._replace(expires_ms=0) == before._replace(expires_ms=0)
        lives_longer = before.alive(wall_ms) and 0 < before.expires_ms < (expires_ms or U64)
        assert now.expires_ms == (expires_ms if lives_longer else before.expires_ms)
    assert (extended is record) == (after == state)
    assert records.extended(records.ABSENT, 0, 1) == records.ABSENT


def test_a_record_that_is_behind_may_have_the_later_expiry() -> None:
    sibling = (B, 7, 0, 4, 1)
    behind = raw_record([(A, 5)], [(A, 5, 0, 5, 1)], b"a")
    ahead = raw_record([(A, 5), (B, 7)], [(A, 5, 0, 3, 1), sibling], b"ab")
    both = raw_record([(A, 5), (B, 7)], [(A, 5, 0, 5, 1), sibling], b"ab")
    assert records.join_records(ahead, behind) == records.join_records(behind, ahead) == both
    assert records.join_records(both, ahead) is both
    assert records.join_records(both, behind) is both


@pytest.mark.slow
@given(worlds(), st.data())
def test_records_without_values_join_as_whole_ones_do(world: World, data: st.DataObject) -> None:
    one, other = (records.encode(data.draw(st.sampled_from(world.views)).state) for _ in range(2))
    bare = records.join_records(records.without_values(one), records.without_values(other))
    assert bare == records.without_values(records.join_records(one, other))
    assert records.dots_of(bare) == records.dots_of(records.join_records(one, other))
    assert not any(version.value for version in records.decode(bare).versions)


@pytest.mark.slow
@given(states(), states())
def test_both_sides_come_to_the_same_record(one: KeyState, other: KeyState) -> None:
    """Also of states that no history leads to, as a store that forgot may make them: what differs
    would be repaired for ever."""
    held, incoming = (records.encode(with_values_of_their_dots(state)) for state in (one, other))
    joined = records.join_records(held, incoming)
    assert records.join_records(incoming, held) == joined
    assert records.join_records(joined, held) is joined
    assert records.join_records(joined, incoming) is joined


def with_values_of_their_dots(state: KeyState) -> KeyState:
    """A dot names one write for ever, so it has one value everywhere."""
    versions = tuple(Version(v.dot, b"%d" % v.dot.time) for v in state.versions)
    return KeyState(versions, state.context)


def test_states_with_one_context_and_other_versions() -> None:
    """A replica cannot tell which is newer, so it deletes a version that one of them dropped."""
    context = [(A, 5), (B, 5)]
    a = raw_record(context, [(A, 5, 0, 0, 1)], b"a")
    b = raw_record(context, [(B, 5, 0, 0, 1)], b"b")
    neither = raw_record(context, [])
    assert records.join_records(a, b) == records.join_records(b, a) == neither
    assert records.join_records(a, neither) == neither
    assert records.join_records(neither, a) is neither


def test_nothing_new_gives_back_the_very_record() -> None:
    """By identity the caller knows that there is nothing to write."""
    old = records.encode(KeyState((Version(Dot(A, 100), b"first"),), {A: 100}))
    held = records.encode(STATE)
    assert records.join_records(held, old) is held
    assert records.join_records(held, bytes(bytearray(held))) is held
    assert records.join_records(held, records.encode(EMPTY)) is held
    assert records.join_records(old, held) is held, "all of it is new: taken as it came"


@pytest.mark.parametrize("nothing", [None, b""])
def test_where_there_is_no_record_the_incoming_one_is_checked_and_taken(
    nothing: bytes | None,
) -> None:
    incoming = records.encode(STATE)
    assert records.join_records(nothing, incoming) is incoming
    with pytest.raises(ValueError, match="record"):
        records.join_records(nothing, incoming[:-1])


@pytest.mark.parametrize("damaged", [b"", b"\x01", records.encode(STATE)[:-1]])
def test_what_is_no_record_joins_nothing(damaged: bytes) -> None:
    for held in (None, records.encode(EMPTY), records.encode(STATE)):
        with pytest.raises(ValueError, match="record"):
            records.join_records(held, damaged)


# --- answers --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("sizes", "fit"),
    [
        ([], 0),
        ([0, 0, 0], 3),
        ([10], 1),
        ([11], 1),  # one goes always, or its key could never be read
        ([11, 0], 1),
        ([4, 6], 2),
        ([4, 6, 0], 3),
        ([4, 7], 1),
        ([4, 6, 1, 0], 2),
        ([0, 11, 1], 1),
        ([1, 2, 3, 4, 5], 4),
    ],
)
def test_as_many_records_as_an_answer_carries(
    monkeypatch: pytest.MonkeyPatch, sizes: list[int], fit: int
) -> None:
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 10)
    found = [bytes(size) for size in sizes]
    assert records.fitting(found) == found[:fit]


@pytest.mark.parametrize("actors", [1, 255, 256])
def test_the_only_value_is_found_behind_any_number_of_actors(actors: int) -> None:
    record = b""
    for number in range(actors):
        record = records.encode_over(
            record, number.to_bytes(8), 1, b"value", tombstone=False, expires_ms=0
        )
    assert records.only_value(record) == b"value"


def test_a_head_shows_that_an_equal_or_earlier_record_adds_nothing() -> None:
    first, second = Version(Dot(A, 1), b"a", False, 5), Version(Dot(B, 1), b"b", False, 0)
    earlier = records.encode(KeyState((first,), {A: 1}))
    held = records.encode(KeyState((first, second), {A: 1, B: 1}))
    concurrent = records.encode(KeyState((second._replace(dot=Dot(C, 1)),), {C: 1}))
    for it in (earlier, held, concurrent, *(records.extended(it, 0, 9) for it in (earlier, held))):
        is_known = records.adds_nothing(it, records.context_of(it), records.head_of(held))
        assert is_known == (it in (earlier, held))
