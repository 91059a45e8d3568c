"""Lock timers: when the lease of a lock or an election expires, by this node's own clock.

A lock is an atomic key, whose *register* (its stored state) has the ``ttl`` of the lease as its
value. Other atomic values expire at a wall time, ``expires_ms``, which one Paxos proposer sets and
the next compares with its own clock. If that clock is ahead, the value expires early. A lock would
then have two holders.

So each replica counts the ``ttl`` on its monotonic clock, from the moment when it first sees a
renewal. The lock's holder starts counting before it asks for the renewal, so the lease always ends
for the holder before it ends at any replica.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from math import ceil
from typing import Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import StorageError
from dynamokv.ports import Clock, WouldBlock
from dynamokv.records.registers import Register
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Action, AtomicRequest

TIMERS_MAX: Final = 65_536
"""The most timers that a node keeps, at about 300 bytes each. A released lease needs none."""

_UNTIMED_MS: Final = 1
"""The placeholder that a holder sends as the value of its lease, and that ``with_ttl_as_value``
replaces. A lease that is stored with this value gets no timer, and ends at its stored wall time."""


class _Timer(NamedTuple):
    """The timer of one renewal of a lease. ``version`` and ``expires_ms`` are those of the
    register, and identify the renewal. ``deadline`` is in monotonic seconds."""

    version: int
    expires_ms: int
    deadline: float


def with_ttl_as_value(request: AtomicRequest) -> AtomicRequest:
    """A request for a lease, with its ``ttl`` in milliseconds in place of the value sent."""
    if request.action == Action.WRITE and request.content and request.ttl_ms:
        return request._replace(content=atomic.integer(request.ttl_ms))
    return request


def ttl_ms_of(register: Register) -> int:
    """The ``ttl`` of a lease; 0 if it is released, or its value does not say."""
    try:
        ttl_ms = atomic.integer_in(register.content)
    except ValueError:
        return 0
    return ttl_ms if register.expires_ms and ttl_ms > _UNTIMED_MS else 0


def kept_until_ms(register: Register, time: int, drift_max_ms: int) -> int:
    """The wall time until which garbage collection has to keep the record of a lease.

    ``time`` is the hybrid-clock timestamp of the write. Removing the record would end the lease
    too. Collection removes the records that have expired before a *horizon*, a time to which all
    members have agreed. This node agrees to no horizon that is more than ``drift_max_ms`` ahead of
    its own clock. So the record is kept for ``drift_max_ms`` beyond the end of the lease: once a
    horizon has passed that time, the lease has ended by this node's clock too.
    """
    return max(register.expires_ms, wall_ms_of(time) + ttl_ms_of(register)) + drift_max_ms


class LockTimers:
    """The timers of one node, by key, the least recently started first.

    Proposer and acceptors call ``start`` when they write a lease. The proposer calls ``localize``
    before it applies a request to a lease.

    Args:
        read: returns the stored record of a key; ``None`` if there is none. It only serves to drop
            the timers of collected records. The default is for tests, and reports every record as
            present.
    """

    def __init__(
        self, clock: Clock, read: Callable[[bytes], bytes | None] = lambda key: b""
    ) -> None:
        self._clock = clock
        self._read = read
        self._timers: dict[bytes, _Timer] = {}

    def start(self, key: bytes, register: Register, left_ms: int) -> None:
        """Let a lease end after ``left_ms``, unless the timer of this renewal runs already."""
        timers = self._timers
        timer = timers.get(key)
        if timer and timer.version == register.version and timer.expires_ms == register.expires_ms:
            return
        timers.pop(key, None)
        if ttl_ms_of(register):
            now = self._clock.monotonic()
            self._drop_collected(now)
            deadline = now + left_ms / 1000
            timers[key] = _Timer(register.version, register.expires_ms, deadline)
            if len(timers) > TIMERS_MAX:
                del timers[next(iter(timers))]

    def localize(
        self, key: bytes, register: Register, wall_ms: int, *, is_sole_writer: bool
    ) -> Register:
        """Return the register with ``expires_ms`` set to the present (``wall_ms``) plus what is
        left on its timer. ``is_sole_writer``: this node is the key's only owner, and was so when
        the lease was written."""
        ttl_ms = ttl_ms_of(register)
        if not ttl_ms:
            return register
        # A node without a timer has restarted, missed the renewal, or dropped the timer. It counts
        # the whole ``ttl`` from now. Only a sole writer trusts the stored time, which came from its
        # own clock. Without that exception, a program that embeds the only member, and runs for
        # less than the ``ttl`` each time, would never see the lease end.
        full_ms = min(ttl_ms, register.expires_ms - wall_ms) if is_sole_writer else ttl_ms
        self.start(key, register, full_ms)
        left_ms = ceil((self._timers[key].deadline - self._clock.monotonic()) * 1000)
        return register._replace(expires_ms=wall_ms + max(0, left_ms))

    def _drop_collected(self, now: float) -> None:
        """Drop the two oldest timers, if they have run out and their records have been collected.
        While the record exists, its timer has to stay, or ``localize`` would start it anew."""
        for key, timer in list(islice(self._timers.items(), 2)):
            with suppress(StorageError, WouldBlock):
                if timer.deadline < now and self._read(key) is None:
                    del self._timers[key]
