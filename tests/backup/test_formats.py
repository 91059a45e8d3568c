"""Backup files: golden bytes of each kind, and damaged ones, of which no parser makes anything."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynamokv.backup import frames, lists
from dynamokv.backup.catalog import MARKS, BackupManifest, manifest_in
from dynamokv.backup.frames import BackupFileKind
from dynamokv.backup.lists import Frame, ListedKey
from dynamokv.backup.partitions import table_of
from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.records import record as records
from dynamokv.records.keys import name_of, row_key
from dynamokv.types import Actor

GOLDEN: Final = Path(__file__).resolve().parents[1] / "golden"
ACTOR: Final = Actor(b"an actor")


def record(value: bytes, time: int = 7, expires_ms: int = 0) -> bytes:
    version = Version(Dot(ACTOR, time), value, False, expires_ms)
    return records.encode(KeyState((version,), {ACTOR: time}))


RECORDS: Final = [record(b"first"), record(b"second", 8, 1_700_000_000_000)]
FRAME: Final = Frame("20261220T120000Z/000001.data", frames.HEADER_BYTES, 84, 2)
ENTRIES: Final = [
    ListedKey(
        row_key(at, name_of(b"carts", b"ada")), records.without_values(RECORDS[at]), FRAME, at
    )
    for at in range(2)
]
MANIFEST: Final = BackupManifest(
    bytes(range(16)),
    "dynamokv",
    1_700_000_000_000,
    1_700_000_001_000,
    2,
    [["20261220T120000Z/000001.list", 141]],
    [["20261220T120000Z/000001.data", 96, 84]],
    [[bytes(range(16, 32)), 2, 1_700_000_000_000, [[0, 12, 129]], [[0, 84]]], [b"", 0, 0, [], []]],
)

FILES: Final[dict[BackupFileKind, Any]] = {
    BackupFileKind.DATA: RECORDS,
    BackupFileKind.LIST: lists.item_of(ENTRIES),
    BackupFileKind.MANIFEST: [*MANIFEST[:-1], 18],
}


def golden(kind: BackupFileKind) -> bytes:
    return (GOLDEN / f"backup-{kind.name.lower()}-v{frames.VERSIONS[kind]}.bin").read_bytes()


@pytest.mark.parametrize("kind", BackupFileKind)
def test_golden_files_are_read(kind: BackupFileKind) -> None:
    """Each release of zstd may compress differently, so the bytes that are written now may
    differ."""
    assert list(frames.items_in(golden(kind), kind)) == [FILES[kind]]
    made = frames.header(kind) + frames.frame(FILES[kind])
    assert made[: frames.HEADER_BYTES] == golden(kind)[: frames.HEADER_BYTES]
    assert list(frames.items_in(made, kind)) == [FILES[kind]]


def test_a_manifest_of_version_1_has_no_partitions() -> None:
    (item,) = frames.items_in(
        (GOLDEN / "backup-manifest-v1.bin").read_bytes(), BackupFileKind.MANIFEST
    )
    assert manifest_in(item) == MANIFEST._replace(table=[])


@pytest.mark.parametrize("version", [2, 3, 4, 5])
def test_each_version_of_a_manifest_is_read(version: int) -> None:
    stored = (GOLDEN / f"backup-manifest-v{version}.bin").read_bytes()
    (item,) = frames.items_in(stored, BackupFileKind.MANIFEST)
    assert manifest_in(item) == MANIFEST._replace(has_catalogs=version == 5)


@pytest.mark.parametrize(("has_catalogs", "like"), [(False, 4), (True, 5)])
def test_a_manifest_is_written_in_version_5(has_catalogs: bool, like: int) -> None:
    made = MANIFEST._replace(has_catalogs=has_catalogs).encoded()
    assert (GOLDEN / "backup-manifest-v5.bin").read_bytes().startswith(made[: frames.HEADER_BYTES])
    stored = (GOLDEN / f"backup-manifest-v{like}.bin").read_bytes()
    (item,), (again,) = (frames.items_in(it, BackupFileKind.MANIFEST) for it in (stored, made))
    assert again == item


@pytest.mark.parametrize(("name", "consistent"), [("consistent", True), ("no-snapshot", False)])
def test_the_mark_of_a_snapshot_needs_no_new_version(name: str, consistent: bool) -> None:
    manifest = MANIFEST._replace(table=[*MANIFEST.table, MARKS[consistent]])
    stored = (GOLDEN / f"backup-manifest-v2-{name}.bin").read_bytes()
    (found,) = map(manifest_in, frames.items_in(stored, BackupFileKind.MANIFEST))
    assert (found, found.partitions) == (manifest, MANIFEST.partitions)
    assert (found.consistent, MANIFEST.consistent) == (consistent, None)


def test_the_partition_table_names_files_by_position() -> None:
    names = [MANIFEST.lists[0][0]], [FRAME.file]
    first, _ = MANIFEST.partitions
    assert (first.extents, first.needed) == ([(names[0][0], 12, 129)], {FRAME.file: 84})
    assert table_of(MANIFEST.partitions, *names) == MANIFEST.table
    for wrong in ([b"", 2, 0, [[1, 12, 9]], []], [b"", 2, 0, [], [[-1, 9]]], [b"", 3, 0, [], []]):
        with pytest.raises(ValueError, match="partition"):
            manifest_in([*MANIFEST._replace(table=[wrong])[:-1], 0])


def test_the_items_are_what_they_were_made_of() -> None:
    assert list(lists.entries_in(FILES[BackupFileKind.LIST])) == ENTRIES
    assert manifest_in(FILES[BackupFileKind.MANIFEST]) == MANIFEST._replace(has_catalogs=True)


@pytest.mark.parametrize("kind", BackupFileKind)
def test_a_changed_bit_is_found(kind: BackupFileKind) -> None:
    data = golden(kind)
    for at in range(len(data)):
        flipped = data[:at] + bytes((data[at] ^ 1 << at % 8,)) + data[at + 1 :]
        with pytest.raises(ValueError, match=r"\w"):
            list(frames.items_in(flipped, kind))


@pytest.mark.parametrize("kind", BackupFileKind)
def test_a_missing_end_is_found(kind: BackupFileKind) -> None:
    data = golden(kind)
    for size in (*range(frames.HEADER_BYTES), *range(frames.HEADER_BYTES + 1, len(data))):
        with pytest.raises(ValueError, match=r"shorter|truncated|checksum"):
            list(frames.items_in(data[:size], kind))


def test_a_file_of_another_kind_or_version_is_refused() -> None:
    data = golden(BackupFileKind.DATA)
    with pytest.raises(ValueError, match="not a list file"):
        list(frames.items_in(data, BackupFileKind.LIST))
    later = data[:8] + b"\0\2" + data[10:]
    with pytest.raises(ValueError, match=r"version 2, but .* version 1: upgrade dynamokv"):
        list(frames.items_in(later, BackupFileKind.DATA))


items = st.recursive(
    st.integers(-2, 1 << 64) | st.binary(max_size=60) | st.text(max_size=30) | st.booleans(),
    lambda inner: st.lists(inner, max_size=7),
    max_leaves=30,
)


@given(items)
@pytest.mark.slow
def test_other_items_are_refused(item: Any) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        list(lists.entries_in(item))
    with pytest.raises(ValueError, match=r"\w"):
        manifest_in(item)


def paths(item: Any) -> Iterator[tuple[int, ...]]:
    """The ways to all parts of an item."""
    for at, part in enumerate(item):
        yield (at,)
        if type(part) is list:
            yield from ((at, *rest) for rest in paths(part))


@pytest.mark.parametrize(
    ("kind", "parse"),
    [(BackupFileKind.LIST, lists.entries_in), (BackupFileKind.MANIFEST, manifest_in)],
)
def test_an_item_with_one_wrong_part_is_refused(kind: BackupFileKind, parse: Any) -> None:
    for *way, last in list(paths(FILES[kind])):
        item = copy.deepcopy(FILES[kind])
        part = item
        for at in way:
            part = part[at]
        is_level = kind is BackupFileKind.MANIFEST and part is item and last == len(item) - 1
        part[last] = not is_level  # version 3 has True as its level
        with pytest.raises(ValueError, match=r"\w"):
            list(parse(item))
