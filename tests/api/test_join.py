"""``join``: the precedence of settings, what is refused, and what an unfinished join releases.

In a ring of two, one member is enough to copy from, because a write at QUORUM is on both. A copied
data directory has the original's node id, so its refusal must not be sent to the original.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import threading
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv.ports import StorageEngine
from tests.support.handles import runtime_of
from tests.waiting import threads_from_now, until, until_async


@pytest.mark.slow
def test_a_third_member_joins_while_one_of_two_is_down() -> None:
    with dynamokv.join("127.0.0.1:0") as a:
        b = dynamokv.join("127.0.0.1:0", seeds=[a.address])
        a.put("k", "v")
        b.close()
        with dynamokv.join("127.0.0.1:0", seeds=[a.address], timeout=3.0) as c:
            assert c.get("k") == "v"


def test_a_runtime_error_of_the_storage_engine_is_raised(tmp_path: Path) -> None:
    def engine(_: Path) -> StorageEngine:
        raise RuntimeError("no such library")

    with pytest.raises(RuntimeError, match="no such library"):
        dynamokv.join(data_dir=tmp_path, engine=engine)


MAIN = threading.main_thread()


def interrupt_when(opened: Path) -> None:
    until(opened.exists, "the store is open")
    os.kill(os.getpid(), signal.SIGINT)


def test_an_interrupted_join_can_be_repeated(tmp_path: Path) -> None:
    assert threading.current_thread() is MAIN
    started_since = threads_from_now()
    threading.Thread(target=interrupt_when, args=(tmp_path / "LOCK",)).start()
    with pytest.raises(KeyboardInterrupt):
        dynamokv.join(seeds=["127.0.0.1:1"], data_dir=tmp_path)
    until(lambda: not started_since(), "its threads are gone")
    with dynamokv.join(data_dir=tmp_path) as kv:
        assert kv.get("k") is None


@pytest.mark.asyncio
async def test_a_close_ends_the_join(tmp_path: Path) -> None:
    kv = dynamokv.AsyncNode(seeds=["127.0.0.1:1"], data_dir=tmp_path)
    starting = asyncio.create_task(kv.start())
    await until_async((tmp_path / "LOCK").exists, "its store is open")
    await kv.aclose()
    with pytest.raises(dynamokv.ClosedError):
        await starting
    async with dynamokv.AsyncNode(data_dir=tmp_path) as again:
        await again.put("k", 1)


@pytest.mark.slow
def test_the_copy_is_refused_and_not_the_original(tmp_path: Path) -> None:
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a") as first:
        seeds = [first.address]
        with dynamokv.join("127.0.0.1:0", seeds=seeds, data_dir=tmp_path / "b"):
            shutil.copytree(tmp_path / "b", tmp_path / "copy")
            with pytest.raises(dynamokv.JoinRefused, match="one identity cannot run twice"):
                dynamokv.join("127.0.0.1:0", seeds=seeds, data_dir=tmp_path / "copy", timeout=10)
            assert not runtime_of(first).state.peers.stopping, "it avoids the original"


def test_an_explicit_cluster_wins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_CLUSTER", "shop")
    assert dynamokv.AsyncNode("127.0.0.1:0", cluster="dynamokv").config.cluster == "dynamokv"


def test_explicitly_no_seeds_wins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_SEEDS", "127.0.0.1:7401")
    assert dynamokv.AsyncNode("127.0.0.1:0", seeds=()).config.seeds == ()


def test_an_explicit_weight_wins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_WEIGHT", "2")
    assert dynamokv.AsyncNode("127.0.0.1:0", weight=1).config.weight == 1


WRONG = [
    {"data_dir": "/tmp/never"},
    5,
    [],
    b"app.toml",
]


@pytest.mark.parametrize("config", [*WRONG, dynamokv.ClientConfig(nodes=("127.0.0.1:1",))])
def test_a_member_refuses_a_config_of_a_wrong_type(config: Any) -> None:
    with pytest.raises(dynamokv.ConfigError, match="config must be a NodeConfig"):
        dynamokv.join(config=config)


@pytest.mark.parametrize("config", [*WRONG, dynamokv.NodeConfig()])
def test_a_client_refuses_a_config_of_a_wrong_type(config: Any) -> None:
    with pytest.raises(dynamokv.ConfigError, match="config must be a ClientConfig"):
        dynamokv.connect(["127.0.0.1:1"], config=config)
