"""``Change``: one committed write, as a follower gets it."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from dynamokv.api.atomic import calls
from dynamokv.api.indexes.index_queries import keys_of
from dynamokv.api.plumbing.calls import Key, Scope


class Change[V = Any]:
    """One committed change of a key, from a feed.

    Attributes:
        key: the key, or the sort key of an ordered item.
        partition_key: what to pass to ``ordered`` for it; None for a plain key.
        version: rises with each change of the key, even across a delete. A change may be delivered
            twice, so ignore a change whose version is not above the last version that you have
            applied for its key.
        inserted: the key had no value before. It is also True for a copy (see ``is_copy``).
        deleted: the key has no value afterwards.
        expires: about when the new value expires, in seconds since 1970; None for never. The expiry
            itself does not appear in the feed as a change.
        is_copy: this is no write, but a copy that ``create_feed(existing=True)`` has added.
    """

    key: Key
    partition_key: Key | None

    def __init__(self, scope: Scope, fields: list[Any], held_version: int, is_copy: bool) -> None:
        # ``fields`` is the change as the feed stores it. The two values are still encoded, and are
        # empty for "no value". ``later_writes`` counts the key's later writes in the same commit.
        key, self._stored_old, self._stored_new, expires_ms, later_writes = fields
        self._scope = scope
        self._item: bytes = scope.prefix + key
        # One commit may contain several writes of a key. The last of them has ``held_version``, the
        # version that the commit got when it locked the key. The earlier writes get the numbers
        # just below that.
        self._held_version = held_version
        self._order: tuple[int, int] = held_version, -later_writes
        self.version: int = held_version - later_writes
        self.partition_key, self.key = keys_of(self._item)
        self.inserted = not self._stored_old
        self.deleted = not self._stored_new
        self.expires: float | None = expires_ms / 1000 or None
        self.is_copy = is_copy

    @cached_property
    def old(self) -> V | None:
        """The value before the change; None if there was none. It is decoded at its first use, so
        a ``SerializationError`` or an ``InvalidValue`` concerns only this value."""
        return None if self.inserted else calls.decode(self._scope, self._stored_old)

    @cached_property
    def new(self) -> V | None:
        """The value after the change; None after a delete. It is decoded like ``old``."""
        return None if self.deleted else calls.decode(self._scope, self._stored_new)

    def __repr__(self) -> str:
        kind = "deleted" if self.deleted else "inserted" if self.inserted else "updated"
        place = "" if self.partition_key is None else f" in {self.partition_key!r}"
        return f"<Change {self.key!r}{place} {'copied' if self.is_copy else kind}, {self.version}>"
