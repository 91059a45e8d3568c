"""Starts the instances of the Flask application under gunicorn, and plays their users."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Final

from benchmarks.harness import calls
from benchmarks.harness.gunicorn import Gunicorn, User, serving
from benchmarks.workloads.services.apps import Plan, Sample, Shape

SITE: Final = f"{__package__}.site"
WORKERS: Final = 2
TABLE: Final = "CREATE TABLE sessions (id text PRIMARY KEY, data bytea, expires timestamptz)"


@contextlib.contextmanager
def service(shape: Shape, plans: Sequence[Plan]) -> Iterator[list[Callable[[Random], Sample]]]:
    """Start one gunicorn for each plan, and yield the visit of a user for each of their threads."""
    flags = f"--threads={shape.threads // WORKERS}", f"--worker-class={shape.gunicorn}"
    with serving(SITE, plans[0].store, [it.settings for it in plans], WORKERS, *flags) as hosts:
        yield [partial(_visit, hosts, User()) for _ in range(shape.threads * len(plans))]


def _visit(hosts: Sequence[Gunicorn], user: User, chance: Random) -> Sample:
    """One request, through a load balancer that picks instances at random."""
    visits, steps, get, put = chance.choice(hosts).get("/", user)
    user.visits += 1
    calls.check(visits, user.visits)
    return Sample(get, put, steps)
