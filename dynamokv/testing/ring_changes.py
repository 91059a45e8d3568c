"""Calls about the members of a simulated ring: ``leave``, ``remove``, ``recover`` and ``plan``.

Knows: the calls of ``api.management``, and the errors that ``runtime.management`` makes of the
answers. Must not know: how a change is made, which the real cores do.

Rules:
    - A call waits by letting virtual time pass, as all calls of a simulated ring.
    - While a blocking call waits, the test cannot heal the ring. So a call without a timeout gives
      up after ``PATIENCE_SECONDS``, where a real one would wait for ever.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, TypeAlias

from dynamokv.api.management import AsyncManagement, BlockingManagement, checked
from dynamokv.errors import ChangeRefused, ChangeTimeout, ClosedError
from dynamokv.protocol.membership.progress import changes
from dynamokv.ring.record import named
from dynamokv.runtime.management import PAUSE_SECONDS, REQUESTS_SECONDS, VIEW_MS, View
from dynamokv.runtime.status import members
from dynamokv.testing.ring_session import SimulatedSession
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management, Message

PATIENCE_SECONDS: Final = 60.0
"""Timeout of a call without one, in virtual time. Changes of small rings take some seconds."""

Steps: TypeAlias = Generator[int, None, Any]
"""A call that waits. Each item is the time, in nanoseconds, until which the next event may be
awaited."""


class AsyncChanges(AsyncManagement):
    """The calls as coroutines. Other asyncio tasks continue meanwhile."""

    session: SimulatedSession

    async def _manage(
        self, action: Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        run = self.session.run
        steps = Change(self.session, action, names, seconds, **options).steps()
        try:
            while True:
                with run.lock:
                    run.step(next(steps))
                await asyncio.sleep(0)
        except StopIteration as end:
            result: dict[str, Any] = end.value
            return result
        finally:
            with run.lock:
                steps.close()


class BlockingChanges(BlockingManagement):
    """The calls, each of which waits for its result."""

    session: SimulatedSession

    def _manage(
        self, action: Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        run = self.session.run
        with run.lock:
            steps = Change(self.session, action, names, seconds, **options).steps()
            try:
                while True:
                    run.step(next(steps))
            except StopIteration as end:
                result: dict[str, Any] = end.value
                return result
            finally:
                steps.close()


class Change:
    """One call, as ``runtime.management.manage`` makes it.

    Args: as for that function, with the session instead of a runtime.
    """

    def __init__(
        self,
        session: SimulatedSession,
        action: Management,
        names: Sequence[str],
        timeout: float | None,
        *,
        newcomers: int = 0,
        accept_loss: bool = False,
    ) -> None:
        self._run = session.run
        self._name = session.name
        self._process = process = session.running()
        self._seconds = PATIENCE_SECONDS if timeout is None else timeout
        self._until_ns = self._after(self._seconds)
        topology = process.state.topology
        found = [named(topology, name) if topology is not None else None for name in names]
        self._wanted = [
            name if member is None else member.node_id.hex()
            for name, member in zip(names, found, strict=True)
        ]
        self._departs = action in (Management.LEAVE, Management.REMOVE) and None not in found
        self._request = m.ManageRequest(0, 0, 0, action, self._wanted, newcomers, accept_loss)
        shown = [
            name if member is None else member.address
            for name, member in zip(names, found, strict=True)
        ]
        self._text = f"{action.name.lower()} {', '.join(shown)}".rstrip()

    def steps(self) -> Steps:
        """Run the call. It returns the result, and raises as ``manage`` does.

        Raises:
            ClosedError: the process went down meanwhile.
        """
        try:
            result = yield from self._result()
        except Exception as error:
            self._run.note(self._name, f"{self._text}: {type(error).__name__}")
            raise
        self._run.note(self._name, f"{self._text}: done")
        return result

    def _result(self) -> Steps:
        while (left_ns := self._until_ns - self._run.cluster.now_ns) > 0:
            request = self._request._replace(budget_ms=max(1, left_ns * 1000 // SECOND))
            reply = yield from self._reply(self._process.calls.change, request, self._until_ns)
            if type(reply) is m.StatusReply:
                if self._departs and self._wanted == [self._process.state.node_id.hex()]:
                    yield from self._end_requests()
                return codec.decode(reply.document)
            if reply is None:
                break
            assert type(reply) is m.Failed
            view = yield from self._view()
            if self._departs and view.members and not view.members.keys() & {*self._wanted}:
                return {}
            if reply.code == m.FailedCode.USAGE:
                raise ChangeRefused(reply.detail)
            if not view.members:
                text = "no member answers, so it is not known whether the change goes on"
                raise ChangeTimeout(text)
            yield from self._wait(lambda: False, self._after(PAUSE_SECONDS))
        view = yield from self._view()
        text = f"not done within {self._seconds:g} s, and goes on: {view.text(self._wanted)}"
        raise ChangeTimeout(text)

    def _reply(self, ask: Callable[[Any], int], request: Message, until_ns: int) -> Steps:
        """The reply to a request; None if there is none in time."""
        process = self._process
        ticket = ask(request)
        try:
            yield from self._wait(lambda: ticket in process.replies, until_ns)
            return process.replies.get(ticket)
        finally:
            if process.replies.pop(ticket, None) is None and process.alive:
                process.forget(ticket)

    def _view(self) -> Steps:
        """The view of this member, or, for a client, of any member that answers."""
        process = self._process
        if process.committer is not None:
            core: Any = process.core
            return View(members(process.member_state), changes(core.life))
        if process.paused:
            return View({}, {})
        request = m.StatusRequest(0, 0, VIEW_MS)
        reply = yield from self._reply(process.calls.begin, request, self._after(VIEW_MS / 1000))
        if type(reply) is not m.StatusReply:
            return View({}, {})
        status = codec.decode(reply.document)["status"]
        return View(status["members"], status["changes"])

    def _end_requests(self) -> Steps:
        """Wait for the requests that a member which has left still coordinates."""
        core: Any = self._process.core
        yield from self._wait(lambda: not core.pending.operations, self._after(REQUESTS_SECONDS))

    def _wait(self, done: Callable[[], bool], until_ns: int) -> Steps:
        while not done() and self._run.cluster.now_ns < until_ns:
            if not self._process.alive:
                raise ClosedError(f"{self._name} went down while the request was under way")
            yield until_ns

    def _after(self, seconds: float) -> int:
        return self._run.cluster.now_ns + round(seconds * SECOND)
