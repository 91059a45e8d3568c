"""Size checks before encoding, for encoders that have no limit of their own.

Most encodings write a shared part once for each reference to it. So forty lists, each of which
holds the one before it twice, take a few kilobytes in memory and terabytes encoded (as in the
"billion laughs" of XML). Such an encoder runs until the memory is used up.

Rules:
    - A value is measured in one pass that enters each part once. It takes a time in proportion to
      the value's memory, and copies nothing.
    - The pass enters containers and the fields of data classes and models. Any other object counts
      as one byte, because only its encoder knows which of its attributes it stores.
    - A value that contains itself is left to the encoder, which refuses or supports it.
"""

from __future__ import annotations

import builtins
import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import ValueTooLarge

REPEATS_MAX: Final = 4 * limits.MiB
"""A value may repeat this many items even if its size limit is lower, because the encoder may
compress the repetitions. Encoding this many items takes about a second.
"""

TEXT_BYTES_PER_ITEM: Final = 16
"""This many bytes of repeated text count as one repeated item, because text is far quicker to
encode than items.
"""

DICTS: Final[tuple[Any, ...]] = (dict, getattr(builtins, "frozendict", dict))
"""Python 3.15 has ``frozendict``, which is no subclass of ``dict``."""

_SHORT: Final = 256
"""Shorter strings are not checked for repetition. Remembering such a string would cost more than
encoding it again.
"""

_SCALARS: Final = frozenset({type(None), bool, float})
_TEXTS: Final = (str, bytes, bytearray)
_COLLECTIONS: Final[tuple[Any, ...]] = (list, tuple, set, frozenset, deque)


def too_large(size_bytes: int, bytes_max: float) -> ValueTooLarge:
    """The error for a value whose encoding has this size, or more."""
    return ValueTooLarge(
        f"the value has at least {size_bytes:,} bytes encoded, the limit is {bytes_max:,} "
        f"({bytes_max / limits.MiB:.0f} MiB): keep it in a blob store (files, S3), and store only "
        "its location"
    )


def out_of_memory() -> ValueTooLarge:
    """The error in place of an encoder's ``MemoryError``."""
    return ValueTooLarge(
        "the value is too large for the memory that this process has left to encode it: keep it in "
        "a blob store (files, S3), and store only its location"
    )


def check_size(value: object, bytes_max: int) -> None:
    """Raise ``ValueTooLarge`` if an encoder that does not compress, such as that of JSON, would
    certainly need more than ``bytes_max`` bytes for this value."""
    size_bytes, _ = _measure(value, bytes_max, 1)
    if size_bytes > bytes_max:
        raise too_large(size_bytes, bytes_max)


def check_repeats(value: object, most: float = REPEATS_MAX) -> None:
    """Raise ``ValueTooLarge`` if encoding a value would repeat more than ``most`` items. A part
    that the value refers to several times is encoded once for each reference."""
    _, repeats = _measure(value, most, TEXT_BYTES_PER_ITEM)
    if repeats > most:
        raise ValueTooLarge(
            f"the value refers to the same parts so often that its encoding would repeat at least "
            f"{repeats:,} items, the limit is {most:,}: store each part once, and refer to it by a "
            "key or an index"
        )


def _measure(value: object, repeats_max: float, text_unit: int) -> tuple[int, int]:
    """Return the size of a value including its repetitions, and the size of the repetitions alone.
    Each item counts as 1, and each ``text_unit`` bytes of text too. Measuring stops once the
    repetitions exceed ``repeats_max``.
    """
    total = repeats = 0
    # By id: the size of each part (1 while the pass is still inside it), and the part itself, which
    # is kept so that no other object gets its id.
    known: dict[int, tuple[int, object]] = {}
    # A depth-first walk without recursion. For each part that the walk is inside, the stack has an
    # iterator over its remaining items, the part itself, and ``total`` when the part was entered.
    stack: list[tuple[Iterator[Any], object, int]] = [(iter((value,)), None, 0)]
    while stack and repeats <= repeats_max:
        items, _, _ = stack[-1]
        for part in items:
            kind = type(part)
            if kind is str and len(part) < _SHORT:
                total += len(part) // text_unit or 1
            elif kind in _SCALARS or (kind is int and part.bit_length() < _SHORT):
                total += 1
            elif id(part) in known:
                size, _ = known[id(part)]
                total += size
                repeats += size
                if repeats > repeats_max:
                    break
            else:
                known[id(part)] = 1, part
                stack.append((iter(parts_of(part)), part, total))
                total += _text_bytes(part) // text_unit or 1
                break
        else:
            _, done, start = stack.pop()
            known[id(done)] = total - start, done
    return total, repeats


def _text_bytes(part: Any) -> int:
    kind = type(part)
    if issubclass(kind, _TEXTS):
        return len(part)
    return int.bit_length(part) // 8 if issubclass(kind, int) else 0


def parts_of(part: Any) -> Iterable[Any]:
    """The items or field values of an object. This looks only at ``type(part)``, because
    ``isinstance`` would make a lazy object evaluate itself.
    """
    kind = type(part)
    for base in DICTS:
        if issubclass(kind, base):
            return chain(base.keys(part), base.values(part))
    for base in _COLLECTIONS:
        if issubclass(kind, base):
            items: Iterable[Any] = base.__iter__(part)
            return items
    return [getattr(part, name, None) for name in _field_names(kind)]


def _field_names(kind: type) -> Iterable[str]:
    """The stored fields of a class of pydantic, dataclasses, attrs or msgspec."""
    if fields := getattr(kind, "__pydantic_fields__", None):
        names = [name for name, field in fields.items() if not field.exclude]
        return [*names, "__pydantic_extra__"]
    if fields := getattr(kind, "__attrs_attrs__", None):
        return [field.name for field in fields]
    if dataclasses.is_dataclass(kind):  # its ``__dataclass_fields__`` has class variables too
        return [field.name for field in dataclasses.fields(kind)]
    return getattr(kind, "__struct_fields__", ())
