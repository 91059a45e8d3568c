"""A member in a process of its own, with the blocking face; told line by line what to measure."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from benchmarks import workload
from benchmarks.child import say
from benchmarks.workload import MICROSECONDS, REPETITIONS, keys
from dynamokv import Consistency, Durability, Node, NodeConfig
from dynamokv.limits import PARTITIONS_DEFAULT
from dynamokv.runtime.loop import Runtime

PARTITIONS_VARIABLE: Final = "BENCHMARK_PARTITIONS"
"""In the environment, the partitions of all rings here. Tests take few: their members are sooner
up, and their figures are not read."""


def config_of(data_dir: Path, seeds: tuple[str, ...]) -> NodeConfig:
    """The settings of every member here. A finished configuration: what stands in the environment
    is meant for other members."""
    return NodeConfig(
        address="127.0.0.1:0",
        data_dir=data_dir,
        seeds=seeds,
        durability=Durability.OS,
        partitions=int(os.environ.get(PARTITIONS_VARIABLE, PARTITIONS_DEFAULT)),
    )


def local(node: Node, count: int) -> float:
    """Microseconds of a get at ONE."""
    get, one = node.get, Consistency.ONE
    work = list(keys(count))

    def repetition() -> float:
        started = time.perf_counter()
        for key in work:
            get(key, consistency=one)
        return (time.perf_counter() - started) / count

    return min(repetition() for _ in range(REPETITIONS)) * MICROSECONDS


def latencies(node: Node, count: int) -> tuple[float, float]:
    """p50 and p99 of a get at QUORUM, in microseconds."""
    return workload.p50_p99(workload.blocking_latencies(node.get, count))


def rate(node: Node, count: int) -> float:
    """Gets a second at QUORUM, from several threads."""
    return workload.blocking_rate(node.get, count)


def update_rate(node: Node, among: int, each: int) -> float:
    """Atomic updates a second, from threads that share ``among`` keys."""
    return workload.blocking_update_rate(node.atomic("threads"), among, each)


def keep_no_trees(runtime: Runtime) -> None:
    """There are none to compare any more, and no write looks whether there are. Only a ring that is
    complete can do without them: newcomers are filled by comparing."""
    trees, committer = runtime.member.state.trees, runtime.committer
    assert committer is not None
    trees.adopt = lambda *_: None  # type: ignore[method-assign]
    committer._note_changes = lambda batch: None  # type: ignore[method-assign]
    trees.by_partition.clear()
    trees.unknown.clear()
    trees.build = None


def without_trees(node: Node) -> None:
    """See ``keep_no_trees``."""
    node._session.view(keep_no_trees)


CALLS: dict[str, Callable[..., Any]] = {
    "local": local,
    "latencies": latencies,
    "rate": rate,
    "update_rate": update_rate,
    "without_trees": without_trees,
}


def main() -> None:
    """Join, answer until stdin ends, and stop cleanly."""
    data_dir, *seeds = sys.argv[1:]
    with Node(config=config_of(Path(data_dir), tuple(seeds))) as node:
        say(node.address)
        for line in sys.stdin:
            do, arguments = json.loads(line)
            say(CALLS[do](node, **arguments))


if __name__ == "__main__":
    main()
