"""The executor: frames are batched and split, foreign frames refused, internal errors contained."""

from __future__ import annotations

import asyncio
import random

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.records import keys as row_keys
from dynamokv.runtime.commits.committer import Committer
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire import previous_release
from dynamokv.wire.messages.features import FEATURE_LEVEL, NAMES_LEVEL
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.single_node import put_request
from tests.runtime.fake_executor import ME, OURS, PEER, ROUTE, TOPOLOGY, Core, FakeExecutor
from tests.waiting import until_async

KEY = row_keys.row_key(1, row_keys.name_of(b"", b"key"))


def replicate(number: int, size: int = 10) -> m.Replicate:
    return m.Replicate(number, 1, 1000, [KEY], [bytes(size)])


def test_what_goes_to_one_peer_in_one_round_is_one_frame() -> None:
    fake = FakeExecutor()
    fake.send(PEER, *[m.Replicated(number) for number in range(500)])
    fake.send(b"other", m.Replicated(1))
    assert fake.wire.messages(PEER) == [[m.Replicated(number) for number in range(500)]]
    assert fake.wire.messages(b"other") == [[m.Replicated(1)]]
    assert fake.executor.counters["frames_sent"] == 2


def test_a_frame_says_who_sent_it_and_in_which_ring() -> None:
    fake = FakeExecutor()
    fake.send(PEER, m.Replicated(1))
    assert frames.read_head(fake.wire.sent[0][1]) == (OURS, ME)


def test_frames_are_cut_at_a_size_in_order() -> None:
    fake = FakeExecutor()
    size = limits.FRAME_BYTES_TARGET // 4
    sent = [replicate(number, size) for number in range(10)]
    fake.send(PEER, *sent)
    found = fake.wire.messages(PEER)
    assert len(found) == 4
    assert [message for frame in found for message in frame] == sent
    assert all(len(frame) <= limits.FRAME_BYTES_TARGET for _, frame in fake.wire.sent)


def test_one_large_message_travels_alone() -> None:
    fake = FakeExecutor()
    large = replicate(2, 3 * limits.FRAME_BYTES_TARGET)
    fake.send(PEER, m.Replicated(1), large, m.Replicated(3))
    assert fake.wire.messages(PEER) == [[m.Replicated(1)], [large], [m.Replicated(3)]]


def test_frames_are_cut_at_a_number_of_messages() -> None:
    fake = FakeExecutor()
    fake.send(PEER, *[m.Replicated(number) for number in range(10_000)])
    found = fake.wire.messages(PEER)
    assert max(map(len, found)) <= limits.MESSAGES_PER_FRAME_MAX
    ids = [getattr(message, "id", None) for frame in found for message in frame]
    assert ids == list(range(10_000))


def test_one_write_to_many_owners_is_encoded_once() -> None:
    fake = FakeExecutor()
    message = replicate(1)
    fake.executor.perform([e.Send(peer, message) for peer in (b"a", b"b", b"c")])
    fake.executor.flush()
    sent = [frame for _, frame in fake.wire.sent]
    assert len(sent) == 3
    assert sent[0] is sent[1] is sent[2]
    fake.send(b"a", replicate(2))
    assert fake.wire.messages(b"a") == [[message], [replicate(2)]]


def test_what_cannot_be_sent_comes_back_at_once() -> None:
    fake = FakeExecutor()
    fake.wire.down.add(PEER)
    fake.send(PEER, m.Replicated(1), m.Replicated(2))
    assert fake.core.events == [
        e.Undelivered(PEER, m.Replicated(1)),
        e.Undelivered(PEER, m.Replicated(2)),
    ]


def test_what_comes_of_the_undelivered_leaves_in_the_same_round() -> None:
    fake = FakeExecutor()
    fake.wire.down.add(PEER)

    def elsewhere(event: Event) -> list[Effect]:
        assert isinstance(event, e.Undelivered)
        return [e.Send(b"other", event.message)]

    fake.core.answer = elsewhere
    fake.send(PEER, m.Replicated(1))
    assert fake.wire.messages(b"other") == [[m.Replicated(1)]]


