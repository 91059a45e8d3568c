"""Probes, metrics and the live page, by ASGI and WSGI, and as a browser shows them."""

from __future__ import annotations

import asyncio
import html
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from wsgiref.simple_server import make_server

import httpx2
import pytest
from fastapi import FastAPI, Request
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

import dynamokv
from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.contrib import asgi, wsgi
from dynamokv.contrib.prometheus import Collector, exposition
from dynamokv.contrib.ring_metrics import RingMetrics
from dynamokv.testing import Ring, SimulatedNode
from tests.waiting import until

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
ESSENTIAL = {
    "dynamokv_read_latency_p99_seconds",
    "dynamokv_write_latency_p99_seconds",
    "dynamokv_cache_hit_ratio",
    "dynamokv_storage_used_bytes",
    "dynamokv_replication_lag_seconds",
}


@pytest.fixture(scope="module")
def kv() -> Iterator[dynamokv.Node]:
    with dynamokv.join(durability="os", zone="<b>rack</b> & more", read_lease=0) as node:
        node.put("key", 1)
        yield node


class Lost:
    """A member whose ring has gone."""

    def status(self) -> dict[str, Any]:
        return {"ready": False, "not_ready_because": "too few owners"}

    def metrics(self) -> dict[str, Any]:
        raise dynamokv.ClosedError("closed")


def over_wsgi(store: Any) -> httpx2.Client:
    transport = httpx2.WSGITransport(app=wsgi.Monitor(store, details=True))
    return httpx2.Client(transport=transport, base_url="http://ring")


class Requests:
    """Calls an ASGI application, whose lifespan is that of the ``with`` block."""

    def __init__(self, app: Any) -> None:
        transport = httpx2.ASGITransport(app=app)
        self._http = httpx2.AsyncClient(transport=transport, base_url="http://ring")
        self._lifespan = app.router.lifespan_context(app) if isinstance(app, FastAPI) else None
        self._loop = asyncio.Runner()

    def __enter__(self) -> Requests:
        if self._lifespan is not None:
            self._loop.run(self._lifespan.__aenter__())
        return self

    def __exit__(self, *_: object) -> None:
        if self._lifespan is not None:
            self._loop.run(self._lifespan.__aexit__(None, None, None))
        self._loop.run(self._http.aclose())
        self._loop.close()

    def get(self, path: str) -> httpx2.Response:
        return self._loop.run(self._http.get(path))


def over_asgi(store: Any) -> Requests:
    return Requests(asgi.Monitor(store, details=True))


@pytest.mark.parametrize("over", [over_asgi, over_wsgi])
def test_each_path_answers(kv: dynamokv.Node, over: Any) -> None:
    with over(kv) as http:
        assert http.get("/livez").json() == {"live": True}
        assert http.get("/readyz").json() == {"ready": True, "reason": ""}
        found = http.get("/status.json").json()
        assert found["status"]["node_id"] == found["metrics"]["node_id"] == kv.node_id
        assert len(found["ring"]["owners"]) == found["status"]["partitions"]
        assert "<title>dynamokv</title>" in http.get("/").text
        assert http.get("/elsewhere").status_code == 404


@pytest.mark.parametrize("over", [over_asgi, over_wsgi])
def test_a_member_that_is_not_ready_says_why(over: Any) -> None:
    with over(Lost()) as http:
        answer = http.get("/readyz")
        assert (answer.status_code, answer.json()["reason"]) == (503, "too few owners")
        assert http.get("/metrics").status_code == 503
        assert http.get("/livez").status_code == 200


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_a_visitor_gets_only_the_verdicts_by_default(kv: dynamokv.Node, kind: str) -> None:
    """Anybody could read the members' addresses, and the names of buckets and fields."""

    def visitor(store: Any) -> Any:
        if kind == "asgi":
            return Requests(asgi.Monitor(store))
        transport = httpx2.WSGITransport(app=wsgi.Monitor(store))
        return httpx2.Client(transport=transport, base_url="http://ring")

    with visitor(kv) as http:
        assert http.get("/livez").json() == {"live": True}
        assert http.get("/readyz").json() == {"ready": True, "reason": ""}
        for path in ("/", "/metrics", "/status.json", "/indexes.json"):
            answer = http.get(path)
            assert (answer.status_code, "details=True" in answer.text) == (404, True)
    with visitor(Lost()) as http:
        answer = http.get("/readyz")
        assert (answer.status_code, answer.json()) == (503, {"ready": False, "reason": ""})


