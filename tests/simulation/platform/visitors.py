"""The site's visitors: requests to ready hosts, with default timeouts, and their checkers.

- Sessions are atomic keys, as in the Django cache. They and the counter are linearizable.
- Pages are atomic keys that may be evicted: a read may miss, but no older value returns.
- Profiles are ordinary keys, with one call at a time. A read shows the last acknowledged put or
  delete, or a later one whose outcome is unknown.
- A lock has one holder, and its tokens grow.
- All ready hosts are one store: a write on a host that has become ready shows on the others.
- A stray only gets writes that nobody reads, so that its own ring has something to lose.

Requests cost most of a run's time. So they are sparse, except just after something has happened.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf
from random import Random
from typing import Any

from dynamokv.api.atomic import calls as atomic
from dynamokv.api.locks.lease import terms_of
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.errors import DynamoKVError, Overloaded, Unavailable
from dynamokv.records.keys import partition_of
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire.messages.atomic import UNIQUE_BYTES, dated_token
from tests.platform.controller import Platform
from tests.simulation.campaign.applications.atomic_keys import with_token
from tests.simulation.campaign.applications.locks import Visit
from tests.simulation.campaign.checkers import evictions
from tests.simulation.campaign.checkers.locks import OneHolder
from tests.simulation.campaign.findings import Rule
from tests.simulation.linearizability import NEVER, Call, Undecided, why_not_a_counter
from tests.simulation.platform.hosts import SimulatedHosts
from tests.simulation.platform.server import Server

SESSIONS = 32
PROFILES = 12
PAGES, PAGE_BYTES = 8, 5_000
HEAVY_PAGES, HEAVY_PAGE_BYTES = 200, 20_000

PAUSE_SECONDS = 1.0
"""The mean time between two requests while nothing happens."""
AFTER_EVENT_SECONDS = (0.005, 0.05, 0.5)
"""Each event is followed by one request within each of these times."""

LOCK_TTL_SECONDS = 5.0

FINDINGS_MAX = 5
"""After this many, the visitors stay away."""


class Visitors:
    def __init__(self, hosts: SimulatedHosts, platform: Platform) -> None:
        self._hosts, self._platform, self._trace = hosts, platform, hosts.trace
        self._cluster = hosts.cluster
        self._random = Random(f"{hosts.plan.seed} visitors")
        self._numbers = count(1)
        self._visiting = False
        heavy = hosts.plan.heavy
        self._page_bytes = HEAVY_PAGE_BYTES if heavy else PAGE_BYTES
        self._pages = [f"page {number}" for number in range(HEAVY_PAGES if heavy else PAGES)]
        self._sessions = [f"session {number}" for number in range(SESSIONS)]
        self._histories: defaultdict[str, list[Call]] = defaultdict(list)
        self._possible: dict[str, set[int | None]] = {
            f"profile {number}": {None} for number in range(PROFILES)
        }
        self._busy_until: defaultdict[str, float] = defaultdict(float)
        self._lock = OneHolder("job", partial(self._trace.report, Rule.LOCKS))

    def begin(self) -> None:
        """Fill the cache, and keep sending requests."""
        self._one_by_one(self._set, self._sessions + self._pages)
        self._one_by_one(self._write_profile, [*self._possible])
        self._visiting = True
        self._trace.on_event = self._on_event
        self._platform.on_ready = self._call_roll
        self._keep_visiting()

    def end(self) -> None:
        self._visiting = False

    def read_all(self) -> None:
        self._one_by_one(self._get, self._sessions + self._pages)
        self._one_by_one(self._read_profile, [*self._possible])
        self._one_by_one(self._increment, ["counter"])

    def check(self) -> None:
        for key, history in self._histories.items():
            try:
                wrong = (why_not_a_counter if key == "counter" else evictions.why_no_cache)(history)
            except Undecided:
                self._hosts.happened["undecided histories"] += 1
                continue
            if wrong:
                self._trace.report(Rule.LINEARIZABLE, f"{self._named(key)}: {wrong}")

    # --- when, and where --------------------------------------------------------------------------

    def _one_by_one(self, request: Callable[..., calls.Call[None]], keys: list[str]) -> None:
        for key in keys:
            self._cluster.run_until(lambda: bool(self._servers()))
            server = self._random.choice(self._servers())
            self._send(server, request, key)
            self._cluster.run_until(lambda server=server: not server.requests)

    def _keep_visiting(self) -> None:
        self._visit()
        self._within(2 * PAUSE_SECONDS, self._keep_visiting)

    def _on_event(self) -> None:
        for seconds in AFTER_EVENT_SECONDS:
            self._within(seconds, self._visit)

    def _within(self, seconds: float, action: Callable[[], None]) -> None:
        self._cluster.schedule.after(nanoseconds(seconds * self._random.random()), action)

    def _servers(self, *, strays: bool = False) -> list[Server]:
        ready = map(self._hosts.servers.__getitem__, self._platform.ready())
        return [it for it in ready if it.accepts and (it.name in self._platform.strays) == strays]

    def _visit(self) -> None:
        for stray in self._servers(strays=True):
            self._send(stray, self._write_to_stray, "guest")
        servers = self._servers()
        if not self._visiting or not servers or len(self._trace.findings) >= FINDINGS_MAX:
            return
        random, server = self._random, self._random.choice(servers)
        if random.random() < 0.04:
            self._take_lock(server)
            return
        idle = [key for key in self._possible if self._busy_until[key] < self._hosts.now()]
        request, keys = random.choice(
            [
                *[(self._get, self._sessions), (self._set, self._sessions)] * 2,
                (self._get, self._sessions[:1]),  # often enough for read leases
                (random.choice((self._get, self._set)), self._pages),
                (self._increment, ["counter"]),
                (self._read_profile, idle),
                *[(self._write_profile, idle)] * 3,  # a put cannot be repeated, so it fails first
            ]
        )
        if keys:
            self._send(server, request, random.choice(keys))

    def _call_roll(self, name: str) -> None:
        def write(scope: calls.Scope, key: str) -> calls.Call[None]:
            yield from calls.put(calls.writing(scope, None, None, False, None), key, name, None)
            for other in self._servers():
                if other.name != name:
                    self._send(other, partial(read, other.name), key, write=False)

        def read(other: str, scope: calls.Scope, key: str) -> calls.Call[None]:
            self._hosts.happened["pairs of hosts that were compared"] += 1
            if (yield from calls.get(scope, key, None, None, None)) != name:
                text = f"{name} and {other} are ready, and are not one store"
                self._trace.report(Rule.MEMBERSHIP, text)

        if (server := self._hosts.servers[name]).accepts:
            self._send(server, write, f"roll call {next(self._numbers)}")

    def _send(
        self,
        server: Server,
        request: Callable[..., calls.Call[None]],
        key: str,
        *,
        write: bool = True,
    ) -> None:
        hosts, began = self._hosts, self._hosts.now()
        scope = calls.Scope(clock=server.worker.clock, copies={})
        write &= request not in (self._get, self._read_profile)

        def steps() -> calls.Call[None]:
            try:
                yield from request(scope, key)
                self._busy_until[key] = 0.0
            except DynamoKVError as error:
                self._trace.advice_in(str(error))
                excuses = self._platform.excuses
                if not excuses.for_request(server.name, began, hosts.now(), write=write):
                    what = f"a {'write' if write else 'read'} of {self._named(key)}"
                    when = f"on {server.name} after {hosts.now() - began:.3f} s"
                    self._trace.report(Rule.LIVENESS, f"{what} fails {when}: {error!r}")
            server.requests -= 1

        hosts.happened["requests"] += 1
        server.requests += 1
        self._busy_until[key] = began + 2 * scope.budget_ms / 1000
        server.scheduler.post(Task(server.scheduler, steps()).start)

    def _named(self, key: str) -> str:
        is_atomic = key in self._histories or key in self._sessions + self._pages
        scope = _cache(calls.Scope()) if is_atomic else calls.Scope()
        workers = (server.worker for server in self._hosts.servers.values())
        state = next(worker.state for worker in workers if worker.ready)
        return f"{key} (partition {partition_of(state.ring.locate(scope.name(key))[0])})"

    # --- requests ---------------------------------------------------------------------------------

    def _get(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        begin_ns = self._cluster.now_ns
        value = yield from atomic.get(_cache(scope), key, None, None)
        number = value and int(value[:10])
        self._histories[key].append(evictions.get(number, begin_ns, self._cluster.now_ns, 0))
        self._hosts.happened["reads that missed a page"] += key in self._pages and value is None

    def _set(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        """Write a page or a session, or log out."""
        number, is_page = next(self._numbers), key in self._pages
        value = b"%10d" % number + self._random.randbytes(self._page_bytes if is_page else 200)
        held: Any = evictions.Held(number, 0 if is_page else inf)
        call: Any = atomic.write(_cache(scope).evicting(is_page), key, value, ttl=86_400)
        if not is_page and self._random.random() < 0.15:
            held, call = None, atomic.delete(_cache(scope), key)
        yield from self._change(scope, key, call, evictions.put(held, self._cluster.now_ns))

    def _increment(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        entry = Call(self._cluster.now_ns, NEVER, lambda n: (n + 1, n + 1), None, "incr")
        yield from self._change(scope, key, atomic.increment(_cache(scope), key, 1, 0), entry)

    def _change(
        self, scope: calls.Scope, key: str, call: calls.Call[Any], entry: Call
    ) -> calls.Call[None]:
        """An atomic write. Its ``entry`` stays open in the history unless the outcome is known."""
        history = self._histories[key]
        history.append(entry)
        token = dated_token(scope.clock.wall_ms(), next(self._numbers).to_bytes(UNIQUE_BYTES))
        try:
            result = yield from with_token(call, token)
        except Unavailable, Overloaded:
            history.remove(entry)
            raise
        ended = entry._replace(end_ns=self._cluster.now_ns, told=entry.told or result)
        history[history.index(entry)] = ended

    def _read_profile(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        value = yield from calls.get(scope, key, None, None, None)
        if value not in self._possible[key]:
            text = f"{self._named(key)} is {value}, and should be in {self._possible[key]}"
            self._trace.report(Rule.ACKNOWLEDGED, text)

    def _write_profile(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        value = next(self._numbers) if self._random.random() < 0.7 else None
        self._possible[key].add(value)
        options = calls.writing(scope, None, None, False, None)
        if value is None:
            yield from calls.delete(options, key, None)
        else:
            yield from calls.put(options, key, value, None)
        self._possible[key] = {value}

    def _write_to_stray(self, scope: calls.Scope, key: str) -> calls.Call[None]:
        with suppress(DynamoKVError):
            yield from calls.put(calls.writing(scope, None, None, False, None), key, 0, None)
            self._hosts.happened["writes to a stray"] += 1

    def _take_lock(self, server: Server) -> None:
        terms = terms_of(calls.Scope(clock=server.worker.clock), "job", LOCK_TTL_SECONDS)
        visit = Visit(self._cluster, server.worker, terms, self._lock, self._hosts.happened)
        visit.lease.acquire(0.0, visit.result)
        self._within(2 * LOCK_TTL_SECONDS, visit.release)


def _cache(scope: calls.Scope) -> calls.Scope:
    return scope.atomic("django", None, None)
