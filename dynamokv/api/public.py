"""Imports the names that ``import dynamokv`` offers, each at its first use.

Rules:
    - A name loads only its own module. So a client never imports a member's core and store.
    - The names that start a member, such as ``join``, are the exception: they load all public
      modules. A service may call ``chroot`` before it joins, and could not import anything
      afterwards.
"""

from __future__ import annotations

from importlib import import_module
from typing import Final

_MEMBER: Final = "api.node"

_NAMES: Final = {
    "api.asynchronous": "AsyncBucket AsyncOrderedBucket AsyncStore",
    "api.atomic.asynchronous": "AsyncAtomicBucket AsyncOrderedAtomicBucket",
    "api.atomic.blocking": "AtomicBucket OrderedAtomicBucket",
    "api.atomic.bucket_catalog": "StoredIndex",
    "api.atomic.calls": "AtomicEntry",
    "api.blocking": "BlockingStore Bucket OrderedBucket Store",
    "api.channels.messages": "AsyncSubscription Message Subscription",
    "api.client": "AsyncClient Client DistributedKVStore connect",
    "api.counters.asynchronous": "AsyncCounterBucket",
    "api.counters.blocking": "CounterBucket",
    "api.feeds.backlogs": "FeedInfo",
    "api.feeds.changes": "Change",
    "api.feeds.followers": "AsyncFollower Follower",
    "api.indexes.index_checks": "IndexReport",
    "api.indexes.index_definitions": "Index",
    "api.indexes.index_queries": "IndexMatch",
    "api.locks.asynchronous": "AsyncElection AsyncLock",
    "api.locks.blocking": "Election Lock",
    "api.node": "AsyncNode Node join join_async",
    "api.ordered.sort_keys": "sort_key sort_key_parts",
    "api.receipts": "REPLACE_NOTHING BatchResult Entry Receipt",
    "api.secrets": "new_secret public_key",
    "api.sets.asynchronous": "AsyncSetBucket",
    "api.sets.blocking": "SetBucket",
    "api.transactions.transactions": "AsyncTransaction Transaction",
    "api.url": "from_url",
    "api.watches.watch": "AsyncWatch Watch",
    "config": "ClientConfig NodeConfig",
    "config.keywords": "ClientSettings NodeSettings",
    "storage.files": "DirectoryLock",
}
"""The public names of each module. Type checkers read the same list in ``dynamokv/__init__.py``."""

MODULES: Final = {name: module for module, names in _NAMES.items() for name in names.split()}


def load(name: str) -> object:
    """The class, function or constant with this public name."""
    module = MODULES[name]
    if module == _MEMBER:
        # The start of every member imports ``store_tasks``.
        for other in (*_NAMES, "runtime.commits.store_tasks"):
            import_module(f"dynamokv.{other}")
    return getattr(import_module(f"dynamokv.{module}"), name)
