"""Damage in a member's own rows: it ends without an operator, and no promise is forgotten."""

from __future__ import annotations

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.own_rows import RETRY_SECONDS
from dynamokv.records import keys as row_keys
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.votes import RingAccept, RingAccepted, RingPrepare, RingPromise
from tests.protocol.fakes import Store
from tests.protocol.single_node import ELSE, NOW, Bench, SingleNode, of, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters
from tests.support.quarantined_ring import QuarantineDisk
from tests.testing.simulation.clusters import back, put, values

RING = with_all_voters(ring_record(3, n=3, partitions=8))
BALLOT = (7).to_bytes(8) + bytes(16)


def store_without(*keys):
    store = Store(QuarantineDisk())
    store.disk.damaged = set(keys)
    return store


def damaged(*keys, **settings):
    """A member that has started with these rows unreadable."""
    return SingleNode(store=store_without(*keys), **settings)


def repair(member):
    """The next upkeep, and what the store does for it. Returns its effects."""
    member.after(RETRY_SECONDS)
    effects = member.durable()
    for lift in of(e.LiftQuarantine, effects):
        member.store.disk.heal(lift.lost)
    return effects


def test_rows_that_are_lost_in_a_run_come_back_from_memory():
    member = damaged()
    state, store = member.state, member.store
    ballot = atomic.ballot_of(1, 5, ELSE)
    rows = [
        *state.acceptor.promise(2, ballot),
        state.horizons.adopt(3, NOW),
        *state.horizons.promise(9),
    ]
    store.disk.apply(rows, sync=True)
    member.receive(member.peers[0], RingAccept(1, BALLOT, b"record"))
    member.durable()
    before = {**store.rows, row_keys.TOPOLOGY_ROW: codec.encode(encode(RING))}
    store.disk.apply([(key, b"an older version") for key in before], sync=True)
    store.disk.damaged = set(before)
    repair(member)
    assert not store.quarantined()
    # The releases of its peers may be forgotten, which only keeps the ring's level down.
    assert store.rows.keys() == before.keys() - {row_keys.RELEASES_ROW}
    assert store.rows.pop(row_keys.IDENTITY_ROW) != b"an older version"
    assert store.rows.items() < before.items()


@pytest.mark.parametrize(
    "key",
    [
        row_keys.tree_row(1),
        row_keys.copy_row(1),
        row_keys.horizon_row(1),
        row_keys.WATERMARK_ROW,
        row_keys.hint_row(rings.member(1).node_id, row_keys.row_key(1, b"\0k")),
        row_keys.IMAGES + bytes(8),
        row_keys.END_OF_DATA,
    ],
)
def test_a_row_that_is_lost_at_the_start_leaves_no_quarantine(key):
    member = damaged(key)
    repair(member)
    assert not member.store.quarantined()


def test_lost_hints_are_made_up_for_by_anti_entropy():
    member = damaged()
    member.store.disk.damaged = {row_keys.HINTS + b"any"}
    [report] = of(e.Report, repair(member))
    assert "hints" in report.text
    assert member.state.hints.unhinted == set(range(8))


@pytest.mark.slow
def test_a_lost_ballot_is_not_forgotten_at_the_next_clean_start():
    member = damaged()
    promised = atomic.ballot_of(1, 5, ELSE)
    member.state.hybrid.pass_by(NOW)
    member.store.disk.damaged = {row_keys.ballot_row(2)}
    member.state.acceptor.load(member.state.hybrid.last, is_intact=True)
    repair(member)
    assert not member.store.quarantined()
    assert SingleNode(store=member.store).state.acceptor.promised(2) > promised


def test_the_quarantine_stays_while_the_disk_refuses_the_rows():
    member = damaged()
    member.store.disk.damaged = {row_keys.ballot_row(2)}
    member.after(RETRY_SECONDS)
    assert not of(e.LiftQuarantine, member.durable(failing="no space left"))
    assert not of(e.LiftQuarantine, member.after(1.0) + member.durable())
    assert of(e.LiftQuarantine, repair(member))


def test_only_partitions_that_are_held_wait_for_other_owners():
    member = damaged(count=4)
    member.after(1.0)
    member.store.quarantined = lambda: [(b"", row_keys.BALLOTS)]
    [lift] = of(e.LiftQuarantine, repair(member))
    held = set(filter(member.state.ring.holds, range(8)))
    assert 0 < len(held) < 8
    for partition in range(8):
        key = row_keys.row_key(partition, b"\0k")
        assert any(start <= key < end for start, end in lift.lost) == (partition not in held)
    assert member.state.trees.unreadable.keys() == held, "though no read has failed"


