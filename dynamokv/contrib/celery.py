"""A result backend for Celery, which finds it by the URL scheme ``dynamokv://``.

Rules:
    - Results, groups and chord counters are atomic keys. So the part of a chord that counts last
      reads the results of all others, and no task's state goes back.
    - A chord counts the tasks of nested groups too, as with Redis. Celery's base class counts a
      nested group as one part, and a worker then waits for tasks that it has yet to run. It also
      loads the whole group for each part. So only the last part is passed on to it.
    - A result over the size limit fails its task. A failure over the limit is stored without its
      details. Otherwise the task would stay pending, and its caller would wait for ever.
    - ``result_backend_always_retry`` also covers the calls that Celery makes for chords and groups.
      A part that is not counted would stall its chord.
    - The URL is shown without its parameters, because one of them may be the ring's secret.
"""

from __future__ import annotations

import logging
import math
import re
import time
from collections.abc import Callable
from copy import copy
from typing import Any, Final, TypeVar
from uuid import uuid4

import dynamokv

try:
    from celery import states
    from celery.app.task import Context
    from celery.backends.base import KeyValueStoreBackend
    from celery.signals import worker_ready
    from celery.utils.time import get_exponential_backoff_interval
    from kombu.exceptions import EncodeError
    from kombu.utils.encoding import bytes_to_str
except ImportError as error:
    text = f"{error}: pip install 'dynamokv[celery]'"
    raise type(error)(text, name=error.name) from error

T = TypeVar("T")

log = logging.getLogger("dynamokv.celery")

BUCKET: Final = "celery"

_SIZE_UNIT: Final = 1 << 32
"""A chord's counter is its size times this, plus its finished parts: one call returns both."""

_TRANSIENT: Final = (dynamokv.QuorumError, dynamokv.Overloaded, dynamokv.JoinTimeout)
"""Errors of a ring that is unreachable or busy."""


