"""One run: deploy the site, operate it while it has visitors, and see that the ring ends whole."""

from __future__ import annotations

import traceback
from collections import Counter
from dataclasses import dataclass, replace
from random import Random

from dynamokv.limits import LINK_BYTES_PER_SECOND
from tests.platform.controller import PROGRESS_DEADLINE_SECONDS, Platform, Stuck
from tests.platform.manifest import read_manifest
from tests.platform.operations import Kind, Operation
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.platform.hosts import SimulatedHosts
from tests.simulation.platform.plan import Plan
from tests.simulation.platform.trace import LEGEND
from tests.simulation.platform.visitors import Visitors

MANIFEST = replace(read_manifest(), min_ready=5.0)
"""A rolling update is hastier than the example's, whose pauses would take most of a run's time."""


@dataclass
class Result:
    findings: list[Finding]
    happened: Counter[str]
    excused: Counter[str]
    trace: str


def play(plan: Plan) -> Result:
    manifest = replace(MANIFEST, grace_period=plan.grace_period or MANIFEST.grace_period)
    hosts = SimulatedHosts(plan, manifest)
    trace, random = hosts.trace, Random(f"{plan.seed} platform")
    platform = Platform(
        hosts,
        manifest,
        random,
        leaves=plan.leaves,
        log=trace.log,
        has_majority_without=hosts.has_majority_without,
        is_only_owner=hosts.is_only_owner,
    )
    trace.may_found = platform.ran_alone
    visitors = Visitors(hosts, platform)
    try:
        _operate(platform, hosts, visitors)
    except Stuck as stuck:
        trace.report(Rule.LIVENESS, str(stuck))
    except Exception as error:
        trace.report(Rule.CRASH, f"{error!r}\n{traceback.format_exc()}")
    visitors.check()
    hosts.happened["simulated seconds"] = round(hosts.now())
    text = "\n".join([repr(plan), LEGEND, *trace.lines, ""])
    happened = platform.counts + hosts.happened
    return Result(trace.findings, happened, platform.excuses.counts, text)


def _operate(platform: Platform, hosts: SimulatedHosts, visitors: Visitors) -> None:
    platform.deploy(hosts.plan.hosts)
    visitors.begin()
    platform.take_image()
    hosts.cluster.network.bytes_per_second = LINK_BYTES_PER_SECOND * hosts.plan.heavy
    for operation in hosts.plan.operations:
        platform.play(operation)
        if platform.excuses.fatal:
            platform.excuses.counts[f"runs that ended at {platform.excuses.fatal}"] += 1
            return
        platform.idle(platform.random.choice((0, 1, 10)) * platform.random.random())
    platform.settle()
    if (
        len(platform.pods) < MANIFEST.replicas
        and platform.counts["crash"]
        and hosts.why_not_whole()
    ):
        # ``remove_after`` gives a dead member up only for one that can take its place.
        platform.play(Operation(Kind.SCALE, MANIFEST.replicas, keeps_disks=True))
    deadline = hosts.now() + PROGRESS_DEADLINE_SECONDS
    while flaw := hosts.why_not_whole():
        if hosts.now() > deadline:
            raise Stuck(f"the ring does not become whole: {flaw}")
        platform.idle(1)
    visitors.end()
    platform.idle(1)
    platform.settle()
    hosts.trace.note("== the ring is whole; all keys are read")
    hosts.cluster.network.bytes_per_second = 0
    visitors.read_all()
