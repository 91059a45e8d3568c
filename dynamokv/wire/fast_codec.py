"""Fast path of the codec: encodes and decodes the messages that replicas exchange for a single key,
and the calls for one atomic key. It also encodes large answers.

Nearly all traffic consists of these messages. The general schema can check any message, but costs
more than all other work on these.

Rules:
    - The bytes equal those of ``codec``, and the decoded messages those of ``schema``. So peers see
      no difference; a property test compares both paths.
    - If a message has an unusual form, the result is ``None``. Then the schema decodes it, or
      raises the error.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from struct import Struct
from typing import Any, Final, TypeAlias

from dynamokv import limits
from dynamokv.wire import codec
from dynamokv.wire import keys as row_keys
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import TERM_BYTES, TOKEN_BYTES, Action, Propose
from dynamokv.wire.implied_fields import REPAIR_BUDGETS

STAMP: Final = 38
"""The tag of ``messages.Stamp``, which accompanies requests."""

LARGE_BYTES: Final = 1 << 14
"""From this size on, copies are most of the cost of a record."""

U16_MAX: Final = (1 << 16) - 1
U32_MAX: Final = (1 << 32) - 1
U64_MAX: Final = (1 << 64) - 1

_long: Final = Struct(">Q").pack
_new: Final = tuple.__new__


@lru_cache(maxsize=256)
def _epoch_and_budget(epoch: int, budget_ms: int) -> bytes:
    return codec.encode(epoch) + codec.encode(budget_ms)


@lru_cache(maxsize=1024)
def _number(number: int) -> bytes:
    """An integer of a kind that often repeats."""
    return codec.encode(int(number))


def _time(number: int) -> bytes:
    """An id, a version or a time: nearly always 0, or of more than 32 bits."""
    return b"\x1b" + _long(number) if number > U32_MAX else _number(number)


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


Written: TypeAlias = tuple[bytes, ...] | None
"""An encoded message in parts, or ``None`` if the general codec has to encode it."""

# --- writing --------------------------------------------------------------------------------------


def _replicated(message: Any) -> Written:
    (id,) = message
    return (b"\x82\x02\x1b" + _long(id),) if id > U32_MAX else None


def _same(message: Any) -> Written:
    (id,) = message
    return (b"\x82\x05\x1b" + _long(id),) if id > U32_MAX else None


def _fetch(message: Any) -> Written:
    id, epoch, budget_ms, keys, digests, purpose = message
    if purpose is not m.CALL or budget_ms in REPAIR_BUDGETS:
        return None
    if len(keys) != 1 or len(digests) != 1 or id <= U32_MAX or digests[0] <= U32_MAX:
        return None
    key = keys[0]
    head = _epoch_and_budget(epoch, budget_ms)
    fields = (_long(id), head, _before(len(key)), key, _long(digests[0]))
    return (b"\x86\x03\x1b%b%b\x81%b%b\x81\x1b%b" % fields,)


def _replicate(message: Any) -> Written:
    id, epoch, budget_ms, keys, records, purpose = message
    if purpose is not m.CALL or budget_ms in REPAIR_BUDGETS:
        return None
    if len(keys) != 1 or id <= U32_MAX:
        return None
    key, record = keys[0], records[0]
    head = _epoch_and_budget(epoch, budget_ms)
    fields = (_long(id), head, _before(len(key)), key, _before(len(record)))
    # The record stays a separate part, because copying a large one costs more than all the rest.
    return b"\x86\x01\x1b%b%b\x81%b%b\x81%b" % fields, record


def _propose(message: Any) -> Written:
    id, epoch, budget_ms, term, keys, records = message
    if len(keys) != 1 or len(records) != 1:
        return None
    key, record = keys[0], records[0]
    head = _epoch_and_budget(epoch, budget_ms)
    fields = (_before(len(term)), term, _before(len(key)), key, _before(len(record)))
    return b"\x87\x18\x41%b%b%b%b\x81%b%b\x81%b" % (_time(id), head, *fields), record


def _atomic_request(message: Any) -> Written:
    id, epoch, budget_ms, names, action, content, expected, ttl_ms, keeps, token, again = message
    if len(names) != 1:
        return None
    name, head = names[0], _epoch_and_budget(epoch, budget_ms)
    first = (_time(id), head, _before(len(name)), name, _number(action), _before(len(content)))
    rest = (_time(expected), _number(ttl_ms), _FLAGS[keeps], _before(len(token)), token)
    return b"\x8c\x18\x3c%b%b\x81%b%b%b%b" % first, content, *rest, _FLAGS[again]


def _atomic_done(message: Any) -> Written:
    id, applied, version, content, expires_ms = message
    first = (_time(id), _FLAGS[applied], _time(version), _before(len(content)))
    return b"\x86\x18\x3d%b%b%b%b" % first, content, _time(expires_ms)


@lru_cache(maxsize=16)
def _life(life: int) -> bytes:
    return b"\x83" + codec.encode(STAMP) + codec.encode(life) + b"\x1a"


def _stamp(message: Any) -> Written:
    life, sent_ms = message
    return (_life(life), sent_ms.to_bytes(4)) if U16_MAX < sent_ms <= U32_MAX else None


def _get_done(message: Any) -> Written:
    """Only for a large record, which the general codec would copy several times."""
    id, epoch, needed, replicas, records, seals = message
    if len(records) != 1 or len(records[0]) < LARGE_BYTES:
        return None
    start = b"\x87\x0b" + b"".join(map(codec.encode, (id, epoch, needed, replicas)))
    return start + b"\x81" + _before(len(records[0])), records[0], codec.encode(seals)


WRITERS: Final[dict[type[Any], Callable[[Any], Written]]] = {
    m.Replicate: _replicate,
    m.Replicated: _replicated,
    m.Fetch: _fetch,
    m.Same: _same,
    m.Stamp: _stamp,
    m.GetDone: _get_done,
    Propose: _propose,
    m.AtomicRequest: _atomic_request,
    m.AtomicDone: _atomic_done,
}


# --- reading --------------------------------------------------------------------------------------

_ACKNOWLEDGEMENTS: Final[dict[bytes, type[Any]]] = {
    b"\x81\x82\x02\x1b": m.Replicated,
    b"\x81\x82\x05\x1b": m.Same,
}
"""The first bytes of a list with only this message; its id follows."""

ACKNOWLEDGEMENT_BYTES: Final = 11

_LAST_ACTION: Final = int(max(Action))
_CONTENT_BYTES_MAX: Final = limits.VALUE_BYTES_MAX + 1


def read_acknowledgement(body: bytes) -> Any:
    """The message in a list with a single acknowledgement; ``None`` for anything else of this
    length."""
    kind = _ACKNOWLEDGEMENTS.get(body[:4])
    return None if kind is None else _new(kind, (int.from_bytes(body[4:]),))


def _read_acknowledged(fields: list[Any]) -> Any:
    tag, id = fields
    if type(id) is int and 0 <= id <= U64_MAX:
        return _new(m.Replicated if tag == 2 else m.Same, (id,))
    return None


def _read_stamp(fields: list[Any]) -> Any:
    _, life, sent_ms = fields
    if type(life) is type(sent_ms) is int and 0 <= life | sent_ms <= U64_MAX:
        return _new(m.Stamp, (life, sent_ms))
    return None


def _read_for_replica(fields: list[Any]) -> Any:
    tag, id, epoch, budget_ms, keys, others = fields
    if not (
        type(id) is type(epoch) is type(budget_ms) is int
        and type(keys) is type(others) is list
        and len(keys) == 1 == len(others)
        and type(keys[0]) is bytes
        and 0 <= id | epoch <= U64_MAX
        and 0 <= budget_ms <= limits.DURATION_MS_MAX
        and budget_ms not in REPAIR_BUDGETS
        and row_keys.are_data_rows(keys)
    ):
        return None
    other = others[0]
    if tag == 3 and type(other) is int and 0 <= other <= U64_MAX:
        return _new(m.Fetch, (id, epoch, budget_ms, keys, others, m.CALL))
    if tag == 1 and type(other) is bytes:
        return _new(m.Replicate, (id, epoch, budget_ms, keys, others, m.CALL))
    return None


def _read_propose(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, term, keys, records = fields
    is_valid = (
        type(id) is type(epoch) is type(budget_ms) is int
        and type(keys) is type(records) is list
        and len(keys) == 1 == len(records)
        and type(term) is type(keys[0]) is type(records[0]) is bytes
        and 0 <= id | epoch <= U64_MAX
        and 0 <= budget_ms <= limits.DURATION_MS_MAX
        and len(term) == TERM_BYTES
        and row_keys.is_atomic_row(keys[0])
    )
    return _new(Propose, fields[1:]) if is_valid else None


def _read_atomic_request(fields: list[Any]) -> Any:
    _, id, epoch, budget_ms, names, action, content, expected, ttl_ms, keeps, token, again = fields
    is_valid = (
        type(id) is type(epoch) is type(budget_ms) is int
        and type(action) is type(expected) is type(ttl_ms) is int
        and type(keeps) is type(again) is bool
        and type(names) is list
        and len(names) == 1
        and type(names[0]) is type(content) is type(token) is bytes
        and 0 <= id | epoch | expected <= U64_MAX
        and 0 <= budget_ms <= limits.DURATION_MS_MAX >= ttl_ms >= 0
        and 0 <= action <= _LAST_ACTION
        and len(content) <= _CONTENT_BYTES_MAX
        and len(token) == TOKEN_BYTES
        and row_keys.is_atomic_name(names[0])
    )
    return _new(m.AtomicRequest, fields[1:]) if is_valid else None


def _read_atomic_done(fields: list[Any]) -> Any:
    _, id, applied, version, content, expires_ms = fields
    is_valid = (
        type(id) is type(version) is type(expires_ms) is int
        and type(applied) is bool
        and type(content) is bytes
        and 0 <= id | version | expires_ms <= U64_MAX
        and len(content) <= _CONTENT_BYTES_MAX
    )
    return _new(m.AtomicDone, fields[1:]) if is_valid else None


_READERS: Final[dict[tuple[int, int], Callable[[list[Any]], Any]]] = {
    (1, 6): _read_for_replica,
    (2, 2): _read_acknowledged,
    (3, 6): _read_for_replica,
    (5, 2): _read_acknowledged,
    (STAMP, 3): _read_stamp,
    (60, 12): _read_atomic_request,
    (61, 6): _read_atomic_done,
    (65, 7): _read_propose,
}
"""By the tag of an item, and its length. A reader returns ``None`` for invalid fields."""


def read(fields: Any) -> Any:
    """The message in a decoded CBOR item, or ``None`` if the schema has to check it."""
    if type(fields) is not list or not fields or type(fields[0]) is not int:
        return None
    reader = _READERS.get((fields[0], len(fields)))
    return None if reader is None else reader(fields)
