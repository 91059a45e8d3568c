"""A site with a large cache loses many hosts at once, each within its grace period."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from random import Random

from tests.nemesis.platform.run import deployed
from tests.nemesis.platform.users import BROWSERS
from tests.platform.operations import Kind, Operation

AFTERMATH_SECONDS = 3
"""The users go on for so long after the last of those hosts has ended."""


def scale_in(manifest, hosts, megabytes, sessions, seed, folder, report):
    """``hosts``: their numbers before and afterwards."""
    before, after = hosts
    figure = "the scale-in did not end"
    with deployed(manifest, folder / "site", Random(seed), report) as (platform, users):
        platform.deploy(before)
        report.log(f"storing {sessions:,} sessions")
        _for_each(sessions, lambda _: users.log_in())
        report.log(f"storing {megabytes:,} MB")
        _for_each(megabytes, lambda number: users.request(f"/fill/{number}", write=True))
        if (stored := _cached_megabytes(users, megabytes)) < megabytes:
            report.find(f"the cache took only {stored:,.1f} MB")
        with users.at_work():
            began = time.monotonic()
            platform.play(Operation(Kind.SCALE, after))
            platform.settle()
            seconds = time.monotonic() - began
            platform.idle(AFTERMATH_SECONDS)
        report.log("reading the cache")
        figure = (
            f"from {before} hosts to {after} in {seconds:.1f} s of {manifest.grace_period:g}; "
            f"{_cached_megabytes(users, megabytes):,.0f} of {stored:,.0f} MB are still cached"
        )
    counts = report.counts["sessions"]
    report.log(f"{figure}; {counts['lost']:,} of {counts['begun']:,} sessions are lost")


def _cached_megabytes(users, megabytes):
    answers = _for_each(megabytes, lambda number: users.request(f"/cached/{number}", write=False))
    return sum(int(text) for text, _ in filter(None, answers)) / 1e6


def _for_each(count, function):
    with ThreadPoolExecutor(BROWSERS) as pool:
        return list(pool.map(function, range(count)))
