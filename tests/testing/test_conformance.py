"""The conformance tests catch wrong engines. Each is a right one with one plausible mistake."""

from __future__ import annotations

import runpy
import sqlite3
from pathlib import Path

import pytest

import dynamokv
from dynamokv.testing import EngineConformance
from tests.documents import ROOT, python_blocks, run_python

_GUIDE = next(python_blocks((ROOT / "docs/guides/engines.md").read_text("utf-8"))).code
SQLITE = _GUIDE.partition("with dynamokv.join")[0] + "Engine = SQLiteEngine"

LOG = """
import ast, os
import dynamokv

class Engine:
    forgot = congested = False

    def __init__(self, directory):
        directory.mkdir(parents=True, exist_ok=True)
        self.lock, self.rows, self.failed = dynamokv.DirectoryLock(directory), {}, False
        self.log = open(directory / "log", "ab+", buffering=0)
        self.log.seek(0)
        *lines, torn = self.log.read().split(b"\\n")
        self.log.truncate(self.log.tell() - len(torn))
        for line in lines:
            self.change(ast.literal_eval(line.decode()))

    def change(self, batch):
        rows = {**self.rows, **dict(batch)}
        self.rows = {key: value for key, value in rows.items() if value is not None}

    def apply(self, batch, *, sync):
        if self.failed:
            raise dynamokv.StorageError("an earlier write failed")
        line = b"%r\\n" % batch
        if self.log.write(line) < len(line):
            self.failed = True
            raise dynamokv.DiskFull("the disk is full")
        self.change(batch)

    def get(self, key): return self.rows.get(key)
    def scan(self, start, end): return iter(sorted(r for r in self.rows.items() if start <= r[0] < end))
    def drop(self, start, end): self.apply([(key, None) for key, _ in self.scan(start, end)], sync=True)
    def head(self, key): return self.get(key) and self.get(key)[:192]
    def scan_heads(self, start, end): return self.scan(start, end)
    def walk_heads(self, start, end, *, reverse): return iter(sorted(self.scan(start, end), reverse=reverse))
    def flush(self): pass
    def stats(self): return {"rows": len(self.rows), "storage_bytes": self.log.tell()}
    def close(self): self.log.close(); self.lock.release()
"""  # noqa: E501

SCAN = "return iter(self.query(sql, start, end))"
GET = "return rows[0][0] if rows else None"
ROWS = "for key, value in batch:"
CONNECT = "check_same_thread=False"
APPEND = "if self.log.write(line) < len(line):"
REPLACE = 'db.execute("REPLACE INTO rows VALUES (?, ?)", (key, value))'

MISTAKES = {
    "scan is a generator": (SQLITE, SCAN, "yield from self.query(sql, start, end)", "moment"),
    "scan is a live cursor": (SQLITE, SCAN, "return self.db.execute(sql, (start, end))", "moment"),
    "scan returns a list": (SQLITE, SCAN, "return self.query(sql, start, end)", "new_store"),
    "scan includes its end": (SQLITE, "key < ?", "key <= ?", "byte_order"),
    "scan is not sorted": (SQLITE, "ORDER BY key", "ORDER BY rowid", "byte_order"),
    "scan has a limit": (SQLITE, "ORDER BY key", "ORDER BY key LIMIT 1000", "many_rows"),
    "an empty value deletes": (SQLITE, "if value is None", "if not value", "any_bytes"),
    "get returns a view": (SQLITE, GET, "return rows and memoryview(rows[0][0])", "any_bytes"),
    "keys are cut": (SQLITE, REPLACE, REPLACE.replace("key,", "key[:511],"), "may_be_long"),
    "deletes come last": (
        SQLITE, ROWS, "for key, value in sorted(batch, key=lambda row: not row[1]):", "last_row"
    ),
    "one thread only": (SQLITE, CONNECT, "", "another_thread"),
    "each row commits": (SQLITE, CONNECT, f"{CONNECT}, isolation_level=None", "crash_during"),
    "a failure keeps half": (SQLITE, CONNECT, f"{CONNECT}, isolation_level=None", "disk_refuses"),
    "nothing commits": (SQLITE, "with self.lock, self.db:", "with self.lock:", "synced_rows"),
    "errors are SQLite's": (SQLITE, "except sqlite3.Error", "except KeyError", "disk_refuses"),
    "no lock": (SQLITE, "DirectoryLock(directory)", "DirectoryLock(directory); self.directory_lock.release()", "once_at"),  # noqa: E501
    "no size": (SQLITE, '"storage_bytes"', '"size"', "stats"),
    "a head has another length": (LOG, "[:192]", "[:200]", "a_head"),
    "heads are never reversed": (LOG, ", reverse=reverse", "", "a_head"),
    "the log is buffered": (LOG, "buffering=0", "buffering=1 << 20", "synced_rows"),
    "a short write passes": (LOG, APPEND, "if not self.log.write(line):", "disk_refuses"),
    "writes follow a torn one": (LOG, "self.failed = True", "pass", "disk_refuses"),
    "a failed write shows": (LOG, "self.failed = True", "self.change(batch)", "disk_refuses"),
    "replay skips deletes": (
        LOG, "ast.literal_eval(line.decode())", "[r for r in ast.literal_eval(line.decode()) if r[1] is not None]", "reopening"  # noqa: E501
    ),
    "drop is in memory": (LOG, "self.apply([(key, None) for key, _ in self.scan(start, end)], sync=True)", "self.change([(key, None) for key, _ in self.scan(start, end)])", "stays_gone"),  # noqa: E501
    "readers see a gap": (
        LOG, APPEND, f"kept, self.rows = self.rows, {{}}; os.sched_yield(); self.rows = kept\n        {APPEND}", "during_writes"  # noqa: E501
    ),
}  # fmt: skip


def run_one(source: str, words: str, folder: Path) -> None:
    """Run the conformance test with these words in its name on the engine of this source."""
    (folder / "stores").mkdir(parents=True)
    (folder / "engine.py").write_text(source)
    engine = runpy.run_path(str(folder / "engine.py"))["Engine"]
    tests = type("Tests", (EngineConformance,), {"engine": engine})()
    [name] = [name for name in dir(tests) if name.startswith("test_") and words in name]
    try:
        getattr(tests, name)(folder / "stores")
    finally:
        tests.teardown_method()


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_is_caught(mistake: str, tmp_path: Path) -> None:
    source, right, wrong, words = MISTAKES[mistake]
    assert source.count(right) == 1
    if source is LOG:  # the other one passes them all in tests/storage/test_guide_engine.py
        run_one(source, words, tmp_path / "right")
    failures = (AssertionError, SyntaxError, dynamokv.StorageError, sqlite3.ProgrammingError)
    with pytest.raises(failures):
        run_one(source.replace(right, wrong), words, tmp_path / "wrong")


def test_a_class_without_an_engine_says_so(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"EngineConformance\.engine"):
        EngineConformance().test_rows_are_visible_once_applied(tmp_path)


@pytest.mark.slow
def test_the_package_needs_no_pytest(tmp_path: Path) -> None:
    script = "import sys; sys.modules['pytest'] = None; from dynamokv.testing import *; "
    run = run_python("-c", script + "print(EngineConformance.durable)", cwd=tmp_path)
    assert run.stdout == "True\n", run.stderr
