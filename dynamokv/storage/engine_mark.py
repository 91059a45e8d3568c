"""The engine mark: the file in which a data directory names its storage engine.

An engine that opened another engine's directory would see an empty store, or damage it. The mark
lets a member notice that at its start. ``docs/formats/engine-mark.md`` has the format. The engine's
name in the mark is only compared and shown. No module is ever imported by that name, because a file
must not choose what code runs.
"""

from __future__ import annotations

import re
import zlib
from contextlib import closing
from pathlib import Path
from typing import Final

from dynamokv.errors import CorruptionError
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.atomic_files import write_file

ENGINE_MARK: Final = "ENGINE"
VERSION: Final = 1

_LINE: Final = re.compile(
    rb"(?P<text>dynamokv engine (?P<version>\d{1,9}) (?P<name>.+)) (?P<checksum>[0-9a-f]{8})\n"
)


def read_mark(directory: Path) -> str | None:
    """The name in a directory's mark. None if there is no mark, or if it is damaged or unreadable.
    A bad mark is no error, because the store beside it may still be sound.

    Raises:
        CorruptionError: the mark is of a newer format version.
    """
    path = directory / ENGINE_MARK
    try:
        match = _LINE.fullmatch(path.read_bytes())
    except OSError:
        return None
    if match is None or zlib.crc32(match["text"]) != int(match["checksum"], 16):
        return None
    version = int(match["version"])
    if version > VERSION:
        raise CorruptionError(
            f"{path} has format version {version}, and this release reads {VERSION}: start "
            "the newer release of dynamokv"
        )
    return match["name"].decode(errors="replace")


def write_mark(directory: Path, name: str) -> None:
    """Write a directory's mark, atomically and durably. Raises ``OSError``."""
    line = f"dynamokv engine {VERSION} {name}".encode()
    with closing(RealFiles()) as files:
        files.make_dir(directory)
        write_file(files, directory / ENGINE_MARK, [b"%s %08x\n" % (line, zlib.crc32(line))])
