"""A member, a client of it, and keys that no other test uses."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from zlib import crc32

import pytest

import dynamokv
from dynamokv.api.blocking import BlockingStore
from tests.support.ports import free_addresses


@pytest.fixture(scope="module")
def node() -> Iterator[dynamokv.Node]:
    """A ring of one, in memory."""
    with dynamokv.join(durability="os") as kv:
        yield kv


@pytest.fixture(scope="module")
def client(node: dynamokv.Node) -> Iterator[dynamokv.Client]:
    """A client of that ring."""
    with dynamokv.connect([node.address]) as kv:
        yield kv


@pytest.fixture(params=["node", "client"])
def kv(request: pytest.FixtureRequest) -> BlockingStore:
    """A member, or a client: the same methods."""
    found: BlockingStore = request.getfixturevalue(request.param)
    return found


@pytest.fixture
def key(request: pytest.FixtureRequest) -> str:
    """A key that no other test uses. It has the same owners in any order of the tests."""
    return f"key-{crc32(request.node.nodeid.encode()):08x}"


@pytest.fixture(scope="module")
def ring() -> Iterator[list[dynamokv.Node]]:
    """Three members in this process, in memory."""
    seeds = free_addresses(3)

    def join(address: str) -> dynamokv.Node:
        return dynamokv.join(address, seeds=seeds, durability="os")

    with ThreadPoolExecutor(3) as pool:
        nodes = list(pool.map(join, seeds))
    yield nodes
    for member in nodes:
        member.close()


@pytest.fixture
def never_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """Members do not take a machine that stalls under concurrent calls for their own overload."""
    monkeypatch.setattr("dynamokv.limits.QUEUE_INTERVAL_SECONDS", 60.0)


def siblings(kv: BlockingStore, key: str, *values: object) -> None:
    """Write values that do not know of each other; the last is the newest."""
    context = kv.read(key).context
    for value in values:
        kv.put(key, value, context=context)
