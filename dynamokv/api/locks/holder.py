"""The holder: what locks and elections share in the blocking and the asyncio API.

Each acquisition of a lock is a ``Lease``. Several threads or tasks may share one lock object, and
its ``on_lost`` callback may release it too, so ``release()`` has to find out which lease its caller
means. This class does that, and checks arguments. The subclasses only add the waiting.

Rules:
    - Any thread or task may release a lock, as with ``threading.Lock``.
    - ``on_lost`` has the context variables of the call that acquired the lock.
    - ``on_lost`` acts for the thread or task that acquired the lost lease, its *owner*. If
      ``on_lost`` has released the lock, the owner's own ``release()`` frees nothing. Otherwise it
      could release the lease of another thread, which has acquired the same lock object since.
    - The release of a lost lock raises ``LockLost``, except in ``on_lost``. The caller has to learn
      that its work was not protected to the end.
"""

from __future__ import annotations

import abc
import contextlib
from collections import deque
from collections.abc import Callable, Iterator
from contextvars import copy_context
from functools import partial
from weakref import WeakSet

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.locks.lease import REPLY_SECONDS, Candidacy, Lease, terms_of
from dynamokv.api.plumbing.calls import Call, Key
from dynamokv.api.plumbing.drivers import Until, seconds_to_wait
from dynamokv.api.plumbing.handles import BaseStore, Handle
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, log
from dynamokv.api.plumbing.sessions.waiters import ANSWER_GRACE_SECONDS, STUCK
from dynamokv.errors import DynamoKVError, LockLost, Overloaded, UsageError, repr_of
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import ignoring
from dynamokv.wire.messages.atomic import Action


