"""The checker of channels tells right histories from wrong ones, and a run has its users."""

import pytest

from dynamokv.testing.simulation.schedule import SECOND
from tests.simulation.campaign.checkers.channels import Got, Sent, why_wrong
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

A, B = object(), object()
SENT = [
    Sent(0, A, 1 * SECOND, 1 * SECOND),
    Sent(1, A, 2 * SECOND, 2 * SECOND),
    Sent(2, A, 3 * SECOND, 3 * SECOND),
    Sent(3, B, 4 * SECOND, is_refused=True),
    Sent(4, B, 20 * SECOND, 20 * SECOND),
]


def judged(*values, marked=(), since=0):
    got = [Got(value, value in marked, SENT[value].began_ns) for value in values]
    return " ".join(why_wrong(SENT, got, since * SECOND))


def test_complete_marked_and_unfinished_histories_are_right():
    assert not judged(0, 1, 2, 4)
    assert not judged(0, 2, 4, marked=[2])
    assert not judged(0, 4, marked=[4])
    assert not judged(0)
    assert not judged(4, since=10)


@pytest.mark.parametrize(
    ("values", "marked", "text"),
    [
        ((0, 0), (), "twice"),
        ((1, 0), (0, 1), "after 1 of the same publisher"),
        ((0, 2, 4), (4,), "no mark for message 1"),
        ((0, 1, 4), (0,), "has lost message 2"),
        ((2,), (), "has lost message 1"),
        ((3,), (), "was not sent"),
    ],
)
def test_each_broken_rule_is_named(values, marked, text):
    assert text in judged(*values, marked=marked)


@pytest.mark.slow
def test_a_run_under_faults_has_marked_messages_and_no_finding():
    plan = Plan(
        seed=0,
        members=4,
        clients=2,
        applications={"channels": 6},
        operations_per_second=1.0,
        families=(("partition", 2.0), ("one-way cut", 2.0), ("pause", 2.0), ("very late", 1.0)),
        aftermath=False,
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.happened["marked messages"]
