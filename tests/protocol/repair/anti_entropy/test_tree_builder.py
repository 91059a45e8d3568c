"""When trees are built, and what comes of one that was wrong."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

import pytest

from dynamokv import limits
from dynamokv.errors import CorruptionError
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.anti_entropy.tree_builder import PASS_MS, POLL_SECONDS, TreeBuilder
from dynamokv.protocol.replica.partition_tree import PartitionTree
from dynamokv.records.bucket_counts import BucketCounts
from dynamokv.records.keys import name_of, row_key
from tests.protocol.single_node import ELSE, NOW, SingleNode, of, record
from tests.simulation.campaign.trees import rebuilt

MUCH = 1 << 40
KEPT = record((ELSE, NOW - 9, b"v"))


def rows(lone: SingleNode, partition: int, count: int) -> None:
    for number in range(count):
        lone.store.rows[row_key(partition, name_of(b"", b"k%d" % number))] = KEPT


def until_built(lone: SingleNode) -> int:
    """Steps until all trees are known."""
    steps = 0
    while lone.state.trees.unknown:
        lone.after(limits.TREE_STEP_SECONDS)
        steps += 1
        assert steps < 1000
    return steps


def owed(lone: SingleNode, size_bytes: int) -> None:
    """Background work has so much to pay off first."""
    lone.state.load.background_rate.spend(lone.state.clock.monotonic(), size_bytes)


def all_right(lone: SingleNode) -> bool:
    trees = lone.state.trees
    return all(
        tree == rebuilt(lone.store.disk, trees.seed, partition)
        for partition, tree in trees.by_partition.items()
    )


def anew(lone: SingleNode) -> None:
    for partition in range(8):
        lone.state.trees.forget(partition)


def test_a_new_member_has_all_its_trees_at_once() -> None:
    lone = SingleNode()
    assert not lone.state.trees.unknown
    assert len(lone.state.trees.by_partition) == 8
    assert lone.state.counters["trees_built"] == 8


def test_large_partitions_take_several_steps_in_which_others_write() -> None:
    lone = SingleNode()
    rows(lone, 3, 3 * limits.TREE_STEP_ROWS)
    anew(lone)
    lone.put()
    assert until_built(lone) >= 3
    lone.durable()
    assert all_right(lone)
    assert lone.state.trees.rows(3) >= 3 * limits.TREE_STEP_ROWS


def test_a_tree_that_was_saved_without_the_counts_of_its_buckets_gets_them_soon() -> None:
    lone = SingleNode()
    trees = lone.state.trees
    trees.restore(3, PartitionTree(Tree(trees.seed), buckets=BucketCounts(is_partial=True)))
    lone.after(POLL_SECONDS)
    lone.after(limits.TREE_STEP_SECONDS)
    assert not trees.by_partition[3].lacks_buckets
    assert not lone.state.counters["tree_mismatches"]


def test_a_tick_is_due_while_there_is_something_to_build() -> None:
    lone = SingleNode()
    rows(lone, 3, 3 * limits.TREE_STEP_ROWS)
    anew(lone)
    lone.after(limits.TREE_STEP_SECONDS)
    now = lone.state.clock.monotonic()
    assert lone.node.next_deadline() <= now + limits.TREE_STEP_SECONDS
    lone.step(e.Tick())
    assert lone.state.trees.unknown, "one step in its time"


def test_a_build_waits_for_its_snapshot() -> None:
    lone = SingleNode()
    anew(lone)
    lone.put()
    lone.store.begin()
    lone.after(limits.TREE_STEP_SECONDS)
    assert lone.state.trees.build is not None
    lone.after(limits.TREE_STEP_SECONDS)
    assert len(lone.state.trees.unknown) == 8
    lone.durable()
    until_built(lone)
    assert all_right(lone)


def test_nothing_is_built_while_other_work_goes_first() -> None:
    lone = SingleNode()
    anew(lone)
    owed(lone, MUCH)
    lone.after(5.0)
    assert len(lone.state.trees.unknown) == 8
    owed(lone, -MUCH)
    lone.after(5.0)
    assert not lone.state.trees.unknown


@pytest.mark.slow
def test_a_partition_that_cannot_be_read_is_tried_again_and_holds_up_no_other() -> None:
    lone = SingleNode(tree_check_interval=10.0)
    lone.state.peers.greeted_by.update(lone.peers)
    anew(lone)
    readable = lone.store.scan_visible

    def scan(start: bytes, end: bytes) -> object:
        if start[1] == 2:
            raise CorruptionError("block 7 is damaged")
        return readable(start, end)

    lone.store.scan_visible = scan  # type: ignore[method-assign, assignment]
    effects = [lone.after(limits.TREE_RETRY_SECONDS) for _ in range(60)]
    assert list(lone.state.trees.unknown) == [2]
    reports = of(e.Report, [each for step in effects for each in step])
    (said,) = [report.text for report in reports if report.area == "trees"]
    assert "cannot be read" in said, "once"
    # After 1, 2, 4 and then every 8 seconds; the others are compared with the store meanwhile.
    assert 8 <= lone.state.counters["trees_unreadable"] <= 11
    assert lone.state.counters["trees_built"] >= 7 + 5
    lone.store.scan_visible = readable  # type: ignore[method-assign]
    lone.after(limits.TREE_RETRY_SECONDS_MAX)
    assert not lone.state.trees.unknown


def test_a_member_without_a_share_builds_nothing() -> None:
    lone = SingleNode(5, n=1)
    assert len(lone.state.trees.by_partition) < 8
    lone.state.trees.adopt(lone.topology, [])
    assert lone.node.builder.due > 1e9


# --- the slow round -------------------------------------------------------------------------------


def test_every_tree_is_compared_with_the_store_in_turn() -> None:
    lone = SingleNode(tree_check_interval=10.0)
    built = lone.state.counters["trees_built"]
    for turn in range(8):
        assert lone.state.trees.checked_at is None
        lone.after(10.0)
        assert lone.state.counters["trees_built"] == built + turn + 1
    assert lone.state.trees.checked_at == lone.state.clock.monotonic()
    lone.after(10.0)
    assert lone.state.counters["trees_built"] == built + 9
    assert lone.state.counters["tree_mismatches"] == 0


def test_a_tree_that_was_wrong_is_counted_said_and_mended() -> None:
    lone = SingleNode(tree_check_interval=10.0)
    lone.state.peers.greeted_by.update(lone.peers)
    rows(lone, 0, 1)  # which no write has told
    effects = lone.after(10.0)
    [report] = [it for it in of(e.Report, effects) if it.area == "trees"]
    assert report.level == "ERROR"
    assert "partition 0" in report.text
    assert lone.state.counters["tree_mismatches"] == 1
    assert all_right(lone)


def test_a_check_waits_for_other_work_and_is_not_forgotten() -> None:
    lone = SingleNode(tree_check_interval=10.0)
    built = lone.state.counters["trees_built"]
    owed(lone, MUCH)
    lone.after(10.0)
    assert lone.node.next_deadline() > lone.state.clock.monotonic()
    owed(lone, -MUCH)
    lone.after(limits.TREE_STEP_SECONDS)
    assert lone.state.counters["trees_built"] == built + 1


def test_a_tree_that_promises_what_cannot_be_read_is_none() -> None:
    lone = SingleNode(tree_check_interval=10.0)

    def scan(start: bytes, end: bytes) -> object:
        raise CorruptionError("block 7 is damaged")

    lone.store.scan_visible = scan  # type: ignore[method-assign, assignment]
    lone.after(10.0)
    assert lone.state.trees.root(0) is None
    assert list(lone.state.trees.unknown) == [0]


def scrubbed(lone: SingleNode, *, restart_every: int, jump_ms: int = 0) -> list[int]:
    """The partitions that are read in the time of two passes. A restart takes five minutes."""
    state, now, found = lone.state, lone.state.clock.monotonic(), list[int]()
    begin, wall_ms = state.trees.begin, 2000 * PASS_MS + 3_600_000
    state.clock = SimpleNamespace(monotonic=lambda: now, wall_ms=lambda: wall_ms)
    state.trees.begin = lambda partition: found.append(partition) or begin(partition)
    builder = TreeBuilder(state)
    wall_ms += jump_ms
    for seconds in range(300, 2 * PASS_MS // 1000, 300):
        now, wall_ms = now + 300, wall_ms + 300_000
        if seconds % restart_every == 0:
            builder = TreeBuilder(state)
        builder.tick(now)
    return found


@pytest.mark.parametrize("restart_every", [86_400, MUCH])
@pytest.mark.parametrize("n", [1, 3])
def test_by_default_each_partition_is_scrubbed_once_a_week(restart_every: int, n: int) -> None:
    """An idle member read its store 40 times a week, and more often the less it owned."""
    lone = SingleNode(3, n=n)
    assert 6 < PASS_MS / 86_400_000 <= 7
    found = scrubbed(lone, restart_every=restart_every)
    expected = Counter(2 * [*lone.state.trees.by_partition])
    assert Counter(found) >= expected > Counter()
    # One of the restarts comes just after a slot, which is then repeated.
    assert len(found) <= expected.total() + (restart_every < MUCH)


@pytest.mark.parametrize(("weeks", "passes"), [(-50, 2), (50, 3)])
def test_a_jump_of_the_clock_costs_at_most_one_pass(weeks: int, passes: int) -> None:
    assert len(scrubbed(SingleNode(), restart_every=MUCH, jump_ms=weeks * PASS_MS)) == 8 * passes
