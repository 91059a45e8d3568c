"""A member that closes finishes what it coordinates, and sends clients to other members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.protocol.coordinator.request_drain import QUIET_POLLS
from dynamokv.records.keys import atomic_name
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import AtomicRequest
from tests.protocol.extensions.paxos.requests import read
from tests.protocol.single_node import (
    CLIENT,
    SingleNode,
    get_request,
    no_reply,
    only,
    put_request,
    sent,
)


def looks(lone: SingleNode, count: int = QUIET_POLLS) -> list[bool]:
    """What so many looks say."""
    return [lone.node.request_drain.poll_done() for _ in range(count)]


@pytest.mark.parametrize("fast_path", [True, False])
def test_the_last_write_of_a_client_is_answered(fast_path: bool) -> None:
    lone = SingleNode(3, fast_path=fast_path)
    drain = lone.node.request_drain
    assert drain.poll_done(), "before it begins, there is nothing to wait for"
    copies = sent(m.Replicate, lone.receive(CLIENT, put_request(id=7)))
    drain.begin()
    assert not any(looks(lone, 2 * QUIET_POLLS))
    lone.durable()
    peer, copy = next(iter(copies.items()))
    assert only(m.PutDone, lone.receive(peer, m.Replicated(copy.id))).id == 7
    assert drain.poll_done()


def atomic_read(**fields: Any) -> AtomicRequest:
    return read(names=[atomic_name(b"", b"key")], **fields)


def touch(id: int) -> m.Touch:
    return m.Touch(id, 1, 1000, 0, 1000, b"\0key")


@pytest.mark.parametrize("request_of", [get_request, put_request, atomic_read, touch])
def test_new_requests_are_refused_until_no_client_asks_any_more(request_of) -> None:
    lone = SingleNode(3)
    lone.node.request_drain.begin()
    assert not any(looks(lone, QUIET_POLLS - 1))
    refused = only(m.Refused, lone.receive(CLIENT, request_of(id=7)))
    assert (refused.id, refused.cause) == (7, m.Cause.CLOSING)
    assert not any(looks(lone))
    assert lone.node.request_drain.poll_done()


def test_a_loop_that_stalls_has_not_heard_that_no_client_asks() -> None:
    """After a pause of the event loop the member closed at once, and what had arrived meanwhile was
    lost: the writes in it ended as ``Indeterminate``."""
    lone = SingleNode(3)
    lone.node.request_drain.begin()
    lone.wait(10)
    assert not lone.node.request_drain.poll_done()


def test_active_clients_and_all_members_are_told() -> None:
    lone = SingleNode(3)
    lone.state.load.queue_delay.stamped(CLIENT, 1, 0, 0)
    told = sent(m.Refused, lone.node.request_drain.begin())
    assert {peer: (notice.id, notice.detail) for peer, notice in told.items()} == dict.fromkeys(
        [CLIENT, *lone.peers], (0, m.CLOSING)
    )


@pytest.mark.parametrize("sign", ["another address", "a refusal"])
def test_a_process_that_may_be_a_copy_announces_nothing(sign: str) -> None:
    """The ring took its notice for one of the original, and avoided that for two seconds."""
    lone = SingleNode(3, **({"address": "copy:1"} if sign == "another address" else {}))
    if sign == "a refusal":
        lone.state.health.on_refusal("its original runs")
    assert sent(m.Refused, lone.node.request_drain.begin()) == {}
    assert only(m.Refused, lone.receive(CLIENT, get_request(id=7))) == m.Refused.closing(7)


def test_a_member_that_is_out_of_the_ring_still_tells_its_clients() -> None:
    lone = SingleNode(3)
    lone.state.load.queue_delay.stamped(CLIENT, 1, 0, 0)
    ring = lone.topology.with_voters(lone.peers)
    others = tuple(tuple(it for it in owners if it != lone.me) for owners in ring.owners)
    lone.learn(replace(ring, owners=others).without_member(lone.me))
    assert lone.state.health.refusal
    assert CLIENT in sent(m.Refused, lone.node.request_drain.begin())


def test_a_lone_member_serves_to_the_end() -> None:
    lone = SingleNode(1)
    assert lone.node.request_drain.begin() == []
    assert lone.node.request_drain.poll_done()
    assert no_reply(lone.receive(CLIENT, put_request(id=7)))
    assert only(m.PutDone, lone.durable()).id == 7
