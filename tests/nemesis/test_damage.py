"""The damage that the nemesis does takes acknowledged rows from a store."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from random import Random

import pytest

from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import FileType
from dynamokv.storage.lsm.inspect import DAMAGE, inspect
from tests.nemesis import damage

KEYS = [b"key %02d" % number for number in range(40)]


def write(directory, keys):
    with closing(LSMEngine(directory, background=False)) as engine:
        for key in keys:
            engine.apply([(key, b"value")], sync=False)


def present(directory):
    with closing(LSMEngine(directory, background=False)) as engine:
        return [key for key in KEYS if engine.get(key)]


def is_damaged(directory, kind):
    lines = (line for path in damage.files(directory, kind) for line in inspect(path, rows=True))
    return any(line.startswith(DAMAGE) for line in lines)


def test_flipped_bits_hit_records_before_the_last(tmp_path):
    write(tmp_path, KEYS)
    (log,) = damage.files(tmp_path, FileType.WAL)
    before = damage.records(log)
    damage.flip_log_bits(tmp_path, Random(1))
    after = damage.records(log)
    assert is_damaged(tmp_path, FileType.WAL)
    assert len(after) <= len(before) - 2
    assert after[-1] == before[-1]


def test_a_shortened_log_lacks_whole_records(tmp_path):
    write(tmp_path, KEYS)
    damage.shorten_log(tmp_path, Random(1))
    assert not is_damaged(tmp_path, FileType.WAL)
    assert 0 < len(damage.records(*damage.files(tmp_path, FileType.WAL))) < len(KEYS)


def test_a_flipped_bit_damages_a_table(tmp_path):
    write(tmp_path, KEYS)
    write(tmp_path, [])
    assert not is_damaged(tmp_path, FileType.TABLE)
    damage.flip_table_bit(tmp_path, Random(1))
    assert is_damaged(tmp_path, FileType.TABLE)


@pytest.mark.parametrize("is_copy", [False, True], ids=["deleted log", "older copy"])
def test_the_later_rows_are_lost(tmp_path, is_copy):
    directory, copy = tmp_path / "data", tmp_path / "copy"
    write(directory, KEYS[:10])
    damage.copy_files(directory, copy)
    write(directory, KEYS[10:])
    harm = partial(damage.put_back, copy) if is_copy else damage.delete_log
    harm(directory, Random(1))
    assert present(directory) == KEYS[:10]
