"""Starts the hosts of the Django site, and plays its users and its operator."""

from __future__ import annotations

import contextlib
import itertools
import random
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any, Final, NamedTuple

from benchmarks.harness import calls, servers
from benchmarks.harness.gunicorn import Gunicorn, User, serving

SITE: Final = f"{__package__}.site"
WORKERS: Final = 2
OWNERS: Final = 3
FRAGMENTS_PER_PAGE: Final = 10
FRAGMENTS_PER_FILL: Final = 250
FRAGMENTS_PER_WARM: Final = 200

READS: Final = {
    "read": 1 + FRAGMENTS_PER_PAGE,
    "mixed": 1 + FRAGMENTS_PER_PAGE,
    "fill": 2 + FRAGMENTS_PER_PAGE,
    "write": 2,
}
"""The gets of each page. Django reads a session again before it saves it."""

STEADY_SECONDS: Final = 1.0
"""After a kill, reads count as local once they stay so for this long, which outlasts a lease."""

WRITE_PAUSE_SECONDS: Final = 0.05
"""Between two writes after a kill."""


class Turn(NamedTuple):
    """One measurement. All stores of a round get the same turn."""

    page: str
    seconds: float
    fragments: int
    is_even: bool
    seed: int = -1


class Site:
    """The hosts of one store. The public methods are jobs, for ``Child.run``.

    Args:
        elsewhere: the members, if the hosts are clients. They serve no pages.
    """

    def __init__(self, hosts: list[Gunicorn], elsewhere: list[Gunicorn]) -> None:
        self._hosts, self._elsewhere = hosts, elsewhere
        self._owns_all = not elsewhere and len(hosts) <= OWNERS
        self._users: list[User] = []
        self._new_fragments = map("new-{}".format, itertools.count())
        self._counter = self._reads_in_workers = 0

    def fill(self, first: int, end: int) -> None:
        """Store the fragments with these numbers."""
        paths = [f"/fill/{span}" for span in _spans(first, end, FRAGMENTS_PER_FILL)]
        with ThreadPoolExecutor(len(self._hosts)) as pool:
            list(pool.map(Gunicorn.get, itertools.cycle(self._hosts), paths))

    def log_in(self, users: int) -> None:
        self._users = [User() for _ in range(users)]
        for user, host in zip(self._users, itertools.cycle(self._hosts)):
            host.get("/login", user)

    def warm(self, fragments: int) -> None:
        """Let each member, or each client, read so many fragments and all sessions repeatedly. The
        hosts take short turns: leases end on an overloaded machine, and on an idle host."""
        paths = [f"/warm/{span}" for span in _spans(0, fragments, FRAGMENTS_PER_WARM)][::-1]
        paths.append(f"/warm/0/0?{'&'.join(user.cookie for user in self._users)}")
        readers = WORKERS if self._elsewhere else 1
        with ThreadPoolExecutor(readers) as pool:
            for path, host in itertools.product(paths, self._hosts):
                warm = set[int]()
                while len(warm) < readers:  # at once, so that different workers answer
                    warm |= {it["worker"] for it in pool.map(host.get, [path] * readers)}

    def browse(self, turn: Turn) -> list[float]:
        """Request at least one page, and return the seconds that each spent in the cache."""
        chance, numbers = random.Random(f"{turn.page}.{turn.seed}"), range(turn.fragments)
        skew = None if turn.is_even else [*itertools.accumulate(1 / (n + 1) for n in numbers)]
        end, seconds = time.monotonic() + turn.seconds, list[float]()
        while not seconds or time.monotonic() < end:
            chosen = chance.choices(numbers, cum_weights=skew, k=FRAGMENTS_PER_PAGE + 1)
            host, user = chance.choice(self._hosts), chance.choice(self._users)
            seconds.append(self._visit(host, user, turn.page, chosen)["seconds"])
        return seconds

    def _visit(self, host: Gunicorn, user: User, page: str, fragments: Sequence[int]) -> Any:
        if page == "write":
            answer = host.get("/write", user)
            user.visits, self._counter = user.visits + 1, self._counter + 1
            calls.check(answer["counter"], self._counter)
        else:
            query = [f"get={number}" for number in fragments[:FRAGMENTS_PER_PAGE]]
            if page == "mixed":
                query.append(f"set={fragments[-1]}")
            elif page == "fill":
                new = next(self._new_fragments)
                query += [f"get={new}", f"set={new}"]
            answer = host.get(f"/read?{'&'.join(query)}", user)
            calls.check(answer["found"], FRAGMENTS_PER_PAGE)
        calls.check(answer["visits"], user.visits)
        self._reads_in_workers += READS[page] - answer["asked"]
        return answer

    # Only for dynamokv.

    def local_reads(self) -> int:
        """The reads so far that sent no message to another host. A member also counts what it
        answers for other hosts, so where hosts lack keys, only reads within a worker count."""
        if not self._owns_all:
            return self._reads_in_workers
        return sum(host.get("/counters")["local_reads"] for host in self._hosts)

    def settle(self) -> None:
        """Wait until all members are up, and no partition moves."""
        members = self._elsewhere or self._hosts
        servers.wait_until(lambda: all(it.get("/ring")["settled"] for it in members), "the ring")

    def restart(self) -> None:
        """A rolling restart, of the members first."""
        for host in self._elsewhere + self._hosts:
            host.restart()
            self.settle()

    def kill(self) -> None:
        """Kill the last host, and the last of the members that run elsewhere."""
        for hosts in filter(None, (self._elsewhere, self._hosts)):
            hosts.pop().kill()

    def time_kill(self, seconds: float) -> tuple[float, float]:
        """``kill``. Returns the time until reads are local again, which is ``seconds`` at most, and
        the longest write meanwhile."""
        self.warm(2 * FRAGMENTS_PER_PAGE)
        self._until_local(min(seconds, STEADY_SECONDS))
        self.kill()
        with ThreadPoolExecutor(1) as pool:
            writes = pool.submit(self._longest_write, done := Event())
            try:
                local_after = self._until_local(seconds)
            finally:
                done.set()
            return local_after, writes.result()

    def _until_local(self, seconds: float) -> float:
        """Request one read page from all hosts, until their workers answer it by themselves."""
        began, local_after, hosts = time.monotonic(), 0.0, itertools.cycle(self._hosts)
        while local_after < seconds and time.monotonic() < began + local_after + STEADY_SECONDS:
            if self._visit(next(hosts), self._users[0], "read", range(FRAGMENTS_PER_PAGE))["asked"]:
                local_after = time.monotonic() - began
        return min(local_after, seconds)

    def _longest_write(self, done: Event) -> float:
        """Set fragments that all hosts have read, but that are not on that page."""
        hosts, seconds = itertools.cycle(self._hosts), list[float]()
        while not seconds or not done.wait(WRITE_PAUSE_SECONDS):
            number = FRAGMENTS_PER_PAGE + len(seconds) % FRAGMENTS_PER_PAGE
            seconds.append(next(hosts).get(f"/change/{number}")["seconds"])
        return max(seconds)


def _spans(first: int, end: int, size: int) -> list[str]:
    return [f"{start}/{min(end, start + size)}" for start in range(first, end, size)]


@contextlib.contextmanager
def site(
    store: str, options: Sequence[Mapping[str, Any]], elsewhere: Sequence[Mapping[str, Any]] = ()
) -> Iterator[Site]:
    """Start one gunicorn for each host's options, and for each member that runs elsewhere."""
    with (
        serving(SITE, store, elsewhere, 1) as members,
        serving(SITE, store, options, WORKERS) as hosts,
    ):
        hosts[0].get("/install")
        yield Site(hosts, members)
