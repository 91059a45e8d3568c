"""What a member tells the command ``top``: the hot keys and the slow calls of its own process, of
its workers (the other processes of its host that use it), and of the clients that report to it.

An *asker* is one run of ``top``, which sends an ``Inspect`` again and again. While there is one,
the member samples keys: it sets *taps*, which wrap methods that calls pass through. *Reporters* are
workers and clients. They send their slow calls, and samples of the reads that their own caches have
answered (*local* reads). A ``Blame`` says what a slow call has waited for, and at which members.

The base class collects this process's own slow calls in ``_unreported``, and its ``_local_reads``.
Its ``_taps.set(target, name, tap)`` makes calls of that method go to ``tap``, with the original
method as the first argument, until ``_taps.remove()``.

Rules:
    - A request counts at the member where it enters the ring, and a local read in its own process.
      So nothing counts twice.
    - Each asker has its own counts, and has to ask again within ``LOOK_SECONDS``. Without askers,
      no key is sampled.
    - A slow call gets its cause when it arrives, because the log of waits is soon overwritten. A
      client's slow call gets the cause ``ring``, and the asker then asks the key's owners for the
      real one.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv.protocol.base.effects import Observe, Send
from dynamokv.records.keys import partition_of
from dynamokv.runtime.calls.observer import SLOW_CALLS_MAX, CallObserver, cause_in_caller, names_of
from dynamokv.runtime.calls.sampling import KeyCounts, KeySample
from dynamokv.runtime.inspection import stored
from dynamokv.runtime.inspection.reporter import GREETING_SECONDS
from dynamokv.runtime.inspection.waits import SAMPLE_SECONDS, Blame, WaitLog
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.wire import messages as m
from dynamokv.wire.messages import inspection as wire
from dynamokv.wire.messages.atomic import READ
from dynamokv.wire.schema import is_write

LOOK_SECONDS = 5.0
"""Sampling goes on for this long after a question. That is longer than an asker waits for a member
that does not answer, so such a member does not interrupt the sampling at the others."""

ASKERS_MAX: Final = 16
REPORTERS_MAX: Final = 4096

BLAMES_PER_SAMPLE: Final = 8
"""The most slow calls whose cause is looked up in one round of the loop. The limit is low, because
the loop is already busy when many calls are slow."""


class _Asker:
    """What one ``top`` has not been told yet.

    Attributes:
        until: the loop's time at which it is forgotten, unless it asks again.
        slow_calls: how many slow calls had been logged when it last asked.
        counts: the sampled keys since then.
    """

    def __init__(self, until: float, slow_calls: int) -> None:
        self.until = until
        self.slow_calls = slow_calls
        self.counts = {kind: KeyCounts() for kind in ("local", "reads", "writes")}


class MemberObserver(CallObserver):
    """The observer of a member. It answers each ``Inspect``."""

    def __init__(self, runtime: MemberRuntime) -> None:
        super().__init__(runtime.hooks.local_copies)
        self._runtime = runtime
        self._waits = WaitLog(runtime)
        self._samples = {"local": self._local_reads, "reads": KeySample(), "writes": KeySample()}
        self._askers: dict[bytes, _Asker] = {}
        # The key is a reporter's route, and whether it is a client. The value is the time of its
        # last report, and the function that sends it a message.
        self._reporters = OrderedDict[tuple[bytes, bool], tuple[float, Callable[[Any], None]]]()
        self._slow: deque[tuple[wire.SlowCall, Blame]] = deque(maxlen=SLOW_CALLS_MAX)
        self._logged = 0  # all slow calls so far, of which ``_slow`` has the latest
        self._topics = {
            **stored.topics(runtime.core),
            wire.InspectTopic.ACTIVITY: self._activity,
            wire.InspectTopic.WAITS: self._waited_for,
        }
        runtime.executor.handle(Observe, self._on_message)
        runtime.background.every("waits", SAMPLE_SECONDS, self._tick, exact=True)

    def on_report(
        self,
        route: bytes,
        report: wire.ReadSample | wire.SlowCall,
        send: Callable[[bytes, Any], None],
        *,
        of_client: bool = False,
    ) -> None:
        """Take the report of a worker, or of a client."""
        if isinstance(report, wire.SlowCall):
            ring = self._runtime.state.ring
            if not of_client:
                self._unreported.append(report)
            elif ring.owners:
                row_key, _ = ring.locate(report.name)
                self._log(report, Blame("ring", ring.owners[partition_of(row_key)]))
            return
        self._reporters[route, of_client] = self._runtime.loop.time(), partial(send, route)
        self._reporters.move_to_end((route, of_client))
        if len(self._reporters) > REPORTERS_MAX:
            self._reporters.popitem(last=False)
        for asker in self._askers.values():
            # A sample holds the number of reads, the hottest names, and their counts.
            asker.counts["local"].add(*report)

    def _on_message(self, effect: Observe) -> None:
        """Handle a message that the core leaves to the runtime: an ``Inspect``, a request of a
        backup, or a client's report."""
        origin, message = effect
        if type(message) is wire.Inspect:
            state = self._runtime.core.state
            stored.serve(state, self._topics, effect, self._runtime.executor.perform)
        elif type(message) is m.SnapshotRequest:
            self._runtime.snapshots.serve(origin, message)
        else:
            self.on_report(origin.peer, message, self._send, of_client=True)

    def _send(self, peer: bytes, message: m.Message) -> None:
        self._runtime.executor.perform([Send(peer, message)])

    def _tick(self) -> None:
        """Sample the waits, find the causes of new slow calls, and forget askers that have gone."""
        # ``sample`` returns the seconds until the next tick, which are more on an idle member.
        self._runtime.background.intervals["waits"] = self._waits.sample()
        # If slow calls nearly fill their queue, look up only one cause. Most of them will be
        # dropped anyway, and the process is short of time.
        waiting = len(self._unreported)
        is_flooded = waiting > SLOW_CALLS_MAX - BLAMES_PER_SAMPLE
        for _ in range(1 if is_flooded else min(waiting, BLAMES_PER_SAMPLE)):
            call = self._unreported.popleft()
            self._log(call, self._blame(call))
        if self._askers:
            now = self._runtime.loop.time()
            self._askers = {id: asker for id, asker in self._askers.items() if asker.until > now}
            if not self._askers:
                self._taps.remove()
                self._share_samples()

    # --- slow calls -------------------------------------------------------------------------------

    def _blame(self, call: wire.SlowCall) -> Blame:
        """The cause of a call of this host. If the member has seen no wait, the cause was in the
        caller's process."""
        since = call.since_ms / 1000
        until = (call.since_ms + call.duration_ms) / 1000
        return self._waits.blame(call.name, since, until) or Blame(cause_in_caller(call), ())

    def _log(self, call: wire.SlowCall, blame: Blame) -> None:
        self._slow.append((call, blame))
        self._logged += 1

    def _waited_for(self, request: wire.Inspect) -> dict[str, Any]:
        since = request.since_ms / 1000
        until = request.until_ms / 1000
        return {"blame": self._waits.blame(request.subject, since, until)}

    # --- hot keys ---------------------------------------------------------------------------------

    def _activity(self, request: wire.Inspect) -> dict[str, Any]:
        """Answer an asker, whose id is the request's ``subject``: what is new since it last
        asked."""
        if request.subject not in self._askers and len(self._askers) >= ASKERS_MAX:
            raise ValueError(f"{ASKERS_MAX} others run top already: end one of them")
        self._share_samples()
        now = self._runtime.loop.time()
        asker = self._askers.get(request.subject) or _Asker(until=now, slow_calls=0)
        self._askers[request.subject] = _Asker(now + LOOK_SECONDS, self._logged)
        self._keep_sampling(now)
        untold = self._logged - asker.slow_calls
        first_untold = max(0, len(self._slow) - untold)
        return {
            "counts": {kind: counts.hottest() for kind, counts in asker.counts.items()},
            "slow_calls": [*self._slow][first_untold:],
        }

    def _share_samples(self) -> None:
        """Add the keys that were sampled since the last call to the counts of each asker, and begin
        new samples."""
        for kind, sample in self._samples.items():
            taken = sample.take()
            for asker in self._askers.values():
                asker.counts[kind].add(*taken)

    def _keep_sampling(self, now: float) -> None:
        """Tap each way by which a key is read or written, and ask the reporters to go on
        sampling."""
        runtime = self._runtime
        self._tap_local_reads(runtime.table)
        self._taps.set(runtime.state, "read_here", self._local_reads.add_hit)
        self._taps.set(runtime.core.read_leases.local, "stored_copy", self._local_reads.add_hit)
        self._taps.set(runtime.calls, "submit", self._on_submit)
        self._taps.set(runtime.core, "receive", self._on_receive)
        # A live reporter sends a report at least every ``GREETING_SECONDS``. Skip the others.
        for heard_at, send in self._reporters.values():
            if now < heard_at + 2 * GREETING_SECONDS:
                send(wire.SampleReads(round(LOOK_SECONDS * 1000)))

    def _on_submit(self, submit: Callable[..., Any], request: Any, waiter: Any, **how: Any) -> Any:
        self._count(request)
        return submit(request, waiter, **how)

    def _on_receive(self, receive: Callable[..., Any], peer: bytes, message: Any) -> Any:
        if names_of(message) and not self._runtime.state.ring.is_member(peer):
            self._count(message)
        return receive(peer, message)

    def _count(self, request: Any) -> None:
        if type(request) is m.AtomicBatch:
            for name, call in zip(request.names, request.calls, strict=True):
                # The first byte of an encoded call is its action.
                self._samples["reads" if call[0] == READ else "writes"].add(name)
            return
        sample = self._samples["writes" if is_write(request) else "reads"]
        for name in names_of(request):
            sample.add(name)
