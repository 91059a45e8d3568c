"""Stores what CBOR's own forms lose of a time or a decimal, such as the name of a time zone.

Such a value is an *atom*, and the text that CBOR lacks is its *detail* (``atoms.py``). Details are
stored behind the CBOR item, as a map from each detail to the places of its atoms. A place is an
offset in the item's bytes, given as the distance from the previous place of that detail::

    [09:00 in Berlin, Decimal("Infinity"), 10:00 in Berlin]
    {"[Europe/Berlin]": [1, 31], "Infinity": [29]}

Rules:
    - The item itself stays plain CBOR. A reader that knows no details gets the same instants and
      equal numbers. A tag of our own within the item would make it refuse the whole value.
    - A detail is applied while the item is decoded, so that sets and dicts hash the final atoms.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from itertools import accumulate, pairwise
from typing import Any, Final

import cbor2

from dynamokv.api.serializers import atoms

_QUOTE: Final = os.urandom(16)
"""Encloses a detail in cbor2's output, because an encoder cannot be asked for its position. It is
cut out again, so it never leaves this process, and no value can contain it."""

_TAG_HEAD: Final = b"\xda"
_FIRST_TAG: Final = 1 << 31
"""In CBOR: a tag whose number follows in 32 bits. From this number on, none is registered."""


def dump(value: object, encoders: dict[type, Any]) -> tuple[bytes, bytes]:
    """The CBOR item of a value, and its encoded details."""
    quoting = encoders | {datetime: _encode_quoted, Decimal: _encode_quoted}
    parts = cbor2.dumps(value, encoders=quoting).split(_QUOTE)
    # Each detail stands between two quotes, so the pieces of the item and the details alternate.
    pieces, details = parts[::2], parts[1::2]
    places: dict[bytes, list[int]] = {}
    for detail, place in zip(details, accumulate(map(len, pieces)), strict=False):
        places.setdefault(detail, [0]).append(place)
    distances = {
        detail.decode(): [place - previous for previous, place in pairwise(offsets)]
        for detail, offsets in places.items()
    }
    return b"".join(pieces), cbor2.dumps(distances, encoders=encoders)


def tagged(
    item: bytes, distances: dict[str, list[int]]
) -> tuple[bytes, Callable[[cbor2.CBORTag, bool], object]]:
    """The item with a tag before each atom that has a detail, and the ``tag_hook`` that applies
    these details."""
    details = dict(enumerate(distances, _FIRST_TAG))
    places = [(at, tag) for tag, detail in details.items() for at in accumulate(distances[detail])]
    pieces: list[bytes] = []
    start = 0
    for place, tag in sorted(places):
        pieces += item[start:place], _TAG_HEAD, tag.to_bytes(4)
        start = place

    def apply(tag: cbor2.CBORTag, _immutable: bool) -> object:
        if tag.tag not in details:
            raise ValueError("the value contains an unsupported CBOR tag")
        return atoms.with_detail(tag.value, details[tag.tag])

    return b"".join([*pieces, item[start:]]), apply


def _encode_quoted(encoder: cbor2.CBOREncoder, atom: object) -> None:
    if detail := atoms.detail_of(atom):
        encoder.write(_QUOTE + detail.encode() + _QUOTE)
    atoms.ENCODERS[type(atom)](encoder, atom)
