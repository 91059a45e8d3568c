"""Reads a frame with a single usual message, without a CBOR decoder.

A call that waits for its answer travels in such frames. ``fast_codec`` writes their integers and
lengths with fixed widths. So one regular expression checks a frame, and a ``Struct`` unpacks it.

Rules:
    - A message that is read here equals the one that ``FrameReader`` returns; a property test
      compares both. Any other frame is left to that reader, which raises all errors.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Any, Final

from dynamokv.classes import NamedTuple
from dynamokv.interrupts import raise_interrupt
from dynamokv.wire.atomic import TERM_BYTES, TOKEN_BYTES, Action, ClaimAll, Propose
from dynamokv.wire.fast_codec import CONTENT_BYTES_MAX
from dynamokv.wire.frame import HEAD_BYTES
from dynamokv.wire.implied_fields import REPAIR_BUDGETS
from dynamokv.wire.keys import is_atomic_name, is_atomic_row, is_data_row
from dynamokv.wire.messages import (
    CALL,
    AtomicDone,
    AtomicRequest,
    Fetch,
    Replicate,
    Replicated,
    Same,
)

_new: Final = tuple.__new__


class _Form(NamedTuple):
    """Bytes of a fixed length: the pattern that checks them, and the format that unpacks them."""

    pattern: bytes
    format: str


def _form(*parts: _Form | bytes) -> _Form:
    """These forms and constant bytes in a row."""
    forms = [it if isinstance(it, _Form) else _Form(re.escape(it), f"{len(it)}x") for it in parts]
    return _Form(b"".join(it.pattern for it in forms), "".join(it.format for it in forms))


class _ByKeyLength(dict[int, Struct]):
    """The layouts of a frame that has this start, a key of up to 255 bytes, and this format.

    Attributes:
        at: the position of the key's length.
    """

    def __init__(self, start: _Form, behind_key: str) -> None:
        self.pattern, self._start = _form(start, b"\x81\x58", _Form(b".", "x"))
        self.at = struct.calcsize(self._start) - 1
        self._behind_key = behind_key

    def __missing__(self, length: int) -> Struct:
        layout = self[length] = Struct(f"{self._start}{length}s{self._behind_key}")
        return layout


_U32: Final = _Form(rb"\x1a.{4}", "xI")
_U64: Final = _Form(rb"\x1b.{8}", "xQ")
_FLAG: Final = _Form(rb"[\xf4\xf5]", "B")
_LENGTH: Final = _Form(rb"\x5a.{4}", "xI")
_TERM: Final = _Form(rb"\x58\x%02x.{%d}" % (TERM_BYTES, TERM_BYTES), f"2x{TERM_BYTES}s")
_TOKEN: Final = _Form(rb"\x58\x%02x.{%d}" % (TOKEN_BYTES, TOKEN_BYTES), f"2x{TOKEN_BYTES}s")
_REQUEST: Final = _form(_U64, _U32, _U32)
"""Id, epoch and budget."""

_TRUE: Final = 0xF5
_ONE_RECORD: Final = b"\x81\x5a"
_ONE_DIGEST: Final = b"\x81\x1b"
_ACTIONS: Final = {bytes((action, 0x5A)): int(action) for action in Action}
"""By the two bytes between the name of a request and the length of its content."""

_HEAD: Final = _Form(b"", f">{HEAD_BYTES}x")
_STAMP: Final = _form(_HEAD, b"\x82\x83\x18\x26", _U64, _U64)
_STAMPED: Final = _Form(_STAMP.pattern, f">{struct.calcsize(_STAMP.format)}x")
_ALONE: Final = _form(_HEAD, b"\x81")

WITH_STAMP: Final = 0x82
"""The byte behind the head of such a frame, if a ``Stamp`` precedes its message."""

read_stamp: Final = Struct(_STAMP.format).unpack_from
"""The fields of that ``Stamp``."""

_REPLICATED: Final = _form(_ALONE, b"\x82\x02", _U64)
_SAME: Final = _form(_ALONE, b"\x82\x05", _U64)
_DONE: Final = _form(_ALONE, b"\x86\x18\x3d", _U64, _FLAG, _U64, _LENGTH)
_REPLICATE: Final = _ByKeyLength(_form(_STAMPED, b"\x86\x01", _REQUEST), "2sI")
_FETCH: Final = _ByKeyLength(_form(_STAMPED, b"\x86\x03", _REQUEST), "2sQ")
_PROPOSE: Final = _ByKeyLength(_form(_STAMPED, b"\x87\x18\x41", _REQUEST, _TERM), "2sI")
_CLAIM: Final = _ByKeyLength(_form(_STAMPED, b"\x87\x18\x44", _REQUEST, b"\x81", _TERM), "2sQ")
_CALL: Final = _ByKeyLength(_form(_ALONE, b"\x8c\x18\x3c", _REQUEST), "2sI")
_STAMPED_CALL: Final = _ByKeyLength(_form(_STAMPED, b"\x8c\x18\x3c", _REQUEST), "2sI")
_OPTIONS: Final = _form(_U64, _U32, _FLAG, _TOKEN, _FLAG)

_unpack_id: Final = Struct(_REPLICATED.format).unpack
_unpack_done: Final = Struct(_DONE.format).unpack_from
_unpack_expiry: Final = Struct(f">{_U64.format}").unpack
_unpack_options: Final = Struct(f">{_OPTIONS.format}").unpack
_DONE_BYTES: Final = struct.calcsize(_DONE.format)

# A reader gets a frame that matches its pattern. ``unpack`` raises unless the length is exact.


def _replicate(frame: bytes) -> Replicate | None:
    layout = _REPLICATE[frame[_REPLICATE.at]]
    id, epoch, budget_ms, key, start, length = layout.unpack_from(frame)
    record = frame[layout.size :]
    if start != _ONE_RECORD or length != len(record) or budget_ms in REPAIR_BUDGETS:
        return None
    if not is_data_row(key):
        return None
    return _new(Replicate, (id, epoch, budget_ms, [key], [record], CALL))


def _fetch(frame: bytes) -> Fetch | None:
    id, epoch, budget_ms, key, start, digest = _FETCH[frame[_FETCH.at]].unpack(frame)
    if start != _ONE_DIGEST or not is_data_row(key):
        return None
    return _new(Fetch, (id, epoch, budget_ms, [key], [digest], CALL))


def _propose(frame: bytes) -> Propose | None:
    layout = _PROPOSE[frame[_PROPOSE.at]]
    id, epoch, budget_ms, term, key, start, length = layout.unpack_from(frame)
    record = frame[layout.size :]
    if start != _ONE_RECORD or length != len(record) or not is_atomic_row(key):
        return None
    return _new(Propose, (id, epoch, budget_ms, term, [key], [record]))


def _claim_all(frame: bytes) -> ClaimAll | None:
    id, epoch, budget_ms, term, key, start, digest = _CLAIM[frame[_CLAIM.at]].unpack(frame)
    if start != _ONE_DIGEST or not is_atomic_row(key):
        return None
    return _new(ClaimAll, (id, epoch, budget_ms, [term], [key], [digest]))


def _atomic_request(layouts: _ByKeyLength, frame: bytes) -> AtomicRequest | None:
    layout = layouts[frame[layouts.at]]
    id, epoch, budget_ms, name, action, length = layout.unpack_from(frame)
    end = layout.size + length
    expected, ttl_ms, keeps_expiry, token, again = _unpack_options(frame[end:])
    if length > CONTENT_BYTES_MAX or not is_atomic_name(name):
        return None
    return _new(AtomicRequest, (
        id, epoch, budget_ms, [name], _ACTIONS[action], frame[layout.size : end],
        expected, ttl_ms, keeps_expiry == _TRUE, token, again == _TRUE,
    ))  # fmt: skip


def _atomic_done(frame: bytes) -> AtomicDone | None:
    id, applied, version, length = _unpack_done(frame)
    if length > CONTENT_BYTES_MAX:
        return None
    end = _DONE_BYTES + length
    [expires_ms] = _unpack_expiry(frame[end:])
    return _new(AtomicDone, (id, applied == _TRUE, version, frame[_DONE_BYTES:end], expires_ms))


def _ends_with(form: _Form) -> bytes:
    """A pattern that skips to the end of the frame, in constant time, and looks back."""
    return b"(?>.*)(?<=%b)" % form.pattern


_BY_PATTERN: Final[dict[bytes, Callable[[bytes], Any]]] = {
    _REPLICATED.pattern: lambda frame: _new(Replicated, _unpack_id(frame)),
    _SAME.pattern: lambda frame: _new(Same, _unpack_id(frame)),
    _DONE.pattern + _ends_with(_U64): _atomic_done,
    _CALL.pattern + _ends_with(_OPTIONS): partial(_atomic_request, _CALL),
    _PROPOSE.pattern: _propose,
    _REPLICATE.pattern: _replicate,
    _FETCH.pattern: _fetch,
    _CLAIM.pattern: _claim_all,
    _STAMPED_CALL.pattern + _ends_with(_OPTIONS): partial(_atomic_request, _STAMPED_CALL),
}

# Each pattern ends with an empty group, whose number tells which one has matched.
_match: Final = re.compile(b"|".join(it + b"()" for it in _BY_PATTERN), re.DOTALL).match
_READERS: Final[dict[Any, Callable[[bytes], Any]]] = dict(enumerate(_BY_PATTERN.values(), 1))


def read_single(frame: bytes) -> Any:
    """The only message of a frame whose head has been checked; ``None`` for an unusual frame."""
    match = _match(frame, HEAD_BYTES)
    try:
        return match and _READERS[match.lastindex](frame)
    except (KeyError, struct.error) as error:
        raise_interrupt(error)
        return None
