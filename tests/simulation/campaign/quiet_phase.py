"""When all is healed, each member serves every user: also with one member away, and with one whose
application holds the GIL.

Knows: users and their requests. Rule: one request at a time, so that no limit is a reason to fail.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.membership.failure_detector.reachability import FULL_SECONDS
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from tests.simulation.campaign.detector_checks import doubts, verdicts_of
from tests.simulation.campaign.inspection import hints_of

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

PACE_SECONDS: Final = 0.05
AWAY_SECONDS: Final = 1.0
"""After this, all members have noticed which one is away, or back."""

BELIEF_SECONDS: Final = 5.0
"""Ten periods of probing. After this, each member believes that all others answer."""

NOTICE_SECONDS: Final = 5.0
"""After this, each member has noticed the one that does not answer. Six members probe each other
twice in this time, and ask helpers."""

RETURN_SECONDS: Final = 2.0
"""After this, one that holds its GIL no more is as good as any other member."""

PROMPT_SECONDS: Final = 0.25
"""For a request that asks no slow member: four ways of 20 ms each, and a disk."""

HANDOFF_SECONDS: Final = 60.0

FRAMES_MAX: Final = 3
"""Of each user for each other one, in a second without requests. A member probes two
others in it and answers as many, wherever they are, and may ask all of them for a round of
collecting; clients have most of this to spare."""

type Failed = Callable[[bytes, str], None]


class QuietPhase:
    """Requests that have to succeed; ``failed`` hears of the name and the text of one that did
    not."""

    def __init__(self, world: World, failed: Failed) -> None:
        self.world = world
        self.random = Random(f"{world.plan.seed} calm")
        self._failed = failed
        self._names = 0
        self._unanswered = 0

    def everybody_is_served(self) -> None:
        """One write and one read at QUORUM through each user."""
        names = [(user, self._name()) for user in self.world.users()]
        for user, name in names:
            self._demand(user, name, write=True)
        self._wait()
        for user, name in names:
            self._demand(user, name, write=False)
        self._wait()

    def without_one(self) -> bool:
        """The same while a member is away that comes back then; False when a quorum needs it."""
        world = self.world
        topology = world.members()[0].state.ring.topology
        if topology is None or topology.replicas < 3 or not world.is_settled():
            return False
        away = self.random.choice(world.members())
        world.stop(away)
        world.cluster.run(AWAY_SECONDS)
        self.everybody_is_served()
        world.start(away.machine)
        return True

    def everybody_is_believed(self) -> None:
        """Each member sends requests to each other one, and says so."""
        members = self.world.members()
        # A member counts as slow for a while after its disk has refused a write.
        was_full = any(member.state.node_id in member.state.peers.full for member in members)
        seconds = BELIEF_SECONDS + FULL_SECONDS * was_full
        try:
            self.world.cluster.run_until(lambda: not doubts(members), seconds)
        except TimeoutError:
            self._failed(b"", f"not believed after {seconds} s: {'; '.join(doubts(members))}")

    def with_one_held(self) -> None:
        """The application of a member holds the GIL: its links stand, and it does not answer. The
        others notice, and do not wait for it. When it is back, they forget that, and it suspects no
        member."""
        world, members = self.world, self.world.members()
        held = self.random.choice(members)
        others = [member for member in members if member is not held]
        before = self._ring(members)
        world.cluster.pause(held, frozen=False)
        world.cluster.run(NOTICE_SECONDS)
        for member in others:
            if held.state.node_id not in member.state.peers.slow | (
                member.state.peers.linked - member.state.peers.up
            ):
                self._failed(b"", f"{member.name} has not noticed that {held.name} does not answer")
        for member in others:
            self._promptly(member)
        blamed = verdicts_of(held)
        world.cluster.resume(held)
        world.cluster.run(RETURN_SECONDS)
        found = doubts(members)
        if found:
            self._failed(b"", f"{RETURN_SECONDS} s after {held.name} returned: {'; '.join(found)}")
        if verdicts_of(held) != blamed:
            self._failed(b"", f"{held.name} was late itself, and blames others for it")
        if self._ring(members) != before:
            self._failed(b"", "a verdict changed the ring, or moved data")

    def _ring(self, members: list[Process]) -> list[tuple[int, int]]:
        return [(one.state.ring.epoch, one.state.counters["filled_rows"]) for one in members]

    def _promptly(self, user: Process) -> None:
        """A write, and reads that ask each owner in turn if they ask all alike."""
        name = self._name()
        for write in (True, False, False, False):
            answered = self._demand(user, name, write=write, seconds=PROMPT_SECONDS)
            if not answered:
                what = "write" if write else "read"
                self._failed(name, f"a {what} by {user.name} waited for a member that is slow")

    def everything_is_handed_over(self) -> str:
        """Wait until no member has hints. Returns those that still have some then."""
        try:
            self.world.cluster.run_until(lambda: not self._holders(), HANDOFF_SECONDS)
        except TimeoutError:
            return f"{HANDOFF_SECONDS} s after healing {', '.join(self._holders())}"
        return ""

    def _holders(self) -> list[str]:
        """Members that keep something, or think so. Hints that cannot be read do not count."""
        found = []
        for member in self.world.members():
            rows, accounts = hints_of(member), member.state.hints.by_target
            if rows or (rows is not None and accounts):
                found.append(f"{member.name} keeps {len(rows)} hints, and counts {len(accounts)}")
        return found

    def frames_of_a_second(self) -> tuple[int, int]:
        """How many there are without requests, and how many there may be."""
        # Two members alone probe as often as they would beside a client.
        network, users = self.world.network, max(3, len(self.world.users()))
        before = network.sent
        self.world.cluster.run(1.0)
        return network.sent - before, FRAMES_MAX * users * (users - 1)

    def _name(self) -> bytes:
        """Of a key that is new."""
        self._names += 1
        return name_of(b"", b"calm%d" % self._names)

    def _demand(
        self, user: Process, name: bytes, *, write: bool, seconds: float = PACE_SECONDS
    ) -> bool:
        """Whether it was answered within that time."""
        what = "write" if write else "read"
        replies: list[Message] = []
        self._unanswered += 1

        def done(reply: Message) -> None:
            self._unanswered -= 1
            replies.append(reply)
            refused = type(reply) is m.PutDone and any(reply.errors)
            if refused or type(reply) not in (m.PutDone, m.GetDone):
                self._failed(name, f"a calm {what} at QUORUM by {user.name} failed: {reply}")

        workload = self.world.workload
        if write:
            values = [workload.value()]
            workload.write(user, [name], values, [b""], Consistency.QUORUM, done)
        else:
            workload.read(user, [name], Consistency.QUORUM, done)
        self.world.cluster.run(seconds)
        # It may be forwarded to another site first.
        self.world.cluster.wait(lambda: bool(replies), self.world.plan.round_trips(2))
        return bool(replies)

    def _wait(self) -> None:
        """For the answers that did not come at once."""
        self.world.cluster.wait(lambda: not self._unanswered, self.world.plan.budget_ms / 1_000)
