"""The state of a simulated disk, kept twice: as processes see it, and as it is durable.

``SimulatedDisk`` keeps its files and directories in an ``Image``. After a simulated power cut, a
test has to find all that was synced, and only some of the rest. So the image also remembers each
unsynced change.

Invariants:

- ``visible`` is ``durable`` plus all changes, in order. The exception is a file whose sync has
  failed: the changes that this sync dropped may still be visible.
- A file's content and its name become durable separately: each has its own sync.
- Names change in atomic steps (a rename is one step). ``journal`` has the steps that are not
  durable.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from dynamokv.testing.disk_faults import os_error


class FileWrite(NamedTuple):
    """Bytes written to a file."""

    offset: int
    data: bytes

    def apply(self, content: bytearray) -> None:
        """Change the content. A gap before the offset is filled with zeros."""
        if self.offset > len(content):
            content.extend(bytes(self.offset - len(content)))
        content[self.offset : self.offset + len(self.data)] = self.data

    @property
    def weight(self) -> int:
        """The write's length. A simulated fault may keep only a share of a file's unsynced changes,
        and that share is measured in weights."""
        return len(self.data)


class Resize(NamedTuple):
    """A file truncated, or extended with zeros."""

    size_bytes: int

    def apply(self, content: bytearray) -> None:
        """Change the content."""
        del content[self.size_bytes :]
        content.extend(bytes(self.size_bytes - len(content)))

    @property
    def weight(self) -> int:
        """When a fault keeps a share of the unsynced changes, a resize counts as one byte."""
        return 1


class Inode:
    """A file's content, without its name."""

    __slots__ = ("changes", "durable", "visible")

    def __init__(self, content: bytes = b"") -> None:
        self.visible = bytearray(content)
        self.durable = bytearray(content)
        self.changes: list[FileWrite | Resize] = []

    def change(self, change: FileWrite | Resize) -> None:
        """Make a visible change. Only ``sync`` makes it durable."""
        change.apply(self.visible)
        self.changes.append(change)

    def sync(self) -> None:
        """Make all changes durable."""
        for change in self.changes:
            change.apply(self.durable)
        self.changes.clear()

    def fail_sync(self, written: bytearray, *, reverts: bool) -> None:
        """Record a failed sync. ``written`` is the content that reached the disk, and the changes
        that it lacks are dropped. With ``reverts``, processes no longer see them either, as on
        btrfs."""
        self.durable = written
        self.changes.clear()
        if reverts:
            self.visible = bytearray(written)

    def settle(self, content: bytes) -> None:
        """Set the content, durably."""
        self.visible = bytearray(content)
        self.durable = bytearray(content)
        self.changes.clear()

    def copy(self) -> Inode:
        """An independent copy."""
        other = Inode()
        other.visible = bytearray(self.visible)
        other.durable = bytearray(self.durable)
        other.changes = list(self.changes)
        return other


class Directory:
    """Names, with their files and directories."""

    __slots__ = ("durable", "visible")

    def __init__(self) -> None:
        self.visible: dict[str, Node] = {}
        self.durable: dict[str, Node] = {}


type Node = Inode | Directory
type Names = dict[str, Node]


class NameChange(NamedTuple):
    """A change of one name: it now stands for ``node``, or is removed."""

    directory: Directory
    name: str
    node: Node | None

    def apply(self, names: Names) -> None:
        """Change the names."""
        if self.node is None:
            names.pop(self.name, None)
        else:
            names[self.name] = self.node


type Step = tuple[NameChange, ...]
"""Changes of names that happen together, atomically. A rename, for example, has two."""