@pytest.mark.slow
def test_a_probe_judges_by_the_level_that_it_names() -> None:
    """A lone host answered 503, although its buckets at ``ANY`` took writes."""
    with Ring(4, partitions=8) as ring:
        client = ring.client([ring[0]])
        ring.partition([ring[0], client])
        ring.advance(15)
        for store in (ring[0], client):
            status = SimpleNamespace(status=store.status().copy)
            by_wsgi = httpx2.WSGITransport(app=wsgi.Monitor(store, consistency="any", details=True))
            for default, code in (
                (over_wsgi(store), 503),
                (over_asgi(status), 503),
                (httpx2.Client(transport=by_wsgi, base_url="http://ring"), 200),
                (Requests(asgi.Monitor(status, consistency="ANY", details=True)), 200),
            ):
                with default as http:
                    assert http.get("/readyz").status_code == code
                    assert http.get("/readyz?consistency=ANY").status_code == 200
                    assert http.get("/readyz?consistency=SLOPPY_QUORUM").status_code == 503
                    wrong = http.get("/readyz?consistency=some")
                    assert (wrong.status_code, "'some'" in wrong.text) == (400, True)
    with pytest.raises(dynamokv.UsageError, match="'some'"):
        wsgi.Monitor(None, consistency="some")


def test_a_member_that_is_ready_but_not_healthy_gives_no_reason() -> None:
    """The answer said ``ready: true``, and why the host is not ready."""
    with Ring(3) as ring, over_wsgi(ring[0]) as http:
        ring.crash("n2")
        ring.crash("n3")
        ring.advance(3)
        assert "too few owners" in ring[0].status()["not_ready_because"]
        assert http.get("/readyz").json() == {"ready": True, "reason": ""}


@pytest.mark.slow
def test_the_reason_refers_to_the_level_of_the_caller() -> None:
    """It was that of the member: missing at a higher level, and untrue at a lower one."""
    with Ring(3) as ring:
        one, every = (ring.client(ring.nodes[:1], consistency=it) for it in ("one", "all"))
        ring.crash("n3")
        ring.advance(12)
        with over_wsgi(every) as http:
            answer = http.get("/readyz")
        assert answer.status_code == 503
        assert "consistency" in answer.json()["reason"]
        ring.crash("n2")
        ring.advance(12)
        assert (one.status()["healthy"], one.status()["not_ready_because"]) == (True, "")


def test_what_prometheus_reads(kv: dynamokv.Node) -> None:
    with over_wsgi(kv) as http:
        text = http.get("/metrics").text
    families = {one.name: one for one in text_string_to_metric_families(text)}
    assert families.keys() >= ESSENTIAL
    assert all(one.documentation for one in families.values())
    assert families["dynamokv_ready"].samples[0].value == 1
    assert {sample.labels["state"] for sample in families["dynamokv_members"].samples} == {
        "up", "slow", "down",
    }  # fmt: skip
    assert families["dynamokv_requests"].type == "counter"
    registry = CollectorRegistry()
    registry.register(Collector(kv))
    assert b"dynamokv_events_total" in generate_latest(registry)


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_scrape_says_not_ready_while_no_member_answers(fault) -> None:
    with Ring(1, partitions=4) as ring:
        collector = Collector(ring.client())
        getattr(ring, fault)(ring[0])
        samples = [sample for family in collector.collect() for sample in family.samples]
        assert [(it.name, it.value) for it in samples] == [("dynamokv_ready", 0)]


