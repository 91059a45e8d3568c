"""Long waits in virtual time, of which only a few seconds at a time are simulated.

An idle ring exchanges heartbeats, so simulating a week would take an hour of real time. Instead,
all clocks skip ahead together, as if every process had stalled, and each timer that is due by then
fires once::

    run 20 s -> skip to 80 s -> run 5 s -> skip to 340 s -> run 5 s -> ... -> skip -> run 20 s

Rules:
    - A wait of up to ``SIMULATED_SECONDS_MAX`` skips nothing.
    - A skip begins when no frame is in flight. Otherwise a heartbeat would look lost.
    - A holder cannot renew its lock during a skip. If it has renewed the lock earlier in this wait,
      it would have kept doing so, because a test injects no fault within a wait. Such a lock is
      therefore renewed before the skip, with a longer ``ttl``. Other locks expire.
    - A skip ends at most ``GROWTH`` times as far into the wait as it begins. For example, a skip
      that begins after 20 s ends at 80 s. So each holder gets to attempt its first renewal before a
      skip could outlast its lock.
    - If the setting ``remove_after`` is on, and a member is away, nothing is skipped until its
      removal is due (``exact_seconds``). To the other members, a skip looks like a stall of their
      own. They cannot tell who was away during a skip, so they would begin to measure the absence
      anew after each one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dynamokv.api.locks.lease import Lease
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.session import SimulatedSession

SIMULATED_SECONDS_MAX: Final = 900.0
"""The longest wait that is simulated in full. It covers the ring's own timeouts, and takes about a
second of real time for each member."""

EDGE_SECONDS: Final = 20.0
"""Simulated before the first skip and after the last, so that members notice faults and recover."""

BETWEEN_SECONDS: Final = 5.0
"""Simulated between two skips: enough for the timers that are due, and for their requests."""

PREPARE_SECONDS: Final = 3.0
"""The longest wait before a skip, for renewals and for a moment without frames in flight. A large
ring may have no such moment."""

GROWTH: Final = 4
"""A skip ends at most this many times as far into the wait as it begins. A holder renews its lock
after a twentieth of the ``ttl``. Skips can delay that renewal to four twentieths, which is still in
time."""


def advance(
    run: LockedCluster, sessions: Sequence[SimulatedSession], seconds: float, exact_seconds: float
) -> None:
    """Let ``seconds`` pass for these processes. Nothing is skipped in the first
    ``exact_seconds``."""
    cluster = run.cluster
    if seconds <= exact_seconds + SIMULATED_SECONDS_MAX:
        cluster.run(seconds)
        return
    began = run.seconds
    end = began + seconds
    cluster.run(exact_seconds + EDGE_SECONDS)
    while run.seconds + PREPARE_SECONDS < end - EDGE_SECONDS:
        passed = run.seconds - began
        leases = [lease for session in sessions for lease in _leases(session)]
        # ``renewed_at`` is a time of the holder's monotonic clock. No clock drifts in these tests
        # (``testing/ring.py``), so all such clocks show the virtual time, ``run.seconds``.
        renewed = [lease for lease in leases if lease.renewed_at >= began]
        _skip_to(run, min(end - EDGE_SECONDS, began + GROWTH * passed), renewed)
        cluster.run(BETWEEN_SECONDS)
    cluster.run(end - run.seconds)


def _skip_to(run: LockedCluster, time: float, renewed: list[Lease]) -> None:
    """Skip to this virtual time. The ``renewed`` leases of locks are first extended as if their
    holders had renewed them at that time."""

    def is_prepared() -> bool:
        are_renewed = all(lease.renewed_at >= time for lease in renewed)
        return are_renewed and run.cluster.network.is_quiet()

    for lease in renewed:
        lease.renew_as_of(time)
    run.until(is_prepared, PREPARE_SECONDS)
    run.cluster.skip(time - run.seconds)


def _leases(session: SimulatedSession) -> list[Lease]:
    """The leases of the locks that a running process holds. The scheduler has no list of them. But
    each lease has put one of its bound methods into ``on_ring_lost``, and is found through that."""
    actions = session.scheduler().on_ring_lost if session.state == "up" else ()
    owners = [getattr(action, "__self__", None) for action in actions]
    return [owner for owner in owners if isinstance(owner, Lease)]
