"""The session of a view, which lets blocking code use an asyncio handle ``kv``, or the reverse.

``kv.blocking`` lets threads use an asyncio handle, and ``kv.asyncio`` lets tasks of any event loop
use a blocking one. These properties call ``for_threads`` and ``for_tasks`` with the *session* of
``kv``, the object that carries its calls. A view owns nothing, and passes each call on to that
session.

Rules:
    - Before each blocking call, ``admit_thread`` checks that the calling thread may wait. On the
      handle's own loop it would wait for itself, and a loop that has stopped would never answer.
    - Nothing may block the loop of a task. So the task first awaits ``connect``, which opens the
      handle on another thread.
    - Nothing belongs to a task's loop after its call. So a loop may live for one call only.
"""

from __future__ import annotations

from typing import Any, cast

from dynamokv.api.plumbing.sessions.access import Access, Stoppable
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.api.plumbing.sessions.waiters import before_sending
from dynamokv.runtime.reports.owners import RunningProcess


def for_threads(session: Access) -> Access:
    """The session of ``kv.blocking``."""
    if isinstance(session, ViewSession):
        return session.made_from  # ``kv.asyncio.blocking`` is ``kv`` again
    if isinstance(session, RingConnection):
        session.adopt_loop()  # the threads will need a loop on which a client can connect
    return ViewSession(session, blocks=True)


def for_tasks(session: Access) -> Access:
    """The session of ``kv.asyncio``."""
    view = ViewSession(session, blocks=False)
    # A simulated session belongs to no loop, so tasks use it as it is.
    return view if isinstance(view.target, (RingConnection, LazySession)) else view.target


class ViewSession(Access):
    """Serves threads if it ``blocks``, and otherwise tasks.

    Attributes:
        made_from: the session of the handle whose property made this view.
        target: the session behind all views. It differs from ``made_from`` only for
            ``kv.blocking.asyncio``, whose ``made_from`` is the view ``kv.blocking``. Blocking calls
            and openings go through ``made_from``, because that view checks whether a thread may
            wait, and opens ``kv`` on its own loop.
        turnstile: the queue of the tasks that wait for the handle to open. All views share it, so
            that no write overtakes those tasks.
    """

    def __init__(self, session: Access, *, blocks: bool) -> None:
        self.made_from = session
        self._blocks = blocks
        self.target: Access = session.target if isinstance(session, ViewSession) else session
        self.turnstile = session.turnstile

    @property
    def opened(self) -> bool:
        return self.target.opened

    @property
    def connection(self) -> object:
        """The handle's connection, so that atomic updates from threads and from tasks share one
        queue for each key. If the handle is not open, its session stands in for the connection,
        because asking for the connection would block until it is open."""
        return self.target.connection if self.opened else self.target

    def running(self) -> RunningProcess:
        if self._blocks:
            self.target.admit_thread()
        return self.target.running()

    def scheduler(self, *, for_view: bool = True) -> Scheduler:
        """What runs the handle's background work. An asyncio handle refuses callers outside its own
        loop unless ``for_view`` is set, so a view always sets it."""
        if self._blocks and not self.target.serves_this_thread():
            self.target.admit_thread()
        return self.target.scheduler(for_view=True)

    def read_here(self, name: bytes) -> bytes | None:
        """The record in this process's own replica; None if another owner has to answer."""
        if self._blocks:
            self.target.admit_thread()
        return self.target.read_here(name)

    def copy_of(self, name: bytes) -> bytes | None:
        """The record from local memory, if a read lease guarantees that it is current."""
        if self._blocks and not self.target.serves_this_thread():
            return None  # the request that follows raises the reason, or connects
        return self.target.copy_for_view(name)

    def tie(self, receiver: Stoppable) -> None:
        """Have a watch or a subscription stopped when the handle closes."""
        self.target.tie(receiver)

    def call_all(self, messages: list[Any]) -> list[Any]:
        if self._blocks:
            # ``before_sending`` calls the function. If that finds the handle closed, it makes the
            # error say whether an earlier attempt of these requests may have been applied.
            before_sending(messages, self.target.admit_thread)
        return self.made_from.call_all(messages)

    async def requests(self, messages: list[Any]) -> list[Any]:
        return await before_sending(messages, self._connection).requests_for_view(messages)

    async def connect(self) -> None:
        # An asyncio handle has to open on its own loop, which may not be the caller's.
        await (self.open_soon().wait_async() if self._blocks else self.made_from.connect())

    def open_soon(self) -> ConnectionState:
        if self._blocks:
            return self._connection().connect_on_its_loop()
        return self.made_from.open_soon()

    def _connection(self) -> RingConnection:
        return cast("RingConnection", self.target.connection)
