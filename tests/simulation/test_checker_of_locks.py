"""The checker of locks finds bad histories, and the users of locks give it something to judge."""

from __future__ import annotations

import pytest

from tests.simulation.campaign.checkers.locks import OneHolder, Tenure
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play


def tenure(holder, token, *, held=False, responsive=True, over=False):
    return Tenure(holder, token, lambda: held, lambda: responsive, over)


def findings(*tenures):
    found = []
    checker = OneHolder("job", found.append)
    for each in tenures:
        checker.granted(each)
    return found


@pytest.mark.parametrize("excuse", [{}, {"responsive": False}, {"over": True}])
def test_two_holders_are_found_without_any_excuse(excuse):
    found = findings(tenure("a", 1, held=True, **excuse), tenure("b", 2))
    assert found == ["b got 'job' while a holds it"]


@pytest.mark.parametrize("token", [4, 5])
def test_a_token_that_does_not_grow_is_found(token):
    found = findings(tenure("a", 5, over=True), tenure("b", token))
    assert found == [f"b got 'job' with token {token}, after 5 of a"]


def test_a_late_on_lost_is_found():
    assert findings(tenure("a", 1), tenure("b", 2)) == ["b got 'job' before on_lost of a"]


def test_a_holder_that_has_released_or_is_paused_is_no_finding():
    assert not findings(tenure("a", 1, over=True), tenure("b", 2, responsive=False), tenure("c", 3))


@pytest.mark.slow
def test_users_get_and_lose_locks_under_faults():
    families = (("partition", 3.0), ("pause", 3.0), ("clock offset", 3.0))
    plan = Plan(
        seed=1,
        applications={"locks": 6},
        operations_per_second=1.0,
        families=families,
        aftermath=False,
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.happened["locks granted"] > 5
    assert outcome.happened["lock lost"] > 0
