"""Real members whose directories are taken away."""

import asyncio
import shutil
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

import dynamokv
from dynamokv.runtime.shared import directory as shared_directory
from dynamokv.runtime.startup import lost_directory
from dynamokv.runtime.startup.set_aside import prepare_replacement
from dynamokv.runtime.system import directory_guard
from dynamokv.storage.memory import MemoryEngine
from dynamokv.storage.rocksdb import RocksDBEngine
from tests.advice.following import command_in, refusal, said
from tests.support import needs
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr(lost_directory, "CHECK_SECONDS", 0.05)
    monkeypatch.setattr(directory_guard, "TRUST_SECONDS", 0.0)


def join(directory, **settings):
    return dynamokv.join(data_dir=directory, partitions=4, **settings)


def moved(directory):
    return directory.rename(directory.with_name("elsewhere"))


def deleted(directory):
    shutil.rmtree(moved(directory))  # in place, it could meet a file that the member just creates


def emptied(directory):
    for path in [*directory.iterdir()]:
        path.unlink()


def swapped(directory):
    shutil.copytree(moved(directory), directory)


@pytest.mark.slow
@pytest.mark.sampled
@needs.proc
@pytest.mark.parametrize("lose", [deleted, emptied, moved, swapped])
def test_the_only_member_refuses_writes_and_no_other_starts_beside_it(tmp_path, lose):
    """It stayed healthy, and acknowledged writes that no restart could find."""
    with join(ring := tmp_path / "ring") as kv:
        kv.put("key", 1)
        lose(ring)
        until(lambda: "mounted over" in kv.status()["not_ready_because"], "it notices by itself")
        assert not kv.status()["ready"]
        with pytest.raises(dynamokv.QuorumError, match="mounted over"):
            kv.put("key", 2)
        assert kv.get("key") == 1
        with pytest.raises(dynamokv.DataDirLocked, match="still runs"):
            join(ring)
    with join(ring) as kv:
        assert kv.get("key") == (1 if lose is swapped else None)


def test_a_mark_that_the_old_store_has_left_does_not_hinder_a_new_one(tmp_path):
    join(tmp_path).close()
    for path in {*tmp_path.iterdir()} - {tmp_path / "SYNCED"}:
        path.unlink()
    with join(tmp_path) as kv:
        kv.put("key", 1)
        assert kv.get("key") == 1


def test_a_custom_engine_is_fenced_too(tmp_path):
    (ring := tmp_path / "ring").mkdir()
    with join(ring, engine=lambda _: MemoryEngine()) as kv:
        moved(ring)
        with pytest.raises(dynamokv.QuorumError, match="mounted over"):
            kv.put("key", 1)


@pytest.mark.slow
def test_an_engine_without_a_lock_at_the_top_is_fenced_too(tmp_path):
    """Its member went on acknowledging writes in a directory that had been emptied."""
    with join(tmp_path, engine=lambda path: RocksDBEngine(path / "db")) as kv:
        for file in tmp_path.iterdir():
            shutil.rmtree(file) if file.is_dir() else file.unlink()
        until(lambda: kv.status()["disk_error"], "it notices")


def test_a_member_in_memory_needs_no_directory(tmp_path):
    """It started again when its unused directory was moved, and so dropped all keys."""
    with join(tmp_path / "a", engine="memory") as kv:
        assert runtime_of(kv).committer.guard is None


def test_new_logs_and_a_deleted_lock_are_no_loss(tmp_path):
    with join(tmp_path, memtable_bytes=65536) as kv:
        [first] = tmp_path.glob("wal-*")
        (tmp_path / "LOCK").unlink()
        until(lambda: kv.put("key", bytes(30_000)) and not first.exists(), "a flush")
        kv.put("key", 1)
        assert kv.status()["healthy"]


@needs.proc
@pytest.mark.slow
def test_a_new_worker_gets_the_member_that_runs_and_takes_over_from_it(tmp_path):
    with join(ring := tmp_path / "ring", shared=True) as first:
        first.put("key", 1)
        deleted(ring)
        with join(ring, shared=True) as second:
            assert second.get("key") == 1
            first.close()
            second.put("key", 2, timeout=30)


