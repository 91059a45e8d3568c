"""The file in which a directory names its engine."""

from __future__ import annotations

from pathlib import Path

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.storage import engine_mark
from dynamokv.storage.engine_mark import read_mark, write_mark
from dynamokv.storage.lsm.inspect import inspect

GOLDEN = (Path(__file__).parents[1] / "golden" / "engine-mark-v1.txt").read_bytes()


def test_the_format_is_the_golden_one(tmp_path):
    write_mark(tmp_path, "lsm")
    assert (tmp_path / "ENGINE").read_bytes() == GOLDEN
    assert read_mark(tmp_path) == "lsm"
    assert list(inspect(tmp_path / "ENGINE")) == [f"ENGINE: {GOLDEN.decode().strip()}"]


def test_any_class_name_is_kept(tmp_path):
    write_mark(tmp_path / "new", "<run path>.Größe")
    assert read_mark(tmp_path / "new") == "<run path>.Größe"


def test_a_damaged_mark_is_none_and_never_another_name(tmp_path):
    assert read_mark(tmp_path) is None
    for at in range(len(GOLDEN)):
        for damaged in (GOLDEN[:at], GOLDEN[:at] + bytes([GOLDEN[at] ^ 2]) + GOLDEN[at + 1 :]):
            (tmp_path / "ENGINE").write_bytes(damaged)
            assert read_mark(tmp_path) is None


def test_a_newer_version_is_refused(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(engine_mark, "VERSION", 2)
        write_mark(tmp_path, "lsm")
    with pytest.raises(CorruptionError, match="version 2"):
        read_mark(tmp_path)
