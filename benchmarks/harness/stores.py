"""Members and clients as the subjects of children, and the jobs that time their calls."""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import AsyncIterator, Awaitable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from benchmarks.harness import calls
from benchmarks.harness.calls import KEYS, VALUE
from dynamokv import AsyncNode, ClientConfig, DistributedKVStore, Node, NodeConfig
from dynamokv.bench.load import Call
from dynamokv.limits import PARTITIONS_DEFAULT

PARTITIONS_VARIABLE: Final = "BENCHMARK_PARTITIONS"
"""Environment variable with the partitions of all rings. Tests set few, to start rings faster."""

SETTINGS_VARIABLE: Final = "BENCHMARK_SETTINGS"
"""Environment variable with settings of all members, as in ``a=1 b=2``. ``--against`` sets it."""


@dataclass(frozen=True, slots=True)
class Store:
    """An open store. Each call takes a key, and "get" returns the bytes that "put" wrote.

    Attributes:
        calls: the calls, by name.
        handle: the ``AsyncNode`` or ``DistributedKVStore``.
    """

    calls: Mapping[str, Call]
    handle: Any = None


def common_settings() -> dict[str, Any]:
    """The settings that the environment gives to the members of all workloads."""
    given = dict(word.split("=", 1) for word in os.environ.get(SETTINGS_VARIABLE, "").split())
    return {"partitions": int(os.environ.get(PARTITIONS_VARIABLE, PARTITIONS_DEFAULT)), **given}


def without_leases() -> dict[str, Any]:
    """The setting with which every get asks a quorum, unless ``--against`` gives another. Among few
    keys, gets would otherwise turn local at some point of a run, and earlier in one ring than in
    the ring that it is compared with."""
    return {"read_lease": common_settings().get("read_lease", 0)}


def node_config(settings: Mapping[str, Any]) -> NodeConfig:
    """A complete configuration, so that ``DYNAMOKV_*`` variables do not change a benchmark."""
    defaults = {"address": "127.0.0.1:0", "durability": "os", **common_settings()}
    return NodeConfig(**{**defaults, **settings})


@contextlib.asynccontextmanager
async def member(settings: Mapping[str, Any]) -> AsyncIterator[Store]:
    async with AsyncNode(config=node_config(settings)) as node:
        yield store_of(node)


@contextlib.contextmanager
def blocking_member(settings: Mapping[str, Any]) -> Iterator[Node]:
    with Node(config=node_config(settings)) as node:
        yield node


@contextlib.asynccontextmanager
async def client(nodes: Sequence[str]) -> AsyncIterator[Store]:
    async with DistributedKVStore(config=ClientConfig(nodes=tuple(nodes))) as handle:
        yield store_of(handle)


def store_of(handle: AsyncNode | DistributedKVStore) -> Store:
    """The named calls of a member or client."""

    def put(key: str) -> Awaitable[object]:
        return handle.put(key, VALUE)

    mixed: list[Call] = [handle.get, put]
    turns, atomic = itertools.cycle(mixed), handle.atomic()
    named: dict[str, Call] = {
        "get": handle.get,
        "put": put,
        "mixed": lambda key: next(turns)(key),
        "atomic.get": atomic.get,
        "atomic.put": lambda key: atomic.put(key, VALUE),
    }
    return Store(named, handle=handle)


# Jobs, for ``Child.run``.


def address_of(subject: Store | Node) -> str:
    node: AsyncNode | Node = subject.handle if isinstance(subject, Store) else subject
    return node.address


async def fill(store: Store, count: int = len(KEYS)) -> None:
    """Put ``count`` keys once each, and check that a get returns the value."""
    await calls.throughput(store.calls["put"], calls.names(count))
    calls.check(await store.calls["get"](KEYS[0]))


async def latency(store: Store, call: str, count: int) -> tuple[float, float]:
    """The p50 and p99 of ``count`` sequential calls, in microseconds."""
    return calls.p50_p99(await calls.latencies(store.calls[call], count))


async def throughput(
    store: Store, call: str, count: int, among: int = len(KEYS), prefix: str = "key"
) -> float:
    """Calls per second of 64 concurrent callers. The last arguments are those of ``calls.keys``."""
    return await calls.throughput(store.calls[call], calls.keys(count, among, prefix))


def counters(store: Store) -> dict[str, Any]:
    """The counters of a member and of its storage engine."""
    metrics = store.handle.metrics()
    return {**metrics["storage"], **metrics["counters"]}
