"""Play seeds of the simulations, and say what they found."""

from __future__ import annotations

import argparse
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path
from typing import Final

from tests.simulation.campaign.pairs import as_lines
from tests.simulation.kinds import KINDS, play
from tests.simulation.pool import prepare_process, results
from tests.simulation.watchdog import TooLongError, limited

SEEDS: Final = 10
"""Of each short kind, by default: about ten minutes of CPU time together."""

TRACED_MAX: Final = 3
"""Failing seeds that get a trace. Those of one run mostly have one cause."""

SEEDS_FOR_PAIRS: Final = 500
"""In this many seeds, each fault has to meet each application, or in ``copies`` each change."""

PROGRESS_SECONDS: Final = 60.0


def main(arguments: list[str]) -> int:
    """The exit code: 0 when nothing was found."""
    options = _parse(arguments)
    happened = {kind: Counter[str]() for kind in options.kinds}
    played, failed, told = Counter[str](), [], time.monotonic()
    pairs = set().union(*(KINDS[kind].pairs for kind in options.kinds))
    unmet = set(pairs)
    for (kind, seed), result in results(play, _seeds(options), options.jobs):
        played[kind] += 1
        happened[kind] += result.happened
        unmet -= result.met
        if result.findings:
            failed.append((kind, seed))
            _say(f"FAILED: make sim KIND={kind} SEED={seed}", *result.findings[:3])
        if time.monotonic() > told + PROGRESS_SECONDS:
            told = time.monotonic()
            _say(f"{played.total():,} seeds so far")
    missing = []
    for kind, counts in happened.items():
        table = [f"{times:>12,}  {name}" for name, times in sorted(counts.items())]
        _say(f"{kind}: {played[kind]:,} seeds", *(table if len(happened) == 1 else ()))
        if played[kind] >= KINDS[kind].seeds_enough:
            missing += [f"{kind}: {it}" for it in KINDS[kind].rare_states if not counts[it]]
    if pairs and options.seed is None:
        never = f"{len(unmet):,} of {len(pairs):,} pairs of a fault and its partner never met"
        _say(never, *as_lines(unmet))
    complete = [it for it in ("campaign", "copies") if played[it] >= SEEDS_FOR_PAIRS]
    if any(unmet & KINDS[it].pairs for it in complete):
        missing.append("the pairs above")
    if missing:
        _say("FAILED: rare states that were never reached", *missing)
    for kind, seed in failed[: options.traces] if options.seed is None else _seeds(options):
        _write_trace(kind, seed, options.folder)
    _say(f"{len(failed):,} of {played.total():,} seeds failed")
    return 1 if failed or missing or not played else 0


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m tests.simulation", description=__doc__)
    names = ", ".join(KINDS)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"{names}; or all short ones")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--seeds", type=int, help=f"seeds of each kind (default: {SEEDS})")
    which.add_argument("--seed", type=int, help="only this one, and write its trace")
    which.add_argument("--minutes", type=float, help="play random seeds for this time")
    parser.add_argument("--first", type=int, default=0, help="the first of --seeds")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--folder", type=Path, default=Path("sim-findings"), help="for traces")
    parser.add_argument("--traces", type=int, default=TRACED_MAX, help="failures to trace")
    options = parser.parse_args(arguments)
    if unknown := [it for it in options.kinds if it not in KINDS]:
        parser.error(f"no such kind: {', '.join(unknown)}; there are {names}")
    options.kinds = options.kinds or [name for name, it in KINDS.items() if not it.is_long]
    if options.seed is not None:
        options.first, options.seeds = options.seed, 1
    elif options.seeds is None:
        options.seeds = 1 if any(KINDS[it].is_long for it in options.kinds) else SEEDS
    return options


def _seeds(options: argparse.Namespace) -> Iterator[tuple[str, int]]:
    """The kinds in turn, each with its next seed."""
    if options.minutes is None:
        for seed in range(options.first, options.first + options.seeds):
            yield from ((kind, seed) for kind in options.kinds)
        return
    kinds, ends = cycle(options.kinds), time.monotonic() + 60 * options.minutes
    while time.monotonic() < ends:
        yield next(kinds), random.randrange(10**9)


def _write_trace(kind: str, seed: int, folder: Path) -> None:
    """Each trace replaces the longer one before it, so one is left if shrinking takes too long."""
    path = folder / f"{kind}-{seed}.txt"
    try:
        with limited(KINDS[kind].seconds_max):
            for number, text in enumerate(KINDS[kind].traces(seed)):
                folder.mkdir(parents=True, exist_ok=True)
                path.write_text(text, "utf-8")
                _say(f"{'shrunk' if number else 'wrote'} the plan and trace in {path}")
    except TooLongError as late:
        _say(f"gave up tracing or shrinking seed {seed} of {kind}: {late}")


def _say(line: str, *details: str) -> None:
    sys.stdout.write("\n    ".join([line, *details]) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    prepare_process()
    sys.exit(main(sys.argv[1:]))
