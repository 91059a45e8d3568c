"""``python -m tests.simulation.campaign``: play seeds, and say what they found."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from dataclasses import replace
from pathlib import Path

from tests.simulation.campaign.many import BOTH_PATHS, Campaign, quietly, run_campaign, run_one
from tests.simulation.campaign.plan import OPERATIONS_PER_SECOND, SECONDS
from tests.simulation.campaign.run import play


def main(arguments: list[str]) -> int:
    """The exit code: 0 when nothing was found."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation.campaign", description=__doc__
    )
    parser.add_argument("--seeds", type=int, default=1_000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first one")
    parser.add_argument("--seed", type=int, help="only this one")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of chaos, simulated")
    parser.add_argument(
        "--rate", type=float, default=OPERATIONS_PER_SECOND, help="requests a second"
    )
    parser.add_argument(
        "--both-paths", type=int, default=BOTH_PATHS, help="one in so many without short path, too"
    )
    parser.add_argument(
        "--atomic", action="store_true", help="short runs of atomic keys and locks alone"
    )
    parser.add_argument("--leases", action="store_true", help="short runs of read leases")
    parser.add_argument("--removals", action="store_true", help="runs of remove_after")
    parser.add_argument("--bounded", action="store_true", help="short runs of eviction")
    parser.add_argument("--clears", action="store_true", help="short runs of cleared caches")
    parser.add_argument("--power-cuts", action="store_true", help="in every seed")
    parser.add_argument("--folder", type=Path, default=Path("sim-findings"), help="for traces")
    parser.add_argument("--fingerprints", action="store_true", help="print one for each seed")
    options = parser.parse_args(arguments)
    campaign = Campaign(
        first=options.first if options.seed is None else options.seed,
        seeds=options.seeds if options.seed is None else 1,
        jobs=options.jobs,
        seconds=options.seconds,
        operations_per_second=options.rate,
        folder=options.folder,
        both_paths=options.both_paths if options.seed is None else 1,
        atomic=options.atomic,
        leases=options.leases,
        removals=options.removals,
        bounded=options.bounded,
        clears=options.clears,
        power_cuts=options.power_cuts,
    )
    if options.fingerprints:
        quietly()
        for seed in range(campaign.first, campaign.first + campaign.seeds):
            plan = replace(campaign.plan(seed), both_paths=False)
            sys.stdout.write(f"{seed} {play(plan).fingerprint}\n")
        return 0
    if options.seed is not None:
        return run_one(campaign, sys.stdout)
    return run_campaign(campaign, sys.stdout)


def _interrupted(*_: object) -> None:
    """End at once, as the workers do. A ``KeyboardInterrupt`` inside the pool can hang its exit."""
    os.write(sys.stdout.fileno(), b"\ninterrupted\n")
    os._exit(128 + signal.SIGINT)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, _interrupted)
    sys.exit(main(sys.argv[1:]))
