"""Faults for a storage engine that uses the real file system: a crash, and a full disk.

A *crash image* is a copy of the directory of an open store. It has what a killed process would
leave. It also has writes that were never synced, so it cannot show what a power cut would lose.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

IMAGES_MAX: Final = 12
"""The most crash images that are taken during one call. Each costs a copy, and an opening of the
engine."""

COPIES_MAX: Final = 200
"""The most attempts to take one image. A copy is repeated if the engine's own threads have changed
its files meanwhile."""


def crash_image(directory: Path, target: Path) -> Path:
    """Copy a directory as it is at one moment, and return the copy."""
    for _ in range(COPIES_MAX):
        before = _file_states(directory)
        # Another process copies, because closing a file in this process would release the engine's
        # POSIX locks on that file.
        copy = subprocess.run(["cp", "-R", directory, target], capture_output=True, check=False)
        if copy.returncode == 0 and _file_states(directory) == before:
            return target
        shutil.rmtree(target, ignore_errors=True)
    raise AssertionError(f"{directory} never stops changing, or cannot be copied: {copy.stderr!r}")


def crash_images_during(call: Callable[[], object], directory: Path, folder: Path) -> list[Path]:
    """Run ``call``, and put a crash image into ``folder`` whenever it has changed a file. A
    profiler hook looks for such changes each time that any function returns."""
    images: list[Path] = []
    last = _file_states(directory)

    def on_event(frame: object, event: str, result: object) -> None:
        nonlocal last
        is_due = event.endswith("return") and len(images) < IMAGES_MAX
        if is_due and (now := _file_states(directory)) != last:
            last = now
            images.append(crash_image(directory, folder / f"crash-{len(images)}"))

    profiler = sys.getprofile()
    sys.setprofile(on_event)
    try:
        call()
    finally:
        sys.setprofile(profiler if callable(profiler) else None)
    return images


def _file_states(directory: Path) -> dict[Path, tuple[int, int, int]]:
    states = {}
    with suppress(OSError):  # a file has just gone, so the next look differs anyway
        for path in directory.rglob("*"):
            found = path.stat()
            states[path] = found.st_ino, found.st_size, found.st_mtime_ns
    return states


@contextmanager
def files_limited_to(size_bytes: int) -> Iterator[None]:
    """Within the block, every write of this process fails if it would make a file larger than
    ``size_bytes``. This imitates a full disk."""
    import resource  # only POSIX has it, and this module has to import everywhere

    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
