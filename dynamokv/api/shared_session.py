"""The session of a process that shares a member. It survives a fork: with ``gunicorn --preload``,
the application is imported once, and its workers are forked from that process.

Rules:
    - The first call in a child opens the session again. Other threads wait for it, and try again
      themselves if it fails.
    - No lock is held across a fork or a signal. A handler that interrupts the opening, and calls
      in the same thread, would wait for itself, and is refused.
"""

from __future__ import annotations

import os
import threading
from typing import Any, Final

from dynamokv.api.session import Session
from dynamokv.errors import UsageError
from dynamokv.runtime.joining import Joining
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.thread import LoopThread

CHILD_WAIT_SECONDS: Final = 1.0
"""A child that was forked during a background join waits so long for its own. The member may serve
by then, and attaching to it takes far less."""


class _Opening:
    """One attempt to open a session in a child."""

    def __init__(self) -> None:
        self.owner = threading.get_ident()
        self.ended = threading.Event()


class SharedSession(Session):
    """A session whose handle may be used in forked children."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        # By process. ``setdefault`` is atomic, and needs no lock.
        self._openings: dict[int, _Opening] = {}

    def running(self) -> Runtime:
        """The runtime of this process."""
        while self.thread is not None and self.is_of_parent:
            self._reopen()
        return super().running()

    def drop_copy(self) -> None:
        """Close the copy of a forked child that has not used it."""
        if self.is_of_parent:
            self.adopt(None)

    def _reopen(self) -> None:
        process, ours = os.getpid(), _Opening()
        opening = self._openings.setdefault(process, ours)
        if opening is not ours:
            if opening.owner == ours.owner:
                raise UsageError("this handle is just being opened in this process: call later")
            opening.ended.wait()
            return
        thread = None
        try:
            thread = LoopThread("dynamokv-node")
            if self.opened:
                fresh = Session(self._opener, self._hint)
                thread.run(fresh.open)
                self.thread = thread
                self.adopt(fresh)
            else:
                self.thread = thread
                thread.run(self._join_in_child)
        except BaseException:
            if thread is not None:
                thread.end()
            raise
        finally:
            del self._openings[process]
            ours.ended.set()

    async def _join_in_child(self) -> None:
        """Begin a background join in place of the parent's, which a fork does not copy."""
        fresh = Session(self._opener, self._hint)

        async def attempt() -> None:
            await fresh.open()
            self.adopt(fresh)

        self.join = Joining(attempt)
        try:
            await self.join.wait(CHILD_WAIT_SECONDS)
        finally:
            if not fresh.opened:
                self.adopt(fresh)
