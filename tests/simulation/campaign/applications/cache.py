"""Users of a cache, who write several times as many marked pages as the members have room for.

``checkers/evictions.py`` judges the keys. A few of them are read often, and also written unmarked.

Rules:
    - A store stays within a tenth of its bound, unless it has to take copies: those never wait.
    - After healing, replicas become equal, marked writes succeed, and they push out a page that
      nobody reads. Its watchers show a delete, and all stores end below their bounds.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.errors import DynamoKVError, Overloaded, Unavailable
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.extensions.eviction.candidates import candidate_of
from dynamokv.protocol.extensions.eviction.policy import BUSY_MS
from dynamokv.records import evictable
from dynamokv.records.keys import END_OF_DATA, END_OF_TREES, TREE_ROWS, atomic_name, name_of
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.application import Application, Host, Outcome
from tests.simulation.campaign.applications.watches import Atomic, Ordinary
from tests.simulation.campaign.checkers import evictions
from tests.simulation.campaign.faults.clock import WRONG_MS_MAX
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import looked, stored
from tests.simulation.campaign.trees import differing_owners
from tests.simulation.linearizability import Call, Undecided

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

PAGES: Final = tuple(b"cached page %d" % number for number in range(24))
POPULAR: Final = (b"popular 0", b"popular 1")
"""Keys of both kinds. The popular ones are also written unmarked."""

WATCHED: Final = b"cached last"

PAGE_BYTES: Final = (4_000, 9_000)
UNMARKED_BYTES: Final = 400
TTLS: Final = (None, None, None, 0.05, 0.5, 86_400.0)
LEVELS: Final = (*[Consistency.QUORUM] * 4, Consistency.ONE, Consistency.ALL)

TURN_SECONDS: Final = 0.1
"""The mean time between two turns of one user."""

EARLY_SECONDS: Final = 0.06
"""The same for early evictions."""

SHARE_MAX: Final = 1.1
NO_COPIES: Final = frozenset({"reordering", "bursts", "abandoned requests", "late loops"})
"""The faults under which no owner misses a write."""

PUSHING_MAX: Final = 200
"""How many new pages an owner may get, on average, before it must have evicted an unread one."""

HEAL_SECONDS: Final = 90.0
PROMPT_SECONDS: Final = 2.0


def _share_of_data(member: Process) -> float:
    """Without the manifest. That may grow to half of the least real bound, and so beyond these."""
    is_lsm = isinstance(member.bounded, LSMEngine)
    manifest_bytes = member.bounded.store.manifest.writer.size_bytes if is_lsm else 0
    return member.bounded.used_share - manifest_bytes / member.bounded.limit_bytes


class CacheUsers(Application):
    """All users of the cache in one run."""

    name = "cache"
    users = 1
    evidence = "turns of a cache"
    polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._numbers = count(1)
        self._calls: defaultdict[bytes, list[Call | None]] = defaultdict(list)

    def begin(self) -> None:
        plan = self.world.plan
        for _ in range(self.count):
            self.repeat(TURN_SECONDS, self._turn)
        if plan.early_evictions:
            self.repeat(EARLY_SECONDS, lambda _: self._evict_early())
        if NO_COPIES.issuperset(name for name, _ in plan.families):
            self.world.cluster.watchers.append(self._watch_bound)

    def _turn(self, host: Host) -> None:
        random = self.random
        self.world.happened[self.evidence] += 1
        self._write(host, random.choice(PAGES), is_atomic=random.random() < 0.5)
        key, is_atomic = random.choice((*POPULAR, random.choice(PAGES))), random.random() < 0.5
        host = self.some_host() or host
        if key in POPULAR and random.random() < 0.4:
            self._write(host, key, is_atomic=is_atomic, is_marked=random.random() < 0.6)
        else:
            self._read(host, key, is_atomic=is_atomic)

    def _evict_early(self) -> None:
        """Let a member remove any value that it may remove. Those in use would seldom go, and they
        are the ones that meet writes, touches, watches and leases."""
        member = self.world.pick(self.random)
        if member is None or member.paused or not member.ready:
            return
        wall_ms, sweep = member.clock.wall_ms(), member.core.eviction._sweep
        found = [
            it
            for row in looked(member, lambda: [*member.engine.scan(bytes(3), END_OF_DATA)]) or ()
            if (it := candidate_of(*row)) and b"cached" not in it.name
            if (it.is_marked or it.has_expired(wall_ms)) and member.state.ring.owns(it.name)
        ]

        def hand_over() -> None:
            sweep._expired |= {it.key: it for it in self.random.sample(found, min(2, len(found)))}
            sweep.due = min(sweep.due, member.clock.monotonic())
            member.core.state.deadlines.report()

        member.do(hand_over)

    # --- calls ------------------------------------------------------------------------------------

    def _write(
        self,
        host: Host,
        key: bytes,
        *,
        is_atomic: bool,
        is_marked: bool = True,
        then: Callable[[Any], None] = lambda _: None,
    ) -> None:
        """``then`` hears why it has failed, or None."""
        world, random, number = self.world, self.random, next(self._numbers)
        size_bytes = random.randint(*PAGE_BYTES) if key not in POPULAR else UNMARKED_BYTES
        value = (b"%d" % number).ljust(size_bytes, b".")
        ttl = random.choice(TTLS) if world.chaos else None
        if not is_atomic:
            world.workload.write(
                host.process,
                [name_of(b"", key)],
                [evictable.HEADER * is_marked + value],
                [b""],
                random.choice(LEVELS) if world.chaos else Consistency.QUORUM,
                lambda reply: then(None if type(reply) is m.PutDone else reply),
                random,
                ttl_ms=round((ttl or 0) * 1_000),
            )
            return
        begin_ns, calls = world.now_ns, self._calls[key]
        earliest_ms = START_MS + begin_ns // MILLISECOND - 2 * WRONG_MS_MAX * self.wrong_clocks
        held = evictions.Held(number, 0 if is_marked else earliest_ms + (ttl or inf) * 1_000)
        at = len(calls)
        calls.append(evictions.put(held, begin_ns))

        def done(result: Any) -> None:
            if isinstance(result, (Unavailable, Overloaded)):
                calls[at] = None
            elif not isinstance(result, DynamoKVError):
                calls[at], result = evictions.put(held, begin_ns, world.now_ns), None
            then(result)

        scope = host.scope.atomic("", None, None).evicting(is_marked)
        request = RetryToken(b"page %d" % number)
        host.run(atomic_calls.write(scope, key, value, ttl=ttl, request=request), done)

    def _read(self, host: Host, key: bytes, *, is_atomic: bool) -> None:
        world, begin_ns = self.world, self.world.now_ns
        if not is_atomic:
            names = [name_of(b"", key)]
            world.workload.read(host.process, names, Consistency.QUORUM, dice=self.random)
            return

        def done(value: Any) -> None:
            if not isinstance(value, DynamoKVError):
                number = value and int(value.rstrip(b"."))
                call = evictions.get(number, begin_ns, world.now_ns, self.latest_wall_ms())
                self._calls[key].append(call)

        host.run(atomic_calls.get(host.scope.atomic("", None, None), key, None, None), done)

    # --- checks -----------------------------------------------------------------------------------

    def _watch_bound(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if process.bounded is None or process.bounded.used_share <= SHARE_MAX:
            return
        # The trees that a clean stop saves have a fixed size, beside which these bounds are tiny.
        trees_bytes = sum(len(row) for _, row in process.engine.scan(TREE_ROWS, END_OF_TREES))
        share = process.bounded.used_share - trees_bytes / process.bounded.limit_bytes
        if share > SHARE_MAX:
            self._report(f"{process.name} holds {share:.2f} times its bound")

    def check(self) -> None:
        world, cluster = self.world, self.world.cluster
        if world.plan.bounds:
            self._push_out()
        for key in POPULAR:
            for is_atomic in (False, True):
                self._read(self._host(), key, is_atomic=is_atomic)
        cluster.run(0.2 + world.plan.round_trips(3))
        for key, calls in self._calls.items() if world.plan.durable else ():
            try:
                wrong = evictions.why_no_cache(filter(None, calls))
            except Undecided:
                world.happened["atomic histories undecided"] += 1
            else:
                self._report(wrong and f"atomic key {key.decode()!r}: {wrong}")
        cluster.wait(lambda: not any(differing_owners(world.members())), HEAL_SECONDS)
        for text in differing_owners(world.members()):
            world.history.report(Rule.CONVERGENCE, b"", text)
        cluster.wait(lambda: not self._full(), 2 * PROMPT_SECONDS)
        for member in [it for it in self._full() if _share_of_data(it) >= 1]:
            self._report(f"{member.name} stays at {member.bounded.used_share:.2f} times its bound")

    def _full(self) -> list[Process]:
        return [it for it in self.world.members() if it.bounded and it.bounded.used_share >= 1]

    def _push_out(self) -> None:
        """Watch a page of each kind, and write others until both are evicted."""
        host, cluster = self._host(), self.world.cluster
        owners = [self.world.owners_of(name(b"", WATCHED))[1] for name in (name_of, atomic_name)]
        if not all(any(it.bounded for it in some) for some in owners):
            return  # members without a bound evict nothing
        if not all(self._demand(WATCHED, is_atomic=it) for it in (False, True)):
            return
        watches = [_Watch(host, kind(self, WATCHED)) for kind in (Ordinary, Atomic)]
        cluster.wait(lambda: all(it.shown for it in watches), PROMPT_SECONDS)
        # In a large ring, each owner gets only a part of the pages.
        pages_max = PUSHING_MAX * len(self.world.members()) // min(map(len, owners))
        for number in range(pages_max):
            if not any(self._is_held(name(b"", WATCHED)) for name in (name_of, atomic_name)):
                break
            if number == PUSHING_MAX // 2:
                cluster.run(BUSY_MS / 1_000)  # the reads of its watch may have protected it
            if not self._demand(b"cached after %d" % number, is_atomic=bool(number % 2)):
                return
        else:
            self._report(f"{pages_max} pages have not pushed out one that nobody reads")
        cluster.wait(lambda: all(it.shown[-1:] == [False] for it in watches), PROMPT_SECONDS)
        for watch in watches:
            if watch.shown not in ([True, False], [False]):
                self._report(f"a watcher of an evicted key shows {watch.shown}")
            watch.stop()

    def _is_held(self, name: bytes) -> bool:
        """Whether half of the owners have a page under this name."""
        row, owners = self.world.owners_of(name)
        return 2 * sum(b"..." * 100 in (stored(it, row) or b"") for it in owners) >= len(owners)

    def _demand(self, key: bytes, *, is_atomic: bool) -> bool:
        """Write a page, which has to succeed."""
        failures: list[Any] = []
        self._write(self._host(), key, is_atomic=is_atomic, then=failures.append)
        self.world.cluster.wait(lambda: bool(failures), PROMPT_SECONDS)
        # The edits of a quarantine can fill half of a simulated store, which a real one dwarfs.
        bounded = [it for it in self.world.members() if it.bounded]
        is_crowded = any(it.bounded.used_share - _share_of_data(it) > 1 / 2 for it in bounded)
        if failures != [None] and not is_crowded:
            self._report(f"all is healed, and a marked write fails: {failures}")
        return failures == [None]

    def _host(self) -> Host:
        host = self.some_host()
        assert host is not None, "all is healed"
        return host

    def _report(self, wrong: str) -> None:
        if wrong:
            self.world.history.report(Rule.EVICTION, b"", wrong)


class _Watch:
    """A watcher. ``shown``: for each entry whether it has a value, or the error."""

    def __init__(self, host: Host, key: Ordinary | Atomic) -> None:
        self.shown: list[Any] = []
        self._watcher = key.watcher(host.scheduler, key.scope(host), key.key)
        self.stop = self._watcher.close
        self._look(None)

    def _look(self, seen: Any) -> None:
        self._watcher.wait(seen, None, Outcome(self._on_result))

    def _on_result(self, state: Any) -> None:
        if isinstance(state, DynamoKVError):
            self.shown.append(state)
        elif state is not None:
            self.shown.append(state.entry(None).exists)
            self._look(state.mark)
