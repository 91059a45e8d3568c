"""``python -m tests.constraints``: write the versions of all development packages.

``locked.txt`` serves every supported Python and system. A version in it stays for as long as
``pyproject.toml`` allows it; delete the file to take the newest of each. ``lowest.txt`` has the
lower bounds of the library and its adapters, because a bound that was never tried is a guess.
"""

import subprocess
import sys
import tomllib

from packaging.requirements import Requirement

from tests.documents import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
EXTRAS = PROJECT["optional-dependencies"]
FOLDER = ROOT / "constraints"

TOOLS = ["granian>=2", "hypercorn", "setuptools", "uwsgi>=2.0.28"]
"""What the Makefile installs besides the extras."""

ADAPTERS = [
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
"""The extras whose libraries are taken at their oldest, even if other tests need more."""

FOR_ADAPTERS = ["httpx", "httpx2", "redis", "setuptools", "uvicorn"]
"""What the tests of the adapters need besides, in any version."""


def requirements(extras):
    """Those of the library and of these extras, without the references to other extras."""
    texts = [*PROJECT["dependencies"], *(text for name in extras for text in EXTRAS[name])]
    return [text for text in texts if not text.startswith("dynamokv")]


def locked():
    return requirements(EXTRAS) + TOOLS


def lowest():
    by_name = {Requirement(text).name: text for text in requirements(["test", *ADAPTERS])}
    del by_name["django-redis"]  # it needs a newer Django
    return [text.replace(">=", "==", 1) for text in by_name.values()] + FOR_ADAPTERS


def write(name, texts):
    oldest = PROJECT["requires-python"].removeprefix(">=")
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--quiet", "--universal"]
    command += [f"--python-version={oldest}", "--no-annotate", "--custom-compile-command=make lock"]
    subprocess.run([*command, "-o", FOLDER / name], input="\n".join(texts), text=True, check=True)


if __name__ == "__main__":
    write("locked.txt", locked())
    write("lowest.txt", lowest())
