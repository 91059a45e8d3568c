"""Crash simulation: the data that survives on a simulated disk after its process has ended, or its
power has failed.

The model follows "All File Systems Are Not Created Equal" (Pillai et al., OSDI 2014): contents and
names are lost independently, a write tears between sectors, and a file system guarantees no order
of its own.

A file (``Inode``) has its ``durable`` content, and the ``changes`` since its last sync. A share of
these changes is measured by their ``weight``: the length of a write, or 1 for a resize. The disk's
``journal`` has the unsynced changes of names, in atomic *steps*.

Rules:

- Synced changes survive everything.
- Each file and each directory is independent. A name may survive without the content of its file,
  and the other way round.
- A change of names, such as a rename, is atomic. If it changes two directories, a ``PowerCut``
  keeps it only if it also keeps the earlier steps of both directories.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from typing import Final

from dynamokv.testing.disk_image import (
    Directory,
    FileWrite,
    Image,
    Inode,
    NameChange,
    Names,
    Node,
    Resize,
    Step,
)


@dataclass(frozen=True, slots=True)
class Kill:
    """The process was killed. The kernel still has all changes: they are visible, and still
    unsynced."""


@dataclass(frozen=True, slots=True)
class PowerCut:
    """The power failed while the unsynced changes were being written, in order. ``contents`` is the
    share of each file's changes that reached the disk, and ``names`` is the share of each
    directory's changes. A write that was interrupted is torn at a sector."""

    contents: float
    names: float


@dataclass(frozen=True, slots=True)
class Scatter:
    """The power failed, and the disk had written in any order. Each sector of a file has the state
    after any of its writes, independently of its neighbours. The file gets any of the lengths that
    it has had since its last sync, and unwritten parts are zeros or the old bytes. Any subset of a
    directory's unsynced steps may survive. The same seed makes the same choices."""

    seed: int


Loss = Kill | PowerCut | Scatter

USUAL_LOSSES: Final[tuple[Loss, ...]] = (
    Kill(),
    PowerCut(contents=0.0, names=0.0),
    PowerCut(contents=0.0, names=1.0),
    PowerCut(contents=1.0, names=0.0),
    PowerCut(contents=1.0, names=1.0),
    PowerCut(contents=0.5, names=1.0),
    Scatter(0),
    PowerCut(contents=0.9, names=0.5),
    PowerCut(contents=0.2, names=1.0),
)
"""The losses that are most likely to reveal a bug come first. After ``Kill``, four power cuts keep
the unsynced contents and names completely or not at all, in every combination."""


def losses() -> Iterator[Loss]:
    """The usual losses, then random ones without end."""
    yield from USUAL_LOSSES
    yield from map(Scatter, count(1))


def survivor(image: Image, loss: Loss, sector_bytes: int) -> Image:
    """The disk that the next process finds. ``image`` is not changed."""
    if isinstance(loss, Kill):
        return image.copy()
    if isinstance(loss, PowerCut):
        cut = loss

        def content(inode: Inode) -> bytes:
            return first_part(inode, cut.contents, sector_bytes)

        steps = _first_steps(image.journal, cut.names)
    else:
        rng = random.Random(loss.seed)

        def content(inode: Inode) -> bytes:
            if rng.random() < 0.5:
                return first_part(inode, rng.random(), sector_bytes)
            return scattered(inode, rng, sector_bytes)

        if rng.random() < 0.5:
            steps = [step for step in image.journal if rng.random() < 0.5]
        else:
            steps = _first_steps(image.journal, rng.random())
    return _rebuild(image.root, steps, content)


def first_part(inode: Inode, share: float, sector_bytes: int) -> bytes:
    """A file's content after this share of its changes was written, in order."""
    content = bytearray(inode.durable)
    left = int(share * sum(change.weight for change in inode.changes))
    for change in inode.changes:
        if change.weight <= left:
            change.apply(content)
            left -= change.weight
            continue
        if isinstance(change, FileWrite):
            end = (change.offset + left) // sector_bytes * sector_bytes
            if end > change.offset:
                FileWrite(change.offset, change.data[: end - change.offset]).apply(content)
        break
    return bytes(content)


def scattered(inode: Inode, rng: random.Random, sector_bytes: int) -> bytes:
    """A file's content after its sectors were written in any order."""
    sizes = [len(inode.durable)]
    for change in inode.changes:
        if isinstance(change, FileWrite):
            sizes.append(max(sizes[-1], change.offset + len(change.data)))
        else:
            sizes.append(change.size_bytes)
    size = sizes[-1] if rng.random() < 0.5 else rng.choice(sizes)
    content = bytearray(inode.durable[:size])
    content.extend(bytes(size - len(content)))
    # Each sector gets the file's first n changes, with an n of its own. About half of the sectors
    # get all changes.
    total = len(inode.changes)
    starts = range(0, size, sector_bytes)
    weights = [1] * total + [total or 1]
    numbers = rng.choices(range(total + 1), weights, k=len(starts))
    for start, number in zip(starts, numbers, strict=True):
        _replay(content, start, min(start + sector_bytes, size), inode.changes[:number])
    return bytes(content)


def _replay(content: bytearray, start: int, end: int, changes: list[FileWrite | Resize]) -> None:
    """Apply the changes to ``content[start:end]``."""
    for change in changes:
        if isinstance(change, FileWrite):
            low = max(start, change.offset)
            high = min(end, change.offset + len(change.data))
            if low < high:
                content[low:high] = change.data[low - change.offset : high - change.offset]
        elif change.size_bytes < end:
            low = max(start, change.size_bytes)
            content[low:end] = bytes(end - low)


def _first_steps(journal: list[Step], share: float) -> list[Step]:
    """The changes of names that survive if each directory has written this share of its steps."""
    totals = Counter(id(at) for step in journal for at in _directories(step))
    # For each directory, by its ``id``: how many more of its steps survive.
    left = Counter({at: int(share * number) for at, number in totals.items()})
    kept: list[Step] = []
    for step in journal:
        directories = {id(at) for at in _directories(step)}
        if all(left[at] > 0 for at in directories):
            kept.append(step)
            left.subtract(directories)
        else:
            # No later step of these directories survives either.
            left.update(dict.fromkeys(directories, -len(journal)))
    return kept


def _directories(step: Step) -> list[Directory]:
    return list({id(entry.directory): entry.directory for entry in step}.values())


def _rebuild(root: Directory, steps: list[Step], content: Callable[[Inode], bytes]) -> Image:
    """The durable state plus these steps, as a new disk on which everything is durable."""
    changes: dict[int, list[NameChange]] = {}
    for step in steps:
        for entry in step:
            changes.setdefault(id(entry.directory), []).append(entry)
    copies: dict[int, Node] = {}

    def rebuilt(node: Node) -> Node:
        known = copies.get(id(node))
        if known is not None:
            return known
        if isinstance(node, Inode):
            copies[id(node)] = Inode(content(node))
            return copies[id(node)]
        names: Names = dict(node.durable)
        for entry in changes.get(id(node), ()):
            entry.apply(names)
        copies[id(node)] = directory = Directory()
        directory.durable = {name: rebuilt(at) for name, at in sorted(names.items())}
        directory.visible = dict(directory.durable)
        return directory

    made = rebuilt(root)
    assert isinstance(made, Directory)
    return Image(made)