def test_effects_reach_whom_they_are_for() -> None:
    fake = FakeExecutor()
    fake.executor.perform(
        [
            e.Reply(7, m.Replicated(1)),
            e.Connect(b"x", "127.0.0.1:3"),
            e.Connect(b"y", "127.0.0.1:4"),
            e.Disconnect(b"x"),
            e.Ready(),
            e.JoinFailed(4, "no"),
            e.Describe(PEER, 9),
            e.Requeue(e.Received(PEER, m.DigestMatch(1))),
        ]
    )
    fake.executor.flush()
    assert fake.replies == [(7, m.Replicated(1))]
    assert fake.wire.links == {b"y": "127.0.0.1:4"}
    assert (fake.ready, fake.join_failures) == (1, [(4, "no")])
    assert fake.wire.messages(PEER) == [[m.StatusReply(9, b"status")]]
    assert fake.core.events == [e.Received(PEER, m.DigestMatch(1))]


def test_reports_go_to_the_log_of_their_area(caplog: pytest.LogCaptureFixture) -> None:
    FakeExecutor().executor.perform([e.Report("ring", "ERROR", "something happened")])
    assert [(r.name, r.levelname, r.message) for r in caplog.records] == [
        ("dynamokv.ring", "ERROR", "something happened")
    ]


# --- frames that come in --------------------------------------------------------------------------


def test_every_message_of_a_frame_is_one_event() -> None:
    fake = FakeExecutor()
    fake.receive(m.Replicated(1), m.DigestMatch(2))
    assert fake.core.events == [
        e.Received(PEER, m.Replicated(1)),
        e.Received(PEER, m.DigestMatch(2)),
    ]
    assert fake.executor.counters["frames_received"] == 1


def test_a_member_that_comes_by_a_route_is_known_by_its_id() -> None:
    fake = FakeExecutor()
    fake.receive(m.Replicated(1), source=ROUTE)
    assert fake.core.events == [e.Received(PEER, m.Replicated(1))]
    assert fake.wire.routes == {PEER: ROUTE}


def test_a_client_is_known_by_its_route() -> None:
    fake = FakeExecutor()
    fake.receive(m.Replicated(1), source=ROUTE, sender=frames.NO_SENDER)
    assert fake.core.events == [e.Received(ROUTE, m.Replicated(1))]
    assert not fake.wire.routes


@pytest.mark.parametrize("name", [b"127.0.0.1:7401", b"::1:1", b"db:80", b"a.long.host.name:7401"])
def test_a_seed_is_known_by_its_address(name: bytes) -> None:
    """Of any length: what comes by a link is from the peer that the link is named after."""
    fake = FakeExecutor()
    fake.receive(m.JoinAnswer(0, 1, "no ring here yet"), source=name)
    assert fake.core.events == [e.Received(name, m.JoinAnswer(0, 1, "no ring here yet"))]
    assert not fake.wire.routes


def test_another_process_at_the_address_of_a_member_does_not_answer_for_it() -> None:
    """Members had restarted at each other's addresses, and one could have been counted twice."""
    fake = FakeExecutor()
    fake.wire.links[PEER] = "10.0.0.1:7401"
    other = b"some other member"[:16]
    fake.receive(m.Replicated(1), source=PEER, sender=other)
    assert fake.core.events == [e.PeerDown(PEER)]
    assert not fake.wire.links
    fake.core.events.clear()
    fake.core.state.peers.linked.discard(PEER)
    found = m.Identified(2, other, 1)
    fake.receive(found, source=PEER, sender=other)
    assert fake.core.events == [e.Received(PEER, found)], "the search for members goes on"


def test_a_successor_does_not_answer_for_the_lost_member_at_its_address() -> None:
    """Its store is empty, and the lost one is an owner until its partitions have moved."""
    fake = FakeExecutor()
    fake.core.state.ring.is_member = lambda peer: peer == ME
    fake.receive(m.Fetched(1, [b""]), source=PEER, sender=b"its successor...")
    assert fake.core.events == [e.PeerDown(PEER)]


