"""Links: two names of one member share a link, and an invalid address is merely unreachable."""

from __future__ import annotations

import asyncio
import logging
import socket
import threading

import pytest

from dynamokv.transport import links
from dynamokv.transport.zeromq import ZeroMQTransport
from tests.transport.ends import ends
from tests.waiting import until_async

LOOPBACK = "127.0.0.1:0"


@pytest.mark.asyncio
async def test_a_second_name_works_at_once() -> None:
    """The first call of a client waited for another connection to a member that it had reached."""
    with ends(2) as (member, client):
        address = member.transport.bind(LOOPBACK)
        client.transport.connect(b"seed", address)
        await until_async(lambda: client.up.get(b"seed"), "the link")
        client.transport.connect(b"id", address)
        assert client.up == {b"seed": True, b"id": True}
        assert client.transport.send(b"seed", b"1")
        assert client.transport.send(b"id", b"2")
        await until_async(lambda: member.frames == [b"1", b"2"], "the frames")
        assert member.sources[0] == member.sources[1]
        assert member.transport.send(member.sources[0], b"answer")
        await until_async(lambda: client.frames, "the answer")
        assert client.sources == [b"id"]


@pytest.mark.asyncio
async def test_answers_stay_a_members_when_a_seed_leads_to_it_later() -> None:
    """A headless service had grown, and the client dropped all answers of the new member."""
    with ends(2) as (member, client):
        address = member.transport.bind(LOOPBACK)
        client.transport.connect(b"id", address)
        await until_async(lambda: client.up.get(b"id"), "the link")
        client.transport.connect(address.encode(), address)
        assert client.transport.send(b"id", b"request")
        await until_async(lambda: member.frames, "the request")
        assert member.transport.send(member.sources[0], b"answer")
        await until_async(lambda: client.frames, "the answer")
        assert client.sources == [b"id"]


@pytest.mark.asyncio
async def test_a_link_ends_with_its_last_name() -> None:
    with ends(2) as (member, client):
        address = member.transport.bind(LOOPBACK)
        client.transport.connect(b"seed", address)
        client.transport.connect(b"id", address)
        await until_async(lambda: client.up.get(b"seed") and client.up.get(b"id"), "the link")
        client.transport.disconnect(b"id")
        assert client.up == {b"seed": True, b"id": False}
        assert not client.transport.is_up(b"id")
        assert client.transport.send(b"seed", b"still here")
        await until_async(lambda: member.frames, "the frame")
        client.transport.disconnect(b"seed")
        assert client.up == {b"seed": False, b"id": False}
        assert not client.transport.send(b"seed", b"gone")


@pytest.mark.asyncio
async def test_both_names_hear_of_a_break_and_of_the_return() -> None:
    with ends(1) as (client,):
        with ends(1) as (member,):
            address = member.transport.bind(LOOPBACK)
            client.transport.connect(b"seed", address)
            client.transport.connect(b"id", address)
            await until_async(lambda: client.up == {b"seed": True, b"id": True}, "the link")
        await until_async(lambda: client.up == {b"seed": False, b"id": False}, "the break")
        with ends(1) as (again,):
            again.transport.bind(address)
            await until_async(lambda: client.up == {b"seed": True, b"id": True}, "the return")


@pytest.mark.asyncio
async def test_a_member_that_moved_leaves_its_seed_behind() -> None:
    with ends(3) as (old, new, client):
        address = old.transport.bind(LOOPBACK)
        client.transport.connect(b"seed", address)
        client.transport.connect(b"id", address)
        client.transport.connect(b"id", new.transport.bind(LOOPBACK))
        await until_async(lambda: client.up == {b"seed": True, b"id": True}, "both links")
        assert client.transport.send(b"id", b"to the new place")
        await until_async(lambda: new.frames, "the frame")
        assert not old.frames


@pytest.mark.asyncio
async def test_a_link_to_an_invalid_address_sends_nothing(
    caplog: pytest.LogCaptureFixture,
) -> None:
    transport = ZeroMQTransport(asyncio.get_running_loop())
    with caplog.at_level(logging.ERROR):
        transport.connect(b"peer", "nonsense")
    assert "cannot connect to 'nonsense'" in caplog.text
    assert not transport.send(b"peer", b"frame")
    transport.close()
    transport.connect(b"late", "127.0.0.1:1")
    assert not transport.send(b"late", b"frame")


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_refused_link_has_failed_until_a_handshake_begins(host: str) -> None:
    with ends(1) as (end,):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        end.transport.connect(b"seed", f"{host}:{port}")
        assert not end.transport.has_failed(b"seed")
        await until_async(lambda: end.transport.has_failed(b"seed"), "the refusal")
        with socket.create_server(("127.0.0.1", port)):
            await until_async(lambda: not end.transport.has_failed(b"seed"), "the handshake")
        await until_async(lambda: end.transport.has_failed(b"seed"), "the next refusal")


@pytest.mark.asyncio
async def test_a_handshake_that_times_out_is_no_failure() -> None:
    with ends(1) as (end,), socket.create_server(("127.0.0.1", 0)) as busy:
        end.transport.connect(b"seed", f"127.0.0.1:{busy.getsockname()[1]}")
        connection = end.transport._links[b"seed"].connection
        assert connection is not None
        connection.changed(links.LinkChange.ACCEPTED)
        connection.accepted_at -= links.STALLED_SECONDS
        connection.changed(links.LinkChange.DOWN)
        assert not end.transport.has_failed(b"seed")


@pytest.mark.asyncio
async def test_a_link_has_not_failed_while_its_name_is_looked_up() -> None:
    asked, answer = threading.Event(), threading.Event()

    def look_up(host: str) -> list[str]:
        asked.set()
        answer.wait(10)
        return []

    with ends(1, look_up) as (end,):
        end.transport.connect(b"seed", "seed.invalid:1")
        await until_async(asked.is_set, "the look-up")
        assert not end.transport.has_failed(b"seed")
        answer.set()
        await until_async(lambda: end.transport.has_failed(b"seed"), "the empty answer")
