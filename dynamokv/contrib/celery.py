"""A result backend for Celery, which finds it by the URL scheme ``dynamokv://``.

A *chord* is a group of tasks, its *parts*, and one more task, its *body*, which gets their results.
An *atomic* key is one whose writes are decided by consensus. A ``ResultWait`` is the deadline of
one caller that waits for results; within ``applied()``, it is the ``current_wait`` of all reads.

Rules:
    - Results, groups and chords are atomic keys. So the last part of a chord to finish sees the
      results of all others, and no read returns an older state of a task than an earlier read did.
    - The backend behaves like Celery's backend for Redis. So a chord stores its own copy of each
      part's result (``celery_chords``). Celery's base class would only count the parts, and read
      their results from the keys of their tasks.
    - A chord's keys are deleted only after its body was sent, or was marked as failed. So if the
      worker dies in between, the next delivery of its part finishes the chord again.
    - A caller's timeout bounds all reads and retries of its wait (``celery_waits``).
    - An exception that a signal handler raises, such as that of the soft time limit, propagates
      unchanged. It is not reported as a failure of the serializer or of a chord.
    - A result over 1 MiB is split over several keys (``api/large``). A result over 32 MiB makes its
      task fail. If a task's exception and traceback exceed that limit, a short error is stored in
      their place. Otherwise the task would stay pending, and its caller would wait for ever.
    - A worker's writes are retried through an outage, whatever ``result_backend_always_retry``
      says. If the worker gave up, nobody would learn of it: the task would stay pending, or its
      chord would stall. Other calls have a caller who gets the error, so they are retried only with
      that setting.
    - The URL is shown without its parameters, because one of them may be the ring's secret.
"""

from __future__ import annotations

import operator
import re
import traceback
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

import dynamokv
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.large.encoding import encoded
from dynamokv.api.large.heads import BYTES_MAX
from dynamokv.api.plumbing.tracing import traced
from dynamokv.api.serializers.value_size import check_repeats, check_size
from dynamokv.contrib.boot import is_late, serve, store_of
from dynamokv.contrib.extras import extra
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger

with extra("celery"):
    from celery import current_task, states
    from celery.app.task import Context
    from celery.backends.base import KeyValueStoreBackend
    from celery.canvas import maybe_signature
    from celery.exceptions import ChordError
    from celery.result import ResultSet
    from celery.signals import worker_ready
    from celery.utils.time import get_exponential_backoff_interval
    from kombu.exceptions import ContentDisallowed, DecodeError, EncodeError
    from kombu.utils.encoding import bytes_to_str

from dynamokv.contrib.celery_chords import Chord, Part, tasks_of
from dynamokv.contrib.celery_waits import (
    TRANSIENT,
    NestedGroup,
    ResultWait,
    current_wait,
    timeout_of_caller,
)

log = get_logger("dynamokv.celery")

STARTED_LATE: Final = (
    "the member of this host starts only now, for the first task, and its ring has missed it until "
    "then: read app.backend once while the web application loads"
)

BUCKET: Final = "celery"

_KEYS_AT_ONCE: Final = 256
"""The most keys that ``mget`` reads in one batch. Each batch is retried by itself, and is small
enough to be read within a caller's deadline."""

_is_storing: Final = ContextVar("is_storing", default=False)

_failing: Final = ContextVar[tuple[tuple[str, Callable[[], None]], ...]]("failing", default=())
"""The chords whose error callbacks this thread is running. Each has its id, and a function that
ends the chord at once and releases its lock."""


