"""Names that a user would guess, and the ``repr`` of all that a user holds."""

from __future__ import annotations

import asyncio
import pkgutil
import threading
from typing import Any

import pytest

import dynamokv
from dynamokv.api import client as clients
from dynamokv.api.for_adapters.host import member_of_host
from dynamokv.config import url
from dynamokv.testing import Ring

NOBODY = "127.0.0.1:1"
"""Only for handles that never connect."""


def test_both_names_are_one_class() -> None:
    assert dynamokv.DistributedKVStore is dynamokv.AsyncClient
    assert dynamokv.Store is dynamokv.BlockingStore


@pytest.mark.slow
@pytest.mark.parametrize(
    "path",
    [
        "django:DynamoKVCache",
        "channels:DynamoKVChannelLayer",
        "socketio:DynamoKVManager",
        "socketio:AsyncDynamoKVManager",
    ],
)
def test_all_adapters_have_a_name_with_dynamokv(path: str) -> None:
    path = f"dynamokv.contrib.{path}"
    assert pkgutil.resolve_name(path) is pkgutil.resolve_name(path.replace("DynamoKV", "Dynamo"))


@pytest.mark.parametrize("name", ["connect_timeout", "timeout"])
def test_both_names_limit_the_wait_to_connect(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def open_client(config: object, seconds: float, hooks: object) -> None:
        raise dynamokv.JoinTimeout(f"waited {seconds}")

    monkeypatch.setattr(clients, "open_client", open_client)
    given: Any = {name: 7}
    for connect in (
        lambda: dynamokv.connect([NOBODY], **given),
        lambda: asyncio.run(dynamokv.AsyncClient([NOBODY], **given).start()),
        lambda: dynamokv.from_url(f"dynamokv://{NOBODY}?{name}=7").start(),
        lambda: dynamokv.from_url(f"dynamokv://{NOBODY}?connect_timeout=3", **given).start(),
    ):
        with pytest.raises(dynamokv.JoinTimeout, match=r"waited 7\.0"):
            connect()


def test_the_two_names_exclude_each_other() -> None:
    with pytest.raises(dynamokv.ConfigError, match="request_timeout"):
        dynamokv.AsyncClient([NOBODY], connect_timeout=1, timeout=10.0)
    with pytest.raises(dynamokv.ConfigError, match="request_timeout"):
        url.parse(f"dynamokv://{NOBODY}?connect_timeout=1&timeout=2")
    with pytest.raises(dynamokv.UsageError, match="connect_timeout"):
        dynamokv.AsyncClient([NOBODY], connect_timeout=0)


def test_connect_sends_a_url_to_from_url() -> None:
    text = f"dynamokv://{NOBODY}?secret=hunter2"
    for nodes in (text, [text]):
        with pytest.raises(dynamokv.ConfigError, match="from_url") as caught:
            dynamokv.connect(nodes)
        assert "hunter2" not in str(caught.value)


def test_the_asyncio_view_reports_on_the_ring(kv: Any) -> None:
    assert asyncio.run(kv.asyncio.status()).keys() == kv.status().keys()
    assert asyncio.run(kv.asyncio.metrics()).keys() == kv.metrics().keys()
    assert asyncio.run(kv.asyncio.ring()) == kv.ring()


def test_a_simulated_asyncio_view_reports_too() -> None:
    with Ring(3, seed=1) as ring:
        for kv in (ring[0], ring.client()):
            assert asyncio.run(kv.asyncio.status()).keys() == kv.status().keys()


def test_members_and_clients_show_their_ring_and_state(node: dynamokv.Node) -> None:
    assert repr(node) == f"<Node {node.address} of ring 'dynamokv', open>"
    assert repr(node.asyncio) == f"<AsyncHandleView of {node!r}>"
    with dynamokv.from_url(f"dynamokv://{node.address}") as kv:
        shown = f"<Client of ring 'dynamokv' at {node.address}, %s>"
        assert repr(kv) == shown % "new"
        assert repr(kv.start()) == shown % "open"
    assert repr(kv) == shown % "closed"


def test_repr_opens_nothing_and_shows_no_secret(tmp_path) -> None:
    secret, threads = dynamokv.new_secret(), set(threading.enumerate())
    lazy = dynamokv.from_url(f"dynamokv://{NOBODY}", secret=secret)
    client, member = (
        dynamokv.AsyncClient([NOBODY], secret=secret),
        dynamokv.AsyncNode(secret=secret),
    )
    shared: Any = dynamokv.from_url(f"dynamokv://{tmp_path}", secret=secret)
    handles = [lazy, lazy.asyncio, client, client.blocking, member, member.blocking, shared]
    handles += [member_of_host(shared.config, 1), lazy.watch("k"), client.subscribe("news")]
    for handle in handles:
        assert ", new>" in repr(handle)
        assert secret not in repr(handle)
    assert set(threading.enumerate()) <= threads


def test_the_other_objects_show_their_names(node: dynamokv.Node) -> None:
    bucket = node.bucket("b")
    for store in (node, node.asyncio):
        for made in (store.bucket, store.atomic, store.sets):
            assert repr(made("é")).endswith("Bucket 'é'>")
            assert "xff" in repr(made(b"\xff"))
        assert repr(store.elect("e")).endswith("Election 'e', not held>")
    with node.lock("L") as lock, bucket.watch("k") as watch, bucket.subscribe("c") as messages:
        assert repr(lock) == "<Lock 'L', held>"
        assert repr(watch) == "<Watch 'k' of <Bucket 'b'>>"
        assert repr(messages) == "<Subscription ['c'] of <Bucket 'b'>>"
    assert repr(watch) == "<Watch 'k' of <Bucket 'b'>, closed>"


@pytest.mark.parametrize("name", ["Node", "AsyncClient", "Bucket", "Lock", "Watch", "Subscription"])
def test_repr_works_in_a_constructor_that_fails(name: str) -> None:
    assert repr(object.__new__(getattr(dynamokv, name))) == f"<{name}>"
