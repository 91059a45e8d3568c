"""Hints for an owner that is being replaced piled up, and were then sent to all owners."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.ring.record_parts import MemberState
from dynamokv.wire import messages as m
from tests.protocol.lone import Lone, sent


def hints_of_a_put(*, n: int, lost: bool) -> tuple[int, int]:
    """Those by reference and those with data, while one owner is away."""
    lone = Lone(5, n=n)
    name = lone.name(mine=True)
    away = next(owner for owner in lone.state.locate(name)[1] if owner != lone.me)
    lone.step(e.PeerDown(away))
    if lost:
        lone.learn(lone.topology.with_voters([lone.me]).marked(away, MemberState.LOST))
    with_data = sent(m.Hint, lone.put(names=[name]))
    return lone.state.counters["hints_owed"], len(with_data)


def test_only_an_owner_that_may_return_gets_hints() -> None:
    assert hints_of_a_put(n=3, lost=False) == (1, 1)
    assert hints_of_a_put(n=3, lost=True) == (0, 0)


def test_a_lost_owner_has_a_fallback_replica_if_the_level_needs_it() -> None:
    assert hints_of_a_put(n=2, lost=True) == (0, 1)
