"""The runner gives a task its turns and pages, and no row outlives the step that read it."""

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.replica.background_task import BackgroundTask
from tests.protocol.single_node import SingleNode


class Hoarder(BackgroundTask):
    """Tries to keep what it has read."""

    name, error, page = "hoarder", None, None

    def source(self):
        if self.error:
            raise self.error
        return [(b"a", b"1"), (b"b", b"2")]

    def step(self, now):
        if self.has_turn(now) and (page := self.scan(3, self.source, 1)):
            assert page.rows == [(b"a", b"1")]
            self.page, self.rows, self.lazy = page, page.rows, (row for row in page.rows)
        return []


@pytest.fixture
def task():
    task = Hoarder(SingleNode().state)
    task.wake()
    return task


def counts(task):
    return {name: count for name, count in task.state.task_status[task.name].items() if count}


def test_only_the_cursor_of_a_page_outlives_its_step(task):
    task.tick(task.due)
    assert task.page.following == b"a\0"
    assert not hasattr(task.page, "rows")
    assert [*task.rows, *task.lazy] == []


def test_a_step_cannot_be_a_generator(task):
    task.step = lambda now: (yield)
    with pytest.raises(TypeError, match="generator"):
        task.tick(task.due)


@pytest.mark.parametrize(
    ("error", "kind"), [(WouldBlock(None), "cold"), (CorruptionError("block 7"), "damaged")]
)
def test_a_task_goes_on_after_a_failed_read(task, error, kind):
    task.error, now = error, task.due
    task.tick(now)
    assert (3 in task.state.trees.unreadable) is (kind == "damaged")
    task.error = None
    task.tick(now)
    assert counts(task) == {kind: 1}
    task.tick(now + task.step_seconds)
    assert counts(task) == {kind: 1, "rows": 1}


def test_a_task_without_a_turn_waits_for_the_background_rate(task):
    now, rate = task.due, task.state.load.background_rate
    rate.spend(now, 1 << 40)
    task.tick(now)
    assert (counts(task), task.due) == ({"throttled": 1}, now + rate.pause(now))


def test_the_backoff_of_a_partition_doubles_up_to_its_limit(task):
    now = task.due
    pauses = {task.back_off(3): round(task.retry_at(3) - now) for _ in range(1100)}
    assert [pauses[failures] for failures in (1, 2, 3, 4, 1100)] == [1, 2, 4, 8, 8]
    assert task.retry_at(4) <= now
