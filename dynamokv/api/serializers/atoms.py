"""*Atoms*: the times, dates, decimals and UUIDs in a stored value.

This module is imported only when the first value with an atom occurs, because most values have no
atom.

For a few atoms, CBOR's standard encoding loses information. Such an atom has a *detail*, a text
with the lost information, which is stored after the CBOR item (``details.py``)::

    atom                              in CBOR              detail
    a datetime with a ZoneInfo        time and offset      [Europe/Berlin]
    Decimal("Infinity")               a float              Infinity
    Decimal("-0.00")                  Decimal("0.00")      -0.00

Rules:
    - An atom is read back as it was, or is refused before it is written.
    - An instance of a subclass, such as a time of pandas or pendulum, is stored as an instance of
      the base class.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import cbor2

from dynamokv.api.serializers import zones
from dynamokv.util.interrupts import ignoring

ENCODERS: Final[dict[type, Callable[[cbor2.CBOREncoder, Any], None]]] = {
    datetime: cbor2.CBOREncoder.encode_datetime,
    date: cbor2.CBOREncoder.encode_date,
    Decimal: cbor2.CBOREncoder.encode_decimal,
    UUID: cbor2.CBOREncoder.encode_uuid,
}

TYPES: Final = (*ENCODERS,)


def check(atom: object) -> int:
    """Raise ``ValueError`` for an atom of a base type that would not be read back. Returns a lower
    bound for the size of its encoding, in bytes."""
    if type(atom) is Decimal:
        if atom.is_nan():
            raise ValueError("Decimal('NaN') is not supported: store None, or float('nan')")
        # Encoding a Decimal takes quadratic time. So its size is estimated first, to refuse a huge
        # one early: every five digits need over two bytes.
        return len(atom.as_tuple().digits) * 2 // 5
    if type(atom) is datetime and atom.tzinfo is not UTC:
        if (offset := atom.utcoffset()) is None:
            raise ValueError("a datetime needs a time zone: use datetime.now(UTC), for example")
        # RFC 3339 has offsets of whole minutes only, and cbor2 reads just some of the others.
        if (offset.seconds % 60 or offset.microseconds) and not _keeps_offset(atom):
            raise ValueError(
                f"the datetime's offset from UTC, {offset.total_seconds():g} s, is not whole "
                "minutes: store value.astimezone(UTC)"
            )
    return 0


def detail_of(atom: object) -> str:
    """The detail of an atom: the information that CBOR would lose. It is empty for most atoms.
    Raises ``ValueError`` for a time zone that cannot be stored."""
    if type(atom) is datetime:
        return zones.suffix_of(atom)
    if type(atom) is Decimal and (atom.is_infinite() or (atom.is_zero() and atom.is_signed())):
        return str(atom)
    return ""


def with_detail(decoded: object, detail: str) -> datetime | Decimal:
    """Restore an atom from the object that cbor2 has decoded, and from the atom's detail."""
    return zones.in_zone(decoded, detail) if type(decoded) is datetime else Decimal(detail)


def as_base(atom: Any) -> Any:
    """Convert an instance of a subclass to its base class in ``TYPES``. Raises ``ValueError`` if
    the base class cannot represent it, as with the nanoseconds of a pandas time."""
    if isinstance(atom, Decimal):
        return Decimal(atom)
    if isinstance(atom, UUID):
        return UUID(int=atom.int)
    if not isinstance(atom.year, int):
        raise ValueError("NaT is no time: store None")
    if not isinstance(atom, datetime):
        return date(atom.year, atom.month, atom.day)
    if getattr(atom, "nanosecond", 0):
        raise ValueError("a datetime has no nanoseconds: store value.floor('us')")
    clock = atom.hour, atom.minute, atom.second, atom.microsecond, atom.tzinfo
    return datetime(atom.year, atom.month, atom.day, *clock, fold=atom.fold)


def encode_as_base(encoder: cbor2.CBOREncoder, atom: object) -> None:
    """cbor2's encoder for a subclass."""
    encoder.encode(as_base(atom))


def _keeps_offset(moment: datetime) -> bool:
    with ignoring(cbor2.CBORError):
        return bool(
            cbor2.loads(cbor2.dumps(moment, encoders=ENCODERS)).utcoffset() == moment.utcoffset()
        )
    return False
