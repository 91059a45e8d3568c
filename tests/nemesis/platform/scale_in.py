"""A site with a large cache loses many hosts at once, each within its grace period."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from random import Random

from tests.nemesis.platform.run import deployed
from tests.nemesis.platform.users import BROWSERS
from tests.platform.operations import Kind, Operation

AFTERMATH_SECONDS = 3
"""The users go on this long after the last of those hosts has ended."""
LOGINS = 500
SESSIONS_PER_REQUEST = 200
"""The first sessions are real logins. The others are stored in batches, which saves minutes."""
SAMPLE_MEGABYTES = 30
"""Reading the whole cache would take as long as filling it."""


def scale_in(manifest, hosts, megabytes, sessions, seed, folder, report):
    """``hosts``: their numbers before and afterwards."""
    before, after = hosts
    figure = "the scale-in did not end"
    with deployed(manifest, folder / "site", Random(seed), report) as (platform, users):
        platform.deploy(before)
        report.log(f"storing {sessions:,} sessions")
        _for_each(range(min(sessions, LOGINS)), lambda _: users.log_in())
        for left in range(sessions - LOGINS, 0, -SESSIONS_PER_REQUEST):
            users.log_in_many(min(left, SESSIONS_PER_REQUEST))
        report.log(f"storing {megabytes:,} MB")
        _for_each(range(megabytes), lambda number: users.request(f"/fill/{number}", write=True))
        report.log("sampling the cache")
        if (stored := _cached_megabytes(users, megabytes)) < megabytes:
            report.find(f"the cache took only {stored:,.1f} MB")
        with users.at_work():
            began = time.monotonic()
            platform.play(Operation(Kind.SCALE, after))
            platform.settle()
            seconds = time.monotonic() - began
            platform.idle(AFTERMATH_SECONDS)
        report.log("sampling the cache")
        figure = (
            f"from {before} hosts to {after} in {seconds:.1f} s of {manifest.grace_period:g}; "
            f"about {_cached_megabytes(users, megabytes):,.0f} of {stored:,.0f} MB are still cached"
        )
    counts = report.counts["sessions"]
    report.log(f"{figure}; {counts['lost']:,} of {counts['begun']:,} sessions are lost")


def _cached_megabytes(users, megabytes):
    """An estimate, from an even sample."""
    sample = range(0, megabytes, max(1, megabytes // SAMPLE_MEGABYTES))
    answers = _for_each(sample, lambda number: users.request(f"/cached/{number}", write=False))
    return sum(int(text) for text, _ in filter(None, answers)) * megabytes / len(sample) / 1e6


def _for_each(items, function):
    with ThreadPoolExecutor(BROWSERS) as pool:
        return list(pool.map(function, items))
