"""Small disks for tests of the simulated disk, and what is left of them."""

from __future__ import annotations

from pathlib import Path

from xxhash import xxh3_128

from dynamokv.testing.disk import SimulatedAppendFile, SimulatedDisk
from dynamokv.testing.disk_image import Image, Inode, Node
from dynamokv.testing.disk_loss import Kill, Loss, PowerCut
from dynamokv.testing.simulation.machine import Machine

HERE = Path("/store")
FILE = HERE / "file"

NOTHING = PowerCut(contents=0.0, names=0.0)
NAMES = PowerCut(contents=0.0, names=1.0)
CONTENTS = PowerCut(contents=1.0, names=0.0)
ALL = PowerCut(contents=1.0, names=1.0)


def new_disk(sector_bytes: int = 512) -> SimulatedDisk:
    disk = SimulatedDisk(sector_bytes=sector_bytes)
    disk.make_dir(HERE)
    return disk


def write(disk: SimulatedDisk, path: Path, *pieces: bytes) -> SimulatedAppendFile:
    file = disk.open_append(path)
    for piece in pieces:
        file.append(piece)
    return file


def durable(disk: SimulatedDisk, path: Path, content: bytes) -> SimulatedAppendFile:
    file = write(disk, path, content)
    file.sync()
    disk.sync_dir(path.parent)
    return file


def error_of(file: SimulatedAppendFile, data: bytes) -> int | None:
    try:
        file.append(data)
    except OSError as error:
        return error.errno
    return None


def left(disk: SimulatedDisk, loss: Loss) -> dict[str, bytes]:
    return {path.name: content for path, content in disk.survivor(loss).contents().items()}


def fingerprint_of(image: Image) -> bytes:
    """A hash of the visible and the durable state: equal for equal disks."""
    digest = xxh3_128()
    seen: dict[int, int] = {}

    def add(*values: object) -> None:
        digest.update(repr(values).encode())

    def visit(node: Node | None) -> None:
        if node is None or id(node) in seen:
            add(-1 if node is None else seen[id(node)])
            return
        seen[id(node)] = len(seen)
        if isinstance(node, Inode):
            # The changes alone do not show what a failed sync has dropped.
            add(len(node.visible), len(node.durable), node.changes)
            digest.update(node.visible)
            digest.update(node.durable)
            return
        for names in (node.visible, node.durable):
            add(sorted(names))
            for name in sorted(names):
                visit(names[name])

    visit(image.root)
    for step in image.journal:
        add(len(step))
        for entry in step:
            visit(entry.directory)
            add(entry.name)
            visit(entry.node)
    return digest.digest()


def crash_at_call(
    machine: Machine, calls: int, loss: Loss | None = None, share: float = 0.0
) -> None:
    """End the process at its disk call that is this many from now. If it is an append, this
    ``share`` of it is done. The disk then has the given loss, by default that of a kill."""
    assert isinstance(machine.disk, SimulatedDisk), "a disk of rows has no calls"
    machine.loss = loss or Kill()
    machine.disk.crash_at = machine.disk.calls + calls
    machine.disk.crash_share = share
