"""A full-text index of the invoices in SQLite, which a change feed keeps up to date.

python search.py follow dynamokv://127.0.0.1:7401
python search.py find "ada AND tea NOT paid"
"""

import argparse
import logging
import sqlite3
from collections.abc import Iterable
from contextlib import closing, suppress
from typing import Any

import dynamokv
from dynamokv import AtomicBucket, Change

FEED = "search"
LEASE_SECONDS = 5
"""After a crash, the next follower waits this long for the feed's queues."""

SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS feed (id INTEGER);
    CREATE TABLE IF NOT EXISTS invoices (id INTEGER PRIMARY KEY, key TEXT UNIQUE, version INTEGER);
    CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5(customer, product, status);
"""
RAISE_VERSION = """
    INSERT INTO invoices (key, version) VALUES (?, ?) ON CONFLICT (key) DO UPDATE
    SET version = excluded.version WHERE excluded.version > version RETURNING id
"""
FIND = """
    SELECT key, customer, product, status FROM words JOIN invoices ON invoices.id = words.rowid
    WHERE words MATCH ? ORDER BY key
"""

log = logging.getLogger("orders.search")


class SearchIndex:
    """The SQLite file. A deleted invoice loses its words, but keeps its version, so that a
    repeated change cannot bring it back. Invoices have no ``ttl``, so nothing here expires."""

    def __init__(self, path: str) -> None:
        self.db = sqlite3.connect(path, timeout=60)
        self.db.executescript(SCHEMA)

    @property
    def feed_id(self) -> int | None:
        """The feed from which the index was built. None in a new file."""
        return next((it for (it,) in self.db.execute("SELECT id FROM feed")), None)

    def reset(self, feed_id: int) -> None:
        """Empty the index, which this feed will fill."""
        with self.db:
            self.db.execute("DELETE FROM words")
            self.db.execute("DELETE FROM invoices")
            self.db.execute("DELETE FROM feed")
            self.db.execute("INSERT INTO feed VALUES (?)", [feed_id])

    def apply(self, batch: Iterable[Change[Any]]) -> None:
        """Commit those changes that are newer than what the index has."""
        with self.db:
            for change in batch:
                row = self.db.execute(RAISE_VERSION, [change.key, change.version]).fetchone()
                if row is None:
                    continue
                self.db.execute("DELETE FROM words WHERE rowid = ?", row)
                if (invoice := change.new) is not None:
                    order = invoice["order"]
                    self.db.execute(
                        "INSERT INTO words (rowid, customer, product, status) VALUES (?, ?, ?, ?)",
                        [*row, order["customer"], order["product"], invoice["status"]],
                    )

    def find(self, query: str) -> list[tuple[str, str, str, str]]:
        """The key, customer, product and status of the invoices that match, oldest first."""
        return self.db.execute(FIND, [query]).fetchall()

    def close(self) -> None:
        self.db.close()


def start_afresh(invoices: AtomicBucket[Any], index: SearchIndex) -> None:
    """An old feed lacks what was acknowledged, so an empty index needs a new one. After a crash in
    here, the index still has its old id or none, and starts afresh again."""
    invoices.drop_feed(FEED)
    index.reset(invoices.create_feed(FEED, existing=True).id)


def follow(invoices: AtomicBucket[Any], index: SearchIndex) -> None:
    """Keep the index up to date until the store is closed."""
    if index.feed_id is None:
        start_afresh(invoices, index)
    while True:
        try:
            with invoices.changes(FEED, feed_id=index.feed_id, lease=LEASE_SECONDS) as follower:
                for batch in follower:  # Asking for the next batch acknowledges this one.
                    index.apply(batch)
                return
        except dynamokv.FeedGap as gap:
            log.warning("the search index is built again: %s", gap)
            start_afresh(invoices, index)


def main() -> None:
    parser = argparse.ArgumentParser(description="Search the invoices.")
    parser.add_argument("--file", default="search.db", help="the SQLite file")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("follow", help="keep the index up to date").add_argument("url")
    commands.add_parser("find", help="print the invoices that match").add_argument("query")
    arguments = parser.parse_args()
    with closing(SearchIndex(arguments.file)) as index:
        if arguments.command == "follow":
            with suppress(KeyboardInterrupt), dynamokv.from_url(arguments.url) as kv:
                follow(kv.atomic("invoices"), index)
            return
        try:
            matches = index.find(arguments.query)
        except sqlite3.OperationalError as error:
            parser.error(f'{error}. Put a word with punctuation in quotes, as in "customer-7"')
        for match in matches:
            print(*match, sep="\t")


if __name__ == "__main__":
    main()
