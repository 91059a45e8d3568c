"""A simulated cluster that several threads may use: only one at a time lets virtual time pass.

A ``Cluster`` has no thread of its own. A thread that waits for something runs the cluster's events
meanwhile. An application under test may wait in several threads, so a lock guards the cluster. This
module also logs the last events, for the report of a failed test.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import RLock
from typing import Final

from dynamokv.errors import (
    ClosedError,
)
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.network import NOTICE_NS
from dynamokv.testing.simulation.schedule import SECOND

REMEMBERED: Final = 40
"""How many of the last events the report of a failed test shows."""

SILENCE_NOTICED_NS: Final = 1 * SECOND
"""Time in which members notice a silent peer, as in production. (The end of a process is noticed at
once, because its connections break.)"""


class LockedCluster:
    """A cluster with the lock on its virtual time.

    Attributes:
        log: the last events, a line each.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.lock = RLock()
        self.closed = False
        self.log: deque[str] = deque(maxlen=REMEMBERED)

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Within this block, no other thread lets time pass. Raises ``ClosedError`` if the ring is
        closed."""
        with self.lock:
            self.check_open()
            yield

    def check_open(self) -> None:
        """Raises ``ClosedError`` if the ring is closed."""
        if self.closed:
            raise ClosedError("this simulated ring was closed: create a new Ring")

    @property
    def seconds(self) -> float:
        """Virtual time since the beginning."""
        return self.cluster.now_ns / SECOND

    def note(self, who: str, what: str) -> None:
        """Add a line to ``log``."""
        self.log.append(f"{self.seconds:10.4f}  {who:<4}  {what}")

    def until(self, done: Callable[[], bool], seconds: float) -> bool:
        """Let time pass until ``done``. Returns False if that takes longer than ``seconds``."""
        schedule = self.cluster.schedule
        end_ns = schedule.now_ns + round(seconds * SECOND)
        while not done():
            if schedule.now_ns >= end_ns:
                return False
            self.step(end_ns)
        return True

    def step(self, end_ns: int) -> None:
        """Run the next event, or move the time to ``end_ns`` if none is due before."""
        schedule = self.cluster.schedule
        due_ns = schedule.next_due()
        if due_ns is None or due_ns > end_ns:
            schedule.run_until(end_ns)
        else:
            schedule.once()

    @contextmanager
    def silently(self) -> Iterator[None]:
        """Links that break within this block send no notice. Peers learn of the break only from
        missing heartbeats, so the network's delay until a break is noticed is longer meanwhile."""
        network = self.cluster.network
        network.notice_ns = SILENCE_NOTICED_NS
        try:
            yield
        finally:
            network.notice_ns = NOTICE_NS
