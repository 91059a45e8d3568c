"""Operators who make backups with the production code, beside the writers of ``ledger.py``.

Two series of backups run at once, each into a target of its own, so most are incremental. The
writers are busiest around the pause, and between the requests of a backup. Operators also die or
freeze, and one ``PAUSE`` may be late.

Rules:
    - Each backup is read back as a restore reads it. One that succeeds must be the history at
      one instant (``checkers/backups.py``). Some are also restored into a new ring.
    - Where only the operators have mishaps, no write fails.
    - Operators linger while partitions move. A member drops none that a snapshot needs, unless it
      moves back there, or the store may be short of room.
    - After healing, a backup gets a snapshot, also beside a join. Then no member keeps an image.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Final
from unittest.mock import patch

from dynamokv import backup, errors
from dynamokv.api.atomic.calls import decode
from dynamokv.api.plumbing.calls import Scope
from dynamokv.backup.catalog import Catalog
from dynamokv.backup.reader import BackupReader
from dynamokv.bulk.pace import RETRY_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.keys import END_OF_IMAGES, IMAGES, atomic_name, partition_of
from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from dynamokv.wire.messages.snapshots import SnapshotRequest, SnapshotStep
from tests.simulation.campaign.applications.ledger import ACCOUNTS, BUCKET, LINKS, Ledger
from tests.simulation.campaign.applications.transactions import (
    NOT_APPLIED,
    Caller,
    CallerDied,
    TransactionUsers,
)
from tests.simulation.campaign.blocking import BlockingClient
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import looked
from tests.simulation.campaign.tasks import pause

RARE_STATES: Final = (
    *("snapshots: full", "snapshots: incremental", "snapshots: restored", "snapshots: two at once"),
    *("snapshots: with a member down", "snapshots: with regions", "snapshots: during a move"),
    *("snapshots: after a lost one", "snapshots: with a write under way", "late pauses"),
    *("backups that died in the pause", "backups that died after the pause", "backups that froze"),
    "snapshots: across a move",
)

IDLE_SECONDS: Final = 4.0
"""Until a member ends the snapshot of a dead backup. The real five minutes would cost too much."""

ROWS_AT_ONCE: Final = 4
"""So that writes fall between the pages of a small ring."""

LATE_SECONDS: Final = (0.03, 0.06, 0.1, 0.1, 0.3)
"""Of a late ``PAUSE``. The last is longer than the first pause of the other members."""

LINGER_ROUNDS: Final = 20
"""Half seconds for which an operator waits for the end of a move."""

DROP_SECONDS: Final = 1.5
"""From the end of a move until the former owners would have dropped their rows."""

_PREFIX: Final = atomic_name(BUCKET.encode(), b"")


class MemoryTarget:
    """``backup.targets.Target`` in a dictionary."""

    reuse_ms = None

    def __init__(self) -> None:
        self._files: dict[str, bytes] = {}

    def names(self):
        return {name: len(data) for name, data in sorted(self._files.items())}

    def read(self, name, offset=0, size=None):
        return self._files[name][offset:][:size]

    def is_sound(self, name):
        return name in self._files

    def write(self, name, data):
        self._files[name] = bytes(data)

    def delete(self, name):
        self._files.pop(name, None)

    def interrupt(self):
        pass

    def close(self):
        pass


class Operator(Caller):
    """The session of one backup.

    Attributes:
        pauses: how often it has begun a snapshot.
        record: the ring's, when it did so last.
        brings_newcomer: a member is to join as soon as the snapshot is taken.
    """

    def __init__(self, users: Backups, host) -> None:
        super().__init__(users.world, host, users.random)
        self._users, self.pauses, self.record = users, 0, None
        self.brings_newcomer = False

    async def requests(self, messages):
        world, random = self._world, self._random
        steps = {it.step for it in messages if type(it) is SnapshotRequest}
        if SnapshotStep.PAUSE in steps:
            self.pauses, self.record = self.pauses + 1, world.record()
        if SnapshotStep.FINGERPRINTS in steps:
            if self.brings_newcomer:
                self.brings_newcomer = False
                world.join()
            await self._outlast_moves(messages)
        if not world.chaos or steps <= {SnapshotStep.END}:
            return await super().requests(messages)
        if SnapshotStep.PAUSE in steps:
            if self.pauses > 2:
                return await super().requests(messages)
            self._users.write_a_burst()
            await pause(random.uniform(0, 0.03))
            if random.random() < 0.6:
                world.happened["late pauses"] += 1
                delays = {random.randrange(len(messages)): random.choice(LATE_SECONDS)}
                return await self.delayed_requests(messages, delays)
            return await super().requests(messages)
        is_paused = SnapshotStep.RESUME in steps
        if random.random() < (0.16 if is_paused else 0.02):
            if random.random() < 0.5:
                world.happened[f"backups that died {'in' if is_paused else 'after'} the pause"] += 1
                await super().requests([it for it in messages if random.random() < 0.3])
                raise CallerDied
            world.happened["backups that froze"] += 1
            self._users.write_a_burst()
            await pause(random.choice((0.1, 0.4)))
        elif not is_paused and random.random() < 0.15:
            self._users.write_once()
            await pause(0.02)
        return await super().requests(messages)

    async def _outlast_moves(self, messages) -> None:
        """Repeat these requests, which keeps the snapshot open, until the ring has been at rest for
        long enough to drop what has moved."""
        world, until_ns = self._world, self._world.now_ns
        for _ in range(LINGER_ROUNDS):
            if not world.is_settled():
                until_ns = world.now_ns + nanoseconds(DROP_SECONDS)
            if world.now_ns >= until_ns:
                return
            await super().requests(messages)
            self._users.write_once()
            await pause(0.5)


class Backups(TransactionUsers):
    """All operators and writers of one run. Each user is one series of backups."""

    name = "backups"
    evidence = "calls of the ledger"
    users = 0  # its pauses would disturb the campaign's checks of durations

    def __init__(self, world):
        super().__init__(world)
        self._ledger = Ledger(world, self.random)
        self._targets = [MemoryTarget() for _ in range(self.count)]
        self._operators: dict[MemoryTarget, Operator] = {}
        self._clients: dict[MemoryTarget, BlockingClient] = {}
        self._last: tuple[MemoryTarget, str, dict] | None = None
        plan = world.plan
        self._has_lasting_trouble = bool(plan.bounds) or any(
            kind.damages or kind.measures_room for kind in plan.kinds
        )
        self._is_harmless = not (plan.families or self._has_lasting_trouble)

    def mix(self):
        ledger = self._ledger
        return {ledger.transfer: 4, ledger.chain: 1, ledger.insert: 2, ledger.delete: 2}

    def all_keys(self, kv):
        return ((kv.atomic(BUCKET), key) for key in (*ACCOUNTS, *LINKS))

    def begin(self):
        self.world.at_exit.enter_context(_scaled_down())
        self.world.workload.observers.append(self._observe)
        self.world.cluster.watchers.append(self._watch_drops)
        self.repeat(self.world.plan.seconds / 6, self._turn)
        for target in self._targets:
            self.repeat(self.world.plan.seconds / 3, partial(self._begin_backup, target))

    def finish(self):
        # A backup retries for this long in a worker whose member has left the ring.
        self.world.cluster.wait(self._is_idle, RETRY_SECONDS)
        self._finish()

    def check(self):
        self._begin_backup(self._targets[0], self.host(self.random.choice(self.world.users())))
        may_grow = self.world.plan.durable and not self._has_lasting_trouble
        if may_grow and (operator := self._operators.get(self._targets[0])):
            operator.brings_newcomer = self.random.random() < 0.4
        super().check()
        if self._last and self.random.random() < 0.3:
            self._restore(*self._last)
        self.world.cluster.wait(lambda: not self._with_images(), IDLE_SECONDS + 5)
        if names := self._with_images():
            self._report_blocked(f"no backup runs, and {names} keep images")

    async def judge(self, kv):
        """Each backup is judged when it ends."""

    def report(self, text):
        if self.world.plan.durable:
            self.world.history.report(Rule.BACKUPS, b"", text)

    # --- writers ----------------------------------------------------------------------------------

    def write_a_burst(self) -> None:
        """Begin the writes that a pause is to meet."""
        for job in (self._ledger.chain, self._ledger.transfer):
            if host := self.some_host():
                self.start(host.process, job)

    def write_once(self) -> None:
        """Begin any write."""
        if host := self.some_host():
            self._turn(host)

    def start(self, at, job):
        async def succeeding(kv):
            try:
                await job(kv)
            except (*NOT_APPLIED, errors.Indeterminate) as error:
                self._note_failure(error)
                raise

        # A transaction may also have to wait for several callers that have died.
        caller = Caller(self.world, self.host(at), self.random, is_patient=self._is_harmless)
        self._callers.append(caller)
        caller.start(partial(self._run, succeeding))

    def _observe(self, _user, request):
        def on_reply(reply):
            if type(request) is m.PutRequest and type(reply) is m.Failed:
                self._note_failure(reply)

        return on_reply

    def _note_failure(self, failure) -> None:
        if self._is_harmless:
            self.report(f"nothing is wrong but for backups, and a write fails: {failure!r}")

    # --- backups ----------------------------------------------------------------------------------

    def _watch_drops(self, process, _event, effects) -> None:
        for partition in (partition_of(it.start) for it in effects if type(it) is e.DropRange):
            state, snapshots = process.state, process.snapshots._open.values()
            move = state.ring.record.moves[partition]
            is_excused = self._has_lasting_trouble or (move and state.node_id in move.next_owners)
            if not is_excused and any(partition in it.partitions for it in snapshots):
                self.report(f"{process.name} drops partition {partition}, which a snapshot needs")

    def _is_running(self, target: MemoryTarget) -> bool:
        operator = self._operators.get(target)
        return bool(operator and operator.process.alive and not operator.is_done)

    def _begin_backup(self, target: MemoryTarget, host) -> None:
        if self._is_running(target) or self.world.is_calm:
            return
        if target in self._clients:
            self._clients[target].kill()  # it may still have a file to write
        self._operators[target] = operator = Operator(self, host)
        self._clients[target] = client = BlockingClient(operator)
        self.world.at_exit.callback(client.kill)
        self._callers.append(operator)
        operator.start(partial(self._back_up, client, target))

    async def _back_up(self, client: BlockingClient, target: MemoryTarget, operator: Operator):
        world, begin_ns, is_healed = self.world, self.world.now_ns, not self.world.chaos
        record = world.record()
        circumstances = {
            "incremental" if Catalog(target).finished else "full": True,
            "two at once": sum(map(self._is_running, self._targets)) > 1,
            "with a member down": len(world.members()) < len(world.machines),
            "with regions": world.regions,
            "during a move": record and any(record.moves),
        }
        try:
            summary = await client.run(partial(backup.create, place=target, keep=2, share=1.0))
        except CallerDied:
            return
        except (errors.QuorumError, errors.Overloaded) as error:
            world.happened["backups that failed"] += 1
            self._note_failure(error)
            return
        except errors.NoSnapshot:
            dict(_values_in(target, Catalog(target).chosen(None)))  # it is kept, and can be read
            world.happened["backups without a snapshot"] += 1
            if is_healed and not self._has_lasting_trouble:
                self.report("all is healed, and a backup has no snapshot")
            return
        values = dict(_values_in(target, summary.name))
        history = self._ledger.history
        circumstances["after a lost one"] = operator.pauses > 1
        before, after = operator.record, world.record()
        circumstances["across a move"] = before and after and before.owners != after.owners
        circumstances["with a write under way"] = any(
            history[number].end_ns > world.now_ns for _, it in values.values() for number in it[-1:]
        )
        world.happened["snapshots"] += 1
        world.happened.update(f"snapshots: {it}" for it, holds in circumstances.items() if holds)
        if wrong := self._ledger.why_wrong(values, begin_ns, world.now_ns):
            self.report(f"the backup from {begin_ns} ns shows no instant: {wrong}")
        self._last = target, summary.name, values

    def _restore(self, target: MemoryTarget, name: str, values: dict) -> None:
        if name not in Catalog(target).finished:
            return
        with Ring(1, partitions=2) as ring:  # a fault may scatter the owners of two
            clock = ring[0].session.process.clock
            clock.jump(self.latest_wall_ms() - clock.wall_ms())
            backup.restore(ring[0], target, name=name)
            restored = dict(ring[0].atomic(BUCKET).items())
        self.world.happened["snapshots: restored"] += 1
        if restored != values:
            self.report(f"a backup has {values}, and its restore {restored}")

    def _with_images(self) -> list[str]:
        def has_images(member) -> bool:
            return any(True for _ in member.engine.scan(IMAGES, END_OF_IMAGES))

        return [it.name for it in self.world.members() if looked(it, partial(has_images, it))]


def _values_in(target: MemoryTarget, name: str) -> Iterator[tuple[str, tuple]]:
    """The ledger in a backup."""
    for stored, record in BackupReader(Catalog(target), name).stored((_PREFIX,)):
        (version,) = records.decode(record).versions
        yield stored.removeprefix(_PREFIX).decode(), decode(Scope(), version.value)


@contextmanager
def _scaled_down() -> Iterator[None]:
    """Targets in memory, small pages and short waits."""
    replaced = {
        "backup.creation.open_target": lambda place, **_: place,
        "backup.reader.open_target": lambda place, **_: place,
        "bulk.ring_rows.READ_AT_ONCE": ROWS_AT_ONCE,
        "runtime.commits.images.PAGE_ROWS": ROWS_AT_ONCE,
        "runtime.commits.snapshots.IDLE_SECONDS": IDLE_SECONDS,
    }
    with ExitStack() as stack:
        for name, value in replaced.items():
            stack.enter_context(patch(f"dynamokv.{name}", value))
        yield
