"""Says for each type of message which rows the core will read for it, and which earlier messages it
may not overtake.

A member's messages may wait in a line, for example for a *cold* row: one that is only on the disk.
The line asks this module which rows to fetch, and which messages to keep in order. A message refers
to data either by *names*, which are the keys as applications know them, or by row *keys*, as
replicas store them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import hint_row, is_barrier_row
from dynamokv.wire import messages as m
from dynamokv.wire.messages import blocks, marks, read_leases, regions, rounds
from dynamokv.wire.schema import Trait, having, is_write

# ``having`` returns the types of messages that have a trait: here, a field ``names`` or ``keys``.
# The name in a ``Publish`` is that of a channel, not of a key. ``Touch`` has a single ``name``.
_BY_NAMES: Final = having(Trait.BY_NAMES) - {m.Publish}
_BY_KEYS: Final = having(Trait.BY_KEYS)
_READS: Final = frozenset({m.GetRequest, m.ListRange, m.Fetch, m.FetchRange, m.FetchHints})
_WITH_KEYS: Final = _BY_NAMES | _BY_KEYS | {m.Touch}

RETRIED: Final = _READS | {m.PutRequest, m.Replicate, regions.Relay, m.Hint, m.Renewal}
"""Messages whose handlers read all that they need before they change anything. So they just run,
and are repeated if they meet a cold row."""

CHECKED: Final = _WITH_KEYS - RETRIED - {read_leases.Invalidate, blocks.ChangesFetched}
"""Messages whose handlers read in the middle of their work, as Paxos does. So their rows are read
before they run. ``Invalidate`` is left out because its handler needs no rows, and
``ChangesFetched`` because its receiver asks for them itself."""

ABOUT_KEYS: Final = frozenset({read_leases.WritesSettled, read_leases.DropCopies})
"""Messages that refer to earlier writes of their keys, and stay behind those writes."""

ABOUT_WRITES: Final = frozenset(
    {marks.Mark, rounds.Round, rounds.BusyRound, read_leases.LeaseGranted, read_leases.AskSummary}
)
"""Messages that refer to all earlier writes of their sender, and stay behind those writes."""

ORDERED: Final = _WITH_KEYS | ABOUT_KEYS | ABOUT_WRITES
"""The messages that may have to stay behind others."""


def orders_like_write(message: Any) -> bool:
    """Whether later messages about its keys have to stay behind this one, even reads."""
    kind = type(message)
    if kind in (m.AtomicRequest, m.AtomicBatch):
        return is_write(message)
    if kind is m.Fetched:  # It answers a read, but anti-entropy stores the records in it.
        return True
    return kind in ORDERED and kind not in _READS


def names_written(message: Any) -> Sequence[bytes]:
    """The keys of a put or a delete; none for any other message. Atomic writes are left out.
    Evicting an atomic key is an atomic write too, and it must not wait behind the very write for
    which it makes room."""
    return message.names if type(message) is m.PutRequest else ()


def is_barrier(write: Any, keys: Sequence[bytes]) -> bool:
    """Whether a write of these rows also has to stay behind writes of other keys."""
    return type(write) in ABOUT_WRITES or any(map(is_barrier_row, keys))


def core_uses_store(state: NodeState) -> bool:
    """Whether the core would use its store. If not, it refuses or forwards each request at once."""
    health = state.health
    return not (health.closing or health.refusal or health.stalled)


def keys_of(state: NodeState, message: Any, *, owned: bool = False) -> Sequence[bytes]:
    """The row keys that a message names. ``owned``: leave out the keys that this member does not
    own, and so forwards."""
    kind = type(message)
    ring = state.ring
    if kind in _BY_KEYS or kind in ABOUT_KEYS:
        keys: Sequence[bytes] = message.keys
        return keys
    if kind not in _WITH_KEYS or ring.topology is None:
        return ()
    located = map(ring.locate, (message.name,) if kind is m.Touch else message.names)
    return [key for key, owners in located if not owned or state.node_id in owners]


def with_hints(state: NodeState, keys: Sequence[bytes]) -> list[bytes]:
    """These row keys, followed by the row keys of all hints that this member may have for them. A
    hint is a write that is kept for an unreachable owner."""
    hints = state.hints
    # Until the stored hints have been counted after a start, any member may have some.
    targets = hints.by_target if hints.counted else [*hints.by_target, *state.ring.member_ids]
    return [*keys, *[hint_row(target, key) for target in targets for key in keys]]
