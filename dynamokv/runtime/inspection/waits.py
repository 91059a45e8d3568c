"""Wait sampling: finds out why a call was slow, at no cost to the calls themselves.

A timer calls ``sample``, which notes what the member's requests wait for at that moment: the disk,
a peer, a lease holder, room in the store, the queue of calls, or the member's start. A wait that
lasts becomes a *span* in a log. Later, ``blame`` looks up the spans of a slow call by its key and
its time.

Rules:
    - A wait is logged once two samples in a row have seen it. So fast requests leave no trace.
    - If the timer itself is late, the event loop could not run. That time is blamed on the GIL if
      other threads computed meanwhile, and otherwise counts as a stall. It is not blamed on a peer
      or the disk, because their answer may have been there all along.
    - An idle member samples seldom, because these wake-ups would be most of its work.
    - Times are those of the wall clock, in seconds, because other processes ask about them.
"""

from __future__ import annotations

import time
from array import array
from collections import defaultdict, deque
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice, takewhile
from typing import Any, Final
from zlib import crc32

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records.keys import ROW_PREFIX_BYTES
from dynamokv.ring.record import replicas_of
from dynamokv.runtime.calls.observer import SHARE_MIN, SLOW_SECONDS, names_of
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.util.classes import NamedTuple
from dynamokv.util.gil import HAS_GIL

SAMPLE_SECONDS: Final = SLOW_SECONDS / 2

IDLE_AFTER_SECONDS: Final = 60.0
IDLE_SAMPLE_SECONDS: Final = 1.0
"""A member is idle after ``IDLE_AFTER_SECONDS`` without work, and then samples only every
``IDLE_SAMPLE_SECONDS``."""

IDLE_COMMITS: Final = 4
"""A burst of up to this many commits does not count as work. Even an idle member commits for its
background jobs, but less than once a second, and at most this many times in a row."""

LATE_SECONDS: Final = 0.008
"""The timer counts as late only beyond this. A shorter delay is just one wait for the GIL, or an
ordinary round of the loop."""

SPANS_MAX: Final = 1024
REQUESTS_MAX: Final = 32
NAMES_MAX: Final = 256
"""The log keeps ``SPANS_MAX`` waits. A sample looks at the ``REQUESTS_MAX`` oldest requests of each
kind, and notes at most ``NAMES_MAX`` keys of each request."""


class Blame(NamedTuple):
    """What was waited for, and at which members."""

    cause: str
    members: tuple[bytes, ...]


@dataclass(slots=True)
class _WaitSpan:
    """One wait. ``names``: the checksums of the keys that have waited; empty for a wait that
    concerns all keys."""

    blame: Blame
    since: float
    until: float
    names: Sequence[int] = ()

    def within(self, since: float, until: float) -> float:
        """How many seconds of this wait lie between ``since`` and ``until``."""
        return max(0.0, min(until, self.until) - max(since, self.since))


type _Sighting = tuple[Hashable, Blame, Any]
"""A wait that a sample has seen: its identity, its cause, and its message or None."""


class WaitLog:
    """The recent waits of one member."""

    def __init__(self, runtime: MemberRuntime) -> None:
        self._runtime = runtime
        self._spans: deque[_WaitSpan] = deque(maxlen=SPANS_MAX)
        self._stalls: deque[_WaitSpan] = deque(maxlen=SPANS_MAX)
        # The waits of the last sample, each with its span; None if it was seen only once.
        self._seen: dict[Hashable, _WaitSpan | None] = {}
        # When this log began, when the last sample was taken, and when the member last had work.
        self._started = self._sampled = self._worked = time.time()
        self._calls = self._commits = 0  # the totals at the last sample
        self._commit_level = 0.0  # rises by one with each commit, and falls by one each second
        self._interval = SAMPLE_SECONDS
        self._cpu = _cpu_of_others()

    def sample(self) -> float:
        """Note the present waits. Returns the seconds until the next sample is due."""
        now = time.time()
        cpu = _cpu_of_others()
        last = self._sampled
        if (late := now - last - self._interval) > LATE_SECONDS:
            cause = "gil" if HAS_GIL and cpu - self._cpu > late * SHARE_MIN else "stall"
            # The delay began before the timer was due, so it is estimated at twice the lateness.
            since = max(last, now - 2 * late)
            self._stalls.append(_WaitSpan(Blame(cause, (self._runtime.node_id,)), since, now))
        self._sampled = now
        self._cpu = cpu
        before = self._seen
        self._seen = {}
        for identity, blame, message in _waits(self._runtime):
            key = identity, blame
            span = before.get(key)
            # A wait is taken to begin half an interval before the first sample that has seen it,
            # and to end half an interval after the last one.
            if span is None and key in before:
                span = _WaitSpan(blame, last - SAMPLE_SECONDS / 2, now, _checksums(message))
                self._spans.append(span)
            if span is not None:
                span.until = now + SAMPLE_SECONDS / 2
            self._seen[key] = span
        self._note_work(now, now - last)
        is_idle = now > self._worked + IDLE_AFTER_SECONDS
        self._interval = IDLE_SAMPLE_SECONDS if is_idle else SAMPLE_SECONDS
        return self._interval

    def _note_work(self, now: float, seconds: float) -> None:
        """Note in ``_worked`` when the member last had work. Three things count as work: a logged
        wait; a call of this host, unless it is a watch's poll; and more commits than background
        jobs make. If only the disk was busy, the time of the last write is noted instead of the
        present time. So removing tombstones a minute after a delete does not count as new work."""
        runtime = self._runtime
        # The number of calls so far: each call and each poll takes the next ticket.
        calls = runtime.calls.last_ticket - runtime.calls.polls_made
        commits = runtime.committer.commits
        level = max(0.0, self._commit_level - seconds) + commits - self._commits
        self._commit_level = min(level, IDLE_COMMITS)
        causes = {span.blame.cause for span in self._seen.values() if span}
        if calls != self._calls or causes - {"disk"}:
            self._worked = now
        elif causes or level > IDLE_COMMITS:
            written = wall_ms_of(runtime.core.state.hybrid.last) / 1000
            self._worked = max(self._worked, min(now, written))
        self._calls = calls
        self._commits = commits

    def blame(self, name: bytes, since: float, until: float) -> Blame | None:
        """What a request for this name waited for longest in this time, if that is known."""
        if since < self._started < until:
            return Blame("start", (self._runtime.node_id,))
        recent = takewhile(lambda stall: stall.until > since, reversed(self._stalls))
        stalls = [stall for stall in recent if stall.since < until]
        spans = [span for span in self._spans if span.until > since and span.since < until]
        checksum = crc32(name)
        waits = [span for span in spans if checksum in span.names]
        if waits:
            # Until the request was first seen, it may have waited for its turn.
            first_seen = waits[0].since
            queued = [span for span in spans if span.blame.cause in ("queue", "start")]
            waits += [replace(span, until=min(span.until, first_seen)) for span in queued]
        else:  # No sample has seen the request, so only the waits of the whole member count.
            waits = [span for span in spans if not span.names]
        seconds = _durations(waits, stalls, since, until)
        # A cause is named only if the waits explain more than this share of the call's duration.
        is_known = seconds and sum(seconds.values()) > (until - since) * SHARE_MIN
        return max(seconds, key=seconds.__getitem__) if is_known else None


