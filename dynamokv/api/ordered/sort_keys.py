"""An order-preserving encoding of tuples as text, in the manner of FoundationDB's tuple layer.

Each part of a tuple is encoded as a letter for its type, then its value, and then ``!``. The ``!``
sorts below every other character in a part. So the key of ``(a,)`` sorts before the key of
``(a, b)``, and is a prefix of it. Applications store these keys, so the encoding never changes
(``docs/formats/key-kinds.md``).

The letters are ``s`` for text, ``b`` for bytes, ``t`` for a date or time, ``u`` for a UUID, and
``d`` for a duration, whose microseconds follow as a number. A number begins with ``m`` (minus
infinity), ``n`` (negative), ``o`` (zero), ``p`` (positive) or ``q`` (infinity).
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from numbers import Integral
from typing import TYPE_CHECKING, Any, Final

from dynamokv.errors import InvalidKey, repr_of
from dynamokv.util.interrupts import raise_interrupt

if TYPE_CHECKING:
    from uuid import UUID

    type _Single = str | bytes | int | float | Decimal | date | timedelta | UUID | Enum
    type SortKeyPart = _Single | tuple[SortKeyPart, ...]
else:
    SortKeyPart = object

EXPONENT_MAX: Final = 499
"""The largest decimal exponent of a number, positive or negative. With this limit, the encoded
exponent fits into three digits. Floats need exponents down to -324."""

_TOO_LARGE: Final = 10 ** (EXPONENT_MAX + 1)

_ESCAPES: Final = {code: f"${code:02x}" for code in range(ord("$") + 1)}
_COMPLEMENTS: Final = str.maketrans("0123456789", "9876543210")

_BEGINNING: Final = rb"s|(d?[np]|t)([0-9]|$)|(d?[moq]|[bu][-0-9a-f]*)(!|$)"
"""Matches the start of an encoded part, which may be cut off anywhere after its letter."""
_NANOSECONDS: Final = r"^(t.{26})[0-9]{0,2}[1-9]$"
"""Matches an encoded pandas time with nanoseconds. The group is the time without them."""


def sort_key(*parts: SortKeyPart) -> str:
    """Return a key for an ordered bucket that sorts as the tuple of ``parts`` does, so that 9
    precedes 10. ``sort_key(a)`` is a prefix of ``sort_key(a, b)``, so you can pass it as the
    ``prefix`` of a query.

    Args:
        parts: text, bytes, numbers, ``datetime`` with a time zone, ``date``, ``timedelta`` or
            ``UUID``. A tuple stands for its parts, as if it were unpacked, and a member of an
            ``Enum`` for its value. ``int``, ``float`` and ``Decimal`` sort together. A date
            precedes all times of that day in UTC.

    Raises:
        InvalidKey: there is no part, or one has no order, such as None, NaN or a naive time; or
            tuples are nested too deeply.
    """
    try:
        key = _joined(parts)
    except RecursionError:
        raise InvalidKey("the tuples in sort_key() are nested too deeply: flatten them") from None
    if not key:
        raise InvalidKey("sort_key() needs at least one part, such as a time and an id")
    return key


def sort_key_parts(key: str | bytes) -> tuple[Any, ...]:
    """Return the parts from which ``sort_key`` has made a key, as one flat tuple.

    A key does not record the type of a number, or the zone of a time. So a whole number comes back
    as an ``int``, any other as a ``Decimal``, and a time in UTC, to the microsecond.

    Raises:
        InvalidKey: the key does not come from ``sort_key``.
    """
    if not isinstance(key, (str, bytes)):
        raise InvalidKey(f"sort_key_parts() takes a key as str or bytes, not {type(key).__name__}")
    if not (parts := _parts(key)):
        raise InvalidKey(f"{key!r:.80} does not come from sort_key(): use this key as it is")
    return parts


def is_sort_key(key: str | bytes) -> bool:
    """Whether ``sort_key`` returns this key for some parts."""
    return bool(_parts(key))


def begins_like_sort_key(bound: bytes) -> bool:
    """Whether the bound of a range could be a result of ``sort_key``, perhaps cut short or
    extended."""
    return re.match(_BEGINNING, bound) is not None


def _parts(key: str | bytes) -> tuple[Any, ...]:
    """The parts of a key; empty if it does not come from ``sort_key``. Decoding is lenient, so the
    parts are encoded again as a check."""
    try:
        *texts, rest = (key if isinstance(key, str) else key.decode()).split("!")
        texts = [re.sub(_NANOSECONDS, r"\1", it) for it in texts]
        parts = tuple(map(_decoded, texts))
        return parts if not rest and [*map(_encoded, parts)] == texts else ()
    except (ValueError, TypeError, ArithmeticError) as error:
        raise_interrupt(error)
        return ()


def _decoded(text: str) -> object:
    match text[:1], text[1:]:
        case "s", value:
            return re.sub(r"\$(..)", lambda escape: chr(int(escape[1], 16)), value)
        case "b", value:
            return bytes.fromhex(value)
        case "t", value:
            return (
                datetime.fromisoformat(f"{value}Z") if "T" in value else date.fromisoformat(value)
            )
        case "d", value:
            return timedelta(microseconds=int(_decoded_number(value)))
        case "u", value:
            from uuid import UUID  # imported late, for the reason given in ``_encoded``

            return UUID(value)
    return _decoded_number(text)


def _decoded_number(text: str) -> int | Decimal:
    if text == "o":
        return 0
    if text in ("m", "q"):
        return Decimal("-inf" if text == "m" else "inf")
    sign = "-" if text.startswith("n") else ""
    if sign:
        text = text.removesuffix("~").translate(_COMPLEMENTS)
    # The text is now as in ``p501.125``: a letter, the shifted exponent, a dot, and the digits.
    number = Decimal(f"{sign}0.{text[5:]}e{int(text[1:4]) - EXPONENT_MAX}")
    return int(number) if number == int(number) else number


def _joined(parts: tuple[object, ...]) -> str:
    return "".join([_joined(it) if isinstance(it, tuple) else _encoded(it) + "!" for it in parts])


def _encoded(part: object) -> str:
    match part:
        case str():
            return "s" + part.translate(_ESCAPES)
        case bytes():
            return "b" + part.hex()
        case Integral():
            if abs(int(part)) >= _TOO_LARGE:  # before the conversion, which takes quadratic time
                raise InvalidKey(
                    f"sort_key() takes exponents within ±{EXPONENT_MAX}, not "
                    f"{repr_of(int(part))}: scale the number"
                )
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
    # Imported only if no other type has matched, because a member that has dropped its privileges
    # may be unable to load further modules.
    from uuid import UUID

    if isinstance(part, UUID):
        return f"u{part}"
    if isinstance(part, Enum) and (text := _joined((part.value,))):
        return text.removesuffix("!")
    raise InvalidKey(
        f"sort_key() cannot order a {type(part).__name__}: pass text, bytes, a number, a datetime, "
        "a date, a timedelta, a UUID, or an Enum or tuple of these"
    )


def _number(number: Decimal) -> str:
    """The sign as a letter, then the exponent, and then the significant digits. 12.5 is 0.125e2,
    and becomes ``p501.125``: ``EXPONENT_MAX`` is added to the exponent, so that none is
    negative."""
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
    # Complemented digits reverse the order of negative numbers. ``~`` sorts above all digits, so
    # -1.25 precedes -1.2.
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
    # A time of pandas has nanoseconds. Without them, two different times could share a key.
    return text + f"{getattr(moment, 'nanosecond', 0):03}".rstrip("0")
