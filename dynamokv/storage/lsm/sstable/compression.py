"""Compression of the sections of an SSTable, with zstd where that saves space.

Each section (*piece*) stores the number of its codec, so these numbers must never change. A zstd
context must not be shared between threads, and takes 20 us to create, so each thread keeps its own.
"""

from __future__ import annotations

from enum import IntEnum
from threading import local
from typing import Final

from zstandard import ZstdCompressor, ZstdDecompressor, ZstdError

from dynamokv.errors import CorruptionError
from dynamokv.storage.lsm.options import Compression

LEVEL: Final = 1
"""The fastest level. Blocks are small, so higher levels save only a few per cent, and take twice
the time."""

SAVING_SHIFT: Final = 3
"""Compressed bytes are stored only if they save an eighth (``size >> 3``). A smaller saving is not
worth the decompression."""


class Codec(IntEnum):
    """How a piece is stored."""

    RAW = 0
    ZSTD = 1


class _Contexts(local):
    """The zstd methods of one thread. Bound methods save an attribute look-up for each block."""

    def __init__(self) -> None:
        # Storing the original size lets decompression allocate its buffer once. A checksum of zstd
        # is not needed, because the piece has its own.
        self.compress = ZstdCompressor(
            level=LEVEL, write_content_size=True, write_checksum=False
        ).compress
        self.decompress = ZstdDecompressor().decompress


_contexts = _Contexts()

# Plain integers: comparing with an enum member takes three times as long.
_RAW: Final = int(Codec.RAW)
_ZSTD: Final = int(Codec.ZSTD)


def compress(raw: bytes, compression: Compression) -> tuple[Codec, bytes]:
    """The codec and the bytes to store."""
    if compression is Compression.ZSTD:
        stored = _contexts.compress(raw)
        if len(stored) <= len(raw) - (len(raw) >> SAVING_SHIFT):
            return Codec.ZSTD, stored
    return Codec.RAW, raw


def decompress(stored: bytes, codec: int) -> bytes:
    """The original bytes.

    Raises:
        CorruptionError: the codec is unknown, or the bytes are not valid for it.
    """
    if codec == _ZSTD:
        try:
            return _contexts.decompress(stored)
        except ZstdError as error:
            raise CorruptionError(f"zstd cannot decompress an SSTable section: {error}") from error
    if codec == _RAW:
        return stored
    raise CorruptionError(f"unknown compression codec {codec} in SSTable")
