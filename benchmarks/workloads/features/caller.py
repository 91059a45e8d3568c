"""The subject of a child that plays cases through one interface, and its jobs."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.harness import stores
from benchmarks.workloads.features.scene import Case, Lacking, Play, Scene
from benchmarks.workloads.features.shapes import Shapes
from benchmarks.workloads.features.steps import Steps, play, play_async
from dynamokv import (
    AsyncNode,
    Client,
    ClientConfig,
    DistributedKVStore,
    DynamoKVError,
    Node,
)

CALLS_WANTED: Final = 20
STRETCH: Final = 3
"""A turn with fewer calls than wanted goes on for up to this many times its length."""


class Failure(NamedTuple):
    """What a job returns if dynamokv has raised an error, or lacks the feature."""

    text: str
    is_lacking: bool


class Caller:
    """One handle of dynamokv or Redis, and the case that it is playing."""

    _scene: Scene
    _play: Play

    def __init__(self, kv: Any, redis: Any, name: str, nodes: Sequence[str]) -> None:
        self._handles = (kv, redis, name, nodes)
        self.is_async = name.endswith("-aio")

    def set_up(self, folder: Path, case: Case, seed: int, rounds: int) -> Steps[bool]:
        """Returns whether the turns have to be prepared."""
        self._scene = Scene(*self._handles, folder, case, Shapes(seed), rounds)
        self._numbers = itertools.count()
        self._play = yield case.set_up(self._scene)
        return self._play.prepare is not None

    def prepare(self) -> Steps[None]:
        if self._play.prepare is not None:
            yield self._play.prepare()

    def turn(self, seconds: float) -> Steps[int]:
        """Make at least one call, and return how many."""
        call, most, began = self._play.call, self._scene.case.calls_max, time.perf_counter()
        for made, number in enumerate(self._numbers, 1):
            yield call(number)
            length = seconds if made >= CALLS_WANTED else seconds * STRETCH
            if made >= most or time.perf_counter() - began >= length:
                break
        return made * self._play.calls

    def end(self) -> Steps[None]:
        return self._scene.close()


def perform(caller: Caller, method: Callable[..., Any], *arguments: Any) -> Any:
    """The job that plays a method of ``Caller``, and returns its result or a ``Failure``."""
    if caller.is_async:
        return _perform_async(caller, method, *arguments)
    try:
        return play(method(caller, *arguments))
    except (DynamoKVError, Lacking) as error:
        return _failure(error)


async def _perform_async(caller: Caller, method: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return await play_async(method(caller, *arguments))
    except (DynamoKVError, Lacking) as error:
        return _failure(error)


def _failure(error: Exception) -> Failure:
    return Failure(f"{type(error).__name__}: {error}", isinstance(error, Lacking))


@contextlib.contextmanager
def member(settings: Mapping[str, Any]) -> Iterator[Caller]:
    with Node(config=stores.node_config(settings)) as kv:
        yield Caller(kv, None, "member", settings["seeds"])


@contextlib.asynccontextmanager
async def async_member(settings: Mapping[str, Any]) -> AsyncIterator[Caller]:
    async with AsyncNode(config=stores.node_config(settings)) as kv:
        yield Caller(kv, None, "member-aio", settings["seeds"])


@contextlib.contextmanager
def client(nodes: tuple[str, ...]) -> Iterator[Caller]:
    with Client(config=ClientConfig(nodes=nodes)) as kv:
        yield Caller(kv, None, "client", nodes)


@contextlib.asynccontextmanager
async def async_client(nodes: tuple[str, ...]) -> AsyncIterator[Caller]:
    async with DistributedKVStore(config=ClientConfig(nodes=nodes)) as kv:
        yield Caller(kv, None, "client-aio", nodes)


@contextlib.contextmanager
def redis_client(address: str) -> Iterator[Caller]:
    import redis

    with redis.from_url(f"redis://{address}", socket_timeout=None) as handle:
        yield Caller(None, handle, "client", [address])


@contextlib.asynccontextmanager
async def async_redis_client(address: str) -> AsyncIterator[Caller]:
    import redis.asyncio

    async with redis.asyncio.from_url(f"redis://{address}", socket_timeout=None) as handle:
        yield Caller(None, handle, "client-aio", [address])
