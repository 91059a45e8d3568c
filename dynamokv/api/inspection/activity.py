"""What ``dynamokv top`` shows: the hot keys and slow calls of a whole ring.

Members count keys only while they are being asked for the counts. So this module polls all members,
and adds up their answers. An answer has three kinds of counts ("local" reads, other "reads", and
"writes"), and slow calls. Each slow call comes with its *blame*: what it has waited for, and at
which members.

The methods that return a ``Call`` are generators for a driver: they yield requests and receive the
replies, or yield the seconds of a pause.

Rules:
    - A question makes a member ask its clients, and its *workers* (the other processes of its host
      that share it). Their counts are in the member's next answer. So a complete count takes two
      questions.
    - If a call has waited for another member (the cause "peer"), that member is asked what it has
      waited for, such as its disk. A client knows only that it has waited for the ring (the cause
      "ring"), so the owners of the call's key are asked.
    - One search for the partition keys with the most items runs in the time between the questions.
"""

from __future__ import annotations

import os
from collections import defaultdict
from typing import Any, Final

from dynamokv.api.inspection.partition_keys import WidthSearch
from dynamokv.api.inspection.questions import Inquiry, key_fields
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.runtime.calls.observer import cause_in_caller
from dynamokv.runtime.calls.sampling import KeyCounts
from dynamokv.wire.messages.inspection import InspectTopic, SlowCall

ROUND_SECONDS: Final = 1.0
"""The longest time between two questions. Members stop counting if the questions stop."""

REPORT_SECONDS: Final = 0.1
"""The time that workers and clients get to send their counts."""


class RingActivity:
    """One run of ``top``. ``limit`` is the most rows in each list of the result."""

    def __init__(self, store: BaseStore, limit: int) -> None:
        state = store._session.running().state
        self._inquiry = Inquiry(state)
        self._now = state.clock.monotonic
        self._id = os.urandom(8)  # members answer with what is new since this id last asked
        self._limit = limit
        self._counts = defaultdict[str, KeyCounts](KeyCounts)
        self._widths = WidthSearch(self._inquiry, state, limit)
        self._since = 0.0
        self._unanswered: dict[str, str] = {}
        self._slow: dict[SlowCall, tuple[str, list[bytes]]] = {}  # the latest, with their blames
        self._described: dict[SlowCall, dict[str, Any]] = {}

    def begin(self) -> Call[None]:
        """Switch the sampling on. Raises if no member answers."""
        self._since = yield from self._collect()
        if not self._counts:
            raise self._inquiry.error()
        self._counts.clear()

    def measure(self, seconds: float) -> Call[dict[str, Any]]:
        """Wait until these seconds have passed since ``begin`` or the last result. Returns the
        rates in that period, and the slow calls."""
        while (left := self._since + seconds - REPORT_SECONDS - self._now()) > ROUND_SECONDS:
            yield from self._spend(ROUND_SECONDS)
            yield from self._poll()
        yield from self._spend(left)
        since = self._since
        self._since = yield from self._collect()
        counts = self._counts
        self._counts = defaultdict(KeyCounts)
        unanswered = self._unanswered
        self._unanswered = {}
        known = self._described
        self._described = {}
        for call, blame in self._slow.items():
            self._described[call] = known.get(call) or (yield from self._describe(call, *blame))
        return self._rates(counts, self._since - since) | {
            "slow_calls": [*self._described.values()],
            "widest_partition_keys": self._widths.widest.summary(),
            "widest_complete": self._widths.is_complete,
            "unanswered": unanswered,
        }

    def _spend(self, seconds: float) -> Call[None]:
        """Let these seconds pass, and use them for the search of the widest partition keys: those
        with the most items."""
        until = self._now() + seconds
        yield from self._widths.go_on(until)
        yield until - self._now()

    def _collect(self) -> Call[float]:
        """Fetch all counts, and return the time at which their period ends."""
        yield from self._poll()
        yield REPORT_SECONDS
        until = self._now()
        yield from self._poll()
        return until

    def _poll(self) -> Call[None]:
        answers = yield from self._inquiry.ask_all(InspectTopic.ACTIVITY, self._id)
        self._unanswered |= self._inquiry.unanswered()
        for answer in answers.values():
            for kind, counts in answer["counts"].items():
                self._counts[kind].add(*counts)
            self._slow |= {SlowCall(*call): blame for call, blame in answer["slow_calls"]}
        latest = sorted(self._slow, key=lambda it: -(it.since_ms + it.duration_ms))[: self._limit]
        self._slow = {call: self._slow[call] for call in latest}

    def _rates(self, counts: dict[str, KeyCounts], seconds: float) -> dict[str, Any]:
        local = counts["local"]
        asked = counts["reads"]
        writes = counts["writes"]
        reads = local.total + asked.total

        def row(name: bytes, count: int, total: int) -> dict[str, Any]:
            return key_fields(name) | {"per_second": count / seconds, "share": count / total}

        return {
            "seconds": seconds,
            "reads_per_second": reads / seconds,
            "writes_per_second": writes.total / seconds,
            "reads": [
                row(name, count, max(count, reads)) | {"local_share": local.by_name[name] / count}
                for name, count in (local.by_name + asked.by_name).most_common(self._limit)
            ],
            "writes": [row(*it, writes.total) for it in writes.by_name.most_common(self._limit)],
        }

    def _describe(self, call: SlowCall, cause: str, members: list[bytes]) -> Call[dict[str, Any]]:
        cause, members = yield from self._follow(call, cause, members)
        return key_fields(call.name) | {
            "began": call.since_ms / 1000,
            "seconds": call.duration_ms / 1000,
            "action": call.action,
            "keys": call.keys,
            "process": call.process,
            "waited_for": cause,
            "at": [*map(self._inquiry.address_of, members)],
        }

    def _follow(
        self, call: SlowCall, cause: str, members: list[bytes]
    ) -> Call[tuple[str, list[bytes]]]:
        """The cause at the end of a chain of members that have waited for each other."""
        inquiry = self._inquiry
        asked = set[bytes]()
        span_ms = call.since_ms, call.since_ms + call.duration_ms
        while cause in ("peer", "ring") and not asked.issuperset(members):
            # For "ring", the members are the owners of the key. They do not count as asked, so that
            # one owner's wait for another is still followed.
            if cause == "peer":
                asked.update(members)
            present = [it for it in members if it not in inquiry.failures]
            answers = yield from inquiry.ask(present, InspectTopic.WAITS, call.name, span_ms)
            if blames := [it["blame"] for it in answers.values() if it["blame"]]:
                cause, members = blames[0]
            elif cause == "ring":
                # No owner reports a wait. If the caller's process has used much CPU time meanwhile,
                # the cause is the GIL. Otherwise the cause is the owners that have not answered, if
                # there are any.
                absent = [it for it in members if it not in answers]
                own = cause_in_caller(call)
                return ("peer", absent) if absent and own == "unknown" else (own, [])
        return cause, members
