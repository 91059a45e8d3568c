"""Stops the function of an ``update`` from making every attempt of that update fail.

The function might itself write the key that is being updated, for example through a helper
``save()``. That write changes the key's version, so the update's compare-and-set fails. The
function would run again, and repeat its write until the timeout.

Rules:
    - Such a write raises an error before it is sent, if the function has also written the key in an
      earlier attempt. The first time, the write is allowed, because a function may create its key,
      and a test may cause a conflict in this way.
    - Only the writes through the update's own connection count, and only while the function runs.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from dynamokv import errors
from dynamokv.api.plumbing import update_functions
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.drivers import call_guard
from dynamokv.api.plumbing.guarded_calls import guarded
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.records.intents import intent_in
from dynamokv.wire.messages.atomic import HOLD, INCREMENT, WRITE, AtomicRequest


class OwnWrites:
    """Checks the calls that the function of one update makes. While the function runs, this object
    is in the context variable ``call_guard``, through which every call passes. If the update runs
    inside a transaction or another update, each call passes through that outer guard too."""

    _outer: Callable[[Access, Call[Any]], Call[Any]] | None = None
    _is_running = _exists = _has_written = _wrote_earlier = False

    def __init__(self, connection: object, scope: Scope, key: Key) -> None:
        self._connection = connection
        self._scope = scope
        self._key = key

    def apply(
        self, function: Callable[[Any], Any], found: Any, default: Any, exists: bool
    ) -> tuple[Any, Any]:
        """Call the update's function with the value ``found``, and check its writes meanwhile.
        Returns the function's argument and its result. ``exists`` says whether this attempt has
        found a value in the key."""
        outer = call_guard.get()
        # A task inherits the guard of the function that has started it, and may outlive that
        # function. Skip the guards of finished functions, or their chain would keep growing.
        while type(outer) is OwnWrites and not outer._is_running:
            outer = outer._outer
        self._outer = outer
        self._exists = exists
        self._wrote_earlier = self._has_written
        outside = call_guard.set(self)
        try:
            self._is_running = True
            return update_functions.apply(function, found, default)
        finally:
            self._is_running = False
            call_guard.reset(outside)

    def __call__[T](self, session: Access, call: Call[T]) -> Call[T]:
        """The same call (a generator of requests), with its writes checked. The driver of each call
        invokes this, because it finds this object in ``call_guard``."""
        if self._outer is not None:
            call = self._outer(session, call)
        if self._is_running and session.connection is self._connection:
            return guarded(call, partial(self._check, self._scope.name(self._key)))
        return call

    def _check(self, name: bytes, request: AtomicRequest) -> None:
        if request.names[0] != name or not self._changes_value(request):
            return
        if self._wrote_earlier:
            raise errors.UsageError(
                "the function of update() writes the key that is being updated, so the update "
                "loses to that write, and calls the function again. The function's first write was "
                "made, but not this one, and not the update: let it only return the new value"
            )
        self._has_written = True

    def _changes_value(self, request: AtomicRequest) -> bool:
        if request.action == WRITE:
            # An ``add`` of an existing key changes nothing, and nor does a delete of a missing one.
            # An ``add`` expects the version 0, and a delete has no content.
            return request.expected != 0 if self._exists else bool(request.content)
        if request.action == HOLD:
            # A transaction locks the key with an *intent*, whose ``new`` is the value to commit.
            intent = intent_in(request.content)
            return intent is not None and intent.new is not None
        return request.action == INCREMENT
