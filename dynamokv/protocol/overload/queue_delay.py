"""Queue delay: measures how long incoming frames waited, and refuses requests that expired in a
queue.

An overloaded member that works through its queue serves requests whose senders have given up, and
so never catches up. A request cannot simply carry its deadline, because the clocks of two machines
differ. But the two clocks run at nearly the same rate.

A *frame* is one network message, which may hold several requests. Each frame with requests carries
the sender's clock reading. The frame's *difference* is the local clock on arrival minus that
reading. It equals the clock offset plus the time in transit. The smallest difference seen is the
offset plus the shortest transit. If a frame's difference exceeds that minimum, the excess is time
spent in queues: the sender's, the network's, or this node's own. LEDBAT measures queues in the same
way (RFC 6817). A frame is *late* if that time is at least ``limits.QUEUE_SECONDS``.

The runtime calls ``stamped`` for each such frame. Before the core serves a request of that frame,
it asks ``is_over`` and ``is_behind``.

Rules:
    - The smallest difference is taken over a short window. Otherwise two clocks that slowly drift
      apart would look like a growing queue.
    - The measurement starts again for each run of the sender's process, because a restarted machine
      has another clock. It also starts again for each connection to a member.
    - If a virtual machine was suspended, its clock stood still, and all later frames look late by
      the same amount. A queue delays frames by varying amounts. So a delay that stays constant is
      not counted as queueing, but added to the clock offset.
    - A request that waited longer than its time budget is refused without any work. It is answered,
      not dropped: the answer costs almost nothing, and frees the sender's *credit*, its allowance
      of unanswered messages.
    - If every frame has waited long, with more frames queued behind each, this node is overloaded
      and refuses to coordinate. If no frames are queued, the network is slow and not this node
      (CoDel, RFC 8289, 5.3). The caller makes an exception while the load is light.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from dynamokv import limits

WINDOW_SECONDS: Final = 15.0
"""The length of a window of time. The clock offset is the smallest difference in the present window
and the one before. Clock rates differ by 200 ppm at most, which makes an error of 6 ms over both
windows. If a queue never empties during both windows, its delay is mistaken for a part of the
network's transit time."""

DRIFT_MS_PER_SECOND: Final = 1.0
"""How fast the clock offset is assumed to grow while a sender sends nothing. The silence can last
for days."""

STEADY_SECONDS: Final = 1.0
STEADY_MS: Final = 10
"""If the delays of all late frames stay within ``STEADY_MS`` of each other for ``STEADY_SECONDS``,
the cause is taken to be a clock that stood still, and not a queue."""

_LATE_MS: Final = limits.QUEUE_SECONDS * 1000


class _Sender:
    """The clock offset and queue delay of one sender.

    Attributes:
        run_id: identifies the run of the sender's process, and so its clock.
        offset_ms: the smallest difference in this window and the one before. It is taken for the
            difference of a frame that waited in no queue.
        age_ms: how long the last frame has waited.
        least_ms, ends: the smallest difference in the present window, and the end of the window.
        steady: the least and the greatest difference of the latest late frames, and since when they
            have been within ``STEADY_MS`` of each other. ``None`` after a frame that was not late.
    """

    __slots__ = ("age_ms", "ends", "least_ms", "offset_ms", "run_id", "steady")

    def __init__(self, run_id: int, difference_ms: float, now: float) -> None:
        self.run_id = run_id
        self.offset_ms = self.least_ms = difference_ms
        self.ends = now + WINDOW_SECONDS
        self.age_ms = 0.0
        self.steady: tuple[float, float, float] | None = None

    def note_late_frame(self, difference_ms: float, now: float) -> bool:
        """Return whether a late frame has really waited in a queue. If instead the delay of all
        frames has been steady, a clock has stood still: add the delay to the clock offset."""
        least_ms, most_ms, since = self.steady or (difference_ms, difference_ms, now)
        least_ms = min(least_ms, difference_ms)
        most_ms = max(most_ms, difference_ms)
        if most_ms - least_ms > STEADY_MS:
            least_ms = difference_ms
            most_ms = difference_ms
            since = now
        self.steady = least_ms, most_ms, since
        if now - since < STEADY_SECONDS:
            return True
        self.offset_ms = self.least_ms = least_ms
        self.ends = now + WINDOW_SECONDS
        self.age_ms = difference_ms - least_ms
        return False


