"""dynamokv: a leaderless key-value store that lives inside Python applications.

Processes form a ring, which replicates each key as in Amazon's Dynamo paper. This is a ring of one:

    import dynamokv

    with dynamokv.join() as kv:  # in memory; data_dir="ring" keeps the data
        kv.put("greeting", "hello")
        print(kv.get("greeting"))
        kv.delete("greeting")

Read on with ``help(dynamokv.join)``, or another of these names:

    join, join_async        make this process a member, which stores a share of the data
    connect, AsyncClient    use a ring without storing data
    from_url                a member or a client, from one string
    Store                   get, put, delete, batches, buckets, atomic keys and locks
    Entry, Receipt          results: siblings, contexts, and the replicas that answered
    NodeConfig              every setting, such as seeds and n (the replication factor)
    Consistency             how many replicas must answer a read or a write (R and W)
    DynamoKVError           the base class of the errors

``dynamokv.testing`` simulates a ring for your tests, and ``dynamokv.backup`` makes backups.
``python -m dynamokv --help`` lists the commands. ``docs/promises.md`` says what you can rely on:
durability, order, freshness, atomicity, expiry, eviction, and the failures that a ring survives.
"""

import os as _os
import sys as _sys
import typing as _typing

from dynamokv.errors import (
    AddressInUse,
    AuthenticationError,
    BackupDamaged,
    BackupError,
    BatchError,
    ChangeError,
    ChangeRefused,
    ChangeTimeout,
    ClosedDuringWrite,
    ClosedError,
    ClusterMismatch,
    ConfigError,
    CorruptionError,
    DataDirLocked,
    DiskFull,
    DynamoKVError,
    FeedGap,
    ForkedError,
    HandleError,
    Indeterminate,
    IndexNotReady,
    InvalidContext,
    InvalidKey,
    InvalidValue,
    JoinError,
    JoinRefused,
    JoinTimeout,
    KeyTooLarge,
    LockLost,
    NoSnapshot,
    Overloaded,
    QuorumError,
    RateLimited,
    ReadFailed,
    ResourceExhausted,
    SerializationError,
    SiblingsError,
    StorageError,
    TooManySiblings,
    Unavailable,
    UnfinishedIndex,
    UniqueViolation,
    UpgradeRequired,
    UsageError,
    ValueTooLarge,
)
from dynamokv.ports import (
    Checkpoints,
    DropsRanges,
    Quarantines,
    ReadsHeads,
    ReportsLoss,
    Row,
    StorageEngine,
    Walks,
)
from dynamokv.types import Consistency, Durability, Level, RateLimit
from dynamokv.util.durations import Duration
from dynamokv.util.preloading import preload_if_private as _preload_if_private
from dynamokv.util.resources import explained as _explained
from dynamokv.version import VERSION as _VERSION

# The package imports what a client needs, so that no import delays the first call. The code that
# only a member needs, such as its storage engine, is imported when ``join`` or another name of a
# member is first looked up. ``from dynamokv import join`` counts as such a look-up.
#
# The storage engine starts worker processes, which import the package without using its API. In
# those processes, everything is imported only at its first use, which halves their memory and
# start-up time.
if _typing.TYPE_CHECKING:
    from dynamokv.api.asynchronous import AsyncBucket, AsyncOrderedBucket, AsyncStore
    from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket, AsyncOrderedAtomicBucket
    from dynamokv.api.atomic.blocking import AtomicBucket, OrderedAtomicBucket
    from dynamokv.api.atomic.bucket_catalog import StoredIndex
    from dynamokv.api.atomic.calls import AtomicEntry
    from dynamokv.api.blocking import BlockingStore, Bucket, OrderedBucket, Store
    from dynamokv.api.channels.messages import AsyncSubscription, Message, Subscription
    from dynamokv.api.client import AsyncClient, Client, DistributedKVStore, connect
    from dynamokv.api.counters.asynchronous import AsyncCounterBucket
    from dynamokv.api.counters.blocking import CounterBucket
    from dynamokv.api.feeds.backlogs import FeedInfo
    from dynamokv.api.feeds.changes import Change
    from dynamokv.api.feeds.followers import AsyncFollower, Follower
    from dynamokv.api.indexes.index_checks import IndexReport
    from dynamokv.api.indexes.index_definitions import Index
    from dynamokv.api.indexes.index_queries import IndexMatch
    from dynamokv.api.locks.asynchronous import AsyncElection, AsyncLock
    from dynamokv.api.locks.blocking import Election, Lock
    from dynamokv.api.node import AsyncNode, Node, join, join_async
    from dynamokv.api.ordered.sort_keys import sort_key, sort_key_parts
    from dynamokv.api.receipts import REPLACE_NOTHING, BatchResult, Entry, Receipt
    from dynamokv.api.secrets import new_secret, public_key
    from dynamokv.api.sets.asynchronous import AsyncSetBucket
    from dynamokv.api.sets.blocking import SetBucket
    from dynamokv.api.transactions.transactions import AsyncTransaction, Transaction
    from dynamokv.api.url import from_url
    from dynamokv.api.watches.watch import AsyncWatch, Watch
    from dynamokv.config import ClientConfig, NodeConfig
    from dynamokv.config.keywords import ClientSettings, NodeSettings
    from dynamokv.storage.files import DirectoryLock
