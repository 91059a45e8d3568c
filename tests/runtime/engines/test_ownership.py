"""A directory refuses every engine but its own. A member that was started without its engine served
an empty store, and was healthy."""

from __future__ import annotations

import errno
import sqlite3
import subprocess
import sys
from contextlib import closing
from functools import partial
from importlib.util import find_spec

import pytest

from dynamokv import NodeConfig, StorageError
from dynamokv.cli import main
from dynamokv.records.keys import IDENTITY_ROW
from dynamokv.runtime.engines import ownership
from dynamokv.runtime.startup.opening import open_engine
from dynamokv.runtime.startup.set_aside import prepare_replacement, set_aside
from dynamokv.storage.engine_mark import read_mark
from dynamokv.storage.lsm.engine import LSMEngine
from examples.sqlite_engine import SQLiteEngine
from tests.runtime.engines.custom import FileEngine, ZipEngine, balance, fill, member

DURABLE = [None, FileEngine, SQLiteEngine, *(["rocksdb"] if find_spec("rocksdict") else [])]


def opened(directory, engine):
    return closing(open_engine(NodeConfig(data_dir=directory, engine=engine)))


def store(directory, engine, *, marked=True):
    """A member's store. Without its mark, it is as an earlier release left it."""
    with opened(directory, engine) as rows:
        rows.apply([(IDENTITY_ROW, b"member")], sync=True)
    if not marked:
        (directory / "ENGINE").unlink()


def is_found(directory, engine):
    with opened(directory, engine) as rows:
        return rows.get(IDENTITY_ROW) == b"member"


def refusal(directory, engine):
    with pytest.raises(StorageError) as caught, opened(directory, engine):
        pass
    return str(caught.value)


def files(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize("owner", [*DURABLE, ZipEngine, "memory"])
def test_each_engine_refuses_the_directory_of_each_other_and_leaves_it_alone(tmp_path, owner):
    store(tmp_path, owner)
    before = files(tmp_path)
    for other in {*DURABLE, ZipEngine, "memory"} - {owner}:
        assert repr(read_mark(tmp_path)) in refusal(tmp_path, other)
    assert files(tmp_path) == before
    assert is_found(tmp_path, owner) == (owner != "memory")


@pytest.mark.sampled
@pytest.mark.parametrize("owner", DURABLE)
def test_a_directory_of_an_earlier_release_goes_to_the_engine_that_wrote_it(tmp_path, owner):
    store(tmp_path, owner, marked=False)
    for other in [it for it in [*DURABLE, "memory"] * 2 if it != owner]:
        assert str(tmp_path) in refusal(tmp_path, other)
    assert read_mark(tmp_path) is None
    assert is_found(tmp_path, owner)
    assert read_mark(tmp_path) is not None


@pytest.mark.parametrize("marked", [True, False])
def test_a_function_is_judged_by_the_engine_that_it_returns(tmp_path, marked):
    store(tmp_path, FileEngine, marked=marked)
    # The refused engine has left an empty store, which must not pass for the directory's own.
    for other in (lambda path: LSMEngine(path), None, LSMEngine):
        assert "'lsm'" in refusal(tmp_path, other)
    assert is_found(tmp_path, lambda path: FileEngine(path))


def test_every_spelling_is_the_same_engine(tmp_path):
    path = f"{FileEngine.__module__}.FileEngine"
    in_script = type("FileEngine", (FileEngine,), {"__module__": "__main__"})
    for name, spellings in {
        "own": [in_script, FileEngine, path, partial(FileEngine), lambda it: FileEngine(it)],
        "lsm": [
            None,
            "LSM",
            LSMEngine,
            partial(LSMEngine),
            "dynamokv.storage.lsm.engine:LSMEngine",
        ],
    }.items():
        store(tmp_path / name, spellings[0])
        assert all(is_found(tmp_path / name, spelling) for spelling in spellings)


def test_an_engine_of_the_same_name_has_to_find_the_member(tmp_path):
    store(tmp_path / "a", FileEngine)
    assert "rows.json" in refusal(tmp_path / "a", partial(FileEngine, name="other.json"))
    store(tmp_path / "b", lambda path: FileEngine(path / "inner"))
    assert "inner/rows.json" in refusal(tmp_path / "b", FileEngine)


def test_a_renamed_class_starts_after_the_stated_cure(tmp_path):
    store(tmp_path, FileEngine)
    renamed = type("Renamed", (FileEngine,), {})
    assert f"delete {tmp_path / 'ENGINE'}" in refusal(tmp_path, renamed)
    (tmp_path / "ENGINE").unlink()
    assert "rows.json" in refusal(tmp_path, None)
    assert is_found(tmp_path, renamed)
    assert "Renamed" in refusal(tmp_path, FileEngine)


@pytest.mark.parametrize("engine", [None, FileEngine])
def test_files_of_the_application_and_other_members_are_no_store(tmp_path, engine):
    (tmp_path / "notes.txt").write_text("identity")
    (tmp_path / "dangling").symlink_to("nowhere")
    store(tmp_path / "neighbour", FileEngine)
    for _ in range(2):  # the first start may fail before the member writes anything
        assert not is_found(tmp_path, engine)


@pytest.mark.slow
def test_the_search_leaves_the_application_its_file_locks(tmp_path):
    with closing(sqlite3.connect(tmp_path / "app.db")) as db:
        db.execute("CREATE TABLE t (x)")
        db.execute("BEGIN EXCLUSIVE")
        assert not is_found(tmp_path, None)
        script = "import sqlite3; sqlite3.connect('app.db', timeout=0).execute('BEGIN EXCLUSIVE')"
        run = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, capture_output=True)
    assert b"locked" in run.stderr


