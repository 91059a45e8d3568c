"""What a member refuses while it is in doubt, and what it still does."""

from pathlib import Path

import pytest

from dynamokv.merkle.messages import CompareRoot, CompareRoots, SameRoots
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.recovery.catching_up import doubt_status
from dynamokv.protocol.replica.doubt import DoubtCause, PartitionsInDoubt
from dynamokv.records import record as records
from dynamokv.records.keys import DOUBT_ROW, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Prepare
from tests.protocol.fakes import Store
from tests.protocol.repair.recovery.forgetful_ring import GOLDEN_DOUBT, after_a_lost_log
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NAME,
    NOW,
    Bench,
    SingleNode,
    get_request,
    of,
    only,
    put_request,
    record,
    sent,
)
from tests.ring import rings
from tests.ring.records import ring_record

THEIRS = record((ELSE, NOW - 5, b"theirs"))


def in_doubt(count=3):
    lone = SingleNode(count)
    for _ in range(20):
        lone.after(0.01)
    lone.state.health.on_lost_writes(range(8), DoubtCause.DAMAGE)
    lone.after(0)
    lone.durable()
    return lone


def is_refused(effects):
    return "in doubt" in only(m.Refused, effects).detail


def test_it_shows_and_coordinates_nothing():
    lone = in_doubt()
    for message in (
        m.Fetch(1, 1, 500, [lone.row], []),
        Prepare(2, 1, 500, b"\xff" * 24, [lone.row], []),
        m.Scan(3, 1, 500, True, b"\0\0\0", 8, b""),
        get_request(id=4),
        put_request(id=5),
    ):
        assert is_refused(lone.receive(lone.peers[0], message)), message
    assert list(sent(m.PutRequest, lone.put())) != []


def test_it_stores_a_write_without_acknowledging_it():
    lone = in_doubt()
    assert is_refused(lone.receive(lone.peers[0], m.Replicate(1, 1, 500, [lone.row], [THEIRS])))
    assert not sent(m.Replicated, lone.durable())
    assert lone.held() == records.decode(THEIRS)


def test_repair_goes_on():
    lone = in_doubt()
    lone.receive(lone.peers[0], m.Replicate(1, 1, 0, [lone.row], [THEIRS], m.REPAIR))
    assert sent(m.Replicated, lone.durable())
    fetch = m.Fetch(2, 1, 500, [lone.row], [], m.REPAIR)
    assert only(m.Fetched, lone.receive(lone.peers[0], fetch)).records == [THEIRS]


@pytest.mark.slow
def test_no_timeout_makes_a_read_pass_for_repair():
    """With the budget of anti-entropy, a read counted the copy in doubt, and missed a write."""
    ring = after_a_lost_log()
    ticket = ring["n3"].request(get_request(budget_ms=56_332))
    ring.cluster.run(0.2)
    assert ring["n1"].state.counters["abstentions"]
    assert ticket not in ring["n3"].replies


@pytest.mark.slow
def test_only_owners_compare_with_it():
    lone = in_doubt(4)
    partition = partition_of(lone.state.ring.locate(lone.name(mine=True))[0])
    [other] = set(lone.peers) - set(lone.state.ring.owners[partition])
    [owner, _] = lone.state.ring.other_owners(partition)
    root = lone.state.trees.root(partition)
    assert is_refused(lone.receive(other, CompareRoot(1, 1, partition, root)))
    assert not sent(m.Refused, lone.receive(owner, CompareRoot(2, 1, partition, root)))
    roots = CompareRoots(3, 1, [partition], [root])
    assert only(SameRoots, lone.receive(owner, roots)).partitions == []


def test_a_listing_under_way_does_not_use_its_rows():
    lone = SingleNode()
    asked = lone.step(e.Request(1, m.Scan(0, 1, 5000, False, b"\0\0\0", 8, b"")))
    [(peer, roots)] = sent(CompareRoots, asked).items()
    lone.state.health.on_lost_writes(range(8), DoubtCause.OLDER_COPY)
    assert not of(e.Reply, lone.receive(peer, SameRoots(roots.id, roots.partitions)))
    assert len(sent(m.Scan, lone.after(0.01))) == 2


def test_a_key_that_replaces_an_unreadable_one_puts_its_partition_in_doubt():
    """An owner that missed the last write may have sent it."""
    lone = SingleNode()
    lone.store.disk.damaged.add(lone.row)
    lone.receive(lone.peers[0], m.Replicate(0, 1, 0, [lone.row], [THEIRS], m.REPAIR))
    lone.durable()
    golden = Path(__file__).parents[3] / "golden/doubt-overwrite.txt"
    assert lone.store.rows[DOUBT_ROW] == bytes.fromhex(golden.read_text())
    assert is_refused(lone.receive(CLIENT, get_request(NAME, id=1)))
    other = next(
        n
        for n in (b"\0%d" % n for n in range(99))
        if lone.state.ring.locate(n)[0][:2] != lone.row[:2]
    )
    assert not sent(m.Refused, lone.receive(CLIENT, get_request(other, id=2)))


def test_the_only_owner_is_never_in_doubt():
    lone = SingleNode(1)
    lone.store.disk.damaged.add(lone.row)
    lone.put()
    assert not lone.state.health.doubt.partitions


@pytest.mark.parametrize(
    ("row", "partitions"),
    [(GOLDEN_DOUBT, [1, 5]), *[(bad, range(8)) for bad in ("", "02 01", "01 07", "01 01 00")]],
)
def test_the_row_of_version_1(row, partitions):
    store = Store()
    store.rows[DOUBT_ROW] = bytes.fromhex(row)
    doubt = PartitionsInDoubt(store)
    doubt.load(8, damaged=False)
    assert list(doubt.partitions) == list(partitions)
    assert (doubt.rows() == []) == (partitions == [1, 5])


@pytest.mark.slow
def test_an_unreadable_row_puts_all_in_doubt_also_before_there_is_a_ring():
    store = Store()
    store.disk.damaged.add(DOUBT_ROW)
    seeker = Bench(rings.member(0).node_id, None, store=store, address="10.0.0.0:7401")
    assert seeker.state.health.doubt.partitions
    assert doubt_status(seeker.state) is None
    seeker.learn(ring_record(3, n=3, partitions=8))
    assert sorted(seeker.state.health.doubt.partitions) == list(range(8))
