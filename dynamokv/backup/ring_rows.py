"""The rows of a ring, as any client can read them: a range scan for the keys, quorum reads for the
records.

Rules:
    - Rows come without their values, in an order that is fixed when the ring is founded. Two
      listings can be compared side by side.
    - A record is first read from one owner. If it has the versions that the quorum has listed, it
      is current, and no other owner has to be asked. Otherwise a quorum is.
    - Members limit the rate of listings themselves, so pauses follow the reads only.
    - An atomic key is read as an atomic key, because only a majority decides what it holds. Its
      record here has one version, whose time is the version of the key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, TypeVar

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.batches import together
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Call, Scope
from dynamokv.api.listing import Pages
from dynamokv.api.record_reads import read_records
from dynamokv.api.resolvers import keep_all
from dynamokv.api.sessions.session import Access
from dynamokv.backup.pace import Pace
from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.types import ACTOR_BYTES, Actor, ClusterId, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.atomic import ANY_VERSION, Action
from dynamokv.wire.keys import (
    ROW_PREFIX_BYTES,
    atomic_name,
    is_atomic_name,
    is_lease_name,
    partition_of,
)

T = TypeVar("T")

READ_AT_ONCE: Final = 128
"""Keys of one read. A member answers it in a few milliseconds, so that no other call waits
for long."""

_ATOMIC: Final = atomic_name(b"", b"")[0]

NO_ACTOR: Final = Actor(bytes(ACTOR_BYTES))


class RingRows:
    """All rows of a ring.

    Attributes:
        scope: the client's, for all buckets and all siblings.
        done: the part of the rows that were listed, from 0 to 1.
    """

    def __init__(self, store: BlockingStore, pace: Pace) -> None:
        self.scope = store._scope._replace(prefix=b"", resolver=keep_all)
        self.done = 0.0
        self._session: Access = store._session
        self._pace = pace

    @property
    def ring(self) -> tuple[ClusterId, str]:
        """The id of the ring, and its name."""
        topology = self._session.running().state.topology
        assert topology is not None, "a client is open once it knows the topology"
        return topology.cluster_id, topology.cluster

    def pages(self) -> Iterator[list[tuple[bytes, bytes]]]:
        """All row keys in order, page by page, with their records, which are without values. Keys
        without a living value are left out, and so are locks and elections."""
        pages = Pages(self.scope)
        while not pages.over:
            rows = self._pace.run(lambda: pages.rows(self._session), rests=False)
            yield [row for row in rows if not is_lease_name(row[0][ROW_PREFIX_BYTES:])]
            self.done = min(1.0, partition_of(pages.start) / max(1, pages.partitions))

    def records(self, rows: Sequence[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
        """The records of some listed rows, by row key. Those that were deleted since are left
        out."""
        names = {key[ROW_PREFIX_BYTES:]: key for key, _ in rows}
        atomic = [name for name in names if is_atomic_name(name)]
        found = {}
        if len(atomic) < len(names):
            listed = {key[ROW_PREFIX_BYTES:]: record for key, record in rows}
            found = self._plain({name: listed[name] for name in names if name not in set(atomic)})
        if atomic:
            found |= self._pace.run(lambda: read_atomic(self.scope, atomic))
        wall_ms = self.scope.clock.wall_ms()
        return {
            names[name]: record
            for name, record in found.items()
            if record and records.live_values(record, wall_ms)
        }

    def _plain(self, listed: dict[bytes, bytes]) -> dict[bytes, bytes]:
        def read(names: list[bytes], level: Consistency) -> dict[bytes, bytes]:
            call = self._pace.run(lambda: read_records(self._session, self.scope, names, level))
            return {name: record for name, (record, _) in call.items()}

        found = read(list(listed), Consistency.ONE)
        other = [
            name
            for name, record in found.items()
            if not record or records.without_values(record) != listed[name]
        ]
        return found | read(other, Consistency.QUORUM) if other else found


def read_atomic(scope: Scope, names: list[bytes]) -> Call[dict[bytes, bytes]]:
    """The record of each atomic key, ``b""`` for one without a value."""
    done = yield from together([ask_atomic(scope, name, Action.READ) for name in names])
    return {name: _record_of(reply) for name, reply in zip(names, done, strict=True)}


def _record_of(done: m.AtomicDone) -> bytes:
    if not done.applied:
        return records.ABSENT
    return single_version(done.version, done.content, done.expires_ms)


def single_version(time: int, value: bytes, expires_ms: int) -> bytes:
    """A record with one value, for a file or for ``RingWrites``. No ring ever stores it."""
    version = Version(Dot(NO_ACTOR, time), value, False, expires_ms)
    return records.encode(KeyState((version,), {NO_ACTOR: time}))


def ask_atomic(
    scope: Scope,
    name: bytes,
    action: Action,
    content: bytes = b"",
    expected: int = ANY_VERSION,
    ttl_ms: int = 0,
) -> Call[m.AtomicDone]:
    """One request for an atomic key, by its storage name."""
    prefix, key = split_name(name)
    bucket = scope._replace(prefix=prefix)
    return atomic_calls.ask(bucket, key, None, action, content, expected, ttl_ms)


def split_name(name: bytes) -> tuple[bytes, bytes]:
    """The prefix of a bucket's names, and the key."""
    end = 1 + (name[0] - _ATOMIC if name[0] >= _ATOMIC else name[0])
    return name[:end], name[end:]
