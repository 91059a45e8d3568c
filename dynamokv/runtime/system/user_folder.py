"""The private folder of a user, for the files that have no place in a data directory."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import ConfigError

IN_MEMORY: Final = Path("/dev/shm")
"""A file system without a disk, on Linux."""


def folder_of_user(parent: Path, user: int | None = None, *, create: bool = True) -> Path:
    """A folder that only one user may enter: by default, the user of this process."""
    user = os.getuid() if user is None else user
    if not os.access(parent, os.W_OK):
        parent = Path(os.environ.get("TMPDIR") or "/tmp")
    folder = parent / f"dynamokv-{user}"
    if create:
        with suppress(FileExistsError):
            folder.mkdir(mode=0o700)
            if user != os.getuid():
                os.lchown(folder, user, -1)
    with suppress(FileNotFoundError):
        state = folder.stat(follow_symlinks=False)
        if state.st_uid != user or state.st_mode & 0o077:
            raise ConfigError(
                f"the directory {folder} is open to other users, or belongs to another user: "
                "move it aside"
            )
    return folder
