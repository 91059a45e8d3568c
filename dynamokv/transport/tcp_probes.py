"""Finds out why a peer refuses this process's handshake, by a plain TCP connection.

libzmq reports only that a connection closed during the handshake. A wrong secret, a missing one,
and a proxy whose server is not running yet all look the same. But a ZeroMQ peer begins with a
*greeting*, which names its security *mechanism*: "CURVE" if it has keys, and "NULL" if not.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import closing, suppress
from typing import Final

from dynamokv.transport.socket_users import LISTENING, user_of
from dynamokv.util.addresses import is_loopback

_GREETING: Final = b"\xff" + bytes(7) + b"\x01\x7f\x03"
"""The beginning of a greeting (rfc.zeromq.org/spec/23): signature and version. The peer answers
with its complete greeting. The mechanism is left out, because a peer that uses another mechanism
would close the connection without answering."""

_WITHOUT_KEYS: Final = b"\x01NULL" + bytes(48)
"""The rest of the greeting, for a process without keys."""

_ANSWER_BYTES: Final = 64
_MECHANISM: Final = slice(12, 32)

GREETING_SECONDS: Final = 1.0


async def why_refused(peers: list[tuple[str, int]], *, has_keys: bool) -> str:
    """An error text that explains why one of these peers refuses this process; empty if no reason
    is found for any of them."""
    for ip, port in peers:
        mechanism = await mechanism_of(ip, port)
        if mechanism == "CURVE" and not has_keys:
            return f"the member at {ip}:{port} needs keys: pass its secret, or secret_file"
        if mechanism == "CURVE":
            return (
                f"the member at {ip}:{port} refuses the keys of this process: the member has "
                "a different secret, or its authorized_keys do not list this process. If the "
                "member uses authorized_keys, this process needs that file too"
            )
        if mechanism == "NULL" and has_keys:
            return (
                f"the member at {ip}:{port} has no keys, and this process has a secret: give "
                "that member the same secret, or remove the secret of this process"
            )
        if mechanism == "NULL" and await _refuses_this_user(ip, port):
            return (
                f"the member at {ip}:{port} belongs to another user of this machine: run this "
                "process as that user, or give both the same secret_file"
            )
    return ""


async def _refuses_this_user(ip: str, port: int) -> bool:
    """Whether another user owns the peer's listening socket, and the peer hangs up after the
    greetings. That is how a member without keys shuts out other users (``user_gate.py``)."""
    with suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
        if not is_loopback(ip) or user_of((ip, port), LISTENING) in (None, os.geteuid()):
            return False
        async with asyncio.timeout(GREETING_SECONDS):
            reader, writer = await asyncio.open_connection(ip, port)
            with closing(writer):
                writer.write(_GREETING)
                await reader.readexactly(_ANSWER_BYTES)
                writer.write(_WITHOUT_KEYS)
                return not await reader.read(1)
    return False


async def mechanism_of(ip: str, port: int) -> str:
    """The security mechanism that a peer names in its greeting, such as "CURVE"; empty if it does
    not say."""
    with suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
        async with asyncio.timeout(GREETING_SECONDS):
            reader, writer = await asyncio.open_connection(ip, port)
            with closing(writer):
                writer.write(_GREETING)
                greeting = await reader.readexactly(_ANSWER_BYTES)
                return greeting[_MECHANISM].rstrip(b"\0").decode("ascii", "replace")

    return ""
