"""The status, its command and the metrics say how many reads are local, and why not more."""

from contextlib import nullcontext

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.contrib.prometheus import Collector
from dynamokv.testing import Ring

KEYS = [f"key {number}" for number in range(12)]


def reads_of(handle):
    return handle.status()["local_reads"]


def leases_of(node):
    return node.status()["read_leases"]


def read_until(ring, handle, condition):
    """Returns the number of reads."""
    count, end = 0, ring.seconds + 10
    while not condition():
        assert ring.seconds < end, reads_of(handle)
        count += len([handle.get(key) for key in KEYS])
        ring.advance(0.1)
    return count


def borrow_all(ring, client):
    return read_until(ring, client, lambda: sum(reads_of(client)["borrowed"].values()) == len(KEYS))


def samples_of(handle):
    samples = (sample for family in Collector(handle).collect() for sample in family.samples)
    return {" ".join([it.name, *it.labels.values()]): it.value for it in samples}


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("read_loans", [False, True])
def test_each_read_of_a_member_counts_once(read_loans):
    """Reads of keys that a member lacks did not count, so half the reads looked like all."""
    with Ring(5, read_lease=0.5, read_loans=read_loans) as ring:
        node = ring.nodes[0]
        count = read_until(ring, node, lambda: reads_of(node)["hits"] > 20 * len(KEYS))
        reads, leases = reads_of(node), leases_of(node)
        assert reads["hits"] + sum(reads["misses"].values()) == count
        assert reads["share"] == leases["local_share"] == reads["hits"] / count
        assert min(reads["misses"]["no_lease"], reads["misses"]["not_borrowed"]) > 0
        assert bool(leases["borrowed_keys"]) == read_loans
        assert ("read_loans=False" in reads["why_not"]) != read_loans


@pytest.mark.slow
def test_a_client_counts_its_own_reads_and_its_lenders_do_not(monkeypatch, capsys):
    with Ring(1, read_lease=0.5) as ring:
        [node], client = ring.nodes, ring.client()
        count = borrow_all(ring, client)
        client.get(KEYS[0])
        client.get("another")
        reads, samples = reads_of(client), samples_of(client)
        assert reads == client.metrics()["local_reads"]
        assert (reads["why_not"], reads["borrowed"]) == ("", {node.node_id: len(KEYS)})
        assert samples["dynamokv_local_reads_total"] == reads["hits"] > 0
        assert samples["dynamokv_local_read_misses_total not_borrowed"] == count + 2 - reads["hits"]
        assert samples["dynamokv_borrowed_keys"] == samples["dynamokv_lent_keys"] == len(KEYS)
        assert reads_of(node)["share"] is None
        assert node.metrics()["counters"]["reads_for_others"] > 0
        monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(client))
        assert main(["status", "--all", node.address]) == 0
        assert "- 100% 0 1 0 12 0 -" in " ".join(capsys.readouterr().out.split())


@pytest.mark.slow
def test_a_frozen_borrower_is_reported_at_both_ends():
    with Ring(1, read_lease=0.5) as ring:
        [node], client = ring.nodes, ring.client()
        borrow_all(ring, client)
        client.session.process.pause()
        node.put(KEYS[0], 1)
        leases, counters = leases_of(node), node.metrics()["counters"]
        assert counters["loan_waits"] == counters["loan_pauses"] == leases["paused_borrowers"] == 1
        assert leases["borrowers"] == leases["lent_keys"] == 0
        client.session.process.resume()
        ring.advance(0.5)
        assert "waited for this process" in reads_of(client)["why_not"]


@pytest.mark.slow
def test_a_holder_reports_its_store_and_the_owner_that_it_goes_without():
    with Ring(3, read_lease=0.5) as ring:
        node, writer, third = ring.nodes
        assert leases_of(node)["settled_share"] == 0
        read_until(ring, node, lambda: leases_of(node)["settled_share"] == 1)
        writer.atomic().put("new", 1)
        assert leases_of(node)["unsettled_keys"] == 1
        before = reads_of(node)["misses"]
        node.atomic().get("new")
        assert reads_of(node)["misses"] == {**before, "unsettled": before["unsettled"] + 1}
        absent = [third.node_id]
        third.close()
        read_until(ring, node, lambda: leases_of(node)["without"] == absent)
        assert samples_of(node)["dynamokv_read_lease_absent_owners"] == 1


def test_a_client_without_loans_says_so():
    with Ring(1, read_lease=0.5) as ring:
        assert "read_loans=False" in reads_of(ring.client(read_loans=False))["why_not"]
