"""Hints for an owner that is being replaced piled up, and were then sent to all owners."""

from __future__ import annotations

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.ring.record import MemberState
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode, sent


def hints_of_a_put(*, n: int, lost: bool) -> tuple[int, int]:
    """Those by reference and those with data, while one owner is away."""
    lone = SingleNode(5, n=n)
    name = lone.name(mine=True)
    away = next(owner for owner in lone.state.ring.locate(name)[1] if owner != lone.me)
    lone.step(e.PeerDown(away))
    if lost:
        lone.learn(lone.topology.with_voters([lone.me]).marked(away, MemberState.LOST))
    with_data = sent(m.Hint, lone.put(names=[name]))
    return lone.state.counters["hints_owed"], len(with_data)


def test_only_an_owner_that_may_return_gets_hints() -> None:
    assert hints_of_a_put(n=3, lost=False) == (1, 1)
    assert hints_of_a_put(n=3, lost=True) == (0, 0)


def beside_a_lost_owner() -> tuple[SingleNode, bytes, bytes]:
    """A coordinator with one fallback replica, a name, and the other owner of it that is left."""
    lone = SingleNode(4)
    name = lone.name(mine=True)
    lost, other = [owner for owner in lone.state.ring.locate(name)[1] if owner != lone.me]
    lone.step(e.PeerDown(lost))
    lone.learn(lone.topology.with_voters([lone.me]).marked(lost, MemberState.LOST))
    return lone, name, other


@pytest.mark.slow
def test_the_only_fallback_replica_is_for_the_owner_that_may_return() -> None:
    lone, name, other = beside_a_lost_owner()
    lone.step(e.PeerDown(other))
    effects = lone.put(names=[name], level=1)
    assert [hint.target for hint in sent(m.Hint, effects).values()] == [other]
