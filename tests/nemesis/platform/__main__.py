"""The README's Django site and a FastAPI service under a careless platform. Exits with 1 after a
finding, and with 2 if it cannot run here."""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from tests.nemesis import machines
from tests.nemesis.__main__ import FINDINGS
from tests.nemesis.platform import containers
from tests.nemesis.platform.report import Report
from tests.nemesis.platform.run import SITES, manifest_of, run
from tests.nemesis.platform.scale_in import scale_in
from tests.platform.operations import ACCIDENTS, HOSTS_MAX, Kind


def positive(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is less than 1")
    return int(text)


def parse(arguments):
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    common.add_argument("--logs", type=Path, default=FINDINGS, help="for logs and disks")
    common.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    add = modes.add_parser("operate", parents=[common], help="random operations").add_argument
    add("--seconds", type=positive, default=300)
    add("--sites", nargs="+", choices=SITES, default=list(SITES))
    add("--hosts-max", type=positive, default=HOSTS_MAX)
    names = [kind.name.lower() for kind in ACCIDENTS]
    add("--only", nargs="+", choices=names, default=[], help="no operations but these accidents")
    add = modes.add_parser("scale-in", parents=[common], help="one, with much data").add_argument
    add("--hosts", type=positive, nargs=2, default=(6, 3), metavar=("BEFORE", "AFTER"))
    add("--megabytes", type=positive, default=1000, help="in the cache")
    add("--sessions", type=positive, default=10_000)
    add("--grace-period", type=positive, default=30, help="in seconds")
    add("--site", choices=("example", "no-hook"), default="example")
    options = parser.parse_args(arguments)
    if options.mode == "scale-in" and options.hosts[0] <= options.hosts[1]:
        parser.error("--hosts: BEFORE must be more than AFTER")
    return options


def main(arguments):
    options = parse(arguments)
    if not options.inside:
        return machines.run_inside(__package__, arguments, containers.TOOLS)
    containers.set_up_network()
    options.logs.mkdir(exist_ok=True)
    prefix = f"{options.mode}-{options.seed}-"
    folder = Path(tempfile.mkdtemp(prefix=prefix, dir=options.logs)).resolve()
    folder.chmod(0o755)
    report = Report(folder)
    report.log(f"seed {options.seed}; the logs are in {folder}")
    if options.mode == "operate":
        only = [Kind[name.upper()] for name in options.only]
        run(options.seconds, options.seed, options.sites, options.hosts_max, only, folder, report)
    else:
        manifest, grace = manifest_of(options.site), options.grace_period
        if grace != manifest.grace_period:
            told = manifest.options | {"grace_period": str(grace)}
            manifest = replace(manifest, grace_period=grace, options=told)
        sizes = options.hosts, options.megabytes, options.sessions
        scale_in(manifest, *sizes, options.seed, folder, report)
    return 0 if report.conclude() else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