def _durations(
    waits: Iterable[_WaitSpan], stalls: list[_WaitSpan], since: float, until: float
) -> dict[Blame, float]:
    """The seconds that each cause has taken of this time. Waits that overlap, as those of two
    requests for one key, count once."""
    seconds = defaultdict[Blame, float](float)
    counted_until = dict[Blame, float]()
    for stall in stalls:
        seconds[stall.blame] += stall.within(since, until)
    for wait in waits:
        start = max(wait.since, counted_until.get(wait.blame, since))
        end = min(wait.until, until)
        if start < end:
            counted_until[wait.blame] = end
            seconds[wait.blame] += end - start - sum(stall.within(start, end) for stall in stalls)
    return seconds


def _cpu_of_others() -> float:
    return time.process_time() - time.thread_time()


def _checksums(message: Any) -> Sequence[int]:
    """The checksums of the names in a message, or in its row keys."""
    names = names_of(message) or (key[ROW_PREFIX_BYTES:] for key in getattr(message, "keys", ()))
    return array("L", map(crc32, islice(names, NAMES_MAX)))


def _waits(runtime: MemberRuntime) -> Iterator[_Sighting]:
    """All that the member waits for now, from each place in which a request can wait.

    The places are, in this order: operations that lack answers; answers that are held back for the
    holders of read leases; writes that need room in the store; failed calls before their retry; the
    job at the disk; the member's start; and the queue of unsent calls.
    """
    core = runtime.core
    state = core.state
    here = (state.node_id,)
    for id, operation in islice(core.pending.operations.items(), REQUESTS_MAX):
        if names_of(operation.request) and (awaited := _awaited(state, operation)):
            blame = Blame("disk", here) if state.node_id in awaited else Blame("peer", awaited)
            yield id, blame, operation.request
    for held, holders in islice(state.leases.waiting(), REQUESTS_MAX):
        yield held.id, Blame("lease", tuple(holders)), held.request
    for write in core.eviction.waiting_writes[:REQUESTS_MAX]:
        yield write.origin, Blame("room", here), write.message
    for ticket, call in islice(core.pending.retries.waiting.items(), REQUESTS_MAX):
        if names := names_of(call.request):
            _, its_owners = state.ring.locate(names[0])
            absent = tuple([owner for owner in its_owners if owner not in state.peers.up])
            yield ticket, Blame("peer", absent), call.request
    if runtime.committer.job is not None:
        yield runtime.committer.job, Blame("disk", here), None
    if not runtime.startup.over:
        yield None, Blame("start", here), None
    if runtime.calls.queue:
        yield None, Blame("queue", here), None


def _awaited(state: ExtendedState, operation: Any) -> tuple[bytes, ...]:
    """The members whose answers the caller of an operation waits for, this one included."""
    if isinstance(operation, FastOperation):  # ``yes``: those that have answered
        return tuple([peer for peer in operation.asked if peer not in operation.yes])
    if operation.replied:
        return ()
    owners = replicas_of(state.ring.locate(names_of(operation.request)[0])[1])
    return tuple(filter(operation.waits_for, owners))
