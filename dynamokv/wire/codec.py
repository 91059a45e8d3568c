"""CBOR codec of the wire protocol, restricted to what messages need.

A message consists of lists, integers, texts, byte strings and booleans; everything else is refused.
By default cbor2 also accepts tags that build objects, duplicate keys, indefinite lengths, a depth
of 400, and bytes after the end. A peer could use these to exhaust memory or to hide data.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from io import BytesIO
from typing import Any, Final, NoReturn

import cbor2

from dynamokv import limits

_KNOWN_TAGS = (
    *range(6), 25, *range(28, 31), *range(35, 38), 52, 54, 100, 256, 258, 260, 261, 1004, 43000,
    55799,
)  # fmt: skip
"""Tags that cbor2 decodes by itself. Each is refused by number, because ``tag_hook`` gets only the
others."""

_ENCODERS: Final[dict[type, Callable[[cbor2.CBOREncoder, Any], None]]] = {
    list: cbor2.CBOREncoder.encode_array,
    tuple: cbor2.CBOREncoder.encode_array,
    int: cbor2.CBOREncoder.encode_int,
    bool: cbor2.CBOREncoder.encode_bool,
    bytes: cbor2.CBOREncoder.encode_bytes,
    str: cbor2.CBOREncoder.encode_string,
}
"""cbor2's own encoders by type. Without this table, cbor2 recognizes a list through the abstract
base classes. That check runs Python code, and cbor2 ignores any exception in it, so a Ctrl-C at
that moment would be lost. The other types are listed because a miss in the table costs more than
encoding them."""

encode = partial(cbor2.dumps, encoders=_ENCODERS)
"""Encode one item. A named tuple becomes the list of its fields."""


def _refuse_tag(*_: Any) -> NoReturn:
    raise ValueError("CBOR tags are not allowed in dynamokv messages")


_REFUSED = dict.fromkeys(_KNOWN_TAGS, _refuse_tag)


class Decoder:
    """A reusable decoder, because creating one costs as much as a small message. Not
    thread-safe."""

    def __init__(self) -> None:
        self._decoder = cbor2.CBORDecoder(
            BytesIO(),
            # A single read avoids a copy.
            read_size=limits.FRAME_BYTES_MAX,
            max_depth=limits.CBOR_DEPTH_MAX,
            allow_indefinite=False,
            allow_duplicate_keys=False,
            strict_hashable_types=True,
            tag_hook=_refuse_tag,
            semantic_decoders=_REFUSED,
        )

    def decode(self, data: bytes) -> Any:
        """Decode the single item in ``data``.

        Raises:
            ValueError: not CBOR, not in the closed subset, or not exactly one item.
        """
        stream = self._decoder.fp = BytesIO(data)
        try:
            item = self._decoder.decode()
        except Exception as error:  # cbor2 and its hooks raise many types for malformed input
            raise ValueError(
                "the data is not valid CBOR, or uses CBOR features that dynamokv does not allow: "
                f"{error}"
            ) from error
        if stream.read(1):
            raise ValueError("the data has extra bytes after the end of its CBOR item")
        return item


def decode(data: bytes) -> Any:
    """Decode one item with a new decoder, for rare uses."""
    return Decoder().decode(data)
