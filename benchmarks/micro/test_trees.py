"""Trees: what keeping them costs an owner at each write."""

from __future__ import annotations

from benchmarks.micro.samples import NEWER, PLAIN, Benchmark
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.base.effects import Write

# The previous release defines ``PartitionTree`` in this module, and ``--against`` runs that too.
from dynamokv.protocol.replica.trees import MerkleTrees, PartitionTree  # type: ignore[attr-defined]
from dynamokv.records.keys import name_of, row_key
from dynamokv.runtime.commits.commit_queue import CommitQueue, Job
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability

KEY = row_key(0, name_of(b"", b"user:4711"))


class _Queue(CommitQueue):
    def _start(self, job: Job) -> None:
        raise AssertionError("nothing is synced here")


def _queue(trees: MerkleTrees | None) -> CommitQueue:
    queue = _Queue(MemoryEngine({KEY: PLAIN}), Durability.OS)
    queue.release, queue.change_listener = lambda _: None, trees
    return queue


def test_change(benchmark: Benchmark) -> None:
    tree = PartitionTree(Tree(7))
    tree.change(KEY, None, PLAIN)
    tree.root()

    def there_and_back() -> None:
        tree.change(KEY, PLAIN, NEWER)
        tree.root()
        tree.change(KEY, NEWER, PLAIN)
        tree.root()

    benchmark(there_and_back)
    assert tree.rows == 1


def test_write_without(benchmark: Benchmark) -> None:
    queue = _queue(None)
    write = Write([(KEY, NEWER)])  # type: ignore[arg-type]  # ``write`` stages them

    def put() -> None:
        queue.write(write)
        queue.commit()

    benchmark(put)
    assert queue.engine.get(KEY) == NEWER


def test_write(benchmark: Benchmark) -> None:
    trees = MerkleTrees(_queue(None))
    trees.by_partition[0] = PartitionTree(Tree(7))
    trees.by_partition[0].change(KEY, None, PLAIN)
    queue = _queue(trees)
    writes = [Write([(KEY, NEWER)]), Write([(KEY, PLAIN)])]  # type: ignore[arg-type]

    def put() -> None:
        writes.reverse()
        queue.write(writes[0])
        queue.commit()

    benchmark(put)
    assert trees.rows(0) == 1
