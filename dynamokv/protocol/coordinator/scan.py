"""Range scans: lists keys page by page, each merged from a read quorum of the owners.

Rows are ordered by partition, then by name. That order never changes, so a position in it stays
valid whatever happens to the members.

Rules:
    - Each page asks a quorum of the owners of its partitions, because one owner may have missed
      writes. It ends where the shortest answer ends.
    - If an owner refuses or is late, or the owners change, the page begins again. A page has no
      effects, so nothing is lost by that.
    - Pages are background work. They are not among the pending requests: a page that waits for the
      background rate would count as a slow request, and lower the rate.
    - This node reads its own rows last. They show what it has deleted and collected, and that is
      left out of the other answers, as in a read (``get.py``).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.coordinator.quorum import Quorum, Verdict, quorum_of
from dynamokv.protocol.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.ownership import NO_OWNERS
from dynamokv.protocol.process_state import NotAsked
from dynamokv.protocol.replica import read_rows, serve_scan
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import record as records
from dynamokv.wire.keys import partition_of, partition_range
from dynamokv.wire.messages import FailedCode, Scan, Scanned

PAGE_BYTES: Final = limits.SCAN_PAGE_BYTES // 4
"""What a full page costs of the background rate: the time of its rows, on all members together."""

ATTEMPT_SECONDS: Final = 0.5
"""How long an attempt waits for its answers. It doubles each time."""

AGAIN_SECONDS: Final = 0.05
"""Pause after an owner has refused."""


class _Page:
    """One page, which a client or this process waits for.

    Attributes:
        id: of the questions of the last attempt.
        version: of these questions.
        due: when the next attempt begins, in the clock's monotonic seconds.
        quorum: the owners of this attempt.
        waiting: owners that have not answered.
        answers: by owner.
        failed: owners that did not answer an earlier attempt; they are asked last.
    """

    def __init__(self, origin: Origin, scan: Scan, deadline: float) -> None:
        self.origin = origin
        self.scan = scan
        self.deadline = deadline
        self.id = self.version = 0
        self.due = 0.0
        self.timeout = ATTEMPT_SECONDS
        self.quorum = Quorum(NO_OWNERS, 0)
        self.waiting: list[NodeId] = []
        self.answers: dict[NodeId, Scanned] = {}
        self.failed: set[NodeId] = set()


class Scans:
    def __init__(self, state: NodeState, new_id: Callable[[], int]) -> None:
        self._state = state
        self._new_id = new_id
        self._pages: list[_Page] = []

    def __len__(self) -> int:
        return len(self._pages)

    @property
    def due(self) -> float:
        """When ``tick`` has something to do, in the clock's monotonic seconds."""
        return min([page.due for page in self._pages], default=math.inf)

    def serve(self, state: NodeState, peer: bytes, scan: Scan) -> list[Effect]:
        """Show this node's own rows, or gather a page for a client."""
        return (
            serve_scan(state, peer, scan) if scan.own else self.begin(Origin(peer, scan.id), scan)
        )

    def begin(self, origin: Origin, scan: Scan) -> list[Effect]:
        state, now = self._state, self._state.clock.monotonic()
        until = min(scan.until, len(state.owners))
        scan = scan._replace(own=True, until=until)
        if not scan.partitions:
            return [answer(origin, Scanned(origin.id, partition_range(until)[0], [], []))]
        page = _Page(origin, scan, now + scan.budget_ms / 1000)
        if len(self._pages) >= limits.EXCHANGE_LISTINGS_MAX:
            text = f"this member already serves {len(self._pages)} key listings, which is its limit"
            refused = state.overloaded(Refusal("overloaded_requests", text))
            return [answer(origin, page.quorum.failed_as(origin.id, *refused))]
        self._pages.append(page)
        return self._ask(page, now)

    def tick(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for page in [page for page in self._pages if page.due <= now]:
            for owner in page.waiting:
                page.quorum.fail(owner, "no answer in time")
            page.failed.update(page.waiting)
            effects += self._ask(page, now)
        return effects

    def forget(self, ticket: int) -> list[Effect]:
        """Drop the page that the application no longer waits for."""
        for page in [page for page in self._pages if page.origin == (LOCAL, ticket)]:
            self._end(page)
        return []

    def _ask(self, page: _Page, now: float) -> list[Effect]:
        """Begin an attempt, if the background rate allows it."""
        state, scan = self._state, page.scan
        self._void(page)
        if now >= page.deadline:
            return self._fail(
                page,
                FailedCode.READ_FAILED,
                "a page of the key listing was not complete before the timeout",
            )
        if not state.load.background_rate.take(now, PAGE_BYTES):
            page.due = min(now + state.load.background_rate.pause(now), page.deadline)
            return []
        firsts = [partition_range(partition)[0] for partition in scan.partitions]
        page.id, page.version = self._new_id(), state.version
        page.quorum = quorum = quorum_of(Consistency.QUORUM, *state.owner_sets(firsts))
        reachable = self._reachable(page)
        if quorum.verdict is Verdict.LOST:
            return self._fail(page, *quorum.why_not(state))
        asked = reachable[: quorum.missing((), reachable)]
        page.waiting, page.answers = asked, {}
        page.due = min(now + page.timeout, page.deadline)
        page.timeout *= 2
        state.calls[page.id] = partial(self._on_answer, page)
        budget_ms = max(1, round((page.deadline - now) * 1000))
        message = scan._replace(id=page.id, epoch=page.version, budget_ms=budget_ms)
        effects: list[Effect] = [Send(peer, message) for peer in asked if peer != state.node_id]
        return effects or self._finish(page)

    def _reachable(self, page: _Page) -> list[NodeId]:
        """The owners that can be asked, the preferred ones first."""
        state, quorum, found = self._state, page.quorum, list[NodeId]()
        cannot_read = state.unprepared.union(state.trees.unreadable)
        for owner in quorum.owners:
            why_not = state.why_not(owner)
            if owner == state.node_id:
                why_not = None if cannot_read.isdisjoint(page.scan.partitions) else NotAsked.DOWN
            if why_not:
                quorum.leave_out(owner, why_not)
            else:
                found.append(owner)
        turn = page.id % len(found) if found else 0
        found = found[turn:] + found[:turn]
        found.sort(key=lambda it: (it in page.failed, it != state.node_id, it in state.slow))
        return found

    def on_refresh(self, id: int, peer: bytes) -> None:
        """A peer has refused a question, because it knows later owners."""
        for page in self._pages:
            if page.id == id and peer in page.waiting:
                self._retry(page, NodeId(peer))

    def _on_answer(self, page: _Page, peer: bytes, message: Any) -> list[Effect]:
        owner = NodeId(peer)
        if owner not in page.waiting:
            return []
        if type(message) is not Scanned or message.following <= page.scan.start:
            self._retry(page, owner)
            return []
        page.waiting.remove(owner)
        page.answers[owner] = message
        return [] if set(page.waiting) - {self._state.node_id} else self._finish(page)

    def _finish(self, page: _Page) -> list[Effect]:
        """All others have answered: add this node's own rows, and reply."""
        state, me, rows = self._state, self._state.node_id, dict[bytes, bytes]()
        if page.version != state.version:
            # This node may own less than when it chose the owners.
            self._void(page)
            page.due = 0.0
            return []
        here = me in page.waiting
        following = min([it.following for it in page.answers.values()], default=b"\xff")
        if here:
            try:
                own = read_rows(state, page.scan)
            except StorageError:
                self._retry(page, me)
                return []
            rows = dict(zip(own.keys, own.records, strict=True))
            following = min(following, own.following)
        merged = {key: record for key, record in rows.items() if key < following}
        for owner, answered in page.answers.items():
            try:
                for key, record in zip(answered.keys, answered.records, strict=True):
                    if key >= following or record == merged.get(key):
                        continue
                    records.check(record)
                    if here and me in state.holders(partition_of(key)):
                        record = state.horizons.believe(key, record, rows.get(key, records.ABSENT))
                    if record:
                        merged[key] = records.join_records(merged.get(key), record)
            except ValueError:
                state.counters["poison_records"] += 1
                self._retry(page, owner)
                return []
        self._end(page)
        keys = sorted(merged)
        self._give_back(len(keys) + len(page.scan.partitions))
        shown = [merged[key] for key in keys]
        return [answer(page.origin, Scanned(page.origin.id, following, keys, shown))]

    def _give_back(self, steps: int) -> None:
        """Each page is paid for as a full one. Give back what this one did not use."""
        unused = max(0.0, 1 - steps / (2 * limits.SCAN_PAGE_ITEMS))
        now = self._state.clock.monotonic()
        self._state.load.background_rate.spend(now, -round(PAGE_BYTES * unused))

    def _retry(self, page: _Page, failed: NodeId) -> None:
        """This owner cannot answer: ask others soon."""
        page.failed.add(failed)
        self._void(page)
        page.due = self._state.clock.monotonic() + AGAIN_SECONDS

    def _void(self, page: _Page) -> None:
        """Ignore answers to the present attempt from now on."""
        self._state.calls.pop(page.id, None)
        page.waiting = []

    def _end(self, page: _Page) -> None:
        self._void(page)
        self._pages.remove(page)

    def _fail(self, page: _Page, code: FailedCode, detail: str) -> list[Effect]:
        self._end(page)
        return [answer(page.origin, page.quorum.failed_as(page.origin.id, code, detail))]
