"""Eager imports for a service that starts as root, and then drops its privileges.

Most modules are imported at their first use, so that an application starts quickly. If only root
can read their files, such an import fails once the service has dropped its privileges. So a process
that runs as root imports them at once, if other users could not read them.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final

PACKAGE: Final = Path(__file__).parent.parent

LEFT_OUT: Final = frozenset(
    {"backup", "bench", "bulk", "cli", "contrib", "import_export", "testing", "typed"}
)
"""The folders that an application imports itself, or that need an optional package."""

STANDARD_MODULES: Final = ("encodings.idna", "shutil", "tomllib", "uuid", "zoneinfo")
"""The modules of the standard library that dynamokv imports only when it needs them."""


def preload_if_private() -> None:
    """Import now what this process could not read as another user."""
    if not hasattr(os, "geteuid") or os.geteuid() != 0:
        return
    if _is_private(Path(getattr(os, "__file__", "/")).parent):
        for name in STANDARD_MODULES:
            with suppress(ImportError):  # a bundled Python may lack it
                import_module(name)
    if _is_private(PACKAGE):
        # ``z85`` encodes the keys of encrypted connections, and is also imported at its first use.
        for name in ("zmq.utils.z85", *_modules_in(PACKAGE, "dynamokv")):
            import_module(name)


def _is_private(folder: Path) -> bool:
    with suppress(OSError):  # no real folder, as in a zip file
        folder = folder.resolve()
        return not all(path.stat().st_mode & stat.S_IXOTH for path in (folder, *folder.parents))
    return False


def _modules_in(folder: Path, package: str) -> Iterator[str]:
    for path in sorted(folder.glob("[a-z]*")):
        if path.suffix == ".py" and path.stem.isidentifier():
            yield f"{package}.{path.stem}"
        elif path.name.isidentifier() and path.name not in LEFT_OUT:
            yield from _modules_in(path, f"{package}.{path.name}")
