"""The private folder of a user, for the files that have no place in a data directory."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import ConfigError

IN_MEMORY: Final = Path("/dev/shm")
"""A file system without a disk, on Linux."""


def folder_of_user(
    parent: Path, user: int | None = None, *, create: bool = True, otherwise: str = "set a data_dir"
) -> Path:
    """A folder that only one user may enter: by default, the user of this process.

    Raises:
        ConfigError: it cannot be used. ``otherwise`` tells the user how to do without it.
    """
    user = os.getuid() if user is None else user
    if not os.access(parent, os.W_OK):
        parent = Path(os.environ.get("TMPDIR") or "/tmp")
    folder = parent / f"dynamokv-{user}"
    try:
        _check_private(folder, user, create=create)
    except OSError as error:
        raise ConfigError(
            f"a shared member needs the directory {folder}, which cannot be created: "
            f"{error.strerror}. Set TMPDIR to a writable directory with a short path, the same in "
            f"all its processes, or {otherwise}"
        ) from error
    return folder


def _check_private(folder: Path, user: int, *, create: bool) -> None:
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
