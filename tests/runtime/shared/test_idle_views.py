"""What a process shows of its ring follows the ring, also while nobody makes a call."""

import asyncio

import pytest

import dynamokv
from dynamokv.runtime.shared import host
from tests.support.handles import runtime_of
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def settings(tmp_path):
    return {"data_dir": tmp_path, "durability": "os", "partitions": 8}


def newcomer(seed):
    return dynamokv.join("127.0.0.1:0", seeds=[seed], partitions=8)


def test_the_ring_of_an_idle_worker_follows_every_change(settings):
    """It kept the owners of its last call."""
    with dynamokv.join("127.0.0.1:0", shared=True, **settings) as kv, newcomer(kv.address):
        until(lambda: len(kv.ring()["owned"]) == 2, "it shows the second member")
        with newcomer(kv.address), newcomer(kv.address) as last:
            until(lambda: last.node_id in kv.ring()["owned"], "it shows the fourth")


def test_the_ring_of_a_worker_is_not_behind_its_status(settings, monkeypatch):
    monkeypatch.setattr(host, "POLL_SECONDS", 3600)
    with dynamokv.join("127.0.0.1:0", shared=True, **settings) as kv, newcomer(kv.address):
        assert kv.status()["epoch"] <= kv.ring()["epoch"]


def test_the_ring_of_an_idle_client_is_current(settings):
    """The page of the command ``http`` never drew a new member."""
    with (
        dynamokv.join("127.0.0.1:0", **settings) as kv,
        dynamokv.connect([kv.address]) as client,
        newcomer(kv.address),
    ):
        until(lambda: client.ring() == kv.ring(), "it shows the second member")


@pytest.mark.asyncio
async def test_asyncio_handles_follow_too(settings, monkeypatch):
    """The first ``status()`` after an idle hour was an hour old."""
    monkeypatch.setattr("dynamokv.runtime.shared.worker.REPORT_SECONDS", 0.05)
    async with (
        dynamokv.AsyncNode("127.0.0.1:0", shared=True, **settings) as kv,
        dynamokv.AsyncClient([kv.address]) as client,
        dynamokv.AsyncNode("127.0.0.1:0", seeds=[kv.address], partitions=8),
    ):
        worker = runtime_of(kv)
        await asyncio.to_thread(
            until, lambda: len(worker.document["status"]["members"]) == 2, "it asks by itself"
        )
        assert len(kv.status()["members"]) == 2
        assert kv.ring()["epoch"] <= (await client.ring())["epoch"]
