"""The keys that an import has written, so that it can tell a repeated key from one that the ring
had before. They are kept in a temporary database, which spills to the disk: a file may have more
keys than fit into memory."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from dynamokv.errors import BackupError


class WrittenNames:
    """A set of storage names. Its methods raise ``BackupError`` if the disk is full."""

    def __init__(self) -> None:
        import sqlite3  # some builds of Python lack it, and only imports need it

        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._database.execute("CREATE TABLE names (name BLOB PRIMARY KEY) WITHOUT ROWID")

    def update(self, names: Iterable[bytes]) -> None:
        """Add these names."""
        with self._explained():
            self._database.executemany("INSERT OR IGNORE INTO names VALUES (?)", zip(names))

    def intersection(self, names: Iterable[bytes]) -> set[bytes]:
        """Those of these names that were added."""
        query = "SELECT 1 FROM names WHERE name = ?"
        execute = self._database.execute
        with self._explained():
            return {name for name in names if execute(query, (name,)).fetchone()}

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except self._database.OperationalError as error:
            raise BackupError(
                f"cannot keep the list of imported keys in a temporary file ({error}): set TMPDIR "
                "to a directory with free space, and import the file again"
            ) from error
