"""While some partitions move, the others keep their leases."""

from dataclasses import replace

import pytest

from dynamokv.records.keys import partition_of
from dynamokv.ring.record import RECOVERY_STEP
from dynamokv.wire.messages.read_leases import AskSummary, LeaseGranted, LeaseRequest
from tests.protocol.extensions.leases.leasing import OLD, RUN, TERM, Leasing, holding
from tests.protocol.single_node import NAME, sent
from tests.ring.records import newcomer


def settled_holder():
    """Also returns its state as a holder, and the partition of its key."""
    lone = holding()
    lone.compare()
    return lone, lone.state.leases.copies, partition_of(lone.row)


def begin_move(lone, partition):
    record = lone.state.ring.record
    effects = lone.learn(record.begun({partition: record.owners[partition][:2]}))
    lone.durable()
    return effects


def test_a_partition_stays_local_while_another_begins_to_move():
    """Each step of a long move ended all local reads, until leases and comparisons were new."""
    lone, copies, partition = settled_holder()
    begin_move(lone, partition ^ 1)
    assert copies.partitions == set(range(8)) - {partition ^ 1}
    assert copies.get(NAME).endswith(OLD)
    lone.renew()
    assert lone.questions(8) == {}
    assert copies.get(NAME).endswith(OLD)


def test_it_stays_local_no_longer_than_its_leases_run():
    lone, copies, partition = settled_holder()
    begin_move(lone, partition ^ 1)
    lone.wait(TERM)
    assert copies.get(NAME) is None


def test_a_partition_returns_only_by_new_grants_and_a_comparison():
    lone, copies, partition = settled_holder()
    earlier = sent(LeaseRequest, lone.after(TERM / 4))
    begin_move(lone, partition)
    assert copies.get(NAME) is None
    lone.learn(lone.state.ring.record.aborted([partition]))
    lone.grant(earlier)
    first, second = sent(LeaseRequest, lone.after(TERM / 4)).items()
    lone.grant(dict([first]))
    assert partition not in copies.partitions

    confirmation = lone.begin_read()
    peer, request = second
    effects = lone.receive(peer, LeaseGranted(request.run, request.number, 500, RUN, 1))
    lone.receive(*confirmation)
    assert partition in copies.partitions
    assert copies.get(NAME) is None

    questions = sent(AskSummary, effects)
    assert [it.partitions for it in questions.values()] == [[partition]] * 2
    lone.compare(questions)
    assert copies.get(NAME).endswith(OLD)


@pytest.mark.parametrize("field", ["members", "epoch"])
def test_other_members_or_a_forced_recovery_end_all_leases(field):
    lone, copies, _ = settled_holder()
    record, earlier = lone.state.ring.record, sent(LeaseRequest, lone.after(TERM / 4))
    changes = {"members": (*record.members, newcomer(7)), "epoch": RECOVERY_STEP}
    lone.state.ring.set_topology(replace(record, **{"epoch": 2, field: changes[field]}))
    lone.node.read_leases.on_topology_changed(frozenset())
    lone.grant(earlier)
    assert not copies.partitions
    assert copies.get(NAME) is None


def test_an_only_owner_needs_no_grant_to_read_locally_after_a_new_version():
    """It waited for a first grant of the new topology, which nobody would ever send."""
    lone = Leasing(count=1, n=1)
    lone.ask_for_leases()
    copies = lone.state.leases.copies
    assert copies.partitions == set(range(8))
    record = lone.state.ring.record
    lone.learn(record.needing(record.level + 1))
    lone.durable()
    lone.renew()
    assert copies.partitions == set(range(8))
    assert all(map(copies.settled.is_complete, range(8)))
