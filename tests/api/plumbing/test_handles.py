"""Handles that are copied, or sent to another process: refused, with what to do instead."""

from __future__ import annotations

import asyncio
import copy
import multiprocessing
import pickle
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import pytest

import dynamokv
from dynamokv.errors import UsageError
from dynamokv.testing import Ring
from tests.support import needs

WAYS: dict[str, Callable[[object], object]] = {
    "pickle": pickle.dumps,
    "copy": copy.copy,
    "deepcopy": copy.deepcopy,
}


def refused(way: str, handle: object) -> None:
    with pytest.raises(UsageError, match=f"a {type(handle).__name__} cannot be copied") as raised:
        WAYS[way](handle)
    assert "dynamokv.connect" in str(raised.value)


@pytest.mark.parametrize("way", WAYS)
def test_a_handle_cannot_be_copied(way: str, node: dynamokv.Node, client: dynamokv.Client) -> None:
    for handle in (node, client, node.bucket("b"), client.bucket("b")):
        refused(way, handle)
    for lazy in (dynamokv.AsyncNode(), dynamokv.DistributedKVStore([node.address])):
        refused(way, lazy)
        refused(way, lazy.bucket("b"))


@pytest.mark.parametrize("way", WAYS)
def test_an_open_asyncio_handle_cannot_be_copied(way: str) -> None:
    async def main() -> None:
        async with dynamokv.AsyncNode() as node:
            refused(way, node)

    asyncio.run(main())


@pytest.mark.parametrize("way", WAYS)
def test_a_simulated_ring_cannot_be_copied(way: str) -> None:
    with Ring(1) as ring:
        for handle in (ring, ring[0], ring[0].asynchronous, ring.client()):
            refused(way, handle)


def get(kv: dynamokv.Client) -> object:
    return kv.get("k")


@needs.semaphores
def test_a_pool_of_processes_hands_the_reason_back(client: dynamokv.Client) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for sent in (pool.submit(get, client), pool.submit(client.get, "k")):
            with pytest.raises(UsageError, match=r"dynamokv\.connect"):
                sent.result(30.0)


def sent(result: Any) -> Any:
    """As another process gets it."""
    return pickle.loads(pickle.dumps(result))  # noqa: S301


@pytest.mark.parametrize("copied", [sent, copy.copy, copy.deepcopy])
def test_results_can_be_copied(copied: Callable[[Any], Any], node: dynamokv.Node, key: str) -> None:
    node._scope.catalogs[b"remembered"] = lambda: "cannot be pickled"
    receipt, entry, batch = (
        node.put(key, [1]),
        node.read(key),
        node.batch_get([key, ""], partial=True),
    )
    assert copied(receipt) == receipt
    assert copied(entry).value == entry.value == [1]
    assert copied(batch) == batch == {key: [1]}
    assert copied(batch).errors.keys() == {""}
    assert copied(node.config) == node.config
    del node._scope.catalogs[b"remembered"]
