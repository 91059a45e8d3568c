"""A run of the careless platform: sites are deployed, operated under requests, and checked."""

from __future__ import annotations

import itertools
import time
import traceback
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from random import Random

from tests.nemesis import history
from tests.nemesis.platform.containers import Containers
from tests.nemesis.platform.settings import DJANGO, FASTAPI
from tests.nemesis.platform.users import Users
from tests.nemesis.verdict import Verdict
from tests.nemesis.workloads.counters import Counters
from tests.nemesis.workloads.locks import Locks
from tests.platform.controller import Platform, Stuck
from tests.platform.manifest import read_manifest
from tests.platform.operations import ACCIDENTS, Kind, draw, draw_accident

SITES = {"example": 2, "no-hook": 1, "lasting-disks": 1, "fastapi": 2}
"""With their shares of a run's time."""
NEEDED = (("sessions", "begun"), ("counters", "increments"), ("locks", "holders"))
COMPLETE_SECONDS = 3600
"""A run of this length must play every kind of operation."""
DRAWS = 200


def manifest_of(site):
    """That of the example; or the same without ``preStop``, or without ``leave_on_exit``.
    The FastAPI service has no ``preStop``."""
    manifest = read_manifest()
    if site in ("no-hook", "fastapi"):
        return replace(manifest, pre_stop=())
    if site == "lasting-disks":
        return replace(manifest, options=manifest.options | {"leave_on_exit": "false"})
    return manifest


@contextmanager
def deployed(manifest, folder, random, report, command=DJANGO):
    """The platform and the users of a new site, which is checked after the block."""
    hosts = Containers(manifest, folder, Random(random.random()), report.log, command)
    with closing(hosts):
        leaves = manifest.options["leave_on_exit"] == "true"
        platform = Platform(hosts, manifest, Random(random.random()), leaves=leaves, log=report.log)
        hosts.on_overdue = partial(_kill_overdue, platform)
        users = Users(platform, report, Random(random.random()), atomic=command == DJANGO)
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


def _kill_overdue(platform, name, kill):
    platform.log(f"{name}: SIGKILL, end of the grace period")
    platform.counts["end of the grace period"] += 1
    platform.excuses.kills.append((time.monotonic(), name))
    kill()
    platform.excuses.kills.append((time.monotonic(), name))


class Deck:
    """Draws operations, first those that are still due. A run has time for only a few dozen, so
    chance alone would leave some out. Every second one is an accident.

    Args:
        played: counts the accidents of the run's sites. The rarest one is next.
        only: if it is not empty, just these accidents are drawn, where the site can have them.

    Attributes:
        due: kinds of operations, and the numbers of hosts to scale to.
    """

    def __init__(self, site, hosts_max, played, only=()):
        self._hosts_max, self._played, self._only = hosts_max, played, only
        self._accidents = {*(only or ACCIDENTS)} - ({Kind.STREAM} if site != "fastapi" else set())
        self._turns = itertools.cycle((True, False))
        self.due = {*Kind} - {*ACCIDENTS} | ({1, hosts_max} if site == "example" else set())
        if site == "lasting-disks":
            self.due.remove(Kind.SCALE)  # it would never be a ring of two again

    def draw(self, random, hosts, *, leaves):
        if next(self._turns) or self._only:
            options = {"leaves": leaves, "hosts_max": self._hosts_max}
            drawn = (draw_accident(random, hosts, **options) for _ in range(DRAWS))
            if possible := [each for each in drawn if each.kind in self._accidents]:
                # Only one site has streams, so there they go first.
                accident = min(
                    possible, key=lambda it: (self._played[it.kind], it.kind is not Kind.STREAM)
                )
                self._played[accident.kind] += 1
                return accident
        for _ in range(DRAWS):
            operation = draw(random, hosts, leaves=leaves, hosts_max=self._hosts_max)
            covered = {operation.kind, operation.hosts if operation.kind is Kind.SCALE else None}
            # At the largest size, no deploy has room for its new hosts.
            is_early = self._hosts_max in covered and self.due & {Kind.SURGE, Kind.BLUE_GREEN}
            if covered & self.due and not is_early:
                break
        self.due -= covered
        return operation


def _check_history(folder, report):
    verdict = Verdict(Counter(), [])
    verdict.judge(history.load(folder / "history"), (Counters(), Locks()), seconds=0)
    for workload, counts in verdict.counts.items():
        report.counts[workload].update(+counts)
    for bad in verdict.bad_keys:
        report.find("\n".join(bad.lines(bad.findings[:1])))
    if verdict.bad_keys:
        (folder / "findings.txt").write_text(verdict.details(), "utf-8")


def run(seconds, seed, sites, hosts_max, only, folder, report):
    """Operate each kind of site for its share of the time. One that is lost is deployed again."""
    numbers, played = itertools.count(1), Counter()
    for site in sites:
        end = time.monotonic() + seconds * SITES[site] / sum(SITES[each] for each in sites)
        deck = Deck(site, hosts_max, played, only)
        command = FASTAPI if site == "fastapi" else DJANGO
        while time.monotonic() < end:
            name = f"{next(numbers)}-{site}"
            report.log(f"==== site {name}")
            random = Random(f"{seed} {name}")
            try:
                with deployed(manifest_of(site), folder / name, random, report, command) as both:
                    _operate(*both, random, deck, end)
            except Exception:  # the other sites, and the counts, are still of use
                report.find(f"the platform itself has failed: {traceback.format_exc()}")
                break
    kinds = (
        [*Kind, "crash"]
        if seconds >= COMPLETE_SECONDS and {*sites} == {*SITES} and not only
        else []
    )
    for topic, what in (*NEEDED, *(("operations and events", kind) for kind in kinds)):
        if not report.counts[topic][what]:
            report.find(f"too little happened: {topic} counted no {what}")


def _operate(platform, users, random, deck, end):
    # A site with lasting disks never shrinks, so it begins small.
    platform.deploy(None if platform.leaves else 2)
    with users.at_work():
        platform.idle(1)
        platform.take_image()
        while not platform.excuses.fatal:
            platform.idle(random.choice((0, 1, 5)))
            platform.play(deck.draw(random, len(platform.pods), leaves=platform.leaves))
            if time.monotonic() >= end:
                break
        platform.settle()
