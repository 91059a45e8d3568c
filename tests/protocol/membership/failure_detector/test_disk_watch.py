"""A member whose disk hangs leaves its work to the others, unless they need it."""

from contextlib import suppress

import pytest

import dynamokv
from dynamokv.protocol.membership.failure_detector import disk_watch
from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import nanoseconds
from tests.support.handles import runtime_of


def slow_down(node, seconds=3600.0):
    runtime_of(node).machine.commit_latency.set(nanoseconds(seconds), nanoseconds(seconds))


def freeze(node):
    slow_down(node)
    runtime_of(node).committer.add_task(lambda: None)


def thaw(node):
    slow_down(node, 0.001)
    process = runtime_of(node)
    process.do(process.committer.finish)


def has_withdrawn(node):
    return runtime_of(node).state.health.stalled


@pytest.fixture
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


@pytest.mark.slow
def test_all_calls_succeed_beside_a_stalled_disk_and_nothing_queues_for_it(ring):
    sick, client = ring[0], ring.client()
    sick.put("k", "old", consistency="ALL")
    sick.delete("gone")
    freeze(sick)
    ring.advance(4)
    began = ring.seconds
    for number, kv in enumerate([*ring, client] * 2):
        kv.put("k", number)
        assert sick.get("k") == client.get("k") == number
        assert sick.get("k", consistency="ONE") == client.get("k", consistency="ONE") == number
        kv.atomic("a").put(f"k{number}", number)
        assert sick.atomic("a").get(f"k{number}") == number
        with kv.lock(f"l{number}"):
            assert list(kv.keys()) == ["k"]
    assert sick.extend("k", 1000)
    assert sick.batch_get(["k", "none"])["k"] == number
    assert sick.atomic("a").batch_get(["k0", "k1"]) == {"k0": 0, "k1": 1}
    assert ring.seconds - began < 2
    assert ring[1].metrics()["hinted_keys"]
    backlog = runtime_of(sick).committer.backlog_bytes
    ring.advance(2)
    before = backlog()
    ring.advance(40)
    assert backlog() == before
    thaw(sick)
    ring.advance(8)
    assert not any(kv.status()["degraded"] for kv in ring)
    assert sick.get("k", consistency="ONE") == number
    sick.put("k", "new", consistency="ALL")


CALLS = {
    "put": lambda kv, key: kv.put(key, 1),
    "atomic": lambda kv, key: kv.atomic("a").incr(key),
}


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["own", "peer", "client"])
@pytest.mark.parametrize("kind", CALLS)
def test_the_call_that_finds_the_stall_succeeds(ring, kind, caller):
    sick, peer, _ = ring.owners("k")
    if kind == "atomic":
        ring[0].atomic("a").incr("k")
        sick, peer, _ = sorted(ring, key=lambda it: not runtime_of(it).state.proposer._ballots)
    kv = {"own": sick, "peer": peer, "client": ring.client()}[caller]
    slow_down(sick)
    began = ring.seconds
    CALLS[kind](kv, "k")
    assert ring.seconds - began < 5
    ring.crash(sick)
    assert peer.get("k") == 1 if kind == "put" else peer.atomic("a").get("k") == 2


@pytest.mark.slow
def test_every_member_reports_the_stall_and_another_leads(ring):
    sick = next(it for it in ring if runtime_of(it).state.leader() == runtime_of(it).state.node_id)
    freeze(sick)
    ring.advance(4)
    for kv in ring:
        assert f"{sick.address} has a stalled disk" in kv.status()["degraded_because"]
        assert (kv.status()["healthy"], kv.status()["ready"]) == (kv is not sick, True)
        assert runtime_of(kv).state.leader() != runtime_of(sick).state.node_id
    assert sick.metrics()["disk_stalled"] == sick.metrics()["counters"]["disk_stalls"] == 1
    assert sick.status()["disk_error"] in runtime_of(sick).reports


@pytest.mark.slow
def test_only_the_others_hold_leases(request):
    ring = Ring(3, partitions=8, read_lease=0.5)
    request.addfinalizer(ring.close)
    ring[0].put("k", 1)
    freeze(ring[0])
    for _ in range(50):
        assert [kv.get("k") for kv in ring.nodes[:2] * 3] == [1] * 6
        ring.advance(0.1)
    assert [bool(runtime_of(kv).state.leases.leased) for kv in ring.nodes[:2]] == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize("members", [1, 2, 3])
def test_disks_that_are_all_slow_go_on(members):
    with Ring(members, partitions=8) as ring:
        for kv in ring:
            slow_down(kv, 4)
        for number in range(3):
            ring[0].put("k", number, consistency="ALL")
            assert not any(map(has_withdrawn, ring))
        assert all(kv.status()["ready"] and kv.metrics()["disk_stalled"] for kv in ring)


@pytest.mark.parametrize("fault", [Ring.crash, Ring.pause, lambda _, node: freeze(node)])
def test_a_member_serves_reads_again_when_a_second_one_fails(ring, fault):
    ring[0].put("k", 1)
    freeze(ring[0])
    ring.advance(4)
    ring[0].put("k", 2)
    fault(ring, ring[1])
    ring.advance(4)
    assert not has_withdrawn(ring[0])
    assert ring[0].get("k") == ring[2].get("k") == 2


@pytest.mark.slow
def test_another_member_restarts_during_the_stall(ring):
    freeze(ring[0])
    ring.advance(4)
    ring.restart(ring[1])
    ring.advance(3)
    for number in range(4):
        ring[0].put(f"k{number}", number)
        assert ring[0].get(f"k{number}") == ring[0].atomic("a").incr(f"k{number}", number) == number


@pytest.mark.slow
def test_a_pause_of_the_process_is_no_stall(ring):
    freeze(ring[0])
    ring.advance(1)
    ring.pause(ring[0])
    ring.advance(10)
    ring.resume(ring[0])
    ring.advance(0.1)
    thaw(ring[0])
    assert not ring[0].metrics()["counters"]["disk_stalls"]


@pytest.mark.slow
def test_a_disk_that_stays_slow_stays_withdrawn(ring):
    slow_down(ring[0], 4)
    ring[1].put("k", 1)
    ring.advance(4)
    for _ in range(20):
        assert has_withdrawn(ring[0])
        ring.advance(0.5)


@pytest.mark.slow
def test_the_queue_of_a_member_that_cannot_be_spared_is_bounded(monkeypatch):
    monkeypatch.setattr(disk_watch, "BACKLOG_BYTES_MAX", 10_000)
    with Ring(2, partitions=8) as ring:
        ring[0].put("kept", 1)
        freeze(ring[0])
        for kv in ring.nodes * 15:
            with suppress(dynamokv.QuorumError):
                kv.put("k", 1, timeout=0.5)
        assert runtime_of(ring[0]).committer.backlog_bytes() < 15_000
        assert ring[1].get("kept") == 1
