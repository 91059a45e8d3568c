"""Connection validation: after a pause of this process, calls wait until its links are tested.

Members close the connections of a frozen or suspended process, which learns of that only some time
after it resumes. A put that is sent on such a connection fails, because nothing shows whether it
was applied.

The runtime of a member or a client calls ``beat`` twice a second. After a pause, the check sends a
probe on each *link* (the connection to a member) that may have broken. That member is *silent*
until it answers. Until the check ends, ``LinkCheck`` replaces the runtime as the transport's
listener. So it sees the answers, and it passes everything on to the runtime.

Rules:
    - A pause shows as a gap between two beats of a timer. A call may come before the late beat, so
      each call checks for a gap too. It reads the wall clock, because the monotonic one stops in a
      suspend.
    - If only the event loop has paused, libzmq's own thread has kept up the heartbeats. The links
      that have stayed up need no probe, so a busy loop delays no call.
    - A *freeze* is a pause of the whole process. A probe has a new id after each freeze, because
      older answers may still be queued. No working link is closed, so a false alarm costs one round
      trip.
    - An answer names its sender's *epoch*, the version of the ring's topology. A member counts the
      answer only once it has that version too. The ring may have removed this member during the
      pause, and the owners would then refuse the puts that it coordinates.
    - A call waits only for the links that it needs: the link to its coordinator, or the links to a
      quorum if this member coordinates it.
    - The check ends when each member has answered or cannot be reached, or when a call has waited
      for half of its timeout.
    - If no member can be reached within ``CHECK_SECONDS``, the outage counts from the start of the
      pause. Calls wait out a short outage, as for a restart, but should not do so for a ring that
      is long gone.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import filterfalse
from math import inf
from time import time
from typing import Any, Final, Protocol

from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.routing import ATOMIC, route
from dynamokv.runtime.calls.call_queue import names_of
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.threads.timers import DeadlineTimer
from dynamokv.runtime.threads.watchdog import BEAT_SECONDS, Watchdog
from dynamokv.transport.links import TransportListener
from dynamokv.transport.sockets import HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader
from dynamokv.wire.schema import is_write, needs_no_owner

PAUSE_SECONDS: Final = BEAT_SECONDS + HEARTBEAT_TIMEOUT_MS / 1000
"""If the gap between two beats is longer than this, a peer may have closed its link."""

CHECK_SECONDS: Final = (2 * HEARTBEAT_MS + HEARTBEAT_TIMEOUT_MS) / 1000
"""The longest that a check lasts. Within this time, missed heartbeats close every dead link."""

RETURN_SECONDS: Final = 0.25
"""After a freeze, once the first link works again, the others are expected back within this time. A
write waits this long for the link to its usual coordinator, because another coordinator may lack
the key's earlier writes."""

POLL_SECONDS: Final = 0.02


class CheckedProcess(TransportListener, Protocol):
    """What the check uses of ``Runtime``."""

    state: ProcessState
    calls: Calls
    executor: Executor
    transport: ZeroMQTransport
    closed: bool