def test_prometheus_counts_the_holders_of_read_leases(kv: dynamokv.Node) -> None:
    status, metrics = kv.status(), kv.metrics()
    status["read_leases"] |= {"held_from": ["a", "b"], "granted_to": ["a"]}
    assert b"dynamokv_read_lease_holders 2.0" in exposition(status, metrics)[1]


def application(**settings: Any) -> FastAPI:
    app = FastAPI(lifespan=asgi.lifespan(**settings))
    app.mount("/ring", asgi.Monitor(details=True))

    @app.get("/hits")
    async def hits(request: Request) -> int:
        count: int = await request.app.state.kv.atomic("hits").incr("all")
        return count

    return app


def test_an_application_is_a_member_as_long_as_it_runs() -> None:
    with Requests(application(durability="os")) as http:
        assert [http.get("/hits").json() for _ in range(2)] == [1, 2]
        assert http.get("/ring/readyz").json()["ready"]
        assert "dynamokv_ready 1.0" in http.get("/ring/metrics").text


def test_its_tests_bring_their_own_store() -> None:
    class Counted:
        def atomic(self, name: str) -> Counted:
            return self

        async def incr(self, key: str) -> int:
            return 7

    with asgi.using(Counted()), Requests(application()) as http:
        assert http.get("/hits").json() == 7


def test_the_pytest_plug_in_has_a_store_for_them(
    dynamokv_node: SimulatedNode, kv: dynamokv.Node
) -> None:
    app = application()
    with asgi.using(dynamokv_node), Requests(app) as http:
        assert http.get("/hits").json() == 1
        assert http.get("/ring/readyz").json()["ready"]
    assert dynamokv_node.atomic("hits").get("all") == 1
    assert not hasattr(app.state, "kv")
    with pytest.raises(dynamokv.UsageError, match="dynamokv_node"), asgi.using(kv):
        raise AssertionError


def test_figures_of_a_shared_member_are_new(tmp_path: Path) -> None:
    shared = {"shared": True, "data_dir": tmp_path}
    with dynamokv.join(**shared) as other, Requests(application(**shared)) as http:
        for total in (5, 10):
            for _ in range(5):
                other.put("k", 1)
            assert http.get("/ring/status.json").json()["metrics"]["requests"] == total


