"""Writes records of a backup or an import into a ring, as ordinary puts with a context.

Rules:
    - Each key is read first, and its new values carry the context of that read. So they replace
      what was there then, and a write that comes in between stays as a sibling.
    - Siblings are written one after the other with the same context, the oldest first. So they are
      siblings again, and the newest one is the same.
    - A key that the ring has stays as it is, unless the caller wants it replaced. So an interrupted
      restore is simply repeated. Only a key with a part of its siblings is written again.
    - An expiry stays at its moment. What has expired meanwhile is left out. If it is the newest of
      several siblings, a tombstone takes its place, because it hides the older ones.
    - Locks and elections, which files of earlier releases contain, are never written. An old lease
      would take a lock from its holder, or bring back one that was released.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Call, Scope
from dynamokv.api.replies import error_of, put_error
from dynamokv.api.session import Access
from dynamokv.api.together import together
from dynamokv.backup.pace import Pace
from dynamokv.backup.ring_rows import ask_atomic, read_records
from dynamokv.causality.vector_clock import Version
from dynamokv.errors import Indeterminate
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.atomic import Action
from dynamokv.wire.context import token_of
from dynamokv.wire.keys import is_atomic_name, is_lease_name

WRITE_AT_ONCE: Final = 256
WRITE_BYTES_AT_ONCE: Final = 1 << 20
"""Keys, and bytes of their records, that are written together."""


class RingWrites:
    """Writes rows into a ring, in batches.

    Args:
        overwrite: replace the values of keys that the ring has.

    Attributes:
        written: keys that were written.
        kept: keys that the ring had, and that stay as they are.
        expired: keys that were left out.
    """

    def __init__(self, store: BlockingStore, pace: Pace, *, overwrite: bool) -> None:
        self.written = self.kept = self.expired = 0
        self._scope = store._scope
        self._session: Access = store._session
        self._pace = pace
        self._overwrite = overwrite
        self._rows: dict[bytes, bytes] = {}
        self._bytes = 0

    def add(self, name: bytes, record: bytes) -> None:
        """Write this record under this storage name, now or with later ones."""
        if is_lease_name(name):
            return
        if name in self._rows:
            self.flush()
        self._rows[name] = record
        self._bytes += len(record)
        if len(self._rows) >= WRITE_AT_ONCE or self._bytes >= WRITE_BYTES_AT_ONCE:
            self.flush()

    def flush(self) -> None:
        """Write the rows that wait."""
        wall_ms = self._scope.clock.wall_ms()
        rows, self._rows, self._bytes = self._rows, {}, 0
        living = {
            name: record for name, record in rows.items() if records.live_values(record, wall_ms)
        }
        atomic = {name: record for name, record in living.items() if is_atomic_name(name)}
        plain = {
            name: _values_of(record, wall_ms)
            for name, record in living.items()
            if name not in atomic
        }
        written = 0
        if plain:
            written += self._pace.run(lambda: self._write(plain))
        if atomic:
            written += self._pace.run(lambda: self._write_atomic(atomic))
        self.written += written
        self.kept += len(living) - written
        self.expired += len(rows) - len(living)

    def _write(self, rows: dict[bytes, list[Version]]) -> Call[int]:
        """The number of keys that were written."""
        session, scope = self._session, self._scope
        found = yield from read_records(session, scope, list(rows), Consistency.QUORUM, sealed=True)
        wall_ms = scope.clock.wall_ms()
        contexts = {
            name: token_of(record, seal)
            for name, (record, seal) in found.items()
            if self._overwrite or not _is_there(record, rows[name], wall_ms)
        }
        for turn in range(max(map(len, rows.values()))):
            alike: dict[tuple[bool, int], list[bytes]] = defaultdict(list)
            for name in contexts:
                if turn < len(rows[name]):
                    version = rows[name][turn]
                    alike[version.tombstone, version.expires_ms].append(name)
            requests = [
                request
                for (delete, expires_ms), names in alike.items()
                for request in self._requests(
                    {name: rows[name][turn].value for name in names}, contexts, delete, expires_ms
                )
            ]
            for reply in (yield requests) if requests else ():
                _check(reply)
        return len(contexts)

    def _requests(
        self,
        values: dict[bytes, bytes],
        contexts: dict[bytes, bytes],
        delete: bool,
        expires_ms: int,
    ) -> list[m.PutRequest]:
        names, level, budget_ms = list(values), self._scope.level, self._scope.budget_ms
        sizes = [len(value) for value in values.values()]
        parts = [
            [names[at] for at in group] for group in self._session.group(names, sizes, writes=True)
        ]
        return [
            m.PutRequest(
                *(0, 0, budget_ms, level, True, delete, 0),
                part,
                [values[name] for name in part],
                [contexts[name] for name in part],
                expires_ms,
            )
            for part in parts
        ]

    def _write_atomic(self, rows: dict[bytes, bytes]) -> Call[int]:
        names = list(rows)
        found = yield from together([ask_atomic(self._scope, it, Action.READ) for it in names])
        written = yield from together(
            [
                write_atomic(
                    self._scope, name, records.decode(rows[name]).versions[0], done.version
                )
                for name, done in zip(names, found, strict=True)
                if self._overwrite or not done.applied
            ]
        )
        return sum(written)


def write_atomic(scope: Scope, name: bytes, version: Version, seen: int) -> Call[bool]:
    """Write an atomic key, unless its version is not ``seen`` any more.

    ``version.dot.time`` is the version that it had when it was backed up. The new one has to be
    above it, because ``compare_and_set`` and ``lock.token`` rely on versions that only grow. They
    are hybrid times: it is above unless the clocks of this ring run behind those of the other.
    """
    ttl_ms = max(1, version.expires_ms - scope.clock.wall_ms()) if version.expires_ms else 0
    done = yield from ask_atomic(scope, name, Action.WRITE, version.value, seen, ttl_ms)
    return done.applied


def _values_of(record: bytes, wall_ms: int) -> list[Version]:
    """The versions to write, oldest first. Expired ones are left out, or become tombstones."""
    newest, *older = [
        version if version.alive(wall_ms) else version._replace(value=b"", tombstone=True)
        for version in records.newest_first(record)
    ]
    versions = [version for version in older if not version.tombstone][::-1]
    return [
        version._replace(expires_ms=0) if version.tombstone else version
        for version in (*versions, newest)
    ]


def _is_there(record: bytes, versions: Sequence[Version], wall_ms: int) -> bool:
    """Whether the ring has values of its own, not only some of these siblings."""
    if not record or not (live := records.live_values(record, wall_ms)):
        return False
    is_part = set(live) <= {version.value for version in versions}
    return not is_part or len(records.dots_of(record)) >= len(versions)


def _check(reply: m.Message) -> None:
    if type(reply) is m.PutDone:
        for code in filter(None, reply.errors):
            raise put_error(code)
        return
    assert type(reply) is m.Failed
    if reply.code == m.FailedCode.REGROUP:
        # The caller repeats the whole batch, and begins with a new read.
        raise Indeterminate(reply.needed, reply.got, reply.failed, "the keys have other owners now")
    raise error_of(reply)
