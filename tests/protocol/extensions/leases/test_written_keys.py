"""An ordinary key stays local while it is written, and never shows less than was acknowledged."""

import pytest

from dynamokv.merkle.tree import branch_of
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.holder import leased_records
from dynamokv.records.keys import name_of, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.read_leases import CopiesDropped, DropCopies
from tests.protocol.extensions.leases.leasing import (
    NEW,
    OLD,
    Leasing,
    digests,
    holding,
    lending,
    replies,
)
from tests.protocol.extensions.paxos.requests import write
from tests.protocol.single_node import NAME, only, put_request, sent


def local_records(lone, *names):
    """What a get returns without a message; None if it asks a quorum."""
    return next((it.records for it in replies(lone.get(*names))), None)


@pytest.fixture(params=["in the table", "in a current branch"])
def lone(request):
    lone = holding()
    if request.param == "in a current branch":
        lone.compare()
        lone.table.clear()
    return lone


def test_each_state_of_a_write_is_read_locally_and_only_the_last_is_cached(lone):
    lone.replicate(NEW)
    assert (local_records(lone), lone.has_copy()) == ([OLD], False)
    assert lone.node.read_leases.local.stored_copy(NAME).endswith(OLD)
    lone.durable()
    assert (local_records(lone), lone.has_copy()) == ([NEW], True)


def test_a_written_key_does_not_take_its_batch_to_a_quorum():
    lone = holding()
    lone.compare()
    lone.replicate(NEW)
    assert local_records(lone, NAME, name_of(b"", b"other")) == [OLD, b""]


def test_a_caller_reads_its_own_write(lone):
    assert replies(lone.write(lone.peers[0])[1])
    assert local_records(lone) == [lone.store.rows[lone.row]]


def test_a_drop_does_not_trust_a_write_that_is_only_staged(lone):
    """The write is answered after this confirmation, and the durable record is still the old."""
    lone.replicate(NEW)
    assert only(CopiesDropped, lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW))))
    assert local_records(lone) is None


def test_a_write_that_ends_without_the_own_disk_drops_the_own_copy(lone):
    id = sent(m.Replicate, lone.step(e.Request(1, put_request())))[lone.peers[0]].id
    lone.receive(lone.peers[0], m.Replicated(id))
    lone.receive(lone.peers[1], m.Replicated(id))
    assert [type(it) for it in replies(lone.node.pending.on_withdrawn(lone.me))] == [m.PutDone]
    assert lone.state.leases.copies.get(NAME) is None


def test_a_key_is_not_lent_while_a_write_of_it_is_staged():
    """That write has made its recalls, so the borrower would keep the old record."""
    lone = lending()
    lone.give_back(lone.replicate(NEW))
    assert lone.lend(NAME).names == []
    lone.durable()
    assert [it.endswith(NEW) for it in lone.lend(NAME).copies] == [True]


@pytest.mark.parametrize(
    "loss",
    [
        lambda lone: lone.renew(generation=2),
        lambda lone: lone.state.leases.on_damage([partition_of(lone.row)], is_new=True),
        lambda lone: lone.state.leases.on_loss(),
    ],
    ids=["new generation", "damage", "lost writes"],
)
@pytest.mark.parametrize("is_before", [False, True])
def test_a_key_that_was_cached_is_trusted_no_longer_than_the_store(lone, loss, is_before):
    for step in (loss, lambda it: it.replicate(NEW))[:: 1 if is_before else -1]:
        step(lone)
    assert lone.state.leases.copies.get(NAME) is None


def test_a_key_that_was_cached_in_a_damaged_partition_does_not_vouch_for_its_repair():
    """Only the first damage of a partition dropped copies. After a second one, a repair from an
    owner that had missed a write was shown in place of that write."""
    lone = holding()
    lone.replicate(NEW)
    lone.durable()
    lone.state.health.on_failed_read([partition_of(lone.row)])
    lone.wait(1e-6)
    assert (lone.read(), lone.has_copy()) == (NEW, True)
    lone.store.disk.damaged.add(lone.row)
    lone.replicate(OLD)
    lone.durable()
    lone.store.disk.damaged.clear()
    assert lone.store.rows[lone.row] == OLD
    assert lone.state.leases.copies.get(NAME) is None


def test_a_damaged_partition_keeps_written_keys_local_again_once_it_is_compared():
    lone = holding()
    lone.state.leases.on_damage([partition_of(lone.row)], is_new=True)
    lone.replicate(NEW)
    lone.durable()
    lone.compare(busy=1 << branch_of(lone.row, lone.state.trees.seed))
    assert lone.state.leases.copies.get(NAME) is None
    assert (lone.read(), lone.has_copy()) == (NEW, True)
    lone.write()
    assert local_records(lone) == [lone.store.rows[lone.row]]


def test_the_keys_that_were_cached_are_bounded(monkeypatch):
    monkeypatch.setattr(leased_records, "WAS_CACHED_MAX", 0)
    lone = holding()
    lone.replicate(NEW)
    assert local_records(lone) is None


@pytest.mark.parametrize(("is_atomic", "pays"), [(False, True), (True, False)])
def test_leases_begin_for_ordinary_keys_that_are_written_more_often_than_read(is_atomic, pays):
    lone = Leasing(lease_reads_min=2)
    lone.holder.on_miss(0)
    lone.after(0)
    for _ in range(6):
        lone.put(write()) if is_atomic else lone.write(*lone.peers)
    lone.holder.on_miss(4)
    lone.after(1 / 8)
    assert ("too few reads" not in lone.holder.why_not) is pays
