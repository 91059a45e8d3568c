"""An owner whose partition is damaged counts for no atomic key of it.

Once an owner that had missed the last write restored the row, the two were a majority for the older
value.
"""

from __future__ import annotations

from dynamokv.merkle.messages import CompareRoot, Differing
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos.acceptor_requests import DAMAGED, agrees, awaits_repair
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import (
    AtomicBatch,
    AtomicRequest,
    Prepare,
    PrepareAll,
    encode_call,
)
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator
from tests.protocol.extensions.paxos.requests import write
from tests.protocol.single_node import of, only


def damaged() -> Coordinator:
    """The key itself can be read, and is of the present ballot."""
    one = Coordinator()
    one.put()
    one.state.trees.cannot_read(partition_of(one.key))
    return one


def test_it_refuses_prepares_of_any_ballot_until_it_is_restored() -> None:
    one = damaged()
    ballot = atomic.ballot_of(one.state.ring.version + 1, 1, OTHER)
    prepare = Prepare(7, one.state.ring.version, 1_000, ballot, [one.key], [0])
    assert only(m.Refused, one.receive(one.peers[0], prepare)).detail == DAMAGED
    one.state.trees.unreadable.clear()
    one.receive(one.peers[0], prepare)
    assert only(atomic.Promise, one.durable()).records == [one.store.newest(one.key)]


def test_it_confirms_nothing_until_it_is_restored() -> None:
    one = damaged()
    state, digest = one.state, records.digest(one.store.newest(one.key))
    ballot = state.acceptor.durable[partition_of(one.key)]
    prepare = PrepareAll(7, state.ring.version, 1_000, [ballot], [one.key], [digest])
    assert not agrees(state, prepare)
    state.trees.unreadable.clear()
    assert agrees(state, prepare)


def test_it_passes_its_own_calls_on() -> None:
    one = damaged()
    assert only(AtomicRequest, one.step(e.Request(1, write(names=[one.name_]))))


def test_it_coordinates_nothing_for_others() -> None:
    one = damaged()
    single = write(names=[one.name_])._replace(id=7, version=one.state.ring.version)
    batch = AtomicBatch(8, one.state.ring.version, 1_000, [one.name_], [encode_call(single)])
    codes = [only(m.Failed, one.receive(one.peers[0], it)).code for it in (single, batch)]
    assert codes == [m.FailedCode.UNAVAILABLE, m.FailedCode.REGROUP]


def test_a_quarantine_that_no_read_has_met_counts_and_is_repaired() -> None:
    """As after a restart."""
    one = Coordinator()
    one.store.disk.damaged.add(one.key + b" beside it")
    assert awaits_repair(one.state, one.key)
    assert list(one.state.trees.unreadable) == [partition_of(one.key)]


def test_a_call_does_not_begin_a_repair_anew_whose_quarantine_is_being_lifted() -> None:
    one = damaged()
    one.store.disk.damaged.add(one.key + b" beside it")
    one.state.trees.unreadable.clear()
    assert awaits_repair(one.state, one.key)
    assert not one.state.trees.unreadable


def test_it_waits_for_all_owners_though_the_first_has_made_all_readable() -> None:
    one = Coordinator()
    one.node.reach.is_probing = False  # its peers answer no probes
    one.put()
    record = one.store.newest(one.key)
    one.store.disk.damaged.add(one.key)
    one.receive(one.peers[0], m.Replicate(0, one.state.ring.version, 1_000, [one.key], [record]))
    one.after(1.5)
    assert one.state.trees.tree(partition_of(one.key)) is None
    one.store.begin()
    one.store.finish()
    one.step(e.PeerDown(one.peers[1]))

    def compare_for_some_seconds() -> None:
        effects = []
        for _ in range(30):
            asked, effects = of(e.Send, effects + one.after(0.2)), []
            for peer, question in asked:
                if type(question) is CompareRoot:
                    effects += one.receive(peer, Differing(question.id, []))

    compare_for_some_seconds()
    assert one.state.trees.tree(partition_of(one.key)) is not None
    assert awaits_repair(one.state, one.key)
    one.peer_up(one.peers[1])
    compare_for_some_seconds()
    assert not awaits_repair(one.state, one.key)
