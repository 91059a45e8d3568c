"""Refusal of a start beside a running ring that is too old for this release.

Each ring record has a feature level, and this release needs at least ``BASE_LEVEL``. A stored
record with a lower level is *lifted* when it is read: it is converted to that level. That is safe
only if the whole ring was stopped: members that still run with the old record would misread what
this one stores. So a member with such a record first connects to the others as a client, because a
client refuses a ring that is too old. The member starts if none answers, or if one has a record of
``BASE_LEVEL`` or above.

The operator must be able to run the old release on the directory again. So the default engine's
store is read for this check before it is opened, without a change to its files. Any other engine
has to be opened to be read, but no row is written to it. Each directory is checked once, because
the member then stores the lifted record.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from dynamokv.config import NodeConfig, client_of
from dynamokv.config.engines import LSM
from dynamokv.errors import ClusterMismatch, JoinTimeout, StorageError
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records.keys import IDENTITY_ROW, TOPOLOGY_ROW
from dynamokv.ring.legacy.conversion import ConversionError, read_stored
from dynamokv.ring.record import addresses_of
from dynamokv.ring.record_codec import needs_lift
from dynamokv.runtime.startup.boot import Remembered
from dynamokv.runtime.startup.client import open_client
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.peek import ClosedStore
from dynamokv.wire import codec

ANSWER_SECONDS: Final = 2.5
"""A ring of which no member answers within this time counts as stopped. The time is below 3 s,
after which the client would log a warning that it is not ready."""

_FAULTS: Final = (StorageError, OSError, ValueError, ConversionError)
"""Errors that the check ignores: there is no store yet, or the store has a fault that a later step
of the start reports."""


async def check_directory(config: NodeConfig) -> None:
    """The check for the default engine, before its store is opened. Raises ``JoinRefused``."""
    if (directory := config.data_dir) is not None and config.engine in (None, LSM):
        await _ask(config, await in_thread("dynamokv-open", lambda: _peers_in(directory)))


async def check_engine(config: NodeConfig, known: Remembered) -> None:
    """The check for any other engine, by what its store remembers. Raises ``JoinRefused``."""
    if known.is_lifted and config.engine not in (None, LSM):
        other_members = known.addresses[1:]
        await _ask(config, other_members)


async def _ask(config: NodeConfig, peers: Sequence[str]) -> None:
    """Connect to these members as a client, which raises ``JoinRefused`` if their ring is too
    old."""
    if peers:
        asking = client_of(config, also=peers)
        # These errors say that no member of this ring runs.
        with suppress(JoinTimeout, ClusterMismatch):
            await (await open_client(asking, ANSWER_SECONDS)).close()


def _peers_in(directory: Path) -> list[str]:
    """The addresses of the other members, if the stored record has to be lifted."""
    with suppress(*_FAULTS), closing(RealFiles()) as files:
        store = ClosedStore(files, directory)
        # A ring's level never falls. So if the record in the store's table files needs no lift, no
        # newer one in the logs does, and the logs need not be read.
        if (row := store.flushed(TOPOLOGY_ROW)) and not needs_lift(codec.decode(row)):
            return []
        if (row := store.get(TOPOLOGY_ROW)) and needs_lift(fields := codec.decode(row)):
            own_id = Identity.decode(store.get(IDENTITY_ROW) or b"").node_id
            members = addresses_of(read_stored(fields))
            return [address for member, address in members.items() if member != own_id]
    return []
