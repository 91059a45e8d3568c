"""Management calls run the steps of ``runtime.management`` in virtual time."""

from __future__ import annotations

import math
from collections.abc import Generator, Sequence
from contextlib import closing
from typing import Any, Final

from dynamokv.errors import ClosedError
from dynamokv.protocol.membership.progress import changes
from dynamokv.ring.record import named
from dynamokv.runtime import management, status
from dynamokv.testing.ring_session import SimulatedSession
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m

CHANGE_SECONDS: Final = 60.0
"""Timeout of a management call that has none, in virtual time. While a blocking call waits, the
test cannot heal the ring, so the call could wait forever."""


class SimulatedCaller:
    """The ``management.Caller`` of a simulated process."""

    def __init__(self, session: SimulatedSession) -> None:
        self._run = session.run
        self._process = session.running()
        self._core: Any = self._process.core
        self.state = self._process.state

    def time(self) -> float:
        return self._run.seconds

    def send(self, request: m.Message) -> int:
        return self._process.calls.begin(request)

    def forget(self, ticket: int) -> None:
        if self._process.replies.pop(ticket, None) is None and self._process.alive:
            self._process.forget(ticket)

    def own_view(self) -> management.View | None:
        if self._process.committer is not None:
            return management.View(status.members(self._core.state), changes(self._core.life))
        return management.View({}, {}) if self._process.paused else None

    def is_coordinating(self) -> bool:
        return bool(self._core.pending.operations)

    def manage(
        self, action: m.Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> Generator[None, None, dict[str, Any]]:
        """Run a management call. Yields after each event, so that other tasks can run."""
        topology = self.state.topology
        shown = [getattr(topology and named(topology, name), "address", name) for name in names]
        text = f"{action.name.lower()} {', '.join(shown)}".rstrip()
        seconds = CHANGE_SECONDS if timeout is None else timeout
        try:
            with closing(management.change(self, action, names, seconds, **options)) as steps:
                wait = next(steps)
                while True:
                    wait = steps.send((yield from self._wait(wait)))
        except StopIteration as done:
            self._run.note(self._process.name, f"{text}: done")
            result: dict[str, Any] = done.value
            return result
        except Exception as error:
            self._run.note(self._process.name, f"{text}: {type(error).__name__}")
            raise

    def _wait(self, wait: management.Wait) -> Generator[None, None, m.Message | None]:
        process, cluster = self._process, self._run.cluster
        end_ns = cluster.now_ns + math.ceil(wait.seconds * SECOND)
        while wait.ticket not in process.replies and cluster.now_ns < end_ns:
            if not process.alive:
                raise ClosedError(f"{process.name} went down while the request was under way")
            self._run.step(end_ns)
            yield
        return None if wait.ticket is None else process.replies.get(wait.ticket)
