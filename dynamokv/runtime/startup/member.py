"""Member start-up: build a member from its configuration, and wait until it can serve.

``open_node`` is the entry. ``_build_member`` takes these steps, and undoes them if one fails:

1. Open the store, and read what it remembers: the member's identity, and its last topology.
2. Find the member's own address, and listen there.
3. Make the protocol core, and the runtime around it.
4. Start the jobs that watch the disk.

The runtime's ``start`` then joins the ring. A member that finds that the ring has removed it *sets
aside* its old store, in a subfolder, and begins again as a new member.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from dynamokv import limits
from dynamokv.config import CLUSTER_WIDE, NodeConfig, has_files, require_chosen_storage
from dynamokv.errors import (
    AddressInUse,
    ClusterMismatch,
    ConfigError,
    DataDirLocked,
    JoinRefused,
    JoinTimeout,
)
from dynamokv.ports import Bound, Bounded, StorageEngine
from dynamokv.protocol.base.process_state import Settings
from dynamokv.protocol.membership.joining.verdicts import same_name
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.ring.record import RingRecord
from dynamokv.runtime.commits.committer import Committer
from dynamokv.runtime.engines.volume_room import VolumeRoom
from dynamokv.runtime.inspection.member import MemberObserver
from dynamokv.runtime.process.key_files import open_keys
from dynamokv.runtime.process.loop import NO_HOOKS, Hooks
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.process.rate_limits import apply_limits
from dynamokv.runtime.read_table.files import MemberReadTable
from dynamokv.runtime.reports import metrics
from dynamokv.runtime.reports.status import why_alone
from dynamokv.runtime.shutdown.leaving import MemberStop, unshared_stop
from dynamokv.runtime.startup import (
    access,
    boot,
    former_port,
    lost_directory,
    old_ring,
    other_site,
    own_address,
    previous_member,
    seedless,
)
from dynamokv.runtime.startup.alone import refuse_second_store, tell_alone
from dynamokv.runtime.startup.client import core_settings
from dynamokv.runtime.startup.cold_reads import ColdReadSetup
from dynamokv.runtime.startup.forwarding import forwarding_client
from dynamokv.runtime.startup.memory_bounds import memory_budget, store_bound
from dynamokv.runtime.startup.opening import open_engine
from dynamokv.runtime.startup.set_aside import (
    REMOVED,
    claim_former_ring,
    forget_replacement,
    former_ring,
    member_to_replace,
    set_aside,
)
from dynamokv.runtime.system import forked
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from dynamokv.runtime.system.member_clock import MemberClock
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import Durability
from dynamokv.util import real_time, resources
from dynamokv.util.addresses import is_auto, spelled
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

HINT_SHARE: Final = 1 / 8
"""The part of ``memory_bytes_max`` or ``data_bytes_max`` that hints may take."""


async def open_node(
    config: NodeConfig,
    timeout: float,
    hooks: Hooks = NO_HOOKS,
    *,
    in_memory: bool = False,
    follows_kill: bool = False,
    make_stop: Callable[[MemberRuntime], MemberStop | None] | None = None,
    start: Callable[[MemberRuntime, float], Awaitable[None]] = MemberRuntime.start,
) -> MemberRuntime:
    """A member that is ready to serve. If anything fails, nothing is left open.

    Under ``remove_after`` or ``leave_on_exit``, a member that finds that it has lost its place sets
    its data aside, and joins as a new member. A member does the same if it meets another copy of
    its directory or of its ring, and has to give way to that copy.

    Args:
        in_memory: its directory is lost with the host.
        follows_kill: its earlier run was killed, so workers may still read that run's read table.
        make_stop, start: for a shared member, which stops and starts in its own way.

    Raises:
        JoinError: no ring, another ring, or a refusal.
        StorageError: the data directory cannot be used.
        ConfigError: the address cannot be bound on this machine, or ``data_dir`` is missing.
    """
    require_chosen_storage(config)
    refuse_second_store(config)  # workers of one server must not each have a ring of their own
    await previous_member.wait_for_close(config.data_dir, timeout)
    with resources.explained():
        # Check for the free file descriptors of a start. The event loop has its own already.
        resources.require(resources.START - resources.LOOP)
        while True:
            member = await _build_member(config, timeout, hooks, make_stop, in_memory, follows_kill)
            previous_member.remember(config.data_dir, member)
            is_durable = member.state.settings.durable
            try:
                # Afterwards, the future ``needs_successor`` is done if the member has lost its
                # place in the ring.
                await start(member, timeout)
            except JoinRefused:
                if member.state.settings.replace and forget_replacement(config):
                    continue  # the member to replace was removed meanwhile
                if not (is_durable and member.needs_successor.done()):
                    raise
            if not (is_durable and member.needs_successor.done()):
                break
            await _close_and_set_aside(member, config, timeout)
    # Note in the directory that the member has served from it, unless the member's entry in the
    # topology is still to be corrected. A later start uses that note to tell the original directory
    # from a copy.
    if is_durable and config.data_dir and not member.core.life.move.correction:
        former_port.stamp(config.data_dir)
        seedless.stamp(config, config.data_dir)
    access.tell_if_open(config, member.transport)
    if notice := why_alone(member.core.state):
        tell_alone(config, notice)
    return member


async def _close_and_set_aside(lost: MemberRuntime, config: NodeConfig, timeout: float) -> None:
    """Close a member that has lost its place, and set its data aside."""
    log.warning(
        "this member is no longer in the ring: its old data is set aside in %s, and it joins again "
        "as a new member",
        Path(config.data_dir or "", REMOVED),
    )
    await lost.close()
    life = lost.core.life
    # The old store is marked as one to keep, unless the ring is known to have all of its data.
    move = partial(set_aside, config, life.ring_addresses, keep=not life.has_handed_over)
    deadline = lost.loop.time() + timeout
    while True:
        try:
            return await in_thread("dynamokv-set-aside", move)
        except DataDirLocked:
            if lost.loop.time() > deadline:
                raise
            await real_time.sleep(limits.SEEK_SECONDS)  # a slow disk is still closing the store


def _as_returning(config: NodeConfig, own: own_address.OwnAddress) -> dict[str, Any]:
    """The settings that differ for a new member whose directory has held a removed member. The new
    member looks for the ring of the removed one, and does not keep its application waiting while it
    copies its share."""
    former = tuple(former_ring(config))
    address = own.for_peers(config)
    # The directory records the address of the first member that starts from it after the removal.
    # Only a member at that address may contact the former ring. At any other address the directory
    # may be a copy, so the member asks only its seeds, but still founds no ring.
    if former and not claim_former_ring(config, address):
        former = (address,)
    returning = {"former_ring": former, "replace": member_to_replace(config), "wait": False}
    return returning if former else {}


async def _build_member(
    config: NodeConfig,
    timeout: float,
    hooks: Hooks,
    make_stop: Callable[[MemberRuntime], MemberStop | None] | None,
    in_memory: bool,
    follows_kill: bool,
) -> MemberRuntime:
    loop = asyncio.get_running_loop()
    clock = MemberClock()
    rng = SystemRng()
    keys = await open_keys(config)
    budget = memory_budget(config)
    engine = await _open_store(config, in_memory=in_memory)
    read_table = MemberReadTable()  # the values that can be read on this host without a request
    cold_reads = ColdReadSetup(engine, budget.read_threads)
    try:
        known = await in_thread("dynamokv-open", partial(cold_reads.load, rng))
        compare(config, known.topology)
        await old_ring.check_engine(config, known)
        await read_table.open(config, budget.read_table_bytes, follows_kill=follows_kill)
        transport = ZeroMQTransport(loop, keyring=keys.ring if keys else None)
        forked.watch(transport)  # so that forked children drop its sockets
        try:
            own = await own_address.find(config, transport.names, timeout, known.addresses)
            had_place = _had_place(config, known, own)
            # Refuse a second deployment with the settings of the first, such as a staging copy.
            async with other_site.check_member(config, own, had_place=had_place):
                bound = await _listen(transport, config, own.bind, known, timeout)
            committer = Committer(engine, config.durability, loop, cold_reads.working_set)
        except BaseException:
            transport.close()
            raise
    except BaseException:
        read_table.close()
        engine.close()
        raise
    core = boot.member(
        known,
        _settings(config, known, own, bound, budget.core, timeout, in_memory=in_memory),
        reader=committer,
        clock=clock,
        rng=rng,
        clock_drift_max_ms=round(config.max_clock_drift * 1000),
        forgot=engine.forgot,  # whether the store may have lost writes
        table=read_table.table,
        bounded=engine if isinstance(engine, Bounded) else None,
        volume=_volume_of(engine, config),
    )
    clock.serve(core.state)  # connects the clock to the core's hybrid clock and health
    runtime = MemberRuntime(
        loop,
        core,
        transport,
        hooks,
        keys=keys,
        committer=committer,
        read_pool=cold_reads.pool,
        member_table=read_table,
        describe=partial(metrics.document, config=config),
        make_observer=MemberObserver,
        make_stop=make_stop or partial(unshared_stop, config=config),
        make_client=partial(forwarding_client, config=config),
    )
    cold_reads.attach(runtime)
    _follow_space(runtime, is_new=known.topology is None)
    _start_disk_jobs(runtime, committer, config)
    apply_limits(runtime, config)
    return runtime


async def _open_store(config: NodeConfig, *, in_memory: bool) -> StorageEngine:
    """Open the store on another thread. If this call is cancelled, the store is closed as soon as
    it is open. The cancellation waits a moment for that, because the application may want to open
    the directory again."""
    await old_ring.check_directory(config)
    return await in_thread(
        "dynamokv-open",
        lambda: open_engine(config, in_memory=in_memory),
        lambda engine: engine.close(),
        cleanup_seconds=limits.CLOSE_SECONDS_MAX / 2,
    )


def _volume_of(engine: StorageEngine, config: NodeConfig) -> VolumeRoom | None:
    """What measures the disk space of an engine that has files, and no size limit of its own."""
    if isinstance(engine, Bounded) or config.data_dir is None or not has_files(config):
        return None
    return VolumeRoom(engine, config.data_dir.resolve())


def _settings(
    config: NodeConfig,
    known: boot.Remembered,
    own: own_address.OwnAddress,
    bound: str,
    memory_limits: Mapping[str, Any],
    timeout: float,
    *,
    in_memory: bool,
) -> Settings:
    """The settings of the core of a member that listens at the address ``bound``. With
    ``has_witnesses``, its peers help to detect a start from a stale disk."""
    return core_settings(
        config,
        address=_own_address(known, config.advertise or own.advertise or bound),
        finds_address=is_auto(config.address),
        moves_without_seeds=seedless.may_move(config),
        join_timeout=timeout,
        zone=config.zone or "",
        durable=has_files(config) and not in_memory,
        has_witnesses=has_files(config),
        hint_bytes=_hint_bytes(config),
        **memory_limits,
        **({} if known.topology else _as_returning(config, own)),
    )


def _had_place(config: NodeConfig, known: boot.Remembered, own: own_address.OwnAddress) -> bool:
    """Whether this directory is, or was, that of the member at this address."""
    if known.topology is None:
        return bool(former_ring(config))
    # The first stored address is the member's own. It is empty if the member has left the ring.
    return known.addresses[0] in ("", own.for_peers(config))


def _hint_bytes(config: NodeConfig) -> int:
    """Hints for a member that is down must not fill a bounded store."""
    bound = store_bound(config)
    return config.hint_bytes if bound is None else min(config.hint_bytes, int(bound * HINT_SHARE))


def _follow_space(runtime: MemberRuntime, *, is_new: bool) -> None:
    """Let the engine report, from any thread, when it is full and when it has garbage to purge.
    Only a new member fails to start for lack of room. Any other member has to run, so that keys can
    be deleted."""
    # The engine's threads must not keep a member alive whose handle was dropped.
    reference = weakref.ref(runtime)
    engine = runtime.committer.engine

    def on_full(bound: Bound | None) -> None:
        if (member := reference()) is not None:
            state = member.core.state
            full = bound and memory_full(state.settings.address, bound)
            state.health.on_bound(full)
            if full and is_new and not member.startup.done:
                _soon(member, partial(member.startup.out_of_memory, full.text))

    def on_garbage(reclaim: Callable[[], None]) -> None:
        if (member := reference()) is not None:
            _soon(member, partial(member.committer.add_task, reclaim))

    if isinstance(engine, Bounded):
        engine.watch_bound(on_full)
    if isinstance(engine, LSMEngine):
        engine.space.on_garbage = partial(on_garbage, engine.reclaim)
        rate = runtime.state.load.background_rate
        engine.background_jobs.background_rate = lambda: rate.bytes_per_second


def _start_disk_jobs(runtime: MemberRuntime, committer: Committer, config: NodeConfig) -> None:
    # On a real disk, even a write without an fsync may block.
    committer.may_hang = runtime.state.settings.durable
    if config.durability is Durability.INTERVAL:
        runtime.background.every("fsync", config.fsync_interval, committer.flush_soon)
    if config.data_dir is not None:
        directory = config.data_dir.resolve()
        clock = runtime.state.clock.monotonic
        runtime.snapshots.directory = directory
        if not (has_files(config) or config.shared):
            return  # The member has neither a store nor sockets there that it could lose.
        committer.guard = DirectoryGuard(committer.engine, directory, clock)
        if isinstance(room := runtime.core.state.store.room, VolumeRoom):
            committer.guard.on_check = room.measure
        watch = lost_directory.DirectoryWatch(runtime, config.data_dir, committer.guard)
        runtime.background.every("directory", lost_directory.CHECK_SECONDS, watch)


def _soon(runtime: MemberRuntime, callback: Callable[[], None]) -> None:
    with suppress(RuntimeError):  # the loop has ended
        runtime.loop.call_soon_threadsafe(callback)


async def _listen(
    transport: ZeroMQTransport,
    config: NodeConfig,
    address: str,
    known: boot.Remembered,
    timeout: float,
) -> str:
    if users := access.admitted_users(config):
        transport.admit_only(users)
    try:
        async with asyncio.timeout(timeout):
            # With port 0, try the port of the last run first, at which peers know this member.
            if former := former_port.address_to_try(address, config.data_dir, known.addresses):
                with suppress(AddressInUse, ConfigError):
                    return await transport.listen(former)
            return await transport.listen(address)
    except TimeoutError:
        text = (
            f"cannot listen at {address}: the DNS look-up of its host did not finish within "
            f"{timeout} s"
        )
        raise JoinTimeout(text) from None


def compare(config: NodeConfig, topology: RingRecord | None) -> None:
    """Refuse settings that differ from those that the ring was founded with. A process with
    ``shared="attach"`` may leave them at their defaults."""
    if topology is None:
        return
    for name in ("cluster", *CLUSTER_WIDE):
        here = getattr(config, name)
        there = getattr(topology, name)
        if config.shared == "attach" and here == getattr(NodeConfig(), name):
            continue
        if not same_name(here, there):
            raise ClusterMismatch(
                f"{name} is {there!r} in the ring, but {here!r} in this process's settings: "
                f"{name} is fixed when a ring is founded, so use {there!r}"
            )


def _own_address(known: boot.Remembered, address: str) -> str:
    """This member's address, spelled as in the stored topology. The topology may have the address
    as a user once typed it, and the protocol would take a different spelling for a different
    address."""
    with suppress(ValueError, IndexError):
        if spelled(known.addresses[0]) == address:
            return known.addresses[0]
    return address
