"""The classes within a value that a serializer does not bring back.

The function of an ``update`` gets the ``default`` while the key is missing, and the stored value
from then on. If the default is a ``Counter``, all later calls get a dict, and ``dict.update``
replaces counts instead of adding them. No call fails, and the tally is wrong. So such a default is
refused.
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
"""The classes that the default serializer brings back."""

STORABLE: Final = (*_KEPT, frozenset)
"""The default serializer stores these classes and their subclasses."""


def lost_class(value: object, serializer: Serializer) -> type | None:
    """The class of a part that would be read back as another. None if there is no such part, or if
    the value cannot be stored at all."""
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
    """Whether only subclasses of ``STORABLE`` are at risk, so that most values need no trial. A
    typed bucket refuses to change an object's class, but converts a container to its ``type``."""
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
