"""Commands that open a member's data files directly: ``inspect`` and ``abandon``.

``inspect`` prints files of the storage engine as text, and fails if one is damaged. ``abandon`` is
for a stopped member whose damaged rows no other owner can repair. Reads of those rows fail until
the operator gives them up with this command.
"""

from __future__ import annotations

import argparse
import json
from contextlib import closing
from pathlib import Path
from typing import Protocol

from dynamokv import NodeConfig, UsageError
from dynamokv.cli.text import printable, show
from dynamokv.config.engines import BUILT_IN, LSM
from dynamokv.ports import Quarantines, StorageEngine
from dynamokv.protocol.replica.doubt import is_damage_stored
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord
from dynamokv.runtime.startup.boot import remembered
from dynamokv.runtime.startup.opening import open_engine
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.storage.engine_mark import read_mark
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import parse_name
from dynamokv.storage.lsm.inspect import DAMAGE
from dynamokv.storage.lsm.inspect import inspect as describe
from dynamokv.types import NodeId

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
        help="also give up the writes of a damaged log, and rows that other owners cannot repair",
    )
    add_engine(parser)


def add_engine(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--engine", help="the member's setting `engine`, if that is not a built-in one"
    )


def open_store(directory: Path, setting: str | None) -> StorageEngine:
    """Open the store of a stopped member with its engine. ``setting`` is the value of the option
    ``--engine``."""
    if (marked := read_mark(directory)) in (None, LSM):
        return _open_default(directory)
    if setting is None and marked not in BUILT_IN:
        # The directory names its engine, but importing that name would let a data file choose what
        # code runs. So the user has to name the engine.
        raise UsageError(
            f"{directory} belongs to the engine {marked!r}: name its class with --engine"
        )
    return open_engine(NodeConfig(data_dir=directory, engine=setting or marked))


def _open_default(directory: Path) -> LSMEngine:
    """Open a store of the default engine. A directory that contains no store is refused, so that no
    empty store is created there."""
    try:
        ours = any(parse_name(path.name) for path in directory.iterdir())
    except OSError as error:
        raise UsageError(f"{directory} is not a data directory: {error.strerror}") from error
    if not ours:
        # This also refuses the directory of another storage engine.
        raise UsageError(
            f"{directory} is not a data directory of dynamokv's default (lsm) storage engine"
        )
    return LSMEngine(directory, background=False)


def abandon(arguments: argparse.Namespace) -> int:
    """Give up damaged rows, and print what is lost.

    A store *quarantines* the key ranges in which it has found damage, until other owners have
    repaired them. This lifts the quarantine of the partitions that have no other owner. With
    ``--accept-loss``, it lifts the quarantine of all partitions, and gives up the writes of a
    damaged log.
    """
    with closing(open_store(arguments.directory, arguments.engine)) as engine:
        lines = _abandon(engine, accept_loss=arguments.accept_loss)
        show(arguments, "\n".join(lines), lines)
    return 0


def _abandon(engine: StorageEngine, *, accept_loss: bool) -> list[str]:
    """Give up what is damaged, and return the lines to print: one for each partition that has
    quarantined ranges, and one more if the member has lost writes."""
    # What the member has stored about itself and its ring. ``remembered`` needs a random source to
    # draw ids for the member's next run, but this command does not store those ids.
    known = remembered(engine, SystemRng())
    if known.topology is None:
        raise UsageError(
            "the member of this directory has not joined a ring yet: move the directory aside and "
            "keep it, then start the member again"
        )
    has_lost_writes = known.damaged or is_damage_stored(engine.get)
    lines = []
    if isinstance(engine, Quarantines):
        me = known.identity.node_id
        lines += _abandon_ranges(engine, me, known.topology, accept_loss=accept_loss)
    if has_lost_writes and accept_loss:
        # Only store a note for the member's next start. The member remains *in doubt*, which means
        # that it knows that it may lack writes, until it has fetched what the other owners still
        # have. The note then lets it end that state.
        engine.apply([(row_keys.ABANDONED_ROW, row_keys.ABANDONED_WRITES.encode())], sync=True)
        lines.append("the writes that this member has lost are given up, unless another has them")
    elif has_lost_writes:
        lines.append("this member may have lost writes: only --accept-loss gives those up")
    return lines or ["nothing of this member's partitions is quarantined or lost"]


class _EngineWithQuarantines(StorageEngine, Quarantines, Protocol): ...


def _abandon_ranges(
    engine: _EngineWithQuarantines, me: NodeId, topology: RingRecord, *, accept_loss: bool
) -> list[str]:
    """Lift the quarantines of the partitions that ``me`` owns."""
    lines = []
    for partition, owners in enumerate(topology.owners):
        first, end = row_keys.partition_range(partition)
        clipped = [(max(start, first), min(stop, end)) for start, stop in engine.quarantined()]
        lost = [(start, stop) for start, stop in clipped if start < stop]
        if not lost or me not in owners:
            continue
        if len(owners) > 1 and not accept_loss:
            # Without these rows, this copy would hide writes that the other owners acknowledged.
            lines.append(f"partition {partition} was left as it is: other members bring it back")
            continue
        # Delete the saved Merkle tree: it includes the lost rows, and only the quarantine has kept
        # it out of use. ``ABANDONED_ROW`` makes the member mark the ring's stored indexes and feeds
        # as outdated.
        rows = [(row_keys.tree_row(partition), None), (row_keys.ABANDONED_ROW, b"1")]
        engine.apply(rows, sync=True)
        engine.heal(lost)
        told = ", ".join(f"{start!r} to {stop!r}" for start, stop in lost)
        lines.append(f"partition {partition}: given up from {told}")
    return lines
