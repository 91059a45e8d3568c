"""What no design could save. Each rule is stated by what the platform did, never by what the ring
made of it, so that a fault of the ring cannot excuse itself.

- A kill excuses that host's requests, and the writes under way.
- A restart of all hosts excuses requests until all are ready.
- A crash while another member is down excuses requests until either is ready or recovered away.
- A crash that leaves fewer than two hosts (unless the ring has not shrunk yet), or hits the only
  owner that a mass exit left, excuses requests until that host is ready. If its disk never returns,
  it excuses everything.
- New workers on one host, while another host crashes or gets new workers too, excuse only a request
  that was told to give up sooner than a worker may take to start.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum

WORKER_START_SECONDS = 10.0
"""If all workers of a host end together, its member may be down for this long."""


class Excuse(StrEnum):
    HOST_KILLED = "a request on a host that was killed"
    WRITE_AT_KILL = "a write under way at a kill"
    RING_OF_TWO = "a crash that left fewer than two hosts"
    """The survivor cannot tell a crash from a network partition. Lasts until the host is back. It
    also counts if hosts that had just left together had left the victim the only owner of a key."""
    DISK_OF_TWO = "a lost disk that left fewer than two hosts"
    """The same, permanently. It excuses a lost write, and a ring that needs a command."""
    TWO_AWAY = "a crash while another host that keeps its place in the ring was down"
    """These may be two of a key's three owners. Lasts until one is back, or until ``recover``."""
    ALL_STOPPED = "a restart of all hosts"
    """From the stop that exceeds the disruption budget until all hosts run again."""
    NEW_WORKERS = "a short timeout while two hosts had no worker"
    """These may be two of a key's three owners. A request with the default timeout waits for
    them."""


@dataclass
class Outage:
    excuse: Excuse
    began: float
    ended: float = math.inf


@dataclass
class Excuses:
    """The platform's record of its kills and outages, and how often each excuse was used."""

    kills: list[tuple[float, str]] = field(default_factory=list)
    new_workers: list[tuple[float, str]] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)

    @property
    def fatal(self) -> Excuse | None:
        """Why the ring may be lost, so that further operations would prove nothing."""
        return Excuse.DISK_OF_TWO if self.holds(Excuse.DISK_OF_TWO) else None

    def holds(self, excuse: Excuse) -> bool:
        return any(each.excuse is excuse and each.ended == math.inf for each in self.outages)

    def note(self, excuse: Excuse, now: float, *, holds: bool) -> None:
        """Begin or end an outage, unless it is in that state."""
        for outage in self.outages:
            if outage.excuse is excuse and outage.ended == math.inf:
                if not holds:
                    outage.ended = now
                return
        if holds:
            self.outages.append(Outage(excuse, now))

    def for_request(
        self, host: str, began: float, ended: float, *, write: bool, short_timeout: bool = False
    ) -> Excuse | None:
        """The excuse of a request that failed on a ready host, if it has one. It is counted."""
        killed = [name for when, name in self.kills if began <= when <= ended]
        found = [Excuse.HOST_KILLED] if host in killed else []
        found += [
            each.excuse for each in self.outages if each.began <= ended and began <= each.ended
        ]
        if killed and write:
            found.append(Excuse.WRITE_AT_KILL)
        if short_timeout and self._two_lack_workers(began, ended):
            found.append(Excuse.NEW_WORKERS)
        self.counts.update(found[:1])
        return found[0] if found else None

    def _two_lack_workers(self, began: float, ended: float) -> bool:
        since = began - WORKER_START_SECONDS
        starting = {name for when, name in self.new_workers if since <= when <= ended}
        killed = {name for when, name in self.kills if since <= when <= ended}
        return bool(starting) and len(starting | killed) >= 2
