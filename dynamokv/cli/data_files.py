"""Commands that open a member's data files directly: ``inspect`` and ``abandon``."""

from __future__ import annotations

import argparse
import json
from pathlib import Path

from dynamokv import UsageError
from dynamokv.cli.text import printable, show
from dynamokv.config.engines import LSM
from dynamokv.records import keys as row_keys
from dynamokv.runtime.startup.boot import remembered
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.storage.engine_mark import read_mark
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import parse_name
from dynamokv.storage.lsm.inspect import DAMAGE
from dynamokv.storage.lsm.inspect import inspect as describe

EXIT_DAMAGED = 1


def inspect_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "file", type=Path, nargs="+", metavar="FILE", help="a file from a member's data directory"
    )
    parser.add_argument("--rows", action="store_true", help="also print every key and value")


def inspect(arguments: argparse.Namespace) -> int:
    damaged = False
    found: dict[str, list[str]] = {}
    for path in arguments.file:
        found[str(path)] = lines = []
        if not arguments.json:
            print(printable(f"{path}:"))
        for line in describe(path, rows=arguments.rows):
            damaged = damaged or line.startswith(DAMAGE)
            if arguments.json:
                lines.append(line)
            else:
                print(printable(f"  {line}"))
    if arguments.json:
        print(json.dumps(found))
    return EXIT_DAMAGED if damaged else 0


def abandon_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "directory", type=Path, metavar="DIRECTORY", help="data directory of a stopped member"
    )
    parser.add_argument(
        "--accept-loss",
        action="store_true",
        help="also in partitions with other owners, if all run and cannot repair them",
    )


def open_store(directory: Path, command: str) -> LSMEngine:
    """Open the store of a stopped member for this command. It never creates one."""
    try:
        ours = any(parse_name(path.name) for path in directory.iterdir())
    except OSError as error:
        raise UsageError(f"{directory} is not a data directory: {error.strerror}") from error
    if not ours:
        # This also refuses the directory of another storage engine.
        raise UsageError(
            f"{directory} is not a data directory of dynamokv's default (lsm) storage engine"
        )
    if (marked := read_mark(directory)) not in (None, LSM):
        raise UsageError(
            f"{directory} belongs to the engine {marked!r}: {command} only opens 'lsm'"
        )
    return LSMEngine(directory, background=False)


def abandon(arguments: argparse.Namespace) -> int:
    """Lift the quarantine of the partitions that only this member owns, or with ``--accept-loss``
    of all that it owns. Print the lost ranges."""
    engine = open_store(arguments.directory, "abandon")
    try:
        lines = _abandon(engine, accept_loss=arguments.accept_loss)
        show(arguments, "\n".join(lines), lines)
    finally:
        engine.close()
    return 0


def _abandon(engine: LSMEngine, *, accept_loss: bool) -> list[str]:
    """The result for each partition with quarantined ranges, a line each."""
    # What the member has stored. The random source only draws ids for a next run, which is not
    # stored here.
    identity, topology = remembered(engine, SystemRng())[:2]
    if topology is None:
        raise UsageError(
            f"the member in {engine.directory} has not joined a ring yet: move that directory "
            "aside and keep it, then start the member again"
        )
    lines = []
    for partition, owners in enumerate(topology.owners):
        first, end = row_keys.partition_range(partition)
        ranges = [(max(a, first), min(b, end)) for a, b in engine.quarantined()]
        lost = [(a, b) for a, b in ranges if a < b]
        if not lost or identity.node_id not in owners:
            continue
        if len(owners) > 1 and not accept_loss:
            # Without these rows, this copy would hide writes that the other owners acknowledged.
            lines.append(f"partition {partition} was left as it is: other members bring it back")
            continue
        # A saved Merkle tree includes the lost rows, and only the quarantine keeps it out of use.
        # With the second row, the member sends the ring's stored indexes back to building.
        rows = [(row_keys.tree_row(partition), None), (row_keys.ABANDONED_ROW, b"1")]
        engine.apply(rows, sync=True)
        engine.heal(lost)
        told = ", ".join(f"{a!r} to {b!r}" for a, b in lost)
        lines.append(f"partition {partition}: given up from {told}")
    return lines or ["nothing of this member's partitions is quarantined"]
