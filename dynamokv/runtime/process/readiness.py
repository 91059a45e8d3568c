"""Readiness: the wait from a process's first message until it can serve.

``Runtime.start`` waits here, in two stages. First the protocol core has to report that it is ready:
it has found its ring, and a new member has copied its share of the data. That may take hours, so
the timeout counts from the last progress. Then the *links*, its connections to the members, get a
moment to come up.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Protocol

from dynamokv.errors import AuthenticationError, ClusterMismatch, JoinRefused, JoinTimeout
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.runtime.executor import Core
from dynamokv.transport.tcp_probes import why_refused
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages import JoinReason

log = get_logger("dynamokv.runtime")

LINKS_GRACE_SECONDS = 1.0
"""How long a process that is ready waits for links to its peers, so that its first request finds
them."""

WARN_AFTER_SECONDS = 3.0
"""A process that is not ready, and makes no progress for this long, logs what it waits for."""

REMIND_SECONDS = 30.0
"""Interval of further log lines about the wait or its progress."""

POLL_SECONDS = 1.0
"""Interval at which the progress of a copy is polled."""

on_start: ContextVar[Callable[[Any], None]] = ContextVar("on_start", default=lambda _: None)
"""Called with each runtime that the present task starts, before it can serve. This is how a handle
that joins in the background can report its status meanwhile."""


def all_linked(state: ProcessState, *, member: bool) -> bool:
    """Whether a process that is ready reaches all of its peers. A ``member`` also needs each peer
    to have connected to it in turn, and to answer in time."""
    members = state.ring.member_ids  # without lost ones, to which no link is kept
    if member and state.node_id not in members:
        return True  # it has left, and needs no links
    peers = state.peers
    linked = (peers.linked & peers.greeted_by) - peers.slow if member else peers.linked
    linked = linked - state.features.awaited  # these have yet to say which features they have
    return all(peer in linked or peer == state.node_id for peer in members)


class Starting(Core, Protocol):
    """A core that can explain why it is not ready."""

    def why_not_ready(self) -> str:
        """What it waits for, as a text for an operator."""


class Startup:
    """Whether a core can serve yet.

    Args:
        member: this process is a member, so each peer must also have connected to it, and answered.

    Attributes:
        over: both stages have passed, and ``wait`` has returned.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Starting,
        transport: ZeroMQTransport,
        *,
        member: bool,
    ) -> None:
        self.loop = loop
        self._transport = transport
        self.core = core
        self.state = core.state
        self.member = member
        self._ready: asyncio.Future[None] = loop.create_future()
        self._changed = asyncio.Event()
        self.over = False

    @property
    def done(self) -> bool:
        """Whether the first stage has succeeded or failed permanently."""
        return self._ready.done()

    def succeed(self) -> None:
        if not self._ready.done():
            self._ready.set_result(None)

    def fail(self, reason: int, text: str) -> None:
        """The ring refused this process."""
        kind = ClusterMismatch if reason == JoinReason.MISMATCH else JoinRefused
        if not self._ready.done():
            self._ready.set_exception(kind(text))
        else:
            log.error("the ring has refused this member: %s", text)

    def out_of_memory(self, text: str) -> None:
        """The store has reached its bound. If this member is still joining, the join fails, because
        it cannot copy all of its share of the data."""
        if not self._ready.done():
            error = JoinRefused(f"this member's share of the data does not fit: {text}")
            self._ready.set_exception(error)

    def abort(self) -> None:
        """The process closes: end the wait."""
        self._ready.cancel()

    def recheck(self) -> None:
        """A frame arrived, or a link changed: check the links again."""
        self._changed.set()

    async def _until_ready(self, timeout: float, progress: Callable[[], object]) -> None:
        """Wait until the core is ready, as long as its start makes progress, for example by copying
        data."""
        began = progress_at = self.loop.time()
        remind_at = began + WARN_AFTER_SECONDS
        reached = progress()
        while (left := progress_at + timeout - self.loop.time()) > 0:
            pause = min(left, POLL_SECONDS, max(0.0, remind_at - self.loop.time()))
            await asyncio.wait([self._ready], timeout=pause)
            if self._ready.done():
                return self._ready.result()
            await self._check_authentication()
            now = self.loop.time()
            before, reached = reached, progress()
            if reached != before:
                progress_at = now
            if min(now, progress_at + timeout) >= remind_at:  # also if the loop wakes late
                remind_at = now + REMIND_SECONDS
                seconds = round(now - began, 1)
                reason = self.core.why_not_ready()
                if progress_at > began and now - progress_at < WARN_AFTER_SECONDS:
                    log.info("not ready after %g s, but making progress: %s", seconds, reason)
                else:
                    log.warning("not ready after %g s, and waiting: %s", seconds, reason)
        text = f"this process was not ready within {timeout} s: {self.core.why_not_ready()}"
        raise JoinTimeout(text)

    async def _check_authentication(self) -> None:
        """Raise if the seeds refuse this process's encryption keys, which no wait would mend."""
        # Check only while this process does not know its ring yet. Later, a seed that refuses it
        # may simply belong to another ring.
        if self.state.ring.topology is None:
            has_keys = self._transport.keyring is not None
            if text := await why_refused(self._transport.refused_links(), has_keys=has_keys):
                raise AuthenticationError(text)

    async def wait(self, timeout: float, progress: Callable[[], object]) -> None:
        """Return when the core can serve and its peers are linked, or after ``LINKS_GRACE_SECONDS``
        without some of them. ``progress`` returns a new value whenever the start has got on.

        Raises:
            JoinTimeout: this process is not ready, and there was no progress for ``timeout``
                seconds.
            AuthenticationError: the members have other keys than this process, or none.
            JoinError: a member refused this process, or its share does not fit into its memory.
        """
        await self._until_ready(timeout, progress)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LINKS_GRACE_SECONDS):
                while not all_linked(self.state, member=self.member):
                    self._changed.clear()
                    await self._changed.wait()
        self.over = True
