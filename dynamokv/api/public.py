"""The names of this package that ``import dynamokv`` offers. ``dynamokv/__init__.py`` imports them
eagerly or at their first use, both times from here."""

from __future__ import annotations

from dynamokv.api.asynchronous import AsyncBucket, AsyncStore
from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket
from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.atomic.calls import AtomicEntry
from dynamokv.api.blocking import BlockingStore, Bucket
from dynamokv.api.client import AsyncClient, Client, DistributedKVStore, connect
from dynamokv.api.feeds.messages import AsyncSubscription, Message, Subscription
from dynamokv.api.feeds.watch import AsyncWatch, Watch
from dynamokv.api.locks.asynchronous import AsyncElection, AsyncLock
from dynamokv.api.locks.blocking import Election, Lock
from dynamokv.api.node import AsyncNode, Node, join, join_async
from dynamokv.api.receipts import BatchResult, Entry, Receipt
from dynamokv.api.secrets import new_secret, public_key
from dynamokv.api.sets.asynchronous import AsyncSetBucket
from dynamokv.api.sets.blocking import SetBucket
from dynamokv.api.url import from_url
from dynamokv.config.keywords import ClientSettings, NodeSettings

Store = BlockingStore
"""Another name of ``BlockingStore``, the twin of ``AsyncStore``."""

__all__ = [
    "AsyncAtomicBucket",
    "AsyncBucket",
    "AsyncClient",
    "AsyncElection",
    "AsyncLock",
    "AsyncNode",
    "AsyncSetBucket",
    "AsyncStore",
    "AsyncSubscription",
    "AsyncWatch",
    "AtomicBucket",
    "AtomicEntry",
    "BatchResult",
    "BlockingStore",
    "Bucket",
    "Client",
    "ClientSettings",
    "DistributedKVStore",
    "Election",
    "Entry",
    "Lock",
    "Message",
    "Node",
    "NodeSettings",
    "Receipt",
    "SetBucket",
    "Store",
    "Subscription",
    "Watch",
    "connect",
    "from_url",
    "join",
    "join_async",
    "new_secret",
    "public_key",
]
