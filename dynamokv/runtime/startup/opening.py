"""Opening a member's store with the engine that its settings choose."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from dynamokv.config import NodeConfig
from dynamokv.config.engines import LSM, MEMORY, ROCKSDB, name_of
from dynamokv.ports import StorageEngine
from dynamokv.protocol.extensions.eviction.candidates import is_evictable
from dynamokv.records import keys as row_keys
from dynamokv.records.intents import grows_only_briefly
from dynamokv.runtime.engines.interface import check_interface
from dynamokv.runtime.engines.ownership import EngineClaim, check_mark
from dynamokv.runtime.startup.access import close_to_others
from dynamokv.runtime.startup.memory_bounds import container_bound, memory_budget, store_bound
from dynamokv.runtime.startup.set_aside import set_aside
from dynamokv.runtime.system.path_lock import PathLock
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.space import SMALL_DISK_BYTES, Room, volume_bytes_at
from dynamokv.storage.memory import BoundedMemoryEngine, MemoryEngine


def open_engine(config: NodeConfig, *, in_memory: bool = False) -> StorageEngine:
    """Open the store of a member. It may read a lot, so call it off the event loop.
    ``in_memory``: the processes of a host share this member, and the user has given no
    ``data_dir``. The directory is then one that dynamokv has chosen, and is lost with the host.

    Raises:
        StorageError: the directory cannot be used, or belongs to another engine.
        ConfigError: the engine lacks a part of the interface.
    """
    directory = config.data_dir
    if directory is None:
        return _memory_engine(config)
    if in_memory:
        return _lsm_engine(config, directory, in_memory=True)
    name = name_of(config.engine)
    # A mark in the directory names the engine that wrote it. That is checked first, because the
    # engine decides which files ``set_aside`` moves.
    check_mark(directory, name)
    # If a crash has interrupted the move of a removed member's store to ``removed``, finish it.
    set_aside(config)
    # ``EngineClaim`` refuses another engine's store even without a mark, and ``confirm`` writes the
    # mark. If the setting ``engine`` is a function, ``name`` is None, and the engine's class is
    # known only once it is open.
    claim = EngineClaim(directory, name)
    engine = create_engine(config, directory)
    try:
        check_interface(engine)
        claim.confirm(engine, name or name_of(type(engine)) or "")
    except BaseException:
        with suppress(Exception):  # it may lack this method too
            engine.close()
        raise
    if config.engine not in (None, LSM):
        # Other engines may make files that all users can read, so deny them the directory.
        close_to_others(directory)
    return engine


def create_engine(config: NodeConfig, directory: Path) -> StorageEngine:
    """The chosen engine on this directory, without any check."""
    if callable(config.engine):
        return config.engine(directory)
    if config.engine == MEMORY:
        return _memory_engine(config)
    if config.engine == ROCKSDB:
        from dynamokv.storage.rocksdb import RocksDBEngine  # it imports an optional package

        budget = memory_budget(config)
        return RocksDBEngine(
            directory, cache_bytes=budget.cache_bytes, memtable_bytes=budget.memtable_bytes
        )
    return _lsm_engine(config, directory, in_memory=False)


def _memory_engine(config: NodeConfig) -> MemoryEngine:
    if (bytes_max := store_bound(config)) is None:
        return MemoryEngine()
    # ``container_bound`` is how errors describe a bound that comes from a container's limit. A full
    # store still accepts a row if ``grows_only_briefly`` is true for it. An example is a
    # transaction's intent, whose space is freed again when the transaction releases the key.
    return BoundedMemoryEngine(
        bytes_max,
        _is_bookkeeping,
        container_bound(config, "memory"),
        grows_only_briefly,
        is_evictable,
    )


def _lsm_engine(config: NodeConfig, directory: Path, *, in_memory: bool) -> LSMEngine:
    bytes_max = store_bound(config)
    budget = memory_budget(config)
    options = LSMOptions(memtable_bytes=budget.memtable_bytes, cache_bytes=budget.cache_bytes)
    # A member has to write its identity before it serves, so a full disk has a reserve for that.
    room = Room(is_evictable=is_evictable, start_key=row_keys.IDENTITY_ROW)
    if in_memory or bytes_max is not None or 0 < volume_bytes_at(directory) <= SMALL_DISK_BYTES:
        from dynamokv.storage.lsm.small_space import SmallSpaceEngine  # few members need it

        return SmallSpaceEngine(
            directory,
            options,
            _is_bookkeeping,
            bytes_max,
            in_memory=in_memory,
            bound=container_bound(config, "memory" if in_memory else "data directory"),
            room=room,
            shrinks_again=grows_only_briefly,
            lock=PathLock,
        )
    return LSMEngine(directory, options, lock=PathLock, room=room)


def _is_bookkeeping(key: bytes) -> bool:
    """Whether a member needs this row to serve at all, or to collect deleted and expired rows."""
    # The member's own rows, such as promises, horizons and its identity, begin at ``BALLOTS``.
    return key >= row_keys.BALLOTS and not key.startswith(row_keys.HINTS)
