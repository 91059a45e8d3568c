"""Host names: looked up beside the loop, in all their addresses, and again when those change."""

from __future__ import annotations

import asyncio
import logging
import socket
import threading

import pytest

from dynamokv import limits
from dynamokv.errors import ConfigError
from dynamokv.transport import links
from dynamokv.transport.host_names import HostNames, literal, look_up
from tests.support import needs
from tests.transport.ends import End, ends
from tests.waiting import threads_from_now, until_async

NAMES = {"b.test": ["127.0.0.2", "127.0.0.3"]}


class NameServer:
    """Answers from a dictionary, or is silent."""

    def __init__(self, names: dict[str, list[str]]) -> None:
        self.names = names
        self.asked: list[str] = []
        self.answers = threading.Event()
        self.answers.set()

    def __call__(self, host: str) -> list[str]:
        self.asked.append(host)
        self.answers.wait(30.0)
        if host not in self.names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.names[host]


def port_of(address: str) -> str:
    return address.rpartition(":")[2]


@pytest.mark.parametrize(
    ("host", "numbers"),
    [
        ("localhost", ("127.0.0.1", "::1")),
        ("LOCALHOST.", ("127.0.0.1", "::1")),
        ("10.0.0.1", ("10.0.0.1",)),
        ("fe80::1%eth0", ("fe80::1%eth0",)),
        ("b.test", ()),
    ],
)
def test_what_needs_no_look_up(host: str, numbers: tuple[str, ...]) -> None:
    assert literal(host) == numbers


