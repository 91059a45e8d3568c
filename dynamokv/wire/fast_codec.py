"""Fast path of the codec: encodes and decodes the messages that replicas exchange for a single key,
and the calls for one atomic key. It also encodes large answers.

Nearly all traffic consists of these messages. The general schema can check any message, but costs
more than all other work on these.

Rules:
    - Integers and lengths have fixed widths, for ``single_frames``. That is valid CBOR: it decodes
      to what ``codec`` writes, in every release. The decoded messages equal those of ``schema``.
      A property test compares both paths.
    - A message of an unusual form is left to those two. The schema raises all errors.
    - A message with several keys gets there without an exception. Concurrent calls send many, and
      to tell an exception from an interrupt costs more than the whole message.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import lru_cache, partial
from struct import Struct
from typing import Any, Final, TypeAlias

from dynamokv import limits
from dynamokv.interrupts import raise_interrupt
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import (
    TERM_BYTES,
    TOKEN_BYTES,
    Action,
    AtomicDone,
    AtomicRequest,
    ClaimAll,
    Propose,
)
from dynamokv.wire.implied_fields import PACK, REPAIR_BUDGETS
from dynamokv.wire.keys import is_atomic_name, is_atomic_row, is_data_row
from dynamokv.wire.messages import CALL, Fetch, Message, Replicate, Replicated, Same, Stamp
from dynamokv.wire.schema import TAG_OF, check_message

LARGE_BYTES: Final = 1 << 14
"""From this size on, copies are most of the cost of a record."""

CONTENT_BYTES_MAX: Final = limits.VALUE_BYTES_MAX + 1

_new: Final = tuple.__new__

# --- writing --------------------------------------------------------------------------------------

# The first bytes of CBOR items: integers, and byte strings whose length takes one or four bytes.
_U32, _U64, _SHORT, _LONG = 0x1A, 0x1B, 0x58, 0x5A
_FLAGS: Final = (b"\xf4", b"\xf5")
_KEY: Final = bytes((0x81, _SHORT))
"""A list of one short byte string."""

_wide: Final = partial(Struct(">BQ").pack, _U64)
_before_key: Final = partial(Struct(">2sB").pack, _KEY)
_before_value: Final = partial(Struct(">BI").pack, _LONG)
_pack_request: Final = Struct(">3sQ BI BI 2sB").pack
_pack_atomic: Final = Struct(">4sQ BI BI 2sB").pack
_pack_propose: Final = Struct(">4sQ BI BI BB").pack
_pack_action: Final = Struct(">B BI").pack
_pack_options: Final = Struct(">BQ BI c BB").pack
_pack_done: Final = Struct(">4sQ c BQ BI").pack
_pack_stamp: Final = Struct(">4sQ BQ").pack

_UNUSUAL: Final = (ValueError, struct.error)
"""A list has not exactly one item, or a number exceeds its width."""


@lru_cache(maxsize=256)
def list_of(length: int) -> bytes:
    """The CBOR head of a list of this length."""
    return codec.encode([0] * length)[: -length or None]


Parts: TypeAlias = tuple[bytes, ...]
"""An encoded message. A value stays a part of its own, so that only the frame copies it."""


def _general(message: Any) -> Parts:
    kind = type(message)
    return (codec.encode((TAG_OF[kind], *(PACK[kind](message) if kind in PACK else message))),)


def _replicated(message: Any) -> Parts:
    return b"\x82\x02", _wide(message.id)


def _same(message: Any) -> Parts:
    return b"\x82\x05", _wide(message.id)


def _fetch(message: Any) -> Parts:
    id, epoch, budget_ms, keys, digests, purpose = message
    if len(keys) != 1 or purpose is not CALL or budget_ms in REPAIR_BUDGETS:
        return _general(message)
    try:
        [key], [digest] = keys, digests
        start = _pack_request(b"\x86\x03\x1b", id, _U32, epoch, _U32, budget_ms, _KEY, len(key))
    except _UNUSUAL as error:
        raise_interrupt(error)
        return _general(message)
    return start, key, b"\x81", _wide(digest)


def _replicate(message: Any) -> Parts:
    id, epoch, budget_ms, keys, records, purpose = message
    if len(keys) != 1 or purpose is not CALL or budget_ms in REPAIR_BUDGETS:
        return _general(message)
    try:
        [key], [record] = keys, records
        start = _pack_request(b"\x86\x01\x1b", id, _U32, epoch, _U32, budget_ms, _KEY, len(key))
    except _UNUSUAL as error:
        raise_interrupt(error)
        return _general(message)
    return start, key, b"\x81", _before_value(len(record)), record


def _propose(message: Any) -> Parts:
    try:
        id, epoch, budget, term, [key], [record] = message
        start = _pack_propose(b"\x87\x18\x41\x1b", id, _U32, epoch, _U32, budget, _SHORT, len(term))
        return start, term, _before_key(len(key)), key, b"\x81", _before_value(len(record)), record
    except _UNUSUAL as error:
        raise_interrupt(error)
        return _general(message)


def _claim_all(message: Any) -> Parts:
    if len(message.keys) != 1:
        return _general(message)
    try:
        id, epoch, budget_ms, [term], [key], [digest] = message
        start = _pack_atomic(b"\x87\x18\x44\x1b", id, _U32, epoch, _U32, budget_ms, _KEY, len(term))
        return start, term, _before_key(len(key)), key, b"\x81", _wide(digest)
    except _UNUSUAL as error:
        raise_interrupt(error)
        return _general(message)


def _atomic_request(message: Any) -> Parts:
    try:
        id, epoch, budget, [name], action, content, expected, ttl, keeps, token, again = message
        return (
            _pack_atomic(b"\x8c\x18\x3c\x1b", id, _U32, epoch, _U32, budget, _KEY, len(name)), name,
            _pack_action(action, _LONG, len(content)), content,
            _pack_options(_U64, expected, _U32, ttl, _FLAGS[keeps], _SHORT, len(token)), token,
            _FLAGS[again],
        )  # fmt: skip
    except _UNUSUAL as error:
        raise_interrupt(error)
        return _general(message)


def _atomic_done(message: Any) -> Parts:
    id, applied, version, content, expires_ms = message
    start = _pack_done(b"\x86\x18\x3d\x1b", id, _FLAGS[applied], _U64, version, _LONG, len(content))
    return start, content, _wide(expires_ms)


def encode_stamp(life: int, sent_ms: int) -> bytes:
    """A ``Stamp`` with these fields."""
    return _pack_stamp(b"\x83\x18\x26\x1b", life, _U64, sent_ms)


def _get_done(message: Any) -> Parts:
    """Only for a large record, which the general codec would copy several times."""
    id, epoch, needed, replicas, records, seals = message
    if len(records) != 1 or len(records[0]) < LARGE_BYTES:
        return _general(message)
    start = b"\x87\x0b" + b"".join(map(codec.encode, (id, epoch, needed, replicas)))
    return start, b"\x81", _before_value(len(records[0])), records[0], codec.encode(seals)


WRITERS: Final[dict[type[Any], Callable[[Any], Parts]]] = {
    **dict.fromkeys(TAG_OF, _general),
    Replicate: _replicate,
    Replicated: _replicated,
    Fetch: _fetch,
    Same: _same,
    Stamp: lambda message: (encode_stamp(*message),),
    m.GetDone: _get_done,
    Propose: _propose,
    ClaimAll: _claim_all,
    AtomicRequest: _atomic_request,
    AtomicDone: _atomic_done,
}


# --- reading --------------------------------------------------------------------------------------

_ACTIONS: Final = range(len(Action))
_DURATIONS: Final = range(limits.DURATION_MS_MAX + 1)

# A reader gets fields of the right types. It returns None or raises if it is not sure of them.
# Integers are tested together: ``(a | b) >> 64`` is 0 only if both have 64 bits and no sign.


def _read_acknowledgement(fields: list[Any]) -> Any:
    tag, id = fields
    return None if id >> 64 else _new(Replicated if tag == 2 else Same, (id,))


def _read_stamp(fields: list[Any]) -> Any:
    _, life, sent_ms = fields
    return None if (life | sent_ms) >> 64 else _new(Stamp, (life, sent_ms))


def _read_for_replica(fields: list[Any]) -> Any:
    tag, id, epoch, budget_ms, keys, others = fields
    if len(keys) != 1:
        return None
    [key], [other] = keys, others
    if (id | epoch) >> 64 or budget_ms not in _DURATIONS or budget_ms in REPAIR_BUDGETS:
        return None
    if type(key) is not bytes or not is_data_row(key):
        return None
    if tag == 1 and type(other) is bytes:
        return _new(Replicate, (id, epoch, budget_ms, keys, others, CALL))
    if tag == 3 and type(other) is int and not other >> 64:
        return _new(Fetch, (id, epoch, budget_ms, keys, others, CALL))
    return None


def _read_propose(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, term, [key], [record] = fields
    if (id | epoch) >> 64 or budget_ms not in _DURATIONS or len(term) != TERM_BYTES:
        return None
    if type(key) is not bytes or type(record) is not bytes or not is_atomic_row(key):
        return None
    return _new(Propose, fields[1:])


def _read_claim_all(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, terms, keys, digests = fields
    if len(keys) != 1:
        return None
    [term], [key], [digest] = terms, keys, digests
    if type(term) is not bytes or type(key) is not bytes or type(digest) is not int:
        return None
    if (id | epoch | digest) >> 64 or budget_ms not in _DURATIONS or len(term) != TERM_BYTES:
        return None
    return _new(ClaimAll, fields[1:]) if is_atomic_row(key) else None


def _read_atomic_request(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, [name], action, content, expected, ttl_ms, _, token, _ = fields
    if (id | epoch | expected) >> 64 or budget_ms | ttl_ms not in _DURATIONS:
        return None
    if action not in _ACTIONS or len(content) > CONTENT_BYTES_MAX or len(token) != TOKEN_BYTES:
        return None
    return _new(AtomicRequest, fields[1:]) if type(name) is bytes and is_atomic_name(name) else None


def _read_atomic_done(fields: list[Any]) -> Any:
    _, id, _, version, content, expires_ms = fields
    if (id | version | expires_ms) >> 64 or len(content) > CONTENT_BYTES_MAX:
        return None
    return _new(AtomicDone, fields[1:])


_HEAD: Final = (int, int, int)
_CALL: Final = (list, int, bytes, int, int, bool, bytes, bool)

_Reader = Callable[[list[Any]], Any]

_READERS: Final[dict[tuple[Any, ...], _Reader]] = {
    (TAG_OF[kind], list, int, *types): reader
    for kind, types, reader in (
        (Replicate, (*_HEAD, list, list), _read_for_replica),
        (Fetch, (*_HEAD, list, list), _read_for_replica),
        (Replicated, (int,), _read_acknowledgement),
        (Same, (int,), _read_acknowledgement),
        (Stamp, (int, int), _read_stamp),
        (Propose, (*_HEAD, bytes, list, list), _read_propose),
        (ClaimAll, (*_HEAD, list, list, list), _read_claim_all),
        (AtomicRequest, (*_HEAD, *_CALL), _read_atomic_request),
        (AtomicDone, (int, bool, int, bytes, int), _read_atomic_done),
    )
}
"""By the tag of an item, its type, and the types of its fields. So one lookup checks them all."""

_reader_of: Final[Callable[[Any, _Reader], _Reader]] = _READERS.get


def read(fields: Any) -> Message:
    """As ``schema.check_message``."""
    try:
        shape = fields[0], type(fields), *map(type, fields)
        message: Message | None = _reader_of(shape, check_message)(fields)
    except (LookupError, TypeError, ValueError) as error:
        raise_interrupt(error)
        message = None
    return message or check_message(fields)
