"""The heads of a table stand in for its large values, and damage to them loses nothing."""

from contextlib import closing, suppress
from dataclasses import replace
from itertools import chain
from random import Random

import pytest

from dynamokv.limits import ROW_HEAD_BYTES
from dynamokv.storage.lsm.compaction.jobs import Format
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable import heads, parts
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.format import FOOTER_BYTES
from dynamokv.storage.lsm.sstable.table import MISSING, LargeValues, TableDamaged, loaded
from tests.storage.lsm.sstable.tables import (
    block_places,
    build,
    builder,
    flip,
    footer_of,
    get,
    open_table,
    salvaged,
)
from tests.storage.lsm.sstable.test_parts import GOLDEN, unpinned

FORMAT = Format(4096, Compression.NONE, 12)
ROWS = [(b"a", b"small"), (b"b", bytes(range(256)) * 12), (b"c", None), (b"d", b"large" * 700)]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "table"


def cut(rows):
    return [(key, value and value[:ROW_HEAD_BYTES]) for key, value in rows]


def check_reads(table, rows, start=b"", end=b"z"):
    """Compare every way to read a range. Returns how many of its values were cut."""
    rows = [row for row in rows if start <= row[0] < end]
    found = [(key, table.get(key, key_hash(key), head=True)) for key, _ in rows]
    assert all(row in allowed for row, *allowed in zip(found, rows, cut(rows), strict=True))
    for large in LargeValues:
        expected = found if large is LargeValues.HEADS else rows
        assert list(loaded(chain(*table.rows(start, end, large)))) == expected
        assert list(loaded(table.walk(start, end, large, reverse=False))) == expected
        assert list(loaded(table.walk(start, end, large, reverse=True))) == expected[::-1]
    for key, value in rows:
        assert get(table, key) == value
        assert table.get(key + b"\0", key_hash(key), head=True) is MISSING
    return len(set(found) - set(rows))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(20))
def test_any_mix_of_sizes_is_read_in_every_way(path, seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(parts, "WHOLE_BYTES_MAX", rng.choice((0, 1 << 20)))
    monkeypatch.setattr(parts, "PART_BYTES", 100)
    monkeypatch.setattr(heads, "HEADS_MAX", rng.choice((17, 1000)))
    sizes = (0, 10, 192, 193, 2100, 3063, 3064, 5000, 9000, 70_000)
    values = [rng.choice((bytes, *[rng.randbytes] * 4))(rng.choice(sizes)) for _ in range(100)]
    rows = [(b"%03d" % at, it if rng.random() < 0.9 else None) for at, it in enumerate(values)]
    making = builder(path, Format(rng.choice((64, 4096, 32768)), rng.choice(list(Compression)), 12))
    for at in range(0, len(rows), step := rng.choice((1, 7, 100))):
        making.add(rows[at : at + step])
    meta = replace(making.finish(), dropped=((b"040", b"045"),))
    del rows[40:45]
    table = rng.choice((open_table, unpinned))(path, meta)
    assert 10 < check_reads(table, rows) <= heads.HEADS_MAX
    check_reads(table, rows, *sorted(b"%03d" % rng.randrange(100) for _ in range(2)))
    assert all(table.key_at(at / 9)[0] == table.row_at(at / 9)[0] for at in range(10))
    assert table.verify() == []


@pytest.mark.slow
def test_damage_to_any_piece_is_found_and_changes_no_answer(path, monkeypatch):
    monkeypatch.setattr(parts, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr(heads, "PAGE_HEADS", 1)
    meta, cut_counts = build(path, ROWS, FORMAT), set()
    footer = footer_of(path)
    for at in (*range(0, footer.index, 13), *range(footer.index, meta.size_bytes)):
        flip(path, 8 * at + at % 8)
        with closing(open_table(path, meta, damaged_ok=True)) as table:
            assert table.verify()
            if footer.properties <= at < meta.size_bytes - FOOTER_BYTES:
                cut_counts.add(check_reads(table, ROWS))
                assert salvaged(table) == (ROWS, [])
            with suppress(TableDamaged):
                check_reads(unpinned(path, meta), ROWS)
        flip(path, 8 * at + at % 8)
    assert cut_counts == {0, 1, 2}


def test_a_damaged_value_fails_only_its_own_readers(path):
    meta = build(path, ROWS, FORMAT)
    flip(path, 8 * block_places(path, meta)[1][0])
    table = open_table(path, meta)
    assert list(chain(*table.rows(b"", None, LargeValues.HEADS))) == cut(ROWS)
    with pytest.raises(TableDamaged) as caught:
        list(loaded(chain(*table.rows(b"", None, LargeValues.DEFERRED))))
    assert (caught.value.start, caught.value.end) == (b"a\0", b"b\0")


def test_verification_compares_each_head_with_its_value(path):
    making = builder(path, FORMAT)
    making.add(ROWS)
    making._heads.entries[-1] ^= 1
    assert [bad.end for bad in open_table(path, making.finish()).verify()] == [b"d\0"]


def test_heads_keep_their_bytes(path):
    meta = build(path, ROWS, FORMAT)
    assert path.read_bytes() == (GOLDEN / "table-heads-v1.bin").read_bytes()
    assert check_reads(open_table(path, meta), ROWS) == 2
