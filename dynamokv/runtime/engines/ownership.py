"""Checks that a data directory is opened only by the engine that wrote it. Any other engine would
find no rows in it, and its member would serve as a new, empty one.

Rules:
    - A directory with a *mark*, a file that names its engine, refuses an engine of another name.
    - Every member's store has a row with the member's identity. An engine that finds no such row in
      its own files is refused if other files in the directory hold one. This protects directories
      that have no mark, and tells apart two engines of one name. It also makes it safe to delete
      the mark after a class was renamed.
    - Unknown files alone are no reason to refuse: applications keep their own in the directory.
    - Both checks come before the engine opens, if they can. If they cannot, a refused engine may
      leave the files of an empty store, but never its mark.
"""

from __future__ import annotations

import os
import re
import stat
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.config.engines import LSM, ROCKSDB, short_name
from dynamokv.errors import CorruptionError, StorageError
from dynamokv.limits import MiB
from dynamokv.ports import StorageEngine
from dynamokv.records.keys import IDENTITY_ROW
from dynamokv.runtime.read_table.files import STAMP
from dynamokv.storage.engine_mark import ENGINE_MARK, read_mark, write_mark
from dynamokv.storage.files import LOCK_NAME, owner_of
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.storage")

SEARCH_BYTES_MAX: Final = 256 * MiB
SEARCH_FILES_MAX: Final = 10_000
"""Bounds on the search for a member in unknown files, which keep it to about a second."""

_MEMBER_FILES: Final = re.compile(
    rf"{LOCK_NAME}|{ENGINE_MARK}(\.tmp)?|lost\+found|removed(\..*)?|.*\.(lock|sock|stamp)"
)
_STORE_FILES: Final = {
    LSM: re.compile(r"(wal|table|manifest)-\d{8,}(\..*)?"),
    ROCKSDB: re.compile(r"(MANIFEST|OPTIONS)-\d{6,}|\d{6,}\.(sst|log|blob)"),
}
"""By built-in engine, the names of its numbered files."""

_IDENTITY_SPELLINGS: Final = (
    IDENTITY_ROW[2:],
    rb"\x00identity",
    rb"\u0000identity",
    b"%00identity",
    IDENTITY_ROW.hex().encode(),
    IDENTITY_ROW.hex().upper().encode(),
    b64encode(IDENTITY_ROW)[3:-2],
)
"""The key that every member's store has, as engines may write it: raw, escaped, in hex or in
base64. The slices leave out its two leading bytes, and the end of the base64, which depends on the
bytes that follow."""


def is_of_member(name: str) -> bool:
    """Whether this file of a data directory belongs to the member, and to no engine's store."""
    return _MEMBER_FILES.fullmatch(name) is not None


def check_mark(directory: Path, engine_name: str | None) -> None:
    """Raise ``StorageError`` if the directory's mark names another engine. ``engine_name`` is None
    while it is unknown."""
    marked = read_mark(directory)
    if marked is None or engine_name is None or short_name(marked) == short_name(engine_name):
        return
    raise StorageError(
        f"data directory {directory} belongs to the storage engine {marked!r}, but this process "
        f"has {engine_name!r}: set engine to the former, or use another directory. If the "
        f"engine's class was only renamed, stop the member, and delete {directory / ENGINE_MARK}"
    )


