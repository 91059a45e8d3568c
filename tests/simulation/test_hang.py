"""The simulated disk that hangs."""

from dynamokv.testing.simulation.cluster import Cluster


def test_a_job_ends_after_the_last_of_overlapping_hangs():
    cluster, done = Cluster(memory=True), []
    (member,) = cluster.ring(1, n=1)
    hang = member.machine.write_hang
    hang.begin()
    hang.begin()
    member.committer.add_task(lambda: done.append(True))
    hang.end()
    cluster.run(1.0)
    assert not done
    hang.end()
    assert done
