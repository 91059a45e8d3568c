"""Take safeguards out of the product, one at a time. A simulation or a test must then fail."""

from __future__ import annotations

import argparse
import os
import sys
from typing import Final

from tests.simulation.mutants.backups import BACKUPS
from tests.simulation.mutants.classes import CLASSES
from tests.simulation.mutants.copies import COPIES
from tests.simulation.mutants.feeds import FEEDS
from tests.simulation.mutants.hot_keys import HOT_KEYS
from tests.simulation.mutants.hunt import hunt
from tests.simulation.mutants.indexes import INDEXES
from tests.simulation.mutants.key_kinds import KEY_KINDS
from tests.simulation.mutants.lost_writes import LOST_WRITES
from tests.simulation.mutants.patch import Mutant
from tests.simulation.mutants.promises import PROMISES
from tests.simulation.mutants.shared_commits import SHARED_COMMITS
from tests.simulation.mutants.split_rings import SPLIT_RINGS
from tests.simulation.mutants.stale_reads import STALE_READS
from tests.simulation.mutants.stalled_disks import STALLED_DISKS
from tests.simulation.mutants.transaction_rules import TRANSACTION_RULES
from tests.simulation.mutants.transactions import TRANSACTIONS
from tests.simulation.pool import prepare_process, results

MUTANTS: Final = (
    *LOST_WRITES,
    *STALE_READS,
    *SPLIT_RINGS,
    *STALLED_DISKS,
    *KEY_KINDS,
    *HOT_KEYS,
    *TRANSACTION_RULES,
    *TRANSACTIONS,
    *INDEXES,
    *SHARED_COMMITS,
    *FEEDS,
    *CLASSES,
    *COPIES,
    *BACKUPS,
    *PROMISES,
)


def folder_of(mutant: Mutant) -> str:
    """The folder of ``tests/`` that has the test or simulation which finds a mutant."""
    folder, slash, _ = mutant.found_by.partition("/")
    return folder if slash else "simulation"


def main(arguments: list[str]) -> int:
    """The exit code: 0 when each mutant is found."""
    parser = argparse.ArgumentParser("python -m tests.simulation.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="of mutants; all by default")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--only", nargs="*", metavar="FOLDER", help="of the tests that find them")
    parser.add_argument("--except", nargs="*", metavar="FOLDER", dest="others", default=[])
    options = parser.parse_args(arguments)
    if unknown := set(options.names) - {it.name for it in MUTANTS}:
        parser.error(f"no such mutant: {', '.join(sorted(unknown))}")
    named = [it for it in MUTANTS if not options.names or it.name in options.names]
    folders = set(options.only or map(folder_of, named)).difference(options.others)
    tasks = [(it,) for it in named if folder_of(it) in folders]
    if not tasks:
        parser.error("no mutant is found by the tests of these folders")
    failures = []
    for (mutant,), (is_found, detail) in results(hunt, tasks, options.jobs):
        sys.stdout.write(f"{'found ' if is_found else 'FAILED'}  {mutant.name}\n")
        sys.stdout.flush()
        if not is_found:
            failures.append(f"\nFAILED  {mutant.name}: {detail}\n")
        elif options.names:
            sys.stdout.write(f"{detail}\n")
    sys.stdout.writelines(failures)
    sys.stdout.write(f"{len(tasks) - len(failures)} of {len(tasks)} mutants found\n")
    return 1 if failures else 0


if __name__ == "__main__":
    prepare_process()
    sys.exit(main(sys.argv[1:]))
