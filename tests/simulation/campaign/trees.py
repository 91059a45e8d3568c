"""Whether trees say what the stores hold, and all owners the same.

Knows: forests and engines. Rule: a look at a store is none that its disk notices (``looking``).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from unittest.mock import patch

from dynamokv.merkle.tree import Tree
from dynamokv.ports import StorageEngine
from dynamokv.protocol.replica import saved_trees, tree_journal
from dynamokv.protocol.replica.partition_tree import PartitionTree
from dynamokv.records import keys as row_keys
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.inspection import looked


@contextmanager
def small_trees_saved(journal_bytes: int) -> Iterator[None]:
    """Let members save trees of a few rows as they save large ones. With 0, nothing changes."""
    if not journal_bytes:
        yield
        return
    soon = {"UNSAVED_ROWS": 1, "SEARCH_UPKEEPS": 1, "REFUSED_UPKEEPS": 2}
    with (
        patch.multiple(saved_trees, JOURNAL_BYTES=journal_bytes, **soon),
        patch.multiple(tree_journal, PAGE_BYTES=journal_bytes // 4),
    ):
        yield


def rebuilt(engine: StorageEngine, seed: int, partition: int) -> PartitionTree:
    """A partition as it is in the store. Raises ``StorageError`` where it cannot be read."""
    tree = PartitionTree(Tree(seed))
    for key, record in engine.scan(*row_keys.partition_range(partition)):
        if row_keys.is_data_row(key):
            tree.change(key, None, record)
    return tree


def differing_owners(members: list[Process]) -> Iterator[str]:
    """Partitions whose owners do not hold the same, or do not know what they hold."""
    for partition in range(max(len(member.state.ring.owners) for member in members)):
        roots = {
            member.name: member.state.trees.root(partition)
            for member in members
            if member.state.node_id in member.state.ring.owners[partition]
        }
        if len(set(roots.values())) > 1 or None in roots.values():
            shown = ", ".join(
                f"{name} {root.hex()[:8] if root else 'unknown'}" for name, root in roots.items()
            )
            yield f"owners of partition {partition} differ: {shown}"


def wrong_trees(process: Process) -> Iterator[str]:
    """Partitions of which this member's forest says something else than its store."""
    trees = process.state.trees
    for partition, tree in trees.by_partition.items():
        look = partial(rebuilt, process.engine, trees.seed, partition)
        right = looked(process, look)
        counts = tree.buckets()
        if right is not None and not counts.is_partial and counts != right.buckets():
            yield f"{process.name} has wrong counts of the buckets in partition {partition}"
        if right is not None and tree != right:
            yield (
                f"{process.name} has a wrong tree of partition {partition}: it counts {tree.rows} "
                f"rows, {tree.passing} of them passing, and there are {right.rows} and "
                f"{right.passing}"
            )
        missed = looked(process, partial(_not_indexed, process, partition, tree))
        if missed:
            yield f"the expiry index of {process.name} would miss the rows {missed}"


def _not_indexed(process: Process, partition: int, tree: PartitionTree) -> list[bytes]:
    """Rows that the index does not lead to as soon as they can be collected."""
    index, missed = tree.expiry_index(), []
    for key, record in process.engine.scan(*row_keys.partition_range(partition)):
        at = collectable_at(record) if row_keys.is_data_row(key) else None
        if at is None or key in process.state.reader.staged:
            continue
        known = [span.at for span in index.spans() if span.first <= key < span.end]
        if min([index.listed.get(key, inf), *known]) > at:
            missed.append(key)
    return missed
