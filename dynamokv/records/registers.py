"""The stored form of an atomic key: a CASPaxos register, with the ballot that wrote it.

A register is the value of an ordinary record, so its copies travel, merge and are collected like
all others. It also lists the last requests that changed it, each by its *token* (a unique id that
usually has the time at which the request began), so that a retry is applied only once.

::

    value   = format u8 = 1 | ballot 24 bytes | version u64 | expires_ms u64 | crowded_ms u64
              | requests u8 | requests x (token 16 bytes | version u64 | number i64)
              | content

The list is bounded, so old requests are *crowded out* of it. ``crowded_ms`` is the latest time at
which a dropped request began. Each token is stored with the version that its request made, and a
*number*: the result of an increment, which a retry returns again. A *version* is a time of the
hybrid clock. Ballots compare as bytes. ``content`` is a byte for its kind and then the value, or
nothing if the key has none.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.records import record as records
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.atomic import date_of

FORMAT: Final = 1

_HEAD: Final = struct.Struct(">B24sQQQB")
_APPLIED: Final = struct.Struct(">16sQq")
_APPLIED_BYTES: Final = _APPLIED.size

EMPTIED_BYTES_MAX: Final = _HEAD.size + 255 * _APPLIED_BYTES
"""The longest encoding of a register without content, so any longer one has content."""


class Register(NamedTuple):
    """What an atomic key holds.

    Attributes:
        ballot: the Paxos ballot under which this register was written.
        version: the version of the value, or of the delete: a time of the hybrid clock. It does not
            change when another coordinator writes the same content again.
        expires_ms: 0 for never.
        crowded_ms: no request that was crowded out of ``applied`` began later than this. So a later
            request that is not listed was certainly not applied.
        applied: the last requests that changed the key, encoded, oldest first.
        content: nothing, if there is no value.
    """

    ballot: bytes
    version: int
    expires_ms: int
    crowded_ms: int
    applied: bytes
    content: bytes

    def encode(self) -> bytes:
        ballot, version, expires_ms, crowded_ms, applied, content = self
        count = len(applied) // _APPLIED_BYTES
        return (
            _HEAD.pack(FORMAT, ballot, version, expires_ms, crowded_ms, count) + applied + content
        )

    def outcome_of(self, token: bytes) -> tuple[int, int] | None:
        """The version that the request with this token made, and the number that was its result;
        None if the request is not in ``applied``."""
        if token not in self.applied:
            return None
        at = self.applied.find(token)
        while at > 0 and at % _APPLIED_BYTES:  # a match inside an entry is no token
            at = self.applied.find(token, at + 1)
        if at < 0:
            return None
        _, version, number = _APPLIED.unpack_from(self.applied, at)
        return version, number

    def remembers(self, version: int) -> bool:
        """Whether the request that made this version is still in ``applied``."""
        return any(made == version for _, made, _ in _APPLIED.iter_unpack(self.applied))

    def highest_version(self) -> int:
        """The version of the value, or a later version that a transaction has made when it held the
        key and left the value unchanged."""
        versions: list[int] = [made for _, made, _ in _APPLIED.iter_unpack(self.applied)]
        return max([self.version, *versions])

    def youngest_ms(self) -> int:
        """An upper bound of the times at which the requests that were applied to the key began."""
        remembered = _APPLIED.iter_unpack(self.applied)
        return max([self.crowded_ms, *(_began_ms(token, made) for token, made, _ in remembered)])

    def requests_with(
        self, token: bytes, version: int, number: int, oldest: int, most: int
    ) -> tuple[int, bytes]:
        """The new ``crowded_ms`` and ``applied`` after one more request. Earlier requests are
        dropped if their versions are below ``oldest``, or so that at most ``most`` remain."""
        applied = self.applied
        crowded_ms = self.crowded_ms
        for earliest_token, made, _ in _APPLIED.iter_unpack(applied):
            if made >= oldest and len(applied) < most * _APPLIED_BYTES:
                break
            applied = applied[_APPLIED_BYTES:]
            crowded_ms = max(crowded_ms, _began_ms(earliest_token, made))
        return crowded_ms, applied + _APPLIED.pack(token, version, number)


def _began_ms(token: bytes, version: int) -> int:
    """When a remembered request began. If its token has no date, the time of the version that it
    made is an upper bound."""
    return date_of(token) or wall_ms_of(version)


def decode(value: bytes) -> Register:
    """What an atomic key holds.

    Raises:
        ValueError: ``Register.encode`` did not make this.
    """
    try:
        form, ballot, version, expires_ms, crowded_ms, count = _HEAD.unpack_from(value)
    except struct.error:
        raise ValueError(
            f"the stored value of an atomic key is truncated: it has only {len(value)} bytes"
        ) from None
    end = _HEAD.size + count * _APPLIED_BYTES
    if form != FORMAT or len(value) < end:
        raise ValueError(
            "the stored value of an atomic key is truncated or has an unknown format: its format "
            f"is {form}, and this release reads {FORMAT}"
        )
    fields = (ballot, version, expires_ms, crowded_ms, value[_HEAD.size : end], value[end:])
    return tuple.__new__(Register, fields)  # saves a call for each row of a batch or a listing


def is_emptied(value: bytes) -> bool:
    """Whether this is an encoded register without content. It copies nothing."""
    if len(value) < _HEAD.size:
        return False
    count: int = _HEAD.unpack_from(value)[-1]
    return len(value) == _HEAD.size + count * _APPLIED_BYTES


def latest(record: bytes) -> Register | None:
    """The register with the highest ballot in a record; None if the record has no register. Of
    several registers with that ballot, the newest is returned. The other siblings are left from
    proposals that were not chosen."""
    value = records.only_value(record)
    if value is not None:
        try:
            return decode(value)
        except ValueError:
            return None
    candidates: list[tuple[bytes, int, Register]] = []  # ballot, time of the write, register
    for version in records.decode(record).versions if record else ():
        with suppress(ValueError):
            register = decode(version.value)
            candidates.append((register.ballot, version.dot.time, register))
    return max(candidates)[2] if candidates else None
