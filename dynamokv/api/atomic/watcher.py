"""The watcher of an atomic key.

A watch reports the records that the owners hold. For an atomic key, such a record may be a proposal
that Paxos never chooses. So a report only triggers an atomic read of the key, and the caller gets
the result of that read.
"""

from __future__ import annotations

from typing import Any

from dynamokv.api.atomic import calls
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.watches.watcher import (
    RECHECK_SECONDS,
    StateMark,
    WatchedState,
    Watcher,
    not_an_entry,
)
from dynamokv.errors import Overloaded, QuorumError, UsageError
from dynamokv.records.registers import latest
from dynamokv.wire.messages.atomic import Action, AtomicDone


class AtomicWatcher(Watcher):
    """The watcher of an atomic key. The base class follows the key, and calls ``_state``.

    Attributes:
        _latest: the last report of the watch. Each report is a new object, even if it equals the
            one before, so ``is`` tells reports apart.
        _keys: the process's registry of watched keys. It is None while this watcher does not follow
            its key.
    """

    _last_read: tuple[object, WatchedState] | None = None
    """The last report that led to a read, and the state that this read found."""

    @staticmethod
    def mark_of(entry: Any, name: bytes) -> StateMark:
        """The mark by which the state in ``entry`` is compared with other states of the key. Raises
        ``UsageError`` if ``entry`` is not an ``AtomicEntry``."""
        if not isinstance(entry, calls.AtomicEntry):
            raise UsageError(not_an_entry(entry, calls.AtomicEntry))
        return StateMark(values=int(entry.exists), version=entry.version)

    def _state(self, record: bytes, seal: bytes) -> Call[WatchedState]:
        """The present state, after this record was reported. One read serves all callers, until the
        next report or the expiry of the value. ``seal`` is unused: only ordinary keys need it."""
        scope = self._scope
        report = self._latest
        if self._last_read is not None:
            last_report, state = self._last_read
            has_expired = 0 < state.expires_ms <= scope.clock.wall_ms()
            if last_report is report and not has_expired:
                return state
        until = self._now() + scope.budget_ms / 1000
        while True:
            try:
                done = yield from calls.ask(scope, self._key, None, Action.READ)
                if not _shows(done, record):
                    # The read may have been answered from local memory, with the state before the
                    # reported write. No further report would correct that, so read once more:
                    # ``again=True`` asks the owners.
                    done = yield from calls.ask(scope, self._key, None, Action.READ, again=True)
                break
            except QuorumError, Overloaded:
                if self._now() >= until or self._keys is None:  # None: the watch has ended
                    raise
            yield RECHECK_SECONDS
        # For a read, ``applied`` says that the key exists. ``values`` is its number of values.
        mark = StateMark(values=1, version=done.version) if done.applied else StateMark(values=0)
        expires_ms = done.expires_ms if done.applied else 0
        state = WatchedState(mark, lambda default: calls.entry_of(scope, done, default), expires_ms)
        self._last_read = report, state
        return state


def _shows(done: AtomicDone, record: bytes) -> bool:
    """Whether a read has found the state of this record."""
    register = latest(record)
    if register is None or not register.content:
        return not done.applied
    return (done.version, done.expires_ms) == (register.version, register.expires_ms)
