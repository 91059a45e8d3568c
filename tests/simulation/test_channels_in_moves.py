"""A member joins and leaves. It publishes while it alone has yet to learn that it has left."""

from random import Random

import pytest

from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.protocol.extensions.polls.channels.publisher import owners_in_order
from dynamokv.testing import Ring
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.schedule import MILLISECOND
from tests.support.handles import scope_of, session_of

CHANNELS = [f"channel {number}" for number in range(12)]
LATE_NS = 50 * MILLISECOND


class Publishers:
    """When the subscriber's member gives up the late one as an owner of a channel, it publishes
    there itself, which takes the mark of that change. The late member then publishes its last."""

    def __init__(self, ring, serving, late):
        self.channels = []
        self._ring, self._serving, self._late = ring, serving, late
        self._owned = set()
        ring.cluster.watchers.append(self._on_step)

    def _on_step(self, process, *_):
        if process is not session_of(self._serving).process:
            return
        late = session_of(self._late).process.state.node_id
        names = {it: scope_of(self._late).name(it) for it in CHANNELS}
        owned = {it for it in CHANNELS if late in owners_in_order(process.state.ring, names[it])}
        for channel in sorted(self._owned - owned - set(self.channels)):
            self.channels.append(channel)
            self._publish(self._serving, channel, "mark", 0.001)
            self._publish(self._late, channel, "last", 0.02)
        self._owned = owned

    def _publish(self, node, channel, value, seconds):
        scheduler = session_of(node).scheduler()
        task = Task(scheduler, calls.publish(scope_of(node), channel, value, None))
        scheduler.call_later(seconds, task.start)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(3, 7))
def test_an_owner_that_learns_late_of_its_move_loses_no_message_without_a_mark(seed):
    """It fanned its own message out to nobody, and no later one had ``missed`` set."""
    with Ring(3, partitions=8, seed=seed) as ring:
        ring.add()
        late, serving = sorted(ring, key=lambda node: node.node_id)[:2]
        for other in ring:
            ring.cluster.network.latencies[other.address, late.address] = Delay(
                Random(0), LATE_NS, LATE_NS
            )
        subscribed = {channel: serving.subscribe(channel) for channel in CHANNELS}
        publishers = Publishers(ring, serving, late)
        late.leave()
        ring.advance(6)
        assert publishers.channels
        for channel in publishers.channels:
            serving.publish(channel, "end")
            got = list(iter(lambda it=subscribed[channel]: it.get(timeout=0.1), None))
            assert "last" in [it.value for it in got] or got[-1].missed, got
