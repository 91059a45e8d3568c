"""Bounded queues for publish/subscribe: messages wait here for their subscriber's next long poll.

A *session* is the series of polls of one subscribing process. In it, a number, the *handle*, stands
for each subscription. The base class keeps the polls waiting, and answers one once ``mark`` has
been called for its session. The subclasses, for channel owners and for the members that serve
applications, call ``put`` for each message and ``take`` for each answer.

A queued *record* is a published message, or one of two *marks*: ``SUBSCRIBED`` says that the
subscription gets all messages from here on, and ``GAP`` that some may be missing here.

Rules:
    - A queue that is full drops its oldest message. So nobody waits for a slow subscriber, and the
      latest message always arrives.
    - A dropped message leaves a ``GAP`` in its place. Marks are never dropped, and there are at
      most two of them for each subscription.
    - If all queues together are too large, the largest one drops messages.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.polls.sessions import PollSession, PollSessions, is_full
from dynamokv.wire.messages.channels import GAP, is_message

QUEUE_MESSAGES_MAX: Final = 10_000
"""The most messages that wait for one session: about a second of a busy publisher."""

QUEUE_BYTES_MAX: Final = 16 * limits.MiB
"""The most bytes that wait for one session. That is room for a burst of the largest values."""

TOTAL_BYTES_MAX: Final = 128 * limits.MiB
"""The most bytes in all queues of one subclass together. A message counts once for each queue that
has it.
"""

ENTRY_BYTES: Final = 100
"""What an entry of a queue costs beside its record, so that small messages count too."""

_QUEUED: Final = -1
"""``PollSession.changed`` holds the handles that have news. This placeholder, which is the handle
of no subscription, is in ``changed`` while the session's queue has records.
"""


class _SessionQueue:
    """What one session has not been sent yet, as handles with their records.

    Attributes:
        marks: the ``GAP`` and ``SUBSCRIBED`` marks that stand in for entries dropped from a full
            queue, as an ordered set. They are sent before ``entries``.
    """

    def __init__(self) -> None:
        self.entries: deque[tuple[int, bytes]] = deque()
        self.marks: dict[tuple[int, bytes], None] = {}
        self.bytes = 0


class QueuedSessions[T](PollSessions[T]):
    """Sessions that each have a queue. ``T`` is what a subclass keeps for a subscription."""

    def __init__(self, state: ProcessState) -> None:
        super().__init__(state.clock)
        self._counters = state.counters
        # A factor of at most 1, which lowers ``TOTAL_BYTES_MAX`` in a process with little memory.
        self._scale = state.settings.queue_scale
        self._queues: dict[PollSession[T], _SessionQueue] = {}
        self._bytes = 0

    def put(self, session: PollSession[T], handle: int, record: bytes) -> None:
        """Queue a record for a subscription."""
        queue = self._queues.get(session)
        if queue is None:
            queue = self._queues[session] = _SessionQueue()
        queue.entries.append((handle, record))
        size = len(record) + ENTRY_BYTES
        queue.bytes += size
        self._bytes += size
        self.mark(session, _QUEUED)
        while len(queue.entries) > QUEUE_MESSAGES_MAX or queue.bytes > QUEUE_BYTES_MAX:
            self._drop_oldest(queue)
        while self._bytes > TOTAL_BYTES_MAX * self._scale:
            self._drop_oldest(max(self._queues.values(), key=lambda it: it.bytes))

    def take(self, session: PollSession[T]) -> tuple[list[int], list[bytes]]:
        """The handles and records of a session's next answer: as many as fill one frame."""
        queue = self._queues.get(session)
        if queue is None:
            return [], []
        taken = list(queue.marks)
        size = 0
        queue.marks.clear()
        while queue.entries and not is_full(size):
            taken.append(self._pop(queue))
            size += len(taken[-1][1])
        if not queue.entries:
            del self._queues[session], session.changed[_QUEUED]
        # ``subjects`` has the present subscriptions. Those that have ended get nothing.
        wanted = [entry for entry in taken if entry[0] in session.subjects]
        return [handle for handle, _ in wanted], [record for _, record in wanted]

    def _pop(self, queue: _SessionQueue) -> tuple[int, bytes]:
        entry = queue.entries.popleft()
        size = len(entry[1]) + ENTRY_BYTES
        queue.bytes -= size
        self._bytes -= size
        return entry

    def _drop_oldest(self, queue: _SessionQueue) -> None:
        handle, record = self._pop(queue)
        if is_message(record):
            self._counters["messages_dropped"] += 1
            record = GAP
        if record == GAP:
            # Move an earlier gap to the end, so that it follows any ``SUBSCRIBED`` dropped since.
            queue.marks.pop((handle, GAP), None)
        queue.marks[handle, record] = None

    def _forget(self, session: PollSession[T]) -> None:
        super()._forget(session)
        if queue := self._queues.pop(session, None):
            self._bytes -= queue.bytes