def is_healed(kv, old, count):
    with suppress(dynamokv.DynamoKVError):
        status = kv.status()
        return (
            status["healthy"] and len(status["members"]) == count and old not in status["members"]
        )
    return False


@pytest.mark.slow
@pytest.mark.parametrize(("shared", "lose"), [(False, deleted), (True, emptied)])
def test_a_member_heals_from_its_peers_under_the_same_handles(tmp_path, shared, lose):
    with ExitStack() as stack:
        ring = tmp_path / "ring"
        handles = [stack.enter_context(join(ring, shared=shared)) for _ in range(1 + shared)]
        for name in "ab":
            stack.enter_context(join(tmp_path / name, seeds=[handles[0].address]))
        handles[0].put("key", 1)
        old = handles[0].status()["node_id"]
        lose(ring)
        until(lambda: is_healed(handles[0], old, 3), "it has replaced itself", 60)
        assert {kv.get("key", consistency=dynamokv.Consistency.ALL) for kv in handles} == {1}


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_members_restart_on_directories_that_are_put_back(tmp_path, monkeypatch, shared):
    """All set their intact stores aside, and waited for each other for ever."""
    is_back, prepare = [], lost_directory.DirectoryWatch._prepare
    monkeypatch.setattr(
        lost_directory.DirectoryWatch, "_prepare", lambda it: is_back and prepare(it)
    )
    root = tmp_path / "root"
    with join(root / "a", shared=shared) as a, join(root / "b", seeds=[a.address]) as b:
        a.put("key", 1)
        ids = {*b.status()["members"]}
        away = moved(root)
        until(lambda: all(kv.status()["disk_error"] for kv in (a, b)), "both notice")
        is_back.append(away.rename(root))
        until(lambda: all(is_healed(kv, "", 2) for kv in (a, b)), "both are back", 20)
        assert (a.get("key"), {*a.status()["members"]}) == (1, ids)
    assert not [*root.glob("*/removed*")]


@pytest.mark.slow
def test_a_shared_member_in_memory_starts_again():
    with dynamokv.join(*free_addresses(1), shared=True, partitions=4) as kv:
        before = kv.status()
        shutil.rmtree(before["data_dir"], ignore_errors=True)
        until(lambda: is_healed(kv, before["node_id"], 1), "it has started again")
        kv.put("key", 1)


@pytest.mark.slow
def test_a_successor_just_joins_if_its_former_self_was_removed(tmp_path):
    with join(tmp_path / "peer") as peer:
        prepare_replacement(tmp_path / "new", [peer.address], "ab" * 16)
        with join(tmp_path / "new") as kv:
            assert len(kv.status()["members"]) == 2


@pytest.mark.slow
def test_a_successor_without_a_ring_names_the_rescue_of_its_store(tmp_path):
    """It advised only to found an empty ring, although its folder had all keys."""
    with join(ring := tmp_path / "ring") as kv:
        kv.put("key", 1)
        address, old = kv.address, kv.node_id
    prepare_replacement(ring, [address], old)
    message = refusal(join, ring, timeout=1.5)
    command = [*command_in(message), ring / said(message, r"folders '(\w+)'"), tmp_path / "saved"]
    output = subprocess.check_output([sys.executable, "-m", "dynamokv", *command], text=True)
    assert "1 keys" in output


def test_no_lock_file_is_made_under_the_command_that_deletes_the_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_directory, "RENEW_SECONDS", 3600.0)
    directory = shared_directory.SharedDirectory(
        dynamokv.NodeConfig(data_dir=tmp_path, shared=True)
    )
    for path in tmp_path.iterdir():
        path.unlink()
    assert not directory.renew_locks()
    assert not list(tmp_path.iterdir())
    directory.leave()


@pytest.mark.asyncio
async def test_no_takeover_begins_while_the_files_are_being_deleted(tmp_path):
    config = dynamokv.NodeConfig(data_dir=tmp_path, shared=True)
    first, second = (shared_directory.SharedDirectory(config) for _ in range(2))
    assert first.take()
    assert not await second.is_vacant()
    (table := tmp_path / "table-00000001").touch()
    first.leave()
    asyncio.get_running_loop().call_soon(table.unlink)
    assert not await second.is_vacant()
    assert await second.is_vacant()
    second.leave()
