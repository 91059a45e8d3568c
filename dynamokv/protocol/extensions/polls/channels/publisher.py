"""The publisher of publish/subscribe: takes each message of a process to an owner of its channel.

A *channel* has owners like a key. Any one of them can take a ``Publish``: it queues the message for
the subscribers, and answers ``Published``. Nothing is stored. Each message carries a number, and
the number of the publisher's previous message on the channel. By this *chain*, subscribers detect
duplicates and losses.

The process's protocol core calls ``begin`` for a new message, ``receive`` for an answer, and
``flush`` after events and at the time ``due``. A client uses ``ChannelPublisher``. The subclasses
for workers and members change where a message is sent.

Any answer but ``Published`` ends one attempt. ``Refresh`` says that the member has a newer
topology, so the call waits for that topology and starts over. After a ``Refused``, or a ``Failed``
with the code ``UNAVAILABLE``, the next owner is tried. Other failures go to the caller. If no owner
is left, the call pauses and tries them all again, or fails, as other requests do.

Rules:
    - Messages of one channel are sent in the order of their calls, to the first owner that can be
      reached. While a message has to wait, the later messages of its channel wait too.
    - A message without an answer is sent to the next owner. Subscribers recognise it by its number,
      so it is delivered once. If all attempts fail after that, the outcome is ``INDETERMINATE``.
    - A message that was certainly not published leaves no gap in the chain of numbers.
    - A member is sent nothing before it is known to understand ``Publish``.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.coordinator.retries import next_attempt, with_advice
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire import messages as m

CALLS_MAX: Final = 10_000
CALLS_BYTES_MAX: Final = 64 * limits.MiB
"""The most unanswered messages that a process may have, and their total size. At an owner, the
messages that peers have sent to it count too, until it has passed them on.
"""

LATE_SECONDS: Final = 1.0
"""If an owner has not answered after this time, the next owner is tried as well. The time is short
because an owner answers without asking any other member.
"""

LOOK_SECONDS: Final = 0.05
"""Time between two checks for timeouts and ended pauses, while any message is unanswered."""


def owners_in_order(ring: RingMap, name: bytes) -> list[NodeId]:
    """The owners of a channel, the first owner first. While the partition moves, the owners that
    stay come first, and the owners that leave come last. A leaving owner is the worst choice:
    subscribers may learn that the move has ended, and unsubscribe there, while that owner still
    takes messages.
    """
    partition = partition_of(ring.locate(name)[0])
    groups = ring.groups(partition)
    owners = list(dict.fromkeys(chain(ring.owners[partition], *groups)))
    if len(groups) > 1:  # the partition is moving
        old_owners, next_owners = groups
        owners.sort(key=lambda owner: (owner not in next_owners, owner not in old_owners))
    return owners


class PendingPublish:
    """One unanswered ``Publish``: a *call*. Its times are monotonic seconds.

    Attributes:
        origin: who gets the answer: this process (``LOCAL``) or a peer, and its id for the request.
        member: the member whose answer is awaited; empty while the call waits to be sent.
        late_at: when the next owner is tried.
        paused_until: the end of the pause that the call makes after all owners have failed;
            ``-inf`` if the call has never paused.
        epoch: the call is not sent before this process has the topology of this epoch.
        tried: by member, why that member has not taken the message.
        is_uncertain: an attempt has had no answer, so the message may have been published.
    """

    def __init__(self, id: int, origin: Origin, request: m.Publish, now: float) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.deadline = now + request.budget_ms / 1000
        self.member = b""
        self.late_at = inf
        self.paused_until = -inf
        self.epoch = 0
        self.tried: dict[bytes, str] = {}
        self.is_uncertain = False


class ChannelPublisher:
    """The messages that a client publishes. Workers and members use subclasses.

    Attributes:
        calls: the unanswered messages, by the ids under which they are sent.
        due: when ``flush`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: ProcessState) -> None:
        self.calls: dict[int, PendingPublish] = {}
        self.due = inf
        self._state = state
        self._bytes = 0
        # The ids of the calls that wait to be sent. Ids rise in the order of the calls.
        self._unsent: set[int] = set()

    def begin(self, origin: Origin, request: m.Publish) -> list[Effect]:
        """Number a message, unless it comes numbered from another process, and send it soon."""
        state = self._state
        bytes_max = CALLS_BYTES_MAX * state.settings.queue_scale
        if len(self.calls) >= CALLS_MAX or self._bytes >= bytes_max:
            text = f"{len(self.calls):,} messages wait to be published, in {self._bytes:,} bytes"
            return [answer(origin, m.Failed.because(origin.id, m.FailedCode.OVERLOADED, text))]
        id = state.new_id()
        now = state.clock.monotonic()
        if not request.publisher:
            numbers = state.requests.message_numbers
            # ``give`` fills in the publisher's id, the number and the previous number. The id is
            # random. It is never 0, because the id 0 means that a message has yet to be numbered.
            numbers.identity = numbers.identity or int.from_bytes(state.rng.randbytes(8)) | 1
            request = numbers.give(request, now)
        self.calls[id] = PendingPublish(id, origin, request, now)
        self._bytes += len(request.value)
        self._unsent.add(id)
        self.due = min(self.due, now + LOOK_SECONDS)
        return self.flush(now)

    def receive(self, member: bytes, message: Any) -> list[Effect]:
        """Handle an answer whose id is in ``calls``. ``flush`` sends what has to be sent again."""
        call = self.calls[message.id]
        kind = type(message)
        if kind is m.Published:
            return self._end(call, message)
        if member != call.member:
            return []  # the failure of an attempt that was given up
        if kind is m.Refresh:  # the member has a newer topology: fetch it, and start over
            call.tried.clear()
            call.epoch = message.epoch
            self._again(call)
            return [Send(member, self._state.features.topology_request)]
        if kind is m.Failed and self._is_final(call, message):
            return self._end(call, message)
        self._again(call, getattr(message, "detail", "sent an unexpected reply"))
        return []

    def on_peer_down(self, member: bytes) -> None:
        """The connection to a member broke."""
        for call in self.calls.values():
            if call.member == member:
                call.is_uncertain = True
                self._again(call, "connection lost")

    def forget(self, ticket: int) -> list[Effect]:
        """Drop the call that the application no longer waits for."""
        for call in [it for it in self.calls.values() if it.origin == (LOCAL, ticket)]:
            self._remove(call, may_be_published=call.is_uncertain or bool(call.member))
        return []

    def flush(self, now: float) -> list[Effect]:
        """Fail the calls whose time is over, and send those that can be sent."""
        effects = self._expire(now) if now >= self.due else []
        # The channels with an earlier call that is still unsent, which later ones must not pass.
        waiting: set[bytes] = set()
        for call in map(self.calls.__getitem__, sorted(self._unsent)):
            if call.request.names[0] not in waiting:
                effects += self._attempt(call, now)
                if call.id in self._unsent:
                    waiting.add(call.request.names[0])
        return effects

    def _attempt(self, call: PendingPublish, now: float) -> list[Effect]:
        """Send a call, fail it, or leave it waiting."""
        state = self._state
        peers = state.peers
        if call.epoch > state.ring.epoch or now < call.paused_until:
            return []
        for owner in owners_in_order(state.ring, call.request.names[0]):
            if owner in call.tried:
                continue
            # Skip an owner that has not yet answered on its new connection: it is not known to
            # understand ``Publish``.
            if owner in peers.up and (state.features.has_answered(owner) or owner == state.node_id):
                return self._send(call, owner, now)
            if peers.connecting.get(owner, 0) > now:
                return []  # its first connection is still awaited: wait too, to keep the order
        # No owner is left. ``next_attempt`` returns when to try them all again, or 0 to give up.
        if retry_at := next_attempt(
            state, call.request, call.deadline, has_waited=call.paused_until > -inf
        ):
            call.tried.clear()
            call.paused_until = retry_at
            return []
        return self._fail(call, "no owner of the channel has taken the message")

    def _send(self, call: PendingPublish, member: bytes, now: float) -> list[Effect]:
        self._unsent.remove(call.id)
        call.member = member
        call.late_at = now + self._state.patience(LATE_SECONDS, (member,))
        budget_ms = max(1, round((call.deadline - now) * 1000))
        sent = call.request._replace(
            id=call.id, version=self._state.ring.version, budget_ms=budget_ms
        )
        return [Send(member, sent)]

    def _has_choice(self, call: PendingPublish, member: bytes) -> bool:
        """Whether another owner could be tried."""
        name = call.request.names[0]
        owners = self._state.peers.up.intersection(owners_in_order(self._state.ring, name))
        return bool(owners.difference(call.tried, [member]))

    def _is_final(self, call: PendingPublish, failed: m.Failed) -> bool:
        """Whether this failure goes to the caller, without a further attempt."""
        return failed.code != m.FailedCode.UNAVAILABLE

    def _again(self, call: PendingPublish, why: str = "") -> None:
        """Queue a call to be sent again. If ``why`` gives a reason for the failure, the member that
        failed is skipped.
        """
        if why:
            call.tried[call.member] = why
        call.member = b""
        call.late_at = inf
        self._unsent.add(call.id)

    def _expire(self, now: float) -> list[Effect]:
        """Fail the calls that are past their deadlines, and give late ones to the next owner."""
        effects: list[Effect] = []
        for call in list(self.calls.values()):
            if call.deadline <= now:
                call.is_uncertain |= bool(call.member)
                effects += self._fail(call, self._why_late())
            elif call.member and call.late_at <= now and self._has_choice(call, call.member):
                call.is_uncertain = True
                self._again(call, "no answer in time")
        self.due = now + LOOK_SECONDS if self.calls else inf
        return effects

    def _why_late(self) -> str:
        return "no owner of the channel has answered in time"

    def _fail(self, call: PendingPublish, why: str) -> list[Effect]:
        address_of = self._state.ring.address_of
        failures = [f"{address_of(member)} ({text})" for member, text in call.tried.items()]
        failure = m.Failed(
            id=0, code=m.FailedCode.UNAVAILABLE, needed=1, got=0, failed=failures, detail=why
        )
        return self._end(call, with_advice(self._state, call.request, failure))

    def _end(self, call: PendingPublish, reply: m.Published | m.Failed) -> list[Effect]:
        if isinstance(reply, m.Failed) and call.is_uncertain:
            reply = reply._replace(code=m.FailedCode.INDETERMINATE)
        is_refused = isinstance(reply, m.Failed) and reply.code != m.FailedCode.INDETERMINATE
        self._remove(call, may_be_published=not is_refused)
        return [answer(call.origin, reply._replace(id=call.origin.id))]

    def _remove(self, call: PendingPublish, *, may_be_published: bool) -> None:
        del self.calls[call.id]
        self._unsent.discard(call.id)
        self._bytes -= len(call.request.value)
        if not may_be_published:
            # The next message then names the predecessor of this unpublished message, so the chain
            # has no gap.
            self._state.requests.message_numbers.take_back(call.request)


class WorkerPublisher(ChannelPublisher):
    """Publishes the messages of a *worker*: a process that does not join the ring, but uses a
    member that the processes of its host share. That member takes the messages to the owners. While
    the host has no member, the messages wait until one has started.

    Args:
        member: returns the link to the member; empty while there is none.
        why_absent: why no member answers, for error texts.
    """

    def __init__(
        self, state: ProcessState, member: Callable[[], bytes], why_absent: Callable[[], str]
    ) -> None:
        super().__init__(state)
        self._member = member
        self._why_absent = why_absent

    def _attempt(self, call: PendingPublish, now: float) -> list[Effect]:
        # There is only one member to try, so after its failure it is asked again, after a pause.
        if call.tried or not self._member():
            call.tried.clear()
            call.paused_until = now + LOOK_SECONDS
        if not self._member() or now < call.paused_until:
            return []
        return self._send(call, self._member(), now)

    def _has_choice(self, call: PendingPublish, member: bytes) -> bool:
        return False

    def _is_final(self, call: PendingPublish, failed: m.Failed) -> bool:
        # A call that has paused may have waited for a new member. That member may not reach the
        # others yet, so its ``UNAVAILABLE`` is retried.
        return call.paused_until == -inf or super()._is_final(call, failed)

    def _why_late(self) -> str:
        return "the shared member did not answer in time" if self._member() else self._why_absent()


class MemberPublisher(ChannelPublisher):
    """Publishes the messages of a member and of its workers. It also takes the messages that other
    processes send to this member as a channel's owner.

    Args:
        fan_out: passes a message to the subscribers at this member.
    """

    def __init__(
        self,
        state: ProcessState,
        fan_out: Callable[[m.Publish], m.Published | m.Failed],
    ) -> None:
        super().__init__(state)
        self._fan_out = fan_out

    def _attempt(self, call: PendingPublish, now: float) -> list[Effect]:
        # A peer has chosen this member as the channel's owner, so the message goes no further.
        if call.origin.peer != LOCAL:
            return self._end(call, self._fan_out(call.request))
        return super()._attempt(call, now)

    def _send(self, call: PendingPublish, member: bytes, now: float) -> list[Effect]:
        if member != self._state.node_id:
            return super()._send(call, member, now)
        reply = self._fan_out(call.request)
        if isinstance(reply, m.Published):
            return self._end(call, reply)
        call.tried[member] = reply.detail
        return super()._attempt(call, now)
