"""A snapshot of a ring's atomic keys: a consistent cut, made by pausing all members at once.

A backup reads keys one after another. If a transfer commits in between, the backup has one account
from before the transfer and the other from after it. So all members stop committing for a moment,
and then keep their rows of that moment until the backup has read them.

This is the client's side. It sends each member these steps:

    PAUSE          commit no further writes
    RESUME         go on, but keep the rows as they were during the pause; repeated as a keep-alive
    FINGERPRINTS   send a hash of each partition's state at that time
    HEADS          list the atomic rows, each with its *head*: its record without the values
    RECORDS        send the whole records of these rows
    END            forget the kept rows

Rules:
    - No member is resumed before all have answered or timed out, and a member counts only if it was
      still paused when it was resumed. So there was an instant at which all members that count were
      paused, whatever the clocks say. Otherwise the snapshot could contain a write, but lack an
      earlier write.
    - Each partition is read from one fixed majority of its owners, its *sources*. A majority is
      needed because a single owner may be stale. The majority is fixed because two majorities may
      differ about a write that was under way. The copy with the highest Paxos ballot wins. If all
      sources have listed the same head, only one sends values.
    - A source must have the same version of the ring's topology as this process, so that both agree
      on the owners. A partition that is moving needs a majority of its old owners, and a majority
      of its next owners.
    - Members that have failed earlier snapshots of this backup or export are chosen last as
      sources. Otherwise one full or faulty disk would end every attempt, though the other owners
      are a majority. Among members with equally many failures, a member that is leaving the ring is
      chosen last, because it may be gone before the end.
    - Members end a snapshot that nobody asks about. So a thread renews it while the reader is
      delayed, for example by slow backup storage. A simulated ring allows no thread, so there the
      reader must call ``keep_alive``.
"""

from __future__ import annotations

import heapq
import threading
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial, reduce
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.replies import error_of
from dynamokv.bulk.pace import Pacer
from dynamokv.errors import DynamoKVError, Overloaded
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, atomic_name, partition_of, prefix_range, row_key
from dynamokv.records.registers import Register, latest
from dynamokv.ring.record import JointOwners, MemberState
from dynamokv.ring.regions import groups_at
from dynamokv.types import Consistency, NodeId
from dynamokv.util.threads import MaskedThread
from dynamokv.wire import messages as m
from dynamokv.wire.messages.pages import UNKNOWN
from dynamokv.wire.messages.snapshots import (
    IDLE_SECONDS,
    SnapshotLoss,
    SnapshotReply,
    SnapshotRequest,
    SnapshotStep,
)

RENEW_SECONDS: Final = IDLE_SECONDS / 10
"""The time between two renewals. Members end a snapshot after ``IDLE_SECONDS`` without a request,
so several renewals in a row may fail without harm."""

ANSWER_MS: Final = 2000
"""How long to wait for the answer to a step that reads no rows. If one member hangs, the step takes
this long."""

RETRY_PAUSES: Final = (0.5, 2.0, 5.0)
"""Seconds before each repetition of a read that got no answer. Together they give a broken
connection time to recover."""

AGREED_MAX: Final = 16_384
"""If all sources list the same head for a key, the key is remembered, so that its value is fetched
from only one source. At most this many keys are remembered."""

_LOSSES: Final[dict[int, str]] = {
    SnapshotLoss.NOT_OPEN: "has restarted, or has ended it",
    SnapshotLoss.PAUSE_RAN_OUT: "was not resumed in time",
    SnapshotLoss.ABANDONED: "was not asked for too long, or has too many snapshots",
    SnapshotLoss.UNFIT: "is starting, closing or being repaired",
    SnapshotLoss.RANGE_CHANGED: "has dropped or repaired a partition",
    SnapshotLoss.NO_ROOM: "has no room for it",
    SnapshotLoss.DISK_ERROR: "has a disk error",
}


