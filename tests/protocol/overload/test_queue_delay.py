"""What was on its way for longer than its budget is refused unread, and a node that does not keep
up refuses to coordinate; by differences of clocks alone."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.pending import LIGHT_LOAD_REQUESTS
from dynamokv.protocol.overload.queue_delay import WINDOW_SECONDS, QueueDelay
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, RefusedReason
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NOW,
    SingleNode,
    get_request,
    of,
    only,
    put_request,
    record,
)

PEER = b"peer"
MINE = record((ELSE, NOW - 9, b"mine"))


class Way:
    """Frames of one peer, whose clock shows something else, on their way for so many ms."""

    def __init__(self, queue_delay: QueueDelay, peer: bytes = PEER) -> None:
        self.queue_delay = queue_delay
        self.peer = peer
        self.life = 1
        self.offset_ms = 77_000

    def arrive(self, now: float, way_ms: float) -> None:
        sent_ms = round(now * 1000 - way_ms + self.offset_ms)
        self.queue_delay.stamped(self.peer, self.life, sent_ms, now)

    def age(self) -> int:
        """The largest budget that is over."""
        ages = [ms for ms in range(20_000) if self.queue_delay.is_over(self.peer, ms)]
        return len(ages)


def test_the_first_frame_of_a_stranger_is_not_late() -> None:
    queue_delay = QueueDelay()
    assert not queue_delay.is_over(PEER, 0)
    way = Way(queue_delay)
    way.arrive(100.0, 9000)
    assert way.age() == 0, "how would one know?"


def test_later_than_the_quickest_is_late() -> None:
    way = Way(QueueDelay())
    for at, way_ms in ((100.0, 3), (100.1, 1), (100.2, 2)):
        way.arrive(at, way_ms)
    way.arrive(101.0, 701)
    assert way.age() == 700
    way.arrive(101.1, 2)
    assert way.age() in (0, 1)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_clock_that_runs_at_another_rate_is_followed() -> None:
    way = Way(QueueDelay())
    for tenth in range(10 * 3600):
        way.offset_ms = 77_000 - round(tenth / 10 * 0.2)
        way.arrive(100.0 + tenth / 10, 1)
        if tenth % 997 == 0:
            assert way.age() <= 8
    way.arrive(100.0 + 3600, 2000)
    assert 1990 <= way.age() <= 2010


def test_a_clock_that_was_set_anew_is_known_after_two_windows() -> None:
    way = Way(QueueDelay())
    way.arrive(100.0, 1)
    way.offset_ms -= 5000
    way.arrive(101.0, 1)
    assert way.age() == 5000
    for second in range(int(2 * WINDOW_SECONDS) + 2):
        way.arrive(102.0 + second, 1)
    assert way.age() == 0


def test_who_is_late_by_the_same_each_time_had_a_clock_that_stood_still() -> None:
    way = Way(QueueDelay())
    way.arrive(100.0, 1)
    way.offset_ms -= 5000
    for tenth in range(11):
        way.arrive(101.0 + tenth / 10, 1 + tenth % 5)
    assert way.age() <= 10


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_queue_is_late_by_something_else_each_time() -> None:
    way = Way(QueueDelay())
    way.arrive(100.0, 1)
    for tenth in range(100):
        way.arrive(101.0 + tenth / 10, 500 + 12 * (tenth % 2))
        assert way.age() >= 490


def test_a_link_that_ends_is_learned_anew() -> None:
    lone = SingleNode()
    late(lone, lone.peers[0], 900)
    queue_delay = lone.state.load.queue_delay
    assert queue_delay.is_over(lone.peers[0], 500)
    lone.step(e.PeerDown(lone.peers[0]))
    assert not queue_delay.is_over(lone.peers[0], 500)


def test_another_life_has_another_clock() -> None:
    way = Way(QueueDelay())
    way.arrive(100.0, 1)
    way.life, way.offset_ms = 2, -90_000
    way.arrive(101.0, 1)
    assert way.age() == 0


def test_only_so_many_senders_are_remembered() -> None:
    queue_delay = QueueDelay()
    ways = [Way(queue_delay, b"%d" % number) for number in range(limits.TRANSIT_PEERS_MAX + 1)]
    for way in ways:
        way.arrive(100.0, 1)
    for way in (ways[0], ways[-1]):
        way.arrive(101.0, 500)
    assert not queue_delay.is_over(ways[0].peer, 10)
    assert queue_delay.is_over(ways[-1].peer, 10)


# --- what a node does -----------------------------------------------------------------------------


def late(lone: SingleNode, peer: bytes, way_ms: float) -> None:
    """The frame of this peer that is being read was on its way for so long."""
    queue_delay, now = lone.state.load.queue_delay, lone.state.clock.monotonic()
    way = Way(queue_delay, peer)
    way.arrive(now, 1)
    way.arrive(now, 1 + way_ms)


@pytest.mark.parametrize("way_ms", [900, 1100])
def test_no_work_is_done_for_what_is_over(way_ms: int) -> None:
    lone = SingleNode()
    lone.hold(MINE)
    peer = lone.peers[0]
    late(lone, peer, way_ms)
    late(lone, CLIENT, way_ms)
    over = way_ms > 1000
    requests: list[tuple[bytes, m.Message]] = [
        (peer, m.Replicate(1, 1, 1000, [lone.row], [MINE])),
        (peer, m.Fetch(2, 1, 1000, [lone.row], [])),
        (CLIENT, put_request(id=3, budget_ms=1000)),
        (CLIENT, get_request(id=4, budget_ms=1000)),
    ]
    for at, (asker, request) in enumerate(requests, 1):
        effects = lone.receive(asker, request)
        if over:
            (effect,) = effects
            assert type(effect) is e.Send
            assert (effect.peer, type(effect.message)) == (asker, m.Refused)
            assert only(m.Refused, effects)[:2] == (at, RefusedReason.EXPIRED)
        else:
            assert effects
            assert all(type(one.message) is not m.Refused for one in of(e.Send, effects))
    assert lone.state.load.counters()["expired"] == 4 * over
    assert (not lone.node.pending.operations) is over


def test_what_has_no_deadline_is_never_over() -> None:
    lone = SingleNode()
    late(lone, lone.peers[0], 99_000)
    assert of(
        e.Write, lone.receive(lone.peers[0], m.Replicate(0, 1, 0, [lone.row], [MINE], m.REPAIR))
    )


def test_a_node_that_does_not_keep_up_refuses_to_coordinate_for_others() -> None:
    lone = SingleNode()
    lone.hold(MINE)
    way = Way(lone.state.load.queue_delay, CLIENT)

    def told(id: int, way_ms: float) -> bool:
        way.arrive(lone.state.clock.monotonic(), way_ms)
        effects = lone.receive(CLIENT, get_request(id=id, budget_ms=60_000))
        answers = [one.message for one in of(e.Send, effects) if type(one.message) is m.Failed]
        assert all(answer.code == FailedCode.OVERLOADED for answer in answers)
        return bool(answers)

    late_ms = limits.QUEUE_SECONDS * 1000 + 10
    assert not any(told(100 + number, 1) for number in range(LIGHT_LOAD_REQUESTS))
    assert not told(2, late_ms), "it may be a burst"
    lone.wait(limits.QUEUE_INTERVAL_SECONDS * 1.1)
    assert told(3, late_ms)
    assert lone.state.counters["overloaded_queue"] == 1
    lone.get(ticket=9)
    assert 9 in lone.node.pending.by_ticket, "its own application did not wait in that queue"
    assert only(m.Fetched, lone.receive(lone.peers[0], m.Fetch(4, 1, 1000, [lone.row], [])))
    assert not told(5, late_ms - 20), "one that was quick is enough"
    assert not told(6, late_ms)


@pytest.mark.parametrize("restart_seconds", [0.0, 10.0], ids=["stable", "changing"])
def test_a_node_that_is_behind_takes_a_light_load(restart_seconds: float) -> None:
    """On busy hosts, and during a scale-in, a site with three users got ``Overloaded``."""
    lone = SingleNode(restart_seconds=restart_seconds)
    way = Way(lone.state.load.queue_delay, CLIENT)
    for way_ms in (1, 500, 600):
        lone.wait(limits.QUEUE_INTERVAL_SECONDS * 1.1)
        way.arrive(lone.state.clock.monotonic(), way_ms)
    for id in range(1, LIGHT_LOAD_REQUESTS + 3):
        lone.receive(CLIENT, get_request(id=id, budget_ms=60_000))
    assert lone.state.load.admission.requests == LIGHT_LOAD_REQUESTS
    assert lone.state.counters["overloaded_queue"] == 2


def test_a_way_that_is_slow_is_no_sign_of_too_much_work() -> None:
    """On a slow link every frame is late, and clients were told that the member was overloaded."""
    queue_delay = QueueDelay()
    way, waiting = Way(queue_delay), [False]
    queue_delay.more_waits = lambda: waiting[0]
    way.arrive(100.0, 1)
    for tenth in range(1, 50):
        way.arrive(100 + tenth / 10, 300 + 50 * (tenth % 5))
        assert not queue_delay.is_behind(100 + tenth / 10)
    waiting[0] = True
    way.arrive(105.0, 300)
    way.arrive(105.2, 400)
    assert queue_delay.is_behind(105.2)


# --- A sender whose clock stood still is served again within two seconds. After a suspend or a
# short pause of a client's machine, all its requests were refused as expired or overloaded for half
# a minute. A new sender was refused too, an hour after another one had been late.


def test_a_new_sender_is_not_behind_because_of_an_old_delay() -> None:
    queue_delay = QueueDelay()
    old, new = Way(queue_delay), Way(queue_delay, b"other")
    old.arrive(100.0, 1)
    old.arrive(101.0, 500)
    new.arrive(3700.0, 1)
    assert not queue_delay.is_behind(3700.0)


def test_a_sender_is_served_within_two_seconds_after_a_suspend() -> None:
    queue_delay = QueueDelay()
    way = Way(queue_delay)
    for second in range(20):
        way.arrive(100.0 + second, 1)
    way.offset_ms -= 60_000
    refused = []
    for second in range(60):
        way.arrive(180.0 + second, 1)
        if queue_delay.is_over(b"peer", 5000):
            refused.append(second)
    assert refused in ([0], [0, 1])


def test_a_pause_of_the_only_client_is_not_a_queue() -> None:
    queue_delay = QueueDelay()
    way = Way(queue_delay)
    for tenth in range(200):
        way.arrive(100.0 + tenth / 10, 1)
    way.offset_ms -= 150
    refused = 0
    for tenth in range(600):
        way.arrive(120.15 + tenth / 10, 1)
        refused += queue_delay.is_behind(120.15 + tenth / 10)
    assert refused < 20


def test_the_life_of_a_sender_is_known_from_its_last_frame():
    queue_delay = QueueDelay()
    queue_delay.stamped(b"route", 7, 0, 0.0)
    assert (queue_delay.run_of(b"route"), queue_delay.run_of(b"other")) == (7, None)


def test_senders_that_have_long_been_silent_are_forgotten() -> None:
    """A member kept 4,096 clients that had ended, and told them all when it closed."""
    queue_delay = QueueDelay()
    gone, busy, new = (Way(queue_delay, peer) for peer in (b"gone", b"busy", b"new"))
    gone.arrive(0.0, 1)
    busy.arrive(0.0, 1)
    busy.arrive(limits.SILENT_PEER_SECONDS, 1)
    new.arrive(1.5 * limits.SILENT_PEER_SECONDS, 1)
    assert queue_delay.senders == [b"busy", b"new"]


def test_the_drift_of_a_long_silence_is_no_queue() -> None:
    way, day = Way(QueueDelay()), 86_400.0
    way.arrive(0.0, 1.0)
    way.offset_ms -= day * 0.2  # 200 ppm
    way.arrive(day, 1.0)
    assert not way.queue_delay.is_over(PEER, 10)
    way.arrive(day + 1, 501.0)
    assert way.queue_delay.is_over(PEER, 400)
