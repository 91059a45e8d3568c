"""The engine of the guide and that of the example pass the conformance tests."""

from __future__ import annotations

import weakref
from pathlib import Path

import pytest

from dynamokv.errors import CorruptionError, DataDirLocked, StorageError
from dynamokv.testing.conformance import EngineConformance, all_rows
from examples.sqlite_engine import SQLiteEngine
from tests.documents import ROOT, program, python_blocks, run_python


class TestExampleEngine(EngineConformance):
    engine = SQLiteEngine
    counts_rows = True


@pytest.mark.slow
def test_the_guide_passes_in_a_project_of_its_own(tmp_path: Path) -> None:
    """With strict settings, and without any of ours."""
    blocks = python_blocks((ROOT / "docs/guides/engines.md").read_text("utf-8"))
    (tmp_path / "test_mine.py").write_text(program(list(blocks)))
    options = ["-q", "-Werror", "--strict-markers", f"--basetemp={tmp_path / 'stores'}"]
    run = run_python("-m", "pytest", *options, cwd=tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    tests = sum(name.startswith("test_") for name in vars(EngineConformance))
    assert f"\n{tests - 5} passed, 5 skipped" in run.stdout, run.stdout


def test_its_errors_are_ours(tmp_path: Path) -> None:
    engine = SQLiteEngine(tmp_path / "store")
    with pytest.raises(DataDirLocked):
        SQLiteEngine(tmp_path / "store")
    engine.close()
    with pytest.raises(StorageError, match="closed"):
        engine.apply([(b"a", b"1")], sync=True)
    with pytest.raises(StorageError, match="reopen"):
        engine.apply([(b"a", b"1")], sync=True)
    (tmp_path / "store" / "rows.db").write_bytes(b"no database" * 1000)
    for _ in range(2):
        with pytest.raises(CorruptionError):
            SQLiteEngine(tmp_path / "store")
    (tmp_path / "store" / "rows.db").unlink()
    engine = SQLiteEngine(tmp_path / "store")
    assert all_rows(engine) == {}
    engine.close()


@pytest.mark.slow
def test_a_scan_that_nobody_reads_is_let_go_of(tmp_path: Path) -> None:
    engine = SQLiteEngine(tmp_path)
    engine.apply([(b"a", b"1"), (b"b", b"1")], sync=True)
    begun = engine.scan(b"a", b"c")
    next(begun)
    unread = weakref.ref(engine.scan(b"a", b"c"))
    assert unread() is None
    del begun
    engine.close()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["LOCK", "rows.db"]
