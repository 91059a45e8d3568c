"""Metrics of a process as plain data, ready for JSON: latencies, cache hit rate, disk use,
replication lag, queues and counters.

The simulated ring of ``dynamokv.testing`` calls ``metrics_of`` too, so that its members report the
same names as real ones. So ``metrics_of`` reads only the ``core``, the member's protocol, and is
given the figures that ``node_metrics`` takes from a real process's disk, sockets and event loop.

``document`` encodes a member's status and metrics as the reply to a ``StatusRequest``.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dynamokv.config import NodeConfig
from dynamokv.ports import Bounded, Stat, StorageEngine
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.runtime.calls.call_queue import CallQueue
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.runtime.latency import Latencies, percentile
from dynamokv.runtime.reports.local_reads import local_reads, read_counters, read_leases
from dynamokv.runtime.reports.regions import regions
from dynamokv.runtime.reports.status import (
    horizons,
    members,
    snapshots,
    status_and_levels,
    tree_status,
)
from dynamokv.version import VERSION
from dynamokv.wire import codec
from dynamokv.wire.status import Status, StatusOfMember

if TYPE_CHECKING:
    from dynamokv.protocol.node import MemberNode
    from dynamokv.runtime.process.member import MemberRuntime

WATCHED = (
    "blocking_reads",
    "read_repairs", "damaged_reads", "partitions_mended", "amnesia", "doubts", "abstentions",
    "clock_drift_refused", "wrong_cluster", "disk_stalls",
    "rate_limited",
    "overloaded", "overloaded_requests", "overloaded_bytes", "overloaded_queue",
    "overloaded_owners", "overloaded_calls", "overloaded_waiting", "overloaded_memory",
    "expired", "credit_refused", "hedges_refused", "retries_refused",
    "peers_up", "peers_slow", "peers_down", "members_replaced",
    "hints_delivered", "hints_dropped", "hints_refused", "rows_handed_off",
    "trees_compared", "exchanges", "exchanges_given_up", "tree_mismatches",
    "repaired_by_exchange_fetched", "repaired_by_exchange_pushed",
    "copied_bytes", "streamed_rows", "streams_retried", "streams_given_up",
    "rounds", "rounds_given_up", "collected", "below_horizon", "rebuilt_rows",
    "promises_recalled", "snapshots_lost",
    "evicted", "expired_freed", "waited_for_room",
    "puts_made_again", "sloppy_reads", "sloppy_writes",
    "atomic_outbid", "transaction_commits", "transaction_conflicts", "transaction_aborts",
    "local_reads", "local_read_misses", "reads_for_others",
    "held_answers", "held_answers_us", "lease_waits", "lease_pauses", "loan_waits", "loan_pauses",
    "lease_returns",
    "messages_published", "messages_delivered", "messages_dropped",
    "sibling_cap_refused", "refused_to_clients", "frames_rejected",
)  # fmt: skip
"""Counters that operators watch. They are reported as 0 from the start, so that alerts on them find
a value."""

LAG_SECONDS = 10
"""A write counts in the replication lag for this long after it has arrived. The member remembers
the last thousand writes, so without this limit, writes that one outage has delayed would show until
a thousand more have been made."""


def node_metrics(runtime: MemberRuntime, config: NodeConfig) -> dict[str, Any]:
    """What ``Node.metrics()`` returns."""
    storage = runtime.committer.engine.stats()
    return metrics_of(
        runtime.core,
        latencies=runtime.latencies,
        storage=storage,
        fraction=_fraction(config, runtime.committer.engine, storage),
        loop_lag=max(runtime.background.recent_lags),
        calls=runtime.calls.queue,
        counters=counters(runtime),
    )


def metrics_of(
    core: MemberNode,
    *,
    latencies: Latencies,
    storage: Mapping[str, Stat],
    fraction: float | None,
    loop_lag: float,
    calls: CallQueue,
    counters: dict[str, int],
) -> dict[str, Any]:
    """The metrics of a member whose figures are passed in. ``fraction`` is the share of its volume
    that is used. ``loop_lag`` is the longest delay of its event loop in the last minute, in
    seconds."""
    state = core.state
    return {
        "node_id": state.node_id.hex(),
        "version": VERSION,
        "read_latency_p99": latencies.reads.percentile(0.99),
        "write_latency_p99": latencies.writes.percentile(0.99),
        "latencies": latencies.histograms(),
        "cache_hit_rate": _hit_rate(state, storage),
        "storage_used": _bytes(storage),
        "storage_used_fraction": fraction,
        "replication_lag": _replication_lag(core),
        "loop_lag": loop_lag,
        "disk_stalled": int(state.node_id in state.peers.stalled),
        "in_flight": len(core.pending.operations),
        "calls_waiting": len(calls),
        "calls_waiting_bytes": calls.bytes,
        **state.load.figures(),
        "hinted_keys": sum(account.keys for account in state.hints.by_target.values()),
        "hinted_bytes": state.hints.size,
        # 1 if the hints for some member have reached their limit.
        "hints_full": int(bool(state.hints.full_for())),
        "snapshots_open": snapshots(state)["open"],
        "snapshot_image_bytes": state.reader.image_bytes,
        "subscriptions": core.polls.channels.subscriptions,
        "counters": counters | read_counters(core),
        "local_reads": local_reads(core),
        "read_leases": read_leases(core),
        "trees": tree_status(state),
        "horizons": horizons(state),
        "regions": regions(core),
        "storage": dict(storage),
        "peers": {key: _peer(state, key, value) for key, value in members(core).items()},
    }


def _hit_rate(state: ExtendedState, storage: Mapping[str, Stat]) -> float:
    """The share of reads that needed no file. The total includes the reads of the store, and those
    that this process and its workers have answered from shared memory. 0 if the engine reports no
    hits."""
    reads = storage.get("reads")
    disk_reads = storage.get("disk_reads")
    if not (isinstance(reads, int) and isinstance(disk_reads, int)):
        rate = storage.get("cache_hit_rate")
        return float(rate) if isinstance(rate, int | float) else 0.0
    if isinstance(state.reader, CommitQueue):
        # A cache in front of the engine answers some reads, which the engine does not count.
        reads += state.reader.extra_reads
    if state.leases.table is not None:
        reads += state.leases.table.hits
    return 1 - disk_reads / max(1, reads, disk_reads)


def _replication_lag(core: MemberNode) -> float:
    """Seconds by which a copy is behind, as far as this member knows. That is the larger of two
    ages: that of recent writes when they arrived here (99th percentile), and that of the oldest
    write which another owner still lacks."""
    state = core.state
    now_ms = state.clock.wall_ms()
    # ``lags_ms`` has the wall time at which each recent write arrived here, and its age then.
    recent = [age for at, age in state.store.lags_ms if abs(now_ms - at) <= LAG_SECONDS * 1000]
    return max(percentile(recent, 0.99) / 1000, core.anti_entropy.lag_of())


def _peer(state: ExtendedState, key: str, member: StatusOfMember) -> dict[str, Any]:
    messages, size_bytes = state.load.credit.outstanding(bytes.fromhex(key))
    return {
        "state": member["state"],
        "state_seconds": member["state_seconds"],
        "loop_lag": member["loop_lag"],
        "up": member["state"] != "down",
        "outstanding": messages,
        "outstanding_bytes": size_bytes,
    }


def counters(runtime: MemberRuntime) -> dict[str, int]:
    """All event counters of this process, by name."""
    transport = runtime.transport
    committer = runtime.committer
    merged = {
        **dict.fromkeys(WATCHED, 0),
        **runtime.state.load.counters(),
        **runtime.state.counters,
        **runtime.executor.counters,
    }
    merged["frames_rejected"] = merged.get("frames_rejected", 0) + transport.frames_rejected
    merged["frames_too_large"] = transport.frames_too_large
    merged["handshakes_failed"] = transport.handshakes_failed
    merged["keys_refused"] = transport.guard.refused if transport.guard is not None else 0
    merged["commits"] = committer.commits
    merged["commit_failures"] = committer.failures
    return merged


def _bytes(storage: Mapping[str, Stat]) -> int:
    used = storage.get("storage_bytes", 0)
    assert isinstance(used, int | float)
    return int(used)


def _fraction(
    config: NodeConfig, engine: StorageEngine, storage: Mapping[str, Stat]
) -> float | None:
    """How full the store is, from 0 to 1. If the store has a size limit, this is the used share of
    that limit. Otherwise the store's size is compared with that size plus the free space of its
    volume. None if the store has neither a limit nor a volume."""
    if isinstance(engine, Bounded):
        return engine.used_share
    if config.data_dir is None:
        return None
    used = _bytes(storage)
    try:
        volume = os.statvfs(config.data_dir)
    except OSError:  # a relative path, and the process has changed its directory
        return None
    free = volume.f_bavail * volume.f_frsize
    return used / (used + free) if used + free else 0.0


def document(runtime: MemberRuntime, config: NodeConfig) -> bytes:
    """The encoded status and metrics, which ``Executor`` sends in a ``StatusReply``."""
    return document_of(*status_and_levels(runtime, config), node_metrics(runtime, config))


def document_of(status: Status, levels: list[int], metrics: dict[str, Any]) -> bytes:
    """Encode the content of a ``StatusReply``. ``levels`` are the consistency levels at which the
    member can serve."""
    return codec.encode({"status": status, "healthy_at": levels, "metrics": metrics})