def test_a_complete_name_is_found_in_a_file_without_its_dot(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def in_the_file(host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        if host != "b.test":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(0, 0, 0, "", ("127.0.0.2", 0)), (0, 0, 0, "", ("::1", 0, 0, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", in_the_file)
    assert look_up("b.test.") == look_up("b.test") == ["127.0.0.2", "::1"]
    with pytest.raises(socket.gaierror):
        look_up("c.test")


@needs.loopback_addresses
@pytest.mark.asyncio
async def test_every_address_of_a_name_is_tried() -> None:
    """With a name of both families, IPv4 was never tried (libzmq takes the first result only)."""
    with ends(2, NameServer(NAMES)) as (a, b):
        port = port_of(b.transport.bind("127.0.0.3:0"))
        a.transport.connect(b"b", f"B.Test:{port}")
        await until_async(lambda: a.up.get(b"b"), "the link to the second address")
        assert a.transport.send(b"b", b"frame")
        await until_async(lambda: b.frames == [b"frame"], "the frame")


@pytest.mark.parametrize("address", ["127.0.0.1:0", "[::1]:0"])
@pytest.mark.asyncio
async def test_localhost_is_this_machine_in_both_families(address: str) -> None:
    with ends(2) as (a, b):
        try:
            port = port_of(b.transport.bind(address))
        except ConfigError:
            pytest.skip("this machine has no IPv6 loopback")
        a.transport.connect(b"b", f"localhost:{port}")
        await until_async(lambda: a.up.get(b"b"), "the link")


@needs.loopback_addresses
@pytest.mark.slow
@pytest.mark.asyncio
async def test_an_address_that_drops_packets_is_left_for_the_next() -> None:
    """An attempt was left to the operating system, which goes on for two minutes."""
    with ends(2, NameServer(NAMES)) as (a, b), socket.socket() as deaf, socket.socket() as first:
        port = int(port_of(b.transport.bind("127.0.0.3:0")))
        deaf.bind(("127.0.0.2", port))
        deaf.listen(0)
        # The queue of connections to accept is full now, so the kernel drops what comes next.
        first.connect(("127.0.0.2", port))
        a.transport.connect(b"b", f"b.test:{port}")
        await until_async(lambda: a.up.get(b"b"), "the link to the second address")


@needs.loopback_addresses
@pytest.mark.asyncio
async def test_a_peer_that_starts_late_is_found_at_any_of_its_addresses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(links, "ROUND_SECONDS", 0.1)
    server = NameServer({"b.test": ["127.0.0.2", "127.0.0.3", "127.0.0.4"]})
    port = "0"
    with ends(1, server) as (a,):
        for number in ("127.0.0.3", "127.0.0.2", "127.0.0.4"):
            with ends(1) as (b,):
                port = port_of(b.transport.bind(f"{number}:{port}"))
                a.transport.connect(b"b", f"b.test:{port}")
                await until_async(lambda: a.up.get(b"b"), "the link")
            await until_async(lambda: not a.up[b"b"], "the loss of the link")


@needs.loopback_addresses
@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_peer_whose_name_moved_is_found_again() -> None:
    server = NameServer({"b.test": ["127.0.0.2"]})
    with ends(2, server) as (a, second):
        with ends(1) as (first,):
            port = port_of(first.transport.bind("127.0.0.2:0"))
            a.transport.connect(b"b", f"b.test:{port}")
            await until_async(lambda: a.up.get(b"b"), "the link")
        await until_async(lambda: not a.up[b"b"], "the loss of the link")
        second.transport.bind(f"127.0.0.3:{port}")
        server.names["b.test"] = ["127.0.0.3"]
        await until_async(lambda: a.up[b"b"], "the link again")
        assert a.transport.send(b"b", b"frame")
        await until_async(lambda: second.frames == [b"frame"], "the frame")


@pytest.mark.slow
@needs.loopback_addresses
@pytest.mark.asyncio
async def test_an_address_that_now_belongs_to_another_process_is_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """But not because of a single answer, which may lack a part."""
    monkeypatch.setattr(links, "SETTLED_SECONDS", 0.1)
    monkeypatch.setattr(links, "SEEKING_SECONDS", 0.1)
    server = NameServer({"b.test": ["127.0.0.2"]})
    with ends(3, server) as (a, first, second):
        port = port_of(first.transport.bind("127.0.0.2:0"))
        second.transport.bind(f"127.0.0.3:{port}")
        a.transport.connect(b"b", f"b.test:{port}")
        await until_async(lambda: a.up.get(b"b"), "the link")
        server.names["b.test"] = ["127.0.0.3"]
        asked = len(server.asked)
        await until_async(lambda: a.links[1:] == [(b"b", False), (b"b", True)], "another link")
        assert len(server.asked) >= asked + 2
        assert a.transport.send(b"b", b"frame")
        await until_async(lambda: second.frames == [b"frame"], "the frame")


@needs.loopback_addresses
@pytest.mark.asyncio
async def test_the_last_known_address_serves_while_the_name_server_does_not() -> None:
    server = NameServer({"b.test": ["127.0.0.2"]})
    with ends(1, server) as (a,):
        with ends(1) as (first,):
            port = port_of(first.transport.bind("127.0.0.2:0"))
            a.transport.connect(b"b", f"b.test:{port}")
            await until_async(lambda: a.up.get(b"b"), "the link")
            server.names.clear()
        await until_async(lambda: not a.up[b"b"], "the loss of the link")
        with ends(1) as (second,):
            second.transport.bind(f"127.0.0.2:{port}")
            await until_async(lambda: a.up[b"b"], "the link again")
            a.transport.connect(b"under another name", f"b.test:{port}")
            await until_async(lambda: a.up.get(b"under another name"), "another link")


@pytest.mark.asyncio
async def test_a_silent_name_server_holds_up_no_other_peer_and_no_close() -> None:
    """libzmq asked it in the thread that answers heartbeats, and healthy links broke."""
    server = NameServer({})
    server.answers.clear()
    started_since = threads_from_now()
    try:
        with ends(1) as (b,):
            a = End(server)
            address = b.transport.bind("127.0.0.1:0")
            a.transport.connect(b"b", address)
            for number in range(3 * limits.LOOKUPS_MAX):
                a.transport.connect(b"%d" % number, f"{number}.test:1")
                a.transport.connect(b"again %d" % number, f"{number}.test:2")
            await until_async(lambda: a.up.get(b"b"), "the link to a peer without a name")
            await until_async(lambda: len(server.asked) == limits.LOOKUPS_MAX, "look-ups")
            assert started_since().count("dynamokv-look-up") == limits.LOOKUPS_MAX
            assert not a.transport.send(b"1", b"frame")
            a.transport.close()
            assert started_since().count("dynamokv-look-up") == limits.LOOKUPS_MAX, "none has ended"
            assert len(set(server.asked)) == len(server.asked), "one look-up of a name at a time"
    finally:
        server.answers.set()


@pytest.mark.asyncio
async def test_an_unknown_name_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    names = HostNames(asyncio.get_running_loop(), NameServer({}))
    with caplog.at_level(logging.WARNING):
        assert await names.find("b.test") == ()
        assert await names.find("b.test") == ()
    assert caplog.text.count("'b.test': [Errno -2] Name or service not known") == 1


@needs.loopback_addresses
@pytest.mark.asyncio
async def test_a_member_listens_at_all_addresses_of_its_name_that_are_here() -> None:
    server = NameServer({"b.test": ["10.255.255.1", "127.0.0.2", "127.0.0.3"]})
    with ends(2, server) as (a, b):
        address = await b.transport.listen("b.test:0")
        assert address == f"b.test:{port_of(address)}"
        for number in ("127.0.0.2", "127.0.0.3"):
            a.transport.connect(number.encode(), f"{number}:{port_of(address)}")
        await until_async(lambda: len(a.up) == 2, "links to both")
        with pytest.raises(ConfigError, match=r"cannot listen at c\.test:0"):
            await a.transport.listen("c.test:0")
        assert server.asked == ["b.test", "c.test"]
