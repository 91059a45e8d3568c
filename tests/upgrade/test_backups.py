"""Backups of an earlier release restore, and later ones build on them, also in a mixed ring."""

import subprocess
import sys

import pytest

import dynamokv
from dynamokv import backup
from tests.support.ports import free_addresses
from tests.waiting import SECONDS

pytestmark = pytest.mark.program

KEYS = {f"key-{number}": number for number in range(200)}


def test_a_backup_builds_on_one_of_an_earlier_release(old_release, old_source, tmp_path):
    old, new = free_addresses(2)
    old_release.join(old, durability="os", partitions=16)
    with (
        dynamokv.join(new, seeds=[old], partitions=16) as member,
        dynamokv.connect([old]) as client,
    ):
        member.batch_put(KEYS, timeout=SECONDS).raise_for_errors()
        command = [sys.executable, "-m", "dynamokv", "backup", old, tmp_path]
        subprocess.run(command, cwd=old_source, check=True, capture_output=True)
        (manifest,) = tmp_path.glob("*/manifest")
        assert manifest.read_bytes().startswith(b"dynamokv\0\1")
        member.put("key-7", "new", timeout=SECONDS)
        made = [backup.create(it, tmp_path) for it in (client, member, client)]
        assert [(it.keys, it.read) for it in made] == [(200, 1), (200, 0), (200, 0)]
        assert sorted(client.keys()) == sorted(KEYS)
    for name, expected in ((manifest.parent.name, KEYS), (None, KEYS | {"key-7": "new"})):
        with dynamokv.join("127.0.0.1:0", partitions=16) as restored:
            backup.restore(restored, tmp_path, name=name)
            assert dict(restored.items()) == expected


@pytest.mark.parametrize("old_source", ["2b447205"], indirect=True)
def test_release_0_5_refuses_files_with_items_or_counters(old_source, tmp_path):
    def old(command, kv, name):
        words = [sys.executable, "-m", "dynamokv", command, kv.address, tmp_path / name]
        return subprocess.run(words, cwd=old_source, check=False, capture_output=True, text=True)

    with (
        dynamokv.join("127.0.0.1:0", partitions=4) as kv,
        dynamokv.join("127.0.0.1:0", partitions=8) as other,
    ):
        kv.put("plain", 1)
        backup.create(kv, tmp_path / "new")
        assert old("restore", other, "new").returncode == 0
        kv.delete("plain")
        kv.ordered("lobby").put("large", "x" * 900_000)
        kv.counters("views").incr("home", 7)
        backup.create(kv, tmp_path / "new")
        assert "version 3" in old("restore", other, "new").stderr
        for bucket in ("", "views"):
            with (tmp_path / "export").open("wb") as file:
                backup.export_to(kv, file, bucket=bucket)
            assert "nothing was imported" in old("import", other, "export").stderr
        assert (list(other), other.buckets()) == (["plain"], [])
        refused = old("backup", kv, "old")
        assert refused.returncode
        assert "0.6 or later" in refused.stderr


@pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True)
def test_release_0_7_refuses_files_with_stored_indexes_and_its_own_restore(old_source, tmp_path):
    def old(command, kv, name):
        words = [sys.executable, "-m", "dynamokv", command, kv.address, tmp_path / name]
        return subprocess.run(words, cwd=old_source, check=False, capture_output=True, text=True)

    with (
        dynamokv.join("127.0.0.1:0", partitions=4) as kv,
        dynamokv.join("127.0.0.1:0", partitions=8) as other,
    ):
        kv.atomic("users").create_index(dynamokv.Index("email", field="email", unique=True))
        with (tmp_path / "export").open("wb") as file:
            backup.export_to(kv, file)
        assert "nothing was imported" in old("import", other, "export").stderr
        kv.atomic("users")["ada"] = {"email": "a@x"}
        backup.create(kv, tmp_path / "new")
        assert "version 5" in old("restore", other, "new").stderr
        assert other.buckets() == []
        assert old("backup", kv, "old").returncode == 0
        backup.restore(other, tmp_path / "old")
        with pytest.raises(dynamokv.UniqueViolation):
            other.atomic("users")["bob"] = {"email": "a@x"}


@pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True)
def test_release_0_7_continues_and_restores_a_backup_from_a_snapshot(old_source, tmp_path):
    def old(command, kv):
        words = [sys.executable, "-m", "dynamokv", command, kv.address, tmp_path]
        subprocess.run(words, cwd=old_source, check=True, capture_output=True)

    with (
        dynamokv.join("127.0.0.1:0", partitions=4) as kv,
        dynamokv.join("127.0.0.1:0", partitions=8) as other,
    ):
        kv.atomic("stock").batch_put(KEYS, timeout=SECONDS).raise_for_errors()
        backup.create(kv, tmp_path)
        old("restore", other)
        assert dict(other.atomic("stock").items()) == KEYS
        old("backup", kv)
        assert backup.create(kv, tmp_path).read == 0
    assert [it.consistent for it in backup.find(tmp_path)] == [True, None, True]


@pytest.mark.parametrize("old_source", ["2b447205", "39f6115b"], indirect=True)
def test_a_snapshot_builds_on_the_atomic_keys_of_an_earlier_backup(old_source, tmp_path, caplog):
    with dynamokv.join("127.0.0.1:0", partitions=4) as kv:
        bank = kv.atomic("bank")
        bank.batch_put(KEYS, timeout=SECONDS).raise_for_errors()
        command = [sys.executable, "-m", "dynamokv", "backup", kv.address, tmp_path]
        subprocess.run(command, cwd=old_source, check=True, capture_output=True)
        bank["key-7"] = "new"
        assert backup.create(kv, tmp_path).read == 1
    old, new = backup.find(tmp_path)
    assert (old.consistent, new.consistent) == (None, True)
    for found, expected in ((old, KEYS), (new, KEYS | {"key-7": "new"})):
        caplog.clear()
        with dynamokv.join("127.0.0.1:0", partitions=4) as restored:
            backup.restore(restored, tmp_path, name=found.name)
            assert dict(restored.atomic("bank").items()) == expected
        assert ("no snapshot" in caplog.text) == (found is old)


@pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True)
def test_a_snapshot_needs_a_majority_of_upgraded_owners(old_release, tmp_path, caplog):
    old, second, third = free_addresses(3)
    old_release.join(old, durability="os", partitions=4)
    with dynamokv.join(second, seeds=[old], partitions=4) as kv:
        kv.atomic("bank").batch_put(KEYS, timeout=SECONDS).raise_for_errors()
        with pytest.raises(dynamokv.NoSnapshot, match=f"{old} runs an earlier release"):
            backup.create(kv, tmp_path, require_snapshot=True)
        made = backup.create(kv, tmp_path)
        assert (made.keys, made.consistent) == (len(KEYS), False)
        assert f"no snapshot ({old} runs an earlier release)" in caplog.text
        with dynamokv.join(third, seeds=[old], partitions=4):
            backup.create(kv, tmp_path, require_snapshot=True)
    assert [it.consistent for it in backup.find(tmp_path)] == [False, True]
    with dynamokv.join("127.0.0.1:0", partitions=4) as restored:
        backup.restore(restored, tmp_path, name=made.name)
        assert dict(restored.atomic("bank").items()) == KEYS
    assert f"{made.name} had no snapshot" in caplog.text
