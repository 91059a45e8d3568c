"""Sessions as atomic keys, changed by compare-and-set. Format: ``docs/formats/flask-session.md``.

The browser's cookie holds the id, which is the key. Several requests of one browser may overlap, so
each saves only its own ``Edit``. A login or a logout *ends* the id, and may give it a *successor*:
a new id that replaces it.

- An id is live until it ends, and never becomes live again. Each write either creates a new random
  id, or is conditional on the version at which the session was read as live. So no slow or repeated
  write can bring a session back.
- An ended id leaves a tombstone, which tells slow requests how it ended and what replaced it. The
  id of the successor is never sent in the response to such a request, because the request may come
  from an attacker who knows the old id.
- A successor is stored before its predecessor ends. A failure in between logs no user out.
- The older format 1 stores a session in an ordinary (not atomic) key. That key is kept, because a
  process that runs dynamokv 0.9.0 would otherwise conclude that the id has ended. The atomic key of
  the same name holds the session's later changes, and its tombstone. If the atomic key has a live
  record without the field ``format_1``, the session has been converted, and the ordinary key no
  longer counts.

A save is a three-way merge: the changes of one request are applied to what is stored now.

- The merge treats each entry of the session as a whole. Two values of one entry are never mixed,
  because half of one user's record and half of another's is worse than either. Flashed messages are
  the one exception.
- A removal wins over a concurrent change. Otherwise a request that refreshes a token would undo the
  logout that removed it.
"""

from __future__ import annotations

import json
import math
import re
import secrets
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.api.plumbing.tracing import traced
from dynamokv.util.logs import get_logger

type Entries = dict[str, Any]
"""The entries of a session by name, each in its stored form: usually a string in Flask's tagged
JSON. A value that comes from format 1, or that Flask cannot encode, is stored as a list with the
value as its only item."""

FLASHES: Final = "_flashes"
"""The entry in which Flask queues flashed messages."""


@dataclass(frozen=True, slots=True)
class Edit:
    """What one request did to its session.

    Attributes:
        before: the entries that the request read.
        after: the entries as they were at the end of the request.
        renewed: the request wants a new session id.
        cleared: the request called ``clear()``, which also removes entries that it has not read.
        remembered: the request logged a user in by a "remember me" cookie, without any act of that
            user.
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
            read = self.before.get(name)  # what this request read
            left = self.after.get(name)  # what it left
            held = current.get(name)  # what the ring holds now
            if held == read:
                merged[name] = left
            elif name == FLASHES and not any(isinstance(one, list) for one in (read, left, held)):
                merged[name] = _merge_flashes(read, left, held)
            elif overwrite and held is not None:
                merged[name] = left
        return {name: value for name, value in merged.items() if value is not None}

    def survivors(self, current: Entries) -> Entries:
        """The entries that the request may take into a session of its own, after another request
        has ended the session that this request read. ``current`` is the content of the successor.

        Nothing is copied from the successor, since this request may be an attacker's who knows the
        old id. An entry that was removed in the successor is not brought back either.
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
    """Merge three JSON lists of flashed messages: what the request read, what it left, and what the
    ring holds now. The result is the ring's list, minus the messages that the request has shown,
    plus those that it has added."""
    read, left, held = (json.loads(text or "[]") for text in texts)
    for message in read:
        if message in left:
            left.remove(message)
        elif message in held:
            held.remove(message)
    return json.dumps(held + left, separators=(",", ":")) if held or left else None


_log = get_logger(__name__)

FORMAT: Final = 2

ID_BYTES: Final = 32
ID_PREFIX: Final = "v2."
"""Ids of format 1 lack this prefix. An id with it needs no read of the ordinary bucket."""

WELL_FORMED_ID: Final = re.compile(r"(v2\.)?[A-Za-z0-9_-]{1,128}")

ATTEMPTS_MAX: Final = 200
"""The most compare-and-set attempts of one save. An attempt fails only if another request of the
same browser has succeeded, and browsers send about a hundred requests at once at most."""

HANDOVER_SECONDS: Final = 5.0
"""For this long after an id has ended, requests that carry it are assumed to have left the browser
before the new cookie arrived. If the id was replaced, such requests get no cookie unless they log
in, so a longer time would keep a browser that never got the new cookie from starting a session."""

REFRESH_SECONDS_MIN: Final = 1.0
"""An unchanged session's lifetime is restarted at most this often (or every hundredth of a short
lifetime). So the many requests of one page cost one write. Little is lost, since a cookie's expiry
is also exact only to the second."""

PROMPT_SECONDS: Final = 0.02
"""A save must not send the cookie of an id that another request has ended meanwhile. So after a
slow write, the record is read again. A write that is confirmed within this time needs no such read,
because the answer to the read could be just as outdated when it arrives."""


class Ending(StrEnum):
    """How an id ended."""

    RENEWED = "renewed"
    """The session continues under a new id."""
    CLEARED = "cleared"
    """A logout or ``clear()``: the content is gone on purpose."""
    EMPTIED = "emptied"
    """The last entry was removed, or the session expired."""


