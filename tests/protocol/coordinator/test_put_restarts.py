"""A put whose owners change meanwhile: the same records go to the present owners, and only their
answers count."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.retries import PAUSE_SECONDS
from dynamokv.records import record as records
from dynamokv.records.keys import HINTS, name_of, partition_of, split_hint_row
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.read_leases import Invalidate
from tests.protocol.single_node import (
    ELSE,
    NOW,
    SingleNode,
    failed,
    no_reply,
    of,
    only,
    record,
    reply,
    request_id,
    sent,
)
from tests.ring.records import ids, joint_with, owned_by, renewed
from tests.ring.rings import node_id

ELSEWHERE = record((ELSE, NOW + time_at(2_000), b"acknowledged before"))
NAMES = [name_of(b"", b"%d" % number) for number in range(20)]


def rows_of(lone: SingleNode, effects: list[e.Effect]) -> list[bytes]:
    """The rows of ``NAME`` and ``NAMES`` that are written."""
    rows = {lone.row, *(lone.state.ring.locate(name)[0] for name in NAMES)}
    return [key for write in of(e.Write, effects) for key, _ in write.rows if key in rows]


def acknowledge(lone: SingleNode, peer: bytes, id: int) -> list[e.Effect]:
    return lone.receive(peer, m.Replicated(id))


# --- the same owners, or others -------------------------------------------------------------------


def test_a_restart_sends_the_minted_record_again_under_a_new_id() -> None:
    lone = SingleNode()
    first = sent(m.Replicate, lone.put())[lone.peers[0]]
    effects = lone.refresh(lone.peers[0], first.id, renewed(lone.topology))
    again = sent(m.Replicate, effects)
    id = request_id(effects)
    assert id != first.id
    assert again == dict.fromkeys(lone.peers, first._replace(id=id, version=2))


def test_a_record_that_is_durable_is_not_written_again() -> None:
    """One that is not has to be: its write may fail, and the answer depends on it."""
    for durable in (False, True):
        lone = SingleNode()
        id = request_id(lone.put())
        if durable:
            lone.durable()
        effects = lone.refresh(lone.peers[0], id, renewed(lone.topology))
        assert rows_of(lone, effects) == ([] if durable else [lone.row])


def test_a_restart_sends_the_record_though_it_knows_a_write_from_the_future() -> None:
    """The clock was set back since the store took that write. The step failed: this node's own
    record looked like one of a peer whose clock runs ahead."""
    lone = SingleNode()
    lone.hold(record((ELSE, NOW + time_at(3_600_000), b"from a clock that ran ahead")))
    first = sent(m.Replicate, lone.put())[lone.peers[0]]
    again = sent(m.Replicate, lone.refresh(lone.peers[0], first.id, renewed(lone.topology)))
    assert again[lone.peers[0]].records == first.records


def test_no_earlier_answer_counts_for_a_restart() -> None:
    """Its sender may have been no owner any more when it stored the record."""
    lone = SingleNode()
    first = request_id(lone.put())
    lone.durable()
    again = request_id(lone.refresh(lone.peers[0], first, renewed(lone.topology)))
    assert acknowledge(lone, lone.peers[1], first) == []
    assert no_reply(acknowledge(lone, lone.peers[1], again)), "not even that of the own disk"
    done = reply(lone.durable())
    assert (done.epoch, set(done.replicas)) == (2, {lone.me, lone.peers[1]})


def test_a_restart_under_which_this_node_owns_all_alone_waits_for_its_disk() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    lone.durable()
    assert no_reply(lone.refresh(lone.peers[0], id, owned_by(lone.topology, lone.me)))
    assert reply(lone.durable()).replicas == [lone.me]


def test_a_restart_that_finds_too_few_owners_up_is_indeterminate_at_once() -> None:
    """The first owners may have the write."""
    for owners in (ids(0, 3, 4), ids(3, 4)):
        lone = SingleNode(5, up=[0, 1])
        lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
        id = request_id(lone.put(sloppy=False))
        assert lone.state.ring.topology is not None
        effects = lone.refresh(lone.peers[0], id, owned_by(lone.state.ring.topology, *owners))
        assert failed(effects) == FailedCode.INDETERMINATE


def test_a_refresh_that_was_followed_already_starts_nothing_again() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    topology = renewed(lone.topology)
    assert sent(m.Replicate, lone.refresh(lone.peers[0], id, topology))
    assert lone.refresh(lone.peers[1], id, topology) == []
    assert lone.refresh(lone.peers[0], id, topology) == []


def test_a_write_follows_any_number_of_topologies_until_its_deadline() -> None:
    lone = SingleNode()
    effects, topology = lone.put(), lone.topology
    for _ in range(2 * limits.RESTARTS_MAX):
        topology = renewed(topology)
        effects = lone.refresh(lone.peers[0], request_id(effects), topology)
        assert no_reply(effects)
    assert failed(lone.after(5)) == FailedCode.INDETERMINATE


def invalidated(lone: SingleNode, effects: list[e.Effect]) -> list[e.Effect]:
    """Each owner that these effects ask to invalidate copies confirms that."""
    asked = sent(Invalidate, effects)
    return [it for owner, request in asked.items() for it in acknowledge(lone, owner, request.id)]


def test_a_write_that_moved_away_from_its_coordinator_goes_on() -> None:
    """Its record is minted, so the new owners get it. This node does not know which ones hold read
    leases. So a quorum of them has to invalidate copies."""
    lone = SingleNode(5)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    id = request_id(lone.put())
    lone.durable()
    owners = ids(1, 3, 4)
    assert lone.state.ring.topology is not None
    effects = lone.refresh(lone.peers[0], id, owned_by(lone.state.ring.topology, *owners))
    assert set(sent(m.Replicate, effects)) == set(owners)
    assert rows_of(lone, effects) == []
    id = request_id(effects)
    effects = acknowledge(lone, owners[0], id) + acknowledge(lone, owners[1], id)
    assert no_reply(effects)
    assert reply(invalidated(lone, effects)).replicas == [*owners[:2]]


@pytest.mark.slow
@pytest.mark.parametrize("returns", [False, True], ids=["it has left", "it has no copy yet"])
def test_a_write_that_moved_away_from_its_coordinator_is_not_made_again(returns: bool) -> None:
    """The first of two puts of a key got a dot after that of the second, and erased it."""
    lone = SingleNode(5)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    id = request_id(lone.put())
    lone.durable()
    moved = owned_by(lone.state.ring.topology, *ids(1, 2, 3))
    if returns:
        moved = joint_with(moved, *ids(0, 1, 2))
    effects = lone.refresh(lone.peers[0], id, moved)
    id = request_id(effects)
    later = lone.receive(node_id(2), m.Siblings(id, [records.context_bytes(ELSEWHERE)]))
    later += acknowledge(lone, node_id(1), id) + acknowledge(lone, node_id(3), id)
    later += invalidated(lone, later)
    assert not sent(m.Replicate, later)
    assert failed(effects + later) == FailedCode.INDETERMINATE


def test_a_put_that_waits_for_a_topology_keeps_its_deadline() -> None:
    """A peer that names an epoch and never shows it cannot hold a request."""
    lone = SingleNode()
    id = request_id(lone.put(budget_ms=1_000))
    lone.receive(lone.peers[0], m.Refresh(id, 99))
    assert failed(lone.after(1.0)) == FailedCode.INDETERMINATE
    assert lone.node.pending.outdated == {}


# --- a joint move ---------------------------------------------------------------------------------


def test_in_a_joint_move_old_and_new_owners_take_the_write() -> None:
    lone = SingleNode(5)
    old, new = ids(0, 1, 2), ids(0, 3, 4)
    lone.learn(joint_with(owned_by(lone.topology, *old), *new))
    effects = lone.put()
    assert set(sent(m.Replicate, effects)) == {*old, *new} - {lone.me}
    id = request_id(effects)
    lone.durable()
    assert no_reply(acknowledge(lone, old[1], id) + acknowledge(lone, old[2], id))
    done = reply(acknowledge(lone, new[1], id))
    assert (done.needed, set(done.replicas)) == (2, {*old, new[1]})


def test_a_next_owner_takes_writes_and_coordinates_none() -> None:
    """It lacks the old value, which a put without a context has to replace."""
    lone = SingleNode(5)
    old = ids(1, 2, 3)
    copying = owned_by(lone.topology, *old).begun(dict.fromkeys(range(8), ids(0, 1, 2)))
    lone.learn(copying)
    while not all(map(lone.state.ring.holds, range(8))):
        lone.after(limits.TREE_STEP_SECONDS)
        lone.durable()
    lone.learn(copying.joint(range(8)))
    effects = lone.put()
    assert of(e.Write, effects) == []
    ((target, _),) = sent(m.PutRequest, effects).items()
    assert target in old
    lone.receive(old[0], m.Replicate(7, lone.state.ring.version, 5_000, [lone.row], [ELSEWHERE]))
    assert sent(m.Replicated, lone.durable()) == {old[0]: m.Replicated(7)}


def test_a_next_owner_without_a_copy_takes_no_write() -> None:
    """It still has to delete what an earlier copy has left, and the write would go with that."""
    lone = SingleNode(5)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    id = request_id(lone.put())
    assert lone.state.ring.topology is not None
    without = owned_by(lone.state.ring.topology, *ids(1, 2, 3))
    effects = lone.refresh(lone.peers[0], id, joint_with(without, *ids(0, 1, 2)))
    assert (rows_of(lone, effects), set(sent(m.Replicate, effects))) == ([], set(ids(1, 2, 3)))
    refused = lone.receive(
        node_id(1), m.Replicate(7, lone.state.ring.version, 5_000, [lone.row], [ELSEWHERE])
    )
    assert only(m.Refused, refused).reason == m.RefusedReason.NOT_READY


# --- names that part ------------------------------------------------------------------------------


class Parted:
    """A put of ``NAMES``, whose owners have become different ones.

    Attributes:
        groups: by owners, the rows that are theirs.
        parts: what each owner got.
    """

    def __init__(self, *, durable: bool = True) -> None:
        self.lone = lone = SingleNode(5)
        lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
        topology = lone.state.ring.topology
        assert topology is not None
        effects = lone.put(names=NAMES)
        if durable:
            lone.durable()
        owners = tuple(ids(0, 1, 2) if partition % 2 else ids(1, 3, 4) for partition in range(8))
        self.start = lone.refresh(
            lone.peers[0], request_id(effects), renewed(topology, owners=owners)
        )
        self.id = request_id(self.start)
        self.parts = sent(m.Replicate, self.start)
        self.groups: dict[frozenset[NodeId], list[bytes]] = {}
        for name in NAMES:
            row = lone.state.ring.locate(name)[0]
            self.groups.setdefault(frozenset(owners[partition_of(row)]), []).append(row)
        assert len(self.groups) == 2


@pytest.mark.slow
def test_names_that_a_new_topology_parts_go_to_the_owners_of_each() -> None:
    parted = Parted()
    assert set(parted.parts) == set(ids(1, 2, 3, 4))
    for owner, message in parted.parts.items():
        rows = [row for group, theirs in parted.groups.items() if owner in group for row in theirs]
        assert sorted(message.keys) == sorted(rows)
        held = [parted.lone.store.rows[key] for key in message.keys]
        assert message.records == held


def test_all_groups_of_owners_have_to_reach_the_level() -> None:
    parted = Parted()
    lone, (one, two, four) = parted.lone, ids(1, 2, 4)
    effects = lone.durable() + acknowledge(lone, one, parted.id) + acknowledge(lone, two, parted.id)
    assert no_reply(effects)
    assert not sent(Invalidate, effects)
    done = reply(invalidated(lone, acknowledge(lone, four, parted.id)))
    assert (len(done.contexts), done.errors) == (len(NAMES), [])


def test_siblings_are_those_of_the_part_that_an_owner_got() -> None:
    """They were taken for those of the first names."""
    parted = Parted()
    lone, (one, two, three, four) = parted.lone, ids(1, 2, 3, 4)
    lone.durable()
    acknowledge(lone, four, parted.id)
    keys = parted.parts[two].keys
    contexts = [b""] * (len(keys) - 1) + [records.context_bytes(ELSEWHERE)]
    lone.receive(two, m.Siblings(parted.id, contexts))
    again = acknowledge(lone, three, parted.id) + acknowledge(lone, one, parted.id)
    assert no_reply(again)
    assert lone.state.counters["puts_made_again"] == 1
    shown = {
        key
        for message in sent(m.Replicate, again).values()
        for key, each in zip(message.keys, message.records, strict=True)
        if ELSE in records.context_of(each)
    }
    assert shown == {keys[-1]}


def test_a_node_keeps_no_rows_of_partitions_that_it_does_not_own_any_more() -> None:
    """They would come back as values of long ago when it owns the partition again."""
    parted = Parted(durable=False)
    (mine,) = (rows for group, rows in parted.groups.items() if parted.lone.me in group)
    assert sorted(rows_of(parted.lone, parted.start)) == sorted(mine)


def test_an_owner_that_is_down_when_names_part_has_no_stand_in() -> None:
    lone = SingleNode(5, up=[0, 1, 2])
    down = lone.peers[3]
    lone.learn(owned_by(lone.topology, *(lone.me, *lone.peers[:2])))
    topology = lone.state.ring.topology
    assert topology is not None
    id = request_id(lone.put(names=NAMES))
    lone.durable()
    first, other = (lone.me, *lone.peers[:2]), (lone.me, lone.peers[0], down)
    owners = tuple(first if partition % 2 else other for partition in range(8))
    effects = lone.refresh(lone.peers[0], id, renewed(topology, owners=owners))
    assert sent(m.Hint, effects) == {}
    assert set(sent(m.Replicate, effects)) == set(lone.peers[:2])
    rows = [at for write in of(e.Write, effects) for at, _ in write.rows]
    missed = [split_hint_row(at)[1] for at in rows if at.startswith(HINTS)]
    assert {partition_of(row) % 2 for row in missed} == {0}, "the others are none of its keys"
    lone.durable()
    done = reply(acknowledge(lone, lone.peers[0], request_id(effects)))
    assert (done.sloppy, done.hinted) == (False, [down])


def test_a_put_is_forwarded_to_an_owner_that_stays() -> None:
    for staying in (1, 2, 3):
        lone = SingleNode(5)
        lone.learn(joint_with(owned_by(lone.topology, *ids(1, 2, 3)), *ids(staying)))
        assert [*sent(m.PutRequest, lone.put())] == [node_id(staying)]


def former_owner(**settings: float) -> tuple[SingleNode, list[e.Effect]]:
    """It loses the key during a put. Members 1 and 2 acknowledge that, and 3 is down."""
    lone = SingleNode(4, up=[0, 1], **settings)
    lone.learn(before := owned_by(lone.topology, *ids(0, 1, 2)))
    id = request_id(lone.put())
    effects = lone.refresh(node_id(1), id, owned_by(before, *ids(1, 2, 3)))
    id = sent(m.Replicate, effects)[node_id(1)].id
    return lone, effects + acknowledge(lone, node_id(1), id) + acknowledge(lone, node_id(2), id)


def test_a_former_owner_finishes_its_put_beside_an_owner_that_is_down() -> None:
    """It needed all owners, because it does not know their read leases: Indeterminate."""
    lone, effects = former_owner()
    (first, request), (second, _) = sent(Invalidate, effects).items()
    assert no_reply(effects + acknowledge(lone, first, request.id))
    assert reply(acknowledge(lone, second, request.id)).replicas == [*ids(1, 2)]


def test_a_former_owners_put_fails_if_a_lease_outlasts_it() -> None:
    lone, effects = former_owner()
    (first, request), _ = sent(Invalidate, effects).items()
    failure = m.Failed.because(request.id, FailedCode.READ_FAILED, "a lease runs")
    assert failed(lone.receive(first, failure)) == FailedCode.INDETERMINATE


def test_a_put_that_pauses_during_its_invalidation_repeats_both_rounds() -> None:
    lone, effects = former_owner(restart_seconds=1.0)
    id = sent(Invalidate, effects)[node_id(1)].id
    failure = m.Failed.because(id, FailedCode.READ_FAILED, "a lease runs")
    effects = lone.receive(node_id(1), failure) + acknowledge(lone, node_id(2), id)
    effects += lone.after(PAUSE_SECONDS)
    for kind in (m.Replicate, Invalidate):
        assert no_reply(effects)
        id = sent(kind, effects)[node_id(1)].id
        effects = acknowledge(lone, node_id(1), id) + acknowledge(lone, node_id(2), id)
    assert reply(effects).replicas == [*ids(1, 2)]