class QueueDelay:
    """The queue delay of all frames that this process receives.

    Attributes:
        run_id: identifies the clock of this run of the process. ``PendingRequests``, the table of
            this process's unanswered requests, sets it.
        expired: how many requests had expired when they were read. The callers of ``is_over``
            increase it.
        late_since: since when all frames have waited long; ``None`` if the last one has not.
        more_waits: returns whether received frames are still unread. The runtime sets it.
    """

    def __init__(self) -> None:
        self.more_waits: Callable[[], bool] = lambda: True
        self.run_id = 0
        self.expired = 0
        self._senders: dict[bytes, _Sender] = {}
        self._next_sweep = -inf
        self.late_since: float | None = None

    def stamped(self, peer: bytes, run_id: int, sent_ms: int, now: float) -> None:
        """Record the clock reading of a frame that is being read; ``run_id`` identifies the
        sender's clock."""
        difference_ms = now * 1000 - sent_ms
        sender = self._senders.get(peer)
        if sender is None or sender.run_id != run_id:
            self._make_room(now)
            self._senders[peer] = _Sender(run_id, difference_ms, now)
            # The new sender's transit time is unknown, and the senders of the earlier late frames
            # may be gone. So this node no longer counts as overloaded.
            self.late_since = None
            return
        # A new window begins. Compute the offset from the window that has just ended, and forget
        # the window before that.
        if now >= sender.ends:
            sender.offset_ms = sender.least_ms + (now - sender.ends) * DRIFT_MS_PER_SECOND
            sender.least_ms = inf
            sender.ends = now + WINDOW_SECONDS
        if difference_ms < sender.least_ms:
            sender.least_ms = difference_ms
            sender.offset_ms = min(sender.offset_ms, difference_ms)
        sender.age_ms = difference_ms - sender.offset_ms
        # A frame that has not waited long ends the period of late frames. A late one starts that
        # period, and starts it anew if no frame is queued behind it.
        if sender.age_ms < _LATE_MS or not sender.note_late_frame(difference_ms, now):
            self.late_since = sender.steady = None
        elif self.late_since is None or not self.more_waits():
            self.late_since = now

    def _make_room(self, now: float) -> None:
        """Before a new sender is added, drop the senders that have long been silent. If there are
        still too many senders, drop the one that was added first."""
        if now >= self._next_sweep:
            self._next_sweep = now + WINDOW_SECONDS
            since = now - limits.SILENT_PEER_SECONDS
            self._senders = {peer: it for peer, it in self._senders.items() if it.ends > since}
        if len(self._senders) >= limits.TRANSIT_PEERS_MAX:
            del self._senders[next(iter(self._senders))]

    @property
    def senders(self) -> list[bytes]:
        """The processes that this one has heard of lately."""
        return [*self._senders]

    def run_of(self, peer: bytes) -> int | None:
        """The ``run_id`` in this peer's last frame. All connections of a client carry the same
        ``run_id``."""
        sender = self._senders.get(peer)
        return None if sender is None else sender.run_id

    def forget(self, peer: bytes) -> None:
        """Drop what is known of a closed connection."""
        self._senders.pop(peer, None)

    def passed_on(self, peer: bytes, sender: bytes) -> None:
        """The last frame of ``peer`` carries a write on behalf of ``sender``. Let ``is_over`` judge
        that sender's request by the time for which this frame has waited."""
        if sender in self._senders and peer in self._senders:
            self._senders[sender].age_ms = self._senders[peer].age_ms

    def is_over(self, peer: bytes, budget_ms: int) -> bool:
        """Whether a request in this peer's last frame has certainly outlived its budget."""
        sender = self._senders.get(peer)
        return sender is not None and sender.age_ms > budget_ms

    def is_behind(self, now: float) -> bool:
        """Whether this node is overloaded: all frames have waited long, for some time now."""
        late_since = self.late_since
        return late_since is not None and now - late_since >= limits.QUEUE_INTERVAL_SECONDS
