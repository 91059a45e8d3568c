"""Any member estimates the rate of the moves and their time left from the topologies it learns."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing import progress
from dynamokv.protocol.membership.agreeing.move_rate import JOINT_WORK
from dynamokv.wire.messages.vitals import ClockLead
from tests.protocol.fakes import Store
from tests.protocol.repair.anti_entropy.pair import held, row
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring

ROWS = 10


def source_of_four_moves():
    ring = moving_ring()
    others = [partition for partition in range(ring.partitions) if partition != PARTITION][:3]
    ring = ring.begun({p: (*ring.owners[p][:2], NEW) for p in others})
    store = Store()
    store.rows.update({row(n, p): held() for p in range(ring.partitions) for n in range(ROWS)})
    source = Copying(ring, node_id=ring.owners[PARTITION][0], store=store)
    source.settle(2.0)
    return source, ring, others


def change(source):
    return progress.changes(source.node.life)[NEW.hex()]


def test_the_time_left_follows_the_partitions_that_were_copied():
    source, ring, others = source_of_four_moves()
    assert (change(source)["rows_per_second"], change(source)["seconds_left"]) == (None, None)
    source.learn(ring.joint(others[:2]))
    done = 2 * (1 - JOINT_WORK)
    assert change(source)["rows_per_second"] == pytest.approx(done * ROWS / 2, rel=0.1)
    assert change(source)["seconds_left"] == pytest.approx(2 * (4 - done) / done, rel=0.1)


def test_the_time_left_grows_while_nothing_moves_and_is_unknown_while_blocked():
    source, ring, others = source_of_four_moves()
    source.learn(ring.joint(others))
    before = change(source)["seconds_left"]
    source.wait(2.0)
    assert change(source)["seconds_left"] == pytest.approx(2 * before, rel=0.1)
    source.step(e.PeerDown(NEW))
    assert change(source)["seconds_left"] is None


@pytest.mark.parametrize("is_own", [False, True])
def test_a_move_names_the_wrong_clock_that_it_waits_for(is_own):
    """It promised an end within seconds, for as long as the clock was wrong."""
    source, ring, others = source_of_four_moves()
    source.learn(ring.joint(others))
    me, peers = source.state.node_id, source.state.peers.up - {source.state.node_id}
    for peer in peers:
        source.receive(peer, ClockLead(60_000 if is_own or peer == NEW else 0))
    address = source.state.ring.address_of(me if is_own else NEW)
    assert change(source)["blocked_by"].startswith(f"waits for {address}, whose clock")
    assert change(source)["seconds_left"] is None


def test_a_move_that_returns_to_copying_adds_to_the_time_left_and_not_to_the_rate():
    source, ring, others = source_of_four_moves()
    source.learn(ring := ring.joint(others))
    before = change(source)
    source.learn(ring.postponed(others[:1]))
    assert change(source)["rows_per_second"] == before["rows_per_second"]
    assert change(source)["seconds_left"] > before["seconds_left"]


def test_the_next_change_does_not_inherit_the_rate():
    source, ring, others = source_of_four_moves()
    source.learn(ring := ring.joint(others))
    source.learn(ring := ring.aborted([PARTITION, *others]))
    source.learn(ring.begun({PARTITION: (*ring.owners[PARTITION][:2], NEW)}))
    source.wait(1.0)
    assert change(source)["seconds_left"] is None
