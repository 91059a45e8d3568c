"""One package for each workload, with a module for each of its further parts.

``benchmarks/README.md`` says how to add a part.
"""

from typing import Final

SUMMARIES: Final = {
    "ycsb": "YCSB's workloads, against Redis, etcd and MongoDB with three synced copies",
    "ycsb.sizes": "CPU time and messages of a call in rings of 3 to 12 members",
    "features": "CPU time of every feature through every interface, against a replicated Redis",
    "overload": "the latency of new calls during and after a spike of load",
    "overload.limited": "a client at its rate limit, and the effect on another client",
    "overload.web": "a spike of HTTP requests at one of three instances, against Redis",
    "ring": "latency, throughput and CPU time of three members, against bare sockets",
    "ring.leases": "a warm get against Redis; what read leases cost writes",
    "ring.watch": "how soon another process learns of a put, a message or a released lock",
    "ring.encrypted": "an encrypted ring against a plain ring",
    "ring.shared": "a process that shares a member against a client; failover time",
    "ring.inspecting": "how soon top names a hot key; the error of buckets; their cost",
    "ring.ordered": "pages and puts of ordered buckets, and counters, against ordinary calls",
    "ring.transactions": "atomic items, transactions and indexes, against an atomic put and etcd",
    "ring.indexes": "the build of an index under load, against batch_put",
    "ring.feeds": "what a change feed costs its writers; the speed and the cost of a follower",
    "ring.backups": "a backup under transfers, its restore, and its death in the pause",
    "ring.restores": "one key and one bucket from a backup, against its full restore",
    "micro": "the parts of a request, each alone",
    "micro.startup": "time to import, connect and restart",
    "micro.stdlib": "our named tuples and event loop, against those of the standard library",
    "pages": "what a Django page spends in its cache, against Redis and PostgreSQL",
    "pages.eviction": "a full Django cache: hit ratio, space and the time of a set, against Redis",
    "pages.clearing": "Django's cache.clear() of 100,000 entries, against the time to write them",
    "pages.stampede": "how often a cached function runs when 50 callers miss at once",
    "services": "a call in applications that also compute, against Redis and PostgreSQL",
    "services.switching": "what threads that compute lose to a lowered switch interval",
    "writes": "each kind of write from a worker, against a replicated Redis and another revision",
    "writes.timeline": "one atomic write from a worker, step by step",
    "storage": "the LSM engine against RocksDB; with --large, a ring of 5 GB a member",
    "storage.cold": "gets from the disk among ten million rows, against RocksDB",
    "storage.collecting": "expiries beside ten times the data; a listing among dead keys",
    "storage.busy": "steady writes while all cores are busy; what compactions cost",
    "healing": "repair of a member that was killed or lost its disk",
    "healing.idle": "CPU time and disk writes of a ring without calls; how soon it notices a death",
    "joining": "the rate of a join, against a Redis replica; changes of members under load",
    "joining.bulk": "speed of a listing, a backup and a restore, against Redis",
    "joining.changes": "what a deploy, a join, a leave and a change of n cost the other instances",
    "regions": "round trips, traffic, a cut and the first copy between distant regions",
    "scale": "gossip, joins and memory of up to 1,000 members, in virtual time",
    "scale.borrowers": "messages for leases and loans with 30 members and 300 clients",
    "scale.placement": "sets of owners, the failures that they survive, and what regrouping moves",
}
"""The module of each workload and part, with its line in ``--help``."""

WORKLOADS: Final = tuple(path for path in SUMMARIES if "." not in path)

MODULES: Final = {path.rpartition(".")[2]: f"{__name__}.{path}" for path in SUMMARIES}
"""The module that each name on the command line runs."""

NEEDS: Final = {
    "micro": (
        "test",
        ("pytest", "pytest_asyncio", "pytest_benchmark", "pytest_timeout", "hypothesis"),
    ),
    "features": ("test", ("django", "limits", "pydantic")),
    "clearing": ("django", ("django",)),
    "eviction": ("django", ("django",)),
    "busy": ("rocksdb", ("rocksdict",)),
    "cold": ("rocksdb", ("rocksdict",)),
    "storage": ("rocksdb", ("rocksdict",)),
}
"""The workloads that measure nothing without an extra: its name, and the modules that they need."""

DEFAULT: Final = ("ring", "micro", "ycsb")
"""What runs when no workload is named."""


def with_parts(name: str) -> list[str]:
    """This name, and those of its parts."""
    return [it for it, module in MODULES.items() if f"{module}.".startswith(f"{MODULES[name]}.")]
