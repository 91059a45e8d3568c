"""Stores what CBOR's own forms lose of a time or a decimal, such as the name of a time zone.

A time or a decimal is an *atom*, and the text that CBOR lacks for it is its *detail*
(``atoms.py``). Details are stored after the CBOR item, as a map from each detail to the byte
offsets of the atoms that have it. Each offset is given as the distance from the previous one, so
the two times in this example begin at bytes 1 and 32::

    [09:00 in Berlin, Decimal("Infinity"), 10:00 in Berlin]
    {"[Europe/Berlin]": [1, 31], "Infinity": [29]}

Rules:
    - The item itself stays plain CBOR. A reader that ignores the details gets the same instants and
      equal numbers. If we put a tag of our own within the item, such a reader would refuse the
      whole value.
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
"""Random bytes that are written before and after each detail in cbor2's output. They show where the
atom begins, because an encoder cannot be asked for its position. ``dump`` cuts them out again, so
they never leave this process, and no value can contain them.
"""

_TAG_HEAD: Final = b"\xda"
_FIRST_TAG: Final = 1 << 31
"""``_TAG_HEAD`` begins a CBOR tag whose number follows in 32 bits. ``tagged`` numbers its tags from
``_FIRST_TAG`` on, to stay clear of the registered tags.
"""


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
