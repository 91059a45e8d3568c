"""``python -m tests.versions lowest|newest FOLDER``: an environment at one end of what
``pyproject.toml`` allows, for a slice of the tests.

Users get whatever versions their other packages leave: a lower bound that was never tried is a
guess. ``lowest`` is the oldest Python that is installed and supported, with the lowest version of
each package; ``newest`` is the other end of both.

Rules:
    - Wheels only, from wherever pip looks on this machine.
    - The library itself is not installed: tests find the checkout.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, Final, Literal

from tests.simulation.second_python import ROOT, candidates, others, python_in

End = Literal["lowest", "newest"]

_LOWEST: Final = re.compile(r">=\s*([\w.]+)(\s*,\s*<\s*[\w.]+)?")


def requirements(project: dict[str, Any], end: End) -> list[str]:
    """What the library and its tests need, with exact versions for ``lowest``."""
    extras = project["optional-dependencies"]
    needed = [*project["dependencies"], *extras["test"]]
    if end == "newest":
        return needed
    # Users may have an older Flask than the other tests need, and its sessions behave differently.
    needed = [text for text in needed if not text.startswith("flask>")] + extras.get("flask", [])
    exact = [_LOWEST.sub(r"==\1", text, count=1) for text in needed]
    unbound = [text for text in exact if "==" not in text]
    if unbound:
        raise ValueError(f"without a lowest version: {', '.join(unbound)}")
    return exact


def interpreter(project: dict[str, Any], end: End) -> str:
    """The oldest or the newest Python here that the library supports; this one, if it says so of
    none."""
    found = {_version(path): path for path in (*others(candidates()), sys.executable)}
    known = [
        n for n in found if f"Programming Language :: Python :: 3.{n}" in project["classifiers"]
    ]
    if not known:
        return sys.executable
    return found[min(known) if end == "lowest" else max(known)]


def _version(path: str) -> int:
    look = "import sys; print(sys.version_info[1])"
    return int(subprocess.run([path, "-c", look], check=True, capture_output=True).stdout)


def main(arguments: list[str]) -> int:
    """Make the environment, and say what is in it."""
    end: End = "lowest" if arguments[0] == "lowest" else "newest"
    folder = Path(arguments[1])
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    shutil.rmtree(folder, ignore_errors=True)
    subprocess.run([interpreter(project, end), "-m", "venv", "--without-pip", folder], check=True)
    pip = [sys.executable, "-m", "pip", "--python", str(python_in(folder))]
    install = [*pip, "install", "-q", "--only-binary", ":all:", *requirements(project, end)]
    subprocess.run(install, check=True)
    found = subprocess.run([*pip, "freeze"], check=True, capture_output=True, text=True).stdout
    python = f"Python 3.{_version(str(python_in(folder)))}"
    sys.stdout.write(f"{folder.name}: {python}, {', '.join(found.split())}\n")
    (folder / ".ready").touch()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
