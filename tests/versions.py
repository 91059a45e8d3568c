"""``python -m tests.versions lowest|newest|nogil FOLDER``: an environment at one end of what
``pyproject.toml`` allows, for a slice of the tests.

Users get whatever versions their other packages leave: a lower bound that was never tried is a
guess. ``lowest`` is the oldest Python that is installed and supported, with the lowest version of
each package; ``newest`` is the other end of both. ``nogil`` is free-threaded Python; where that
is not installed, no environment is made.

Rules:
    - Wheels only, from wherever pip looks on this machine. Only for ``nogil``, a package without
      a wheel is compiled.
    - Tests find the library in the checkout. ``lowest`` installs it for its entry points.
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

FREE_THREADED: Final = "python3.14t"

ADAPTERS: Final = [
    "cachelib",
    "celery",
    "channels",
    "django",
    "fastapi",
    "flask",
    "flask-caching",
    "key-value",
    "limits",
    "opentelemetry",
    "socketio",
]
"""The extras whose libraries ``lowest`` takes at their oldest, even if other tests need more."""

FOR_ADAPTERS: Final = ("httpx", "httpx2", "redis", "uvicorn")
"""What the tests of the adapters import besides, in any version."""

_LOWEST: Final = re.compile(r">=\s*([\w.]+)(\s*,\s*<\s*[\w.]+)?")


def requirements(project: dict[str, Any], end: End) -> list[str]:
    """What the library and its tests need, with exact versions for ``lowest``."""
    extras = project["optional-dependencies"]
    needed = [*project["dependencies"], *extras["test"]]
    if end == "newest":
        return needed
    needed += [text for name in ADAPTERS for text in extras.get(name, []) if "dynamokv" not in text]
    by_name = {text.partition(">")[0]: text for text in needed}
    exact = [_LOWEST.sub(r"==\1", text, count=1) for text in by_name.values()]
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


def free_threaded() -> str | None:
    """The free-threaded Python on the PATH, if it runs: a version manager's shim may not."""
    path = shutil.which(FREE_THREADED)
    runs = path and subprocess.run([path, "-V"], check=False, capture_output=True).returncode == 0
    return path if runs else None


def free_threaded_requirements(project: dict[str, Any]) -> list[str]:
    """What the library and pytest need. Other test packages would turn the GIL back on."""
    tools = project["optional-dependencies"]["test"]
    return [*project["dependencies"], *(t for t in tools if t.startswith(("pytest", "hypothesis")))]


def make(folder: Path, python: str, *packages: str, own_pip: bool = False) -> None:
    """Make the environment, and say what is in it. ``packages`` are arguments of pip."""
    if own_pip:
        venv, pip = [], [str(python_in(folder)), "-m", "pip"]
    else:
        venv = ["--without-pip"]
        pip = [sys.executable, "-m", "pip", "--python", str(python_in(folder))]
    subprocess.run([python, "-m", "venv", *venv, folder], check=True)
    subprocess.run([*pip, "install", "-q", *packages], check=True)
    found = subprocess.run([*pip, "freeze"], check=True, capture_output=True, text=True).stdout
    sys.stdout.write(f"{folder.name}: Python 3.{_version(python)}, {', '.join(found.split())}\n")
    (folder / ".ready").touch()


def main(arguments: list[str]) -> int:
    folder = Path(arguments[1])
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    shutil.rmtree(folder, ignore_errors=True)
    if arguments[0] != "nogil":
        end: End = "lowest" if arguments[0] == "lowest" else "newest"
        packages = requirements(project, end)
        if end == "lowest":
            packages += [*FOR_ADAPTERS, "--editable", str(ROOT)]
        make(folder, interpreter(project, end), "--only-binary=:all:", "--no-compile", *packages)
    elif python := free_threaded():
        # An older pip installs wheels that were built for Python with a GIL.
        make(folder, python, "--prefer-binary", *free_threaded_requirements(project), own_pip=True)
    else:
        sys.stdout.write(f"SKIPPED, nothing was tested: {FREE_THREADED} is not on the PATH\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
