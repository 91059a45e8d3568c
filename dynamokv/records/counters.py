"""Counters that merge (a PN-counter with observed resets), as the siblings of an ordinary record.

If a counter were one stored number, one of two concurrent increments would replace the other. So
each *actor* (a member's id in vector clocks) writes only a sibling of its own. Each sibling is one
of three *parts*, whose bytes are in ``docs/formats/counters.md``:

- A *share* is the running total of one actor, and only that actor updates it. So concurrent
  increments are siblings, and a read adds them up. A share that has not changed for ``rest_ms``
  milliseconds is *closed*: it never changes again, and its actor opens a new one.
- A *base* keeps the record short. An owner *folds* all shares that had closed before some time: it
  replaces them with a base, which holds their sum. That time is the base's *cut*.
- A *reset* replaces all parts that its writer has seen, and notes the last total of each actor as
  an *offset*. It also has a cut, just after its own time.

For example, a reset replaces a's share of 100, while a raises that share to 105. The merge has the
share of 105 and the offset of 100, so the count is 5.

Times whose names do not end in ``_ms`` are *hybrid times*: milliseconds since 1970, shifted left by
``COUNTER_BITS``, with a logical counter in the low bits. ``time_at`` converts from milliseconds.

Rules:
    - Of several bases, only the base with the latest cut counts, because two owners may fold at
      once.
    - A base whose cut is before a reset does not count. Its maker may not have known of the reset.
    - Of an actor's offsets, only the latest counts. Otherwise two resets would subtract twice.
    - Parts with different expiries are summed separately, so that each increment expires with the
      counter that it was added to.
    - A reset counts even after its own expiry, which only says when the record may be collected.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Any, Final

from dynamokv.causality.hlc import COUNTER_BITS, time_at
from dynamokv.causality.vector_clock import Version
from dynamokv.records import record as records
from dynamokv.records.key_kinds import COUNTERS
from dynamokv.records.keys import ROW_PREFIX_BYTES, split_name
from dynamokv.types import Actor
from dynamokv.util.classes import NamedTuple

SHARE = b"\xffS"
BASE = b"\xffB"
RESET = b"\xffR"
"""The tags of the parts. No CBOR item begins like them."""

AMOUNT_BYTES: Final = 16
"""The size of a stored total, which sums of 64-bit amounts never exceed. The size is fixed, so that
an increment does not make the record longer."""

_SHARE: Final = Struct(">2sQI16s")
_BASE: Final = Struct(">2sQ16s")
_RESET: Final = Struct(">2sQ")
_OFFSET: Final = Struct(">8sQQ16s")

INCREMENT: Final = b"+"
"""A put with this context adds its value, an amount, to a counter. No real context begins with this
byte."""

DELETE = b"-"
ASSIGN = b"="
"""A put deletes a counter, or gives it a count, if its context is ``DELETE`` or ``ASSIGN`` followed
by the token of a read. The put's value is that count, followed by a reset with the offsets of the
shares that were read."""

CHANGES: Final = {INCREMENT: "incr", DELETE: "delete", ASSIGN: "reset"}
"""The first bytes of the contexts that make a put change a counter, each with its call's name."""


def is_counter_row(key: bytes) -> bool:
    """Whether this is the row key of a counter."""
    # Within its bucket, a counter's key begins with ``COUNTERS``. The first test only saves time.
    return COUNTERS in key and split_name(key[ROW_PREFIX_BYTES:])[1].startswith(COUNTERS)


def is_change(put: Any) -> bool:
    """Whether a ``PutRequest`` changes counters."""
    return bool(put.contexts) and put.contexts[0][:1] in CHANGES


def encode_amount(amount: int) -> bytes:
    """Two's complement, which wraps around."""
    return (amount % (1 << 8 * AMOUNT_BYTES)).to_bytes(AMOUNT_BYTES)


def decode_amount(data: bytes) -> int:
    return int.from_bytes(data, signed=True)


class Count(NamedTuple):
    """The value of a counter, and when its last part expires (0 for never)."""

    value: int
    expires_ms: int