class Holder(Handle, abc.ABC):
    """The base of a lock, and of a candidate in an election."""

    _blocks = False
    """Whether it belongs to the blocking API."""

    def __init__(
        self, store: BaseStore, name: Key, ttl: Duration, on_lost: Callable[[], object] | None
    ) -> None:
        if on_lost is not None and not callable(on_lost):
            raise UsageError(
                f"on_lost must be a function without arguments, not {repr_of(on_lost)}"
            )
        self._store = store
        self._session = store._session
        self._terms = terms_of(store._scope, name, ttl)
        self._scope = self._terms.scope  # adapters read it from any handle, through ``Internals``
        self._on_lost = on_lost
        self._lease: Lease | None = None
        # The leases that wait for this lock object. Each scheduler (the event loop that renews
        # leases) has its own queue, because a forked child must not wait behind its parent's
        # leases.
        self._queues: dict[Scheduler, deque[Lease]] = {}
        # The threads or tasks that run ``on_lost``, and the lease that each acts on.
        self._handlers: dict[object, Lease] = {}
        # The owners whose lost lease another caller has released. Their own release frees nothing.
        self._released_for: WeakSet[object] = WeakSet()

    @property
    def held(self) -> bool:
        """True if this object currently holds the lock or is the elected leader. It turns False
        before another process can take over. The check is local, and cheap to repeat."""
        lease = self._lease
        return lease is not None and lease.held

    @property
    def token(self) -> int:
        """The fencing token: a number that increases with each new holder of the lock, or 0 before
        the first acquisition. Send it with writes to an external system, such as a database, so
        that the system can reject writes from a former holder."""
        lease = self._lease
        return 0 if lease is None or lease.inherited else lease.token

    def _describe(self) -> str:
        return f"{self._terms.name!r}, {'held' if self.held else 'not held'}"

    @abc.abstractmethod
    def _caller(self) -> object:
        """The present thread or task."""

    @abc.abstractmethod
    def _call_on_lost(self, lease: Lease) -> None:
        """Call the application's ``on_lost`` within ``_handling``."""

    def _locked(self) -> Call[bool]:
        """Whether anyone holds the lock. It is held if its key has a value, which the answer to a
        read reports as ``applied``."""
        scope, name, _ = self._terms
        return (yield from atomic_calls.ask(scope, name, None, Action.READ)).applied

    def _current(self) -> Lease | None:
        """The lease that this process has acquired, and not released. A lease is ``wanted`` until
        its release, even if it is lost, and ``inherited`` in a forked child."""
        lease = self._lease
        return lease if lease is not None and lease.wanted and not lease.inherited else None

    def _way_to_application(self, scheduler: Scheduler) -> Callable[[Callable[[], None]], None]:
        """A function by which the scheduler can later run ``on_lost`` for the present caller."""
        return partial(scheduler.call_application, blocks=self._blocks)

    def _new[L: Lease](self, kind: type[L]) -> L:
        """A lease that is not acquired yet, whose loss runs ``on_lost`` in the caller's context."""
        scheduler = self._session.scheduler()
        call_application = self._way_to_application(scheduler)
        context = copy_context()

        def on_lost(lease: Lease) -> None:
            call_application(partial(context.copy().run, self._call_on_lost, lease))

        return kind(scheduler, self._terms, self._queues.setdefault(scheduler, deque()), on_lost)

    def _new_candidacy(self) -> Candidacy:
        if self._current() is not None:
            raise UsageError("this election is already running: call elect() for a new candidate")
        self._lease = candidacy = self._new(Candidacy)
        candidacy.owner = self._caller()
        return candidacy

    def _new_lease(self, timeout: float | None) -> Lease:
        """The lease for a call of ``acquire``."""
        caller = self._caller()
        current = self._current()
        lease = self._new(Lease)
        handled = self._handlers.get(caller)
        lease.owner = caller if handled is None else handled.owner
        if current is not None and current.owner is lease.owner:
            if current.lost:
                current.release()
            elif timeout is None:
                raise UsageError(
                    "the lock is held by this caller already, and is not reentrant: "
                    "release() it first"
                )
        return lease

    def _acquire(self, lease: Lease, timeout: float | None) -> Call[bool]:
        """Wait for a lease. If the wait ends early, as by a cancellation, the lease is given back,
        even if the ring grants it only afterwards."""
        # The event loop answers by the timeout, unless it is blocked, as in a paused process.
        seconds = None if timeout is None else max(timeout, REPLY_SECONDS) + ANSWER_GRACE_SECONDS
        try:
            # ``Until`` starts ``lease.acquire`` on the scheduler, and waits for its result.
            result = yield Until(lease.scheduler, partial(lease.acquire, timeout), seconds)
            if isinstance(result, DynamoKVError):
                raise result
            # The result is whether the lease was taken, or None if the loop has not answered.
            if result is None:
                raise Overloaded(f"the lock {self._terms.name!r} was not acquired: {STUCK}")
            if result:
                self._lease = lease
                self._released_for.discard(lease.owner)
                if self._caller() in self._handlers:
                    self._handlers[self._caller()] = lease
            return bool(result)
        except BaseException:
            lease.release()
            raise

    def _to_release(self, *, must_be_held: bool) -> tuple[Lease | None, bool]:
        """The lease that a call of ``release`` ends, if any, and whether the caller has to be told
        that the lock was lost."""
        caller = self._caller()
        lease = self._current()
        handled = self._handlers.get(caller)
        if handled is not None:
            # The caller is ``on_lost``, which releases only the lease that it acts on.
            lease = handled if handled.wanted else None
            is_lost = False
        elif caller in self._released_for and (lease is None or lease.owner is not caller):
            # The caller's lease was lost, and another caller has released it already.
            self._released_for.discard(caller)
            return None, True
        elif lease is None:
            last = self._lease
            # It is no mistake to release a lease that was inherited through a fork.
            is_inherited = last is not None and last.inherited
            is_lost = last is not None and last.lost and not is_inherited
            if must_be_held and not (is_lost or is_inherited):
                raise UsageError("the lock is not held: acquire() it first")
        else:
            is_lost = lease.lost
        # ``on_lost`` or another caller releases in the owner's place, so the owner's own release
        # has to free nothing.
        if lease is not None and (handled or (lease.lost and lease.owner is not caller)):
            self._released_for.add(lease.owner)
        return lease, is_lost

    def _report_loss(self, raised: BaseException | None = None) -> None:
        """Raise ``LockLost``. But if the ``with`` block has ``raised`` an exception, add a note to
        that exception instead. It must not be replaced, because it may be a cancellation, or the
        application's reaction to the loss."""
        text = (
            f"the lock {self._terms.name!r} was lost before it was released, so another holder may "
            "have had it meanwhile: check what it protects"
        )
        if raised is None:
            raise LockLost(text)
        with ignoring(AttributeError):  # a frozen dataclass takes no note
            raised.add_note(text)

    @contextlib.contextmanager
    def _handling(self, lease: Lease) -> Iterator[None]:
        """Wraps the call of ``on_lost``. A ``release`` within it applies to this lease, and an
        error is logged."""
        caller = self._caller()
        self._handlers[caller] = lease
        try:
            yield
        except Exception:
            log.exception("on_lost of the lock %r raised an error", self._terms.name)
        finally:
            self._handlers.pop(caller, None)
            lease.loss_handled()  # a candidate competes again only from now on

    def _release_seconds(self) -> float:
        """The longest wait for a release. It allows for three requests: a renewal that is under
        way, a repetition of that renewal, and the delete."""
        return 3 * self._terms.scope.budget_ms / 1000 + ANSWER_GRACE_SECONDS


def timeout_of(blocking: bool | Duration | None, timeout: Duration | None) -> float | None:
    """The seconds that ``acquire`` may wait; None for no limit. Raises ``UsageError``."""
    if blocking is not True and blocking is not None:
        if timeout is not None:
            raise UsageError(
                f"acquire({repr_of(blocking)}) takes no timeout: pass blocking or timeout"
            )
        # False means no wait, and a duration in place of ``blocking`` is the timeout.
        timeout = blocking or 0
    return seconds_to_wait(timeout)
