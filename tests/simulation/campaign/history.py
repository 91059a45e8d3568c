"""What happened to the keys: every write with its true causality, what was acknowledged, what was
read.

Knows: what coordinators and clients really held when they wrote. Must not know: what follows from
it; that is for the checkers, which hear of everything as it happens.

Rules:
    - A write *saw* another one when its coordinator held it (a put without a context), or when the
      context that its client gave covers it, and came with an answer that showed it. Nothing else
      gives the right to overwrite: what a context says is not believed by itself.
    - A sloppy level promises what its strict one does, unless the answer says that it is sloppy.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from typing import NamedTuple

from dynamokv.causality.vector_clock import FLOOR, covers
from dynamokv.records import record as records
from dynamokv.records.context import SEAL_BYTES, own_dot, token_of
from dynamokv.records.keys import ROW_PREFIX_BYTES
from dynamokv.ring.record import JointOwners
from dynamokv.types import LOCAL_MAJORITIES, SLOPPY, Consistency, NodeId, replicas_needed
from dynamokv.wire.messages import GetDone, PutDone, PutRequest
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.key_history import KeyHistory, Minted, Seen


class Asked(NamedTuple):
    """One row of a put, as its user asked for it. ``before``: what every quorum read had to know at
    that moment."""

    key: bytes
    value: bytes
    delete: bool
    token: bytes
    level: int
    sloppy: bool = True
    before: int = 0


class Mint(NamedTuple):
    """What a coordinator did at a write, for the checkers: the state that it held, and the one
    that it made of it. ``entitled``: the writes that it, or its client, had really seen;
    ``expires_ms``: when it has to expire by the coordinator's wall clock, 0 for never; ``first``:
    what it made before of the same request; ``shown``: what other owners have shown it since."""

    key: bytes
    history: KeyHistory
    minted: Minted
    entitled: int
    claimed: int
    after: Seen
    expires_ms: int
    first: Minted | None
    shown: int
    has_missed_collections: bool = False


class Acknowledged(NamedTuple):
    """One row of a write that its user was told of. ``minted``: the write that the answer names;
    ``known``: all that is told to be at its level with it; ``copies``: what those have that the
    answer names as replicas, and that run, by their names; ``owners``: of the row, in the ring of
    the answer, if its user knows that one; ``replaces``: the writes that it has to replace."""

    asked: Asked
    history: KeyHistory
    minted: Minted | None
    known: int
    done: PutDone
    copies: list[tuple[str, bytes | None]]
    owners: tuple[NodeId, ...]
    replaces: int


class Refused(NamedTuple):
    """One row of a write of which its user was told that it was not made. ``context``: because of
    the context that came with it."""

    asked: Asked
    history: KeyHistory
    reason: str
    context: bool


class Read(NamedTuple):
    """One row of a read, and what it had to know when it began: at its level, and, if it asks one
    replica only, what was at all of them in each epoch. ``buried``: what was gone for ever;
    ``replaced``: what no read at its level may show any more; ``evicted``: the same of values."""

    key: bytes
    level: int
    must_know: int
    everywhere: dict[int, int]
    buried: int
    replaced: int
    began_ns: int
    evicted: int
    may_be_sloppy: bool = False


class Removal(NamedTuple):
    """A member frees the values of a row. Its wall clock has reached this time."""

    key: bytes
    before: bytes
    after: bytes
    wall_ms: int


class Checker:
    """What hears of everything, and finds nothing: each kind says what it looks at."""

    def __init__(self, report: Callable[[Rule, bytes, str], None], *, durable: bool) -> None:
        self.report = report
        self.durable = durable

    def on_mint(self, mint: Mint) -> None:
        """A coordinator made a write."""

    def on_collected(self, key: bytes, history: KeyHistory, seen: Seen, wall_ms: int) -> None:
        """An owner whose clock says so forgets a row, of which this was left."""

    def on_removal(self, removal: Removal) -> None:
        """A member evicts values, or frees expired ones."""

    def on_stored(self, key: bytes, history: KeyHistory, before: Seen, after: Seen) -> None:
        """A store replaces a row that has an eviction, a floor, or a write without owners."""

    def on_answer(self, rows: list[bytes], done: PutDone | GetDone) -> None:
        """A user got an answer for these rows; of each of them it is told next."""

    def on_acknowledged(self, told: Acknowledged) -> None:
        """A user was told that a write is done."""

    def on_refused(self, refused: Refused) -> None:
        """A user was told that a write was not made."""

    def on_read(self, read: Read, history: KeyHistory, seen: Seen, done: GetDone) -> None:
        """A user got an answer."""

    def handed_over(self, key: bytes, history: KeyHistory, copies: dict[NodeId, bytes]) -> None:
        """All replicas of a row, by their ids, when no member has hints any more."""

    def at_the_end(self, key: bytes, history: KeyHistory, copies: list[bytes | None]) -> None:
        """All replicas of a row, when everything has healed and was repaired."""


class History:
    """The keys of one run, and who looks at them.

    Attributes:
        findings: all that the checkers reported, the first ``FINDINGS_MAX`` of them.
        now_ns: to be called for the virtual time.
        found: receipts for which a worker has found a lost write, by row, value and context: the
            writes that a quorum has to have. Deletes of one batch may have equal receipts.
        lost_ns: when a copy was last lost; -1 if none was.
        forgot_ns: by the name of a member, when a fault last took writes from its disk.
        unnoticed: by member and record, when it was last shown from an older copy of a directory
            that nobody could notice (``unnoticed.py``).
        unwarned: the members that run on an older copy, and have not been told so.
        former: the members that are out of the ring. Tombstones are collected without them, so one
            that is cut off, and has not heard of its removal, may still have what was deleted.
        has_regions: a majority in the caller's region is none of the ring.
    """

    FINDINGS_MAX = 20

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.now_ns = now_ns
        self.keys: dict[bytes, KeyHistory] = {}
        self.checkers: list[Checker] = []
        self.findings: list[Finding] = []
        self.found: dict[tuple[bytes, bytes, bytes], list[int]] = {}
        self.lost_ns = -1
        self.forgot_ns: dict[str, int] = {}
        self.unnoticed: dict[tuple[bytes, bytes], int] = {}
        self.writes = self.reads = 0
        self.unwarned: set[NodeId] = set()
        self.former: set[NodeId] = set()
        self.has_regions = False

    def strict(self, level: int) -> int:
        """What a level means in this ring while enough owners answer."""
        if level in LOCAL_MAJORITIES:
            return Consistency.LOCAL_QUORUM if self.has_regions else Consistency.QUORUM
        return Consistency.ONE if level == Consistency.ANY else level

    def report(self, rule: Rule, key: bytes, text: str) -> None:
        """A breach."""
        if len(self.findings) < self.FINDINGS_MAX:
            self.findings.append(Finding(rule, self.now_ns(), key, text))

    def of(self, key: bytes) -> KeyHistory:
        """The history of a row."""
        found = self.keys.get(key)
        if found is None:
            found = self.keys[key] = KeyHistory()
        return found

    def minted(
        self,
        request: PutRequest,
        key: bytes,
        record: bytes,
        held: bytes | None,
        wall_ms: int = 0,
        *,
        first: Minted | None = None,
        shown: int = 0,
        position: int | None = None,
        by: NodeId | None = None,
    ) -> Minted | None:
        """A coordinator turned ``held`` into ``record`` for one name of a request, at this time of
        its wall clock. ``first``: what it made of it before; ``shown``: what it has heard of since;
        ``position``: which write of the request it is, if that repeats the name.
        """
        history = self.of(key)
        state = records.decode(record)
        if position is None:
            position = request.names.index(key[ROW_PREFIX_BYTES:])
        token = request.contexts[position] if request.contexts else b""
        here = records.context_of(held) if held else {}
        told = history.told_by(token) if token else here
        new = [v for v in state.versions if not covers(here, v.dot) and not covers(told, v.dot)]
        entitled = history.known(here) | (history.known_by(token) if token else shown)
        saw = history.known_by(token) if token else entitled
        if FLOOR in state.context:
            # The floor stands for the merged version vectors, and not for the dot of a receipt. The
            # coordinator may never have got that write, nor learnt which versions it replaced.
            merged = entitled & (history.known(here) | history.known(told) | shown)
            lost = merged if by in self.former else 0
            history.raise_floor(state.context[FLOOR], merged, lost | saw & ~history.known(here))
        claimed = history.known(state.context)
        if first is not None:
            # Made again beside a concurrent write that had replaced the first one, it keeps that.
            saw &= ~history.seen(record).present
        # A core may have been refused what a second look at its disk shows: it saw what it claims.
        minted = None
        if len(new) == 1:
            context = records.context_bytes(record)
            # A receipt's write is replaced even where it is unknown, by a dot entry.
            named = history.named_by(token) if own_dot(token) else None
            replaced = saw & (claimed | (named.bit if named else 0))
            minted = history.add(new[0], context, replaced, self.now_ns())
        if minted is None:
            self.report(Rule.ERASURE, key, f"a write without a name of its own, among {new}")
            return None
        after = history.seen(record)
        expires_ms = wall_ms + request.ttl_ms if request.ttl_ms else request.expires_ms
        if first is not None:
            expires_ms = first.version.expires_ms
        out = by in self.former or by in self.unwarned
        mint = Mint(key, history, minted, entitled, claimed, after, expires_ms, first, shown, out)
        for checker in self.checkers:
            checker.on_mint(mint)
        return minted

    def newest_time(self) -> int:
        """The hybrid time of the newest write."""
        minted = (each for history in self.keys.values() for each in history.minted)
        return max((each.version.dot.time for each in minted), default=0)

    def forgotten(self, key: bytes, record: bytes | None, wall_ms: int) -> None:
        """An owner takes this row away, for whom it is so late."""
        history, seen = self.of(key), self.of(key).seen(record)
        history.collected |= seen.known
        history.buried |= seen.known & ~seen.present
        history.evicted_everywhere |= seen.removed & history.evicted
        for checker in self.checkers:
            checker.on_collected(key, history, seen, wall_ms)

    def removed(self, removal: Removal) -> int:
        """A member frees the values of a row. Returns the writes that it evicts."""
        for checker in self.checkers:
            checker.on_removal(removal)
        return self.of(removal.key).remove(removal.before, removal.wall_ms)

    def stored(self, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """A store replaces a row."""
        history = self.keys.get(key)
        if history and (history.evicted or history.in_hints or history.floors):
            for checker in self.checkers:
                checker.on_stored(key, history, history.seen(before), history.seen(after))

    def answered(self, rows: list[bytes], done: PutDone | GetDone) -> None:
        """A user got an answer for these rows."""
        for checker in self.checkers:
            checker.on_answer(rows, done)

    def lost_a_copy(self) -> None:
        """A member's disk is gone, with all that it held."""
        self.lost_ns = self.now_ns()
        for history in self.keys.values():
            history.excused = (1 << len(history.minted)) - 1

    def refused(self, asked: Asked, reason: str, *, context: bool = False) -> None:
        """A user was told that one row of a put was not written."""
        refused = Refused(asked, self.of(asked.key), reason, context)
        for checker in self.checkers:
            checker.on_refused(refused)

    def coalesced(self, asked: Asked) -> None:
        """A later put of the same user has replaced this one before it was sent. That one is
        judged by its own receipt."""
        made = (it.version.value for it in self.of(asked.key).minted)
        if asked.token or (asked.value and asked.value in made):
            self.report(Rule.ACKNOWLEDGED, asked.key, f"{asked.value!r} passes for coalesced")

    def acknowledged(
        self,
        asked: Asked,
        done: PutDone,
        position: int,
        copies: list[tuple[str, bytes | None]],
        owners: tuple[NodeId, ...] = (),
    ) -> None:
        """A user got this answer for one row of a put; ``copies``: what the replicas have that it
        names. A stand-in is no owner, so what it holds meets no quorum: a sloppy answer promises
        nothing to those who read."""
        self.writes += 1
        history, token = self.of(asked.key), done.contexts[position]
        if found := self.found.get((asked.key, asked.value, token)):
            history.quorum |= found.pop()
            history.quorum_at.append((self.now_ns(), history.quorum))
            return
        minted = history.named_by(token)
        known = 0
        if minted is not None:
            history.give(token, minted.saw | minted.bit)
            known = history.known_by(token) | minted.bit
            history.acknowledged |= minted.bit
            if done.sloppy and asked.level in SLOPPY and {*owners}.isdisjoint(done.replicas):
                history.in_hints |= minted.bit
            for target in map(NodeId, done.hinted):
                history.promised[target] = history.promised.get(target, 0) | minted.bit
        replaces = 0
        is_sloppy = done.sloppy and asked.level in SLOPPY
        if not is_sloppy and _meets(self.strict(asked.level), owners):
            history.quorum |= known
            history.quorum_at.append((self.now_ns(), history.quorum))
            replaces = 0 if asked.token else asked.before
            history.replaced |= replaces
        if minted is not None:
            # A member may have lost the write while the receipt was on its way.
            copies = [it for it in copies if self.forgot_ns.get(it[0], -1) < minted.at_ns]
        told = Acknowledged(asked, history, minted, known, done, copies, owners, replaces)
        for checker in self.checkers:
            checker.on_acknowledged(told)
        if asked.level == Consistency.ALL:
            history.everywhere[done.epoch] = history.everywhere.get(done.epoch, 0) | known

    def read_begins(self, key: bytes, level: int) -> Read:
        """What a read that starts now has to know."""
        history, may_be_sloppy = self.of(key), level in SLOPPY
        level, must_know = self.strict(level), 0
        if level == Consistency.ALL:
            must_know = history.quorum | history.lasting & ~history.in_hints
        elif level == Consistency.QUORUM:
            must_know = history.quorum
        here = dict(history.everywhere)
        replaced, evicted = 0, history.evicted_everywhere
        if level in (Consistency.QUORUM, Consistency.ALL):
            replaced, evicted = history.replaced, evicted | history.evicted_before()
        buried, now_ns = history.buried, self.now_ns()
        return Read(key, level, must_know, here, buried, replaced, now_ns, evicted, may_be_sloppy)

    def may_show_collected(self, done: GetDone) -> bool:
        """Whether an answer is from a member that cannot know that it has missed a collection."""
        is_alone = len(done.replicas) == 1 or done.sloppy
        shown = product(done.replicas, done.records) if is_alone else ()
        return not (
            self.former.isdisjoint(done.replicas) and self.unnoticed.keys().isdisjoint(shown)
        )

    def read_ends(self, read: Read, record: bytes, done: GetDone) -> None:
        """A user got this record."""
        self.reads += 1
        history = self.of(read.key)
        alone = done.replicas[0] if len(done.replicas) == 1 or done.sloppy else b""
        if self.unnoticed.get((alone, record), -1) >= read.began_ns or not done.has_owner:
            read = read._replace(everywhere={})
        if self.may_show_collected(done):
            read = read._replace(buried=0, evicted=0)
        if done.sloppy:
            read = read._replace(must_know=0, replaced=0, evicted=0)
        seen = history.seen(record)
        history.shown |= seen.known
        history.give(token_of(record, bytes(SEAL_BYTES)), seen.known)
        for checker in self.checkers:
            checker.on_read(read, history, seen, done)

    def handed_over(self, key: bytes, copies: dict[NodeId, bytes]) -> None:
        """All replicas of a row, when all hints are gone."""
        for checker in self.checkers:
            checker.handed_over(key, self.of(key), copies)

    def at_the_end(self, key: bytes, copies: list[bytes | None]) -> None:
        """All replicas of a row, when everything has healed and was repaired."""
        for checker in self.checkers:
            checker.at_the_end(key, self.of(key), copies)


def _meets(level: int, owners: tuple[NodeId, ...]) -> bool:
    """Whether each majority of the owners has a replica that the receipt counts."""
    if level == Consistency.LOCAL_QUORUM:
        return False
    groups = (owners, owners.next_owners) if type(owners) is JointOwners else (owners,)
    return level in (Consistency.QUORUM, Consistency.ALL) or (
        bool(owners)
        and all(level >= replicas_needed(Consistency.QUORUM, len(group)) for group in groups)
    )
