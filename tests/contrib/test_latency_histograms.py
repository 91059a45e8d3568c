"""The histograms of latencies that members, clients and workers export for Prometheus."""

import os

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

import dynamokv
from dynamokv.contrib.prometheus import Collector
from dynamokv.contrib.ring_metrics import RingMetrics
from dynamokv.testing import Ring
from tests.support.handles import session_of
from tests.waiting import until

MEMBER, CALLER = "dynamokv_latency_seconds", "dynamokv_caller_latency_seconds"


def scraper(store):
    """A function that returns the buckets of one histogram, as Prometheus reads them."""
    registry = CollectorRegistry()
    registry.register(Collector(store))

    def buckets(name, **labels):
        families = text_string_to_metric_families(generate_latest(registry).decode())
        samples = [it for family in families for it in family.samples]
        return {
            it.labels["le"]: it.value
            for it in samples
            if it.name == f"{name}_bucket" and labels.items() <= it.labels.items()
        }

    return buckets


def test_the_histograms_of_members_add_up_to_the_calls_of_the_ring():
    with Ring(3, zones=["a", "b", "c"], round_trip=0.06) as ring:
        client = ring.client()
        for number, store in enumerate([*ring, client, client]):
            store.put(str(number), 1)
        members = [scraper(node)(MEMBER, operation="write") for node in ring]
        total = {bound: sum(it[bound] for it in members) for bound in members[0]}
        assert (total["0.05"], total["0.5"], total["+Inf"]) == (0, 5, 5)
        assert scraper(client)(MEMBER, operation="write") == total
        assert scraper(client)(CALLER, operation="write", pid=str(os.getpid()))["+Inf"] == 2
        assert scraper(client)(CALLER, operation="read")["+Inf"] == 0
        assert not scraper(ring[0])(CALLER)


def test_the_sum_of_a_client_never_falls_when_a_member_restarts():
    with Ring(3) as ring:
        buckets = scraper(ring.client())
        for key in "abc":
            ring[0].put(key, 1)
        assert buckets(MEMBER, operation="write")["+Inf"] == 3
        ring.restart(0)
        ring[0].put("d", 1)
        assert buckets(MEMBER, operation="write")["+Inf"] == 4
        assert buckets(MEMBER, operation="write")["+Inf"] == 4


def test_a_member_of_the_previous_release_has_no_histogram():
    class Client:
        def metrics(self):
            return {"node_id": "a", "counters": {}}

    status = {"node_id": "a", "members": {"a": {"state": "up"}}}
    assert RingMetrics().read(Client(), status)["latencies"] == {}


@pytest.mark.slow
def test_a_worker_exports_its_own_calls_and_those_of_its_member(tmp_path):
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path, shared=True) as member,
        dynamokv.join(data_dir=tmp_path, shared="attach") as worker,
    ):
        member.put("a", 1)
        worker.put("b", 1)
        for store in (member, worker):
            writes = session_of(store).own_latencies().writes
            until(lambda writes=writes: not writes._new, "a timer has counted the durations")
        buckets = scraper(worker)
        assert buckets(CALLER, operation="write")["+Inf"] == 1
        until(lambda: buckets(MEMBER, operation="write")["+Inf"] == 2, "the member has both")
