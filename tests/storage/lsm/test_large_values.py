"""The engine reads a large value only for a caller that gets it."""

from contextlib import closing
from itertools import count
from random import Random

import pytest

from dynamokv.limits import ROW_HEAD_BYTES
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.storage.page_cache import WouldBlock
from dynamokv.wire.messages.blocks import encode_block

SIZE = 30_000
ROWS = {b"%02d" % at: Random(at).randbytes(SIZE if at % 5 else 10) for at in range(25)}
HEADS = [(key, value[:ROW_HEAD_BYTES]) for key, value in ROWS.items()]


@pytest.fixture(params=[(4, 1 << 22), (2, 1 << 22), (4, 0)], ids=["flushed", "merged", "no cache"])
def engine(request, tmp_path):
    """Each row hides a large one, and so does the deletion of ``30``. No filter excludes a key."""
    merge_tables, cache_bytes = request.param
    options = LSMOptions(merge_tables=merge_tables, cache_bytes=cache_bytes, bloom_bits=0)
    with closing(LSMEngine(tmp_path, options, background=False)) as engine:
        for rows in (dict.fromkeys([*ROWS, b"30"], bytes(SIZE)), {**ROWS, b"30": None}):
            engine.apply(list(rows.items()), sync=False)
            engine.write_stall.flush_early()
            engine.write_stall.work_off()
        assert len(engine.store.view.tables) == merge_tables // 2
        yield engine


def before_reads(monkeypatch, call):
    read_at = TableFile.read_at

    def watched(file, offset, size_bytes):
        call(size_bytes)
        return read_at(file, offset, size_bytes)

    monkeypatch.setattr(TableFile, "read_at", watched)


def test_only_the_values_that_are_returned_are_read(engine, monkeypatch):
    values_read = []
    before_reads(monkeypatch, lambda size_bytes: values_read.append(size_bytes // SIZE))
    assert [(key, engine.head(key)) for key in ROWS] == HEADS
    assert list(engine.scan_heads(b"", b"z")) == HEADS
    assert list(engine.walk_heads(b"", b"30", reverse=True)) == HEADS[::-1]
    assert engine.head(b"30") is engine.get(b"01+") is None
    assert dict(engine.scan(b"04+", b"06")) == {b"05": ROWS[b"05"]}
    assert engine.streams.last_key(b"", b"z") == b"24"
    assert sum(values_read) == 0

    assert next(engine.scan(b"01", b"z")) == (b"01", ROWS[b"01"])
    assert next(engine.walk(b"", b"13", reverse=True)) == (b"12", ROWS[b"12"])
    assert sum(values_read) == 2
    assert dict(engine.scan(b"", b"z")) == ROWS
    stream = b"", b"z", 1 << 20
    assert engine.streams.export(*stream) == encode_block(ROWS.items(), *stream)
    assert sum(values_read) == 2 + 20 + 20


def test_a_head_is_not_cached_as_its_value(engine):
    for key, value in ROWS.items():
        assert {engine.head(key) for _ in range(8)} == {value[:ROW_HEAD_BYTES]}
        assert engine.get(key) == value


@pytest.mark.slow
def test_any_read_may_be_refused_and_repeated(engine, monkeypatch):
    def refuse(_):
        if next(reads) == refused:
            raise WouldBlock

    def read():
        assert (engine.head(b"01"), engine.get(b"02")) == (HEADS[1][1], ROWS[b"02"])
        assert list(engine.scan_heads(b"", b"z")) == HEADS
        assert dict(engine.walk(b"", b"30", reverse=True)) == ROWS

    before_reads(monkeypatch, refuse)
    for refused in range(30):
        reads = count()
        engine.store.blocks.clear()
        with pytest.raises(WouldBlock):
            read()
        assert next(reads) == refused + 1
        read()