class DynamoKVBackend(KeyValueStoreBackend):  # type: ignore[misc]  # Celery has no annotations
    """Stores the results of Celery's tasks in a ring: ``result_backend = "dynamokv://host:7401"``.

    Args:
        app: the Celery application. ``result_backend_transport_options["dynamokv"]`` may hold
            further settings of ``dynamokv.from_url``, such as ``secret``.
        url: a URL as for ``dynamokv.from_url``. A semicolon may separate hosts, like a comma.
        options: the arguments that all of Celery's backends take, such as ``expires``.

    Attributes:
        store: the client or member. It connects at its first call, and again after a fork.

    Raises:
        ConfigError: the URL or a setting is invalid.
    """

    implements_incr = True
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
        self.store = dynamokv.from_url(_with_commas(url or ""), **settings)
        self._bucket = self.store.atomic(BUCKET)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Any = None) -> Any:
        kwargs = {**(kwargs or {}), "url": self.url, "expires": self.expires}
        return super().__reduce__(args, kwargs)

    def as_uri(self, include_password: bool = False) -> str:
        """Return the URL. Its parameters are left out, unless ``include_password`` is true."""
        url: str = self.url
        return url if include_password else url.partition("?")[0]

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        """Return whether ``result_backend_always_retry`` applies to this error."""
        return isinstance(exc, _TRANSIENT)

    def _retried(self, call: Callable[[], T]) -> T:
        """Retry as Celery does around ``get`` and ``set``. It leaves the other calls to us."""
        retries = 0
        while True:
            try:
                return call()
            except _TRANSIENT as error:
                if not self.always_retry or retries >= self.max_retries:
                    raise
                log.warning("a call of the result backend failed, and is retried: %s", error)
            retries += 1
            least, most = self.base_sleep_between_retries_ms, self.max_sleep_between_retries_ms
            time.sleep(get_exponential_backoff_interval(least, retries, most, True) / 1000)

    # --- keys -------------------------------------------------------------------------------------

    def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        return self._bucket.get(key)

    def mget(self, keys: list[str]) -> list[Any]:
        """Return the values of many keys in their order, with None for a missing key."""
        return self._retried(lambda: self._get_all(keys))

    def _get_all(self, keys: list[str]) -> list[Any]:
        found = self._bucket.batch_get(keys)
        found.raise_for_errors()
        return [found[key] for key in keys]

    def set(self, key: str, value: str | bytes) -> None:
        """Store a value for ``result_expires``."""
        self._set_with_state(key, value, states.SUCCESS)

    def _set_with_state(self, key: str, value: str | bytes, state: str) -> None:
        seconds = self.failure_expires if state == states.FAILURE else self.expires
        self._bucket.put(key, value, ttl=seconds or None)

    def delete(self, key: str) -> None:
        """Delete a key."""
        self._retried(lambda: self._bucket.delete(key))

    def expire(self, key: str, value: float | None) -> bool:
        """Let a key expire in ``value`` seconds, or never for 0. Returns whether the key exists."""
        return self._retried(lambda: self._bucket.touch(key, value or None))

    # --- tasks ------------------------------------------------------------------------------------

    def _store_result(
        self, task_id: str, result: Any, state: str, *details: Any, **options: Any
    ) -> Any:
        try:
            return super()._store_result(task_id, result, state, *details, **options)
        except dynamokv.ValueTooLarge as cause:
            # Celery treats this error as a failure of the task, and not as one of the worker.
            error = EncodeError(f"the {state} result of task {task_id} cannot be stored: {cause}")
            if state not in states.EXCEPTION_STATES:
                raise error from cause
        short = self.encode_result(error, state)
        return super()._store_result(task_id, short, state, request=Context())

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
    ) -> Any:
        """Wait until a task is ready, and return its state and result. This watches the task's key,
        so it returns without waiting for the end of an ``interval``.

        Raises:
            celery.exceptions.TimeoutError: the task is not ready after ``timeout`` seconds.
        """
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        key, seen = self.get_key_for_task(task_id), None
        while True:
            meta = self.get_task_meta(task_id)
            if on_interval:
                on_interval()  # Also when ready, as with Redis: it raises a failed parent's error.
            if meta["status"] in states.READY_STATES:
                return meta
            left = deadline - time.monotonic()
            if left <= 0:
                raise self.TimeoutError("The operation timed out.")
            pause = min(interval, left)
            try:
                seen = self._bucket.wait(key, seen, timeout=pause) or seen
            except (*_TRANSIENT, dynamokv.UpgradeRequired):
                time.sleep(pause)  # Poll instead: the next read raises if the ring is away.

    # --- chords -----------------------------------------------------------------------------------

    def _apply_chord_incr(self, header_result_args: Any, body: Any, **options: Any) -> None:
        # A chord that is sent again has the same id, and an unfinished run has left its count.
        self.delete(self.get_key_for_chord(header_result_args[0]))
        super()._apply_chord_incr(header_result_args, body, **options)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Note the number of a chord's parts. Celery calls this before it sends the last one."""
        key = self.get_key_for_chord(group_id)
        noted = self._retried(lambda: self._bucket.get(key, 0)) // _SIZE_UNIT
        self._add(key, (chord_size - noted) * _SIZE_UNIT)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **options: Any) -> None:
        """Count a finished part of a chord, and send the chord's body after the last one."""
        if not (request.group and request.chord):
            return
        # Celery 5.7 has a setting for how long the keys of a running chord stay.
        seconds = getattr(self, "_chord_result_expires", self.expires)
        group_exists = self.expire(self.get_key_for_group(request.group), seconds)
        if request.id:
            self.expire(self.get_key_for_task(request.id), seconds)
        if group_exists:
            counter = self.get_key_for_chord(request.group)
            size, count = divmod(self._add(counter, 1), _SIZE_UNIT)
            if count != size:
                self.expire(counter, seconds)
                return
        # The base class sends the body, or fails it if the group or a part has no good result.
        request = copy(request)
        request.chord = {**request.chord, "chord_size": 1}
        super().on_chord_part_return(request, state, result, **options)

    def incr(self, key: str) -> int:
        """Return 1. The base class sees only the last part of a chord, as a chord of one part."""
        return 1

    def _add(self, key: str, delta: int) -> int:
        """Add to a counter. All retries of the call share one idempotency key."""
        ttl, request = self.expires or None, uuid4().bytes
        return self._retried(lambda: self._bucket.incr(key, delta, ttl=ttl, request=request))


def _with_commas(url: str) -> str:
    """The URL with commas between its hosts, where Celery's other backends have semicolons."""
    return re.sub(r"^\w+://[^/?]*", lambda hosts: hosts[0].replace(";", ","), url)


def _start_member(sender: Any, **_: Any) -> None:
    """Join in the main process of a worker. The ring needs this member also while the worker is
    idle, and the processes of the pool come and go."""
    backend = sender.app.backend
    if isinstance(backend, DynamoKVBackend) and not isinstance(backend.store, dynamokv.Client):
        backend.store.start()


worker_ready.connect(_start_member)
