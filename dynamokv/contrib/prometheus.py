"""Metrics of a member for Prometheus, by ``prometheus-client`` (the extra ``metrics``).

::

    from prometheus_client import REGISTRY
    from dynamokv.contrib.prometheus import Collector

    REGISTRY.register(Collector(kv))  # beside the application's own metrics

Rules:
    - A metric's name includes its unit. Labels have few distinct values: states, causes, regions,
      and the names of counters and feeds. They never hold keys, addresses or ids.
    - Any worker of a web server may answer a scrape. So the histogram of a process's own calls has
      the pid as a label. Otherwise Prometheus would take the counts of different workers for a
      single count that jumps up and down.
    - A scrape asks the member for figures that it keeps anyway. Only the backlogs of feeds are
      measured specially, in the background (``feed_backlogs.py``).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Any, Final

from dynamokv.contrib.feed_backlogs import FeedBacklogs
from dynamokv.contrib.ring_metrics import RingMetrics, is_client
from dynamokv.errors import JoinTimeout, Overloaded, QuorumError
from dynamokv.ring.regions import Stage
from dynamokv.runtime.reports.verdict import why_degraded
from dynamokv.wire.status import Status

try:
    from prometheus_client import CollectorRegistry, generate_latest
    from prometheus_client.exposition import CONTENT_TYPE_LATEST
    from prometheus_client.metrics_core import (
        CounterMetricFamily,
        GaugeMetricFamily,
        HistogramMetricFamily,
        Metric,
    )
    from prometheus_client.utils import floatToGoString
except ImportError as error:
    text = "metrics for Prometheus need prometheus-client: pip install 'dynamokv[metrics]'"
    raise type(error)(text, name=error.name) from error

PREFIX: Final = "dynamokv_"

GAUGES: Final = {
    "read_latency_p99": ("read_latency_p99_seconds", "99th percentile of the latest reads."),
    "write_latency_p99": ("write_latency_p99_seconds", "99th percentile of the latest writes."),
    "cache_hit_rate": ("cache_hit_ratio", "Share of the member's reads that needed no disk."),
    "storage_used": ("storage_used_bytes", "Size of the store."),
    "replication_lag": (
        "replication_lag_seconds",
        "Age of recent writes on arrival, or of the oldest write that another owner lacks.",
    ),
    "storage_used_fraction": (
        "storage_used_ratio",
        "Used share of the room for data, under memory_bytes_max, data_bytes_max or on the volume.",
    ),
    "loop_lag": ("event_loop_lag_seconds", "Longest delay of the event loop in the last minute."),
    "disk_stalled": ("disk_stalled", "1 while the member's disk does not answer."),
    "in_flight": ("requests_in_flight", "Requests in flight."),
    "in_flight_bytes": ("in_flight_bytes", "Bytes held by requests in flight."),
    "calls_waiting": ("calls_waiting", "Calls queued in this process."),
    "background_bytes_per_second": (
        "background_limit_bytes_per_second",
        "Current rate limit of repair and data transfers.",
    ),
    "subscriptions": ("subscriptions", "Channels that are served to subscribed processes."),
    "hinted_keys": ("hinted_keys", "Hints: writes stored for members that are down."),
    "hints_full": ("hints_full", "Members that have no room for more hints."),
    "hinted_bytes": ("hinted_bytes", "Size of the hints stored for members that are down."),
    "snapshots_open": ("snapshots_open", "Snapshots that members keep for running backups."),
    "snapshot_image_bytes": ("snapshot_image_bytes", "Size of the old rows kept for backups."),
    "local_copies": ("local_copies", "Keys of which this process has a local copy."),
    "local_copies_bytes": ("local_copies_bytes", "Size of this process's local copies."),
    "watched_keys": ("watched_keys", "Keys that this process watches."),
}
"""For each gauge in ``metrics()``: its name in Prometheus, and its help text."""

COUNTERS: Final = {
    "requests": "Requests that this member answered.",
    "request_seconds": "Total latency of the requests that this member answered.",
    "local_copy_hits": "Gets of this process that a local copy answered.",
    "local_copy_misses": "Gets of this process with max_stale that had to ask the ring.",
    "cache_hits": "Keys that the cache adapters and cached functions of this process found.",
    "cache_misses": "Keys that the cache adapters and cached functions of this process missed.",
    "sibling_reads": "Reads of this process that found concurrent versions of a key.",
}
"""Figures of ``metrics()`` that only grow, with their help texts."""

LEASE_GAUGES: Final = {
    "settled_share": ("settled_ratio", "Share of this member's store that answers reads locally."),
    "unsettled_keys": ("unsettled_keys", "Keys that are read by a quorum until a write has ended."),
    "borrowers": ("borrowers", "Clients and members that have a loan from this member."),
    "lent_keys": ("lent_keys", "Keys that this member has lent, counted for each borrower."),
    "paused_borrowers": ("paused_borrowers", "Borrowers that are refused for delaying writes."),
}
"""The name in Prometheus and the help text of each gauge in ``status()["read_leases"]``."""

REGION_GAUGES: Final = {
    "members": ("region_members", "Members of the region."),
    "up": ("region_members_up", "Members of the region that this member reaches."),
    "cut_off": ("region_cut_off", "1 while this member reaches no member of the region."),
    "round_trip": ("region_round_trip_seconds", "Round trip to the region's nearest member."),
    "lag": ("region_lag_seconds", "Age of the oldest write of this member that the region lacks."),
}
"""The name in Prometheus and the help text of each gauge of a region in ``status()["regions"]``."""

FEED_GAUGES: Final = {
    "changes": ("feed_backlog_changes", "Changes of the feed that are not acknowledged."),
    "size_bytes": ("feed_backlog_bytes", "Size of the changes that are not acknowledged."),
    "age": ("feed_backlog_age_seconds", "Age of the oldest change that is not acknowledged."),
    "share": ("feed_backlog_ratio", "Used share of max_backlog. At 1 the feed is lost."),
    "followers": ("feed_followers", "Followers of the feed whose lease has not ended."),
    "behind": ("feed_behind", "1 from a quarter of max_backlog, or a backlog of an hour."),
    "lost": ("feed_lost", "1 while the feed lacks changes, and has to be made again."),
}
"""The name in Prometheus and the help text of each gauge of a change feed."""

STATES: Final = ("up", "slow", "down")


class Collector:
    """A collector for a registry of ``prometheus-client``.

    Args:
        store: a ``Node``, an ``AsyncNode``, or a ``Client``, which reports the whole ring.
    """

    def __init__(self, store: Any) -> None:
        self._store = store
        self._ring = RingMetrics()
        self._backlogs = FeedBacklogs()

    def describe(self) -> Iterator[Metric]:
        """Return no metrics, so that registering the collector does not query the member."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """The current metrics. If no member answers, returns only ``ready``, because an exception
        would fail the scrape of the application's own metrics too."""
        try:
            status = self._store.status()
            if is_client(self._store):
                metrics = self._ring.read(self._store, status)
            else:
                metrics = self._store.metrics()
            return families(status, metrics | self._backlogs.figures(self._store, status))
        except QuorumError, Overloaded, JoinTimeout:
            return iter([_ready(False)])