class SnapshotLost(Exception):
    """A snapshot could not be taken, or has ended. ``is_final``: another attempt would not help."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason
        self.is_final = False


class RingSnapshot:
    """One snapshot: ``take`` it, read it, and ``close`` it. All but ``close`` and ``keep_alive``
    may raise ``SnapshotLost``.

    Args:
        losses: how many snapshots each member has failed as a source. The failures during this
            snapshot are added to these counts.

    Attributes:
        fingerprints: for each partition, the hash of its state if all its sources report the same,
            else ``UNKNOWN``. The next backup skips a partition whose fingerprint is unchanged.
    """

    def __init__(self, store: BlockingStore, pace: Pacer, losses: Counter[NodeId]) -> None:
        self.fingerprints: list[bytes] = []
        self._store = Internals(store)
        self._pace = pace
        self._losses = losses
        self._ring = self._store.topology()
        self._ids: dict[NodeId, bytes] = {}  # each member's id for this snapshot
        self._failures: dict[NodeId, str] = {}  # why a member cannot be a source
        self._sources: list[frozenset[NodeId]] = []  # by partition
        self._agreed: set[bytes] = set()  # keys whose head is the same on all sources
        # Whether a source has reported that its gets and puts are slow. Only then does the
        # ``Pacer`` sleep after the next read (``rests``).
        self._is_busy = False
        self._renewed = self._store.clock.monotonic()
        self._closed = threading.Event()

    def take(self, pause_ms: int) -> None:
        """Pause and resume all members. No member pauses for longer than ``pause_ms``."""
        members = {it.node_id for it in self._ring.members if it.state is not MemberState.LOST}
        # Wait for the answers for only half of the pause. The other half is left for ``RESUME`` to
        # reach the members.
        paused = self._tell(members, SnapshotStep.PAUSE, pause_ms // 2, pause_ms)
        self._ids = {member: it.snapshot for member, it in paused.items()}
        resumed = self._tell(paused, SnapshotStep.RESUME)
        # ``versions`` has, for each partition, an epoch that rises at least when its owners change.
        # The latest of these is the version of the whole ring.
        usable = {it for it in resumed if paused[it].ring_version == max(self._ring.versions)}
        self._failures |= dict.fromkeys(resumed.keys() - usable, "knows other owners")
        self._sources = self._majorities_among(usable)
        if not all(self._sources):
            raise self._lost()
        needed = set[NodeId]().union(*self._sources)
        self._end(self._ids.keys() - needed)
        hashes = self._read([self._request(it, SnapshotStep.FINGERPRINTS) for it in sorted(needed)])
        for partition, sources in enumerate(self._sources):
            distinct = {hashes[it].fingerprints[partition] for it in sources}
            self.fingerprints.append(distinct.pop() if len(distinct) == 1 else UNKNOWN)
        if self._store.allows_threads():
            with suppress(RuntimeError):  # the interpreter starts no more threads
                MaskedThread(
                    target=self._renew_until_closed, name="dynamokv-backup", daemon=True
                ).start()

    def close(self) -> None:
        """End the snapshot. A member that is not reached ends it by itself later."""
        self._closed.set()
        with suppress(DynamoKVError):
            self._end(self._ids.keys())

    def keep_alive(self) -> None:
        """Renew the snapshot, if that is due. A failure shows at the next read."""
        if (now := self._store.clock.monotonic()) >= self._renewed + RENEW_SECONDS:
            self._renewed = now
            requests = [
                self._request(it, SnapshotStep.RESUME, ANSWER_MS) for it in sorted(self._ids)
            ]
            with suppress(DynamoKVError):
                self._store.run(_send(requests))

    def heads(self, prefix: bytes, without: Container[int]) -> Iterator[tuple[bytes, set[bytes]]]:
        """Yield, in order, the key of each atomic row whose name has this prefix, together with the
        distinct heads that its sources have for it. The partitions ``without`` are left out."""
        # The names of atomic keys sort after all others, so a lower prefix matches none of them.
        if prefix and prefix < atomic_name(b"", b""):
            return
        listings = [self._heads_of(it, prefix, without) for it in sorted(self._ids)]
        for key, alike in groupby(heapq.merge(*listings), itemgetter(0)):
            heads = [head for _, head in alike]
            if len(self._agreed) >= AGREED_MAX:
                self._agreed.clear()
            if heads.count(heads[0]) == len(self._sources[partition_of(key)]):
                self._agreed.add(key)
            yield key, {*heads}

    def registers(self, keys: list[bytes]) -> dict[bytes, list[Register]]:
        """For each of these atomic rows that a source has, its Paxos registers: first the one with
        the highest ballot, and then any different registers that other sources have."""
        copies = defaultdict[bytes, list[bytes]](list)
        left = defaultdict[NodeId, list[bytes]](list)  # the keys that each member has yet to send
        for key in keys:
            sources = sorted(self._sources[partition_of(key)])
            if key in self._agreed:  # One source is enough: the one that has least to send.
                sources = [min(sources, key=lambda it: len(left[it]))]
            for member in sources:
                left[member].append(key)
        while asked := [it for it in sorted(left) if left[it]]:
            requests = [
                self._request(it, SnapshotStep.RECORDS)._replace(keys=left[it]) for it in asked
            ]
            for member, reply in self._read(requests).items():
                for key, record in zip(reply.keys, reply.records, strict=True):
                    copies[key].append(record)
                left[member] = left[member][len(reply.keys) :]
        return {key: found for key in keys if (found := _registers_in(copies[key]))}

    def _heads_of(
        self, member: NodeId, prefix: bytes, without: Container[int]
    ) -> Iterator[tuple[bytes, bytes]]:
        """One member's row keys and heads, in the partitions for which it is a source. A page's
        field ``following`` says where the next page begins, and is empty on the last page."""
        own = [
            partition
            for partition, sources in enumerate(self._sources)
            if member in sources and partition not in without
        ]
        start = row_key(0, prefix)
        while own := [partition for partition in own if partition >= partition_of(start)]:
            request = self._request(member, SnapshotStep.HEADS)._replace(listed=own, start=start)
            page = self._read([request])[member]
            rows = zip(page.keys, page.records, strict=True)
            yield from (
                (key, head) for key, head in rows if key.startswith(prefix, ROW_PREFIX_BYTES)
            )
            if not page.following:
                return
            start = _next_with(prefix, page.following)

    def _majorities_among(self, members: set[NodeId]) -> list[frozenset[NodeId]]:
        """For each partition, a smallest majority of its owners among these members. The set is
        empty if they have no majority."""
        leaving = {it.node_id for it in self._ring.members if it.state is MemberState.LEAVING}
        preferred = sorted(members, key=lambda it: (self._losses[it], it in leaving, it))

        @cache
        def majority(owners: tuple[NodeId, ...]) -> frozenset[NodeId]:
            # At ``QUORUM`` there is one group, of which ``count`` are needed. The caller's region
            # does not matter for that level, so it is left empty.
            ((group, count),) = groups_at(Consistency.QUORUM, self._ring, owners, "", members)
            chosen = [it for it in preferred if it in group][:count]
            return frozenset(chosen if len(chosen) == count else ())

        found = []
        for owners in map(self._ring.owners_of, range(self._ring.partitions)):
            # A moving partition has ``JointOwners``. The slice turns either kind of ``owners`` into
            # a plain tuple of the present owners.
            old = majority(owners[:])
            new = majority(owners.next_owners) if type(owners) is JointOwners else old
            found.append(old | new if old and new else frozenset())
        return found

    def _end(self, members: Iterable[NodeId]) -> None:
        ended = {*members}
        self._tell(ended, SnapshotStep.END)
        self._ids = {member: id for member, id in self._ids.items() if member not in ended}

    def _renew_until_closed(self) -> None:
        while not self._closed.wait(RENEW_SECONDS):
            self.keep_alive()

    def _tell(
        self,
        members: Iterable[NodeId],
        step: SnapshotStep,
        budget_ms: int = ANSWER_MS,
        pause_ms: int = 0,
    ) -> dict[NodeId, SnapshotReply]:
        """Send a step once. Returns the answers of the members at which it has succeeded."""
        requests = [
            self._request(it, step, budget_ms)._replace(pause_ms=pause_ms) for it in sorted(members)
        ]
        return self._successes(self._store.run(_send(requests)))

    def _read(self, requests: list[SnapshotRequest]) -> dict[NodeId, SnapshotReply]:
        """The answers to all of these requests, which are for different members."""
        self.keep_alive()
        found = dict[NodeId, SnapshotReply]()
        pauses = iter(RETRY_PAUSES)
        while True:
            replies = self._pace.run(partial(_send_rest, requests, {}), rests=self._is_busy)
            self._failures.clear()
            found |= self._successes(replies)
            if not (requests := [it for it in requests if it.member not in found]):
                self._is_busy = any(it.busy for it in found.values())
                return found
            has_ended = any(type(it) is SnapshotReply and it.loss for it in replies.values())
            if has_ended or (pause := next(pauses, None)) is None:
                self._losses.update(self._failures.keys())
                raise self._lost()
            self._pace.wait(pause)

    def _request(self, member: NodeId, step: SnapshotStep, budget_ms: int = 0) -> SnapshotRequest:
        budget_ms = budget_ms or self._store.scope.budget_ms
        return SnapshotRequest(
            id=0,
            version=0,
            budget_ms=budget_ms,
            member=member,
            known_epoch=self._ring.epoch,
            step=int(step),
            snapshot=self._ids.get(member, b""),
            pause_ms=0,
            listed=[],
            start=b"",
            keys=[],
        )

    def _successes(self, replies: dict[NodeId, Any]) -> dict[NodeId, SnapshotReply]:
        """The replies that report success. Notes in ``_failures`` why the others do not."""
        found = {}
        for member, reply in replies.items():
            if type(reply) is m.Failed:
                self._failures[member] = "does not answer"
            elif reply.loss:
                self._failures[member] = _LOSSES.get(reply.loss, "has ended it")
            else:
                found[member] = reply
        return found

    def _lost(self) -> SnapshotLost:
        failed = [it for it in self._ring.members if it.node_id in self._failures]
        reasons = "; ".join(f"{it.address} {self._failures[it.node_id]}" for it in failed)
        return SnapshotLost(reasons or "too many members are lost")


def _send(requests: list[SnapshotRequest]) -> Call[dict[NodeId, Any]]:
    """The reply to each request, by its member. This is a ``Call``: the handle that runs the
    generator sends the yielded requests, and resumes it with their replies in the same order."""
    replies = (yield requests) if requests else []
    return {NodeId(it.member): reply for it, reply in zip(requests, replies, strict=True)}


def _send_rest(
    requests: list[SnapshotRequest], replies: dict[NodeId, Any]
) -> Call[dict[NodeId, Any]]:
    """Send the requests that have no entry in ``replies`` yet, and add their answers to it. If a
    member refuses for overload, this raises ``Overloaded``, and the ``Pacer`` calls it again. The
    answers so far are kept, because there may never be a moment at which no member is
    overloaded."""
    refusal = None
    unanswered = [it for it in requests if it.member not in replies]
    for member, reply in (yield from _send(unanswered)).items():
        if type(reply) is m.Failed and isinstance(error := error_of(reply), Overloaded):
            refusal = error
        else:
            replies[member] = reply
    if refusal is not None:
        raise refusal
    return replies


def _registers_in(copies: list[bytes]) -> list[Register]:
    """The Paxos registers in these copies of a row. The register that wins when the copies are
    merged comes first, followed by the registers that differ from it."""
    distinct = sorted({*copies} - {records.ABSENT})
    if not distinct or (first := latest(reduce(records.join_records, distinct))) is None:
        return []
    others = map(latest, distinct) if len(distinct) > 1 else ()
    return [first, *(it for it in others if it and it != first)]


def _next_with(prefix: bytes, position: bytes) -> bytes:
    """The first position, from this one on, at which names may have this prefix."""
    first, end = prefix_range(partition_of(position), prefix)
    return max(first, position) if position < end else row_key(partition_of(position) + 1, prefix)
