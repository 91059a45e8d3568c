"""Encrypted links: no frame of a process without a valid key arrives, whatever happens in which
order."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator

import pytest
import zmq

from dynamokv.security.keyring import KeyPair, Keyring, KeyRole
from dynamokv.security.secret import Secret
from dynamokv.transport.curve import Guard
from tests.transport.ends import GARBAGE, End, raw_socket, tcp
from tests.waiting import until_async

LOOPBACK = "127.0.0.1:0"
SECRETS = [Secret(bytes([number]) * 32) for number in range(4)]
STRANGER = KeyPair(Secret(b"?" * 32))


def end(*secrets: Secret, authorized: dict[bytes, KeyRole] | None = None) -> End:
    return End(keyring=Keyring(secrets, authorized))


@contextlib.contextmanager
def closing(*ends: End) -> Iterator[None]:
    try:
        yield
    finally:
        for one in ends:
            one.transport.close()


@contextlib.contextmanager
def intruder(address: str, server: bytes, own: KeyPair) -> Iterator[zmq.Socket[bytes]]:
    """A process that knows the public key of a member, and sends."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as raw:
        raw.setsockopt(zmq.LINGER, 0)
        raw.setsockopt(zmq.CURVE_SERVERKEY, server)
        raw.setsockopt(zmq.CURVE_PUBLICKEY, own.public)
        raw.setsockopt(zmq.CURVE_SECRETKEY, own.private)
        raw.connect(f"tcp://{address}")
        raw.send(b"let me in")
        yield raw


@pytest.mark.asyncio
async def test_the_same_secret_connects() -> None:
    server, client = end(SECRETS[0]), end(SECRETS[0])
    with closing(server, client):
        client.transport.connect(b"server", server.transport.bind(LOOPBACK))
        await until_async(lambda: client.up.get(b"server"), "the link")
        assert client.transport.send(b"server", b"hello")
        assert client.transport.send(b"server", b"large" * 100_000)
        await until_async(lambda: len(server.frames) == 2, "the frames")
        assert server.frames == [b"hello", b"large" * 100_000]
        assert server.transport.send(server.sources[0], b"answer")
        await until_async(lambda: client.frames == [b"answer"], "the answer")


@pytest.mark.asyncio
async def test_other_secrets_and_plain_processes_are_turned_away() -> None:
    server, other, plain = end(SECRETS[0]), end(SECRETS[1]), End()
    with closing(server, other, plain):
        address = server.transport.bind(LOOPBACK)
        for one in (other, plain):
            one.transport.connect(b"server", address)
        with raw_socket(zmq.DEALER, address) as raw:
            raw.setsockopt(zmq.LINGER, 0)
            raw.send(b"plain")
            await until_async(
                lambda: other.transport.refused_links() and plain.transport.refused_links(),
                "both know that they are refused",
            )
        assert not other.transport.send(b"server", b"x")
        assert not plain.transport.send(b"server", b"x")
        assert server.frames == []


@pytest.mark.asyncio
async def test_garbage_at_the_port_of_a_ring_with_keys_is_counted_and_harmless() -> None:
    server, friend = end(SECRETS[0]), end(SECRETS[0])
    with closing(server, friend):
        address = server.transport.bind(LOOPBACK)
        for data in GARBAGE.values():
            with tcp(address) as connection:
                connection.sendall(data)
        await until_async(
            lambda: server.transport.handshakes_failed == len(GARBAGE), "all are counted"
        )
        friend.transport.connect(b"server", address)
        await until_async(lambda: friend.up.get(b"server"), "the link")
        friend.transport.send(b"server", b"hello")
        await until_async(lambda: server.frames == [b"hello"], "the frame of a friend")


@pytest.mark.asyncio
async def test_who_knows_the_public_key_only_is_turned_away() -> None:
    server = end(SECRETS[0])
    with closing(server):
        address = server.transport.bind(LOOPBACK)
        with intruder(address, KeyPair(SECRETS[0]).public, STRANGER):
            await until_async(lambda: server.transport.guard.refused, "the refusal is counted")
        assert server.frames == []