class LinkCheck:
    """Detects the pauses of a client or a member, and tests its links after each."""

    def __init__(self, runtime: CheckedProcess) -> None:
        self._runtime = runtime
        self._state = runtime.state
        self._calls = runtime.calls
        self._timer = DeadlineTimer(runtime.transport.loop, self._poll)
        self._beat_at = self._paused_at = self._state.clock.monotonic()
        # The check ends at the earlier of these: its own time limit, and half the timeout of the
        # most urgent call that waits. Both are infinite while no check runs.
        self._check_deadline = self._call_deadline = inf
        self._probe = m.Identify(0)
        self._silent: set[NodeId] = set()  # the members that have not answered the probe
        self._epochs: dict[NodeId, int] = {}  # for each answer, the epoch from which it counts
        self._were_up: set[NodeId] = set()  # those whose links worked before the pause
        # ``_usable`` are the members that calls can use now. ``_awaited`` are silent members that
        # will probably answer, so a call waits for them instead of choosing another member.
        self._usable = set[NodeId]()
        self._awaited = set[NodeId]()
        self._answered_at = inf  # since when any link is known to work
        self._wall_at = time()
        # The watchdog tells a frozen process from one whose event loop was only busy.
        self.watchdog = Watchdog(PAUSE_SECONDS)
        # Once the wall clock has passed ``awake_until``, ``Calls`` runs ``beat`` before each call,
        # and holds the call back if ``must_wait`` says so. Its ``has_paused`` says whether any call
        # is held back, and ``resume`` starts those that need not wait any more.
        self._calls.beat = self.beat
        self._calls.must_wait = self._must_wait
        self._calls.awake_until = self._wall_at + PAUSE_SECONDS

    def beat(self) -> None:
        """Begin a check if the process or its loop has paused since the last beat."""
        if not self._calls.has_paused():
            # No call is waiting, so forget the deadline of earlier calls. It would end the check
            # too soon for later ones.
            self._call_deadline = inf
        before = self._beat_at
        self._beat_at = self._state.clock.monotonic()
        wall_before = self._wall_at
        self._wall_at = time()
        gap = self._beat_at - before
        was_suspended = self._wall_at - wall_before - gap > HEARTBEAT_TIMEOUT_MS / 1000
        was_frozen = self.watchdog.was_frozen() or was_suspended
        if was_frozen or gap > PAUSE_SECONDS:
            self._begin(before, was_frozen=was_frozen)
        elif self._check_deadline == inf:
            self._calls.awake_until = self._wall_at + PAUSE_SECONDS

    # --- which calls wait -------------------------------------------------------------------------

    def _must_wait(self, request: Any, is_behind_write: bool) -> bool:
        """Whether a call has to wait. ``is_behind_write``: a write of its key waits already."""
        if not self._silent or (not is_behind_write and self._has_links_for(request)):
            return False
        # A call waits for half of its timeout at most.
        self._call_deadline = min(self._call_deadline, self._beat_at + request.budget_ms / 1000 / 2)
        return True

    def _has_links_for(self, request: Any) -> bool:
        state = self._state
        usable = self._usable
        awaited = self._awaited
        if not (names := names_of(request)):  # it may go to any member
            return bool(usable) and not awaited
        _, owners = state.ring.locate(names[0])  # the same for all its names
        if self._silent.isdisjoint(owners):
            return True
        coordinator = self._coordinator(request, owners)
        if coordinator is None:
            return needs_no_owner(request) and bool(usable) and not awaited
        if coordinator != state.node_id:
            return coordinator in usable
        # This member coordinates. In a sloppy quorum, usable members that are no owners count too.
        # ``needs`` has each group of owners, with the number of answers that it has to give.
        spare = len(usable.difference(owners)) if needs_no_owner(request) and not awaited else 0
        needs = state.needs(getattr(request, "level", Consistency.QUORUM), owners)
        return all(len(usable.intersection(group)) + spare >= needed for group, needed in needs)

    def _coordinator(self, request: Any, owners: tuple[NodeId, ...]) -> NodeId | None:
        """The member that a request depends on; None if all its owners are down."""
        state = self._state
        is_atomic = type(request) in ATOMIC
        is_read = not (is_atomic or is_write(request))
        if state.node_id and (is_read or (state.node_id in owners and not is_atomic)):
            return state.node_id
        # The order in which the request would try the owners. It has no id yet, hence the 0.
        order, _ = route(state, request, owners, 0, self._beat_at)
        # A read goes on to the next owner if its link turns out to be broken.
        candidates = self._usable if is_read else self._usable | self._awaited
        return next(filter(candidates.__contains__, order), None)

    def _review(self) -> None:
        """Note what is known of the links now, and start the calls whose links now work."""
        state = self._state
        silent = self._silent
        usable = state.peers.up - silent
        awaited = state.peers.up & silent
        if state.node_id:
            usable.add(state.node_id)
        if self._beat_at < self._answered_at + RETURN_SECONDS:
            awaited.update(filterfalse(self._runtime.transport.has_failed, self._were_up & silent))
        if (usable, awaited) != (self._usable, self._awaited):
            self._usable = usable
            self._awaited = awaited
            self._calls.resume()

    # --- the probes -------------------------------------------------------------------------------

    def _begin(self, paused_at: float, *, was_frozen: bool) -> None:
        runtime = self._runtime
        state = self._state
        peers = set(state.ring.member_ids) - {state.node_id}
        if was_frozen or not self._silent:
            self._probe = m.Identify(state.new_id())
            self._epochs = {}
        self._silent = {
            peer
            for peer in peers
            if was_frozen or peer in self._silent or not runtime.transport.has_stayed_up(peer)
        }
        if not self._silent:
            self._end()
            return
        self._paused_at = paused_at
        self._check_deadline = self._beat_at + CHECK_SECONDS
        # A peer that needs no probe has a link that has worked throughout the pause.
        self._answered_at = inf if self._silent == peers else paused_at
        # A link worked before the pause if it still seems to be up, or has changed since the pause
        # began.
        changed_at = state.peers.changed_at
        self._were_up = {
            peer
            for peer in peers
            if peer in state.peers.up or changed_at.get(peer, -inf) > paused_at
        }
        # From now on, each call is passed to ``_must_wait``.
        self._calls.awake_until = -inf
        runtime.transport.listener = self
        runtime.transport.reconnect()
        self._send_probes(filter(runtime.transport.is_up, self._silent))
        self._timer.within(POLL_SECONDS)
        self._review()

    def _send_probes(self, peers: Iterable[bytes]) -> None:
        self._runtime.executor.perform([Send(peer, self._probe) for peer in peers])
        self._runtime.executor.flush()

    def on_link(self, peer: bytes, up: bool) -> None:
        """Repeat the probe on a new connection."""
        self._runtime.on_link(peer, up)
        if up and peer in self._silent and not self._runtime.closed:
            self._send_probes([peer])

    def on_drained(self) -> None:
        self._runtime.on_drained()

    def on_frame(self, source: bytes, frame: bytes, *, is_client: bool = False) -> None:
        """Look for the answer to the probe."""
        self._runtime.on_frame(source, frame, is_client=is_client)
        if source in self._silent:
            self._note_answer(NodeId(source), frame)
        if source in self._silent or self._epochs:  # any frame may bring the topology
            self._count_answers()

    def _note_answer(self, peer: NodeId, frame: bytes) -> None:
        with suppress(ValueError):  # a malformed frame, which the runtime has logged already
            for message in FrameReader().messages(frame):
                if type(message) is m.Identified and message.id == self._probe.id:
                    # A client needs no topology first: its coordinator redirects it.
                    self._epochs[peer] = message.epoch if self._state.node_id else 0
                    self._answered_at = min(self._answered_at, self._state.clock.monotonic())

    def _count_answers(self) -> None:
        for peer, epoch in [*self._epochs.items()]:
            if epoch <= self._state.ring.epoch:
                del self._epochs[peer]
                self._silent.discard(peer)
        if self._silent:
            self._review()
        else:
            self._end()

    def _poll(self) -> None:
        """End the check if the silent members cannot be reached, or its time is up."""
        if self._runtime.closed or self._check_deadline == inf:
            return
        self.beat()
        self._count_answers()
        if not self._silent:
            return
        has_answer = self._answered_at < inf
        now = self._beat_at
        have_failed = all(map(self._runtime.transport.has_failed, self._silent))
        # Stop early if all silent members are unreachable. But if every link has failed, and some
        # worked before, keep waiting: the network may need a moment after a suspend.
        is_settled = have_failed and (has_answer or not self._were_up)
        if not is_settled and now < min(self._check_deadline, self._call_deadline):
            self._timer.within(POLL_SECONDS)
            return
        if have_failed and not has_answer:
            # The whole ring is gone. Date the outage back to the start of the pause, so that calls
            # do not wait for its restart.
            changed_at = self._state.peers.changed_at
            for peer in self._silent & changed_at.keys():
                changed_at[peer] = min(changed_at[peer], self._paused_at)
        self._end()

    def _end(self) -> None:
        # If some member has never answered, the calls' wait is deducted from their timeouts.
        in_vain = bool(self._silent)
        self._silent = set()
        self._epochs = {}
        self._check_deadline = inf
        self._call_deadline = inf
        self._runtime.transport.listener = self._runtime
        # Counted from the last beat, because the process may have frozen again since.
        self._calls.awake_until = self._wall_at + PAUSE_SECONDS
        self._calls.resume(in_vain=in_vain)
