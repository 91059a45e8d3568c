"""Applications that publish to channels, and subscribe to them.

Every process publishes, sometimes several messages at once. A subscriber stays in one process for a
while, and ``checkers/channels.py`` judges what it has received when it leaves.

Rules:
    - A subscriber that is told "no message" has had an answer of its member lately.
    - After healing, every subscriber gets new messages again. Those after the first come at once,
      and without a mark.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.channels.inbox import Inbox
from dynamokv.api.plumbing import calls
from dynamokv.api.serializers.values import CBOR, decode_value
from dynamokv.errors import DynamoKVError, Indeterminate, Overloaded, Unavailable
from dynamokv.protocol.base.effects import Effect, Event, Received
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from dynamokv.wire.messages.channels import decode_message
from tests.simulation.campaign.application import Application, Host, Outcome
from tests.simulation.campaign.checkers.channels import NOTICE_SECONDS, Got, Sent, why_wrong
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

CHANNELS: Final = ("news", "chat")
STAYS: Final = (0.5, 3.0, 60.0, 60.0, 60.0)
"""Seconds for which a subscriber stays in a process, unless that ends."""

PUBLISH_SECONDS: Final = (0.05, 0.3, 1.0)
"""The mean time between two bursts on a channel."""

BURSTS: Final = (1, 1, 1, 2, 5)

SILENCE_SECONDS: Final = 2.25
"""A subscription without answers raises within this time plus the timeout of its store."""

PROMPT_SECONDS: Final = 0.4
"""In a healthy ring a message arrives within this time, which is less than a poll is held."""


class _User:
    """One subscriber of one channel.

    Attributes:
        got: what it has received in its present process.
        since_ns: since when its subscription stands there; None before.
    """

    def __init__(self, all: Subscribers, channel: str) -> None:
        self.channel = channel
        self.got: list[Got] = []
        self.since_ns: int | None = None
        self._all, self._world = all, all.world
        self._host: Any = None
        self._inbox: Any = None
        self._leaves_ns = self._timed_out_ns = 0

    def move_if_due(self, host: Host) -> None:
        """Subscribe in this process, if the stay in the last one is over."""
        now_ns = self._world.now_ns
        is_due = self._world.chaos and now_ns >= self._leaves_ns
        if self._host and self._host.process in self._all.processes() and not is_due:
            return
        self.stop()
        self._host, self._leaves_ns = host, now_ns + nanoseconds(self._all.random.choice(STAYS))
        self._inbox, self._timed_out_ns = Inbox(host.scheduler, host.scope, {}), 0
        host.tick(self._check_silence)
        self._subscribe()

    def stop(self) -> None:
        """End the subscription, and judge it."""
        if self.since_ns is not None:
            for wrong in why_wrong(self._all.sent[self.channel], self.got, self.since_ns):
                self.report(wrong)
        if self._host is not None:
            self._host.on_tick.remove(self._check_silence)
            self._inbox.close()
        self.got, self.since_ns, self._host, self._inbox = [], None, None, None

    def report(self, wrong: str) -> None:
        text = f"a subscriber of {self.channel!r} in {self._host.process.name} {wrong}"
        self._world.history.report(Rule.CHANNELS, b"", text)

    def _subscribe(self) -> None:
        channels = {self._host.scope.name(self.channel): self.channel}
        self._inbox.add(channels, Outcome(partial(self._on_result, self._inbox)))

    def _on_result(self, inbox: Inbox, result: bool | DynamoKVError) -> None:
        if inbox is not self._inbox:
            return
        if isinstance(result, DynamoKVError):
            self._world.happened["subscription without a majority"] += 1
            if not isinstance(result, (Unavailable, Overloaded)):
                self.report(f"raises {result!r}")
            if self.since_ns is None:
                self._subscribe()
                return
        elif self.since_ns is None:
            self.since_ns = self._world.now_ns
        elif not result:
            self._timed_out_ns = self._world.now_ns
        while taken := inbox.take():
            _, record, missed = taken
            self._world.happened["marked messages" if missed else "unmarked messages"] += 1
            self.got.append(
                Got(decode_value(decode_message(record)[3], CBOR), missed, self._world.now_ns)
            )
        inbox.wait(self._all.random.choice((None, 0.2)), Outcome(partial(self._on_result, inbox)))

    def _check_silence(self) -> None:
        """Judge the last timeout. Only at a tick does the host know whether it was paused."""
        world, host = self._world, self._host
        due_ns = self._timed_out_ns - nanoseconds(SILENCE_SECONDS + world.plan.budget_ms / 1_000)
        since_ns = max(self.since_ns or 0, host.awake_since_ns, self._all.heard_ns(host.process))
        if since_ns < due_ns and not self._all.may_be_alone(host.process):
            self.report("has heard nothing for its timeout, and does not raise")


class Subscribers(Application):
    """All publishers and subscribers of a run.

    Attributes:
        sent: the calls of ``publish`` for each channel.
    """

    name = "channels"
    users = 2
    evidence = "unmarked messages"
    polls = True
    runs_in_workers = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.sent: dict[str, list[Sent]] = {channel: [] for channel in CHANNELS}
        self._users = [_User(self, CHANNELS[number % 2]) for number in range(self.count)]
        self._heard_ns: dict[Process, int] = {}

    def begin(self) -> None:
        for channel in CHANNELS:
            self.repeat(self.random.choice(PUBLISH_SECONDS), partial(self._burst, channel))
        for user in self._users:
            self.repeat(0.1, user.move_if_due)
        self.world.cluster.watchers.append(self._on_step)

    def check(self) -> None:
        for user in self._users:
            user.move_if_due(self._running_host())
        self.world.cluster.run(NOTICE_SECONDS)
        # One publisher: the first message of each is marked if its last one was lost.
        publisher = self._running_host()
        self._demand(publisher, may_be_marked=True)
        self._demand(publisher, may_be_marked=False)
        for user in self._users:
            user.stop()

    def heard_ns(self, process: Process) -> int:
        """When another process has last answered a poll of this one."""
        return self._heard_ns.get(process, 0)

    def may_be_alone(self, process: Process) -> bool:
        """Whether a channel may have no other owner."""
        return min(map(len, process.state.ring.owners)) == 1

    def _on_step(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is Received and type(event.message) is m.News:
            self._heard_ns[process] = self.world.now_ns

    def _burst(self, channel: str, host: Host) -> None:
        for _ in range(self.random.choice(BURSTS)):
            self._publish(channel, host)

    def _publish(self, channel: str, host: Host) -> Sent:
        call = Sent(len(self.sent[channel]), host.process, self.world.now_ns)
        self.sent[channel].append(call)

        def done(error: DynamoKVError | None) -> None:
            if error is None:
                call.acknowledged_ns = self.world.now_ns
            else:
                call.is_refused = not isinstance(error, Indeterminate)

        host.run(calls.publish(host.scope, channel, call.value, None), done)
        return call

    def _running_host(self) -> Host:
        host = self.some_host()
        assert host is not None, "all is healed"
        return host

    def _demand(self, publisher: Host, *, may_be_marked: bool) -> None:
        """Publish to each channel. All its subscribers have to get that as soon as it is
        acknowledged. Before that, an idle client may have to learn of a new owner, and connect."""
        sent = {it: self._publish(it, publisher) for it in CHANNELS}
        values = {channel: call.value for channel, call in sent.items()}
        self.world.cluster.wait(
            lambda: all(call.acknowledged_ns <= self.world.now_ns for call in sent.values()),
            self.world.plan.budget_ms / 1_000,
        )

        def behind() -> list[_User]:
            return [
                it for it in self._users if not it.got or it.got[-1].value != values[it.channel]
            ]

        seconds = PROMPT_SECONDS + self.world.plan.round_trips(3)
        self.world.cluster.wait(lambda: not behind(), seconds)
        late = behind()
        for user in self._users:
            if user in late:
                user.report(f"has not got a message after {seconds} s, though all is healed")
            elif user.got[-1].missed and not may_be_marked:
                user.report("gets a mark, though all is healed")
