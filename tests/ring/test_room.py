"""Which moves fit, by the members' reports."""

from dataclasses import replace

from dynamokv.ring.room import (
    RESERVE_BYTES_MAX,
    MemberRoom,
    RoomLedger,
    halted_at,
    lacking,
    lacking_for_all,
    partition_bytes,
)
from tests.ring.records import ids, settled_record

RING = settled_record(4)  # each member owns six of eight partitions
A, B, C, D = ids(0, 1, 2, 3)


def rooms_of(limit, record=RING, size=100):
    """Each partition has this size."""
    found = {}
    for member in record.members:
        held = frozenset(p for p, owners in enumerate(record.owners) if member.node_id in owners)
        found[member.node_id] = MemberRoom(size * len(held), limit, held)
    return found


def test_a_twentieth_of_the_limit_is_not_for_moves():
    assert MemberRoom(600, 1000, frozenset()).free == 350
    assert MemberRoom(0, 2**50, frozenset()).free == 2**50 - 2 * RESERVE_BYTES_MAX


def test_a_member_without_partitions_says_nothing_about_their_size():
    assert partition_bytes({**rooms_of(1000), D: MemberRoom(500, 1000, frozenset())}) == 100
    assert partition_bytes({}) == 0


def test_a_result_that_does_not_fit_names_who_lacks_how_much():
    after = replace(RING, owners=((A, B, C),) * 8)
    assert lacking(after, rooms_of(1000)) == {}
    assert lacking(after, rooms_of(800)) == {A: 40, B: 40, C: 40}
    assert lacking(after, {A: rooms_of(800)[A]}) == {A: 40}


def test_moves_count_as_ended_and_a_member_that_does_not_grow_lacks_nothing():
    assert lacking(RING.begun({0: (A, B, D)}), rooms_of(600)) == {D: 130}
    assert lacking(RING.begun({0: (A, B, D), 2: (A, B, C)}), rooms_of(600)) == {B: 130}


def test_a_copy_of_all_data_has_to_fit():
    rooms = {**rooms_of(1000), B: rooms_of(800)[B]}
    assert lacking_for_all(RING, rooms) == {B: 40}


def test_moves_under_way_have_taken_their_room():
    ledger = RoomLedger(RING.begun({0: (A, B, D)}), rooms_of(800))
    assert ledger.crowded == {D}
    assert not ledger.book(4, (A, B, D))
    assert ledger.book(0, (A, D))


def test_a_move_is_booked_at_all_new_owners_or_at_none():
    record = replace(RING, owners=((A,), (A,), (B,), (B,), (C,), (C,), (D,), (D,)))
    ledger = RoomLedger(record, rooms_of(320, record))
    assert ledger.book(0, (A, B))
    assert ledger.lacks(1, (A, B, C)) == {B}
    assert not ledger.book(1, (A, B, C))
    assert ledger.book(1, (A, C))


def test_a_partition_that_has_moved_away_takes_room_until_it_is_deleted():
    after = replace(RING, owners=(RING.owners[0], (A, B, C), (A, B, C), *RING.owners[3:]))
    assert not RoomLedger(after, rooms_of(700)).book(0, (A, B, D))
    assert RoomLedger(after, rooms_of(700, after)).book(0, (A, B, D))


def test_a_large_partition_counts_with_its_own_size():
    rooms = rooms_of(1000)
    rooms[D] = rooms[D]._replace(large={0: 400})
    ledger = RoomLedger(RING, rooms)
    assert (ledger.book(0, (A, B, D)), ledger.book(4, (A, B, D))) == (False, True)
    assert lacking(RING.begun({0: (A, B, D)}), rooms) == {D: 50}


def test_a_swap_gets_through_in_steps_if_one_member_has_room_for_one_partition():
    swap = {0: (A, B, D), 4: (A, B, D), 3: (A, B, C), 7: (A, B, C)}
    assert halted_at(RING, swap, rooms_of(700)) == {C, D}
    assert halted_at(RING, swap, {**rooms_of(700), D: rooms_of(800)[D]}) == set()
