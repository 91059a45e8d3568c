"""Another git revision of dynamokv, to be measured by today's benchmarks and interpreter.

Such a benchmark may use only those names of dynamokv that both revisions have.
"""

from __future__ import annotations

import compileall
import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks.harness.figures import progress
from dynamokv.bench.child import ROOT


def exists(revision: str) -> bool:
    """Whether git is installed, and finds the package in this revision of the checkout."""
    if revision.startswith("-") or not shutil.which("git"):
        return False
    command = ["git", "cat-file", "-e", f"{revision}:dynamokv"]
    return subprocess.call(command, cwd=ROOT, stderr=subprocess.DEVNULL) == 0


@contextlib.contextmanager
def unpacked(revision: str) -> Iterator[Path]:
    """A temporary folder with the revision's package and today's benchmarks, for ``Processes``."""
    progress(f"unpacking {revision}")
    with tempfile.TemporaryDirectory("", "dynamokv-bench-") as folder:
        root, archive = Path(folder), Path(folder, "source.zip")
        command = ["git", "archive", "-0", f"--output={archive}", revision, "dynamokv"]
        subprocess.run(command, cwd=ROOT, check=True)
        shutil.unpack_archive(archive, root)
        shutil.copytree(ROOT / "benchmarks", root / "benchmarks")
        shutil.copytree(ROOT / "dynamokv/bench", root / "dynamokv/bench", dirs_exist_ok=True)
        compileall.compile_dir(root, quiet=1)  # Otherwise each child might compile it.
        yield root
