"""What a process observes of its own calls, for operators: the slow calls, and the hot keys.

The API times each call, and passes a slow one to ``note_slow``. The API also answers *local reads*
from caches in this process, and no member sees those reads. So their keys are sampled here, while
the command ``top`` runs.

This base class only collects. In a worker or a client, a subclass sends the findings to a member.
In a member, a subclass keeps them, and adds what each slow call has waited for.

A *name* is a key with its bucket. ``KEY_CALLS`` are the types of requests that read or write keys.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynamokv.ports import CopyReader
from dynamokv.records import counters
from dynamokv.records.keys import is_lease_name
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.calls.sampling import KeySample, Taps
from dynamokv.runtime.latency import KEY_CALLS, Latencies
from dynamokv.util.gil import HAS_GIL
from dynamokv.util.real_time import monotonic
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import INCREMENT, READ, WRITE, Action, decode_call
from dynamokv.wire.messages.inspection import SlowCall
from dynamokv.wire.schema import is_of_lease_holder, is_write

SLOW_SECONDS: Final = 0.05
"""A call that takes longer is slow. That is ten times a synced write. Twice in this time, a member
looks at what its requests are waiting for, so that it can name the cause of a slow call."""

SLOW_CALLS_MAX: Final = 128
"""How many of its latest slow calls a process keeps."""

APART_SECONDS: Final = 0.01
"""While ``SLOW_CALLS_MAX`` calls are unreported, at most one more is noted in this time. To note
all would slow an overloaded process."""

SHARE_MIN: Final = 1 / 4
"""A wait is named as the cause of a slow call only if it took this share of the call's time."""


class CallObserver:
    """The observer of one runtime.

    Attributes:
        local_copies: returns this process's cache for the buckets with ``max_stale``, whose reads
            may return outdated values. It returns None if there is no such cache.
    """

    def __init__(self, local_copies: Callable[[], object] = lambda: None) -> None:
        self.local_copies = local_copies
        self._process = f"{os.uname().nodename}/{os.getpid()}"
        self._unreported: deque[SlowCall] = deque(maxlen=SLOW_CALLS_MAX)
        self._noted_at = 0.0
        self._local_reads = KeySample()
        self._taps = Taps()

    def note_slow(self, requests: Sequence[Any], began: float, cpu_seconds: float = 0.0) -> None:
        """A slow call, which began at this monotonic time, has just ended. Any thread may call.
        ``cpu_seconds``: the CPU time that this process has used during the call."""
        now = monotonic()
        if now < self._noted_at + APART_SECONDS and len(self._unreported) == SLOW_CALLS_MAX:
            return
        if not requests or not KEY_CALLS.issuperset(map(type, requests)):
            return
        self._noted_at = now
        duration_ms = round((now - began) * 1000)
        call = SlowCall(
            process=self._process,
            action=_action_of(requests[0]),
            name=names_of(requests[0])[0],
            keys=sum(map(len, map(names_of, requests))),
            since_ms=max(0, time.time_ns() // 1_000_000 - duration_ms),
            duration_ms=duration_ms,
            cpu_ms=max(0, round(cpu_seconds * 1000)) if HAS_GIL else 0,
        )
        self._unreported.append(call)

    def timed_if_lock(self, request: Any, waiter: ReplyFuture, latencies: Latencies) -> ReplyFuture:
        """The future to submit with a background request: ``waiter``, with a timer around it if the
        request writes a lock. Each attempt is timed alone, so that waiting for another holder to
        release the lock does not count as a slow call."""
        return _TimedReply(self, latencies, request, waiter) if _is_lock_write(request) else waiter

    def on_link(self, peer: bytes) -> None:
        """For subclasses: the connection to this member was made, or broke."""

    def close(self) -> None:
        self._taps.remove()

    def _take_slow(self) -> list[SlowCall]:
        """For subclasses: remove the slow calls that are unreported, and return them."""
        return [self._unreported.popleft() for _ in range(len(self._unreported))]

    def _tap_local_reads(self, table: CopyReader | None) -> None:
        """Sample the hits of both caches: the ``table`` of values that are known to be up to date,
        and the cache of ``local_copies``. A *tap* is a temporary wrapper around a cache's method
        for look-ups."""
        self._taps.set(table, "get", self._local_reads.add_hit)
        self._taps.set(self.local_copies(), "find", self._local_reads.add_hit)


class _TimedReply:
    """A ``ReplyFuture`` that times its request, and logs it if it is slow. It lives on the loop."""

    def __init__(
        self, observer: CallObserver, latencies: Latencies, request: Any, waiter: ReplyFuture
    ) -> None:
        self._latencies = latencies
        self._observer = observer
        self._request = request
        self._waiter = waiter
        self._began = monotonic()
        self.done = waiter.done
        self.set_exception = waiter.set_exception

    def set_result(self, result: m.Message, /) -> None:
        seconds = monotonic() - self._began
        self._latencies.add(self._request, seconds)
        if seconds > SLOW_SECONDS:
            self._observer.note_slow([self._request], self._began)
        self._waiter.set_result(result)


def names_of(request: Any) -> Sequence[bytes]:
    """The names in a request of ``KEY_CALLS``; none for any other."""
    if type(request) is m.Touch:
        return (request.name,)
    return request.names if type(request) in KEY_CALLS else ()


def cause_in_caller(call: SlowCall) -> str:
    """The cause of a slow call for which no member has seen a wait. If the caller's process has
    used much CPU time during the call, other threads are taken to have held the GIL."""
    return "gil" if call.cpu_ms > call.duration_ms * SHARE_MIN else "unknown"


def _is_lock_write(request: Any) -> bool:
    """A lock is stored as an atomic key with a reserved name. An empty value releases it."""
    is_put = type(request) is m.AtomicRequest and request.action == WRITE
    return is_put and is_lease_name(request.names[0])


def _action_of(request: Any) -> str:
    """The call that made this request, as the slow log names it."""
    if type(request) is m.AtomicBatch:
        request = decode_call(request.names[0], request.calls[0])
    if _is_lock_write(request):
        if not request.content:
            return "release"
        return "renew" if is_of_lease_holder(request) else "acquire"
    if type(request) is m.AtomicRequest:
        write = "put" if request.content else "delete"
        names = {READ: "get", WRITE: write, INCREMENT: "incr"}
        return names.get(request.action) or Action(request.action).name.lower()
    if type(request) is m.Touch:
        return "touch"
    if type(request) is m.ListRange:
        return "range"
    if type(request) is m.PutRequest and counters.is_change(request):
        return counters.CHANGES[request.contexts[0][:1]]  # this byte says which change
    if type(request) is m.PutRequest and request.delete:
        return "delete"
    return "put" if is_write(request) else "get"
