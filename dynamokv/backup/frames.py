"""Framing of backup files: each is a header and a sequence of compressed, checksummed frames.

::

    header   "dynamokv" | version u16 | kind u16
    frame    length u32 | checksum u64 | zstd of one CBOR item

Rules:
    - The checksum covers the compressed bytes, and its seed is their length. So a frame is verified
      before any decoder sees it.
    - A frame can be read alone, by its offset in the file. A restore reads only the frames that its
      backup needs.
    - The version and kind numbers in the header never change their meaning, and ``tests/golden``
      has a file of each kind.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from struct import Struct
from typing import Any, Final

from xxhash import xxh3_64_intdigest
from zstandard import ZstdCompressor, ZstdDecompressor, ZstdError, frame_content_size

from dynamokv import limits
from dynamokv.wire import codec

MAGIC: Final = b"dynamokv"

ITEM_BYTES_MAX: Final = limits.FRAME_BYTES_MAX
"""The largest uncompressed size of a frame's item. One record has 24 MiB at most, so a frame that
declares more than this limit is damaged.
"""

LEVEL: Final = 1
"""The zstd compression level. For values that hardly compress, zstd's default level 3 takes four
times as long, and is then a third of a backup's work. JSON gets equally small at both levels.
"""

_HEADER = Struct(">8sHH")
_FRAME = Struct(">IQ")

_TRUNCATED: Final = "a frame of the backup file is truncated"

HEADER_BYTES: Final = _HEADER.size


class BackupFileKind(IntEnum):
    """What a file of a backup holds. The numbers below 16 belong to the storage engine's files."""

    DATA = 16
    LIST = 17
    MANIFEST = 18


VERSIONS: Final = {BackupFileKind.DATA: 1, BackupFileKind.LIST: 1, BackupFileKind.MANIFEST: 5}
"""For each kind of file, the format version that is written. All lower versions can be read too."""


def header(kind: BackupFileKind) -> bytes:
    """The start of a file."""
    return _HEADER.pack(MAGIC, VERSIONS[kind], kind)


def frame(item: Any) -> bytes:
    """One item as a frame."""
    body = ZstdCompressor(level=LEVEL).compress(codec.encode(item))
    return _FRAME.pack(len(body), xxh3_64_intdigest(body, len(body))) + body


def item_in(data: bytes) -> Any:
    """The item of one frame.

    Raises:
        ValueError: these bytes are no frame, or a damaged one.
    """
    return codec.decode(decompressed(data))


def decompressed(data: bytes) -> bytes:
    """The item of one frame, still encoded. Raises ``ValueError`` like ``item_in``."""
    body = _body_of(data)
    try:
        if not 0 <= frame_content_size(body) <= ITEM_BYTES_MAX:
            raise ValueError("a frame of the backup file declares an impossible uncompressed size")
        return ZstdDecompressor().decompress(body)
    except ZstdError as error:
        raise ValueError(f"a frame of the backup file cannot be decompressed: {error}") from error


def items_in(data: bytes, kind: BackupFileKind) -> Iterator[Any]:
    """The items of a whole file.

    Raises:
        ValueError: it is of another kind or version, or damaged.
    """
    check_header(data, kind)
    yield from map(item_in, split(data, _HEADER.size))


def check_header(data: bytes, kind: BackupFileKind) -> None:
    """Raise ``ValueError`` unless this is the start of a file of this kind that can be read."""
    if len(data) < _HEADER.size:
        raise ValueError("the backup file is shorter than its header")
    magic, version, found = _HEADER.unpack_from(data)
    if magic != MAGIC or found != kind:
        raise ValueError(f"the file is not a {kind.name.lower()} file of a dynamokv backup")
    if not 0 < version <= VERSIONS[kind]:
        raise ValueError(
            f"the backup file has format version {version}, but this library reads up to version "
            f"{VERSIONS[kind]}: upgrade dynamokv"
        )


def check(data: bytes, length: int) -> None:
    """Raise ``ValueError`` unless these frames are undamaged and have the expected total size.
    Nothing is decoded."""
    if len(data) != length:
        raise ValueError(_TRUNCATED)
    for one in split(data):
        _body_of(one)


def split(data: bytes, at: int = 0) -> Iterator[bytes]:
    """The frames from this offset on. Raises ``ValueError`` if the data ends within a frame's
    length or checksum.
    """
    while at < len(data):
        if len(data) - at < _FRAME.size:
            raise ValueError(_TRUNCATED)
        end = at + _FRAME.size + _FRAME.unpack_from(data, at)[0]
        yield data[at:end]
        at = end


def _body_of(data: bytes) -> bytes:
    if len(data) < _FRAME.size:
        raise ValueError(_TRUNCATED)
    length, checksum = _FRAME.unpack_from(data)
    body = data[_FRAME.size :]
    if length != len(body) or xxh3_64_intdigest(body, length) != checksum:
        raise ValueError("a frame of the backup file fails its checksum")
    return body
