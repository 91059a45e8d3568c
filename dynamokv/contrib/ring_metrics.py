"""The metrics of a whole ring, as a client collects them from its members.

A client cannot choose which member answers, so ``metrics()`` alone may show a different member's
figures each time. Prometheus would take each fall of a counter for a restart, and report traffic on
an idle ring.

Rules:
    - A counter is the sum over all members, and never falls: not when a member is silent, restarts
      or leaves.
    - A *reading* asks the members for their metrics, and ends before the next one begins. If
      readings overlapped, an older answer could arrive after a newer one, and would look like a
      restart.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter, defaultdict
from typing import Any, Final

from dynamokv.config import ClientConfig
from dynamokv.wire.status import Status

REQUESTS_MAX: Final = 128
"""The most requests of one reading. In a ring with more members than this, each reading renews the
figures of only some members."""

COUNTED: Final = ("requests", "request_seconds")
"""Figures that only grow. ``SUMMED`` and ``GREATEST`` are gauges, combined as their names say."""
SUMMED: Final = (
    "storage_used", "hinted_keys", "hinted_bytes", "in_flight", "in_flight_bytes", "calls_waiting",
    "hints_full", "snapshots_open", "snapshot_image_bytes",
)  # fmt: skip
GREATEST: Final = (
    "read_latency_p99", "write_latency_p99", "replication_lag", "loop_lag", "storage_used_fraction",
    "member_read_latency_p99", "member_write_latency_p99", "disk_stalled",
)  # fmt: skip
OWN: Final = (
    "local_copy_hits", "local_copy_misses", "local_copies", "local_copies_bytes", "watched_keys",
    "cache_hits", "cache_misses", "sibling_reads", "local_reads",
)  # fmt: skip
"""Figures of the client itself, which are taken from the latest result of its ``metrics()``."""
BY_MEMBER: Final = (
    "storage_used", "storage_used_fraction", "requests", "hinted_keys", "member_read_latency_p99",
    "member_write_latency_p99",
)  # fmt: skip
"""Figures that the live page shows for each running member."""

_NO_CALLS: Final = {"calls": {}, "seconds": 0.0}


def is_client(store: object) -> bool:
    """Whether the store is a client, so that any member may answer its ``metrics()``."""
    return isinstance(getattr(store, "config", None), ClientConfig)


class RingMetrics:
    """Reads the metrics of all members through a client, and combines them into one set."""

    def __init__(self) -> None:
        self._last: dict[str, dict[str, Any]] = {}  # each member's last answer, by its id
        self._totals: defaultdict[str, float] = defaultdict(int)
        self._events: defaultdict[str, float] = defaultdict(int)
        self._latencies: dict[str, dict[str, Any]] = {}
        self._reading = threading.Lock()
        self._reading_async = asyncio.Lock()

    def read(self, client: Any, status: Status) -> dict[str, Any]:
        """The metrics of the ring, through a blocking client. ``status`` names the members."""
        with self._reading:
            missing = _running(status)
            for _ in range(_requests(status)):
                missing.discard(node_id := self._add(client.metrics()))
                if not missing:
                    break
            return self._combined(status, node_id)

    async def read_async(self, client: Any, status: Status) -> dict[str, Any]:
        """``read`` through an asyncio client."""
        async with self._reading_async:
            missing = _running(status)
            for _ in range(_requests(status)):
                missing.discard(node_id := self._add(await client.metrics()))
                if not missing:
                    break
            return self._combined(status, node_id)

    def _add(self, now: dict[str, Any]) -> str:
        """Count what a member has done since its last answer. Returns the member's id."""
        node_id: str = now["node_id"]
        before = self._last.get(node_id, {"counters": {}})
        for name in COUNTED:
            self._totals[name] += _increase(before.get(name, 0), now.get(name, 0))
        for name, count in now["counters"].items():
            self._events[name] += _increase(before["counters"].get(name, 0), count)
        for operation, histogram in now.get("latencies", {}).items():
            earlier = before.get("latencies", {}).get(operation, _NO_CALLS)
            total = self._latencies.get(operation, _NO_CALLS)
            self._latencies[operation] = _with_increase(total, earlier, histogram)
        self._last[node_id] = now
        return node_id

    def _combined(self, status: Status, answered: str) -> dict[str, Any]:
        """One set of metrics from the last answer of each running member. ``answered`` is the
        member that has answered last. Figures that are not combined are those of the member that
        gave the ``status``, or else of any other."""
        known = {answered, *status["members"]}
        self._last = {node_id: last for node_id, last in self._last.items() if node_id in known}
        running = {answered, *_running(status)}
        answers = [last for node_id, last in self._last.items() if node_id in running]

        def figures(name: str) -> list[float]:
            return [answer[name] for answer in answers if answer.get(name) is not None]

        return {
            **self._last.get(status["node_id"], answers[0]),
            **{name: sum(figures(name)) for name in SUMMED},
            **{name: max(figures(name), default=None) for name in GREATEST},
            "cache_hit_rate": min(figures("cache_hit_rate"), default=None),
            **{name: self._last[answered].get(name, 0) for name in OWN},
            **self._totals,
            "latencies": dict(self._latencies),
            "caller_latencies": self._last[answered].get("caller_latencies", {}),
            "counters": dict(self._events),
            "members": {
                answer["node_id"]: {it: answer.get(it) for it in BY_MEMBER} for answer in answers
            },
        }


def _running(status: Status) -> set[str]:
    return {node_id for node_id, member in status["members"].items() if member["state"] != "down"}


def _requests(status: Status) -> int:
    """How many requests one reading may make. A client asks the members in turn, but its other
    calls may take turns in between, so one request for each member is not enough."""
    return min(REQUESTS_MAX, 2 * len(status["members"]) + 1)


def _with_increase(
    total: dict[str, Any], before: dict[str, Any], now: dict[str, Any]
) -> dict[str, Any]:
    """The ring's ``total`` histogram, plus the calls that one member has answered between its two
    histograms ``before`` and ``now``."""
    calls = Counter(now["calls"])
    if calls >= Counter(before["calls"]):
        calls.subtract(before["calls"])
    else:
        before = _NO_CALLS  # the member has restarted
    calls.update(total["calls"])
    seconds = _increase(before["seconds"], now["seconds"])
    return {"calls": dict(calls), "seconds": total["seconds"] + seconds}


def _increase(before: float, now: float) -> float:
    """How much a counter has grown. If it has fallen, its member has restarted, and the counter has
    begun again at 0."""
    return now - before if now >= before else now