@pytest.mark.asyncio
async def test_a_connection_that_no_handler_has_seen_cannot_send(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A libzmq without ``ZAP_ENFORCE_DOMAIN`` admits every key while there is no handler."""
    prepare = Guard.prepare

    def without_handler(self: Guard, socket: zmq.Socket[bytes]) -> None:
        prepare(self, socket)
        self.close()
        socket.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 0)

    monkeypatch.setattr(Guard, "prepare", without_handler)
    server = end(SECRETS[0])
    with closing(server):
        address = server.transport.bind(LOOPBACK)
        with intruder(address, KeyPair(SECRETS[0]).public, STRANGER):
            await until_async(lambda: server.transport.guard.refused, "the frame is refused")
        assert server.frames == []


@pytest.mark.asyncio
async def test_a_revoked_key_is_out_at_its_next_frame() -> None:
    client_key = KeyPair(SECRETS[1]).public
    authorized = {KeyPair(SECRETS[0]).public: KeyRole.MEMBER, client_key: KeyRole.CLIENT}
    server, client = (end(secret, authorized=authorized) for secret in SECRETS[:2])
    with closing(server, client):
        client.transport.connect(b"server", server.transport.bind(LOOPBACK))
        await until_async(lambda: client.up.get(b"server"), "the link")
        client.transport.send(b"server", b"before")
        await until_async(lambda: server.of_clients == [b"before"], "the frame of a client")
        del authorized[client_key]
        server.transport.keyring.adopt([KeyPair(SECRETS[0])], authorized)
        client.transport.send(b"server", b"after")
        await until_async(lambda: server.transport.guard.refused, "the refusal is counted")
        assert server.frames == [b"before"]


@pytest.mark.asyncio
async def test_a_member_whose_key_is_revoked_is_left() -> None:
    keys = [KeyPair(secret).public for secret in SECRETS[:2]]
    server = end(SECRETS[0], authorized=dict.fromkeys(keys, KeyRole.MEMBER))
    peer = end(SECRETS[1], authorized=dict.fromkeys(keys, KeyRole.MEMBER))
    with closing(server, peer):
        peer.transport.connect(b"server", server.transport.bind(LOOPBACK))
        await until_async(lambda: peer.up.get(b"server"), "the link")
        peer.transport.keyring.adopt([KeyPair(SECRETS[1])], {keys[1]: KeyRole.MEMBER})
        peer.transport.keys_changed()
        assert peer.up[b"server"] is False
        assert not peer.transport.send(b"server", b"x")


@pytest.mark.asyncio
async def test_a_client_cannot_take_the_name_of_a_member() -> None:
    keys = {KeyPair(SECRETS[0]).public: KeyRole.MEMBER, KeyPair(SECRETS[1]).public: KeyRole.CLIENT}
    server = end(SECRETS[0], authorized=keys)
    with closing(server), zmq.Context() as context, context.socket(zmq.DEALER) as raw:
        raw.setsockopt(zmq.LINGER, 0)
        raw.setsockopt(zmq.IDENTITY, b"id of a member..")
        own = KeyPair(SECRETS[1])
        raw.setsockopt(zmq.CURVE_SERVERKEY, KeyPair(SECRETS[0]).public)
        raw.setsockopt(zmq.CURVE_PUBLICKEY, own.public)
        raw.setsockopt(zmq.CURVE_SECRETKEY, own.private)
        raw.connect(f"tcp://{server.transport.bind(LOOPBACK)}")
        raw.send(b"I am a member")
        await until_async(lambda: server.transport.guard.refused, "the refusal is counted")
        assert server.frames == []


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.asyncio
async def test_no_order_of_events_lets_a_stranger_in(seed: int) -> None:
    """Starts, restarts, rotations and failures of the handler, while a stranger and a former member
    knock at the port. Only the peer that has the secrets of the moment is heard."""
    chance = random.Random(seed)
    valid = [SECRETS[0]]
    server, peer, number, handled = end(*valid), end(*valid), 0, True
    address = server.transport.bind(LOOPBACK)
    former = KeyPair(SECRETS[3])
    heard: list[bytes] = []
    try:
        with contextlib.ExitStack() as knocking:
            for _ in range(12):
                served = server.transport.keyring.own.public
                for key in (STRANGER, former):
                    knocking.enter_context(intruder(address, served, key))
                match chance.choice(["restart", "rotate", "handler fails", "talk", "talk"]):
                    case "restart":
                        heard += server.frames
                        server.transport.close()
                        server, handled = end(*valid), True
                        server.transport.bind(address)
                    case "rotate":
                        valid = [chance.choice(SECRETS[:3]), *valid[:1]]
                        for one in (server, peer):
                            one.transport.keyring.adopt([KeyPair(it) for it in valid], None)
                            one.transport.keys_changed()
                    case "handler fails":
                        server.transport.guard.close()
                        handled = False
                    case _:
                        number += 1
                        peer.transport.connect(b"server", address)
                        if handled and not server.transport.keyring.serves_revoked_key:
                            await until_async(lambda: peer.transport.is_up(b"server"), "the link")
                        peer.transport.send(b"server", b"friend %d" % number)
            heard += server.frames
            server.transport.close()
            server = end(*valid)
            server.transport.bind(address)
            peer.transport.connect(b"server", address)
            await until_async(
                lambda: peer.transport.send(b"server", b"friend at last") and server.frames,
                "the peer is heard",
            )
        heard += server.frames
    finally:
        server.transport.close()
        peer.transport.close()
    assert all(frame.startswith(b"friend") for frame in heard), heard
