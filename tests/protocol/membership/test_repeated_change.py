"""A change that is asked for again when the ring has made it already.

``remove()`` failed now and then with "is lost, and stays so", though the removal went on. The
member that was asked repeats its request until it has the new record.
"""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.ring.record import MemberState
from dynamokv.wire import messages as m
from tests.protocol.lone import Lone, of
from tests.ring.records import ring_record


def test_a_repeated_removal_is_done_and_not_refused() -> None:
    record = ring_record(4, n=3, partitions=8)
    lost = record.members[3].node_id
    leader = Lone(topology=record.marked(lost, MemberState.LOST), up=[0, 1])
    asker = leader.peers[0]
    effects = leader.receive(asker, m.ChangeRequest(9, lost, MemberState.LOST))
    for _ in range(20):
        effects += leader.after(0.3)
    answers = [sent.message for sent in of(e.Send, effects) if getattr(sent.message, "id", 0) == 9]
    assert [type(answer) for answer in answers] == [m.TopologyReply]
