"""The metrics that a process counts itself, such as the hits of its local copies.

A client gets all other metrics from a member. So does a worker, which is a process that uses the
shared member of its host.
"""

from __future__ import annotations

from typing import Any

from dynamokv.api.plumbing.calls import Copies, Scope
from dynamokv.api.plumbing.sessions.access import Access

LATENCIES = ("read_latency_p99", "write_latency_p99")


def with_own_metrics(metrics: dict[str, Any], session: Access, scope: Scope) -> dict[str, Any]:
    """A member's metrics, with the latencies, local copies and watches of this handle, and the
    lookups of this process's caches. Any thread may call."""
    # The singletons of the process, by class. The dict is empty while the handle is not open.
    parts = session.parts()
    copies = parts.get(Copies)
    keys = ()
    if parts:  # a handle that is not open watches nothing, so the import is skipped
        from dynamokv.api.plumbing.polls.keys import WatchedKeys

        keys = parts.get(WatchedKeys, ())
    return {
        **metrics,
        **_latencies(metrics, session),
        "local_copy_hits": copies.hits if copies else 0,
        "local_copy_misses": copies.misses if copies else 0,
        "local_copies": copies.count if copies else 0,
        "local_copies_bytes": copies.size_bytes if copies else 0,
        "watched_keys": len(keys),
        "cache_hits": scope.lookups.hits,
        "cache_misses": scope.lookups.misses,
        "sibling_reads": scope.lookups.with_siblings,
    }


def _latencies(metrics: dict[str, Any], session: Access) -> dict[str, Any]:
    """The latency entries. The member's figures move to ``member_read_latency_p99`` and the like. A
    worker or client that has made calls reports the latencies of those calls under the usual names.
    These latencies include the trip to the member, and count local reads too."""
    entries: dict[str, Any] = {f"member_{name}": metrics[name] for name in LATENCIES}
    entries["caller_latencies"] = {}
    if (own := session.own_latencies()) is not None:
        if not own.of_member:  # a member's own figures include the requests of other processes
            entries["caller_latencies"] = own.histograms()
        for name, window in zip(LATENCIES, (own.reads, own.writes), strict=True):
            if window.samples:
                entries[name] = window.percentile(0.99)
    return entries
