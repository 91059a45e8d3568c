"""``python -m tests.simulation.platform``: let a careless platform operate simulated sites."""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from collections.abc import Iterable
from multiprocessing import get_context
from pathlib import Path

from tests.simulation.campaign.many import quietly
from tests.simulation.platform.run import Result, play_seed


def main(arguments: list[str]) -> int:
    """The exit code: 0 when nothing was found."""
    parser = argparse.ArgumentParser("python -m tests.simulation.platform", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1_000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first one")
    parser.add_argument("--seed", type=int, help="only this one, and print its trace")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--folder", type=Path, default=Path("sim-findings"), help="for traces")
    options = parser.parse_args(arguments)
    if options.seed is not None:
        quietly()
        result = play_seed(options.seed)
        sys.stdout.write(result.trace)
        return summarize([result], options.folder)
    seeds = range(options.first, options.first + options.seeds)
    with get_context("spawn").Pool(options.jobs, quietly) as pool:
        return summarize(pool.imap(play_seed, seeds), options.folder)


def summarize(results: Iterable[Result], folder: Path) -> int:
    """Print each seed's first finding, and the totals. Returns the exit code."""
    happened, excused, played, failed = Counter[str](), Counter[str](), 0, 0
    for result in results:
        played += 1
        happened += result.happened
        excused += result.excused
        if result.findings:
            failed += 1
            folder.mkdir(parents=True, exist_ok=True)
            (folder / f"platform-{result.plan.seed}.txt").write_text(result.trace)
            first = str(result.findings[0]).splitlines()[0]
            sys.stdout.write(f"seed {result.plan.seed}, first of {len(result.findings)}: {first}\n")
            sys.stdout.flush()
    for title, counts in (("happened", happened), ("excused", excused)):
        sys.stdout.write(f"{title}:\n")
        sys.stdout.writelines(f"{count:>10,}  {name}\n" for name, count in sorted(counts.items()))
    traces = f"; their traces are in {folder}" if failed else ""
    sys.stdout.write(f"{failed} of {played} seeds failed{traces}\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
