"""The keys that a restore or an import has to remember, such as those that it has written. They are
kept in a temporary database, which spills to the disk: a file may have more keys than fit into
memory."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import zip_longest

from dynamokv.errors import BackupError


class WrittenNames:
    """A set of storage names, each with an optional record. Its methods raise ``BackupError`` if
    the disk is full."""

    def __init__(self) -> None:
        import sqlite3  # some builds of Python lack it, and a plain restore does not need it

        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._database.execute(
            "CREATE TABLE names (name BLOB PRIMARY KEY, record BLOB) WITHOUT ROWID"
        )

    def update(self, names: Iterable[bytes], records: Iterable[bytes] = ()) -> None:
        """Add these names, or replace their records."""
        rows = zip_longest(names, records)
        with self._explained():
            self._database.executemany("INSERT OR REPLACE INTO names VALUES (?, ?)", rows)

    def discard(self, names: Iterable[bytes]) -> None:
        """Remove those of these names that were added."""
        with self._explained():
            self._database.executemany("DELETE FROM names WHERE name = ?", zip(names))

    def intersection(self, names: Iterable[bytes]) -> set[bytes]:
        """Those of these names that were added."""
        query = "SELECT 1 FROM names WHERE name = ?"
        execute = self._database.execute
        with self._explained():
            return {name for name in names if execute(query, (name,)).fetchone()}

    def first(self) -> bytes | None:
        """The lowest name, if there is any."""
        return self._one("SELECT min(name) FROM names")

    def record_of(self, name: bytes) -> bytes | None:
        """The record that was added with a name, if any."""
        return self._one("SELECT record FROM names WHERE name = ?", name)

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """All names in their order, with their records."""
        with self._explained():
            yield from self._database.execute("SELECT name, record FROM names")

    def _one(self, query: str, *values: bytes) -> bytes | None:
        with self._explained():
            row = self._database.execute(query, values).fetchone()
        return row[0] if row else None

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except self._database.OperationalError as error:
            raise BackupError(
                f"cannot keep the list of written keys in a temporary file ({error}): set TMPDIR "
                "to a directory with free space, and try again"
            ) from error
