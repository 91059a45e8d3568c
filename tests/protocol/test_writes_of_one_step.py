"""Operations that continue in one step of the core build on each other's writes."""

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos.operation import RIVAL_SECONDS
from dynamokv.records.registers import latest
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Nack
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator, prepare_in
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.fakes import Store
from tests.protocol.single_node import of


def test_increments_whose_timers_are_due_together_get_different_numbers():
    """Nack requests started again in one step, and all read the same record."""
    one = Coordinator()
    for ticket in range(2, 7):
        prepare = prepare_in(one.step(e.Request(ticket, increment(1, names=[one.name_]))))
        one.receive(one.peers[0], Nack(prepare.id, atomic.next_ballot(1, prepare.ballot, OTHER)))
    one.put(increment(1))
    written = [write.rows[0][1] for write in of(e.Write, one.after(RIVAL_SECONDS))]
    assert [atomic.integer_in(latest(record).content) for record in written] == [2, 3, 4, 5, 6]


def test_rows_reach_the_store_in_the_order_of_staging():
    """A touch returned its write before the read repair on which it had built."""
    store = Store()
    repair, touch = (e.Write(store.stage([(b"key", value)])) for value in (b"old", b"new"))
    store.write(touch)
    store.write(repair)
    assert store.newest(b"key") == b"new"
    assert store.begin()
    store.finish()
    assert store.visible(b"key") == b"new"