def test_a_question_who_is_there_is_answered_on_its_connection() -> None:
    fake = FakeExecutor()
    fake.receive(m.Identify(1), source=ROUTE)
    assert fake.core.events == [e.Received(ROUTE, m.Identify(1))]


def poison() -> dict[str, bytes]:
    rng = random.Random(1)
    whole = frames.encode_frame(frames.head(OURS, PEER), [m.Replicated(1), m.DigestMatch(2)])
    head = whole[:26]
    return {
        "nothing": b"",
        "a head only": head,
        "another version": b"\2" + whole[1:],
        "a set reserved byte": whole[:1] + b"\1" + whole[2:],
        "cut short": whole[:-1],
        "more than one item": whole + b"\0",
        "no list": head + b"\1",
        "an unknown message": head + b"\x81\x82\x18\xff\1",
        "a field too few": head + b"\x81\x81\2",
        "a flag for a number": head + b"\x81\x82\2\xf5",
        "a tag": head + b"\x81\x82\2\xc1\1",
        "deep": head + b"\x81" * 200 + b"\1",
        "a promise of much": head + b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff",
        "too many messages": head + b"\x99\x10\x01" + b"\x82\2\1" * 4097,
        **{f"random {n}": head + rng.randbytes(n * 20) for n in range(1, 20)},
    }


@pytest.mark.parametrize("name", poison())
def test_a_malformed_frame_costs_a_counter(name: str, caplog: pytest.LogCaptureFixture) -> None:
    fake = FakeExecutor()
    fake.executor.on_frame(PEER, poison()[name])
    fake.executor.on_frame(ROUTE, poison()[name])
    assert fake.executor.counters["frames_rejected"] == 2
    assert not fake.core.events
    assert not fake.wire.routes
    assert "malformed" in caplog.text
    fake.receive(m.Replicated(1))
    assert len(fake.core.events) == 1


def test_another_ring_is_refused_and_told(caplog: pytest.LogCaptureFixture) -> None:
    """An address may be reused by a member of another ring."""
    fake = FakeExecutor()
    fake.receive(m.Replicated(1), source=ROUTE, tag=b"12345678")
    fake.executor.flush()
    assert not fake.core.events
    assert fake.executor.counters["wrong_cluster"] == 1
    assert fake.wire.messages(ROUTE) == [[m.WrongCluster("test")]]
    assert frames.read_head(fake.wire.sent[0][1]) == (frames.NO_TAG, ME)
    assert "another ring" in caplog.text


def test_another_ring_is_refused_before_anything_is_decoded() -> None:
    """An address may be reused by a member of another ring."""
    fake = FakeExecutor()
    fake.executor.on_frame(ROUTE, frames.head(b"12345678", PEER) + b"anything")
    assert fake.executor.counters["wrong_cluster"] == 1
    assert fake.executor.counters["frames_rejected"] == 0


def test_who_does_not_know_the_ring_may_only_ask_for_it() -> None:
    fake = FakeExecutor()
    fake.receive(m.TopologyRequest(1, "test"), source=ROUTE, tag=frames.NO_TAG)
    fake.receive(m.Replicated(1), source=ROUTE, tag=frames.NO_TAG)
    assert fake.core.events == [e.Received(PEER, m.TopologyRequest(1, "test"))]
    assert fake.executor.counters["frames_before_join"] == 1


def test_who_knows_no_ring_yet_listens_to_nothing_else() -> None:
    fake = FakeExecutor(Core(topology=None))
    fake.receive(m.Replicated(1), tag=b"12345678")
    fake.receive(m.JoinAnswer(1, 1, "wait"), tag=b"12345678")
    assert fake.core.events == [e.Received(PEER, m.JoinAnswer(1, 1, "wait"))]
    fake.send(PEER, m.TopologyRequest(1, "test"))
    assert frames.read_head(fake.wire.sent[0][1])[0] == frames.NO_TAG