@contextmanager
def _storing() -> Iterator[None]:
    """Mark the calls in this block as storing the outcome of a task, so that they are retried."""
    outer = _is_storing.get()
    try:
        _is_storing.set(True)
        yield
    finally:
        _is_storing.set(outer)


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="get mget get_task_meta wait_for restore_group",
    others="set delete expire store_result forget save_group delete_group apply_chord "
    "set_chord_size add_to_chord on_chord_part_return",
    listings="get_many",
    store="_bucket",
)
class DynamoKVBackend(KeyValueStoreBackend):  # type: ignore[misc]  # Celery has no annotations
    """Stores the results of Celery's tasks in a ring: ``result_backend = "dynamokv://host:7401"``.

    During an outage, a worker retries until it has stored a task's state, and has recorded the end
    of a task that belongs to a chord. The calls that a running task makes to the backend are
    retried too. ``result_backend_max_retries`` limits the number of retries.

    ``result.get(timeout=...)`` keeps its timeout even during an outage, except that each read gets
    at least one second. Even without ``result_backend_always_retry``, ``get`` survives an outage of
    up to 20 seconds that begins after its first read. With that setting, ``result.state`` and
    ``result.ready()``, which have no timeout, retry up to ``result_backend_max_retries`` times.

    If a chord's header is a generator, it is read to its end before the first task is sent. A chord
    expires when none of its header's tasks has ended for ``result_expires``. If one of them ends
    within a day after that, the chord's body fails with ``ChordError``. With Redis, the body would
    stay pending.

    A failed chord is locked while the error callbacks of its body run. A callback may send the same
    chord again, but must not wait for another thread or process to do so.

    Args:
        app: the Celery application. ``result_backend_transport_options["dynamokv"]`` may hold
            further settings of ``dynamokv.from_url``, such as ``secret``.
        url: a URL as for ``dynamokv.from_url``. A semicolon may separate hosts, like a comma.
        options: the arguments that all of Celery's backends take, such as ``expires``.

    Attributes:
        store: the client or member. A member starts in the background, and a client connects at its
            first call. Both connect again after a fork.

    Raises:
        ConfigError: the URL or a setting is invalid.
    """

    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True
    key_t = bytes_to_str

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url, **{"expires_type": float, **options})
        self.failure_expires = self.expires
        if (seconds := app.conf.get("result_failure_expires")) is not None:
            self.failure_expires = self.prepare_expires(seconds, float)
        settings = (app.conf.result_backend_transport_options or {}).get("dynamokv", {})
        self.store = store_of(_with_commas(url or ""), **settings)
        # Unlike a cache entry, a large result must stay even if nobody reads it: ``is_lasting``.
        self._bucket = LargeBucket(self.store.atomic(BUCKET), is_lasting=True)
        # Celery makes its backend at the first use, which may be the sending of the first task.
        callers = (frame.f_code.co_name for frame, _ in traceback.walk_stack(None))
        # ``is_late``: this is a web server that should run a member, and has none open yet.
        if "send_task" in callers and is_late(self.store):
            log.warning(STARTED_LATE)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Any = None) -> Any:
        kwargs = {**(kwargs or {}), "url": self.url, "expires": self.expires}
        return super().__reduce__(args, kwargs)

    def as_uri(self, include_password: bool = False) -> str:
        """Return the URL. Its parameters are left out, unless ``include_password`` is true."""
        url: str = self.url
        return url if include_password else url.partition("?")[0]

    @property
    def always_retry(self) -> bool:
        """Whether the present call is retried. Celery reads this after each error."""
        is_in_task = bool(current_task) and not current_task.request.called_directly
        return self._retries_all or _is_storing.get() or is_in_task

    @always_retry.setter
    def always_retry(self, setting: bool) -> None:
        self._retries_all = setting

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        """Return whether a retry may cure this error."""
        return isinstance(exc, TRANSIENT)

    def _retried[T](self, call: Callable[[], T]) -> T:
        """Retry a call as Celery does. Celery itself retries only ``get`` and ``set``."""
        retries = 0
        while True:
            try:
                return call()
            except TRANSIENT as error:
                if not self.always_retry or retries >= self.max_retries:
                    raise
                log.warning("a call of the result backend failed, and is retried: %s", error)
            retries += 1
            least = self.base_sleep_between_retries_ms
            most = self.max_sleep_between_retries_ms
            pause_ms = get_exponential_backoff_interval(least, retries, most, full_jitter=True)
            self._sleep(pause_ms / 1000)

    def _sleep(self, amount: float) -> None:
        """The pause between retries, also between those of Celery."""
        (current_wait.get() or ResultWait(None)).sleep(amount)

    def _read[T](self, call: Callable[[], T]) -> T:
        """Run a read within the deadline of the current wait, if there is one. ``wait.read`` also
        retries during a short outage. With ``always_retry``, the callers of this method retry
        instead, so the read goes through ``wait.run``, which does not."""
        wait = current_wait.get()
        if wait is None:
            return call()
        return wait.run(call) if self.always_retry else wait.read(call)

    def encode(self, data: Any) -> Any:
        """Serialize a value. If the value is far too large, return a placeholder instead. Writing
        that placeholder raises ``ValueTooLarge``."""
        return encoded(self._serialize, data)

    def _serialize(self, data: Any) -> Any:
        """Celery's ``encode``, which first raises ``ValueTooLarge`` for data that cannot fit. It
        also unwraps the exception of a signal handler, which kombu would report as its own."""
        if self.serializer in ("json", "msgpack"):
            # Compression may make a large value fit. So with compression, a value is refused here
            # only if it refers to the same objects so often that encoding them all would take too
            # much.
            check = check_repeats if self.app.conf.get("result_compression") else check_size
            check(data, BYTES_MAX)
        try:
            return super().encode(data)
        except EncodeError as error:
            _raise_interrupt(error)
            raise

    def decode(self, payload: Any) -> Any:
        """The reverse of ``encode``."""
        try:
            return super().decode(payload)
        except DecodeError as error:
            _raise_interrupt(error)
            raise

    # --- keys -------------------------------------------------------------------------------------

    def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        return self._read(partial(self._bucket.get, key))

    def mget(self, keys: list[str]) -> list[Any]:
        """Return the values of many keys in their order, with None for a missing key."""
        values: list[Any] = []
        for start in range(0, len(keys), _KEYS_AT_ONCE):
            get_all = partial(self._get_all, keys[start : start + _KEYS_AT_ONCE])
            values += self._retried(partial(self._read, get_all))
        return values

    def _get_all(self, keys: list[str]) -> list[Any]:
        stored = self._bucket.batch_get(keys, partial=True)
        stored.raise_for_errors()
        return [stored[key] for key in keys]

    def set(self, key: str, value: str | bytes) -> None:
        """Store a value for ``result_expires``."""
        self._set_with_state(key, value, states.SUCCESS)

    def _set_with_state(self, key: str, value: str | bytes, state: str) -> None:
        """Celery stores a task's result through this hook. A failure has its own expiry."""
        seconds = self.failure_expires if state == states.FAILURE else self.expires
        self._bucket.put(key, value, ttl=seconds or None)

    def delete(self, key: str) -> None:
        """Delete a key."""
        if self._retried(lambda: self._bucket.delete(key)) and not self.expires:
            self._bucket.sweep(key)  # The parts of a large result would never expire.

    def expire(self, key: str, value: float | None) -> bool:
        """Let a key expire in ``value`` seconds, or never for 0. Returns whether the key exists."""
        return self._retried(lambda: self._bucket.expire(key, value or None))

    # --- tasks ------------------------------------------------------------------------------------

    def store_result(self, task_id: str, result: Any, state: str, *more: Any, **named: Any) -> Any:
        """Store the state and result of a task, and retry during an outage."""
        with _storing():
            return super().store_result(task_id, result, state, *more, **named)

    def _store_result(
        self, task_id: str, result: Any, state: str, *details: Any, **options: Any
    ) -> Any:
        """If a result is too large, fail its task. If a failure is too large, store a short error
        in its place."""
        try:
            return super()._store_result(task_id, result, state, *details, **options)
        except dynamokv.ValueTooLarge as cause:
            # Celery treats this error as a failure of the task, and not as one of the worker.
            error = EncodeError(f"the {state} result of task {task_id} cannot be stored: {cause}")
            if state not in states.EXCEPTION_STATES:
                raise error from cause
        short_error = self.encode_result(error, state)
        # An empty request, because Celery may store a request's children and arguments too.
        return super()._store_result(task_id, short_error, state, request=Context())

    def get_task_meta(self, task_id: str, cache: bool = True) -> Any:
        """Return the state and result of a task. If ``result.get(timeout=...)`` is the caller, that
        timeout applies to this read."""
        with (current_wait.get() or ResultWait(timeout_of_caller())).applied():
            return super().get_task_meta(task_id, cache)

    # --- waiting ----------------------------------------------------------------------------------

    def wait_for_pending(
        self,
        result: Any,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_message: Callable[[Any], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        callback: Callable[[str, Any], object] | None = None,
        propagate: bool = True,
    ) -> Any:
        """Wait for one task, and return its result or raise its error."""
        meta = self.wait_for(result.id, timeout, interval, no_ack, on_interval, on_message)
        result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
        on_message: Callable[[Any], object] | None = None,
    ) -> Any:
        """Wait until a task is ready, and return its state and result. This watches the task's key,
        so it returns without waiting for the end of an ``interval``.

        Raises:
            celery.exceptions.TimeoutError: the task is not ready after ``timeout`` seconds.
        """
        wait = ResultWait(timeout)
        key = self.get_key_for_task(task_id)
        seen = None  # the key's entry at the last wake-up
        reported = None  # the last state that ``on_message`` has got
        while True:
            with wait.applied():
                meta = self.get_task_meta(task_id)
                if on_message and meta["status"] != states.PENDING and repr(meta) != reported:
                    reported = repr(meta)  # Two copies of an exception are not equal.
                    on_message(meta)
                if on_interval:
                    on_interval()  # As with Redis, even if ready: it raises a parent task's error.
            if meta["status"] in states.READY_STATES:
                return meta
            pause = wait.within(interval)
            try:
                # This returns the key's entry once it differs from ``seen``; None after the pause.
                seen = wait.run(partial(self._bucket.wait, key, seen, timeout=pause)) or seen
            except TRANSIENT:
                wait.sleep(pause)  # Poll instead: the next read raises if the ring is away.

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        no_ack: bool = True,
        on_message: Callable[[Any], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        READY_STATES: Collection[str] = states.READY_STATES,
    ) -> Iterator[tuple[str, Any]]:
        """Yield the id and the state of each task when it is ready, polling every ``interval``.

        Raises:
            celery.exceptions.TimeoutError: a task is not ready after ``timeout`` seconds.
        """
        wait = ResultWait(timeout)
        rounds = 0
        pending: dict[str, Any] = dict.fromkeys(task_ids)  # each with its last stored state
        for task_id in [known_id for known_id in pending if known_id in self._cache]:
            if (meta := self._cache[task_id])["status"] in READY_STATES:
                del pending[task_id]
                yield task_id, meta
        while True:
            ids = list(pending)
            with wait.applied():
                values = self.mget([self.get_key_for_task(task_id) for task_id in ids])
            for task_id, value in zip(ids, values, strict=True):
                if value is None or value == pending[task_id]:
                    continue
                meta = self.decode_result(value)
                pending[task_id] = value
                if on_message:
                    on_message(meta)
                if meta["status"] in READY_STATES:
                    del pending[task_id]
                    self._cache[task_id] = meta
                    yield task_id, meta
            rounds += 1
            if not pending or rounds == max_iterations:
                return
            if on_interval:
                on_interval()
            wait.sleep(0.5 if interval is None else interval)

    def iter_native(
        self, result: Any, timeout: float | None = None, **options: Any
    ) -> Iterator[tuple[str, Any]]:
        """Yield the id and the state of each member of a group when it is ready. For a nested
        group, yield its members. As with Redis, each result object remembers its state."""
        self._ensure_not_eager()
        unready: dict[str, list[Any]] = {}
        for task in tasks_of(result):
            if not task._cache:
                unready.setdefault(task.id, []).append(task)
        # Celery would wait for a nested group without a timeout. So such a group is yielded only
        # when it ``is_decided``. That is when all its tasks are ready, or when one of its tasks or
        # of their parent tasks has failed. ``watched`` has the ids of those tasks and parents.
        singles = set()
        nested = []
        for member in result.results:
            if isinstance(member, ResultSet):
                nested.append(NestedGroup(member))
            elif member._cache:
                yield member.id, member._cache
            else:
                singles.add(member.id)
        metas = self.get_many(
            singles.union(*(inner.watched for inner in nested)), timeout, **options
        )
        while True:
            yield from (
                (inner.group.id, inner.group.results) for inner in nested if inner.is_decided
            )
            nested = [inner for inner in nested if not inner.is_decided]
            if not nested and not singles:
                return
            task_id, meta = next(metas)
            for task in unready.pop(task_id, ()):
                task._maybe_set_cache(meta)
            for inner in nested:
                inner.note(task_id, meta["status"])
            if task_id in singles:
                singles.remove(task_id)
                yield task_id, meta

    # --- chords -----------------------------------------------------------------------------------

    def _chord(self, group_id: str) -> Chord:
        return Chord(self, self._bucket, self._retried, group_id)

    def apply_chord(self, header_result_args: Any, body: Any, **options: Any) -> None:
        """Open a chord. Celery calls this before it sends the first part."""
        group_id = header_result_args[0]
        for failing_id, end_now in _failing.get():
            if failing_id == group_id:  # An error callback sends its own chord again.
                end_now()
        self._chord(group_id).begin(self.app.GroupResult(*header_result_args))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Note the number of a chord's parts. Celery calls this before it sends the last one."""
        self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        """Let a running chord wait for one more part."""
        with _storing():
            self._chord(group_id).grow()

    def on_chord_part_return(self, request: Any, state: str, result: Any, **options: Any) -> None:
        """Note a finished part of a chord. After the last one, send the body, or fail it."""
        if request.id and request.group and request.chord:
            with _storing():
                self._count_part(request, state, result)

    def _count_part(self, request: Any, state: str, result: Any) -> None:
        chord = self._chord(request.group)
        # ``note`` records the part, and returns whether the chord may be complete, or has expired.
        if chord.note(Part(str(request.id), request.group_index, state, result)):
            while not self._finish(chord, maybe_signature(request.chord, app=self.app)):
                log.warning("the lock of chord %s was lost, and is taken again", request.group)

    def _finish(self, chord: Chord, body: Any) -> bool:
        """If the chord is complete or has expired, send or fail its body, and then delete its keys.
        Returns False if the chord's lock was lost before that, so that the caller tries again."""
        with ExitStack() as locked:
            lock = locked.enter_context(_locked(chord))
            try:
                results = _joined(chord)
                if results is None:
                    return True
                if not lock.held:
                    return False
                self._send(body, results)
            except ChordError as error:
                if not lock.held:
                    return False
                log.exception("Chord %r raised: %r", chord.id, error)
                # A callback that has outlasted the lock must not run again. The chord's keys then
                # stay until they expire, because someone else may be using them.
                if self._fail(chord, body, error, unlock=locked.close) or not lock.held:
                    return True
            _end(chord)
            return True

    def _fail(self, chord: Chord, body: Any, error: ChordError, unlock: Callable[[], None]) -> bool:
        """Run the body's error callbacks, and mark the body as failed. Returns whether a callback
        has sent the chord again. That needs the lock and an empty log, so the failed chord has
        then been ended already."""
        has_ended = False

        def end_now() -> None:
            nonlocal has_ended
            if not has_ended:
                # Celery marks the body only after the callbacks, and the worker may die before.
                for task in tasks_of(body.freeze()):
                    task.backend.mark_as_failure(task.id, error)
                _end(chord)
                has_ended = True
                unlock()

        outer = _failing.get()
        try:
            _failing.set((*outer, (chord.id, end_now)))
            self.chord_error_from_stack(body, error)
        finally:
            _failing.set(outer)
        return has_ended

    def _send(self, body: Any, results: list[Any]) -> None:
        # Celery 5.7 waits between its attempts to publish a callback.
        publish = getattr(self.app.amqp, "_retry_publish", operator.call)
        try:
            publish(body.delay, results)
        except Exception as error:
            _raise_interrupt(error)
            raise ChordError(f"Callback error: {error!r}") from None