def _ready(ready: bool) -> Metric:
    text = "1 while requests would succeed at this member."
    return GaugeMetricFamily(f"{PREFIX}ready", text, int(ready))


def families(status: Status, metrics: Mapping[str, Any]) -> Iterator[Metric]:
    """The metrics in the results of ``status()`` and ``metrics()``."""
    yield _ready(status["healthy"])
    yield GaugeMetricFamily(
        f"{PREFIX}degraded",
        "1 while a member is down, slow, lost, full or faulty, or the ring lacks copies.",
        int(bool(why_degraded(status))),
    )
    yield GaugeMetricFamily(
        f"{PREFIX}members_joining",
        "New members that still copy their share of the data.",
        sum(member["joining"] for member in status["members"].values()),
    )
    members = GaugeMetricFamily(
        f"{PREFIX}members", "Members of the ring, as this member sees them.", labels=["state"]
    )
    member_states = [member["state"] for member in status["members"].values()]
    for state in STATES:
        members.add_metric([state], member_states.count(state))
    yield members
    yield GaugeMetricFamily(
        f"{PREFIX}partitions_moving",
        "Partitions that members still have to take over.",
        sum(change["partitions"] for change in status["changes"].values()),
    )
    yield GaugeMetricFamily(
        f"{PREFIX}write_copies",
        "The fewest owners that a write reaches now.",
        status["write_copies"],
    )
    yield GaugeMetricFamily(
        f"{PREFIX}ownerless_partitions",
        "Partitions without a reachable owner, whose keys cannot be read.",
        status["ownerless_partitions"],
    )
    if regions := status["regions"]:
        yield from _regions(regions)
    yield from _leases(status["read_leases"])
    if reads := metrics.get("local_reads"):
        yield from _local_reads(reads)
    if feeds := metrics.get("feeds"):
        yield from _feeds(feeds, metrics["feeds_measured_ago"])
    for key, (name, text) in GAUGES.items():
        if metrics.get(key) is not None:
            # Any worker process may answer a scrape. Report the greater of its own figure and its
            # member's, so that a fast worker does not hide a slow member.
            value = max(metrics[key], metrics.get(f"member_{key}") or 0)
            yield GaugeMetricFamily(PREFIX + name, text, value)
    if latencies := metrics.get("latencies"):
        text = "Latency at the member, of its own calls and of requests of workers and clients."
        yield _histogram("latency_seconds", text, latencies)
    if latencies := metrics.get("caller_latencies"):
        text = "Latency of the calls of this client or worker, with its local reads."
        yield _histogram("caller_latency_seconds", text, latencies, pid=str(os.getpid()))
    for name, text in COUNTERS.items():
        yield CounterMetricFamily(PREFIX + name, text, metrics.get(name, 0))
    events = CounterMetricFamily(
        f"{PREFIX}events",
        "Events since the start of the process, by the counters of metrics().",
        labels=["event"],
    )
    for name, count in sorted(metrics["counters"].items()):
        events.add_metric([name], count)
    yield events


