"""Which of the planned moves begin."""

from dataclasses import replace

from dynamokv.ring.admission import admit, needed
from dynamokv.ring.record import MemberState
from dynamokv.ring.room import MemberRoom, RoomLedger
from tests.ring.plans import plan_in_room, replan
from tests.ring.records import ids, settled_record
from tests.ring.test_replanning import presence_of

THREE = replace(settled_record(6, n=6, partitions=16), owners=(ids(0, 1, 2),) * 16)


def admitted(record, following, partitions=range(16), rooms=None, **presence):
    planned, ledger = dict.fromkeys(partitions, ids(*following)), RoomLedger(record, rooms or {})
    return [*admit(record, planned, ledger, presence_of(record, **presence))]


def test_the_partitions_with_the_fewest_copies_get_the_room():
    record = replace(THREE, n=3, owners=(ids(0, 1, 2),) * 15 + (ids(0, 1),))
    rooms = dict(
        zip(
            ids(0, 3),
            [MemberRoom(100, 999, frozenset([0])), MemberRoom(0, 250, frozenset())],
            strict=True,
        )
    )
    assert admitted(record, (0, 1, 3), rooms=rooms) == [15, 0]


def test_a_move_without_room_holds_up_no_other():
    """Member 3 is full, and only the last partition needs no room there."""
    record = replace(THREE, n=3, owners=(ids(0, 1, 2),) * 15 + (ids(0, 2, 3),))
    source, full = ids(0, 3)
    rooms = {source: MemberRoom(100, 999, frozenset([0])), full: MemberRoom(0, 0, frozenset())}
    assert admitted(record, (0, 1, 3), rooms=rooms) == [15]


def test_an_eighth_of_the_partitions_gets_extra_copies_at_a_time():
    assert admitted(THREE, range(6)) == [0, 1]
    begun = THREE.begun({0: ids(*range(6))})
    assert admitted(begun, range(6), range(1, 16)) == [1]


def test_a_move_that_is_replaced_keeps_its_place():
    begun = THREE.begun(dict.fromkeys([3, 4], ids(0, 1, 2, 3, 4)))
    assert admitted(begun, range(4)) == [3, 4]


def test_missing_copies_are_all_made_at_once():
    assert len(admitted(replace(THREE, owners=(ids(0, 1),) * 16), range(6))) == 16


def test_an_owner_that_is_lost_or_stops_is_replaced_at_once():
    record = replace(THREE, n=4, owners=(ids(0, 1, 2, 5),) * 16).with_voters(ids(0, 1, 2))
    leaving, lost = (record.marked(*ids(5), it) for it in (MemberState.LEAVING, MemberState.LOST))
    assert len(admitted(leaving, range(4))) == 2
    assert len(admitted(leaving, range(4), exiting=[5])) == len(admitted(lost, range(4))) == 16


def test_moves_that_hang_take_no_place_and_none_begins_that_would():
    begun = THREE.begun(dict.fromkeys([0, 1], ids(0, 1, 2, 3, 5)))
    assert admitted(begun, range(4), range(2, 16)) == []
    assert admitted(begun, range(4), range(2, 16), down=[5]) == [2, 3]
    assert admitted(THREE, range(4), down=[0, 1]) == []


def test_a_member_that_gets_nothing_yet_gets_a_partition_at_once():
    begun = THREE.begun(dict.fromkeys([0, 1], ids(0, 1, 2, 3)))
    assert admitted(begun, range(5), range(2, 16)) == [2]


def stuck_leave(**small):
    """Member 4 leaves partition 0, whose other owners are the only ones with room."""
    record = settled_record(5).marked(*ids(4), MemberState.LEAVING)
    owners = (ids(0, 1, 4), *[ids(0, 2, 3), ids(1, 2, 3)] * 2, *[ids(0, 1, 2), ids(0, 1, 3)] * 2)
    record = replace(record, owners=owners[:8])
    rooms = {}
    for node_id in ids(2, 3):
        held = frozenset(p for p, it in enumerate(record.owners) if node_id in it)
        rooms[node_id] = MemberRoom(100 * len(held), 110 * len(held), held, **small)
    ledger = RoomLedger(record, rooms)
    presence = presence_of(record)._replace(crowded=ledger.crowded)
    return record, plan_in_room(record, ledger, presence), replan(record, presence)


def test_full_members_hand_over_partitions_to_make_room_for_a_needed_copy():
    """The leave waited for ever, although two members had room for all data."""
    record, planned, _ = stuck_leave()
    assert needed(record, planned) == [0]
    assert any({*ids(0, 1)} <= {*planned[p]} for p in planned.keys() & {1, 2, 3, 4})


def test_no_room_is_made_for_a_partition_whose_copy_had_to_stop():
    _, planned, usual = stuck_leave(large={0: 1000})
    assert planned == usual