class EngineClaim:
    """One engine's claim to a directory. Create it before the engine opens, and ``confirm`` it
    afterwards. Both raise ``StorageError`` if the directory belongs to another engine.

    Args:
        engine_name: None if it is only known when the engine is open.
    """

    def __init__(self, directory: Path, engine_name: str | None) -> None:
        self._directory = directory
        self._is_marked = read_mark(directory) is not None
        self._files = [name for name in names_in(directory) if not is_of_member(name)]
        self._is_searched = False  # whether the files were searched for another engine's store
        # A built-in engine that has no files here will find no member, so check before it opens.
        if engine_name in _STORE_FILES and not any(
            map(_STORE_FILES[engine_name].fullmatch, self._files)
        ):
            self._refuse_other_store(engine_name)

    def confirm(self, engine: StorageEngine, engine_name: str) -> None:
        """Check the open engine, and leave its mark."""
        directory = self._directory
        check_mark(directory, engine_name)
        if not self._is_searched and not _finds_member(engine):
            self._refuse_other_store(engine_name)
        try:
            if not self._is_marked:
                write_mark(directory, engine_name)
        except OSError as error:  # a member on a full disk has to start, so that it can delete
            log.warning("%s is written at the next start: %s", directory / ENGINE_MARK, error)

    def _refuse_other_store(self, engine_name: str) -> None:
        self._is_searched = True
        own = _STORE_FILES.get(engine_name)
        others = [name for name in self._files if not (own and own.fullmatch(name))]
        if sign := self._sign_of_store(others):
            raise StorageError(
                f"the storage engine {engine_name!r} finds no member in the data directory "
                f"{self._directory}, which seems to hold the store of another engine ({sign}): set "
                "engine to the one that wrote it, or use another directory"
            )

    def _sign_of_store(self, names: list[str]) -> str:
        """What shows that these files hold a store; empty if nothing does."""
        directory = self._directory
        if not self._is_marked:
            for engine_name, pattern in _STORE_FILES.items():
                if any(map(pattern.fullmatch, names)):
                    return f"it has files of {engine_name!r}"
        # To close a file would release the POSIX locks that this process has on it, such as those
        # of the application's SQLite database.
        in_use = _open_files()
        size_bytes = 0
        for count, (path, file_stat) in enumerate(_regular_files(directory, names)):
            if (file_stat.st_dev, file_stat.st_ino) in in_use:
                continue
            size_bytes += file_stat.st_size
            if size_bytes > SEARCH_BYTES_MAX or count >= SEARCH_FILES_MAX:
                break
            if _has_identity(path):
                return f"{path.relative_to(directory)} has a member's rows"
        # A member that runs leaves the file ``STAMP``. If that file is there, the unknown files are
        # probably the member's store. That does not hold if the member has set its store aside,
        # into a folder ``removed*``. ``owner_of`` is None for a file that cannot be seen.
        is_unexplained = size_bytes and not self._is_marked and not any(directory.glob("removed*"))
        if is_unexplained and owner_of(directory / STAMP) is not None:
            return f"{STAMP} shows that a member has run there"
        return ""


def _finds_member(engine: StorageEngine) -> bool:
    """Whether the engine has a member's store. An engine that reports damage, or lost writes
    (``forgot``), has found its own files."""
    try:
        return engine.get(IDENTITY_ROW) is not None or engine.forgot
    except CorruptionError:
        return True


def names_in(directory: Path) -> list[str]:
    """The names in a directory, sorted; none if it cannot be read."""
    try:
        return sorted(path.name for path in directory.iterdir())
    except OSError:
        return []  # the attempt to open the store says what is wrong


def _regular_files(directory: Path, names: list[str]) -> Iterator[tuple[Path, os.stat_result]]:
    """The regular files among these names, and one level below them. A folder with a mark is the
    data directory of another member."""
    for name in names:
        inner = names_in(directory / name)
        paths = [directory / name / child for child in inner] if inner else [directory / name]
        for path in paths:
            with suppress(OSError):
                if ENGINE_MARK not in inner and stat.S_ISREG((file_stat := path.stat()).st_mode):
                    yield path, file_stat


def _open_files() -> set[tuple[int, int]]:
    """The device and inode of each file that this process has open."""
    opened = set()
    for descriptor in names_in(Path("/dev/fd")):
        with suppress(OSError):
            file_stat = os.fstat(int(descriptor))
            opened.add((file_stat.st_dev, file_stat.st_ino))
    return opened


def _has_identity(path: Path) -> bool:
    """Whether the file's name or content has the key of a member's identity row."""
    with suppress(OSError), path.open("rb") as file:
        text = os.fsencode(path.name)
        while not any(spelling in text for spelling in _IDENTITY_SPELLINGS):
            if not (piece := file.read(MiB)):
                return False
            overlap = text[-2 * len(IDENTITY_ROW) :]  # the key, in hex, may span two pieces
            text = overlap + piece
        return True
    return False
