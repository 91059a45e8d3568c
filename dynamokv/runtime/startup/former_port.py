"""Port reuse: a member with port 0 listens at its recorded port again, if that is free.

Port 0 means any free port, so each start would give the member a new address. But the ring records
a new address only with a majority of its voters, the members that decide on membership. If all
members took new ports at a restart, their ring could not start one member at a time.

Rules:
    - A copy of the directory takes a new port. At the port of a stopped original, the ring would
      mistake the copy for that member. So a file in the directory, the *stamp*, records the inode
      and the path that the directory had when the member last served at its recorded address. A
      directory that has neither that inode nor that path is a copy.
    - A directory without a stamp counts as the original, unless it holds a store that was set
      aside.
    - The only member of a ring records a new address by itself, and takes any port.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.runtime.startup.set_aside import ADDRESSES
from dynamokv.storage.files import open_private
from dynamokv.util.addresses import split_address

STAMP: Final = "directory.stamp"


def address_to_try(bind: str, directory: Path | None, known: Sequence[str]) -> str:
    """The address to try before ``bind``; empty if there is none. ``known``: the addresses in the
    stored record, this member's first."""
    # There is nothing to try if the port is fixed, if this is the only member of its ring, or if it
    # is no member any more.
    _, fixed_port = split_address(bind)
    if fixed_port or directory is None or len(known) < 2 or not known[0]:
        return ""
    if not is_original(directory):
        return ""
    host, _, _ = bind.rpartition(":")
    _, former_port = split_address(known[0])
    return f"{host}:{former_port}"


def stamp(directory: Path) -> None:
    """Note that this directory is the member's own."""
    flags = os.O_RDWR | os.O_NOFOLLOW
    # Errors are ignored, because a member on a full disk has to start, so that keys can be deleted.
    with suppress(OSError), os.fdopen(open_private(directory / STAMP, flags), "r+b") as file:
        if file.read() != (text := b"%s %s\n" % _identity(directory)):
            file.seek(0)
            file.write(text)
            file.truncate()


def _identity(directory: Path) -> tuple[bytes, bytes]:
    return b"%d" % directory.stat().st_ino, os.fsencode(directory.resolve())


def is_original(directory: Path) -> bool:
    """Whether the member has last served from this very directory, so that it is no copy."""
    # The stamp is not synced, so a power cut may leave it empty.
    with suppress(OSError):
        if text := (directory / STAMP).read_bytes():
            inode, _, path = text.removesuffix(b"\n").partition(b" ")
            return not {inode, path}.isdisjoint(_identity(directory))
    # There is no stamp. The directory is the original, unless it is the folder into which a removed
    # member's store was moved. Only such a folder has the file ``ADDRESSES``.
    return not (directory / ADDRESSES).exists()
