"""Read-heavy users of a few keys, whose reads are answered under read leases.

After each of their calls, they *look* into the table of every member, as a worker does: also while
that member is paused or dead. They also look into the tables of clients, and at the settled records
of stores. So a stale copy is seen in the moment in which it becomes stale.

Rules:
    - A read of an ordinary key from a table is judged as a read at ``QUORUM``.
    - A read of an atomic counter shows at least what any call was told before the read began.
    - No answer is held for longer than a lease can run, after a holder has waited for a loan.
    - After healing, every owner reads from its table again, and so does every borrower.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from dynamokv import limits
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.errors import DynamoKVError
from dynamokv.protocol.base.effects import Event, Received, Tick
from dynamokv.protocol.extensions.leases.grantor.answers import OVERDUE_SHARE
from dynamokv.protocol.extensions.leases.replies import reply_from
from dynamokv.protocol.extensions.leases.term import GRANTORS, MARGIN
from dynamokv.records.keys import atomic_name, name_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.loans import Recalling
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.applications.atomic_keys import Shared
from tests.simulation.campaign.borrowers import borrower_of
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import local_copy

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

NAMES: Final = (name_of(b"", b"page"), name_of(b"", b"fragment"))
COUNTERS: Final = ("visits", "likes")
COUNTER_NAMES: Final = {atomic_name(b"", key.encode()): key for key in COUNTERS}
ALL_NAMES: Final = (*NAMES, *COUNTER_NAMES)

REPLIES_AT_ONCE_MAX: Final = 10
"""A member that closes lets no repeated call wait. In virtual time, such a call would never reach
its deadline, so its user gives up."""

TURN_SECONDS: Final = 0.1
"""The mean time between two calls of one user."""

LATE_SECONDS: Final = 0.1
"""That the timer of a busy member may be late."""

LOCAL_AGAIN_SECONDS: Final = 20.0
PACE_SECONDS: Final = 0.1

CALM_ROUNDS: Final = 20
"""After healing, each client reads all keys so often. One of them is written meanwhile."""


class LeaseReaders(Application):
    """All of one run."""

    name = "local reads"
    users = 2
    evidence = "counts of lease readers"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._told = dict.fromkeys(COUNTERS, 0)
        self._increments = 0
        self._judged: dict[tuple[Process, bytes], object] = {}
        self._had_many_owners = False  # which stretch the lease time
        self._excused: set[tuple[Process, int]] = set()

    def warm_up(self) -> None:
        """Let each member ask for its leases, and each borrower for its loans, as after reads."""
        for member in self.world.members():
            if holder := member.core.read_leases.holder:
                member.do(partial(holder.on_miss, 10))
        self.world.cluster.run(self.world.plan.read_lease)
        if self.world.plan.read_loans:
            self.world.wanted.extend(ALL_NAMES)
            for user in self.world.users():
                user.feed(Tick())

    def begin(self) -> None:
        """Ask until the chaos ends."""
        for _ in range(self.count):
            self._rest()
        self.world.cluster.watchers.append(self._note_excuse)

    def _note_excuse(self, process: Process, event: Event | None, _: object) -> None:
        if type(event) is Received and type(event.message) is Recalling:
            self._excused.add((process, event.message.id))

    def _rest(self) -> None:
        self.world.during_chaos(self.random.expovariate(1 / TURN_SECONDS), self._turn)

    def _turn(self) -> None:
        if users := self.world.callers():
            user, random = self.random.choice(users), self.random
            writes = random.random() < self.world.plan.lease_write_share
            if random.random() < 0.5:
                (self._write if writes else self._read)(user, random.choice(NAMES))
            else:
                keys = random.sample(COUNTERS, random.choice((1, 1, 2)))
                self._use_counters(user, keys, writes=writes)
        self.look()
        self._check_held_answers()
        self._rest()

    # --- calls ------------------------------------------------------------------------------------

    def busiest(self) -> bytes:
        return NAMES[0]

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._write(at, NAMES[0])

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._read(at, NAMES[0])

    def _write(self, user: Process, name: bytes) -> None:
        workload, random = self.world.workload, self.random
        value = b"" if random.random() < 0.1 else workload.value()
        token = random.choice((b"", b"", *workload.tokens.get((user.name, name), [])[-1:]))
        level = random.choice((Consistency.QUORUM,) * 5 + (Consistency.ONE,))
        workload.write(user, [name], [value], [token], level, self.look, random)

    def _read(self, user: Process, name: bytes) -> None:
        self.world.workload.read(user, [name], Consistency.QUORUM, self.look, self.random)

    def _use_counters(self, user: Process, keys: list[str], *, writes: bool = False) -> None:
        """Read or increment them at once. Beside an increment, the second one may be read."""
        shared = Shared(self.world, user, self.random)
        for key in keys:
            if writes:
                self._increments += 1
                request = RetryToken(b"visit %d" % self._increments)
                options: Any = {"request": request, "timeout": self._timeout}
                call = atomic_calls.increment(_scope(user), key, 1, 0, **options)
            else:
                call = atomic_calls.get(_scope(user), key, 0, self._timeout)
            self._run(shared, call, partial(self._on_count, user, key, self._told[key] + writes))
            writes = writes and self.random.random() < 0.5
        shared.batcher.flush()

    @property
    def _timeout(self) -> float:
        return self.world.plan.budget_ms / 1_000

    def _run(self, shared: Shared, call: Call[int], then: Callable[[int], None]) -> None:
        replies: Counter[int] = Counter()

        def on_reply(reply: m.Message) -> None:
            replies[self.world.now_ns] += 1
            if replies[self.world.now_ns] > REPLIES_AT_ONCE_MAX:
                return
            try:
                shared.ask(call.send(reply), on_reply)
                shared.batcher.flush()
            except StopIteration as done:
                then(done.value)
                self.look()
            except DynamoKVError:
                pass

        shared.ask(next(call), on_reply)

    def _on_count(self, user: Process, key: str, least: int, count: int) -> None:
        self.world.happened[self.evidence] += 1
        if count < least and self.world.plan.durable:
            text = f"{user.name} is told that {key} is {count}, which must be at least {least}"
            self.world.history.report(Rule.LINEARIZABLE, b"", text)
        self._told[key] = max(self._told[key], count)

    # --- tables -----------------------------------------------------------------------------------

    def look(self, _: object = None, names: Sequence[bytes] = ALL_NAMES) -> None:
        """Read these keys from all tables and stores."""
        world = self.world
        for process in (*world.process_manager, *world.clients):
            if process.machine not in world.suspended:
                for name in names:
                    self._look_for(process, name)

    def _look_for(self, process: Process, name: bytes) -> bool:
        """Judge the local copy of a key. Returns whether there is one."""
        world, state = self.world, process.state
        if state.ring.topology is None or not (copy := local_copy(process, name)):
            return False
        key = COUNTER_NAMES.get(name)
        case = copy, self._told[key] if key else world.history.writes
        if self._judged.get((process, name)) == case:
            return True
        self._judged[process, name] = case
        is_owner = state.ring.owns(name)
        world.happened["reads from a loan"] += not is_owner
        world.happened["reads from a store"] += name not in process.table.copies
        world.happened["reads with an owner away"] += bool(is_owner and state.leases.copies.without)
        if key is None:
            request = m.GetRequest(0, 0, 0, Consistency.QUORUM, True, [name])
            if reply := reply_from({name: copy}, state, 0, request):
                world.workload.recorder(process, request)(reply)
            return True
        call = atomic_calls.get(_scope(process), key, 0, self._timeout)
        try:
            call.send(reply_from({name: copy}, state, 0, next(call)))
        except StopIteration as done:
            self._on_count(process, key, self._told[key], done.value)
        return True

    # --- liveness ---------------------------------------------------------------------------------

    def _check_held_answers(self) -> None:
        world = self.world
        awake_ns = world.now_ns - nanoseconds(LATE_SECONDS)
        for member in world.members():
            topology = member.state.ring.topology
            self._had_many_owners |= topology is not None and topology.n - 1 > GRANTORS
            if member.paused or world.resumed_ns(member) > awake_ns:
                continue
            for held in member.state.leases.answers.held.values():
                term = world.plan.read_lease
                if any(lease.is_assumed for lease in held.leases.values()):
                    term = max(term, limits.READ_LEASE_SECONDS)
                # After a restart, it honours long leases before it has measured any distance.
                is_far = member.state.round_trips.distances or world.cluster.network.round_trips_ns
                # It also does if their row, or any other part of its store, was unreadable.
                is_unsure = member.state.health.store_damaged or member.state.leases.term._has_row
                if is_far or self._had_many_owners or is_unsure:
                    term = member.state.patience(term * limits.READ_LEASE_STRETCH_MAX)
                seconds = member.clock.monotonic() - held.since
                renewed = MARGIN if (member, held.operation.id) in self._excused else 0
                if seconds > term * (renewed + MARGIN + OVERDUE_SHARE) + LATE_SECONDS:
                    self._report(f"{member.name} has held an answer for {seconds:.3f} s")

    def check(self) -> None:
        """All is healed: reads become local again."""
        world, plan = self.world, self.world.plan
        if not (plan.read_lease and plan.durable):
            return
        if any(kind.damages for kind in plan.kinds):
            return
        ends_ns = world.now_ns + nanoseconds(LOCAL_AGAIN_SECONDS)
        while remote := self._read_where_not_local():
            if world.now_ns >= ends_ns:
                user, name = remote[0]
                part = (
                    user.core.read_leases.holder
                    if user.state.ring.owns(name)
                    else borrower_of(user)
                )
                self._report(f"{user.name} does not read {name!r} locally: {part.why_not}")
                return
            world.cluster.run(PACE_SECONDS)
        if plan.read_loans and world.clients:
            self._count_local_share()

    def _read_where_not_local(self) -> list[tuple[Process, bytes]]:
        """Read all keys in the owners and borrowers that lack a copy. Returns those."""
        return [
            (user, name)
            for user in self.world.users()
            for name in ALL_NAMES
            if (self.world.plan.read_loans or user.state.ring.owns(name))
            and not self._get(user, name)
        ]

    def _get(self, user: Process, name: bytes) -> bool:
        """Read a key. Returns whether that was local."""
        if self._look_for(user, name):
            user.table.get(name)  # a loan needs more hits than renewals
            return True
        if name in NAMES:
            self._read(user, name)
        else:
            self._use_counters(user, [COUNTER_NAMES[name]])
        return False

    def _count_local_share(self) -> None:
        world = self.world
        self.write(world.clients[0])
        for _ in range(CALM_ROUNDS):
            world.cluster.run(PACE_SECONDS / 4)
            local = [self._get(client, name) for client in world.clients for name in ALL_NAMES]
            world.happened.update({"calm reads": len(local), "calm local reads": sum(local)})

    def _report(self, text: str) -> None:
        self.world.history.report(Rule.LIVENESS, b"", text)


def _scope(user: Process) -> Scope:
    return Scope(prefix=atomic_name(b"", b""), clock=user.clock)
