"""Connection validation: after this process has stood still, calls wait until its links are tested.

Members close the connections of a frozen or suspended process, which learns of that only some time
after it resumes. A put that is sent on such a connection fails, because nothing shows whether it
was applied.

The runtime of a member or a client calls ``beat`` twice a second. After a pause, the check holds
new calls back, and sends a probe on each *link*, the connection to a member. Until it ends, it is
the transport's listener, so that it sees the answers, and it passes everything on to the runtime.

Rules:
    - A pause shows as a gap between two beats of a timer. A call may come before the late beat, so
      it looks too. It reads the wall clock, because the monotonic one stops in a suspend.
    - Each member is sent a probe with a new id, because older answers may still be queued.
      No working link is closed, so a false alarm costs one round trip.
    - Calls go on when each member has answered or cannot be reached. A call that has used half of
      its timeout ends the wait as well.
    - If none can be reached within ``CHECK_SECONDS``, the outage counts from the start of the
      pause. So calls do not also wait for a restart of a ring that is long gone.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from math import inf
from time import time
from typing import Final, Protocol

from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.threads.timers import DeadlineTimer
from dynamokv.transport.links import TransportListener
from dynamokv.transport.sockets import HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader

BEAT_SECONDS: Final = 0.5

PAUSE_SECONDS: Final = BEAT_SECONDS + HEARTBEAT_TIMEOUT_MS / 1000
"""A longer gap between two beats may have cost a link."""

CHECK_SECONDS: Final = (2 * HEARTBEAT_MS + HEARTBEAT_TIMEOUT_MS) / 1000
"""By then, heartbeats have closed each dead link."""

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
        self._runtime, self._state, self._calls = runtime, runtime.state, runtime.calls
        self._timer = DeadlineTimer(runtime.transport.loop, self._poll)
        self._beat_at = self._paused_at = self._state.clock.monotonic()
        # When the check ends at the latest, and when a call needs it to; inf without a check.
        self._ends = self._hurries = inf
        self._probe = m.Identify(0)
        self._silent: set[NodeId] = set()  # the members that have not answered the probe
        self._has_answer = self._had_links = False
        # A call that comes after the wall time ``awake_until`` first asks ``must_wait``.
        self._calls.must_wait, self._calls.awake_until = self._must_wait, time() + PAUSE_SECONDS

    def beat(self) -> None:
        """Begin a check if the process has paused since the last beat."""
        before, self._beat_at = self._beat_at, self._state.clock.monotonic()
        is_checking = self._ends < inf
        has_jumped = not is_checking and time() > self._calls.awake_until
        if has_jumped or self._beat_at - before > PAUSE_SECONDS:
            self._begin(before)
        elif not is_checking:
            self._calls.awake_until = time() + PAUSE_SECONDS

    def _must_wait(self, budget_ms: int) -> bool:
        """Whether a call with this timeout has to wait for the end of a check."""
        self.beat()
        if self._ends == inf:
            return False
        self._hurries = min(self._hurries, self._beat_at + budget_ms / 2000)
        return True

    def _begin(self, paused_at: float) -> None:
        runtime, state = self._runtime, self._state
        self._silent = set(state.ring.member_ids) - {state.node_id}
        if not self._silent:
            self._end()
            return
        self._paused_at, self._ends = paused_at, self._beat_at + CHECK_SECONDS
        self._has_answer, self._probe = False, m.Identify(state.new_id())
        # Whether any link worked before the pause: it still seems to, or has broken since.
        changed_at = state.peers.changed_at
        self._had_links = any(
            it in state.peers.up or changed_at.get(it, -inf) > paused_at for it in self._silent
        )
        self._calls.awake_until, runtime.transport.listener = -inf, self
        runtime.transport.reconnect()
        self._send_probes(filter(runtime.transport.is_up, self._silent))
        self._timer.within(POLL_SECONDS)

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
        if source not in self._silent:
            return
        with suppress(ValueError):  # the executor has counted it
            for message in FrameReader().messages(frame):
                if type(message) is m.Identified and message.id == self._probe.id:
                    self._silent.discard(NodeId(source))
                    self._has_answer = True
        if not self._silent:
            self._end()

    def _poll(self) -> None:
        """End the check if the silent members cannot be reached, or its time is up."""
        if self._runtime.closed or self._ends == inf:
            return
        self.beat()
        now, have_failed = self._beat_at, all(map(self._runtime.transport.has_failed, self._silent))
        # If all links are gone, the network itself may need a moment after a suspend.
        is_settled = have_failed and (self._has_answer or not self._had_links)
        if not is_settled and now < min(self._ends, self._hurries):
            self._timer.within(POLL_SECONDS)
            return
        if have_failed and not self._has_answer:
            # The whole ring is gone. Date that back, so that calls do not wait for its restart.
            changed_at = self._state.peers.changed_at
            for peer in self._silent & changed_at.keys():
                changed_at[peer] = min(changed_at[peer], self._paused_at)
        self._end()

    def _end(self) -> None:
        self._silent, self._ends, self._hurries = set(), inf, inf
        self._runtime.transport.listener = self._runtime
        self._calls.awake_until = time() + PAUSE_SECONDS
        self._calls.resume()
