"""The watcher of an atomic key. Its copies may be undecided, so a change of them only starts an
atomic read."""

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
    """The watcher of an atomic key."""

    _read: tuple[object, WatchedState] | None = None
    """The last state, and the report after which it was read."""

    @staticmethod
    def mark_of(entry: Any, name: bytes) -> StateMark:
        """``Watcher.mark_of``."""
        if not isinstance(entry, calls.AtomicEntry):
            raise UsageError(not_an_entry(entry, calls.AtomicEntry))
        return StateMark(int(entry.exists), entry.version)

    def _state(self, record: bytes, seal: bytes) -> Call[WatchedState]:
        scope = self._scope
        report = self._latest
        if self._read is not None and self._read[0] is report:
            state = self._read[1]
            if not state.expires_ms or scope.clock.wall_ms() < state.expires_ms:
                return state
        until = self._now() + scope.budget_ms / 1000
        while True:
            try:
                done = yield from calls.ask(scope, self._key, None, Action.READ)
                if not _shows(done, record):
                    # A copy may precede a write that is under way, and no further report comes.
                    done = yield from calls.ask(scope, self._key, None, Action.READ, again=True)
                break
            except (QuorumError, Overloaded):
                if self._now() >= until or self._keys is None:
                    raise
            yield RECHECK_SECONDS
        mark = StateMark(1, done.version) if done.applied else StateMark(0)
        expires_ms = done.expires_ms if done.applied else 0
        state = WatchedState(mark, lambda default: calls.entry_of(scope, done, default), expires_ms)
        self._read = report, state
        return state


def _shows(done: AtomicDone, record: bytes) -> bool:
    """Whether a read has found the state of this record."""
    register = latest(record)
    if register is None or not register.content:
        return not done.applied
    return (done.version, done.expires_ms) == (register.version, register.expires_ms)
