"""Under load, a round of the loop sends each peer one frame, unless the application is busy."""

import asyncio

import pytest

from benchmarks.micro import samples
from dynamokv.protocol.base.effects import Send
from dynamokv.runtime.calls.batcher import LOAD_CALLS
from dynamokv.runtime.process.loop import HOLD_SECONDS, LONG_HOLDS_SHARE
from dynamokv.wire import messages as m
from tests.cost.member import Loop, Member
from tests.support.handles import runtime_of


@pytest.fixture
def runtime():
    loop = Loop()
    found = runtime_of(Member(loop))
    found.executor.tick_at = lambda _: None  # A tick would send frames of its own.
    yield found
    loop.close()


def with_calls(runtime, count):
    for _ in range(count):
        runtime.calls.expect(runtime.loop.create_future())


def frames_of_a_round(runtime, seconds=0.0):
    """A socket and the disk each cause an answer, and then the application runs for ``seconds``.
    Returns the frames that have left before it, and after it."""
    executor, end = runtime.executor, runtime.loop.time() + seconds
    executor.frames_sent = 0
    for on_end in runtime.on_drained, runtime.committer.on_job_done:
        executor.perform([Send(samples.NODES[1], m.Replicated(1))])
        on_end()
    early, runtime.loop.time = executor.frames_sent, lambda: end
    runtime.loop.run_until_complete(asyncio.sleep(0))
    return early, executor.frames_sent - early


@pytest.mark.parametrize(("calls", "frames"), [(LOAD_CALLS - 1, (2, 0)), (LOAD_CALLS, (0, 1))])
def test_answers_wait_for_the_end_of_the_round_only_under_load(runtime, calls, frames):
    with_calls(runtime, calls)
    assert [frames_of_a_round(runtime, HOLD_SECONDS / 2) for _ in range(3)] == [frames] * 3


def test_a_busy_application_delays_its_peers_for_a_bounded_share_of_the_time(runtime):
    with_calls(runtime, LOAD_CALLS)
    held = sum(frames_of_a_round(runtime, 2 * HOLD_SECONDS)[1] for _ in range(200))
    assert 1 < held <= 200 * LONG_HOLDS_SHARE


def test_the_trees_follow_a_write_whose_answer_is_held(runtime):
    with_calls(runtime, LOAD_CALLS)
    key, trees = runtime.state.ring.locate(samples.NAME)[0], runtime.state.trees
    trees.begin_empty(partition := int.from_bytes(key[:2]))
    runtime.committer._applied = trees.about_to_change([(key, samples.PLAIN)], lambda _: None)
    runtime.committer.on_job_done()
    assert trees.rows(partition) == 1
