"""The read set of a message: which rows the core will read for it, and what it may not overtake.

A row that is missing here costs only time: the core then reads it from the disk itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import messages as m
from dynamokv.wire.messages import blocks, marks, read_leases, rounds
from dynamokv.wire.messages.polls import Feed
from dynamokv.wire.schema import Trait, having, is_sloppy, is_write
from dynamokv.wire.stored.keys import hint_row

_BY_NAMES: Final = having(Trait.BY_NAMES)
_BY_KEYS: Final = having(Trait.BY_KEYS) | {blocks.ChangesFetched}
_READS: Final = frozenset(
    {m.GetRequest, m.ListRange, m.Fetch, m.FetchRange, m.FetchHints, m.AtomicRequest, m.AtomicBatch}
)

READING: Final = _BY_NAMES | _BY_KEYS | {m.Touch, m.Poll, m.Fetched}
"""The messages for which the core reads rows."""

ABOUT_KEYS: Final = frozenset({read_leases.WritesSettled, read_leases.DropCopies})
"""They refer to earlier writes of their keys, and stay behind these."""

ABOUT_WRITES: Final = frozenset(
    {marks.Mark, rounds.Round, rounds.BusyRound, read_leases.LeaseGranted, read_leases.AskSummary}
)
"""They refer to all earlier writes of their sender, and stay behind these."""


def only_reads(message: Any) -> bool:
    """Whether this message may change places with other reads of its keys."""
    return type(message) in _READS and not is_write(message)


def subjects(state: NodeState, peer: bytes, message: Any) -> Sequence[bytes]:
    """The names or the row keys that a message is about."""
    kind = type(message)
    found: Sequence[bytes] = ()
    if kind in _BY_NAMES or (kind is m.Poll and message.feed in (Feed.KEYS, Feed.REPLICAS)):
        found = message.names
    elif kind in _BY_KEYS or kind in ABOUT_KEYS:
        found = message.keys
    elif kind is m.Touch:
        found = (message.name,)
    elif kind is m.Fetched and (repair := state.calls.open.get((message.id, peer))):
        found = getattr(repair.request, "keys", ())
    return found


def keys_and_rows(
    state: NodeState, message: Any, about: Sequence[bytes]
) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """For these ``subjects`` of a message: the keys whose order it keeps, and the rows to fetch."""
    kind, ring, hinted = type(message), state.ring, state.hints.by_target
    if kind in (m.Hint, m.Renewal) and message.target != state.node_id:
        return about, [hint_row(message.target, key) for key in about]
    if kind is m.FetchHints:
        return about, [hint_row(target, key) for target in hinted for key in about]
    if kind not in _BY_NAMES and kind is not m.Touch and kind is not m.Poll:
        return about, about if kind in READING else ()
    located = [*map(ring.locate, about)]
    keys = rows = [key for key, _ in located]
    if not ring.owns_all:
        rows = [key for key, owners in located if state.node_id in owners]
    if hinted and (kind is m.PutRequest or is_sloppy(message)):
        rows = rows + [
            hint_row(it, key) for key, owners in located for it in owners if it in hinted
        ]
    # The polls of one session are numbered, so they keep their order whatever they name.
    return [b"session %d" % message.session] if kind is m.Poll else keys, rows
