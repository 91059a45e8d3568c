"""The request of ``drain`` to a member that has no local socket: one that is not shared, or is
still joining.

The command ``drain`` asks a member to give its data to the others before its host stops. The
request is a file in the data directory, which the member polls. So the command needs no address and
no secret, and only a user who could delete the member's data can make the request.

Rules:
    - A request holds while the command has a lock on the file. So the file of a command that was
      killed drains no later member.
    - Both sides only append to the file. The command writes ``?``. The member writes ``.`` at each
      poll, as a sign of life, and finally its result and a line feed.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.storage.files import open_private, owner_of, whose
from dynamokv.util.flock import try_flock
from dynamokv.util.system import IS_POSIX, fcntl

DRAIN: Final = "DRAIN.lock"

POLL_SECONDS: Final = 0.05
"""Interval of the command's polls for an answer."""


class DrainRequest:
    """The request file in a data directory. A member without a data directory gets no requests."""

    def __init__(self, directory: Path | None) -> None:
        self._path = directory.resolve() / DRAIN if IS_POSIX and directory else None

    # --- for the member ---------------------------------------------------------------------------

    def acknowledge(self) -> bool:
        """Whether a command waits for an answer. If so, append a sign of life for it."""
        return self._append(".")

    def answer(self, result: str) -> None:
        self._append(f"{result}\n")

    def _append(self, text: str) -> bool:
        # On a frozen file system, an open for writing blocks if the kernel has not cached the name.
        if self._path is None or not os.path.lexists(self._path):
            return False
        flags = os.O_RDWR | os.O_APPEND | os.O_CLOEXEC | os.O_NOFOLLOW
        is_awaited = False
        with suppress(OSError), os.fdopen(os.open(self._path, flags), "r+b", 0) as file:
            # A command waits if it holds its lock, and no result has been written since its ``?``.
            has_command = not try_flock(file.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
            is_awaited = has_command and not file.read().endswith(b"\n")
            if is_awaited:
                # If this write fails on a full disk, ``is_awaited`` stays true, so the member still
                # drains.
                file.write(text.encode())
        return is_awaited

    # --- for the command --------------------------------------------------------------------------

    async def ask(self, patience: float) -> str | None:
        """The member's result; None once it has given no sign of life for ``patience`` seconds.

        Raises:
            StorageError: the file cannot be written.
        """
        path = self._path
        # ``owner_of`` is None if the directory is missing, or cannot be seen.
        if path is None or owner_of(path.parent) is None:
            return None
        try:
            descriptor = open_private(path, os.O_RDWR | os.O_APPEND | os.O_NOFOLLOW)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_SH)
                os.write(descriptor, b"?")
                return await _answer_in(descriptor, patience)
            finally:
                if try_flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB):  # no other command waits
                    path.unlink(missing_ok=True)
                os.close(descriptor)
        except OSError as error:
            text = f"{path} cannot be written: {error.strerror}{whose(error)}"
            raise StorageError(text) from error


async def _answer_in(descriptor: int, patience: float) -> str | None:
    clock = asyncio.get_running_loop().time
    said = b""
    until = clock() + patience
    while b"\n" not in said:
        if clock() > until:
            return None
        await asyncio.sleep(POLL_SECONDS)
        if more := os.read(descriptor, 4096):
            said += more
            until = clock() + patience
    return said.partition(b"\n")[0].lstrip(b".?").decode(errors="replace")
