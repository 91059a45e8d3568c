"""A table whose index and filter are read in parts answers like one that has them in memory."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from dynamokv.ports import WouldBlock
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.cache import Cache
from dynamokv.storage.lsm.compaction.jobs import Format
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable import parts
from dynamokv.storage.lsm.sstable.table import MISSING, Table, TableDamaged
from tests.storage.lsm.sstable.tables import (
    ReadChanges,
    all_rows,
    block_places,
    build,
    flip,
    footer_of,
    get,
    open_table,
)

GOLDEN = Path(__file__).parents[3] / "golden"
ROWS = [(b"%040d" % (2 * at), None if at % 7 == 3 else b"%d" % at) for at in range(700)]
FORMAT = Format(64, Compression.ZSTD, 64)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "table"


@pytest.fixture(params=["with parts", "of an earlier release"])
def meta(request, path, monkeypatch):
    if request.param != "with parts":
        monkeypatch.setattr(parts, "WHOLE_BYTES_MAX", 1 << 30)
    return build(path, ROWS, FORMAT)


def unpinned(path, meta, files=None, cache_bytes=1 << 20):
    table = Table(files or RealFiles(), path, meta, parts=Cache(cache_bytes))
    table.pin(index=False, filter=False)
    return table


def test_parts_answer_like_the_whole_index(path, meta):
    table, whole = unpinned(path, meta), open_table(path, meta)
    for key, value in ROWS:
        assert get(table, key) == value
        assert get(table, key + b"\0") is MISSING
        assert table.block_keys(key) == whole.block_keys(key)
    assert table.filter_false < 10
    for at in range(0, 550, 39):
        assert all_rows(table, ROWS[at][0], ROWS[at + 150][0]) == ROWS[at : at + 150]
    assert all_rows(table, b"z") == []
    assert all(table.row_at(at / 20) == whole.row_at(at / 20) for at in range(21))
    assert (all_rows(table), table.verify(), table.memory_bytes) == (ROWS, [], 0)
    assert table.index_bytes == pytest.approx(whole.index_bytes, rel=0.01)


def test_a_walk_crosses_parts_and_leaves_out_dropped_ranges(path, meta):
    rng = Random(0)

    def some_range():
        return sorted(b"%040d" % rng.randrange(1500) + bytes(rng.randrange(3)) for _ in range(2))

    for turn in range(24):
        (start, end), *dropped = (some_range() for _ in range(1 + turn % 3))
        table = (unpinned if turn % 2 else open_table)(path, replace(meta, dropped=dropped))
        rows = [row for row in ROWS if start <= row[0] < end]
        rows = [row for row in rows if not any(a <= row[0] < b for a, b in dropped)]
        assert list(table.walk(start, end, reverse=False)) == rows
        assert list(table.walk(start, end, reverse=True)) == rows[::-1]


def test_a_look_up_without_a_cache_reads_only_small_pieces(path):
    files = ReadChanges(lambda _, data: data)
    table = unpinned(path, build(path, ROWS, Format(64, Compression.NONE, 64)), files, 0)
    assert all(get(table, key) == value for key, value in ROWS[::10])
    assert files.largest == parts.PAGE_BYTES
    assert not table.parts.is_slow


def test_an_interrupted_look_up_goes_on_where_it_was(path):
    files, rng, reads = ReadChanges(lambda _, data: data), Random(0), []
    table = unpinned(path, build(path, ROWS, FORMAT), files, 0)
    expected = {key: table.parts.locate(key) for key, _ in ROWS[::50]}

    def often_cold(offset, data):
        if rng.random() < 0.5:
            raise WouldBlock
        reads.append(offset)
        return data

    files.change = often_cold
    for key, block in expected.items():
        for _ in range(30):
            with suppress(WouldBlock):
                assert table.parts.locate(key) == block
    assert len(reads) == 2 * len(expected)


@pytest.mark.parametrize("piece", ["page", "part", "top", "checksums", "layout"])
def test_a_damaged_part_loses_no_row(path, piece):
    meta = build(path, ROWS, FORMAT)
    top, checksums, layout = unpinned(path, meta).parts.layout()
    starts = {"part": top - 600, "top": top, "checksums": checksums, "layout": layout}
    with path.open("r+b") as file:
        file.seek(starts.get(piece, footer_of(path).filter) + 14)
        file.write(b"\xff" * (2000 if piece == "page" else 16))
    assert all_rows(unpinned(path, meta)) == ROWS
    table = unpinned(path, meta)
    assert all(get(table, key) == value for key, value in ROWS)
    assert table.verify()


def test_a_damaged_block_concerns_its_keys_only(path, meta):
    (_, _, before), (start, _, keys) = block_places(path, meta)[38:40]
    flip(path, 8 * start)
    with pytest.raises(TableDamaged) as caught:
        get(unpinned(path, meta), keys[0])
    assert (caught.value.start, caught.value.end) == (before[-1] + b"\0", keys[-1] + b"\0")


def test_the_filter_of_another_table_is_not_believed(path, meta):
    with pytest.raises(TableDamaged, match="another SSTable"):
        get(unpinned(path, replace(meta, last_key=b"z")), b"y")


@pytest.mark.parametrize("value_bytes", [30, 2000])
def test_parts_are_compressed_only_if_they_are_much_of_their_table(path, value_bytes):
    value = Random(0).randbytes(value_bytes)
    meta = build(path, [(key, value) for key, _ in ROWS], FORMAT)
    is_raw = meta.size_bytes - footer_of(path).properties > 40 * len(ROWS)
    assert is_raw == (value_bytes == 2000)


def test_parts_keep_their_bytes(path):
    meta = build(path, ROWS, Format(64, Compression.NONE, 64))
    assert path.read_bytes() == (GOLDEN / "table-parts-v1.bin").read_bytes()
    assert unpinned(path, meta).parts.layout()
