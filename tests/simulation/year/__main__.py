"""``python -m tests.simulation.year``: a thousand kills, restarts and replaced hosts under steady
traffic. No row, message or table may end larger than twice its peak in the first hundred."""

from __future__ import annotations

import argparse
import logging
import sys

from tests.simulation.year.run import CONTEXT_BYTES_MAX, play


def main(arguments: list[str]) -> int:
    """The exit code: 0 if nothing has grown."""
    parser = argparse.ArgumentParser("python -m tests.simulation.year", description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--events", type=int, default=1000, help="how many faults")
    parser.add_argument("--all", action="store_true", help="also print what has not grown")
    options = parser.parse_args(arguments)
    logging.disable()
    first = max(1, options.events // 10)
    year = play(options.seed, options.events, first)
    lines = [f"{count:>10,}  {name}" for name, count in sorted(year.happened.items())]
    lines.append(f"bytes in the first {first:,} events, and after {options.events:,}:")
    for kind in sorted(year.early | year.late) if options.all else year.grown:
        lines.append(f"{year.early[kind]:>10,} {year.late[kind]:>10,}  {kind}")
    lines.append(f"{len(year.grown)} of {len(year.late)} kinds have more than doubled")
    lines.append(f"the context of a busy key has {year.context_bytes:,} bytes")
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if year.grown or year.context_bytes >= CONTEXT_BYTES_MAX else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
