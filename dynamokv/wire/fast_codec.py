"""Fast path of the codec: encodes and decodes the messages that replicas exchange for a single key,
and the calls for one atomic key. It also encodes large answers.

Nearly all traffic consists of these messages. The general schema can check any message, but costs
more than all other work on these.

Rules:
    - The bytes equal those of ``codec``, and the decoded messages those of ``schema``. So peers see
      no difference; a property test compares both paths.
    - A message of an unusual form is left to those two. The schema raises all errors.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, partial
from struct import Struct
from typing import Any, Final, TypeAlias

from dynamokv import limits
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

U16_MAX: Final = (1 << 16) - 1
U32_MAX: Final = (1 << 32) - 1

_wide: Final = partial(Struct(">BQ").pack, 0x1B)
"""Encodes an integer of more than 32 bits, as nearly all ids, versions and times are."""

_new: Final = tuple.__new__

# --- writing --------------------------------------------------------------------------------------


@lru_cache(maxsize=1024)
def _number(number: int) -> bytes:
    """An integer of a kind that often repeats."""
    return _wide(number) if number > U32_MAX else codec.encode(int(number))


@lru_cache(maxsize=256)
def _epoch_and_budget(epoch: int, budget_ms: int) -> bytes:
    return _number(epoch) + _number(budget_ms)


@lru_cache(maxsize=256)
def _options(expected: int, ttl_ms: int, keeps_expiry: bool) -> bytes:
    """The fields of an ``AtomicRequest`` between its content and its token."""
    return _number(expected) + _number(ttl_ms) + _FLAGS[keeps_expiry]


_FLAGS: Final = (b"\xf4", b"\xf5")


@lru_cache(maxsize=4096)
def _before(length: int) -> bytes:
    """The CBOR head of a byte string of this length."""
    if length < 24:
        return bytes((0x40 + length,))
    if length < 1 << 8:
        return b"\x58" + length.to_bytes(1)
    return b"\x59" + length.to_bytes(2) if length < 1 << 16 else b"\x5a" + length.to_bytes(4)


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
    (id,) = message
    return b"\x82\x02", _wide(id) if id > U32_MAX else _number(id)


def _same(message: Any) -> Parts:
    (id,) = message
    return b"\x82\x05", _wide(id) if id > U32_MAX else _number(id)


def _fetch(message: Any) -> Parts:
    id, epoch, budget_ms, keys, digests, purpose = message
    if purpose is not CALL or budget_ms in REPAIR_BUDGETS:
        return _general(message)
    if len(keys) != 1 or len(digests) != 1 or id <= U32_MAX or digests[0] <= U32_MAX:
        return _general(message)
    key, head = keys[0], _epoch_and_budget(epoch, budget_ms)
    return b"\x86\x03", _wide(id), head, b"\x81", _before(len(key)), key, b"\x81", _wide(digests[0])


def _replicate(message: Any) -> Parts:
    id, epoch, budget_ms, keys, records, purpose = message
    if purpose is not CALL or budget_ms in REPAIR_BUDGETS or len(keys) != 1 or id <= U32_MAX:
        return _general(message)
    key, record = keys[0], records[0]
    return (
        b"\x86\x01", _wide(id), _epoch_and_budget(epoch, budget_ms),
        b"\x81", _before(len(key)), key,
        b"\x81", _before(len(record)), record,
    )  # fmt: skip


def _propose(message: Any) -> Parts:
    try:
        id, epoch, budget_ms, term, [key], [record] = message
    except ValueError:
        return _general(message)
    return (
        b"\x87\x18\x41", _wide(id) if id > U32_MAX else _number(id),
        _epoch_and_budget(epoch, budget_ms), _before(len(term)), term,
        b"\x81", _before(len(key)), key,
        b"\x81", _before(len(record)), record,
    )  # fmt: skip


def _claim_all(message: Any) -> Parts:
    try:
        id, epoch, budget_ms, [term], [key], [digest] = message
    except ValueError:
        return _general(message)
    return (
        b"\x87", _number(TAG_OF[ClaimAll]), _wide(id) if id > U32_MAX else _number(id),
        _epoch_and_budget(epoch, budget_ms),
        b"\x81", _before(len(term)), term,
        b"\x81", _before(len(key)), key,
        b"\x81", _wide(digest) if digest > U32_MAX else _number(digest),
    )  # fmt: skip


def _atomic_request(message: Any) -> Parts:
    try:
        id, epoch, budget, [name], action, content, expected, ttl, keeps, token, again = message
    except ValueError:
        return _general(message)
    return (
        b"\x8c\x18\x3c", _wide(id) if id > U32_MAX else _number(id),
        _epoch_and_budget(epoch, budget), b"\x81", _before(len(name)), name,
        _number(action), _before(len(content)), content,
        _options(expected, ttl, keeps), _before(len(token)), token, _FLAGS[again],
    )  # fmt: skip


def _atomic_done(message: Any) -> Parts:
    id, applied, version, content, expires_ms = message
    return (
        b"\x86\x18\x3d", _wide(id) if id > U32_MAX else _number(id),
        _FLAGS[applied], _wide(version) if version > U32_MAX else _number(version),
        _before(len(content)), content,
        _wide(expires_ms) if expires_ms > U32_MAX else _number(expires_ms),
    )  # fmt: skip


def _stamp(message: Any) -> Parts:
    life, sent_ms = message
    if sent_ms > U32_MAX or sent_ms <= U16_MAX:
        return b"\x83\x18\x26", _number(life), _number(sent_ms)
    return b"\x83\x18\x26", _number(life), b"\x1a", sent_ms.to_bytes(4)


def _get_done(message: Any) -> Parts:
    """Only for a large record, which the general codec would copy several times."""
    id, epoch, needed, replicas, records, seals = message
    if len(records) != 1 or len(records[0]) < LARGE_BYTES:
        return _general(message)
    start = b"\x87\x0b" + b"".join(map(codec.encode, (id, epoch, needed, replicas)))
    return start, b"\x81", _before(len(records[0])), records[0], codec.encode(seals)


WRITERS: Final[dict[type[Any], Callable[[Any], Parts]]] = {
    **dict.fromkeys(TAG_OF, _general),
    Replicate: _replicate,
    Replicated: _replicated,
    Fetch: _fetch,
    Same: _same,
    Stamp: _stamp,
    m.GetDone: _get_done,
    Propose: _propose,
    ClaimAll: _claim_all,
    AtomicRequest: _atomic_request,
    AtomicDone: _atomic_done,
}


# --- reading --------------------------------------------------------------------------------------

ACKNOWLEDGEMENTS: Final[dict[bytes, type[Any]]] = {
    b"\x81\x82\x02\x1b": Replicated,
    b"\x81\x82\x05\x1b": Same,
}
"""The first bytes of a list with only this message. Its id follows, in 8 bytes."""

_ACTIONS: Final = range(len(Action))
_DURATIONS: Final = range(limits.DURATION_MS_MAX + 1)
_CONTENT_BYTES_MAX: Final = limits.VALUE_BYTES_MAX + 1

# A reader gets fields of the right types. It returns None or raises if it is not sure of them.
# Integers are tested together: ``(a | b) >> 64`` is 0 only if both have 64 bits and no sign.


def _read_acknowledgement(fields: list[Any]) -> Any:
    tag, id = fields
    return None if id >> 64 else _new(Replicated if tag == 2 else Same, (id,))


def _read_stamp(fields: list[Any]) -> Any:
    _, life, sent_ms = fields
    return None if (life | sent_ms) >> 64 else _new(Stamp, (life, sent_ms))


def _read_for_replica(fields: list[Any]) -> Any:
    tag, id, epoch, budget_ms, [key], [other] = fields
    if (id | epoch) >> 64 or budget_ms not in _DURATIONS or budget_ms in REPAIR_BUDGETS:
        return None
    if type(key) is not bytes or not is_data_row(key):
        return None
    if tag == 1 and type(other) is bytes:
        return _new(Replicate, (id, epoch, budget_ms, [key], [other], CALL))
    if tag == 3 and type(other) is int and not other >> 64:
        return _new(Fetch, (id, epoch, budget_ms, [key], [other], CALL))
    return None


def _read_propose(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, term, [key], [record] = fields
    if (id | epoch) >> 64 or budget_ms not in _DURATIONS or len(term) != TERM_BYTES:
        return None
    if type(key) is not bytes or type(record) is not bytes or not is_atomic_row(key):
        return None
    return _new(Propose, fields[1:])


def _read_claim_all(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, [term], [key], [digest] = fields
    if type(term) is not bytes or type(key) is not bytes or type(digest) is not int:
        return None
    if (id | epoch | digest) >> 64 or budget_ms not in _DURATIONS or len(term) != TERM_BYTES:
        return None
    return _new(ClaimAll, fields[1:]) if is_atomic_row(key) else None


def _read_atomic_request(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, [name], action, content, expected, ttl_ms, _, token, _ = fields
    if (id | epoch | expected) >> 64 or budget_ms | ttl_ms not in _DURATIONS:
        return None
    if action not in _ACTIONS or len(content) > _CONTENT_BYTES_MAX or len(token) != TOKEN_BYTES:
        return None
    return _new(AtomicRequest, fields[1:]) if type(name) is bytes and is_atomic_name(name) else None


def _read_atomic_done(fields: list[Any]) -> Any:
    _, id, _, version, content, expires_ms = fields
    if (id | version | expires_ms) >> 64 or len(content) > _CONTENT_BYTES_MAX:
        return None
    return _new(AtomicDone, fields[1:])


_HEAD: Final = (int, int, int)
_CALL: Final = (list, int, bytes, int, int, bool, bytes, bool)

_READERS: Final[dict[tuple[Any, ...], Callable[[list[Any]], Any]]] = {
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

_reader_of: Final = _READERS.get


def read(fields: Any) -> Message:
    """As ``schema.check_message``."""
    try:
        shape = fields[0], type(fields), *map(type, fields)
        message: Message | None = _reader_of(shape, check_message)(fields)
    except (LookupError, TypeError, ValueError):
        message = None
    return message or check_message(fields)
