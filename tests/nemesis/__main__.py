"""``make nemesis``: a run in namespaces of its own. Exits with 1 after a finding, and with 2 if it
cannot run here."""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
from pathlib import Path

from tests.nemesis import faults, machines, space
from tests.nemesis.ring import ROOT
from tests.nemesis.run import Plan, run
from tests.nemesis.workloads import CACHES, USUAL, WORKLOADS

MACHINES = ("m1", "m2", "m3", "m4", "m5", "client")
FAULTS = {fault.__name__: fault for fault in faults.ALL}
FINDINGS = ROOT / "nemesis-findings"


def parse(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.nemesis", description=__doc__)
    parser.add_argument("--seconds", type=float, default=300, help="of faults")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--members", type=int, choices=(3, 4, 5), default=4, help="at first")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(USUAL))
    parser.add_argument("--bounded", action="store_true", help="bound the disks, and add caches")
    parser.add_argument("--keep", action="store_true", help="history and logs, without a finding")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if not options.seconds > 0:
        parser.error("--seconds must be more than 0")
    if options.bounded:
        options.workloads = list(dict.fromkeys([*options.workloads, *CACHES]))
    elif set(options.workloads) & set(CACHES):
        parser.error("the caches need --bounded")
    return options


def main(arguments):
    options = parse(arguments)
    if not options.inside:
        return machines.run_inside("tests.nemesis", arguments)
    hosts = machines.in_namespaces(MACHINES)
    chosen = tuple(FAULTS[name] for name in options.faults)
    members = options.members
    bound = space.bound_for(options.seconds) if options.bounded else None
    plan = Plan(options.seconds, options.seed, members, chosen, tuple(options.workloads), bound)
    FINDINGS.mkdir(exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"seed-{plan.seed}-", dir=FINDINGS))
    folder.chmod(0o755)
    print(
        f"seed {plan.seed}: {members} members, a worker, two clients, {plan.seconds:g} s",
        flush=True,
    )
    verdict = run(plan, hosts, folder)
    print(verdict.summary())
    if verdict.passed and not options.keep:
        shutil.rmtree(folder)
    else:
        (folder / "findings.txt").write_text(f"{verdict.summary()}\n\n{verdict.details()}", "utf-8")
        print(f"history and logs are in {folder}")
    return 0 if verdict.passed else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
