"""The memory limit of this process's container: that of its control group (cgroup) on Linux.

The kernel kills a process at that limit, without first making an allocation fail. The limit cannot
be seen in the size of the machine's memory or of ``/dev/shm``, although files in memory count
towards it.

Rules:
    - The limit is the lowest of those of the process's group and of all visible groups above it.
      Both cgroup v1 and v2 are read.
    - A file that cannot be read counts as no limit.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

from dynamokv.util.classes import NamedTuple

PROC = Path("/proc/self")

UNLIMITED_BYTES: Final = 1 << 60
"""cgroup v1 shows the absence of a limit as a number near 2**63."""


class _Mount(NamedTuple):
    """A line of ``mountinfo``. ``root`` is the folder of the file system that is at ``point``."""

    root: str
    point: str
    kind: str
    options: list[str]


def memory_limit() -> int | None:
    """The limit in bytes; None if there is none."""
    limits: list[int] = []
    for line in _text(PROC / "cgroup").splitlines():
        # A line is "id:controllers:group". In version 2, it names no controllers.
        controllers, _, group = line.partition(":")[2].partition(":")
        if not controllers:
            limits += _limits(group, "cgroup2", "memory.max")
        elif "memory" in controllers.split(","):
            limits += _limits(group, "cgroup", "memory.limit_in_bytes")
            # This also has the limits of the groups above, which a container cannot see.
            limits += _limits(group, "cgroup", "memory.stat", "hierarchical_memory_limit ")
    return min((limit for limit in limits if 0 < limit < UNLIMITED_BYTES), default=None)


def is_in_memory(directory: Path) -> bool:
    """Whether the files of this directory take memory, and no disk."""
    path = Path(os.path.realpath(directory))
    above = [mount for mount in _mounts() if path.is_relative_to(mount.point)]
    # If several file systems are mounted at one point, the last hides the others.
    nearest = max(reversed(above), key=lambda mount: len(mount.point), default=None)
    return nearest is not None and nearest.kind in ("tmpfs", "ramfs")


def _limits(group: str, kind: str, file: str, label: str = "") -> Iterator[int]:
    """The numbers in this file of a group, and of the groups above it. With ``label``, only the
    number on the line that begins with it."""
    path = PurePosixPath(group)
    for mount in _mounts():
        if mount.kind == kind and (kind == "cgroup2" or "memory" in mount.options):
            # A mount may show only a part of the tree: with the root "/docker", the group
            # "/docker/a" is its folder "a". For a group outside that part, read the mount's top.
            is_below = path.is_relative_to(mount.root) and ".." not in path.parts
            below = path.relative_to(mount.root) if is_below else PurePosixPath()
            for folder in (below, *below.parents):
                text = _text(Path(mount.point, folder, file))
                yield from map(int, re.findall(rf"(?m)^{label}([0-9]+)$", text))


def _mounts() -> Iterator[_Mount]:
    for line in _text(PROC / "mountinfo").splitlines():
        # id, parent, device, root, mount point, ... - kind, source, options
        of_mount, _, of_file_system = line.partition(" - ")
        try:
            _, _, _, root, point, *_ = of_mount.split(" ")
            kind, _, options, *_ = of_file_system.split(" ")
        except ValueError:  # too few fields
            continue
        yield _Mount(_unescaped(root), _unescaped(point), kind, options.split(","))


def _unescaped(path: str) -> str:
    """The kernel writes spaces and backslashes in octal."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path)


def _text(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
