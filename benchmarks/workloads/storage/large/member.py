"""A member of the large ring as the subject of a child, and the jobs that run in its process."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Mapping
from typing import Any

from benchmarks.harness import stores
from benchmarks.workloads.storage.large.values import Values, key_of
from dynamokv import AsyncNode, Consistency
from dynamokv.storage.lsm.compaction.picker import pick


class _Warnings(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        if "has no secret" not in (line := self.format(record)):
            self.lines.append(line)


class LargeMember(contextlib.AsyncExitStack):
    """The process exists before its member starts, so that the start can be measured."""

    def __init__(self) -> None:
        super().__init__()
        self._warnings = _Warnings()
        self._compacted = 0
        logging.getLogger("dynamokv").addHandler(self._warnings)

    async def start(self, settings: Mapping[str, Any]) -> str:
        """Start the member, and return its address."""
        config = stores.node_config({"durability": "fsync", **stores.common_settings(), **settings})
        self._node = await self.enter_async_context(AsyncNode(config=config))
        self._runtime: Any = self._node._session.running()
        return self._node.address

    def unfinished(self) -> set[str]:
        """The kinds of background work that are running or due."""
        status, store = self._node.status(), self._runtime.committer.engine.store
        work = {
            "compaction": store.view.frozen or pick(store.view.tree, store.options, frozenset()),
            "hints": status["hints"],
            "trees": status["trees"]["unknown"] or status["trees"]["waiting"],
            "membership": status["changes"] or status["filling"] or status["in_doubt"],
        }
        return {kind for kind, left in work.items() if left}

    def roots(self) -> set[tuple[int, object]]:
        """Each partition that this member owns, with the root of its Merkle tree."""
        state = self._runtime.state
        owned = (at for at, owners in enumerate(state.ring.owners) if state.node_id in owners)
        return {(partition, state.trees.root(partition)) for partition in owned}

    def allow_hints(self, *, allowed: bool) -> None:
        """Switch between ``hint_bytes=0`` and its default, without a restart."""
        self._runtime.state.hints._all_bytes = stores.node_config({}).hint_bytes if allowed else 0

    def take_compacted(self) -> int:
        """The bytes that compactions have read since the last call."""
        total: int = self._node.metrics()["storage"]["merge_read_bytes"]
        taken, self._compacted = total - self._compacted, total
        return taken

    def take_warnings(self) -> list[str]:
        """The distinct warnings since the last call."""
        lines, self._warnings.lines = self._warnings.lines, []
        return list(dict.fromkeys(lines))

    async def count_wrong(self, versions: Mapping[int, int], value_bytes: int) -> int:
        """Check these keys at ``ONE``, where no other copy can hide a fault of an owner's."""
        values, wrong = Values(value_bytes), 0
        for number, version in versions.items():
            found = await self._node.get(key_of(number), consistency=Consistency.ONE)
            wrong += found != values.of(number, version)
        return wrong