def _raise_interrupt(error: Exception) -> None:
    """Raise the exception of a signal handler, if this error is one or wraps one. kombu gives its
    serializer's errors the traceback of the exception that they replace."""
    replaced = error.__context__ if isinstance(error, (DecodeError, EncodeError)) else None
    raise_interrupt(replaced or error)


@contextmanager
def _locked(chord: Chord) -> Iterator[dynamokv.Lock]:
    """Hold a chord's lock. Losing it raises no error, so check ``held`` before each step."""
    with suppress(dynamokv.LockLost), chord.locked() as lock:
        yield lock


def _joined(chord: Chord) -> list[Any] | None:
    """The results of a chord, or None if it is incomplete or has ended. A result that cannot be
    decoded fails the chord. An outage does not: its error propagates, and the chord stays open
    until Celery delivers the part again."""
    try:
        return chord.results()
    except (DecodeError, ContentDisallowed) as error:
        raise ChordError(f"Join error: {error!r}") from None


def _end(chord: Chord) -> None:
    """Delete the keys of a finished chord. An outage is logged and not raised, because after an
    error here, Celery would report the part again, and the body would run twice."""
    try:
        chord.end()
    except TRANSIENT as error:
        log.warning("the keys of a finished chord stay until they expire: %s", error)


def _with_commas(url: str) -> str:
    """The URL with commas between its hosts, where Celery's other backends have semicolons."""
    return re.sub(r"^\w+://[^/?]*", lambda hosts: hosts[0].replace(";", ","), url)


def _start_member(sender: Any, **_: Any) -> None:
    """Join in the main process of a worker. The ring needs this member also while the worker is
    idle, and the processes of the pool come and go."""
    backend = sender.app.backend
    if isinstance(backend, DynamoKVBackend) and not isinstance(backend.store, dynamokv.Client):
        serve(backend.store)


worker_ready.connect(_start_member)
