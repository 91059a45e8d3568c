"""A member that has lost its place sets its data aside, and joins as a new one."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest

import dynamokv
from dynamokv import NodeConfig
from dynamokv.protocol.base.effects import Send
from dynamokv.ring.record import MemberState
from dynamokv.runtime.startup.member import open_engine
from dynamokv.runtime.startup.set_aside import claim_former_ring, former_ring, set_aside
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.wire.messages import ChangeRequest
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.waiting import until

SETTINGS = {"durability": "os", "n": 2, "remove_after": 1}


def store_with(directory, value):
    engine = LSMEngine(directory)
    engine.apply([(b"key", value)], sync=True)
    engine.close()


def value_in(directory):
    engine = open_engine(NodeConfig(data_dir=directory))
    try:
        return engine.get(b"key")
    finally:
        engine.close()


def test_only_the_latest_store_is_kept_and_other_files_stay(tmp_path):
    config = NodeConfig(data_dir=tmp_path)
    (tmp_path / "db.sqlite3").write_text("of the application")
    assert former_ring(config) == []
    for value in (b"first", b"second"):
        store_with(tmp_path, value)
        set_aside(config, ["a:1", "b:1"])
    assert sorted(path.name for path in tmp_path.iterdir()) == ["LOCK", "db.sqlite3", "removed"]
    assert (value_in(tmp_path), value_in(tmp_path / "removed")) == (None, b"second")
    assert former_ring(config) == ["a:1", "b:1"]


def test_a_store_that_an_earlier_release_left_without_a_mark_is_kept(tmp_path):
    store_with(tmp_path / "removed", b"only copy")
    set_aside(NodeConfig(data_dir=tmp_path), ["a:1"])
    assert value_in(tmp_path / "removed.1") == b"only copy"
    assert (tmp_path / "removed/HANDED_OVER").exists()


@pytest.mark.parametrize("engine", [None, LSMEngine])
def test_the_store_of_a_history_that_gave_way_is_never_replaced(tmp_path, engine):
    config = NodeConfig(data_dir=tmp_path, engine=engine)
    for value, keep in [(b"first", True), (b"second", False), (b"third", True), (b"last", False)]:
        store_with(tmp_path, value)
        set_aside(config, ["a:1"], keep=keep)
    kept = {path.name: value_in(path) for path in tmp_path.glob("removed*")}
    assert kept == {"removed.1": b"first", "removed.2": b"third", "removed": b"last"}


@pytest.mark.slow
def test_a_ring_that_was_founded_in_an_outage_gives_way_and_keeps_its_writes(tmp_path, caplog):
    """The empty host stayed, and the one with the data was refused."""
    here, there = free_addresses(2)
    settings = {"durability": "os", "remove_after": 60}
    with dynamokv.join(here, data_dir=tmp_path / "old", **settings) as old:
        old.put("session", "ada")
    with dynamokv.join(there, seeds=[there], data_dir=tmp_path / "new", **settings) as new:
        new.put("visit", 1)
        with dynamokv.join(here, seeds=[here, there], data_dir=tmp_path / "old", **settings) as old:
            until(lambda: len(old.status()["members"]) == 2 and new.status()["ready"], "both")
            assert new.batch_get(["session", "visit"]) == old.batch_get(["session", "visit"])
            assert (new.get("session"), new.get("visit")) == ("ada", None)
    assert "gives way" in caplog.text
    assert (tmp_path / "new/removed/KEEP").exists()
    with dynamokv.join(data_dir=tmp_path / "new/removed") as kept:
        assert (kept.get("session"), kept.get("visit")) == (None, 1)


def test_the_former_ring_is_asked_only_from_the_first_address(tmp_path):
    config = NodeConfig(data_dir=tmp_path)
    set_aside(config, ["a:1"])
    assert [claim_former_ring(config, at) for at in ("b:1", "copy:1", "b:1")] == [True, False, True]
    assert (tmp_path / "removed/HOME").read_bytes() == b"b:1"


def test_a_store_is_kept_if_a_crash_came_before_the_decision(tmp_path):
    (tmp_path / "removed.tmp").mkdir()
    set_aside(NodeConfig(data_dir=tmp_path))
    assert (tmp_path / "removed/KEEP").exists()


def test_the_next_start_finishes_an_interrupted_move(tmp_path, monkeypatch):
    store_with(tmp_path, b"old")
    moved, replace = [], RealFiles.replace

    def only_one(files, source, target):
        if moved:
            raise OSError(5, "Input/output error")
        moved.append(replace(files, source, target))

    with monkeypatch.context() as patch:
        patch.setattr(RealFiles, "replace", only_one)
        with pytest.raises(dynamokv.StorageError, match="cannot be set aside"):
            set_aside(NodeConfig(data_dir=tmp_path), ["a:1"])
    assert (value_in(tmp_path), value_in(tmp_path / "removed")) == (None, b"old")


def test_a_custom_engine_owns_all_but_the_files_of_the_member(tmp_path):
    for name in ("000003.sst", "MEMBER.lock", "secret"):
        (tmp_path / name).touch()
    config = NodeConfig(data_dir=tmp_path, engine=lambda _: None, secret_file=tmp_path / "secret")
    set_aside(config, [])
    assert {path.name for path in (tmp_path / "removed").iterdir()} == {
        "000003.sst",
        "ADDRESSES",
        "HANDED_OVER",
    }


@pytest.mark.parametrize("engine", [partial(LSMEngine), "rocksdb"])
def test_a_built_in_engine_moves_and_deletes_only_its_own_files(tmp_path, engine):
    """The application's files moved with the store, and the next restart deleted them."""
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
    config = NodeConfig(data_dir=tmp_path, engine=engine)
    (tmp_path / "contract.pdf").touch()
    for _ in range(2):
        for _ in range(2):
            open_engine(config).close()
        set_aside(config, ["a:1"])
    assert {it.name for it in tmp_path.iterdir()} == {"ENGINE", "LOCK", "contract.pdf", "removed"}