def test_the_ring_is_known_from_the_first_frame_on() -> None:
    """A member that restarts knows its ring; what greets it at once must not be dropped."""
    core = Core(topology=None)
    fake = FakeExecutor(core)
    core.state.ring.topology = TOPOLOGY
    fake.executor.perform([])
    fake.receive(m.Announce([]))
    assert len(fake.core.events) == 1


# --- faults ---------------------------------------------------------------------------------------


def test_an_internal_error_costs_one_event(caplog: pytest.LogCaptureFixture) -> None:
    fake = FakeExecutor()

    def broken(event: Event) -> list[Effect]:
        if isinstance(event, e.Received) and event.message == m.Replicated(2):
            raise RuntimeError("a bug of ours")
        return []

    fake.core.answer = broken
    fake.receive(m.Replicated(1), m.Replicated(2), m.Replicated(3))
    assert len(fake.core.events) == 3
    assert fake.executor.counters["internal_errors"] == 1
    assert "a bug of ours" in caplog.text


def test_an_internal_error_may_end_the_process() -> None:
    """A simulator's does: after a bug, nothing that follows means anything."""

    def end(error: Exception) -> None:
        raise error

    fake = FakeExecutor(on_bug=end)

    def broken(event: Event) -> list[Effect]:
        raise RuntimeError("a bug of ours")

    fake.core.answer = broken
    with pytest.raises(RuntimeError, match="a bug of ours"):
        fake.receive(m.Replicated(1), m.Replicated(2))
    assert len(fake.core.events) == 1


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        (m.StatusRequest(0, 0, 1000), m.FailedCode.UNAVAILABLE),
        (m.Touch(0, 0, 1000, 0, 1000, b"\0key"), m.FailedCode.INDETERMINATE),
        (put_request(), m.FailedCode.INDETERMINATE),
        (increment(1), m.FailedCode.INDETERMINATE),
    ],
)
def test_an_internal_error_answers_its_request(request_, code, caplog) -> None:
    """The caller would wait for ever: the request may be in no table, and have no timer."""
    fake = FakeExecutor()

    def broken(event: Event) -> list[Effect]:
        raise IndexError("a bug of ours")

    fake.core.answer = broken
    fake.executor.request(5, request_)
    ((ticket, reply),) = fake.replies
    assert ticket == 5
    assert isinstance(reply, m.Failed)
    assert reply.code == code
    assert "IndexError" in caplog.text


@pytest.mark.asyncio
async def test_a_write_releases_its_messages_and_events_in_order() -> None:
    committer = Committer(MemoryEngine(), Durability.FSYNC, asyncio.get_running_loop())
    try:
        fake = FakeExecutor(committer=committer)
        committer.release, committer.on_job_done = fake.executor.release, lambda: None
        for number in range(5):
            after = e.Send(PEER, m.Replicated(number)) if number % 2 else e.Written(number)
            fake.executor.perform([e.Write([(KEY, b"v%d" % number)], after)])
        fake.executor.flush()
        assert not fake.wire.sent
        assert not fake.core.events
        await until_async(lambda: committer.idle, "the write")
        fake.executor.flush()
        assert fake.core.events == [e.Written(0), e.Written(2), e.Written(4)]
        assert fake.wire.messages(PEER) == [[m.Replicated(1), m.Replicated(3)]]
    finally:
        committer.close()


def test_a_frame_with_requests_says_when_it_left_and_others_do_not() -> None:
    fake = FakeExecutor()
    fake.send(PEER, m.Replicated(1))
    fake.send(PEER, m.Replicated(2), replicate(3))
    bare, (stamp, *rest) = fake.wire.messages(PEER, stamps=True)
    assert bare == [m.Replicated(1)]
    assert type(stamp) is m.Stamp
    assert rest == [m.Replicated(2), replicate(3)]


