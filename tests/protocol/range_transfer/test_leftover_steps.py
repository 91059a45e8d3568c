"""The rows of a partition that a member does not own any more are deleted once."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.testing.simulation.cluster import Cluster
from tests.testing.simulation.clusters import put


def test_a_step_deletes_each_row_once() -> None:
    """One batch deleted the same rows again and again, up to its limit."""
    cluster, deleted = Cluster(memory=True), list[bytes]()
    first = cluster.ring(1, n=1)[0]
    for number in range(20):
        put(cluster, first, f"k{number}", "value")

    def watch(process: object, _: object, effects: list[e.Effect]) -> None:
        if process is first:
            writes = [effect for effect in effects if type(effect) is e.Write]
            rows = [row for write in writes for row in write.rows]
            deleted.extend(key for key, row in rows if row is None)

    cluster.watchers.append(watch)
    cluster.member("n2", n=1, seeds=(first.address,), expect_members=2)
    cluster.run(30.0)
    assert deleted
    assert len(deleted) == len(set(deleted))