def in_browser(store: Any) -> str:
    """The page's elements after a few refreshes."""
    with make_server("127.0.0.1", 0, wsgi.Monitor(store, details=True)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        command = [CHROMIUM, "--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]
        shown = subprocess.run(
            [*map(str, command), "--virtual-time-budget=5000", url],
            capture_output=True,
            text=True,
            timeout=50,
            check=True,
        ).stdout
        server.shutdown()
    shown = shown.partition("<script")[0]
    assert not any(word in shown for word in ("NaN", "undefined", "No answer"))
    return shown


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_a_browser_shows_the_ring_and_no_markup_of_others(kv: dynamokv.Node) -> None:
    shown = in_browser(kv)
    assert "Well: 1 of 1 members are up." in shown
    assert kv.address in shown
    assert "&lt;b&gt;rack&lt;/b&gt; &amp; more" in shown
    assert "<polyline" in shown
    titles = ("Members", "Hints", "Repair", "Siblings", "Disks", "Requests")
    places = [shown.index(f"<h2>{title}<") for title in titles]
    assert places == sorted(places)
    assert 'hidden=""><h2>Read leases<' in shown
    assert 'hidden=""><h2>Stored indexes<' in shown
    assert 'hidden=""><h2>Calls of this process<' in shown
    # Another test may have used this member as a cache.
    is_cache = any(map(kv.metrics().get, ("cache_hits", "cache_misses")))
    assert ('hidden=""><h2>Cache<' in shown) != is_cache
    assert "down" not in shown.partition("<main")[2]


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_a_browser_shows_one_arc_for_each_member_and_the_features_in_use() -> None:
    """An arc for each partition gave stripes, which looked like failures."""
    with Ring(3) as ring:
        ring.crash("n3")
        ring.advance(12)
        status, owners = ring[0].status(), ring[0].ring()
        metrics = RingMetrics().read(ring.client(ring.nodes[:1]), status)
    metrics["counters"] = {"evicted": 1, "local_reads": 1}
    assert len(metrics["members"]) == 2
    for figures in metrics["members"].values():
        figures["storage_used"] = 7 << 20
    shown = in_browser(SimpleNamespace(status=status.copy, metrics=metrics.copy, ring=owners.copy))
    assert (shown.count("<path"), shown.count('class="down"'), shown.count("7.0 MiB")) == (3, 1, 2)
    assert f"2 of 3 replicas up: {status['partitions']}" in shown
    assert all(it in shown for it in ("evicted a second", "local memory", "lacks read leases"))


def chart(shown: str, name: str) -> tuple[list[str], set[float]]:
    """A chart's latest value and axis labels, and the heights of its line in percent."""
    markup = shown.partition(f">{name}</span>")[2].partition("</div></div></div>")[0]
    depths = re.findall(r"\d,([\d.]+)", markup)
    return re.findall(r">([^<]+)<", markup), {100 - float(depth) for depth in depths}


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_charts_have_axes_and_say_whose_p99_they_show(kv: dynamokv.Node) -> None:
    """A worker's page showed its own p99 and its member's under the same name, without a scale."""
    metrics = kv.metrics() | {
        "member_read_latency_p99": 0.003,
        "read_latency_p99": 0.09,
        "member_write_latency_p99": 0.02,
        "write_latency_p99": 0.02,  # the worker has not written yet
        "cache_hits": 1,
        "storage_used_fraction": 0.25,
    }
    shown = in_browser(SimpleNamespace(status=kv.status, metrics=metrics.copy, ring=kv.ring))
    for name, labels, heights in (
        ("read p99, highest in the table of members", ["3.00 ms", "4.00 ms", "2.00 ms"], {75}),
        ("write p99, highest in the table of members", ["20 ms", "20 ms", "10 ms"], {100}),
        ("read p99, as this process waits", ["90 ms", "100 ms", "50 ms"], {90}),
        ("write p99, as this process waits", ["\N{EN DASH}", "1.00 ms", "0.50 ms"], set()),
        ("requests a second", ["0", "2", "1"], {0}),
        ("space used", ["25 %", "100 %", "50 %"], {25}),
    ):
        assert chart(shown, name) == ([*labels, "0", "1 min ago", "now"], heights), name


def test_the_page_without_its_slash_finds_its_data(kv: dynamokv.Node) -> None:
    """There, the page asked for ``/status.json``, and showed "No answer" for ever."""
    [page] = wsgi.Monitor(kv, details=True)(
        {"SCRIPT_NAME": '/a/r"<ing', "PATH_INFO": ""}, lambda *_: None
    )
    assert b'fetch("./r%22%3Cing/status.json"' in page


def test_metrics_name_the_extra_that_they_lack(
    kv: dynamokv.Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    monkeypatch.delitem(sys.modules, "dynamokv.contrib.prometheus")
    monkeypatch.delattr(dynamokv.contrib, "prometheus")
    with over_wsgi(kv) as http:
        answer = http.get("/metrics")
    assert answer.status_code == 501
    assert "dynamokv[metrics]" in answer.text


def test_latencies_include_atomic_calls() -> None:
    with dynamokv.join(durability="os") as node:
        node.atomic("a").get("n")
        assert node.metrics()["read_latency_p99"] > node.metrics()["write_latency_p99"] == 0
        node.atomic("a").incr("n")
        assert node.metrics()["write_latency_p99"] > 0
        assert node.metrics()["requests"] >= 2


def sample(text: str, name: str) -> float:
    families = text_string_to_metric_families(text)
    return next(one.value for family in families for one in family.samples if one.name == name)


@pytest.mark.slow
def test_a_client_reports_the_whole_ring_and_its_counters_never_fall(tmp_path: Path) -> None:
    def member(name: str, *seeds: str) -> dynamokv.Node:
        return dynamokv.join(seeds=seeds, data_dir=tmp_path / name, durability="os", partitions=16)

    with (
        member("a") as a,
        member("b", a.address) as b,
        member("c", a.address),
        dynamokv.connect([a.address]) as client,
        over_wsgi(client) as one,
        over_asgi(client) as other,
    ):
        registry = CollectorRegistry()
        registry.register(Collector(client))

        def scraped(name: str) -> list[float]:
            texts = one.get("/metrics").text, other.get("/metrics").text
            return [sample(text, name) for text in (*texts, generate_latest(registry).decode())]

        for number in range(20):
            b.put(f"key {number}", number)
        until(lambda: min(scraped("dynamokv_requests_total")) >= 20, "all have counted")
        before = scraped("dynamokv_requests_total")
        assert scraped("dynamokv_requests_total") == before
        until(lambda: scraped("dynamokv_degraded") == [0, 0, 0], "all are up")
        address = b.address
        b.close()
        until(lambda: scraped("dynamokv_degraded") == [1, 1, 1], "all see it down")
        assert scraped("dynamokv_requests_total") == before
        assert f"{address} is " in until(lambda: a.status()["degraded_because"], "it is missed")
        assert a.status()["degraded"]
        with member("b", a.address):
            until(lambda: scraped("dynamokv_degraded") == [0, 0, 0], "it is back")
            assert scraped("dynamokv_requests_total") == before


@pytest.mark.slow
def test_a_worker_is_judged_by_its_own_level_or_by_that_of_the_probe(tmp_path: Path) -> None:
    """An asyncio worker was judged by the level of the process that ran the member."""
    settings: dict[str, Any] = {"shared": True, "data_dir": tmp_path, "partitions": 4}
    app = FastAPI(lifespan=asgi.lifespan(startup_wait=None, consistency="TWO", **settings))
    app.mount("/ring", asgi.Monitor(details=True))
    with dynamokv.join(**settings) as member, over_wsgi(member) as first, Requests(app) as second:
        assert first.get("/readyz").status_code == 200
        assert first.get("/readyz?consistency=TWO").status_code == 503
        assert second.get("/ring/readyz").status_code == 503
        assert second.get("/ring/readyz?consistency=ANY").status_code == 200


def store_index(kv: dynamokv.Node, bucket: str | bytes, index: dynamokv.Index[Any]) -> None:
    """Leave an index as building, as a creator does that dies at once."""
    ring = Internals(kv)
    ring.run(
        bucket_catalog.change(Internals(kv.atomic(bucket)).scope, lambda it: it.with_index(index))
    )


@pytest.fixture(scope="module")
def indexed() -> Iterator[dynamokv.Node]:
    with dynamokv.join(durability="os", partitions=8) as node:
        pairs = node.atomic("pairs")
        node.transact(lambda tx: tx[pairs].batch_put({"a": 1, "b": 2}))
        store_index(node, "<i>", dynamokv.Index("<b>", each="<u>", sort_by=["x", "y"], unique=True))
        store_index(node, "", dynamokv.Index("size", len))
        store_index(node, b"\xff", dynamokv.Index("city", field="address.city"))
        yield node


@pytest.mark.slow
def test_every_kind_of_store_serves_the_stored_indexes(indexed: dynamokv.Node) -> None:
    with over_wsgi(indexed) as http:
        found = http.get("/indexes.json").json()
    assert [(it["name"], it["field"], it["state"]) for it in found] == [
        ("city", "address.city", "building"),
        ("size", None, "building"),
        ("<b>", None, "building"),
    ]
    for store in (indexed, indexed.asyncio):
        with Requests(asgi.Monitor(store, details=True)) as http:
            assert http.get("/indexes.json").json() == found


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_a_browser_shows_indexes_as_text_and_counts_commits(indexed: dynamokv.Node) -> None:
    shown = html.unescape(in_browser(indexed).replace("<td>", "|").replace("</td>", ""))
    assert '|<i>|<b>|each of <u>; sorted by x, y; unique<td class="wait">building' in shown
    assert "|(none)|size|a function<" in shown
    assert "</i>" not in shown
    for title, curve in (("Stored indexes", "definition"), ("Transactions", "conflicts a second")):
        assert f'"wide"><h2>{title}<' in shown
        assert curve in shown
