"""Voters that have nothing left to own: they go when another member can decide."""

from __future__ import annotations

from dataclasses import replace

from dynamokv.protocol.membership.ballots import Ballots
from dynamokv.protocol.membership.changes import Changes
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.record_codec import decode
from dynamokv.types import NodeId
from dynamokv.wire import codec
from tests.protocol.lone import Bench
from tests.ring.records import ids, settled_record

FIRST, SECOND, STAYING = ids(0, 1, 2)


def proposed(record: RingRecord, up: set[NodeId]) -> RingRecord | None:
    """What the first voter proposes."""
    state = Bench(FIRST, None).state
    state.adopt(record)
    state.stored_epoch, state.up = record.epoch, up
    ballots = Ballots(state, None)
    ballots.adopt(record.epoch)
    changes = Changes(state, ballots)
    changes.due = 0.0
    changes.tick(1000.0)
    return decode(codec.decode(ballots._value)) if ballots._value is not None else None


def test_two_members_leave_while_the_third_is_down() -> None:
    """One of the two became the voter in the record that removed it. That was an error, at every
    tick."""
    record = replace(settled_record(3), owners=((STAYING,),) * 8)
    for leaving in (FIRST, SECOND):
        record = record.marked(leaving, MemberState.LEAVING)
    assert proposed(record, {FIRST, SECOND}) is None
    after = proposed(record, {FIRST, SECOND, STAYING})
    assert after is not None
    assert [member.node_id for member in after.members] == [STAYING]
    assert after.voters == (STAYING,)
