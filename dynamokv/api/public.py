"""Imports the names of this package that ``import dynamokv`` offers, at the first use of one."""

# ruff: noqa: F401

from dynamokv.api.asynchronous import AsyncBucket, AsyncOrderedBucket, AsyncStore
from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket, AsyncOrderedAtomicBucket
from dynamokv.api.atomic.blocking import AtomicBucket, OrderedAtomicBucket
from dynamokv.api.atomic.calls import AtomicEntry
from dynamokv.api.blocking import BlockingStore, Bucket, OrderedBucket, Store
from dynamokv.api.channels.messages import AsyncSubscription, Message, Subscription
from dynamokv.api.client import AsyncClient, Client, DistributedKVStore, connect
from dynamokv.api.counters.asynchronous import AsyncCounterBucket
from dynamokv.api.counters.blocking import CounterBucket
from dynamokv.api.indexes.index_catalog import StoredIndex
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
from dynamokv.runtime.commits import store_tasks  # which the start of every member imports
from dynamokv.storage.files import DirectoryLock
