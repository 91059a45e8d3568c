"""Starts the hosts of the Django site under gunicorn, and plays its users."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.harness import calls, servers
from benchmarks.harness.cluster import free_ports

MODULE: Final = f"{__package__}.site"
WORKERS: Final = 2
REQUEST_SECONDS: Final = 120
FRAGMENTS_PER_PAGE: Final = 10
FRAGMENTS_PER_FILL: Final = 1000

READS: Final = dict.fromkeys(("read", "mixed", "wide"), 1 + FRAGMENTS_PER_PAGE) | {"write": 2}
"""The gets of each page. Django reads a session again before it saves it."""


class Turn(NamedTuple):
    """One measurement. All stores of a round get the same turn."""

    page: str
    seconds: float
    fragments: int
    seed: int


@dataclass(slots=True)
class User:
    """A browser, and the number of write pages that its session must have counted."""

    cookie: str = ""
    visits: int = 0


class Site:
    """The hosts of one store. The public methods are jobs, for ``Child.run``."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._ports = ports
        self._users: list[User] = []
        self._counter = 0

    def fill(self, first: int, end: int) -> None:
        """Store the fragments with these numbers."""
        for start in range(first, end, FRAGMENTS_PER_FILL):
            _get(self._ports[0], f"/fill/{start}/{min(end, start + FRAGMENTS_PER_FILL)}", User())

    def log_in(self, users: int) -> None:
        self._users = [User() for _ in range(users)]
        for user, port in zip(self._users, itertools.cycle(self._ports)):
            _get(port, "/login", user)

    def warm(self, fragments: int) -> None:
        """Let each host read all fragments and sessions."""
        for port in self._ports:
            _get(port, f"/warm/{fragments}", User())
            for user in self._users:
                _get(port, "/read", user)

    def browse(self, turn: Turn) -> list[float]:
        """Request at least one page, and return the seconds that each spent in the cache."""
        chance, numbers = random.Random(f"{turn.page}.{turn.seed}"), range(turn.fragments)
        skew = (
            None if turn.page == "wide" else [*itertools.accumulate(1 / (n + 1) for n in numbers)]
        )
        end, seconds = time.monotonic() + turn.seconds, list[float]()
        while not seconds or time.monotonic() < end:
            chosen = chance.choices(numbers, cum_weights=skew, k=FRAGMENTS_PER_PAGE + 1)
            port, user = chance.choice(self._ports), chance.choice(self._users)
            seconds.append(self._visit(port, user, turn.page, chosen))
        return seconds

    def local_reads(self) -> int:
        return sum(_get(port, "/counters", User()).get("local_reads", 0) for port in self._ports)

    def _visit(self, port: int, user: User, page: str, fragments: Sequence[int]) -> float:
        if page == "write":
            answer = _get(port, "/write", user)
            user.visits, self._counter = user.visits + 1, self._counter + 1
            calls.check(answer["counter"], self._counter)
        else:
            query = [f"get={number}" for number in fragments[:-1]]
            query += [f"set={fragments[-1]}"] if page == "mixed" else []
            answer = _get(port, f"/read?{'&'.join(query)}", user)
            calls.check(answer["found"], FRAGMENTS_PER_PAGE)
        calls.check(answer["visits"], user.visits)
        return float(answer["seconds"])


def _get(port: int, path: str, user: User) -> Any:
    connection = http.client.HTTPConnection(servers.HOST, port, timeout=REQUEST_SECONDS)
    with contextlib.closing(connection):
        connection.request("GET", path, headers={"Cookie": user.cookie})
        response = connection.getresponse()
        if response.status != 200:
            raise servers.ServerFailed(f"{path}: {response.status} {response.read(500)!r}")
        user.cookie = response.headers.get("Set-Cookie", user.cookie).partition(";")[0]
        return json.load(response)


@contextlib.contextmanager
def site(store: str, options: Sequence[Mapping[str, Any]]) -> Iterator[Site]:
    """Start one gunicorn for each host's options."""
    ports = free_ports(len(options))
    gunicorn = [sys.executable, "-m", "gunicorn", "--no-control-socket", "--graceful-timeout=1"]
    gunicorn += [f"--workers={WORKERS}", f"--timeout={REQUEST_SECONDS}"]
    # The master imports the module once, and each worker opens its store after the fork.
    gunicorn += [f"--config=python:{MODULE}"]
    with tempfile.TemporaryDirectory("", "dynamokv-bench-") as ready:
        commands = [
            [
                *gunicorn,
                f"--bind={servers.HOST}:{port}",
                f"{MODULE}:create({store!r}, {json.dumps(of_host)!r}, {ready!r})",
            ]
            for of_host, port in zip(options, ports, strict=True)
        ]
        workers = WORKERS * len(ports)
        with servers.running(lambda: len(list(Path(ready).iterdir())) >= workers, *commands):
            _get(ports[0], "/install", User())
            yield Site(ports)
