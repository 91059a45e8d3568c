"""Directories that also hold other people's files, and folders that this user may not read."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path
from typing import Any

import pytest

from dynamokv import BackupError, backup
from dynamokv.backup.catalog import Catalog
from dynamokv.backup.targets import open_target

EARLIER, LATER = "20010101T000000Z", "29990101T000000Z"


class Permissions:
    """Denies calls of ``Path`` at and below some paths. Modes would not stop a test run as root."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch = monkeypatch

    def deny(self, place: Path, *methods: str) -> None:
        for method in methods:
            allowed = getattr(Path, method)

            def checked(path: Path, *args: Any, allowed: Any = allowed, **options: Any) -> Any:
                if path.is_relative_to(place):
                    raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
                return allowed(path, *args, **options)

            self._monkeypatch.setattr(Path, method, checked)

    def allow_all(self) -> None:
        self._monkeypatch.undo()


@pytest.fixture
def permissions(monkeypatch: pytest.MonkeyPatch) -> Permissions:
    return Permissions(monkeypatch)


def create(kv: Any, place: Path, keep: int | None = None) -> backup.Summary:
    kv.put("key", 1)
    return backup.create(kv, place, share=1, keep=keep)


def plant(file: Path, content: str = "of another program") -> Path:
    file.parent.mkdir(exist_ok=True)
    file.write_text(content)
    return file


@pytest.mark.sampled
@pytest.mark.parametrize("folder", [EARLIER, LATER, "99999999T999999Z"])
@pytest.mark.parametrize("name", ["manifest", "manifest.tmp", "000001.data", "000001.list.tmp"])
def test_a_folder_of_another_program_is_no_backup(
    kv: Any, tmp_path: Path, folder: str, name: str
) -> None:
    foreign = plant(tmp_path / folder / name)
    first, second = create(kv, tmp_path), create(kv, tmp_path, keep=2)
    assert [found.name for found in backup.find(tmp_path)] == [first.name, second.name]
    assert second.name < LATER
    assert backup.verify(tmp_path) == (second.name, 1)
    assert foreign.read_text() == "of another program"


def test_a_backup_does_not_move_into_a_folder_of_another_program(tmp_path: Path) -> None:
    plant(tmp_path / "19700101T000005Z" / "dump.sql")
    assert Catalog(open_target(tmp_path)).new_name(5000) == "19700101T000006Z"


def test_a_backup_whose_files_are_all_damaged_is_still_the_latest(kv: Any, tmp_path: Path) -> None:
    create(kv, tmp_path)
    latest = create(kv, tmp_path).name
    for file in (tmp_path / latest).iterdir():
        file.write_bytes(bytes(file.stat().st_size))
    with pytest.raises(BackupError, match=f"{latest}/manifest is damaged"):
        backup.verify(tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("denied", [("iterdir", "open"), ("open",)], ids=["folder", "files"])
@pytest.mark.parametrize("folder", ["lost+found", EARLIER])
def test_an_unreadable_folder_stops_nothing(
    kv: Any, tmp_path: Path, permissions: Permissions, folder: str, denied: tuple[str, ...]
) -> None:
    plant(tmp_path / folder / "manifest")
    plant(tmp_path / folder / "manifest.tmp")
    permissions.deny(tmp_path / folder, *denied)
    first, second = create(kv, tmp_path), create(kv, tmp_path, keep=1)
    assert second.pruned == [first.name]
    assert backup.verify(tmp_path) == (second.name, 1)
    assert not (tmp_path / first.name).exists()


@pytest.mark.parametrize("denied", [("iterdir", "open"), ("open",)], ids=["folder", "files"])
def test_an_unreadable_backup_is_neither_passed_over_nor_broken(
    kv: Any,
    tmp_path: Path,
    permissions: Permissions,
    caplog: pytest.LogCaptureFixture,
    denied: tuple[str, ...],
) -> None:
    mine = create(kv, tmp_path)
    theirs = backup.create(kv, tmp_path, share=1)
    assert theirs.read == 0, "it refers to the data of the first"
    permissions.deny(tmp_path / theirs.name, *denied)
    with pytest.raises(BackupError, match=f"{theirs.name} may hold .* name one of {mine.name}"):
        backup.restore(kv, tmp_path)
    assert f"the folder {theirs.name} in the backup location is skipped" in caplog.text
    assert backup.verify(tmp_path, name=mine.name) == (mine.name, 1)
    with pytest.raises(BackupError, match=f"older files remain, because the folder {theirs.name}"):
        create(kv, tmp_path, keep=1)
    permissions.allow_all()
    assert backup.verify(tmp_path, name=theirs.name) == (theirs.name, 1)


@pytest.mark.slow
def test_a_failed_pruning_says_that_the_backup_is_complete(
    kv: Any, tmp_path: Path, permissions: Permissions
) -> None:
    first = create(kv, tmp_path)
    permissions.deny(tmp_path / first.name, "unlink")
    with pytest.raises(BackupError, match=f"is complete, .* delete {first.name}/manifest: Perm"):
        create(kv, tmp_path, keep=1)
    assert len(backup.find(tmp_path)) == 2


def test_a_directory_that_cannot_be_listed_is_not_left_locked(
    kv: Any, tmp_path: Path, permissions: Permissions
) -> None:
    permissions.deny(tmp_path, "iterdir")
    with pytest.raises(BackupError, match="cannot be read: Permission denied"):
        create(kv, tmp_path)
    permissions.allow_all()
    assert create(kv, tmp_path).keys == 1


def test_files_that_vanish_or_only_look_like_folders_are_passed_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(tmp_path / LATER)
    (tmp_path / "20020101T000000Z").symlink_to("nowhere")
    plant(tmp_path / EARLIER / "stays", "12345")
    plant(tmp_path / EARLIER / "goes")

    def is_file(path: Path) -> bool:
        if path.name == "goes":
            path.unlink()
        return True

    monkeypatch.setattr(Path, "is_file", is_file)
    assert open_target(tmp_path).names() == {f"{EARLIER}/stays": 5}


def test_backup_files_are_private(kv: Any, tmp_path: Path) -> None:
    files = (tmp_path / create(kv, tmp_path).name).iterdir()
    assert {stat.S_IMODE(file.stat().st_mode) for file in files} == {0o600}
