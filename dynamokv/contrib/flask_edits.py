"""The three-way merge of a session: what one request has changed, applied to what is stored now.

Rules:
    - The unit is the entry. Two values of one entry are never mixed, because half of one user's
      record and half of another's is worse than either. Flashed messages are the one exception.
    - A removal wins over a concurrent change. Otherwise a request that refreshes a token would undo
      the logout that removed it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

Entries: TypeAlias = dict[str, Any]
"""The entries of a session by name, each in its stored form (``docs/formats/flask-session.md``)."""

FLASHES: Final = "_flashes"
"""The entry in which Flask queues flashed messages."""


@dataclass(frozen=True, slots=True)
class Edit:
    """What one request did to its session.

    Attributes:
        before: the entries that it read.
        after: the entries that it left.
        renewed: it wants a new id.
        cleared: it called ``clear()``, which also removes entries that it has not read.
        remembered: it logged a user in by a "remember me" cookie, without any act of that user.
    """

    before: Entries
    after: Entries
    renewed: bool = False
    cleared: bool = False
    remembered: bool = False

    @property
    def written(self) -> Entries:
        """The entries that the request added or changed."""
        return {name: value for name, value in self.after.items() if self.before.get(name) != value}

    @property
    def removed(self) -> set[str]:
        """The names of the entries that the request removed."""
        return self.before.keys() - self.after.keys()

    def applied_to(self, current: Entries, *, overwrite: bool = True) -> Entries:
        """``current`` with the changes of the request.

        Args:
            overwrite: whether to change an entry that another request has changed meanwhile.
        """
        merged = dict(current)
        for name in (*self.written, *self.removed):
            read, left, held = self.before.get(name), self.after.get(name), current.get(name)
            if held == read:
                merged[name] = left
            elif name == FLASHES and not any(isinstance(one, list) for one in (read, left, held)):
                merged[name] = _merge_flashes(read, left, held)
            elif overwrite and held is not None:
                merged[name] = left
        return {name: value for name, value in merged.items() if value is not None}

    def survivors(self, current: Entries) -> Entries:
        """The entries that the request may take into a session of its own, after another request
        has ended the one that it read. ``current`` is the content of the successor.

        Nothing is copied from the successor, since this request may be an attacker's who knows the
        old id. And no entry that the successor has lost comes back.
        """
        written = self.written
        return {
            name: value
            for name, value in self.after.items()
            if name not in self.before
            or current.get(name) == value
            or (name in written and name in current)
        }


def _merge_flashes(*texts: str | None) -> str | None:
    """The stored messages, without those that the request has shown, and with its new ones."""
    read, left, held = (json.loads(text or "[]") for text in texts)
    for message in read:
        if message in left:
            left.remove(message)
        elif message in held:
            held.remove(message)
    return json.dumps(held + left, separators=(",", ":")) if held or left else None
