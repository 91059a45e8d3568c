"""Counting towards a quorum, over every short history of answers."""

from __future__ import annotations

from itertools import product

import pytest

from dynamokv.errors import Unavailable
from dynamokv.protocol.coordinator.quorum import Quorum, QuorumResult, quorum_of
from dynamokv.protocol.coordinator.read_order import rank
from dynamokv.ring.record import JointOwners
from dynamokv.testing import Ring
from dynamokv.types import Consistency, NodeId, replicas_needed
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import SingleNode
from tests.ring.records import ids
from tests.ring.rings import node_id

OWNERS = tuple(node_id(number) for number in range(3))
STRANGER = node_id(99)
STEPS = [(verb, who) for verb in ("yes", "no") for who in (*OWNERS, STRANGER)]

STATE = SingleNode().state


def play(history: tuple[tuple[str, bytes], ...], needed: int) -> Quorum:
    quorum = Quorum(OWNERS, needed)
    for verb, who in history:
        owner = next(o for o in (*OWNERS, STRANGER) if o == who)
        if verb == "yes":
            quorum.add(owner)
        else:
            quorum.fail(owner, "why")
    return quorum


@pytest.mark.parametrize("needed", [1, 2, 3, 4])
def test_the_verdict_over_every_history_of_four_answers(needed: int) -> None:
    for history in product(STEPS, repeat=4):
        said_yes = {who for verb, who in history if verb == "yes" and who != STRANGER}
        said_no = {who for verb, who in history if verb == "no" and who != STRANGER} - said_yes
        expected = QuorumResult.PENDING
        if len(said_yes) >= needed:
            expected = QuorumResult.WON
        elif len(OWNERS) - len(said_no) < needed:
            expected = QuorumResult.LOST
        quorum = play(history, needed)
        assert quorum.result is expected, history
        assert (set(quorum.yes), set(quorum.failed)) == (said_yes, said_no), history
        assert len(quorum.yes) == len(said_yes), history


def test_who_failed_is_told_with_the_latest_reason() -> None:
    quorum = Quorum(OWNERS, 2, address_of=lambda owner: f"host{OWNERS.index(owner)}:1")
    quorum.fail(OWNERS[0], "down")
    quorum.fail(OWNERS[0], "no answer in time")
    quorum.fail(OWNERS[1], "down")
    quorum.add(OWNERS[1])
    assert quorum.failures() == ["host0:1 (no answer in time)"]


@pytest.mark.parametrize("owners", range(1, 10))
def test_any_two_quorums_share_an_owner(owners: int) -> None:
    assert 2 * replicas_needed(Consistency.QUORUM, owners) > owners


# --- several groups -------------------------------------------------------------------------------

GROUPS = [(ids(0, 1, 2), ids(2, 3, 4)), (ids(0, 1), ids(0, 1, 2)), (ids(0, 1, 2), ids(2))]


def expected_verdict(
    groups: tuple[tuple[NodeId, ...], ...], level: int, said: dict[NodeId, str]
) -> QuorumResult:
    """Each group on its own: all have to win, and one that cannot is enough to lose."""
    result = QuorumResult.WON
    for group in groups:
        needed = replicas_needed(level, len(group))
        if sum(said[owner] != "no" for owner in group) < needed:
            return QuorumResult.LOST
        if sum(said[owner] == "yes" for owner in group) < needed:
            result = QuorumResult.PENDING
    return result


@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.ONE, 3, Consistency.ALL])
@pytest.mark.parametrize(("owners", "next_owners"), GROUPS)
def test_a_joint_move_needs_the_level_in_both_groups(
    owners: tuple[NodeId, ...], next_owners: tuple[NodeId, ...], level: int
) -> None:
    """Else a read could ask old owners only, while a write has settled on the new ones."""
    everyone = sorted({*owners, *next_owners})
    for answers in product(("yes", "no", ""), repeat=len(everyone)):
        said = dict(zip(everyone, answers, strict=True))
        quorum = quorum_of(STATE, level, JointOwners(owners, next_owners))
        for owner, answer in said.items():
            if answer == "yes":
                quorum.add(owner)
            elif answer == "no":
                quorum.fail(owner, "why")
        assert quorum.result is expected_verdict((owners, next_owners), level, said), said


def test_a_quorum_of_plain_owners_is_one_group() -> None:
    quorum = quorum_of(STATE, Consistency.QUORUM, OWNERS)
    assert (quorum.groups, quorum.owners, quorum.needed) == ((), OWNERS, 2)
    assert quorum.missing((), OWNERS) == 2
    assert quorum.missing(OWNERS[:1], OWNERS[1:]) == 1


def test_keys_of_different_owners_need_the_level_among_the_owners_of_each() -> None:
    quorum = quorum_of(STATE, Consistency.QUORUM, ids(0, 1, 2), ids(2, 3, 4))
    for owner in ids(0, 1, 3):
        quorum.add(owner)
        assert quorum.result is QuorumResult.PENDING
    quorum.add(node_id(2))
    assert quorum.result is QuorumResult.WON


def test_of_several_groups_those_are_asked_that_count_in_most() -> None:
    """Each answer costs a replica as much as in a settled partition, while a ring changes."""
    quorum = quorum_of(STATE, Consistency.QUORUM, JointOwners(ids(0, 1, 2), ids(1, 2, 3)))
    assert (len(quorum.owners), set(quorum.owners)) == (4, set(ids(0, 1, 2, 3)))
    owners = [*ids(0, 3, 2, 1)]
    assert quorum.missing((), owners) == 3
    state = SingleNode().state
    state.peers.slow.clear()
    ranked, needed = rank(state, quorum, owners, now=0.0)
    assert ({*ranked[:2]}, needed) == ({*ids(1, 2)}, 2)
    quorum.add(node_id(1))
    assert quorum.missing(ids(2), ids(0, 3)) == 0
    assert quorum.missing((), ids(0, 3)) == 2
    assert quorum.missing((), ids(0)) == 1, "it is not enough, and all that is left"


def test_a_failure_has_the_numbers_of_the_group_that_lacks_answers() -> None:
    """Answers of all groups were set against the number of the first: "needed 2, got 4"."""
    abroad = tuple(node_id(number) for number in range(3, 6))
    quorum = Quorum(OWNERS, 2, [(abroad, 2)])
    for owner in (*OWNERS, abroad[0]):
        quorum.add(owner)
    failed = quorum.failed_as(1, FailedCode.UNAVAILABLE, "")
    assert (failed.needed, failed.got) == (2, 1)


@pytest.mark.slow
def test_the_error_of_a_lone_member_does_not_deny_that_it_is_there():
    """It said "got 0" beside "only 1 of 3 owners can answer"."""
    with Ring(3, partitions=8) as ring:
        lone, *others = ring
        ring.partition([lone], others)
        ring.advance(5)
        with pytest.raises(Unavailable, match=r"needed 2;.* 1 of 3 ") as raised:
            lone.put("key", 1)
    assert "got" not in str(raised.value)
    assert (raised.value.needed, raised.value.got, len(raised.value.failed)) == (2, 0, 2)
