"""Connects the parts of ``runtime/cold_reads`` to a member with an LSM store."""

from __future__ import annotations

import weakref
from asyncio import _get_running_loop
from collections.abc import Callable
from functools import partial

from dynamokv.protocol.node_state import NodeState
from dynamokv.runtime.cold_reads.fetcher import RowFetcher
from dynamokv.runtime.cold_reads.gate import ColdReadGate
from dynamokv.runtime.process.loop import Runtime
from dynamokv.storage.lsm.prefetch import Prefetcher


class _CachedReplica:
    """Local reads at ``ONE`` that block no event loop: for a cold row, a task makes a request."""

    def __init__(self, state: NodeState, gate: ColdReadGate) -> None:
        self._state, self._gate = state, gate

    def read_here(self, name: bytes) -> bytes | None:
        if _get_running_loop() and self._gate.is_cold(name):
            return None
        return self._state.read_here(name)


def overlap_cold_reads(runtime: Runtime, prefetcher: Prefetcher) -> None:
    """Let this member fetch cold rows beside its event loop."""
    state, loop = runtime.member.state, runtime.loop

    def run(action: Callable[..., None], *arguments: object) -> None:
        action(*arguments)
        runtime.flush()

    def on_armed(is_armed: bool) -> None:
        runtime.replica = cached if is_armed else state
        runtime.calls.batch_apart(gate.is_cold if is_armed else None)

    runtime.fetcher = fetcher = RowFetcher(prefetcher, loop)
    gate = ColdReadGate(
        state, runtime.executor, fetcher, lambda seconds, it: loop.call_later(seconds, run, it)
    )
    cached = _CachedReplica(state, gate)
    gate.on_armed, fetcher.on_fetched = on_armed, partial(run, gate.on_fetched)
    assert runtime.committer is not None
    runtime.committer.read_waits = gate.disk_waits
    # The engine's threads must not keep a member alive whose handle was dropped.
    arm = weakref.WeakMethod(gate.arm)
    prefetcher.page_cache.on_wait = lambda: (arm() or bool)()
    prefetcher.page_cache.on_loop = _get_running_loop
