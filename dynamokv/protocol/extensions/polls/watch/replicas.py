"""The owner's side of watches: it reports its own copy of a key, and then each change of it.

A *watch* tells an application of each change of a key. The member that serves it long-polls every
owner, and compares their copies. This file answers those polls. A *session* is one member's series
of polls, in which a number, the *handle*, stands for each key.

A write of a watched row marks its handles as changed, and ``contents`` then answers the poll. A row
is *cold* if reading it would wait for the disk: it is fetched in the background, and reported
later.

Rules:
    - Subscribing and reading are one step, so no write falls between them.
    - Only durable records are reported. Every applied batch counts, so writes that arrive by
      repair, by hints or with a moving partition are reported too.
    - A session ends when any partition has new owners, just as other requests that were sent under
      an older topology are refused.
    - A copy is not reported while it cannot be read, or may not count in a quorum (after damage,
      for example). The answers list its handle as ``behind`` meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.extensions.polls.sessions import Contents, PollSession, PollSessions, is_full
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.wire.messages import Failed, FailedCode

COLD_KEYS: Final = 256
"""A session with cold rows is answered again once the first 256 of them have been fetched."""

MOVED: Final = "partitions have new owners since the session began"


class WatchedReplicas(PollSessions[bytes]):
    """The sessions of ``PollKind.REPLICAS``. Their ``subjects`` have the row key of each handle.

    The base class keeps the sessions, and calls ``subscribe``, ``unsubscribe``, ``objection`` and
    ``contents`` for their polls. Its ``mark`` adds a handle to the session's ``changed``, so that
    the next ``flush`` answers the poll. ``due`` is the time at which ``flush`` next has timed work.
    """

    def __init__(self, state: NodeState) -> None:
        super().__init__(state.clock)
        self.state = state
        # By row key, its subscriptions as (session, handle). The store reports writes of these
        # rows.
        self._watchers = state.store.watched
        # By session, the handles whose rows could not be read for its last answer. ``_cold`` has
        # those among them whose rows were cold.
        self._unread: dict[PollSession[bytes], list[int]] = {}
        self._cold: dict[PollSession[bytes], list[int]] = {}

    def flush(self, now: float) -> list[Effect]:
        """Also answer the sessions whose cold rows have arrived."""
        has = self.state.reader.working_set.has
        cold = [*self._cold.items()] if now >= self.due else []
        for session, handles in cold:
            wanted = [it for it in handles if it in session.subjects]
            if has([session.subjects[it] for it in wanted[:COLD_KEYS]]):
                del self._cold[session]
                for handle in wanted:
                    self.mark(session, handle)
        effects = super().flush(now)
        if self._cold:
            self.due = min(self.due, now + limits.BACKGROUND_PAUSE_SECONDS)
        return effects

    def on_changed(self, keys: Iterable[bytes]) -> None:
        """A batch with these rows has been applied."""
        for key in keys:
            for session, handle in self._watchers.get(key, ()):
                self.mark(session, handle)

    def subscribe(self, session: PollSession[bytes], handle: int, name: bytes) -> bytes:
        key, _ = self.state.ring.locate(name)
        self._watchers.setdefault(key, {})[session, handle] = None
        self.mark(session, handle)
        return key

    def unsubscribe(self, session: PollSession[bytes], handle: int, subject: bytes) -> None:
        watchers = self._watchers[subject]
        del watchers[session, handle]
        if not watchers:
            del self._watchers[subject]
        if not session.subjects:
            self._unread.pop(session, None)

    def objection(self, session: PollSession[bytes]) -> Failed | None:
        """Why a session has to end; None if it can continue."""
        if session.version == self.state.ring.version:
            return None
        return Failed.because(0, FailedCode.REGROUP, MOVED)

    def contents(self, session: PollSession[bytes], now: float) -> Contents:
        """The changed records of a session, as many as fill a frame, and the handles left out."""
        again = [it for it in self._unread.pop(session, ()) if it in session.subjects]
        handles = []
        found = []
        unread = []
        size = 0
        attempt = self.state.reader.working_set.attempt
        cold: list[int] = []
        for handle in dict.fromkeys([*again, *session.changed]):
            if is_full(size):
                session.changed[handle] = None
                continue
            session.changed.pop(handle, None)
            try:
                # A session with many keys must not fetch them all at once, so after the first cold
                # row, only cached rows are read. ``attempt`` lets the read raise ``WouldBlock``,
                # and not wait for the disk.
                record = attempt(self._read, session.subjects[handle], bool(cold))
            except WouldBlock:
                record = None
                cold.append(handle)
            if record is None:
                unread.append(handle)
            else:
                handles.append(handle)
                found.append(record)
                size += len(record)
        if cold:
            self._cold[session] = cold
        if unread:
            self._unread[session] = unread
        # The answer confirms that the subscriber has all changes up to ``now``, except for the
        # handles ``behind``. An owner sends no ``seals``, the checksums that let an application use
        # a record's vector clock in a put.
        return Contents(now, handles, found, seals=[], behind=[*unread, *session.changed])

    def _read(self, key: bytes, only_cached: bool) -> bytes | None:
        """The durable record of a key; None if it is unreadable, or may not count in a quorum. A
        cold row raises ``WouldBlock``, and is fetched unless ``only_cached`` is set."""
        state = self.state
        partition = partition_of(key)
        if state.health.why_not(eligibility.COUNT, (partition,)):
            return None
        read = state.reader.cached if only_cached else state.reader.visible
        try:
            return read(key) or records.ABSENT
        except StorageError:
            state.health.on_failed_read([partition])
            return None