def test_a_stamp_is_for_the_transit_of_its_sender_and_no_event() -> None:
    fake = FakeExecutor()
    queue_delay = fake.core.state.load.queue_delay
    fake.receive(m.Stamp(7, 10_000), replicate(1))
    fake.receive(m.Stamp(7, 9_000), replicate(2))
    assert queue_delay.is_over(PEER, 900)
    assert not queue_delay.is_over(PEER, 2_000)
    assert fake.received() == [e.Received(PEER, replicate(1)), e.Received(PEER, replicate(2))]


def test_a_stamp_does_not_make_a_frame_too_long() -> None:
    fake = FakeExecutor()
    fake.send(PEER, *[m.Fetch(number, 1, 1000, [], []) for number in range(5000)])
    lengths = [len(frame) for frame in fake.wire.messages(PEER, stamps=True)]
    assert max(lengths) == limits.MESSAGES_PER_FRAME_MAX
    assert sum(lengths) == 5002


@pytest.mark.asyncio
async def test_a_reply_that_ends_the_round_does_not_part_rows_from_their_write() -> None:
    """The rows would be in one batch, and the write would report the outcome of the next."""
    committer = Committer(MemoryEngine(), Durability.OS, asyncio.get_running_loop())
    try:
        fake = FakeExecutor(committer=committer)
        committer.release, committer.on_job_done = fake.executor.release, lambda: None
        fake.on_reply = lambda *_: fake.executor.flush()
        write = e.Write(committer.stage([(KEY, b"value")]), e.Written(7))
        fake.executor.perform([e.Reply(1, m.Replicated(1)), write])
        assert fake.core.events == [e.Written(7)]
    finally:
        committer.close()


ANSWER = m.JoinAnswer(0, m.JoinReason.NO_RING, "no ring here yet")


@pytest.mark.parametrize("seed", [b"a:1", b"::1:1", b"127.0.0.1:7401", b"192.168.100.100:7401"])
def test_an_answer_comes_from_the_seed_that_sent_it(seed: bytes) -> None:
    fake = FakeExecutor(Core(topology=None))
    fake.receive(ANSWER, source=seed)
    assert fake.core.events == [e.Received(seed, ANSWER)]


# --- peers of two releases ------------------------------------------------------------------------

BUSY = m.Failed.because(1, m.FailedCode.OVERLOADED, "any words", m.Cause.HELD)


def gets_present_forms(fake, peer):
    fake.send(peer, BUSY)
    [arrived] = fake.wire.messages(peer)[-1]
    assert arrived.cause is m.Cause.HELD
    return arrived == BUSY


def test_each_replica_of_a_write_gets_the_form_of_its_own_release():
    fake, write = FakeExecutor(), replicate(1)._replace(purpose=m.REPAIR)
    fake.core.state.features.levels.update({PEER: FEATURE_LEVEL, b"old": previous_release.LEVEL})
    fake.executor.perform([e.Send(peer, write) for peer in (PEER, b"old", b"unknown")])
    fake.executor.flush()
    assert fake.wire.messages(PEER) == [[write]]
    for peer in (b"old", b"unknown"):
        assert fake.wire.messages(peer) == [[write._replace(budget_ms=56_332)]]


@pytest.mark.parametrize("message", [m.Features(FEATURE_LEVEL), m.TopologyRequest(NAMES_LEVEL, "")])
def test_a_client_gets_the_present_forms_once_it_has_named_its_level(message):
    fake = FakeExecutor()
    assert not gets_present_forms(fake, ROUTE)
    fake.receive(message, source=ROUTE, sender=frames.NO_SENDER)
    assert gets_present_forms(fake, ROUTE)


@pytest.mark.parametrize(("level", "greetings"), [(previous_release.LEVEL, 0), (FEATURE_LEVEL, 1)])
def test_a_client_greets_a_member_that_takes_it_once_for_a_connection(level, greetings):
    core = Core()
    core.state.node_id = b""
    fake = FakeExecutor(core)
    for awaited in ({PEER}, set()):
        core.state.features.awaited = awaited
        fake.receive(m.Features(level))
        fake.executor.flush()
    assert fake.wire.messages(PEER) == [[m.Features(FEATURE_LEVEL)]] * greetings
