"""``python -m tests.changed BASE``: run all tests of the folders that differ from a commit.

``tests/`` mirrors the package, so a file's tests are in the nearest such folder that has any.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.documents import ROOT


def changed_files(root: Path, base: str) -> list[str]:
    """Those that differ from the commit, and those that git does not know yet."""
    commands = (
        ["diff", "--name-only", "--no-renames", "-z", base, "--"],
        ["ls-files", "--others", "--exclude-standard", "-z"],
    )
    names = "".join(subprocess.check_output(["git", *it], cwd=root, text=True) for it in commands)
    return names.split("\0")[:-1]


def paths_to_test(root: Path, files: Iterable[str]) -> list[str]:
    """What pytest is given. The tests directly in ``tests/`` stand for all that has no folder
    there, such as the manual."""
    found: set[Path] = set()
    for file in files:
        folder = (root / "tests" / re.sub(r"^(dynamokv|tests)/", "", file)).parent
        while not any(folder.rglob("test_*.py")):
            folder = folder.parent
        found |= set(folder.glob("test_*.py")) if folder == root / "tests" else {folder}
    return sorted(str(it.relative_to(root)) for it in found if found.isdisjoint(it.parents))


def main(base: str, *options: str) -> int:
    """The exit code of pytest, which gets the options."""
    try:
        paths = paths_to_test(ROOT, changed_files(ROOT, base))
    except OSError, subprocess.CalledProcessError:
        sys.exit(f"git cannot compare the checkout with {base}: set BASE to a commit")
    if not paths:
        sys.stderr.write(f"Nothing differs from {base}. BASE=main compares with that branch.\n")
        return 0
    sys.stderr.write(f"Testing {' '.join(paths)}\n")
    return subprocess.call([sys.executable, "-m", "pytest", *options, *paths], cwd=ROOT)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
