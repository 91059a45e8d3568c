"""Links: two names of one member share a link, and an invalid address is merely unreachable."""

from __future__ import annotations

import asyncio
import logging

import pytest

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