def _histogram(
    name: str, text: str, by_operation: Mapping[str, Mapping[str, Any]], **labels: str
) -> Metric:
    family = HistogramMetricFamily(PREFIX + name, text, labels=["operation", *labels])
    for operation, histogram in by_operation.items():
        bounds = sorted(histogram["calls"], key=float)
        calls = accumulate(histogram["calls"][bound] for bound in bounds)
        buckets = [*zip(map(floatToGoString, bounds), calls, strict=True)]
        family.add_metric([operation, *labels.values()], buckets, histogram["seconds"])
    return family


def _regions(regions: Mapping[str, Mapping[str, Any]]) -> Iterator[Metric]:
    stages = GaugeMetricFamily(
        f"{PREFIX}region_stage",
        "1 for the stage that the region is in.",
        labels=["region", "stage"],
    )
    for region, figures in regions.items():
        for stage in Stage:
            stages.add_metric([region, stage.value], int(figures["stage"] == stage.value))
    yield stages
    for key, (name, text) in REGION_GAUGES.items():
        gauge = GaugeMetricFamily(PREFIX + name, text, labels=["region"])
        for region, figures in regions.items():
            if figures[key] is not None:
                gauge.add_metric([region], float(figures[key]))
        yield gauge


def _feeds(feeds: list[dict[str, Any]], measured_ago: float) -> Iterator[Metric]:
    feeds = [feed | {"lost": feed["state"] == "lost"} for feed in feeds]
    for key, (name, text) in FEED_GAUGES.items():
        gauge = GaugeMetricFamily(PREFIX + name, text, labels=["bucket", "feed"])
        for feed in feeds:
            gauge.add_metric([str(feed["bucket"]), feed["name"]], float(feed[key]))
        yield gauge
    text = "Time since the backlogs of feeds were measured."
    yield GaugeMetricFamily(f"{PREFIX}feeds_measured_ago_seconds", text, measured_ago)


def _leases(leases: Mapping[str, Any]) -> Iterator[Metric]:
    yield GaugeMetricFamily(
        f"{PREFIX}read_lease_holders",
        "Members that hold read leases, as far as this member knows.",
        len(leases["granted_to"]) + bool(leases["held_from"]),
    )
    text = "Owners that are away, and that this member's read leases go without."
    yield GaugeMetricFamily(f"{PREFIX}read_lease_absent_owners", text, len(leases["without"]))
    for key, (name, text) in LEASE_GAUGES.items():
        yield GaugeMetricFamily(PREFIX + name, text, leases[key])


def _local_reads(reads: Mapping[str, Any]) -> Iterator[Metric]:
    keys = "Keys that this client, or this member with its workers,"
    yield CounterMetricFamily(f"{PREFIX}local_reads", f"{keys} has read locally.", reads["hits"])
    misses = CounterMetricFamily(
        f"{PREFIX}local_read_misses", f"{keys} has asked other hosts for.", labels=["cause"]
    )
    for cause, count in reads["misses"].items():
        misses.add_metric([cause], count)
    yield misses
    borrowed = sum(reads["borrowed"].values())
    yield GaugeMetricFamily(f"{PREFIX}borrowed_keys", f"{keys} has on loan.", borrowed)


def exposition(status: Status, metrics: Mapping[str, Any]) -> tuple[str, bytes]:
    """The content type and the body of a response to Prometheus."""

    class Reading:
        def collect(self) -> Iterator[Metric]:
            return families(status, metrics)

    registry = CollectorRegistry(auto_describe=False)
    registry.register(Reading())
    return CONTENT_TYPE_LATEST, generate_latest(registry)
