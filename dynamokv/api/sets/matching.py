"""Finds given items among the stored items of a set, and decodes as few of those as it can.

Items are equal as in a Python set, so one item may have several stored forms: ``1``, ``1.0`` and
``True`` have three, and an encrypting serializer never returns the same bytes twice.

But the default serializer has only one form for each string, byte string, UUID and integer of up to
64 bits. Such a stored item is compared by its bytes. All others are decoded.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from itertools import compress
from numbers import Number
from typing import Any, Final

from dynamokv.api.serializers.values import CBOR, decode_values, encode_value
from dynamokv.ports import Serializer

_ARRAY: Final = b"\x80"
"""In CBOR, integers, byte strings and strings sort before this, and all other types after it."""

_UUID: Final = b"\xd8\x25"


def forms_of(
    wanted: Mapping[Hashable, bytes], stored: list[bytes], serializer: Serializer
) -> dict[bytes, Hashable]:
    """Map each stored item that equals a wanted item to that item, in the order of ``stored``.

    Args:
        wanted: maps each item to look for to its encoded bytes.

    Raises:
        SerializationError: a stored item was made by another serializer.
    """
    known = {data: item for item, data in wanted.items()}
    to_decode = stored
    if serializer is CBOR:
        # A wanted 1.0 or True equals a stored 1, which is not decoded. So look for its bytes too.
        numbers: list[Any] = [it for it in wanted if type(it) is not int and isinstance(it, Number)]
        known |= {encode_value(int(it), CBOR): it for it in numbers if _is_integer(it)}
        to_decode = _without_single_forms(stored)
    values = decode_values(to_decode, serializer)
    decoded_pairs = zip(to_decode, values, strict=True)
    is_wanted = map(wanted.__contains__, values)
    known |= compress(decoded_pairs, is_wanted)
    return {data: known[data] for data in filter(known.__contains__, stored)}


def _is_integer(number: Any) -> bool:
    """Whether a number of any type equals an integer of up to 64 bits."""
    return bool(-(1 << 64) <= number < 1 << 64 and number == int(number))


def _without_single_forms(stored: list[bytes]) -> list[bytes]:
    """The stored items that have to be decoded: all but strings, bytes, integers and UUIDs."""
    if max(stored, default=b"") < _ARRAY:
        return []
    return [data for data in stored if data >= _ARRAY and not data.startswith(_UUID)]
