"""A storage engine of one's own, on SQLite: ``join(data_dir=..., engine=SQLiteEngine)``.

``dynamokv.StorageEngine`` is the contract. This engine meets it as follows:

- Any thread may read, even during a write. So reads use a second connection, under a lock.
- A synced batch is durable before it is visible, by ``synchronous = FULL``. Batches are also synced
  with ``sync=False``, which is correct but slow.
- A scan shows the data as it was at the call. So its query starts at once, on a new connection.
- A failed write leaves the disk in an unknown state. So later writes are refused, unless the disk
  was only full.
- ``DirectoryLock`` keeps a second process out, and ``RealFiles`` syncs new directories.
- No file stays open after ``close``, or when opening fails half-way.
- It raises only ``StorageError`` and its subclasses. A member logs any other exception, and counts
  it as a failed write.

It also has the optional ``drop`` and ``checkpoint``, and passes
``dynamokv.testing.EngineConformance``.
"""

import contextlib
import sqlite3
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import dynamokv
from dynamokv import CorruptionError, DirectoryLock, DiskFull, Row, StorageError
from dynamokv.storage.files import RealFiles

KINDS = {
    sqlite3.SQLITE_FULL: DiskFull,
    sqlite3.SQLITE_CORRUPT: CorruptionError,
    sqlite3.SQLITE_NOTADB: CorruptionError,
}
RANGE = "FROM rows WHERE key >= ? AND key < ?"


@contextlib.contextmanager
def our_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        raise KINDS.get(code, StorageError)(f"SQLite: {error}") from error


class SQLiteEngine:
    forgot = False  # every commit is synced, and what is damaged is an error when it is read
    congested = True  # every write waits for the disk, so none is made on the event loop

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.files = RealFiles()
        self.reading = threading.Lock()
        self.sound = True
        with contextlib.ExitStack() as opened, our_errors():
            self.files.make_dir(directory)
            opened.callback(DirectoryLock(directory).release)
            self.writer = opened.enter_context(contextlib.closing(self.connect()))
            self.writer.execute("PRAGMA journal_mode = WAL")
            self.writer.execute("PRAGMA synchronous = FULL")
            self.writer.execute(
                "CREATE TABLE IF NOT EXISTS rows"
                " (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID"
            )
            self.files.sync_dir(directory)
            # One of its own: the writer's would also see what is not committed yet.
            self.reader = opened.enter_context(contextlib.closing(self.connect()))
            self.opened = opened.pop_all()

    def connect(self, directory: Path | None = None) -> sqlite3.Connection:
        return sqlite3.connect((directory or self.directory) / "rows.db", check_same_thread=False)

    def get(self, key: bytes) -> bytes | None:
        with our_errors(), self.reading:
            row = self.reader.execute("SELECT value FROM rows WHERE key = ?", (key,)).fetchone()
        return row[0] if row else None

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        rows = self.rows_as_of_now(start, end)
        next(rows)
        return rows

    def rows_as_of_now(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        with our_errors(), contextlib.closing(self.connect()) as own:
            rows = own.execute(f"SELECT key, value {RANGE} ORDER BY key", (start, end))
            yield b"", b""  # for scan(): from here on, the connection sees what there is now
            yield from rows

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        rows = dict(batch)  # the last row of a key wins
        puts = [(key, value) for key, value in rows.items() if value is not None]
        deletions = [(key,) for key, value in rows.items() if value is None]
        with self.writing() as writer:
            writer.executemany("REPLACE INTO rows VALUES (?, ?)", puts)
            writer.executemany("DELETE FROM rows WHERE key = ?", deletions)

    def drop(self, start: bytes, end: bytes) -> None:
        with self.writing() as writer:
            writer.execute(f"DELETE {RANGE}", (start, end))

    @contextlib.contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        if not self.sound:
            raise StorageError(f"{self.directory}: an earlier write failed: reopen the store")
        self.sound = False
        try:
            with our_errors(), self.writer:  # commits, or rolls back
                yield self.writer
        except DiskFull:
            self.sound = True  # rolled back, and there may be space again
            raise
        self.sound = True

    def flush(self) -> None:
        pass  # nothing is ever unsynced

    def checkpoint(self, directory: Path) -> None:
        if directory.exists():
            raise StorageError(f"{directory} exists: a checkpoint needs a new directory")
        self.files.make_dir(directory)
        with our_errors(), contextlib.closing(self.connect(directory)) as copy:
            self.writer.backup(copy)
        self.files.sync_dir(directory)

    def stats(self) -> Mapping[str, int | float]:
        with our_errors(), self.reading:
            (rows,) = self.reader.execute("SELECT count(*) FROM rows").fetchone()
        sizes = [path.stat().st_size for path in self.directory.glob("rows.db*")]
        return {"rows": rows, "storage_bytes": sum(sizes)}

    def close(self) -> None:
        self.opened.close()


if __name__ == "__main__":
    with (
        TemporaryDirectory() as folder,
        dynamokv.join(data_dir=f"{folder}/sqlite", engine=SQLiteEngine) as on_sqlite,
        dynamokv.join(data_dir=f"{folder}/lsm", seeds=[on_sqlite.address]) as on_lsm,
    ):
        on_lsm.put("user:123", "Ada")
        print(on_sqlite.get("user:123", consistency="ONE"))  # Ada
