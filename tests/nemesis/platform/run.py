"""A run of the careless platform: sites are deployed, operated under requests, and checked."""

from __future__ import annotations

import itertools
import time
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import replace
from random import Random

from tests.nemesis import history
from tests.nemesis.platform.containers import Containers
from tests.nemesis.platform.users import Users
from tests.nemesis.verdict import Verdict
from tests.nemesis.workloads.counters import Counters
from tests.nemesis.workloads.locks import Locks
from tests.platform.controller import Platform, Stuck
from tests.platform.manifest import read_manifest
from tests.platform.operations import draw

SITES = {"example": 2, "no-hook": 1, "lasting-disks": 1}
"""With their shares of a run's time."""
NEEDED = (("sessions", "begun"), ("counters", "increments"), ("locks", "holders"))


def manifest_of(site):
    """That of the example; or the same without ``preStop``, or without ``leave_on_exit``."""
    manifest = read_manifest()
    if site == "no-hook":
        return replace(manifest, pre_stop=())
    if site == "lasting-disks":
        return replace(manifest, options=manifest.options | {"leave_on_exit": "false"})
    return manifest


@contextmanager
def deployed(manifest, folder, random, report):
    """The platform and the users of a new site, which is checked after the block."""
    with closing(Containers(manifest, folder, Random(random.random()), report.log)) as hosts:
        leaves = manifest.options["leave_on_exit"] == "true"
        platform = Platform(hosts, manifest, Random(random.random()), leaves=leaves, log=report.log)
        users = Users(platform, report, Random(random.random()))
        try:
            yield platform, users
        except Stuck as error:
            report.find(f"the site needs an operator: {error}")
        if platform.excuses.fatal:
            report.count("sites", "given up after a loss that no design could survive")
        else:
            users.read_everything()
            report.count("sites", "checked")
    report.counts["operations and events"].update(platform.counts)
    _check_history(folder, report)


def _check_history(folder, report):
    verdict = Verdict(Counter(), [])
    verdict.judge(history.load(folder / "history"), (Counters(), Locks()), seconds=0)
    for workload, counts in verdict.counts.items():
        report.counts[workload].update(+counts)
    for bad in verdict.bad_keys:
        report.find("\n".join(bad.lines(bad.findings[:1])))
    if verdict.bad_keys:
        (folder / "findings.txt").write_text(verdict.details(), "utf-8")


def run(seconds, seed, sites, hosts_max, folder, report):
    """Operate each kind of site for its share of the time. One that is lost is deployed anew."""
    numbers = itertools.count(1)
    for site in sites:
        end = time.monotonic() + seconds * SITES[site] / sum(SITES[each] for each in sites)
        while time.monotonic() < end:
            name = f"{next(numbers)}-{site}"
            report.log(f"==== site {name}")
            random = Random(f"{seed} {name}")
            with deployed(manifest_of(site), folder / name, random, report) as (platform, users):
                # A site with lasting disks never shrinks, so it begins small.
                platform.deploy(None if platform.leaves else 2)
                with users.at_work():
                    _operate(platform, random, hosts_max, end)
    for topic, what in NEEDED:
        if not report.counts[topic][what]:
            report.find(f"too little happened: {topic} counted no {what}")


def _operate(platform, random, hosts_max, end):
    while not platform.excuses.fatal:
        platform.idle(random.choice((0, 1, 5)))
        platform.play(draw(random, len(platform.pods), leaves=platform.leaves, hosts_max=hosts_max))
        if time.monotonic() >= end:
            break
    platform.settle()
