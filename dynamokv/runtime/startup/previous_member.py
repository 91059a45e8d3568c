"""Lets a start wait for the member that this process has just closed in the same data directory.

``close`` returns within two seconds. If the disk is slow, the store then goes on closing in the
background, and keeps its directory locked. A program that restarts its member would be refused,
although it has done nothing wrong. So the process remembers the last member of each directory.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from dynamokv import limits
from dynamokv.errors import DataDirLocked
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.util import forks, real_time

_last_members: Final[WeakValueDictionary[Path, MemberRuntime]] = WeakValueDictionary()
forks.in_child(_last_members.clear)  # a child would never see its parent's close end


def remember(directory: Path | None, member: MemberRuntime) -> None:
    """Note that this member has opened the directory."""
    if directory is not None:
        _last_members[directory.resolve()] = member


def _last_member_of(directory: Path | None) -> MemberRuntime | None:
    return None if directory is None else _last_members.get(directory.resolve())


async def wait_for_close(directory: Path | None, timeout: float) -> None:
    """Wait while the directory's last member is closing. Raises ``DataDirLocked`` at the timeout.
    A member that still serves is not waited for: the directory's lock refuses the second one."""
    previous = _last_member_of(directory)
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    while previous is not None and previous.is_closing:
        if loop.time() > deadline:
            raise DataDirLocked(
                f"data directory {directory} is still locked after {timeout:g} s, because the "
                "member that this process has closed waits for a slow disk: try again later"
            )
        await real_time.sleep(limits.SEEK_SECONDS)