else:

    def __getattr__(name: str) -> object:
        # Python also calls this function to look for a submodule. That happens during the imports
        # below, when ``__all__`` is not defined yet.
        if name not in globals().get("__all__", ()):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        with _explained():  # raises ``ResourceExhausted`` if descriptors or memory run out
            from dynamokv.api import public

            return globals().setdefault(name, public.load(name))

    def __dir__() -> list[str]:
        # ``create_autospec`` uses it to find the names of a module.
        return sorted({*globals(), *__all__})

    if "_DYNAMOKV_WORKER" not in _os.environ:
        # A member needs these modules of the standard library later. They are imported now, because
        # a service may drop its privileges before it joins, and could then no longer read a Python
        # installation that belongs to root.
        import array as _array  # noqa: F401
        import fractions as _fractions  # noqa: F401
        import queue as _queue  # noqa: F401
        import shlex as _shlex  # noqa: F401
        import zlib as _zlib  # noqa: F401

        from dynamokv.api.client import AsyncClient, Client, DistributedKVStore, connect
        from dynamokv.api.receipts import REPLACE_NOTHING
        from dynamokv.api.url import from_url
        from dynamokv.config import ClientConfig, NodeConfig
        from dynamokv.util import libc as _libc  # noqa: F401  # It makes ``ctypes`` load a module.

        if _sys.flags.dev_mode:
            # In dev mode, asyncio warns of a slow import on an event loop: import the rest now.
            from dynamokv.api import public as _public

            _public.load("join")


__version__ = _VERSION

__all__ = [  # noqa: RUF022  # As ``sorted`` orders them, which ruff does not expect.
    "AddressInUse",
    "AsyncAtomicBucket",
    "AsyncBucket",
    "AsyncClient",
    "AsyncCounterBucket",
    "AsyncElection",
    "AsyncFollower",
    "AsyncLock",
    "AsyncNode",
    "AsyncOrderedAtomicBucket",
    "AsyncOrderedBucket",
    "AsyncSetBucket",
    "AsyncStore",
    "AsyncSubscription",
    "AsyncTransaction",
    "AsyncWatch",
    "AtomicBucket",
    "AtomicEntry",
    "AuthenticationError",
    "BackupDamaged",
    "BackupError",
    "BatchError",
    "BatchResult",
    "BlockingStore",
    "Bucket",
    "Change",
    "ChangeError",
    "ChangeRefused",
    "ChangeTimeout",
    "Checkpoints",
    "Client",
    "ClientConfig",
    "ClientSettings",
    "ClosedDuringWrite",
    "ClosedError",
    "ClusterMismatch",
    "ConfigError",
    "Consistency",
    "CorruptionError",
    "CounterBucket",
    "DataDirLocked",
    "DirectoryLock",
    "DiskFull",
    "DistributedKVStore",
    "DropsRanges",
    "Durability",
    "Duration",
    "DynamoKVError",
    "Election",
    "Entry",
    "FeedGap",
    "FeedInfo",
    "Follower",
    "ForkedError",
    "HandleError",
    "Indeterminate",
    "Index",
    "IndexMatch",
    "IndexNotReady",
    "IndexReport",
    "InvalidContext",
    "InvalidKey",
    "InvalidValue",
    "JoinError",
    "JoinRefused",
    "JoinTimeout",
    "KeyTooLarge",
    "Level",
    "Lock",
    "LockLost",
    "Message",
    "NoSnapshot",
    "Node",
    "NodeConfig",
    "NodeSettings",
    "OrderedAtomicBucket",
    "OrderedBucket",
    "Overloaded",
    "Quarantines",
    "QuorumError",
    "REPLACE_NOTHING",
    "RateLimit",
    "RateLimited",
    "ReadFailed",
    "ReadsHeads",
    "Receipt",
    "ReportsLoss",
    "ResourceExhausted",
    "Row",
    "SerializationError",
    "SetBucket",
    "SiblingsError",
    "StorageEngine",
    "StorageError",
    "Store",
    "StoredIndex",
    "Subscription",
    "TooManySiblings",
    "Transaction",
    "Unavailable",
    "UnfinishedIndex",
    "UniqueViolation",
    "UpgradeRequired",
    "UsageError",
    "ValueTooLarge",
    "Walks",
    "Watch",
    "connect",
    "from_url",
    "join",
    "join_async",
    "new_secret",
    "public_key",
    "sort_key",
    "sort_key_parts",
]

if "_DYNAMOKV_WORKER" not in _os.environ:
    # A process of root may drop its privileges later. Import now what only root can read.
    _preload_if_private()
