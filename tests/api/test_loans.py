"""Real clients borrow the keys that they read often, and still see each finished write."""

import asyncio
import subprocess
import sys

import pytest

import dynamokv
from dynamokv.protocol.extensions.leases.borrower import borrower
from dynamokv.protocol.extensions.leases.lender import lender, loans
from dynamokv.runtime.shared.settings import described, differences
from tests.api.test_secrets import secret_file
from tests.documents import ROOT
from tests.support.handles import runtime_of
from tests.support.small_rings import small_environment
from tests.waiting import SECONDS, until

READS = 20
LOOPBACK = "127.0.0.1:0"


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(borrower, "AGE_SECONDS_MIN", 0)
    monkeypatch.setattr(loans, "PAUSE_SECONDS", 0.1)


def reads_of(client):
    return client.status()["local_reads"]


def read(client, bucket, value):
    """Read a key again and again. Returns how often that was local."""
    before = reads_of(client)["hits"]
    assert [bucket.get("key") for _ in range(READS)] == [value] * READS
    return reads_of(client)["hits"] - before


def borrow(client, bucket, value):
    until(lambda: read(client, bucket, value) == READS, "all reads are local")


def is_refused(client, reason):
    return not read(client, client, None) and reason in reads_of(client)["why_not"]


@pytest.mark.slow
def test_a_client_key_may_borrow_and_close_returns_the_loan(tmp_path, monkeypatch):
    monkeypatch.setattr(lender, "GAP_LEASES", 1000)  # so that it is not just forgotten
    files = {it: secret_file(tmp_path / it, dynamokv.new_secret()) for it in ("member", "client")}
    keys = tmp_path / "authorized_keys"
    keys.write_text("".join(f"{it} {dynamokv.public_key(file)}\n" for it, file in files.items()))
    member, client = ({"secret_file": file, "authorized_keys": keys} for file in files.values())
    with dynamokv.join(LOOPBACK, engine="memory", **member) as node:
        with dynamokv.connect([node.address], **client) as kv:
            for reader, writer in ((kv, node), (kv.atomic("a"), node.atomic("a"))):
                borrow(kv, reader, None)
                writer.put("key", 1)
                borrow(kv, reader, 1)
        until(lambda: not runtime_of(node).state.leases.loans.running, "the loan is returned")
        assert node.metrics()["counters"]["refused_to_clients"] == 0


@pytest.mark.slow
def test_an_asyncio_client_borrows_and_sees_its_own_writes():
    async def main(address):
        async with dynamokv.DistributedKVStore([address]) as kv, asyncio.timeout(SECONDS):
            while not (await kv.status())["local_reads"]["hits"]:
                assert [await kv.get("key") for _ in range(READS)] == [None] * READS
            await kv.put("key", 1)
            assert await kv.get("key") == 1

    with dynamokv.join(LOOPBACK) as node:
        asyncio.run(main(node.address))


@pytest.mark.slow
def test_a_new_rate_limit_ends_a_loan():
    with dynamokv.join(LOOPBACK) as node, dynamokv.connect([node.address]) as kv:
        borrow(kv, kv, None)
        node.limit_rate("1000000/s", each_client=True)
        until(lambda: is_refused(kv, "rate limit"), "the member counts each read")


@pytest.mark.slow
def test_either_side_can_turn_loans_off():
    with (
        dynamokv.join(LOOPBACK, read_loans=False) as node,
        dynamokv.connect([node.address]) as willing,
        dynamokv.from_url(f"dynamokv://{node.address}?read_loans=false") as unwilling,
    ):
        until(lambda: is_refused(willing, f"{node.address} has read_loans=False"), "it refuses")
        assert is_refused(unwilling, "this client has read_loans=False")


def test_read_loans_is_a_setting_like_any_other(tmp_path, monkeypatch):
    def found(**given):
        client = dynamokv.DistributedKVStore(["127.0.0.1:1"], **given)
        return {client.config.read_loans, dynamokv.AsyncNode(LOOPBACK, **given).config.read_loans}

    file = tmp_path / "ring.toml"
    file.write_text("read_loans = false")
    assert found() == {True}
    assert found(config=file) == found(read_loans=False) == {False}
    monkeypatch.setenv("DYNAMOKV_READ_LOANS", "false")
    assert found() == {False}
    [text] = differences(dynamokv.NodeConfig(read_loans=False), described(dynamokv.NodeConfig()))
    assert "read_loans" in text


FORK = """
import os, sys
import dynamokv

with dynamokv.from_url(sys.argv[1]) as kv:
    while not kv.status()["local_reads"]["hits"]:
        assert not any(kv.get("key") for _ in range(20))
    if (child := os.fork()) == 0:
        kv.put("key", 1)
        os._exit(kv.get("key") != 1 or kv.status()["local_reads"]["hits"] > 0)
    assert os.waitpid(child, 0)[1] == 0
    assert kv.get("key") == 1
"""


@pytest.mark.slow
def test_a_forked_child_does_not_read_what_its_parent_has_borrowed():
    with dynamokv.join(LOOPBACK) as node:
        command = [sys.executable, "-c", FORK, f"dynamokv://{node.address}"]
        subprocess.run(command, cwd=ROOT, env=small_environment(), check=True, timeout=2 * SECONDS)