class Share(NamedTuple):
    """One actor's total since the hybrid time ``opened``. The share closes ``rest_ms`` after its
    last write."""

    opened: int
    rest_ms: int
    total: int

    def encode(self) -> bytes:
        return _SHARE.pack(SHARE, self.opened, self.rest_ms, encode_amount(self.total))


class FoldedShares(NamedTuple):
    """A base: the ``total`` of the shares that had closed before the hybrid time ``cut``."""

    cut: int
    total: int

    def encode(self) -> bytes:
        return _BASE.pack(BASE, self.cut, encode_amount(self.total))


class ShareOffset(NamedTuple):
    """A share as a reset has seen it: the time of its last write, the time at which it would close,
    and its total."""

    time: int
    closes: int
    total: int


def encode_reset(cut: int, offsets: dict[Actor, ShareOffset]) -> bytes:
    return _RESET.pack(RESET, cut) + b"".join(
        _OFFSET.pack(actor, time, closes, encode_amount(total))
        for actor, (time, closes, total) in sorted(offsets.items())
    )


class CounterParts:
    """The decoded siblings of a counter, in the order of their dots.

    Attributes:
        cut, offsets: the merge of all ``resets``.
        foreign: values that are no part of a counter. A stored record may have some.
    """

    def __init__(self, versions: Iterable[Version]) -> None:
        self.shares: dict[Version, Share] = {}
        self.bases: dict[Version, FoldedShares] = {}
        self.resets: list[Version] = []
        self.foreign: list[Version] = []
        self.cut = 0
        self.offsets: dict[Actor, ShareOffset] = {}
        for version in versions:
            value = version.value
            if value[:2] == SHARE and len(value) == _SHARE.size:
                _, opened, rest_ms, total = _SHARE.unpack(value)
                self.shares[version] = Share(opened, rest_ms, decode_amount(total))
            elif value[:2] == BASE and len(value) == _BASE.size:
                _, cut, total = _BASE.unpack(value)
                self.bases[version] = FoldedShares(cut, decode_amount(total))
            elif self.merge_reset(value):
                self.resets.append(version)
            elif not version.tombstone:
                self.foreign.append(version)

    @classmethod
    def of(cls, record: bytes) -> CounterParts:
        """The parts of a record, which may be absent."""
        return cls(records.decode(record).versions if record else ())

    def merge_reset(self, value: bytes) -> bool:
        """Take in an encoded reset. Returns False if the value is not a reset."""
        # A reset is a header, which is shorter than an offset, and then any number of offsets.
        if value[:2] != RESET or len(value) % _OFFSET.size != _RESET.size:
            return False
        self.cut = max(self.cut, _RESET.unpack_from(value)[1])
        for actor, time, closes, total in _OFFSET.iter_unpack(value[_RESET.size :]):
            offset = ShareOffset(time, closes, decode_amount(total))
            self.offsets[actor] = max(offset, self.offsets.get(actor, offset))
        return True

    def latest_share(self, actor: Actor) -> Version | None:
        """The only share that this actor may still replace."""
        return max((it for it in self.shares if it.dot.actor == actor), default=None)

    def closes(self, share: Version) -> int:
        """The hybrid time at which a share closes, so that its actor no longer updates it."""
        return share.dot.time + time_at(self.shares[share].rest_ms)

    def offset_of(self, share: Version) -> int:
        """How much of a share's total was reset."""
        offset = self.offsets.get(share.dot.actor)
        return offset.total if offset and self.shares[share].opened <= offset.time else 0

    def offsets_after_reset(self) -> dict[Actor, ShareOffset]:
        """The offsets of a reset that replaces all these parts. One offset for each actor is
        enough, because only an actor's latest share can grow."""
        offsets = dict(self.offsets)
        for version, share in self.shares.items():
            offset = ShareOffset(version.dot.time, self.closes(version), share.total)
            offsets[version.dot.actor] = max(offset, offsets.get(version.dot.actor, offset))
        return offsets

    def sums(self, shares: Iterable[Version]) -> dict[int, int]:
        """For each expiry, the sum of these shares and of the valid base with the latest cut."""
        by_cut = sorted((base, version.expires_ms) for version, base in self.bases.items())
        # For each expiry, the base with the latest cut comes last, and so stays in the dict.
        sums = {expires_ms: base.total for base, expires_ms in by_cut if base.cut >= self.cut}
        for share in shares:
            amount = self.shares[share].total - self.offset_of(share)
            sums[share.expires_ms] = sums.get(share.expires_ms, 0) + amount
        return sums

    def count(self, wall_ms: int) -> Count | None:
        """The count at this time; ``None`` if the counter is missing, deleted or expired."""
        # The sums that have not expired, by their expiry. An expiry of 0 means never.
        sums = self.sums(self.shares).items()
        live = {expires_ms: total for expires_ms, total in sums if not 0 < expires_ms <= wall_ms}
        return Count(sum(live.values()), 0 if 0 in live else max(live)) if live else None


