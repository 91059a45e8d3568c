"""Finds out whether a put was applied, after its answer was lost.

A *worker* is an application process that sends its calls to a member on the same host. If that
member is lost before it answers a put, the worker cannot simply repeat it: a put has no id that a
member could recognise, and applied twice, it would undo the writes in between. So the worker reads
the records of its keys, with one of three outcomes:

- The put was applied, if a record holds a version with its value and its expiry.
- It was not applied, if no owner knows any write of the key since the put began. Only then is the
  put repeated. Even a put that was overwritten since would show: a record's version vector (its
  *context*) keeps the writer and time (the *dot*) of replaced versions.
- Otherwise the outcome is unknown: the key was written since, and that may have been the put.

Reads show only durable writes, and the put may still be on its way to a disk. So the worker also
sends a *barrier*: a delete of an unused key of the same partition. Each owner commits in order, so
its acknowledgement of the barrier shows that all writes which it had received before are durable.

A *sloppy* read or write is one for which fallback members have stood in for absent owners.

The search has a limit: no read shows a copy of the put that is still in the network, or that only a
fallback member keeps for an absent owner.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from enum import Enum, auto
from itertools import count
from typing import Any, Final

from dynamokv import limits
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import FLOOR, Context, Dot, Version, covers, join_contexts
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.records import record as records
from dynamokv.records.context import DOT_BYTES, READ_TOKEN, SEAL_BYTES, own_dot, token_of
from dynamokv.records.keys import BARRIER_BUCKET, name_of, partition_of
from dynamokv.types import MAJORITIES, SLOPPY, Consistency, NodeId
from dynamokv.wire import messages as m

_NOT_YET: Final = (m.FailedCode.UNAVAILABLE, m.FailedCode.READ_FAILED, m.FailedCode.INDETERMINATE)
"""Failures of a read or a barrier for lack of owners. They may be temporary, so the search goes
on."""


def is_lost_put(request: Any, answer: m.Failed) -> bool:
    """Whether this failure says that the put's coordinator shut down cleanly before it answered.

    The worker then looks the put up, as it does when its own member is lost. There is no lookup if
    the member has forwarded the put to an owner that has crashed: the lookup needs that owner's
    answer, and the owner may never return.
    """
    return m.Cause.STOPPED in answer.cause and type(request) is m.PutRequest


class Next(Enum):
    """What the worker does after an answer."""

    ASK = auto()
    """Send the next question."""
    PAUSE = auto()
    """Send the next question after a pause: a member that has just started may not reach the others
    yet."""
    FINISH = auto()
    """The search is over. Repeat the put for the keys that are not in ``found``, if any."""
    GIVE_UP = auto()
    """The outcome is unknown."""


class LostPutLookup:
    """The search for one lost put. The worker sends ``question()``, passes the answer to
    ``on_answer``, and repeats that until it is told to finish or to give up.

    For a put that was applied, the steps are: read, barrier. For one that was not: read, barrier,
    read again. A *name* is a key of the put, and ``at`` its position in the request. A *token* is
    a context as the application holds it, with a checksum, the *seal*.

    Args:
        began, began_ms: the monotonic and the wall-clock time at which the put was made.
        member: the id of the worker's member.
        earlier: contexts that the worker had received by then, of any keys.

    Attributes:
        found: by position, the contexts of the names whose write was found.
    """

    def __init__(
        self,
        state: ProcessState,
        put: m.PutRequest,
        began: float,
        began_ms: int,
        member: NodeId,
        earlier: Iterable[bytes],
    ) -> None:
        self._state = state
        self._put = put
        self._names = [*dict.fromkeys(put.names)]  # A put may repeat a name, and a read must not.
        self._began = began
        self._began_ms = began_ms
        # ``_since_ms`` is the earliest wall-clock time that the put's dot can have. A member that
        # does not own the keys forwards the put. Its dot then has the time of another host, whose
        # clock may be behind.
        is_owner = member in state.ring.locate(put.names[0])[1]
        self._since_ms = began_ms - (0 if is_owner else limits.CLOCK_DRIFT_MAX_MS)
        self._earlier = _covered_by(earlier)
        self._begin(Consistency.ALL)

    def _begin(self, level: int) -> None:
        """Start the search from the beginning, with reads and barriers at this consistency
        level."""
        self.found: dict[int, bytes] = {}
        self._level = level
        self._is_barrier_due = False  # the next question is a barrier, and not a read
        self._has_barrier = False  # a barrier has been acknowledged
        self._repaired: set[bytes] = set()  # replicas that must acknowledge the next barrier
        self._read_count = 0  # how many names are read so far; large records take several reads

    def question(self, left_ms: int) -> m.GetRequest | m.PutRequest:
        """The next read or barrier. It gets half of the time left, so that another attempt is
        possible if an owner hangs. Its first two fields, id and ring version, are set later."""
        budget_ms = (left_ms + 1) // 2
        if not self._is_barrier_due:
            return m.GetRequest(
                id=0,
                version=0,
                budget_ms=budget_ms,
                level=self._level,
                sealed=True,
                names=self._names[self._read_count :],
            )
        return m.PutRequest(
            id=0,
            version=0,
            budget_ms=budget_ms,
            level=self._level,
            sloppy=False,
            delete=True,
            ttl_ms=0,
            names=[self._barrier()],
            values=[b""],
            contexts=[],
        )

    def on_answer(self, answer: Any) -> Next:
        """Take the answer to the last question."""
        if type(answer) is m.GetDone:
            return self._on_read(answer)
        if type(answer) is m.PutDone and self._repaired.issubset(answer.replicas):
            self._is_barrier_due = False
            self._has_barrier = True
            self._repaired.clear()
            return Next.FINISH if len(self.found) == len(self._put.names) else Next.ASK
        if type(answer) is m.Failed and answer.code not in _NOT_YET:
            return Next.GIVE_UP
        # Some owner has not answered. A majority can still show that the put was applied. So begin
        # again. The level of the put (left) decides the level of the new search (right):
        #   ONE                QUORUM
        #   a sloppy level     SLOPPY_QUORUM, which is one of the ``MAJORITIES``
        #   another majority   the same
        #   any other          ALL
        level = Consistency.QUORUM if self._put.level == Consistency.ONE else self._put.level
        level = Consistency.SLOPPY_QUORUM if level in SLOPPY else level
        self._begin(level if level in MAJORITIES else Consistency.ALL)
        return Next.PAUSE

    def _on_read(self, read: m.GetDone) -> Next:
        names = self._put.names
        state = self._state
        # An answer may have only the first records. If it has none at all, the search would never
        # advance. And if the read was sloppy (too few owners answered for a strict quorum), the
        # barrier would wait in vain for a majority of the owners.
        if not read.records or read.sloppy:
            return Next.GIVE_UP
        sealed = zip(read.records, read.seals, strict=True)
        sealed_by_name = dict(zip(self._names[self._read_count :], sealed, strict=False))
        for at, name in enumerate(names):
            record, seal = sealed_by_name.get(name, (b"", b""))
            if at in self.found or not record:
                continue
            if context := self._context_if_applied(at, record, seal):
                self.found[at] = context
                # The put may be on one replica only. This read repairs the others, and the next
                # barrier waits for that repair. The barrier also invalidates the copies that are
                # cached under read leases.
                self._repaired.update(read.replicas)
            elif self._may_be_applied(at, record):
                return Next.GIVE_UP
        # The count returns to 0 once all names are read.
        self._read_count = (self._read_count + len(read.records)) % len(self._names)
        if self._read_count:
            return Next.ASK
        if len(self.found) < len(names):
            # That a write was not found proves something only under three conditions: no tombstone
            # since the put can have been collected, all owners have answered, and a barrier came
            # before the read.
            if state.clock.monotonic() - self._began >= state.settings.tombstone_grace:
                return Next.GIVE_UP
            if self._level != Consistency.ALL:
                self._begin(Consistency.ALL)
                return Next.ASK
            if self._has_barrier and not self._repaired:
                return Next.FINISH
        self._is_barrier_due = True
        return Next.ASK

    def _context_if_applied(self, at: int, record: bytes, seal: bytes) -> bytes:
        """The context to return to the caller, if the record holds the put's version and none of
        the versions that the put replaces. Otherwise the result is empty."""
        token = self._token(at)
        versions = records.decode(record).versions
        seen = _covered_by([token])
        # The put was not applied here if a version that it replaces is still there.
        if any(covers(seen, it.dot) for it in versions):
            return b""
        # The versions that could be the put's: they look like it, and are not known to be older.
        candidates = [it for it in versions if self._is_alike(at, it)]
        candidates = [it for it in candidates if not covers(self._earlier, it.dot)]
        if candidates and len(versions) == 1:
            return token_of(record, seal)
        # The context of the record would cover siblings which the caller has not seen. So return
        # the put's own context. If it has none, the result is empty: ``_may_be_applied`` then sees
        # the recent dot, and the search gives up, so the put is not repeated.
        return token if any(self._is_recent(it.dot.time) for it in candidates) else b""

    def _may_be_applied(self, at: int, record: bytes) -> bool:
        """Whether the record knows a write that may be later than the beginning of the put."""
        token = self._token(at)
        # A dot is earlier than the put if the put's context covers it, or a context that this
        # worker had received before. If the put has no context, an old timestamp is proof enough
        # too.
        earlier = join_contexts(self._earlier, _covered_by([token]))
        # The entry ``FLOOR`` is not a write, but a time up to which the context knows all writes.
        # It replaces the entries below that time. If the put's dot was among them, then the write
        # that raised the floor is later than the put, and is found here instead.
        entries = records.context_of(record).items()
        dots = [Dot(actor, time) for actor, time in entries if actor != FLOOR]
        uncovered = [it for it in dots if not covers(earlier, it)]
        return any(token or self._is_recent(it.time) for it in uncovered)

    def _token(self, at: int) -> bytes:
        return self._put.contexts[at] if self._put.contexts else b""

    def _is_recent(self, time: int) -> bool:
        return wall_ms_of(time) >= self._since_ms

    def _is_alike(self, at: int, version: Version) -> bool:
        """Whether this version has the value and the expiry that the put would have given it."""
        put = self._put
        if (version.tombstone, version.value) != (put.delete, put.values[at]):
            return False
        if not put.ttl_ms:
            return version.expires_ms == put.expires_ms
        return self._began_ms <= version.expires_ms - put.ttl_ms <= self._state.clock.wall_ms()

    def _barrier(self) -> bytes:
        """An unused name in the partition of the put's first name. All names of a request have the
        same owners, and each owner commits in one order, so this barrier serves them all."""
        locate = self._state.ring.locate
        partition = partition_of(locate(self._put.names[0])[0])
        names = (name_of(BARRIER_BUCKET, b"%d" % number) for number in count())
        return next(filter(lambda name: partition_of(locate(name)[0]) == partition, names))


def _covered_by(tokens: Iterable[bytes]) -> Context:
    """The join of the contexts in these tokens. Each dot that the result covers was made before the
    tokens were given out. That holds even for the dots of other keys, because a writer's timestamps
    rise across all keys."""
    covered: Context = {}
    for token in tokens:
        own = own_dot(token)
        # A token is a tag, a seal, the dot of the put that returned it if any, and the context.
        start = len(READ_TOKEN) + SEAL_BYTES + (DOT_BYTES if own else 0)
        with suppress(ValueError):  # the application's context is damaged, and will be refused
            covered = join_contexts(covered, records.decode_context(token[start:]))
            covered = join_contexts(covered, dict([own] if own else []))
    return covered
