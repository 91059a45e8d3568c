"""The backlogs of feeds in the metrics and on the live page."""

import pytest
from prometheus_client import CollectorRegistry, generate_latest

import dynamokv
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.cli.status import WholeRing
from dynamokv.contrib import asgi, feed_backlogs
from dynamokv.contrib.feed_backlogs import READING_SECONDS, FeedBacklogs
from dynamokv.contrib.prometheus import Collector
from dynamokv.testing import Ring
from tests import waiting
from tests.contrib.test_web import CHROMIUM, Requests, in_browser, over_wsgi

pytestmark = pytest.mark.slow

LABELS = '{bucket="orders",feed="<b>"}'


def fill(kv):
    kv.atomic("orders").create_feed("<b>", max_backlog=2**16)
    kv.atomic("orders").put("a", "x" * 20_000)


def once_measured(scrape):
    return waiting.until(lambda: "dynamokv_feed_" in (text := scrape()) and text, "a reading")


@pytest.fixture(scope="module")
def kv():
    with dynamokv.join(partitions=4, durability="os") as kv:
        fill(kv)
        yield kv


def test_every_kind_of_monitor_exports_the_backlogs(kv):
    with dynamokv.connect([kv.address]) as client:
        monitors = [over_wsgi(it) for it in (kv, client, WholeRing(client, client, []))]
        monitors += [Requests(asgi.Monitor(it, details=True)) for it in (kv, kv.asyncio)]
        texts = []
        for monitor in monitors:
            with monitor as http:
                texts.append(once_measured(lambda http=http: http.get("/metrics").text))
    registry = CollectorRegistry()
    registry.register(Collector(kv))
    for text in (*texts, once_measured(lambda: generate_latest(registry).decode())):
        for name, value in (("backlog_changes", 1), ("behind", 1), ("lost", 0)):
            assert f"dynamokv_feed_{name}{LABELS} {value}.0" in text


def test_a_scrape_never_waits_and_keeps_the_last_reading_in_an_outage():
    with Ring(3) as ring:
        fill(ring[1])
        ring.advance(2)
        backlogs, status = FeedBacklogs(), ring[0].status()
        assert backlogs.figures(ring[0], status) == {}
        ring.advance(1)
        [feed] = backlogs.figures(ring[0], status)["feeds"]
        assert (feed["changes"], feed["age"] >= 2) == (1, True)
        ring.partition([0])
        for _ in range(3):
            ring.advance(READING_SECONDS)
            before = ring.seconds
            figures = backlogs.figures(ring[0], status)
            assert (figures["feeds"], ring.seconds) == ([feed], before)
        assert figures["feeds_measured_ago"] > 3 * READING_SECONDS
        ring.heal()
        ring[1].atomic("orders").drop_feed("<b>")
        for _ in range(3):
            ring.advance(READING_SECONDS)
            figures = backlogs.figures(ring[0], status)
        assert figures == {}


def test_a_scrape_sends_nothing_until_the_ring_has_a_feed(monkeypatch):
    def scrape():
        ring.advance(READING_SECONDS)
        return backlogs.figures(client, client.status())

    def counted(self, call):
        readings.append(call)
        start(self, call)

    backlogs, readings, start = FeedBacklogs(), [], Internals.start_in_background
    monkeypatch.setattr(Internals, "start_in_background", counted)
    with Ring(1) as ring, ring.client() as client:
        assert (scrape(), scrape(), readings) == ({}, {}, [])
        ring[0].atomic("orders").create_index(dynamokv.Index("city", field="city"))
        assert (scrape(), scrape(), scrape(), len(readings)) == ({}, {}, {}, 1)
        ring[0].atomic("orders").create_feed("search")
        scrape()
        assert [it["name"] for it in scrape()["feeds"]] == ["search"]


def test_a_worker_and_a_client_learn_of_a_feed_that_another_has_created(tmp_path, monkeypatch):
    monkeypatch.setattr(feed_backlogs, "READING_SECONDS", 1)
    settings = {"shared": True, "data_dir": tmp_path, "partitions": 4, "durability": "os"}
    with (
        dynamokv.join(**settings) as host,
        dynamokv.join(**settings | {"shared": "attach"}) as worker,
        dynamokv.connect([host.address]) as client,
    ):
        fill(host)
        for store in (worker, client):
            with over_wsgi(store) as http:
                assert LABELS in once_measured(lambda http=http: http.get("/metrics").text)


@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_a_browser_shows_a_feed_that_is_behind(kv):
    store = WholeRing(kv, kv, [])
    with over_wsgi(store) as http:
        once_measured(lambda: http.get("/metrics").text)
    shown = in_browser(store)
    assert '"wide"><h2>Change feeds<' in shown
    assert '<td>orders</td><td>&lt;b&gt;</td><td class="wait">behind</td><td>1</td>' in shown