def count_of(record: bytes, wall_ms: int) -> Count | None:
    """The count in a record with its values; ``None`` if the counter is missing, deleted or has
    expired. The record's metadata alone would not tell, because a deleted counter may keep a reset
    that has not expired.

    Raises:
        ValueError: the record holds a value that is no part of a counter.
    """
    parts = CounterParts.of(record)
    if parts.foreign:
        raise ValueError("the record holds a value that is no part of a counter")
    return parts.count(wall_ms)


def is_long(record: bytes) -> bool:
    """Whether a counter has so many parts or actors that a round of tombstone collection is worth
    its cost, because the record can be shortened afterwards."""
    # These slices are the big-endian counts of its siblings, and of its context's entries.
    return max(record[records.VERSION_COUNT], record[records.ENTRY_COUNT]) > records.SHORT


def may_change_expiry(sent: bytes, merged: bytes) -> bool:
    """Whether the coordinator that wrote a share in the record ``sent`` might have chosen another
    expiry, if it had known the record ``merged``. If so, an owner reports ``merged`` to that
    coordinator. Shares that have only grown do not matter, so this is rare even for a hot
    counter."""
    return _outline(sent) != _outline(merged) and bool(CounterParts.of(sent).shares)


def _outline(record: bytes) -> list[tuple[Actor, int, int]]:
    """The actor, expiry and time of each part, but without the times of shares."""
    return [
        (actor, expires_ms, 0 if length == _SHARE.size else time)
        for actor, time, _, expires_ms, length in records.version_heads(record)[1]
    ]


def with_raised_share(held: bytes, actor: Actor, time: int, amount: bytes, wall_ms: int) -> bytes:
    """Add an encoded ``amount`` to the actor's share in the record ``held``, and give the share
    this ``time``, without decoding the record.

    That works only for the usual increment: the actor's last write is an open share, and all shares
    and bases have the same expiry, which has not passed. In any other case the result is empty.
    """
    # ``at`` is where the values begin. They follow each other in the order of ``heads``.
    at, heads = records.version_heads(held)
    start = 0  # where the actor's share begins in the record
    last = 0  # the time of its dot
    expiries = set()
    for writer, written, _, expires_ms, length in heads:
        tag = held[at : at + 2]
        if tag != RESET:
            expiries.add(expires_ms)
        if writer == actor and tag == SHARE and length == _SHARE.size:
            start = at
            last = written
        at += length
    if not start or len(expiries) > 1 or 0 < expiries.pop() <= wall_ms:
        return b""
    _, _, rest_ms, total = _SHARE.unpack_from(held, start)
    # The record's head with the share's dot moved to ``time``; empty unless that share is the
    # actor's last write.
    head = records.with_later_dot(held, actor, last, time)
    end = start + _SHARE.size
    is_closed = time >= last + (rest_ms << COUNTER_BITS)
    if not head or is_closed:
        return b""
    total = encode_amount(int.from_bytes(total) + int.from_bytes(amount))
    return head + held[len(head) : end - AMOUNT_BYTES] + total + held[end:]
