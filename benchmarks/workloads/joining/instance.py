"""An application's instance that embeds a member, as the subject of a child."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from benchmarks.harness import calls, stores
from benchmarks.harness.loop_steps import LongestStep, Step
from benchmarks.workloads.joining.dataset import value_of
from dynamokv import AsyncNode
from dynamokv.bench.load import Load, Outcomes
from dynamokv.bench.ycsb import zipfian
from dynamokv.storage.lsm.compaction.picker import pick


class Instance(contextlib.AsyncExitStack):
    """Its process outlives its member, so no figure includes the start of Python."""

    def __init__(self, keys: int) -> None:
        super().__init__()
        rank = zipfian(keys)
        self._keys = keys
        self._load = Load({"put": self._put, "get": self._get}, lambda: f"key-{rank()}")
        self._steps = LongestStep()
        self.enter_context(self._steps.watching())
        self._member = contextlib.AsyncExitStack()
        self.push_async_exit(self._member)
        self._runtime: Any = None
        self._copied_earlier = 0

    async def open(self, settings: Mapping[str, Any]) -> str:
        """Start the member, and return its address."""
        config = stores.node_config({"durability": "fsync", **stores.common_settings(), **settings})
        self._node = await self._member.enter_async_context(AsyncNode(config=config))
        self._runtime = self._node._session.running()
        return self._node.address

    async def close(self) -> None:
        await self._member.aclose()
        self._copied_earlier, self._runtime = self.copied_bytes(), None

    async def leave(self) -> None:
        await self._node.leave()
        await self.close()

    async def change_n(self, n: int) -> None:
        await self._node.change_n(n)

    async def fill(self) -> None:
        await calls.put_all(self._node, ((key, value_of(key)) for key in calls.names(self._keys)))

    def start_calls(self, rate: float) -> None:
        self._load.start_open_loop(rate)

    async def stop_calls(self) -> Outcomes:
        return await self._load.stop()

    async def take_outcomes(self) -> Outcomes:
        """Those of the calls since they were last taken."""
        return await self._load.end_phase()

    def take_longest_step(self) -> Step:
        return self._steps.take()

    # The next two read the member's state. ``metrics`` would be among the loop's longest steps.

    def copied_bytes(self) -> int:
        """What all its members so far have fetched from others."""
        copied: int = self._runtime.state.counters["copied_bytes"] if self._runtime else 0
        return self._copied_earlier + copied

    def is_settled(self) -> bool:
        """Whether its member has deleted the rows that it gave away, and no compaction is due."""
        if self._runtime is None:
            return True
        store = self._runtime.committer.engine.store
        compacts = store.view.frozen or pick(store.view.tree, store.options, frozenset())
        return not (compacts or self._runtime.core.life.transfers.leftovers.partitions)

    async def _put(self, key: str) -> None:
        await self._node.put(key, value_of(key))

    async def _get(self, key: str) -> None:
        calls.check(await self._node.get(key), value_of(key))
