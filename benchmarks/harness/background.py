"""The flushes and compactions of a ring's members: counting them, and waiting for their end."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any, Final

from benchmarks.harness import stores
from benchmarks.harness.cluster import Cluster
from dynamokv.storage.lsm.compaction import picker

JOBS: Final = {"flushes": "flushes", "merges": "compactions"}
"""The counters of finished jobs, with their labels."""

WAIT_SECONDS: Final = 1200.0
POLL_SECONDS: Final = 0.1


@contextlib.asynccontextmanager
async def counted(ring: Cluster) -> AsyncIterator[dict[str, int]]:
    """After the block, the dict has the jobs of each kind that every member finished during it."""
    before, done = await _counters(ring), dict[str, int]()
    yield done
    pairs = list(zip(before, await _counters(ring), strict=True))
    done |= {name: min(new[name] - old[name] for old, new in pairs) for name in JOBS}


async def wait_until_done(ring: Cluster) -> None:
    """Wait until no memtable waits for its flush, and no level for its compaction."""
    async with asyncio.timeout(WAIT_SECONDS):
        while not all([await it.run(_is_done) for it in ring.members.values()]):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)


def _is_done(member: Any) -> bool:
    """A job, so that each revision's own picker says whether a compaction is due. A worker of a
    shared member has no store to ask, and sees only the flushes."""
    runtime = member.handle._session.running()
    if not hasattr(runtime, "committer"):
        return bool(stores.counters(member)["memtables"] == 1)
    store = runtime.committer.engine.store
    return not (store.view.frozen or picker.pick(store.view.tree, store.options, frozenset()))


async def _counters(ring: Cluster) -> list[dict[str, Any]]:
    return [await member.run(stores.counters) for member in ring.members.values()]
