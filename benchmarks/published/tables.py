"""The tables and charts of the documentation: which figure each cell shows."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from benchmarks.workloads import scale, services, ycsb
from benchmarks.workloads.features import typical
from benchmarks.workloads.ycsb import layers


class Table(NamedTuple):
    """A table of figures.

    Attributes:
        head: the heading of the first column, or the title of a chart.
        figure: the name of a cell's figure, with the keys of its ``{row}`` and its ``{column}``.
        rows, columns: their labels, by key.
        digits: a second run would repeat no more than two digits of a time or a rate.
        cut_off_at: by a row's label, the value at which its measurement has to end.
    """

    head: str
    figure: str
    rows: Mapping[str, str]
    columns: Mapping[str, str] = {"": "result"}
    digits: int = 2
    cut_off_at: Mapping[str, float] = {}

    @property
    def cells(self) -> dict[str, dict[str, str]]:
        """The names of the figures, by the labels of their row and their column."""
        return {
            label: {
                heading: self.figure.format(row=row, column=column)
                for column, heading in self.columns.items()
            }
            for row, label in self.rows.items()
        }


_WITH_REDIS: Final = {"dynamokv": "dynamokv", "redis": "Redis"}
_RINGS: Final = {str(members): f"{members:,} members" for members in (10, 30, 100, 1000)}

TABLES: Final = {
    "ycsb-peers": Table(
        "workload",
        "ycsb.peers.{row}.{column}",
        {case: ycsb.CASES[case] for case in ("A1", "A", "B", "C", "F")},
        _WITH_REDIS | {"etcd": "etcd", "mongodb": "MongoDB"},
    ),
    "ycsb-latency": Table(
        "workload", "ycsb.latency.{row}.{column}", {"A": "A, within those bounds"}, _WITH_REDIS
    ),
    "ycsb-ratios": Table(
        "rates",
        "ycsb.{row}.ratio",
        {
            "sustained.A.redis": "dynamokv / Redis: A in one long turn, with compactions",
            "network.A.redis": "dynamokv / Redis: A with a round trip of 1 ms",
            "network.B.redis": "dynamokv / Redis: B with a round trip of 1 ms",
            "rings.A.secret": "without / with encryption: A",
        },
        {"": "ratio"},
    ),
    "ycsb-layers": Table(
        "layer",
        "ycsb.layers.{column}.layer.{row}",
        layers.LABELS,
        {"A": "16 callers", "A128": "128 callers"},
    ),
    "lone-write": Table(
        "round trip",
        "writes.{row}.atomic.{column}.mean",
        {"loopback": "loopback", "1ms": "1 ms"},
        {"dynamokv": "dynamokv", "durable": "durable Redis", "redis": "plain Redis"},
    ),
    **{
        f"features-{name}": Table(
            "call", "features.{row}{column}", labels, {".cpu": "CPU time, ms", "": "/ Redis"}
        )
        for name, labels in {
            "reads": typical.READS,
            "writes": typical.WRITES,
            "programs": typical.PROGRAMS,
        }.items()
    },
    **{
        f"capacity-{side}": Table(
            "workload",
            f"ycsb.raised.{{column}}.{{row}}.{side}.capacity",
            {
                "A": "A, half writes",
                "B": "B, 95 % reads",
                "B99": "99 % reads",
                "C": "C, only reads",
            },
            {"6": "six members", "9": "nine members"},
        )
        for side in ("unraised", "dynamokv")
    },
    "capacity-batched": Table(
        "workload",
        "sizes.{column}.members.{row}.dynamokv.capacity",
        {"A": "A, with 64 callers"},
        {"6": "six members", "12": "twelve members"},
    ),
    "sizes": Table(
        "members",
        "sizes.{row}.members.A.dynamokv.{column}",
        {size: size for size in ("3", "4", "5", "6", "12")},
        {"cpu": "CPU time, µs", "messages": "messages"},
    ),
    "transactions": Table(
        "call",
        "transactions.cpu.3.{column}.{row}",
        {
            "item": "an item's put",
            "named": "a put with `request=`",
            "transfer": "a transfer between two keys",
            "keeping": "a put that keeps its index entry",
            "moving": "a put that moves it",
        },
        {"lone": "one caller", "concurrent": "16 callers"},
    ),
    "transfers": Table(
        "transfers a second",
        "transactions.{row}.{column}",
        {"few": "among 10 keys", "many": "among 10,000 keys"},
        {"dynamokv": "dynamokv", "etcd": "etcd"},
    ),
    "indexes": Table(
        "task",
        "indexes.{row}",
        {"batch_put": "writing the items by `batch_put`", "build": "building their index"},
        {"": "items a second"},
    ),
    "feed-writes": Table(
        "call",
        "feeds.{row}",
        {
            "lone": "a put, with one caller",
            "concurrent": "a put, with 16 callers",
            "hot": "an `incr` of one key, with 16 callers",
        },
        {"": "CPU time with a feed / without"},
    ),
    "feed-follower": Table(
        "figure",
        "feeds.{row}",
        {
            "written": "write throughput of 16 callers, changes a second",
            "drained": "read throughput of one follower, changes a second",
            "delay.p99": "p99 from the return of a put to its delivery, ms",
            "delay.whole": "p99 from the start of that put, ms",
            "idle": "CPU time that an idle follower adds, % of a core",
        },
    ),
    "ordered": Table(
        "figure",
        "ordered.{row}",
        {
            "forward.per.batch": "a page of 20 among 100,000 items / a `batch_get` of its keys",
            "reverse.per.batch": "the same in reverse",
            "forward.per.narrow.forward": "that page / one among 1,000 items",
            "item.per.put": "a put of an ordered key / an ordinary put",
            "incr.per.put": "a counter's `incr` / an ordinary put",
            "search": "finding the first item behind 50,000 deleted ones, ms",
            "search.p99": "p99 of other calls meanwhile, ms",
            "idle.p99": "their p99 otherwise, ms",
        },
    ),
    "joins": Table(
        "figure",
        "joining.{row}",
        {
            "idle.rate": "a fourth member copies from an idle ring, MB/s",
            "redis.rate": "a Redis replica does, MB/s",
            "idle.seconds": "that join takes, s",
            "loaded.seconds": "a join under load takes, s",
            "loaded.offered": "that load, calls a second",
        },
    ),
    "changes": Table(
        "change",
        "joining.{row}.p99",
        {
            "steady": "none",
            "loaded": "a member joins",
            "leave": "a member leaves",
            "replace": "a killed member is replaced",
        },
        {"": "p99, ms"},
    ),
    "bulk": Table(
        "task",
        "bulk.{row}.rate",
        {
            "backup": "a first backup",
            "save": "Redis's `SAVE`",
            "again": "another backup, without changes",
            "restore": "a restore",
            "load": "loading by `batch_put`",
            "listing": "a listing",
            "scan": "Redis's `SCAN`",
        },
        {"": "keys a second"},
    ),
    "backups": Table(
        "figure",
        "backups.{row}",
        {
            "seconds": "the backup takes, s",
            "put": "p99 of puts meanwhile, ms",
            "transfer": "p99 of transfers meanwhile, ms",
            "killed": "the slowest put if the backup is killed in its pause, ms",
            "failed": "failed calls",
            "restore": "the restore into one member takes, s",
        },
    ),
    "restores": Table(
        "figure",
        "restores.{row}",
        {
            "all": "restoring all keys takes, s",
            "bucket": "restoring a bucket with 1 % of the keys / that time",
            "key": "reading one key from the backup / that time",
            "memory": "peak memory of the client that restores all keys, MB",
        },
    ),
    "regions": Table(
        "call",
        "regions.regions.150ms.{row}.member",
        {
            "get.LOCAL_QUORUM": "a get at `LOCAL_QUORUM`",
            "put.LOCAL_QUORUM": "a put at `LOCAL_QUORUM`",
            "again.get.QUORUM": "a repeated get at `QUORUM`",
            "again.get.atomic": "a repeated get of an atomic key",
            "put.QUORUM": "a put at `QUORUM`",
            "put.EACH_QUORUM": "a put at `EACH_QUORUM`",
            "put.atomic": "an atomic put",
        },
        {"": "round trips"},
    ),
    "region-links": Table(
        "figure",
        "regions.{row}",
        {
            "regions.150ms.crossings.QUORUM": "bytes that cross for each byte of a value",
            "regions.150ms.before.p99": "p99 at `LOCAL_QUORUM`, ms",
            "regions.150ms.during.p99": "the same while the regions are partitioned, ms",
            "regions.150ms.during.failed": "calls that fail meanwhile",
            "copy.rate": "the first copy to a new region, MiB/s",
            "copy.tcp": "one plain TCP connection, MiB/s",
        },
    ),
    "cold": Table(
        "figure",
        "cold.{row}",
        {
            "lsm": "gets a second from the real disk, 32 callers",
            "rocksdb": "the same with RocksDB as the engine",
            "slow.one": "gets a second from a disk of 5 ms, one caller",
            "slow.many": "the same with 64 callers",
            "slow.cached": "p99 of cached keys meanwhile, ms",
        },
    ),
    "engines": Table(
        "rows a second",
        "storage.1KB.{row}.{column}.rate",
        {
            "put": "put",
            "synced": "put of 64 rows, synced",
            "random": "get of random rows",
            "hot": "get of 100 hot rows",
            "scan": "scan",
        },
        {"lsm": "the default engine", "rocksdict": "RocksDB"},
    ),
    **{
        f"life-{engine}": Table(
            f"with {engine}",
            f"storage.life.{{row}}.{{column}}.{engine}",
            {
                it: f"`{it}`"
                for it in ("load", "overwrites", "queue", "rest", "deletes", "sessions")
            },
            {
                "read": "read",
                "written": "written",
                "cpu": "CPU, s",
                "peak": "peak disk",
                "after": "disk afterwards",
            },
        )
        for engine in ("lsm", "rocksdb")
    },
    "life": Table(
        "figure",
        "storage.life.{row}.{column}",
        {
            "queue.first": "CPU time of the first poll of the emptied queue, ms",
            "queue.later": "that of later polls, ms",
            "rest.passes": "passes in the week of `rest`",
            "sessions.collected": "expired sessions that are collected at the end, %",
        },
        {"lsm": "lsm", "rocksdb": "rocksdb"},
    ),
    "large": Table(
        "step",
        "storage.large.50000.{row}.{column}",
        {step: f"`{step}`" for step in ("load", "kill", "repair", "listing", "delete")},
        {
            "read": "read, MB",
            "compacted": "of that, by compactions",
            "written": "written, MB",
            "cpu": "CPU, s",
            "memory": "memory, MiB",
            "disk": "disk, MB",
            "ratio": "figure for the bound",
        },
    ),
    "overload": Table(
        "figure",
        "spike.2.{column}{row}",
        {
            "quick": "calls answered within 250 ms / peak rate",
            "started": "calls that the caller's core started in time, %",
            "longest": "the slowest call, s",
            "recovery": "until new calls are quick again, s",
            "failed": "failed or refused calls, %",
        },
        {
            "": "plain",
            "timeout.": "timeout",
            "bound.": "bound",
            "redis.": "Redis",
            "redis-bound.": "Redis, bound",
        },
        cut_off_at={"until new calls are quick again, s": 10},
    ),
    "web": Table(
        "figure",
        "web.{column}.{row}",
        {
            "peak": "requests a second at the hot instance, at its peak",
            "answered": "the same during the spike",
            "write.p90": "p90 of the calm instances' writes, ms",
            "read.p99": "p99 of their reads, ms",
        },
        {
            f"{server}.{store}": f"{framework}, {title}"
            for server, framework in {"uvicorn": "FastAPI", "gunicorn": "Flask"}.items()
            for store, title in _WITH_REDIS.items()
        },
    ),
    **{
        f"services-{part}": Table(
            "each instance",
            f"services.{{row}}.{{column}}.{part}",
            {shape: services.SHAPES[shape].title for shape in ("idle", "thread", "threads")},
            {"redis": "Redis", "member": "member", "shared": "`shared=True`", "client": "client"},
        )
        for part in ("mean", "p99")
    },
    "django": Table(
        "page",
        "pages.{row}.{column}.mean",
        {
            "read": "only reads",
            "mixed": "reads and one set",
            "write": "only writes",
            "1ms": "only reads, with a round trip of 1 ms",
            "1ms_mixed": "reads and one set, likewise",
            "1ms_write": "only writes, likewise",
        },
        _WITH_REDIS,
    ),
    "hit-ratios": Table(
        "requests",
        "eviction.memory.{row}.{column}",
        {
            "up.skewed": "skewed",
            "up.scans": "skewed, with scans",
            "killed.skewed": "skewed, and one member is killed",
            "killed.scans": "with scans, and one member is killed",
            "sizes.mixed": "entries of 50 B to 2 MB",
            "sizes.crawler": "many small entries",
            "sizes.change": "sizes that change midway",
        },
        {"hits": "dynamokv", "redis.hits": "Redis"},
    ),
    "scale": Table(
        "figure",
        "scale.{column}.{row}",
        {name: ", ".join(filter(None, label)) for name, label in scale.TABLE.items()},
        _RINGS,
        digits=3,
    ),
}
"""By the name that marks the place of each."""


class Chart(NamedTuple):
    """A bar chart, with a group for each row. Without ``one_scale``, each has its own scale."""

    table: Table
    one_scale: bool = True


CHARTS: Final = {
    "ycsb.svg": Chart(
        TABLES["ycsb-peers"]._replace(head="YCSB, three members or servers: calls a second"),
        one_scale=False,
    ),
    "scaling-rest.svg": Chart(
        Table(
            "Bytes per second that an idle member sends",
            "scale.{row}.{column}",
            _RINGS,
            {"gossip": "gossip", "copies": "anti-entropy"},
            digits=3,
        )
    ),
    "scaling-join.svg": Chart(
        Table(
            "KB that all members send for one join, without rows",
            "scale.{row}.join.{column}",
            _RINGS,
            {"records": "ring record", "probes": "failure detector", "copies": "anti-entropy"},
        )
    ),
}
"""By the name of the file beside the page on performance."""

FIGURE_NAMES: Final = frozenset(
    name
    for table in (*TABLES.values(), *(chart.table for chart in CHARTS.values()))
    for names in table.cells.values()
    for name in names.values()
) | {"features.mean"}
"""The figures of the tables and charts, and those that stand only in a sentence."""
