"""What is excused when a member loses writes, and what is not."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.marks import Marked
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import replay
from tests.simulation.campaign.unnoticed import UnnoticedCopies
from tests.simulation.histories import NODES, A, Story, token_of_read


@pytest.mark.parametrize(
    ("name", "later_ns", "broken"),
    [("n1", 1, []), ("n1", -1, [Rule.ACKNOWLEDGED]), ("n0", 1, [Rule.ACKNOWLEDGED])],
)
def test_only_a_member_that_was_damaged_after_a_write_may_lack_it(name, later_ns, broken):
    story = Story()
    one = story.put(A, 1, b"one")
    story.history.forgot_ns[name] = story.history.now_ns() + later_ns
    story.told(b"one", token_of_read(one), copies=(one, None))
    assert story.broken == broken


def read_of_an_older_copy(*, is_restored=True, seconds=0.5, event=None, replicas=NODES[:1], late=0):
    """A member has started from an older copy of its disk. After ``seconds``, it serves a read that
    misses a write at ALL. Returns the rules that the checkers find broken."""
    story = Story()
    old = story.put(A, 1, b"old")
    story.told(b"new", token_of_read(story.put(A, 2, b"new", old)), Consistency.ALL, NODES)
    copies = UnnoticedCopies(story.history)
    process = Mock(state=SimpleNamespace(node_id=NODES[0], peers=Mock(unheard={NODES[2]})))
    process.clock.monotonic.side_effect = [10.0, 10.0 + seconds]
    if is_restored:
        copies.restored.add(process.machine)
    copies.watch(process, event, [])
    copies.watch(process, None, [e.Reply(1, m.GetDone(1, 1, 1, NODES[:1], [old], []))])
    next_ns = story.history.now_ns() + late
    story.history.now_ns = lambda: next_ns
    story.read(old, Consistency.ONE if len(replicas) == 1 else Consistency.QUORUM, replicas)
    return story.broken


def test_an_older_copy_that_nobody_answers_may_serve_a_read_at_one():
    assert read_of_an_older_copy() == []


@pytest.mark.parametrize(
    "otherwise",
    [
        {"is_restored": False},
        {"seconds": 0.4},
        {"event": e.Received(NODES[1], Marked(1, 7, 1))},
        {"replicas": NODES[1:2]},
        {"replicas": NODES[:2]},
        {"late": 1},
    ],
    ids=["no copy", "too soon", "after an answer", "another member", "a quorum", "a later read"],
)
def test_no_other_read_may_miss_what_all_acknowledged(otherwise):
    assert Rule.QUORUM in read_of_an_older_copy(**otherwise)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [13, 14])
def test_an_older_copy_meets_only_a_member_that_shares_no_partition(seed):
    replay(
        Plan(
            seed=seed,
            members=6,
            n=2,
            clients=2,
            hot_keys=3,
            cold_keys=0,
            seconds=4.0,
            operations_per_second=80.0,
            aftermath=False,
            families=(("older copy", 3.0),),
        )
    )
