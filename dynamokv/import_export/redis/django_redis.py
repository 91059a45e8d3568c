"""Removes what django-redis puts around a serialized value: compression, and the herd tuple.

The *herd tuple* is ``(Marker(), value, time)``, which django-redis's ``HerdClient`` pickles in
place of each value. Loading that pickle would run code and need the application's classes, so the
pickle's opcodes are edited instead: the marker becomes plain data, and the time is popped. The
value is then on top of the stack, which is what a pickle returns. The edit changes neither the
lengths of the pickle's frames, nor the numbers in its memo, to which the value may refer.
"""

from __future__ import annotations

import re
import zlib
from contextlib import suppress
from typing import Final

import zstandard

from dynamokv.api.large.heads import BYTES_MAX

_ZLIB_OR_GZIP: Final = (b"x\x01", b"x^", b"x\x9c", b"x\xda", b"\x1f\x8b")  # their first bytes
_EITHER_HEADER: Final = 32 + zlib.MAX_WBITS  # makes zlib accept both formats
_XZ: Final = b"\xfd7zXZ\0"

_HERD: Final = re.compile(
    rb"(?s)\x80.(?:\x95.{8})?(?=(?:c|\x8c\x18)django_redis\.client\.herd.{1,3}Marker)"
)
"""``PROTO`` and an optional ``FRAME``, if the name of the marker's class follows."""
_NAMES: Final = b"\x8c\x18django_redis.client.herd\x94\x8c\x06Marker\x94"
_MARKERS: Final = {
    _NAMES + b"\x93\x94)\x81": _NAMES + b"\x86\x94)\x86",
    b"cdjango_redis.client.herd\nMarker\nq\0)\x81": b"Nq\0)\x86",
}
"""The pickled marker and its replacement: first for protocol 4 and later, then for older protocols.
``TUPLE2`` replaces ``STACK_GLOBAL`` and ``NEWOBJ``, and ``NONE`` replaces ``GLOBAL``."""

_END: Final = re.compile(rb"(?s).*(\x87)(?:\x94|q.|r.{4})\.")
"""``TUPLE3``, its entry in the memo, and ``STOP``."""

_POP: Final = b"0"


def is_compressed(data: bytes) -> bool:
    """Whether the data begins like a stream that ``decompressed`` reads."""
    return data.startswith((*_ZLIB_OR_GZIP, zstandard.FRAME_HEADER, _XZ))


def decompressed(data: bytes) -> bytes:
    """Decompress data of zlib, gzip, lzma or zstd. Other data is returned as it is, and so is a
    stream that is damaged or holds more than a cache entry may."""
    if data.startswith(_ZLIB_OR_GZIP):
        with suppress(zlib.error):
            stream = zlib.decompressobj(_EITHER_HEADER)
            plain = stream.decompress(data, BYTES_MAX)
            return plain if stream.eof else data
    elif data.startswith(zstandard.FRAME_HEADER):
        with suppress(zstandard.ZstdError):
            if zstandard.frame_content_size(data) <= BYTES_MAX:
                return zstandard.decompress(data, BYTES_MAX)
    elif data.startswith(_XZ):
        with suppress(ImportError):
            import lzma  # Python may be built without it

            with suppress(lzma.LZMAError):
                xz = lzma.LZMADecompressor()
                plain = xz.decompress(data, BYTES_MAX)
                return plain if xz.eof else data
    return data


def without_herd(data: bytes) -> bytes | None:
    """A pickle of the value in a herd tuple; None for a tuple of an unknown form. Other data is
    returned as it is."""
    if not (head := _HERD.match(data)):
        return data
    for marker, plain in _MARKERS.items():
        if data.startswith(marker, head.end()) and (end := _END.fullmatch(data)):
            value_and_time = data[head.end() + len(marker) : end.start(1)]
            return head[0] + plain + value_and_time + _POP + data[end.end(1) :]
    return None
