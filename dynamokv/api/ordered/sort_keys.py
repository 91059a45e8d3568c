"""An order-preserving encoding of tuples as text, in the manner of FoundationDB's tuple layer.

Each part is a letter for its type, its value, and ``!``, which sorts below all else in a part. So a
tuple precedes those that begin with it, and is their prefix. Applications store these keys, so the
encoding never changes (``docs/formats/key-kinds.md``).
"""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from numbers import Integral
from typing import TYPE_CHECKING, Final, TypeAlias

from dynamokv.errors import InvalidKey

if TYPE_CHECKING:
    from uuid import UUID

    SortKeyPart: TypeAlias = (
        str | bytes | int | float | Decimal | date | timedelta | UUID | tuple["SortKeyPart", ...]
    )
else:
    SortKeyPart = object

EXPONENT_MAX: Final = 499
"""Of a number, in both directions, so that it has three digits. Floats need 324."""

_ESCAPES: Final = {code: f"${code:02x}" for code in range(ord("$") + 1)}
_COMPLEMENTS: Final = str.maketrans("0123456789", "9876543210")


def sort_key(*parts: SortKeyPart) -> str:
    """Return a key for an ordered bucket that sorts as the tuple of ``parts`` does, so that 9
    precedes 10. The key of the first parts is a ``prefix`` of the whole key.

    Args:
        parts: text, bytes, numbers, ``datetime`` with a time zone, ``date``, ``timedelta`` or
            ``UUID``. A tuple stands for its parts, as if it were unpacked. ``int``, ``float`` and
            ``Decimal`` sort together. A date precedes all times of that day in UTC.

    Raises:
        InvalidKey: there is no part, or one has no order, such as None, NaN or a naive time.
    """
    if not (key := _joined(parts)):
        raise InvalidKey("sort_key() needs at least one part, such as a time and an id")
    return key


def _joined(parts: tuple[object, ...]) -> str:
    return "".join([_joined(it) if isinstance(it, tuple) else _encoded(it) + "!" for it in parts])


def _encoded(part: object) -> str:
    match part:
        case str():
            return "s" + part.translate(_ESCAPES)
        case bytes():
            return "b" + part.hex()
        case Integral():
            return _number(Decimal(int(part)))
        case float():
            return _number(Decimal(float.__repr__(part)))
        case Decimal():
            return _number(part)
        case datetime():
            return "t" + _moment(part)
        case date():
            return "t" + date.isoformat(part)
        case timedelta():
            return "d" + _number(Decimal(timedelta.__floordiv__(part, timedelta.resolution)))
    # Only now: a member that has dropped its privileges may be unable to load further modules.
    from uuid import UUID

    if isinstance(part, UUID):
        return f"u{part}"
    raise InvalidKey(
        f"sort_key() cannot order a {type(part).__name__}: pass text, bytes, a number, a datetime, "
        "a date, a timedelta, a UUID, or a tuple of these"
    )


def _number(number: Decimal) -> str:
    """The sign as a letter, then the exponent, and then the significant digits."""
    if number.is_nan():
        raise InvalidKey("NaN has no place in an order: pass another number to sort_key()")
    if number.is_infinite():
        return "m" if number < 0 else "q"
    if not number:
        return "o"
    if abs(exponent := number.adjusted()) > EXPONENT_MAX:
        raise InvalidKey(
            f"sort_key() takes exponents within ±{EXPONENT_MAX}, not {exponent}: scale the number"
        )
    digits = "".join(map(str, number.as_tuple().digits)).rstrip("0")
    text = f"{exponent + EXPONENT_MAX + 1:03}.{digits}"
    # Among negative numbers, more digits come first.
    return f"p{text}" if number > 0 else f"n{text.translate(_COMPLEMENTS)}~"


def _moment(moment: datetime) -> str:
    if moment.tzinfo is None or moment.utcoffset() is None:
        raise InvalidKey(
            f"{moment!r} has no time zone, so hosts may mean different times: use "
            "datetime.now(UTC), or .replace(tzinfo=...)"
        )
    try:
        utc = moment.astimezone(UTC)
    except OverflowError:
        raise InvalidKey(f"{moment!r} is out of range in UTC: give it tzinfo=UTC") from None
    text = datetime.isoformat(utc, timespec="microseconds").removesuffix("+00:00")
    # Without the nanoseconds of pandas, two of its times could share a key.
    return text + f"{getattr(moment, 'nanosecond', 0):03}".rstrip("0")
