"""Refuses the writes by which a transaction's function would make its own attempt lose.

An *outside write* is one that the function makes without ``tx``. If it changes a key that the
attempt has read, the attempt loses. The function would then run again, and repeat that write until
the timeout.

Rules:
    - Such a write raises before it is sent. It is allowed if it would change nothing, or if it has
      a ``request`` id, because it is then applied only once.
    - A write through another handle (member or client object) of the same ring raises only if an
      earlier attempt has made it too. The first such write is allowed, because that is how an
      application's tests provoke a conflict.
    - A context variable marks the calls of the function. So the calls of its tasks are checked, and
      those of a thread pool are not.
"""

from __future__ import annotations

from functools import partial

from dynamokv import errors
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.guarded_calls import guarded
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.wire.messages.atomic import AtomicRequest


class OutsideWrites:
    """The ``call_guard`` of one transaction: while its function runs, the driver passes each call
    of that function through this object.

    Attributes:
        space: the workspace of the attempt whose function is running, if one is. The transaction
            sets and clears it around each run of the function.
    """

    def __init__(self, session: Access) -> None:
        self._session = session
        self.space: Workspace | None = None
        # By key: the first attempt that has written it through another handle.
        self._first_made_by: dict[bytes, Workspace] = {}

    def __call__[T](self, session: Access, call: Call[T]) -> Call[T]:
        """The same call, with its writes checked."""
        return guarded(call, partial(self._check, session))

    def _check(self, session: Access, request: AtomicRequest) -> None:
        space = self.space
        name = request.names[0]
        if space is None or not space.is_outdated_by(request):
            return
        # A write through another handle passes if it goes to another ring, or if no earlier attempt
        # has made it.
        if session.connection is not self._session.connection and (
            _ring_of(session) != _ring_of(self._session)
            or self._first_made_by.setdefault(name, space) is space
        ):
            return
        # ``named`` are the keys that the function has asked for. Any other key in the workspace was
        # read to maintain an index.
        key = describe_key(name) if name in space.named else "a key to check a unique index"
        raise errors.UsageError(
            f"a transaction has read {key}, and its function writes that key without tx. The "
            "transaction would lose to that write, so it was not made: use tx[bucket], and pass tx "
            "to the function's helpers"
        )


def _ring_of(session: Access) -> bytes | None:
    topology = session.running().state.ring.topology
    return None if topology is None else topology.cluster_id
