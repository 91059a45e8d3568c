"""Helpers for an adapter whose store may be a member or a client.

An *adapter* connects a framework, such as Django, to dynamokv. An application that is only a client
should not pay for importing a member's code. So these helpers are apart from ``host.py`` and
``background.py``, which import that code.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.plumbing.sessions.lifecycle import Life

STARTUP_WAIT_SECONDS: Final = 3.0
"""How long an application's start waits for its member to join the ring. That is long enough for a
ring to refuse wrong settings. It is also a tenth of the time that a liveness probe allows with the
defaults of Kubernetes."""

calls_wait_for_join: Final = ContextVar("calls_wait_for_join", default=False)
"""Whether an awaited call waits until the member has joined. True in an application's start-up
code, and in the tasks that this code starts. False in request handlers, which a server runs in
other contexts."""


def join_error(store: object) -> Exception | None:
    """The error with which this store's background join has failed, or None."""
    session = getattr(store, "_session", None)
    join = session.joining if isinstance(session, (RingConnection, LazySession)) else None
    return join.error if join is not None and join.life is Life.FAILED else None


class MayBeGuest:
    """A member's handle that acts as a client of the seeds while its host's member does not run, as
    in a management command. ``host.py`` has the subclass, and calls such a process a *guest*."""

    def _actual(self) -> BlockingStore:
        raise NotImplementedError


def actual_handle(store: BlockingStore) -> BlockingStore:
    """The handle that an adapter should hand out. For a guest that uses the seeds, that is a
    ``Client`` on the same connection. For any other store, it is the store itself."""
    return store._actual() if isinstance(store, MayBeGuest) else store