@pytest.mark.parametrize(
    ("name", "kept"), [("contract.pdf", "removed.1/contract.pdf"), ("removed", "removed.1")]
)
def test_an_unknown_file_is_never_deleted(tmp_path, name, kept):
    (tmp_path / name).write_text("only copy")
    for _ in range(2):
        set_aside(NodeConfig(data_dir=tmp_path, engine=lambda _: None), ["a:1"])
    assert (tmp_path / kept).read_text() == "only copy"


@pytest.fixture
def first(tmp_path):
    with dynamokv.join(data_dir=tmp_path / "a", **SETTINGS) as kv:
        kv.put("key", "value")
        yield kv


@pytest.mark.slow
def test_a_member_is_removed_without_an_operator_and_returns_as_a_new_one(first, tmp_path):
    with dynamokv.join(seeds=[first.address], data_dir=tmp_path / "b", **SETTINGS):
        with dynamokv.join(seeds=[first.address], data_dir=tmp_path / "c", **SETTINGS) as away:
            old = away.node_id
            until(lambda: all(it["voter"] for it in away.status()["members"].values()), "all vote")
        until(lambda: old not in first.status()["members"], "it is removed", 60)
        # Without seeds, it would found a ring if it had not kept the addresses.
        with dynamokv.join(data_dir=tmp_path / "c", **SETTINGS) as back:
            until(lambda: back.node_id in first.status()["members"], "it has joined", 60)
            until(lambda: back.status()["healthy"], "it has its links")
            assert back.get("key", timeout=30) == "value"
    assert (tmp_path / "c" / "removed" / "CURRENT").exists()
    assert (tmp_path / "c" / "removed" / "KEEP").exists()


@pytest.mark.slow
def test_seeds_that_have_all_left_return_to_their_ring(tmp_path):
    seeds = sorted(free_addresses(2))
    settings = {"seeds": seeds, "n": 1, "durability": "os", "timeout": 60}

    def start(address):
        return dynamokv.join(address, data_dir=tmp_path / address, remove_after=600, **settings)

    with ThreadPoolExecutor(2) as pool, ExitStack() as stack:
        both = [stack.enter_context(it) for it in pool.map(start, seeds)]
        stays = stack.enter_context(dynamokv.join(data_dir=tmp_path / "stays", **settings))
        stays.put("key", "value")
        for seed in both:
            seed.leave(timeout=60)
            seed.close()
        for seed in [stack.enter_context(it) for it in pool.map(start, seeds)]:
            assert seed.status()["cluster_id"] == stays.status()["cluster_id"]


def lose_place(kv, leader):
    """The ring gives up a member that says so, as it does one behind a cut."""

    def say_goodbye(runtime):
        member = runtime.host.member if kv.config.shared else runtime
        goodbye = ChangeRequest(0, member.node_id, MemberState.LOST)
        member.executor.perform([Send(bytes.fromhex(leader.node_id), goodbye)])
        member.flush()

    session_of(kv).view(say_goodbye)


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_a_member_that_kept_running_joins_again_under_the_same_handle(first, tmp_path, shared):
    folder = tmp_path / "b"
    with dynamokv.join(seeds=[first.address], data_dir=folder, shared=shared, **SETTINGS) as kv:
        old = kv.node_id
        (folder / "notes.txt").write_text("mine")
        lose_place(kv, first)
        until(lambda: kv.node_id != old, "it has joined again", 60)
        until(lambda: kv.status()["healthy"], "it has its links")
        assert kv.get("key", timeout=30) == "value"
        until(lambda: {*first.status()["members"]} == {first.node_id, kv.node_id}, "it is known")
    assert (folder / "removed" / "CURRENT").exists()
    assert (folder / "notes.txt").read_text() == "mine"


@pytest.mark.slow
def test_what_the_application_keeps_in_the_directory_stays(first, tmp_path):
    """Without ``remove_after``, the member was removed on purpose, so its store stays too."""
    folder = tmp_path / "b"
    with dynamokv.join(seeds=[first.address], data_dir=folder, shared=True, n=2) as kv:
        (folder / "notes.txt").write_text("mine")
        lose_place(kv, first)
        until(lambda: kv.status()["state"] == "replaced", "it has lost its place", 60)
    assert (folder / "notes.txt").read_text() == "mine"
    assert (folder / "CURRENT").exists()
    assert not (folder / "removed").exists()
