"""Member start-up: build a member from its configuration, and wait until it can serve."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from dynamokv import limits, resources
from dynamokv.addresses import spelled
from dynamokv.config import CLUSTER_WIDE, NodeConfig
from dynamokv.errors import ClusterMismatch, JoinTimeout
from dynamokv.ports import StorageEngine
from dynamokv.protocol.membership.replies import same_name
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.ring.record import RingRecord
from dynamokv.runtime import forked, metrics
from dynamokv.runtime.clocks import SystemClock, SystemRng
from dynamokv.runtime.committer import Committer
from dynamokv.runtime.key_files import open_keys
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.rate_limits import apply_limits
from dynamokv.runtime.shared.unshared_warning import warn_of_others
from dynamokv.runtime.startup import boot
from dynamokv.runtime.startup.client import core_settings
from dynamokv.runtime.startup.readiness import arrived
from dynamokv.runtime.thread import in_thread
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.memory import BoundedMemoryEngine, MemoryEngine
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import Durability
from dynamokv.wire import keys as row_keys

HINT_SHARE: Final = 1 / 8
"""The part of ``memory_bytes_max`` that hints may take."""


def open_engine(config: NodeConfig, *, in_memory: bool = False) -> StorageEngine:
    """Open the store of a member. It may read a lot, so call it off the event loop."""
    bound = config.memory_bytes_max
    if config.data_dir is None:
        return MemoryEngine() if bound is None else BoundedMemoryEngine(bound, _is_bookkeeping)
    if config.engine is not None:
        return config.engine(Path(config.data_dir))
    options = LSMOptions(memtable_bytes=config.memtable_bytes, cache_bytes=config.cache_bytes)
    if in_memory:
        from dynamokv.storage.lsm.small_space import SmallSpaceEngine  # few members need it

        return SmallSpaceEngine(Path(config.data_dir), options, _is_bookkeeping, bound)
    return LSMEngine(Path(config.data_dir), options)


def _is_bookkeeping(key: bytes) -> bool:
    """Whether a member needs this row to serve at all, or to collect deleted and expired rows."""
    return key >= row_keys.TERMS and not key.startswith(row_keys.HINTS)


async def open_node(
    config: NodeConfig,
    timeout: float,
    *,
    in_memory: bool = False,
    on_built: Callable[[Runtime], None] = lambda member: None,
) -> Runtime:
    """A member that is ready to serve. If anything fails, nothing is left open. ``in_memory``: its
    directory is lost with the host. ``on_built``: gets the member before it starts.

    Raises:
        JoinError: no ring, another ring, or a refusal.
        StorageError: the data directory cannot be used.
        ConfigError: the address cannot be bound on this machine.
    """
    with resources.explained():
        resources.require(resources.START - resources.LOOP)
        member = await _member(config, timeout, in_memory)
        on_built(member)
        return await arrived(member, timeout)


async def _member(config: NodeConfig, timeout: float, in_memory: bool) -> Runtime:
    loop = asyncio.get_running_loop()
    keys = await open_keys(config)
    # If this call is cancelled, the store closes as soon as it is open. Wait for that a moment,
    # because the application may want to open the directory again.
    engine = await in_thread(
        "dynamokv-open",
        lambda: open_engine(config, in_memory=in_memory),
        lambda it: it.close(),
        cleanup_seconds=limits.CLOSE_SECONDS_MAX / 2,
    )
    try:
        clock, rng = SystemClock(), SystemRng()
        known = boot.remembered(engine, rng)
        compare(config, known.topology)
        transport = ZeroMQTransport(loop, keyring=keys.ring if keys else None)
        forked.watch(transport)
        try:
            bound = await _listen(transport, config.address, timeout)
            committer = Committer(engine, config.durability, loop)
        except BaseException:
            transport.close()
            raise
    except BaseException:
        engine.close()
        raise
    node = boot.member(
        known,
        core_settings(
            config,
            address=_own_address(known, config.advertise or bound),
            zone=config.zone or "",
            durable=config.data_dir is not None and not in_memory,
            hint_bytes=_hint_bytes(config),
        ),
        reader=committer,
        clock=clock,
        rng=rng,
        clock_drift_max_ms=round(config.max_clock_drift * 1000),
        forgot=engine.forgot,
    )
    runtime = Runtime(
        loop, node, transport, committer, lambda running: metrics.document(running, config)
    )
    if isinstance(engine, BoundedMemoryEngine):
        engine.on_full = partial(_on_memory_full, node.state, engine.bytes_max)
    apply_limits(runtime, config)
    warn_of_others(config)
    if keys is not None:
        keys.follow(runtime)
    if config.durability is Durability.INTERVAL:
        runtime.background.every("fsync", config.fsync_interval, committer.flush_soon)
    return runtime


def _hint_bytes(config: NodeConfig) -> int:
    """Hints for a member that is down must not fill a bounded memory."""
    if config.memory_bytes_max is None:
        return config.hint_bytes
    return min(config.hint_bytes, int(config.memory_bytes_max * HINT_SHARE))


def _on_memory_full(state: NodeState, bytes_max: int, is_full: bool) -> None:
    state.memory_full = memory_full(state.settings.address, bytes_max) if is_full else None


async def _listen(transport: ZeroMQTransport, address: str, timeout: float) -> str:
    try:
        async with asyncio.timeout(timeout):
            return await transport.listen(address)
    except TimeoutError:
        text = (
            f"cannot listen at {address}: the DNS look-up of its host did not finish within "
            f"{timeout} s"
        )
        raise JoinTimeout(text) from None


def compare(config: NodeConfig, topology: RingRecord | None) -> None:
    """Refuse settings that differ from those that the ring was founded with. A process that
    attaches may leave them at their defaults."""
    if topology is None:
        return
    for name in ("cluster", *CLUSTER_WIDE):
        here, there = getattr(config, name), getattr(topology, name)
        if config.shared == "attach" and here == getattr(NodeConfig(), name):
            continue
        if not same_name(here, there):
            raise ClusterMismatch(
                f"{name} is {there!r} in the ring, but {here!r} in this process's settings: "
                f"{name} is fixed when a ring is founded, so use {there!r}"
            )


def _own_address(known: boot.Remembered, address: str) -> str:
    """This member's address, spelled as in the stored topology. Earlier versions stored addresses
    as people typed them, and the protocol takes another spelling for another address."""
    identity, topology = known.identity, known.topology
    mine = topology.member(identity.node_id) if topology is not None else None
    if mine is not None:
        with suppress(ValueError):
            if spelled(mine.address) == address:
                return mine.address
    return address
