"""Refuses the writes by which a transaction's function would make its own attempt lose.

An *outside write* is one that the function makes without ``tx``. If it changes a key that the
attempt has read, the attempt loses. The function would then run again, and repeat that write until
the timeout.

Rules:
    - Such a write raises before it is sent. One that would change nothing passes, and so does one
      with a ``request`` id, which is applied only once.
    - A write through another handle of the same ring raises only if an earlier attempt has made it
      too. The first one passes, because an application's tests cause a conflict in this way.
    - A context variable marks the calls of the function. So the calls of its tasks are checked, and
      those of a thread pool are not.
"""

from __future__ import annotations

from typing import Any, TypeVar

from dynamokv import errors
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.wire.messages.atomic import NO_TOKEN, AtomicBatch, AtomicRequest, calls_of, date_of

T = TypeVar("T")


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

    def __call__(self, session: Access, call: Call[T]) -> Call[T]:
        """The same call. A refusal is raised within it, so that a write with indexes releases
        the keys that it holds."""
        has_id = False
        try:
            step = next(call)
            while True:
                try:
                    for request in _writes_in(step):
                        # The first request of a write with an id has the token of that id.
                        has_id = has_id or _is_named(request.token)
                        if not has_id:
                            self._check(session, request)
                    reply: Any = yield step
                except errors.UsageError as refusal:
                    step = call.throw(refusal)
                else:
                    step = call.send(reply)
        except StopIteration as done:
            result: T = done.value
            return result
        finally:
            call.close()

    def _check(self, session: Access, request: AtomicRequest) -> None:
        space = self.space
        name = request.names[0]
        # ``again`` marks the retry of a request. ``is_outdated_by`` says that the request would
        # change a key that the attempt has read.
        if space is None or request.again or not space.is_outdated_by(request):
            return
        # A write through another handle passes if it goes to another ring, or if no earlier attempt
        # has made it.
        if session.connection is not self._session.connection and (
            _ring_of(session) != _ring_of(self._session)
            or self._first_made_by.setdefault(name, space) is space
        ):
            return
        # ``named`` are the keys that the function has asked for. Indexes have read the others.
        key = describe_key(name) if name in space.named else "a key to check a unique index"
        raise errors.UsageError(
            f"a transaction has read {key}, and its function writes that key without tx. The "
            "transaction would lose to that write, so it was not made: use tx[bucket], and pass tx "
            "to the function's helpers"
        )


def _writes_in(step: Any) -> list[AtomicRequest]:
    """The atomic writes that a call has yielded. Their action is not ``READ``, which is 0."""
    requests = step if type(step) is list else [step]
    sent = [it for it in requests if type(it) in (AtomicRequest, AtomicBatch)]
    return [call for request in sent for call in calls_of(request) if call.action]


def _is_named(token: bytes) -> bool:
    """Whether a token was made from a ``request`` id. Others have a date."""
    return token != NO_TOKEN and date_of(token) is None


def _ring_of(session: Access) -> bytes | None:
    topology = session.running().state.ring.topology
    return None if topology is None else topology.cluster_id
