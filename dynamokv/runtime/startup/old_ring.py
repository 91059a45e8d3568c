"""Refusal of a start beside a running ring that is too old for this release.

A stored ring record below ``BASE_LEVEL`` is lifted when it is read. That is safe only if the whole
ring was stopped: members that still run with the old record would misread what this one stores. So
a member with such a record first asks the others, as a client, which refuses a ring that is too
old. It starts if none answers, or if one has a record of ``BASE_LEVEL`` or above.

The operator must be able to run the old release on the directory again. So the default engine's
store is only peeked at, before it is opened. Any other engine has to be opened to read it, but gets
no new row. Each directory is checked once, because the member then stores the lifted record.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from dynamokv.config import NodeConfig, client_of
from dynamokv.config.engines import LSM
from dynamokv.errors import ClusterMismatch, JoinTimeout, StorageError
from dynamokv.ports import StorageEngine
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records.keys import IDENTITY_ROW, TOPOLOGY_ROW
from dynamokv.ring.legacy.conversion import ConversionError, is_outdated, read_stored
from dynamokv.ring.record import addresses_of
from dynamokv.runtime.startup.client import open_client
from dynamokv.runtime.threads.thread import in_thread
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.peek import ClosedStore
from dynamokv.wire import codec

ANSWER_SECONDS: Final = 2.5
"""A ring of which no member answers within this time counts as stopped. After 3 s, the client would
warn that it is not ready."""

_FAULTS: Final = (StorageError, OSError, ValueError, ConversionError)
"""There is no store yet, or it has a fault, which the rest of the start explains."""


async def check_directory(config: NodeConfig) -> None:
    """The check for the default engine, before its store is opened. Raises ``JoinRefused``."""
    if (directory := config.data_dir) is not None and config.engine in (None, LSM):
        await _ask(config, await in_thread("dynamokv-open", lambda: _peers_in(directory)))


async def check_engine(config: NodeConfig, engine: StorageEngine) -> None:
    """The check for any other engine. Raises ``JoinRefused``."""
    if config.engine not in (None, LSM):
        await _ask(config, await in_thread("dynamokv-open", lambda: _peers_to_ask(engine.get)))


async def _ask(config: NodeConfig, peers: list[str]) -> None:
    if peers:
        asking = client_of(config, also=peers)
        # These errors say that no member of this ring runs.
        with suppress(JoinTimeout, ClusterMismatch):
            await (await open_client(asking, ANSWER_SECONDS)).close()


def _peers_in(directory: Path) -> list[str]:
    with suppress(*_FAULTS), closing(RealFiles()) as files:
        store = ClosedStore(files, directory)
        # A level never falls, so a present record in the tables saves reading the logs twice.
        if (flushed := store.flushed(TOPOLOGY_ROW)) is None or _needs_lift(flushed):
            return _peers_to_ask(store.get)
    return []


def _peers_to_ask(get: Callable[[bytes], bytes | None]) -> list[str]:
    """The addresses of the other members, if the stored record has to be lifted."""
    with suppress(*_FAULTS):
        if (row := get(TOPOLOGY_ROW)) and _needs_lift(row):
            own_id = Identity.decode(get(IDENTITY_ROW) or b"").node_id
            members = addresses_of(read_stored(codec.decode(row)))
            return [address for member, address in members.items() if member != own_id]
    return []


def _needs_lift(row: bytes) -> bool:
    return is_outdated(codec.decode(row))
