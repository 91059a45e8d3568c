"""The two cases of the healing workload in the simulator, timed by its virtual clock.

A simulated frame takes at most a millisecond, and computing takes no time. So the figures show how
long repair waits, on any machine, and not how fast Python is.
"""

from __future__ import annotations

import random
from typing import Final

from benchmarks.harness.figures import Results
from dynamokv.protocol.node import MemberNode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.stored.keys import name_of

BATCH: Final = 500
SECONDS_MAX: Final = 600.0
POLL_SECONDS: Final = 0.25
READS: Final = 5_000


def value_of(number: int) -> bytes:
    """A different value of about 100 bytes for each row."""
    return b"%d " % number + bytes(92)


def measure(rows: int, missed: int, partitions: int, results: Results) -> None:
    """A member is killed, misses writes and comes back; then it loses its disk."""
    cluster = Cluster(seed=1, memory=True)
    first, second, last = cluster.ring(3, partitions=partitions)
    _put(cluster, first, range(rows), Consistency.ALL)
    _until_equal(cluster, [first, second, last])

    cluster.kill(last)
    cluster.run(2.0)
    _put(cluster, first, range(rows, rows + missed), Consistency.QUORUM)
    began = cluster.now_ns
    last = cluster.start(last.machine)
    _until_equal(cluster, [first, second, last])
    results.add("healing.simulated.missed.whole", (cluster.now_ns - began) / 1e9)

    cluster.kill(last)
    last.machine.wipe()
    cluster.run(2.0)
    began = cluster.now_ns
    last = cluster.start(last.machine)
    _until_equal(cluster, [first, second, last])
    results.add("healing.simulated.wiped.whole", (cluster.now_ns - began) / 1e9)

    members = [first, second, last]
    before = _repairs(members)
    chosen = random.Random(1).sample(range(rows + missed), min(READS, rows))
    for number in chosen:
        reply = cluster.ask(members[number % 3], _get(number))
        assert isinstance(reply, m.GetDone), reply
        assert reply.records[0].endswith(value_of(number)), number
    cluster.run(1.0)
    results.add("healing.simulated.repairs", _repairs(members) - before)
    results.add("healing.simulated.rows", rows + missed)


def _name(number: int) -> bytes:
    return name_of(b"", b"row-%d" % number)


def _put(cluster: Cluster, member: Process, numbers: range, level: Consistency) -> None:
    for first in range(0, len(numbers), BATCH):
        batch = numbers[first : first + BATCH]
        names, values = [_name(n) for n in batch], [value_of(n) for n in batch]
        request = m.PutRequest(0, 0, 10_000, level, True, False, 0, names, values, [])
        reply = cluster.ask(member, request)
        assert isinstance(reply, m.PutDone), reply


def _get(number: int) -> m.GetRequest:
    return m.GetRequest(0, 0, 10_000, Consistency.QUORUM, False, [_name(number)])


def _until_equal(cluster: Cluster, members: list[Process]) -> None:
    """Run the simulation until no hints are left and all Merkle trees are equal."""
    ends_ns = cluster.now_ns + int(SECONDS_MAX * 1e9)
    while not _is_equal(members):
        assert cluster.now_ns < ends_ns, "not healed"
        cluster.run(POLL_SECONDS)


def _is_equal(members: list[Process]) -> bool:
    nodes = [member.core for member in members]
    if not all(isinstance(node, MemberNode) and node.ready for node in nodes):
        return False
    states = [member.member_state for member in members]
    if any(state.ring.topology is None or any(state.ring.topology.moves) for state in states):
        return False
    if any(not state.hints.counted or state.hints.by_target for state in states):
        return False
    for partition in range(states[0].settings.partitions):
        roots = {state.trees.root(partition) for state in states}
        if None in roots or len(roots) > 1:
            return False
    return True


def _repairs(members: list[Process]) -> int:
    return sum(member.state.counters["read_repairs"] for member in members)
