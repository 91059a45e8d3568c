"""Decoding of CBOR's decimal fractions (tag 4), with any number of digits.

cbor2 encodes a ``Decimal`` of any length. But from version 6.4 on, it refuses to decode a number of
over 4,300 digits. Earlier versions take minutes to decode the longest number that fits into a
value.
"""

from __future__ import annotations

from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal, Inexact, InvalidOperation
from typing import Any, Final

_EXACT: Final = Context(
    MAX_PREC, None, MIN_EMIN, MAX_EMAX, clamp=0, traps=[Inexact, InvalidOperation]
)
"""Never rounds, whatever the application's own context does."""

_DIRECT_BITS_MAX: Final = 4096
"""``Decimal(int)`` takes quadratic time, so a longer integer is converted in halves."""


def decimal_of(parts: Any) -> Decimal:
    """The ``Decimal`` for a pair of an exponent and a mantissa. Raises ``ValueError`` or
    ``ArithmeticError`` for anything else."""
    exponent, mantissa = parts if type(parts) in (list, tuple) else (None, None)
    if type(exponent) is not int or type(mantissa) is not int or exponent.bit_length() > 64:
        raise ValueError("a decimal number is malformed")
    return _EXACT.scaleb(_whole(mantissa), exponent)


def _whole(number: int) -> Decimal:
    if (bits := number.bit_length()) <= _DIRECT_BITS_MAX:
        return Decimal(number)
    half = bits // 2
    high, low = _whole(number >> half), _whole(number & ((1 << half) - 1))
    return _EXACT.fma(high, _EXACT.power(2, half), low)
