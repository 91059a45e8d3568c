"""Checks that the library which an adapter needs is installed, and is recent enough.

pip enforces the version bounds of an extra, such as ``dynamokv[celery]``, only for users who
install that extra. Most applications have the library already, in a release that may be too old. So
the release is checked when the adapter is imported, and the error says what to install.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata
from typing import Final

OLDEST: Final = {
    "cachelib": ("cachelib", "0.9"),
    "celery": ("celery", "5.4"),
    "channels": ("channels", "4.2.1"),
    "flask-caching": ("flask-caching", "2.3"),
    "key-value": ("py-key-value-aio", "0.3"),
    "limits": ("limits", "4.1"),
    "opentelemetry": ("opentelemetry-instrumentation", "0.54b0"),
    "socketio": ("python-socketio", "5.15.1"),
}
"""The library of each extra, and its oldest release that works, as in ``pyproject.toml``."""


@contextmanager
def extra(name: str) -> Iterator[None]:
    """Surrounds the imports of an extra's library. Raises ``ImportError`` if the library is missing
    or too old."""
    library, oldest = OLDEST[name]
    cure = f"pip install 'dynamokv[{name}]'"
    try:
        installed = metadata.version(library) or oldest
    except metadata.PackageNotFoundError:
        installed = oldest  # a frozen application has its libraries without their metadata
    if _numbers(installed) < _numbers(oldest):
        raise ImportError(f"dynamokv needs {library} {oldest} or newer, not {installed}: {cure}")
    try:
        yield
    except ImportError as error:
        raise type(error)(f"{error}: {cure}", name=error.name) from error


def _numbers(release: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", release)]
