"""The lines of the command ``status`` that sum up the ring.

There is always a line each for hints, repair, siblings, disks and copies. Lines for sets of owners,
caches, read leases and snapshots follow only if there is something to report.

The sums cover the members that have answered, and each member counts from its own start. If a
member runs a release that lacks one of the counters, that counter is taken as 0.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from dynamokv.cli.text import duration, size, table
from dynamokv.runtime.reports.replication_factor import copies_now, differs_from_n
from dynamokv.wire.status import Status

MetricsById = dict[str, dict[str, Any]]
"""The result of ``metrics()`` of each member that has answered, by the member's id."""


def summary(status: Status, metrics: MetricsById) -> list[str]:
    """A line for each subject."""
    events = Counter[str]()
    for figures in metrics.values():
        events.update(figures.get("counters", {}))
    waiting = sum(figures["hinted_keys"] for figures in metrics.values())
    delivered = events["hints_delivered"]
    dropped = events["hints_dropped"]
    refused = events["sibling_cap_refused"]
    hints = f"{waiting:,} waiting, {delivered:,} delivered, {dropped:,} dropped"
    if full := sorted(address_of(status, it) for it in metrics if metrics[it].get("hints_full")):
        hints += f"; full at {', '.join(full)}"
    rows = [
        ("hints", hints),
        ("repair", _repair(metrics, events)),
        ("siblings", f"{refused:,} puts refused for too many; `buckets` counts keys with siblings"),
        ("disks", _disks(status, metrics)),
    ]
    now = f"; keys have {copies_now(status)} now" if differs_from_n(status) else ""
    rows.append(("copies", f"n={status['n']}{now}"))
    if (sets := status["owner_sets"]) > 1:
        rows.append(("owners", f"{sets:,} sets of owners"))
    if evicted := events["evicted"]:
        rows.append(("cache", f"{evicted:,} entries evicted{_bound(status)}"))
    if local := events["local_reads"]:
        share = local / (local + events["local_read_misses"])
        rows.append(("leases", f"{share:.0%} of reads were local"))
    if snapshots := _snapshots(metrics, events):
        rows.append(("snapshots", snapshots))
    if len(metrics) < len(status["members"]):
        rows.append(("", f"(sums of only {len(metrics)} of {len(status['members'])} members)"))
    return table(rows)


def address_of(status: Status, node_id: str) -> str:
    """The address of a member, or the start of its id if it has left the ring."""
    return member["address"] if (member := status["members"].get(node_id)) else node_id[:8]


def _repair(metrics: MetricsById, events: Counter[str]) -> str:
    ages = [figures["trees"]["compared_ago"] for figures in metrics.values()]
    compared = "first full round under way"
    if ages and None not in ages:
        compared = f"replicas compared {duration(max(ages))} ago"
    copied = events["repaired_by_exchange_fetched"] + events["repaired_by_exchange_pushed"]
    return f"{events['read_repairs']:,} read repairs; anti-entropy: {copied:,} rows, {compared}"


def _snapshots(metrics: MetricsById, events: Counter[str]) -> str:
    """The line about snapshots: how many the members keep for running backups, the size of the old
    versions of rows (*images*) that they preserve, and why snapshots were lost. Empty if there is
    nothing to report."""
    count = sum(figures.get("snapshots_open", 0) for figures in metrics.values())
    kept = sum(figures.get("snapshot_image_bytes", 0) for figures in metrics.values())
    parts = [f"{count} open at members, with {size(kept)} of images"] if count or kept else []
    for name, lost in sorted(events.items()):
        if (why := name.removeprefix("snapshots_lost_")) != name:
            parts.append(f"{lost:,} lost ({why.replace('_', ' ')})")
    return "; ".join(parts)


def _disks(status: Status, metrics: MetricsById) -> str:
    members = status["members"].values()
    parts = [f"{size(sum(figures['storage_used'] for figures in metrics.values()))} stored"]
    if in_memory := sum(not member["durable"] for member in members):
        parts.append(f"{in_memory} of {len(members)} members keep their data in memory only")
    used = {it: figures.get("storage_used_fraction") or 0 for it, figures in metrics.items()}
    if any(used.values()):
        fullest = max(used, key=used.__getitem__)
        parts.append(f"the fullest member is {address_of(status, fullest)}, at {used[fullest]:.0%}")
    return "; ".join(parts)


def _bound(status: Status) -> str:
    bound = status["eviction_bound"]
    return f"; {address_of(status, status['node_id'])} evicts near {size(bound)}" if bound else ""
