"""What not every file system, and not every directory, lets a store do."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from dynamokv.errors import DiskFull, StorageError
from dynamokv.storage.files import DirectoryLock, RealFiles
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions


def value_in(directory: Path) -> bytes | None:
    """What a store has for the key ``a``."""
    engine = LSMEngine(directory, background=False)
    try:
        return engine.get(b"a")
    finally:
        engine.close()


def refuse(monkeypatch: pytest.MonkeyPatch, name: str, number: int) -> list[object]:
    """A system call fails from now on; returns what it was called with."""
    calls: list[object] = []

    def fail(*arguments: object) -> None:
        calls.append(arguments)
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, name, fail)
    return calls


@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTSUP, errno.ENOSYS])
def test_directories_that_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    calls = refuse(monkeypatch, "fsync", number)
    engine = LSMEngine(tmp_path / "store", background=False)
    engine.apply([(b"a", b"1")], sync=True)
    engine.close()
    assert calls
    assert value_in(tmp_path / "store") == b"1"


def test_a_directory_whose_sync_fails_is_no_such_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(StorageError, match="cannot open"):
        LSMEngine(tmp_path / "store")


def test_a_parent_that_cannot_be_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Mode 0711: the service may pass, and only its owner can open it. Tests may run as root,
    whom no permission stops, so the call itself is replaced."""
    real, opened = os.open, []

    def open_(path: Path, flags: int, mode: int = 0o777) -> int:
        if Path(path) == tmp_path:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        opened.append(Path(path))
        return real(path, flags, mode)

    monkeypatch.setattr(os, "open", open_)
    for _ in range(2):  # it is made, and it is there
        opened.clear()
        RealFiles().make_dir(tmp_path / "ring")
        assert opened == [tmp_path / "ring"], "the nearest that can be synced"


def test_a_link_that_is_pointed_elsewhere_takes_no_store_along(tmp_path: Path) -> None:
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
    link = tmp_path / "link"
    link.symlink_to("one")
    engine = LSMEngine(link, background=False)
    link.unlink()
    link.symlink_to("two")
    engine.apply([(b"a", b"1")], sync=True)
    engine.close()
    assert list((tmp_path / "two").iterdir()) == []
    assert value_in(tmp_path / "one") == b"1"


@pytest.mark.parametrize("below", [".", "ring"])
def test_a_link_to_nothing_is_a_volume_that_is_not_mounted(tmp_path: Path, below: str) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "volume")
    with pytest.raises(StorageError, match=r"link is a link to .*volume, .*: mount or create"):
        LSMEngine(tmp_path / "link" / below)
    assert not (tmp_path / "volume").exists()


def test_a_disk_without_room_for_a_lock_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse(monkeypatch, "open", errno.EDQUOT)
    with pytest.raises(DiskFull):
        DirectoryLock(tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("number", [errno.EPERM, errno.EXDEV, errno.ENOTSUP, errno.ENOSYS])
def test_a_checkpoint_without_hard_links(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    engine = LSMEngine(tmp_path / "store", LSMOptions(memtable_bytes=1000), background=False)
    engine.apply([(b"a", b"1")], sync=True)
    for n in range(50):
        engine.apply([(b"%d" % n, b"x" * 100)], sync=False)
    calls = refuse(monkeypatch, "link", number)
    engine.checkpoint(tmp_path / "copy")
    engine.close()
    assert calls
    assert value_in(tmp_path / "copy") == b"1"


def test_errors_are_known_in_any_language(monkeypatch: pytest.MonkeyPatch) -> None:
    """RocksDB tells them by their texts only, and these are the system's."""
    binding = pytest.importorskip("dynamokv.storage.rocksdb")
    pytest.importorskip("rocksdict")
    words = {errno.EAGAIN: "Die Ressource ist nicht verfügbar", errno.EDQUOT: "Kontingent erreicht"}
    real = os.strerror
    monkeypatch.setattr(os, "strerror", lambda number: words.get(number) or real(number))
    locked = Exception(f"IO error: While lock file: /a/LOCK: {words[errno.EAGAIN]}")
    assert type(binding.our_error("opening", locked)).__name__ == "DataDirLocked"
    full = Exception(f"IO error: While appending to file: /a/1.log: {words[errno.EDQUOT]}")
    assert type(binding.our_error("writing", full)) is DiskFull