def test_the_search_finds_a_key_across_two_reads(tmp_path):
    (tmp_path / "rows").write_bytes(bytes((1 << 20) - 6) + IDENTITY_ROW)
    assert "rows has" in refusal(tmp_path, None)


def test_many_files_of_the_application_keep_no_new_member_out(tmp_path, monkeypatch):
    (tmp_path / "video.mp4").write_bytes(bytes(100))
    monkeypatch.setattr(ownership, "SEARCH_BYTES_MAX", 10)
    assert not is_found(tmp_path, None)


def test_unreadable_rows_count_as_a_store_if_a_member_was_shared(tmp_path):
    store(tmp_path, ZipEngine, marked=False)
    (tmp_path / "RUN.stamp").touch()
    assert "RUN.stamp" in refusal(tmp_path, None)
    assert is_found(tmp_path, ZipEngine)


def test_the_stamp_of_a_member_that_has_set_its_store_aside_is_no_store(tmp_path):
    (tmp_path / "removed").mkdir()
    (tmp_path / "RUN.stamp").touch()
    (tmp_path / "notes.txt").write_text("of the application")
    assert not is_found(tmp_path, None)


def test_a_full_disk_only_delays_the_mark(tmp_path, monkeypatch, caplog):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    store(tmp_path, None, marked=False)
    monkeypatch.setattr(ownership, "write_mark", full)
    assert is_found(tmp_path, None)
    assert "ENGINE" in caplog.text


@pytest.mark.parametrize("engine", [None, ZipEngine])
def test_a_store_that_is_set_aside_and_its_directory_both_remember(tmp_path, engine):
    store(tmp_path, engine)
    set_aside(NodeConfig(data_dir=tmp_path, engine=engine), ["a:1"])
    for directory in (tmp_path, tmp_path / "removed"):
        assert "belongs to" in refusal(directory, FileEngine)
    assert (is_found(tmp_path, engine), is_found(tmp_path / "removed", engine)) == (False, True)


def test_another_engine_does_not_finish_an_interrupted_move(tmp_path):
    store(tmp_path, ZipEngine)
    prepare_replacement(tmp_path, ["a:1"], "abcd")
    assert "ZipEngine" in refusal(tmp_path, None)
    assert (is_found(tmp_path, ZipEngine), is_found(tmp_path / "removed", ZipEngine)) == (
        False,
        True,
    )


def test_abandon_refuses_another_engine_on_the_same_files(tmp_path, capsys):
    store(tmp_path, type("Encrypting", (LSMEngine,), {}))
    before = files(tmp_path)
    assert main(["abandon", str(tmp_path)]) == 2
    assert "Encrypting" in capsys.readouterr().err
    assert files(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_a_member_without_its_engine_does_not_start(tmp_path, shared):
    fill(tmp_path, ZipEngine, shared=shared)
    for other in (None, "memory", lambda path: FileEngine(path)):
        with pytest.raises(StorageError, match="ZipEngine"):
            balance(tmp_path, other, shared=shared)
    assert balance(tmp_path, ZipEngine, shared=shared) == 100


@pytest.mark.slow
def test_a_worker_without_the_engine_is_refused_before_its_turn_unless_it_attaches(
    tmp_path, caplog
):
    with member(tmp_path, FileEngine, shared=True) as first:
        first.put("balance", 100)
        with pytest.raises(StorageError, match="FileEngine"):
            balance(tmp_path, shared=True)
        assert balance(tmp_path, "not.installed.Here", shared="attach") == 100
        with member(tmp_path, lambda path: FileEngine(path), shared=True) as second:
            first.close()
            assert second.get("balance") == 100
    assert "engine is" not in caplog.text


@pytest.mark.slow
def test_a_backup_moves_data_to_another_engine(tmp_path):
    from dynamokv import backup

    with member(tmp_path / "old", FileEngine) as old, member(tmp_path / "new") as new:
        old.put("balance", 100)
        backup.create(old, tmp_path / "backups")
        backup.restore(new, tmp_path / "backups")
    assert balance(tmp_path / "new") == 100
