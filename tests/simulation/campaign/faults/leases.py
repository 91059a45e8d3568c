"""What goes wrong for read leases in particular. These faults
go to the limits of what leases bear, and beyond those of locks."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.effects import Effect, Received, Tick
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic, loans, read_leases
from dynamokv.wire.messages.marks import Mark
from dynamokv.wire.messages.submissions import SubmittedAccept
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.clock import ClockDrift

RATE_PPM: Final = 50_000

HELD_KINDS: Final = {
    (m.Replicate, m.Hint, atomic.Accept, atomic.AcceptAll, SubmittedAccept): 0.7,
    (m.Replicated, m.Siblings): 0.2,
    (m.DigestMatch, m.Fetched, atomic.Promise): 0.3,
    (read_leases.DropCopies,): 0.4,
    (read_leases.WritesSettled,): 0.5,
    (read_leases.LeaseGranted,): 0.3,
    (read_leases.LeaseRequest, read_leases.PartialLeaseRequest): 0.1,
    (read_leases.LeaseRefused, read_leases.LeaseReturned, Mark): 0.5,
    (read_leases.AskSummary, read_leases.TakeBallots, read_leases.PromiseBallots): 0.2,
    (read_leases.StoreSummary,): 0.3,
    (loans.Recall,): 0.5,
    (loans.LoanGranted,): 0.3,
    (loans.LoanRequest, loans.Recalled): 0.1,
    (loans.LoanRefused, loans.LoanReturned, loans.Recalling): 0.5,
}
"""Groups of messages, and the share of the strikes that hold each group."""

HELD_TERMS: Final = (0.2, 0.6, 0.6, 2.0)
"""For how many terms a group is held."""

LOST_SHARE: Final = 0.4
"""Of the groups that are held. The others arrive late."""


class ClockRates(ClockDrift):
    """Each clock runs 5 % fast or 5 % slow."""

    name = "clock rates"
    needs = ("read_lease",)

    def begin(self) -> None:
        for machine in (*self.world.machines, *(it.machine for it in self.world.clients)):
            machine.clock.drift(self.random.choice((-RATE_PPM, RATE_PPM)))
            self.struck += 1

    def end(self) -> None:
        """So much drift would go on passing for time in a queue, for half a minute of requests."""
        super().end()
        for process in self.world.cluster.running.values():
            queue_delay = process.state.load.queue_delay
            for sender in queue_delay.senders:
                queue_delay.forget(sender)


class Suspension(Family):
    """A machine sleeps. Its processes do nothing, and its monotonic clock stands still."""

    name = "suspension"
    clashes = ("clock freeze", "clock jump")  # a machine notices its sleep by its wall clock
    needs = ("read_lease",)

    def strike(self) -> bool:
        world = self.world
        member = self.random.choice(world.users() or [None])
        if member is None or member.paused or any(it.clock is member.clock for it in world.workers):
            return False
        world.cluster.pause(member)
        world.suspended.add(member.machine)
        pauses, since_ns = member.pauses, world.now_ns

        def wake() -> None:
            world.suspended.discard(member.machine)
            if self._has_slept(member, pauses):
                member.clock.slept(world.now_ns - since_ns)
                world.local_reads.look()
                world.resume(member)

        world.after(self._some_seconds(), wake)
        return True

    def _has_slept(self, member: Process, pauses: int) -> bool:
        """Whether no other fault has ended the pause, so that nobody has read the clock."""
        return member.alive and member.paused and member.pauses == pauses


class Isolation(Family):
    """A member is cut off from all others, for about as long as a lease runs."""

    name = "isolation"
    needs = ("read_lease",)
    period_seconds = 1.0

    def strike(self) -> bool:
        world = self.world
        member = world.pick(self.random)
        if member is None:
            return False
        sides = [member.address], [one for one in world.addresses() if one != member.address]
        world.network.partition(*sides)
        seconds = world.plan.read_lease * self.random.uniform(0.1, 2.0)
        world.during_chaos(seconds, lambda: world.network.reunite(*sides))
        return True


class HeldMessages(Family):
    """Some kinds of messages to a process are late or lost, and the others pass. After a cut, a
    holder soon finds an owner down and drops all copies, which hides most mistakes."""

    name = "held messages"
    delays = True
    needs = ("read_lease",)
    period_seconds = 0.4

    def strike(self) -> bool:
        member, source = (
            self.random.choice(self.world.users() or [None]),
            self.world.pick(self.random),
        )
        if member is None or source is None:
            return False
        for kinds, share in HELD_KINDS.items():
            if self.random.random() < share:
                self._hold(kinds, None if source is member else source, member)
        return True

    def _hold(self, kinds: tuple[type, ...], source: Process | None, member: Process) -> None:
        """Hold these messages for a while, from one source or from all."""
        receive, held, is_holding = member.core.receive, list[Received](), True
        are_lost = self.random.random() < LOST_SHARE

        def receive_unless_held(peer: bytes, message: m.Message) -> list[Effect]:
            is_its_way = source is None or peer == source.state.node_id
            if is_holding and is_its_way and type(message) in kinds:
                held.append(Received(peer, message))
                return []
            return receive(peer, message)

        def end() -> None:
            nonlocal is_holding
            is_holding = False
            for event in () if are_lost else held:
                member.feed(event)

        # The router of a member passes the writes that it unwraps to itself.
        router = getattr(member.core, "router", member.core)
        member.core.receive = router.receive = receive_unless_held
        self.world.after(self.world.plan.read_lease * self.random.choice(HELD_TERMS), end)


class QuickRestart(Family):
    """A member is killed, runs again at once, and writes. Another one may freeze for a term."""

    name = "quick restart"
    needs = ("read_lease",)

    def strike(self) -> bool:
        world, random = self.world, self.random
        member, other = world.pick(random), world.pick(random)
        if member is None or other is None or member.machine not in world.machines:
            return False
        if other is not member and not other.paused:
            world.pause(other)
            world.after(world.plan.read_lease, lambda: world.resume(other))
        world.kill(member)
        if restarted := world.start(member.machine):
            world.during_chaos(random.uniform(0, 0.3), lambda: world.write_all(restarted))
        return True


class AbsentOwner(Family):
    """For many terms, a member is frozen, or cut off from one other member or from all. In the
    second case it goes on writing, while a holder goes without it."""

    name = "absent owner"
    needs = ("read_lease",)
    period_seconds = 0.5
    _is_away = False

    def strike(self) -> bool:
        world, random = self.world, self.random
        if self._is_away or len(members := world.members()) < 2:
            return False
        member, *others = random.sample(members, len(members))
        cut_off = random.choice(([], others, others[:1], others[:1]))
        sides = [member.address], [it.address for it in cut_off]
        world.network.partition(*sides)
        freezes = not (cut_off or member.paused)
        if freezes:
            world.pause(member)

        def end() -> None:
            self._is_away = False
            world.network.reunite(*sides)
            if freezes:
                world.resume(member)

        self._is_away = True
        world.during_chaos(world.plan.read_lease * random.uniform(3, 10), end)
        return True


class FailingBorrower(Family):
    """A client freezes for a moment or for terms, or it is killed or closed, and starts again."""

    name = "failing borrower"
    needs = ("read_lease",)
    period_seconds = 1.0

    def strike(self) -> bool:
        world, random = self.world, self.random
        client = random.choice(world.clients or [None])
        if client is None or client.paused:
            return False
        if end := random.choice((None, None, world.kill, world.stop)):
            end(client)
            world.clients.remove(client)
            successor = world.start_client(client.name)
            world.during_chaos(0.2, lambda: successor.feed(Tick()))  # it borrows at its next tick
        else:
            world.pause(client)
            terms = random.choice((0.05, *HELD_TERMS))
            world.after(world.plan.read_lease * terms, lambda: world.resume(client))
        return True