class Image:
    """A tree of directories and files. The root always exists."""

    def __init__(self, root: Directory | None = None) -> None:
        self.root = Directory() if root is None else root
        self.journal: list[Step] = []

    def find(self, path: Path) -> Node | None:
        """The file or directory at a path, or None.

        Raises:
            ValueError: the path is not absolute.
            OSError: a parent does not exist, or is no directory.
        """
        # Only a root has no name.
        return self.parent(path).visible.get(path.name) if path.name else self.root

    def parent(self, path: Path) -> Directory:
        """The parent directory of a path. Raises as ``find`` does."""
        return self._walk(path, path.parts[1:-1])

    def directory(self, path: Path) -> Directory:
        """A directory. Raises as ``find`` does, also if the path itself is no directory."""
        return self._walk(path, path.parts[1:])

    def _walk(self, path: Path, names: tuple[str, ...]) -> Directory:
        if not path.is_absolute():
            raise ValueError(
                f"the path {path} is relative, and a simulated disk has no current directory: "
                "pass an absolute path"
            )
        node: Node | None = self.root
        for name in names:
            if not isinstance(node, Directory):
                break
            node = node.visible.get(name)
        if node is None:
            raise os_error(errno.ENOENT, path)
        if not isinstance(node, Directory):
            raise os_error(errno.ENOTDIR, path)
        return node

    def file(self, path: Path) -> Inode:
        """A file.

        Raises:
            OSError: it does not exist, or is a directory.
        """
        node = self.find(path)
        if node is None:
            raise os_error(errno.ENOENT, path)
        if isinstance(node, Directory):
            raise os_error(errno.EISDIR, path)
        return node

    def is_durable(self, path: Path) -> bool:
        """Whether the visible entry of this name is durable."""
        if not path.name:
            return True
        directory = self.parent(path)
        return directory.durable.get(path.name) is directory.visible.get(path.name)

    def step(self, *entries: NameChange) -> None:
        """Change names atomically. Only ``sync_dir`` makes it durable."""
        for entry in entries:
            entry.apply(entry.directory.visible)
        self.journal.append(entries)

    def sync_dir(self, directory: Directory) -> None:
        """Make all steps that change this directory durable. A step such as a rename may also
        change a second directory, and then the earlier steps of that directory become durable
        too."""
        touched = {id(directory)}
        durable: list[Step] = []
        for step in reversed(self.journal):
            directories = {id(entry.directory) for entry in step}
            if directories & touched:
                touched |= directories
                durable.append(step)
        chosen = {id(step) for step in durable}
        self.journal = [step for step in self.journal if id(step) not in chosen]
        for step in reversed(durable):
            for entry in step:
                entry.apply(entry.directory.durable)

    def files(self) -> Iterator[tuple[Path, Inode]]:
        """All visible files, by name. A file with two names appears twice."""
        return _files(self.root, Path("/"))

    def copy(self) -> Image:
        """An independent copy, whose unsynced changes are still unsynced."""
        copies: dict[int, Node] = {}

        def copied(node: Node) -> Node:
            known = copies.get(id(node))
            if known is not None:
                return known
            if isinstance(node, Inode):
                copies[id(node)] = node.copy()
                return copies[id(node)]
            copies[id(node)] = directory = Directory()
            directory.visible = {name: copied(at) for name, at in node.visible.items()}
            directory.durable = {name: copied(at) for name, at in node.durable.items()}
            return directory

        def copied_entry(entry: NameChange) -> NameChange:
            directory = copied(entry.directory)
            assert isinstance(directory, Directory)
            node = None if entry.node is None else copied(entry.node)
            return NameChange(directory, entry.name, node)

        root = copied(self.root)
        assert isinstance(root, Directory)
        image = Image(root)
        image.journal = [tuple(map(copied_entry, step)) for step in self.journal]
        return image


def distinct(inodes: Iterable[Inode]) -> list[Inode]:
    """Each file once, however many names or users it has."""
    return list({id(inode): inode for inode in inodes}.values())


def _files(directory: Directory, path: Path) -> Iterator[tuple[Path, Inode]]:
    for name, node in sorted(directory.visible.items()):
        if isinstance(node, Inode):
            yield path / name, node
        else:
            yield from _files(node, path / name)
