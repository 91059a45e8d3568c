"""Starts the instances of the Flask application under gunicorn, and plays their users."""

from __future__ import annotations

import contextlib
import http.client
import json
import random
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.harness import calls, servers
from benchmarks.harness.cluster import free_ports
from benchmarks.workloads.services.apps import Plan, Sample, Shape, Tally, Turn, paced

SITE: Final = f"{__package__}.site"
WORKERS: Final = 2
REQUEST_SECONDS: Final = 60
TABLE: Final = "CREATE TABLE sessions (id text PRIMARY KEY, data bytea, expires timestamptz)"


@dataclass(slots=True)
class User:
    """A browser with one session, behind a load balancer that picks instances at random."""

    ports: Sequence[int]
    cookie: str = ""
    visits: int = 0

    def visit(self, chance: random.Random) -> Sample:
        port = chance.choice(self.ports)
        connection = http.client.HTTPConnection(servers.HOST, port, timeout=REQUEST_SECONDS)
        with contextlib.closing(connection):
            connection.request("GET", "/", headers={"Cookie": self.cookie})
            response = connection.getresponse()
            calls.check(response.status, 200)
            visits, steps = json.load(response)
        self.visits += 1
        calls.check(visits, self.visits)
        self.cookie = response.headers.get("Set-Cookie", self.cookie).partition(";")[0]
        get, put = map(float, response.headers["Session-Seconds"].split())
        return Sample(get, put, steps)


@contextlib.contextmanager
def service(shape: Shape, plans: Sequence[Plan]) -> Iterator[list[User]]:
    """Start one gunicorn for each plan, and yield a user for each of their threads."""
    ports = free_ports(len(plans))
    gunicorn = [sys.executable, "-m", "gunicorn", "--no-control-socket", "--graceful-timeout=1"]
    gunicorn += [f"--workers={WORKERS}", f"--threads={shape.threads // WORKERS}"]
    gunicorn += [f"--worker-class={shape.gunicorn}", f"--timeout={REQUEST_SECONDS}"]
    # The master imports the module once, and each worker opens its store after the fork.
    gunicorn += [f"--config=python:{SITE}"]
    with tempfile.TemporaryDirectory("", "dynamokv-bench-") as ready:
        commands = [
            [
                *gunicorn,
                f"--bind={servers.HOST}:{port}",
                f"{SITE}:create({json.dumps(plan)!r}, {ready!r})",
            ]
            for plan, port in zip(plans, ports, strict=True)
        ]
        workers = WORKERS * len(plans)
        with servers.running(lambda: len(list(Path(ready).iterdir())) >= workers, *commands):
            yield [User(ports) for _ in range(shape.threads * len(plans))]


def browse(users: Sequence[User], turn: Turn) -> Tally:
    return paced(turn, [user.visit for user in users])
