"""What a ring that goes on says of its rival."""

from dynamokv.protocol.membership.joining.meetings import described
from dynamokv.ring.ring_id import new_ring_id
from dynamokv.wire.messages.introductions import Reach, Stake
from tests.protocol.single_node import SingleNode


def test_a_younger_ring_does_not_advise_giving_up_the_survivor_of_an_older_one():
    facts = SingleNode().node.life.profile.full()._replace(stake=Stake.WRITES, reach=Reach.SERVING)
    old, new = (facts._replace(ring=new_ring_id(bytes(6), ms, is_guess=True)) for ms in (1, 2))
    survivor = old._replace(reach=Reach.MINORITY)
    assert "keep its data directory" in described(new, survivor, is_stronger=False)
    assert "keep this one" in described(old, new, is_stronger=False)
