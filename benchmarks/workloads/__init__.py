"""One module or package for each workload. ``benchmarks/README.md`` says how to add one."""

from typing import Final

WORKLOADS: Final = {
    "ring": "latency, throughput and CPU time of three members, against bare sockets",
    "micro": "the parts of a request, each alone",
    "peers": "against Redis, memcached, PySyncObj and etcd",
    "sustained": "64 calls at once, over flushes and compactions, against Redis",
    "services": "a call in applications that also compute, against Redis and PostgreSQL",
    "pages": "what a Django page spends in its cache, against Redis and PostgreSQL",
    "timeline": "one atomic write from a worker: each step, and against a replicated Redis",
    "writes": "each kind of write from a worker, against a replicated Redis and another revision",
    "eviction": "a full Django cache: hit ratio, space and the time of a set, against Redis",
    "clearing": "Django's cache.clear() of 100,000 entries, against the time to write them",
    "collecting": "a trickle of expiries beside ten times the data; a listing among dead keys",
    "switching": "what threads that compute lose to a lowered switch interval",
    "stdlib": "our named tuples and event loop, against those of the standard library",
    "many": "100,000 keys, three writers, 10,000 concurrent calls",
    "encrypted": "an encrypted ring against a plain ring",
    "limited": "a client at its rate limit, and the effect on another client",
    "shared": "a process that shares a member against a client; failover time",
    "leases": "a warm get against Redis; what read leases cost writes and an idle ring",
    "copies": "a get from a local copy, against Redis; the cost of idle watches",
    "watch": "how soon another process learns of a put, a message or a released lock",
    "stampede": "how often a cached function runs when 50 callers miss at once",
    "latency": "the rate at which p99 stays under 10 ms for reads, against Redis",
    "overload": "goodput at three times the peak throughput, and recovery",
    "idle": "CPU time and disk writes of a ring without calls; how soon it notices a death",
    "spike": "the latency of new calls during and after a spike of twice the peak throughput",
    "healing": "repair of a member that was killed or lost its disk",
    "trees": "what Merkle trees cost a put",
    "storage": "the LSM engine against RocksDB",
    "startup": "time to import, connect and restart",
    "listing": "write latency while a million keys are listed",
    "inspecting": "how soon top names a hot key; the error of buckets; latency during both",
    "backup": "write latency during a backup; size of an incremental backup",
    "bulk": "speed of a listing, a backup and a restore, against Redis",
    "synced": "what fsync costs a put",
    "elastic": "latency and correctness while members join, leave and are replaced",
    "joining": "the rate of a join, against a Redis replica; a join under load",
    "newcomer": "a joining member is killed repeatedly and must resume its copy",
    "regions": "round trips, traffic, a cut and the first copy between distant regions",
    "scale": "gossip, joins and memory of up to 1,000 members, in virtual time",
    "borrowers": "messages for leases and loans with 30 members and 300 clients, in virtual time",
}
"""The name of each module, with its line in ``--help``."""

NEEDS: Final = {
    "micro": (
        "test",
        ("pytest", "pytest_asyncio", "pytest_benchmark", "pytest_timeout", "hypothesis"),
    ),
    "clearing": ("django", ("django",)),
    "eviction": ("django", ("django",)),
    "storage": ("rocksdb", ("rocksdict",)),
}
"""The workloads that measure nothing without an extra: its name, and the modules that they need."""

DEFAULT: Final = ("ring", "micro", "peers", "many")
"""What runs when no workload is named."""