@dataclass(frozen=True, slots=True)
class Record:
    """What is stored under an id.

    Attributes:
        version: the version of the atomic key; 0 if that key does not exist.
        age_seconds: the time since the session was saved or ended; infinite if that is unknown.
            It is derived from the time to live, so a writer with a longer one can make it negative.
        ending: how the id ended; None while the session is live.
        successor: the id that replaced this one, if any.
        format_1: the entries in the ordinary bucket, for an id of format 1.
    """

    id: str
    version: int = 0
    age_seconds: float = math.inf
    entries: Entries = field(default_factory=dict)
    ending: Ending | None = None
    successor: str = ""
    format_1: Entries | None = None

    @property
    def just_ended(self) -> bool:
        """Whether the answer that ended this id may still be on its way to the browser."""
        return self.ending is not None and abs(self.age_seconds) < HANDOVER_SECONDS


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(reads="read", others="create save", store="_records")
class SessionStore:
    """The sessions in one bucket, each of which expires ``ttl`` seconds after its last save."""

    def __init__(self, kv: BlockingStore, bucket: str, ttl: float) -> None:
        self._records = kv.atomic(bucket)
        self._format_1 = kv.bucket(bucket, consistency="quorum")
        self._ttl = ttl
        self._now = Internals(kv).clock.monotonic  # virtual time in a simulated ring

    def read(self, id: str) -> Record:
        """The record of an id. An unknown id counts as ended."""
        if not WELL_FORMED_ID.fullmatch(id):
            return Record(id, ending=Ending.EMPTIED)
        # Read the ordinary key first. The tombstone is written before that key is deleted, so a
        # reader that finds the key gone also finds the tombstone.
        ordinary_value = None if id.startswith(ID_PREFIX) else self._format_1.get(id)
        atomic_entry = self._records.read(id, {"format": FORMAT})  # the default for a missing key
        stored = atomic_entry.value
        if not isinstance(stored, dict) or stored.get("format") != FORMAT:
            raise errors.SerializationError(
                "the stored value is not a Flask session that this release can read: upgrade "
                "dynamokv, or give Sessions a bucket that nothing else writes to"
            )
        version = atomic_entry.version
        seconds_left = atomic_entry.ttl or 0.0
        if "ended" in stored:
            age = self._tombstone_ttl(id) - seconds_left
            return Record(
                id, version, age, ending=Ending(stored["ended"]), successor=stored["successor"]
            )
        if atomic_entry.exists and "format_1" not in stored:
            return Record(id, version, self._ttl - seconds_left, stored["entries"])
        if isinstance(ordinary_value, dict):
            ordinary_entries = {str(name): [value] for name, value in ordinary_value.items()}
            # An id of format 1. The atomic key, if any, has the entries of the last save, and a
            # copy of the ordinary key as it was then. Apply what has changed in that key since.
            since_saved = Edit(stored.get("format_1", {}), ordinary_entries)
            entries = since_saved.applied_to(stored.get("entries", {}))
            return Record(id, version, entries=entries, format_1=ordinary_entries)
        # There is no session and no tombstone. Format 1 leaves no tombstone at a logout, so such an
        # id counts as ``CLEARED``, after which a slow request saves nothing.
        return Record(id, ending=Ending.EMPTIED if id.startswith(ID_PREFIX) else Ending.CLEARED)

    def create(self, entries: Entries) -> str:
        """Store a new session and return its id, or ``""`` if there are no entries."""
        if not entries:
            return ""
        id = ID_PREFIX + secrets.token_urlsafe(ID_BYTES)
        self._compare_and_set(Record(id), {"entries": entries}, self._ttl)
        return id

    def save(self, opened: Record, edit: Edit) -> str | None:
        """Apply what a request did to the session that it read as ``opened``.

        Returns:
            The id that the browser should have now; ``""`` if it should have none; None if its
            cookie must be left alone, because another request has replaced or deleted it.

        Raises:
            Overloaded: other requests changed the session before each attempt.
        """
        id = opened.id
        # A write needs no second read, because compare-and-set fails if the record is outdated.
        writes = edit.after != edit.before or edit.renewed or not self._is_fresh(opened)
        needs_no_read = writes and opened.version and opened.format_1 is None
        for attempt in range(ATTEMPTS_MAX):
            record = opened if needs_no_read and attempt == 0 else self._follow_renewals(id)
            if edit.remembered and (record.ending or record.id != id):
                # Save nothing: a logout may have ended the id, and this request must not undo it.
                # If there was no logout, the "remember me" cookie logs the next request in.
                return None
            try:
                if record.ending:
                    return self._save_after_end(record, edit)
                if record.id != id:
                    return self._save_after_renewal(record, edit)
                return self._save_live(record, edit)
            except _Conflict:
                continue
        raise errors.Overloaded(
            "the session was not saved: concurrent requests changed it during each of "
            f"{ATTEMPTS_MAX} attempts; retry the request"
        )

    def _follow_renewals(self, id: str) -> Record:
        record = self.read(id)
        while record.ending is Ending.RENEWED:
            record = self.read(record.successor)
        return record

    def _save_live(self, record: Record, edit: Edit) -> str | None:
        if edit.cleared:
            return self._end(record, Ending.CLEARED, edit.after)
        entries = edit.applied_to(record.entries)
        if edit.renewed:
            return self._end(record, Ending.RENEWED if entries else Ending.CLEARED, entries)
        if not entries:
            return self._end(record, Ending.EMPTIED, {})
        # Another request may end the id during this write. The id must then not be sent to the
        # browser again.
        if not self._write(record, entries) and self.read(record.id).ending:
            return None
        return record.id

    def _save_after_renewal(self, record: Record, edit: Edit) -> str | None:
        """Another request has moved the session to ``record``."""
        if edit.cleared:
            return self._end(record, Ending.CLEARED, edit.survivors(record.entries))
        if not edit.renewed:
            self._write(record, edit.applied_to(record.entries, overwrite=False))
            return None
        # This request wants a new id too. Either it is a logout, whose removals must also apply to
        # the successor, or it is a second login. After a double click on a login, the browser has
        # dropped the first response, and needs a cookie from this request.
        removed = edit.removed
        rest = {name: value for name, value in record.entries.items() if name not in removed}
        self._write(record, rest)
        own = edit.survivors(rest)
        # The request gets a session of its own only if it has written something, or if that session
        # would equal the successor. Otherwise its cookie is left alone.
        return (self.create(own) or None) if edit.written or own == rest else None

    def _save_after_end(self, record: Record, edit: Edit) -> str | None:
        """Another request has ended the session, or it has expired."""
        if record.ending is Ending.EMPTIED:
            return self.create(edit.survivors({})) or None
        if edit.cleared and record.successor:  # a double click on a login that begins with clear()
            current = self._follow_renewals(record.successor).entries
            return self.create(edit.survivors(current)) or None
        return None

    def _write(self, record: Record, entries: Entries) -> bool:
        """Store the entries of a live session, and restart its lifetime. Returns False if the id
        may have ended by now, which only another read can tell."""
        if self._is_fresh(record) and entries == record.entries:
            return True
        if record.format_1 is None:
            return self._compare_and_set(record, {"entries": entries}, self._ttl)
        self._format_1.extend(record.id, self._ttl)
        if entries == record.entries:
            self._records.expire(record.id, self._ttl)
        else:
            self._compare_and_set(
                record, {"entries": entries, "format_1": record.format_1}, self._ttl
            )
        return False

    def _is_fresh(self, record: Record) -> bool:
        """Whether the session's lifetime was restarted so recently that no refresh is due."""
        return abs(record.age_seconds) < min(REFRESH_SECONDS_MIN, self._ttl / 100)

    def _end(self, record: Record, ending: Ending, entries: Entries) -> str:
        """End an id. Returns the id of a new session with ``entries``, or ``""`` if there are no
        entries."""
        successor = self.create(entries)
        try:
            tombstone = {"ended": ending.value, "successor": successor}
            self._compare_and_set(record, tombstone, self._tombstone_ttl(record.id))
        except _Conflict:
            if successor:
                self._records.delete(successor)
            raise
        if record.format_1 is not None:
            try:
                self._format_1.delete(record.id)
            except errors.DynamoKVError as error:
                if not successor:
                    raise
                # The id has ended, so the browser must get the new one in any case.
                _log.warning("could not delete an ended session of format 1: %s", error)
        return successor

    def _tombstone_ttl(self, id: str) -> float:
        """For an id of format 1, the tombstone must outlive the ordinary key, whose lifetime a slow
        request may have extended."""
        return self._ttl if id.startswith(ID_PREFIX) else 2 * self._ttl

    def _compare_and_set(self, record: Record, fields: dict[str, Any], ttl: float) -> bool:
        """Replace ``record``, or raise ``_Conflict`` if it is outdated. A write with an unknown
        outcome is retried once, idempotently. That write may have ended the id, and if this call
        raised, the browser would get no new cookie and lose its session.

        Returns:
            Whether the first attempt was confirmed promptly.
        """
        arguments = (record.id, {"format": FORMAT, **fields}, record.version)
        options: Any = {"ttl": ttl, "request": RetryToken(secrets.token_bytes(16))}
        started = self._now()
        try:
            written = self._records.compare_and_set(*arguments, **options)
            is_prompt = self._now() - started < PROMPT_SECONDS
        except errors.Indeterminate as unknown:
            is_prompt = False
            try:
                written = self._records.compare_and_set(*arguments, **options)
            except errors.DynamoKVError as error:
                raise unknown from error
        if not written:
            raise _Conflict
        return is_prompt


class _Conflict(Exception):
    """Another request wrote the record after it was read."""
