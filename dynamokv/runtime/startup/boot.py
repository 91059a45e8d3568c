"""Member start-up: build the protocol core from the identity and the topology in the store.

The clock and random source are passed in, so that the simulator starts members by the
same code.
"""

from __future__ import annotations

from dynamokv.causality.hlc import HybridClock
from dynamokv.classes import NamedTuple
from dynamokv.errors import CorruptionError, StorageError
from dynamokv.ports import Clock, Reader, Rng, StorageEngine
from dynamokv.protocol.identity import Identity, next_life
from dynamokv.protocol.membership.ballots import read_votes
from dynamokv.protocol.membership.paxos import AcceptorState
from dynamokv.protocol.node import Node
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.process_state import Settings
from dynamokv.ring.legacy.conversion import ConversionError, read_stored
from dynamokv.ring.record import RingRecord
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.wire import codec
from dynamokv.wire import keys as row_keys


class Remembered(NamedTuple):
    """What a store knows of the node itself. ``was_clean``: the last run ended cleanly, and nothing
    was lost since; or there was none."""

    identity: Identity
    topology: RingRecord | None
    votes: AcceptorState | None = None
    was_clean: bool = True


def remembered(engine: StorageEngine, rng: Rng) -> Remembered:
    """This node's identity, the last topology that it stored, and its votes about the next one.

    Raises:
        CorruptionError: these rows are damaged or lost.
        StorageError: an earlier release has to finish something first.
    """
    try:
        before = _own_row(engine, row_keys.IDENTITY_ROW)
        identity = next_life(before, forgot=engine.forgot, rng=rng)
        was_clean = before is None or Identity.decode(before).actor == identity.actor
        stored = _own_row(engine, row_keys.TOPOLOGY_ROW)
        topology = read_stored(codec.decode(stored)) if stored else None
        votes = read_votes(_own_row(engine, row_keys.VOTES_ROW))
    except ConversionError as error:
        raise StorageError(str(error)) from error
    except ValueError as error:
        raise CorruptionError(
            f"the store's own rows (identity, topology or votes) are damaged ({error}): move the "
            "data directory aside, and join again as a new member"
        ) from error
    return Remembered(identity, topology, votes, was_clean)


def member(
    known: Remembered,
    settings: Settings,
    *,
    reader: Reader,
    clock: Clock,
    rng: Rng,
    clock_drift_max_ms: int,
    forgot: bool = False,
) -> Node:
    """The core of a member. ``forgot``: the engine reported data loss when it was opened."""
    identity, topology, votes, was_clean = known
    state = NodeState(
        node_id=identity.node_id,
        actor=identity.actor,
        settings=settings,
        reader=reader,
        clock=clock,
        rng=rng,
        hybrid=HybridClock(last=identity.ceiling, drift_max_ms=clock_drift_max_ms),
        forgot=forgot,
        was_clean=was_clean,
    )
    return Node(state, topology, votes)


def _own_row(engine: StorageEngine, key: bytes) -> bytes | None:
    """A row that the store keeps for the node itself, also from a damaged store.

    An older version of the row is good enough. Peers know a newer topology, and ``forgot`` reports
    that the store has lost data.

    Raises:
        CorruptionError: the row is lost. Without it, this node would found another ring over the
            data of this one.
    """
    ours = engine if isinstance(engine, LSMEngine) else None
    try:
        row = engine.get(key)
        if row is None and key == row_keys.IDENTITY_ROW and ours is not None and ours.set_aside:
            raise CorruptionError(
                f"this member's id may be lost with the damaged files {', '.join(ours.set_aside)}"
            )
    except CorruptionError as error:
        row = ours.remains(key) if ours is not None else None
        if row is None:
            raise CorruptionError(
                f"this member's identity is lost: {error}. If you have the damaged or missing "
                "file, put it back; otherwise restore the whole data directory from a copy, or "
                "begin with an empty one"
            ) from error
    return row
