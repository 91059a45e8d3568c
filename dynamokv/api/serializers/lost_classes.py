"""Finds a part of a value that would have another class after it is stored and read back.

The function of an ``update`` gets the ``default`` while the key is missing, and the stored value
from then on. If the default is a ``Counter``, it is read back as a plain dict, and ``dict.update``
replaces counts instead of adding them. No call would fail, but the tally would be wrong. So such a
default is refused.
"""

from __future__ import annotations

from collections import Counter
from datetime import date, datetime
from decimal import Decimal
from typing import Final
from uuid import UUID

from dynamokv.api.serializers.value_size import parts_of
from dynamokv.api.serializers.values import CBOR, PLAIN, TypedSerializer, decode_value, encode_value
from dynamokv.errors import SerializationError, ValueTooLarge
from dynamokv.ports import Serializer
from dynamokv.util.interrupts import ignoring

_KEPT: Final = PLAIN | {dict, list, tuple, set, datetime, date, Decimal, UUID}
"""The classes whose instances the default serializer reads back with the same class."""

STORABLE: Final = (*_KEPT, frozenset)
"""The default serializer stores these classes and their subclasses."""


def lost_class(value: object, serializer: Serializer) -> type | None:
    """The class of a part that would be read back with another class. None if there is no such
    part, or if the value cannot be stored at all.
    """
    given = _classes_in(value)
    has_subclass = any(issubclass(kind, STORABLE) for kind in given.keys() - _KEPT)
    if _keeps_exact_classes(serializer, value) and not has_subclass:
        return None
    with ignoring(SerializationError, ValueTooLarge):
        back = _classes_in(decode_value(encode_value(value, serializer), serializer))
        for kind, count in given.items():
            # A generic model ``Page`` may come back as its subclass ``Page[int]``.
            alike = [kind] if kind in _KEPT else [it for it in back if issubclass(it, kind)]
            if sum(back[it] for it in alike) < count:
                return kind
    return None


def _keeps_exact_classes(serializer: Serializer, value: object) -> bool:
    """Whether this serializer can change a part's class only if that is a subclass of a
    ``STORABLE`` class. A value without such a part then need not be encoded and decoded as a test.

    A typed bucket (one with ``type=``) qualifies only if the value itself is not ``STORABLE``: it
    refuses to change the class of an object, but it converts a container to its ``type``.
    """
    if type(serializer) is TypedSerializer:
        return serializer.inner is CBOR and not isinstance(value, STORABLE)
    return serializer is CBOR


def _classes_in(value: object) -> Counter[type]:
    """The number of distinct parts of each class that is not ``PLAIN``."""
    seen = {id(value): value}
    waiting = [value]
    while waiting:
        for part in parts_of(waiting.pop()):
            if type(part) not in PLAIN and id(part) not in seen:
                seen[id(part)] = part
                waiting.append(part)
    return Counter(map(type, seen.values()))
