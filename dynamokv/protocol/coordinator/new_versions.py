"""Version creation: a put makes a new version of each key, with a version vector that covers what
it replaces.

Rules:
    - A put with a context replaces the versions that the context covers, and keeps all others as
      siblings.
    - A put without a context replaces all versions that this node holds. It also replaces those
      that other owners show and it did not cover (``make_again``).
    - A new dot is later than all dots of its actor that this node has seen. Otherwise two writes
      could share a dot, and one would be lost.
    - If other replicas know writes of this actor that the local store lacks, the store has lost
      them. The actor id is then replaced, because a reused dot would erase those writes.
    - A long context gets this node's horizon as its floor (``with_floor``). That happens only in a
      new write, so owners with different horizons still hold equal records.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv import limits
from dynamokv.causality.vector_clock import (
    EMPTY,
    Context,
    Dot,
    KeyState,
    Version,
    covers,
    dominates,
    join_contexts,
    known_until,
    raise_floor,
    update,
)
from dynamokv.errors import StorageError
from dynamokv.protocol.node_state import NodeState
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import PutError, PutRequest
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import (
    READ_TOKEN,
    SEAL_BYTES,
    open_token,
    own_dot,
    seal_of,
    sealed_context,
    token_after,
    token_of,
)
from dynamokv.wire.stored.keys import partition_of
from dynamokv.wire.stored.record import ENTRY_COUNT, SHORT

_new: Final = tuple.__new__


class NewVersion(NamedTuple):
    """A new record, and the context that is returned to its writer."""

    record: bytes
    token: bytes


def make(
    state: NodeState, request: PutRequest, key: bytes, value: bytes, token: bytes
) -> NewVersion | PutError:
    """The record of a write with a context, or the reason why it is refused."""
    held = state.store.read_for_write(key)
    context_key = _context_key(state)
    if not held and token == READ_TOKEN + seal_of(b"", key, context_key):
        return _make_first(state, request, key, value, token)
    try:
        seen = open_token(token, key, context_key)
    except ValueError:
        state.counters["contexts_refused"] += 1
        return PutError.CONTEXT
    own = own_dot(token)
    key_state = records.decode(held) if held else EMPTY
    claimed = join_contexts(seen, {own.actor: own.time}) if own else seen
    _check_amnesia(state, key, claimed, key_state.context)
    version = _version(state, request, value, key_state.context, claimed)
    record = records.encode(update(key_state, seen, version, own))
    if _has_too_many_siblings(state, key_state, record):
        state.counters["sibling_cap_refused"] += 1
        return PutError.SIBLINGS
    if record[ENTRY_COUNT] > SHORT:
        record = with_floor(state, key, record)
    return NewVersion(record, token_after(token, version.dot, key, context_key))


def _make_first(
    state: NodeState, request: PutRequest, key: bytes, value: bytes, token: bytes
) -> NewVersion:
    """``make`` for a key that neither its writer nor this node knows, as in a restore."""
    wall_ms, tombstone = state.clock.wall_ms(), request.delete
    dot = _new(Dot, (state.dots.actor, state.hybrid.tick(wall_ms, 0)))
    kept, expires_ms = b"" if tombstone else value, _expires_ms(request, wall_ms)
    record = records.encode_over(
        None, dot[0], dot[1], kept, tombstone=tombstone, expires_ms=expires_ms
    )
    return _new(NewVersion, (record, token_after(token, dot, key, _context_key(state))))


def make_plain(
    state: NodeState, request: PutRequest, keys: Iterable[bytes], values: Iterable[bytes]
) -> list[NewVersion]:
    """The records of writes without a context: each replaces all versions that this node holds."""
    wall_ms, context_key = state.clock.wall_ms(), _context_key(state)
    expires_ms, tombstone = _expires_ms(request, wall_ms), request.delete
    held_of, tick = state.store.read_for_write, state.hybrid.tick
    made = []
    for key, value in zip(keys, values, strict=True):
        held, actor = held_of(key), state.dots.actor
        time = tick(wall_ms, records.time_of(held, actor) if held else 0)
        kept = b"" if tombstone else value
        record = records.encode_over(
            held, actor, time, kept, tombstone=tombstone, expires_ms=expires_ms
        )
        if record[ENTRY_COUNT] > SHORT:
            record = with_floor(state, key, record)
        made.append(_new(NewVersion, (record, sealed_context(record, key, context_key))))
    return made


def with_floor(state: NodeState, key: bytes, record: bytes) -> bytes:
    """A new record with a long context, shortened as far as the horizon of its partition allows.

    This node holds every write below its horizon, and no more of them are made. So a record that
    covers this node's copy of the key knows them all, and needs no entries for them.
    """
    partition, made = partition_of(key), records.decode(record)
    state.horizons.want(partition, made.context)
    horizon = state.horizons.collected.get(partition, 0)
    try:
        held = state.reader.newest(key)
    except StorageError:
        return record
    # An atomic key was read before its claim, during which writes may arrive and horizons rise.
    is_current = not held or dominates(made.context, records.context_of(held))
    # A member of an earlier release would keep the versions that only a floor covers.
    if not (state.ring.may_use(Feature.FLOORS) and horizon and is_current):
        return record
    return min(record, records.encode(raise_floor(made, horizon - 1)), key=len)


def make_again(state: NodeState, key: bytes, made: NewVersion, shown: Context) -> NewVersion:
    """Reissue a write so that it also replaces the versions that other owners have ``shown``.

    The version of ``made`` gets a later dot, over all that this node holds. A concurrent write may
    have replaced that version locally in the meantime:

    - If the concurrent write also covers what was shown, its record is sent to the owners, and no
      version is made.
    - If it does not, it stays, and the reissued version becomes its sibling.
    """
    version = records.decode(made.record).versions[0]
    held = state.store.read_for_write(key) or made.record
    known, dots = records.context_of(held), records.dots_of(held)
    replaced = version.dot not in dots
    if replaced and dominates(known, shown) and not any(covers(shown, dot) for dot in dots):
        return NewVersion(held, made.token)
    _check_amnesia(state, key, shown, known)
    context = join_contexts(known, shown)
    # The new dot must be later than all versions that it replaces, whichever clocks made them.
    state.hybrid.observe(max(context.values()), state.clock.wall_ms())
    version = version._replace(dot=Dot(state.dots.actor, state.dots.mint(context)))
    if not replaced:
        return _replace_all(state, key, version, context)
    # No owner that showed this context had the concurrent write, because that write had replaced
    # the version.
    seen = join_contexts(records.context_of(made.record), shown)
    after = records.encode(update(records.decode(held), seen, version))
    token = token_of(records.encode(KeyState((), seen)), bytes(SEAL_BYTES))
    return NewVersion(after, token_after(token, version.dot, key, _context_key(state)))


def _replace_all(state: NodeState, key: bytes, version: Version, context: Context) -> NewVersion:
    record = records.encode(update(KeyState((), context), None, version))
    return NewVersion(record, sealed_context(record, key, _context_key(state)))


def _version(state: NodeState, request: PutRequest, value: bytes, *contexts: Context) -> Version:
    """The version of this write, with a dot later than all of this actor's in ``contexts``."""
    dot = Dot(state.dots.actor, state.dots.mint(*contexts))
    expires_ms = _expires_ms(request, state.clock.wall_ms())
    return Version(dot, b"" if request.delete else value, request.delete, expires_ms)


def _expires_ms(request: PutRequest, wall_ms: int) -> int:
    """The expiry time. A ``ttl`` counts from the wall clock, not from the dot. Hybrid time lags
    behind a clock that was set forward, and runs ahead of one that was set back."""
    return wall_ms + request.ttl_ms if request.ttl_ms else request.expires_ms


def _check_amnesia(state: NodeState, key: bytes, claimed: Context, known: Context) -> None:
    """Take a new actor id if other replicas know writes of this one that the local store lacks."""
    if state.horizons.forgets(
        key, claimed.get(state.dots.actor, 0), known_until(known, state.dots.actor)
    ):
        state.dots.take_new_actor()


def _has_too_many_siblings(state: NodeState, before: KeyState, record: bytes) -> bool:
    """Whether this write would exceed the key's sibling limit; one that lowers the count never
    does."""
    after = len(records.decode(record).versions)
    if after <= max(1, len(before.versions)):
        return False
    return after > state.settings.sibling_cap or len(record) > limits.RECORD_BYTES_MAX


def _context_key(state: NodeState) -> bytes:
    assert state.ring.topology is not None
    return state.ring.topology.context_key
