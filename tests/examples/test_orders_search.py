"""The search index of the order service equals its invoices, whatever happens to its follower."""

import asyncio
import subprocess
import sys
from contextlib import closing, contextmanager
from functools import partial

import pytest

import dynamokv
from dynamokv.testing import Ring
from examples.orders import search
from tests.documents import ROOT, clean_environment, run_python
from tests.support.small_rings import PARTITIONS

SCRIPT = ROOT / "examples/orders/search.py"
EVERYTHING = "open OR paid OR declined"


def invoice(customer, status):
    return {"order": {"customer": customer, "product": "tea"}, "status": status}


@pytest.fixture
def index(tmp_path):
    with closing(search.SearchIndex(str(tmp_path / "search.db"))) as index:
        yield index


@pytest.fixture
def invoices():
    with Ring(1) as ring:
        yield ring[0].atomic("invoices")


def drain(invoices, index):
    """Apply the changes that wait, and return them."""
    changes = []
    with invoices.changes(search.FEED, feed_id=index.feed_id) as follower:
        while batch := follower.get(timeout=0):
            index.apply(batch)
            changes += batch
    return changes


def test_changes_that_come_again_undo_neither_a_payment_nor_a_delete(invoices, index):
    search.start_afresh(invoices, index)
    invoices["1"], invoices["2"] = invoice("ada", "open"), invoice("bob", "open")
    first = drain(invoices, index)
    assert [it[0] for it in index.find("tea AND open")] == ["1", "2"]
    invoices["1"] = invoice("ada", "paid")
    del invoices["2"]
    drain(invoices, index)
    index.apply(first)
    assert index.find(EVERYTHING) == [("1", "ada", "tea", "paid")]


def test_a_new_start_forgets_an_invoice_that_was_deleted_in_a_gap(invoices, index):
    invoices["1"], invoices["2"] = invoice("ada", "paid"), invoice("bob", "open")
    search.start_afresh(invoices, index)
    assert len(drain(invoices, index)) == 2
    invoices.drop_feed(search.FEED)
    del invoices["2"]
    search.start_afresh(invoices, index)
    drain(invoices, index)
    assert index.find(EVERYTHING) == [("1", "ada", "tea", "paid")]


@contextmanager
def following(seeds, folder):
    """The follower as a process, which is killed at the end."""
    command = [sys.executable, SCRIPT, "follow", f"dynamokv://{','.join(seeds)}"]
    with subprocess.Popen(command, cwd=folder, env=clean_environment()) as process:
        try:
            yield
            assert process.poll() is None
        finally:
            process.kill()


@pytest.mark.timeout(180)
@pytest.mark.program
@pytest.mark.asyncio
async def test_the_index_outlasts_a_killed_follower_and_member(index, tmp_path, monkeypatch):
    pytest.importorskip("fastapi")
    httpx2 = pytest.importorskip("httpx2")
    from examples.helpers.balancer import serving_app
    from examples.orders import demo

    async def indexed():
        return index.find(EVERYTHING)

    async def has_all_as_paid():
        orders = customers.orders
        await demo.expect(
            indexed, sorted((it.sort_key, it.customer, it.product, "paid") for it in orders)
        )

    async def has_backlog(bucket):
        return (await bucket.feeds())[0].changes >= len(demo.CUSTOMERS)

    monkeypatch.setenv("DYNAMOKV_PARTITIONS", str(PARTITIONS))
    limits = httpx2.Limits(max_keepalive_connections=0)
    async with (
        demo.Network() as network,
        httpx2.AsyncClient(timeout=30, limits=limits) as http,
        serving_app(demo.Provider()) as url,
    ):
        monkeypatch.setenv("PAYMENTS_URL", url)
        instances = demo.Instances(SCRIPT.parent, str(tmp_path), network)
        customers = demo.Customers(http)
        try:
            pages = await instances.add(3)
            await asyncio.gather(*map(customers.check, pages))
            await instances.settle()
            await customers.shop(pages)
            async with dynamokv.DistributedKVStore(nodes=instances.seeds) as kv:
                bucket = demo.invoices(kv)
                with following(instances.seeds, tmp_path):
                    await has_all_as_paid()
                    feed_id = index.feed_id
                    # With the file locked, the follower dies with a batch that it has not stored.
                    index.db.execute("BEGIN IMMEDIATE")
                    await customers.shop(pages)
                    await demo.expect(partial(has_backlog, bucket), True)
                index.db.rollback()

                with following(instances.seeds, tmp_path):
                    instances.kill(pages[0])
                    await customers.shop(pages[1:])
                    await has_all_as_paid()
                    assert index.feed_id == feed_id, "a rebuilt index would hide lost changes"

                    instances.start(pages[0])
                    await customers.check(pages[0])
                    await bucket.drop_feed(search.FEED)
                    await bucket.delete(customers.orders.pop().sort_key)
                    await has_all_as_paid()
                    assert index.feed_id != feed_id
        finally:
            await asyncio.gather(*map(instances.stop, list(instances.running)))

    order = customers.orders[0]
    found = run_python(str(SCRIPT), "find", f'"{order.customer}" {order.product}', cwd=tmp_path)
    assert f"{order.sort_key}\t{order.customer}\t{order.product}\tpaid\n" in found.stdout
    refused = run_python(str(SCRIPT), "find", order.customer, cwd=tmp_path)
    assert (refused.returncode, "in quotes" in refused.stderr) == (2, True)