# --- votes ----------------------------------------------------------------------------------------


def test_a_voter_that_lost_its_votes_has_none_until_the_others_end_the_epoch():
    member = damaged(row_keys.VOTES_ROW)
    one, other = member.peers
    member.receive(one, RingPrepare(1, b"\xff" + BALLOT[1:]))
    assert not sent(RingPromise, member.last + member.durable())
    asked = sent(RingPrepare, member.after(1.0))
    ballot = asked[one].ballot
    assert ballot > BALLOT
    assert not sent(RingAccept, member.receive(one, RingPromise(1, ballot, b"", b"")))
    assert sent(RingAccept, member.receive(other, RingPromise(1, ballot, b"", b"")))
    member.receive(one, RingAccepted(1, ballot))
    member.durable()
    assert member.store.disk.damaged == {row_keys.VOTES_ROW}, "a restart must find the loss"
    assert member.state.ring.epoch == 1
    member.receive(other, RingAccepted(1, ballot))
    assert member.state.ring.topology == RING.batched()
    member.durable()
    repair(member)
    assert not member.store.quarantined()
    member.receive(one, RingPrepare(2, BALLOT))
    assert sent(RingPromise, member.durable())


def test_an_only_voter_goes_on_without_its_votes():
    member = damaged(row_keys.VOTES_ROW, count=1, n=1)
    repair(member)
    assert not member.store.quarantined()


# --- the topology ---------------------------------------------------------------------------------


def without_topology(older=None, **settings):
    me = rings.member(0)
    store = store_without(row_keys.TOPOLOGY_ROW)
    return Bench(me.node_id, older, store=store, address=me.address, **settings)


def test_a_lost_topology_is_fetched_and_no_ring_is_founded():
    seed = rings.member(1).address
    member = without_topology(seeds=(rings.member(0).address, seed), expect_members=1)
    member.durable()
    assert sent(m.TopologyRequest, member.after(60.0)).keys() == {seed.encode()}
    member.durable()
    assert member.state.ring.topology is None
    assert "topology is damaged" in member.node.why_not_ready()
    assert of(e.Ready, member.learn(RING, seed.encode()))
    member.durable()
    assert not member.store.quarantined()


def test_an_older_topology_only_tells_whom_to_ask():
    member = without_topology(RING)
    assert {link.address for link in of(e.Connect, member.last)} == {
        rings.member(number).address for number in (1, 2)
    }
    assert not of(e.Ready, member.durable())


def test_a_member_that_knows_of_nobody_goes_on_with_an_older_topology():
    assert of(e.Ready, without_topology(ring_record(1, n=1, partitions=8)).durable())


def test_a_member_without_a_topology_or_seeds_says_what_to_do():
    [refusal] = of(e.JoinFailed, without_topology().last)
    assert "seeds" in refusal.text


def test_a_member_without_a_topology_joins_no_other_ring():
    store = store_without(row_keys.TOPOLOGY_ROW)
    member = Bench(rings.member(5).node_id, None, store=store, address="a:1", seeds=("b:1",))
    member.durable()
    [refusal] = of(e.JoinFailed, member.learn(RING, b"b:1"))
    assert "correct the seeds" in refusal.text


def test_a_clean_shutdown_writes_the_topology_once_more():
    member = SingleNode()
    member.step(e.Stop())
    member.durable()
    assert member.store.rows[row_keys.TOPOLOGY_ROW] == codec.encode(encode(RING))


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("end", [Cluster.stop, Cluster.kill])
def test_a_flipped_bit_among_the_own_rows_of_a_table_is_repaired(end):
    cluster = Cluster(1)
    first, *_ = cluster.ring(3)
    newcomer = cluster.member("n4", seeds=("n1:1",))
    cluster.run_until(lambda: newcomer.ready)
    put(cluster, first, "key", "value")
    cluster.stop(first)
    machine = end(cluster, back(cluster, first))
    [table] = [path for path in machine.disk.contents() if path.name.startswith("table-")]
    machine.disk.flip(table, 8 * machine.disk.contents()[table].index(b"topology"))
    member = cluster.start(machine)
    cluster.run_until(member.engine.quarantined)
    cluster.run_until(lambda: member.ready and not member.engine.quarantined(), 60.0)
    assert member.state.node_id == first.state.node_id
    assert values(cluster, member, "key") == ["value"]
