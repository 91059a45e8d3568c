"""The memory of background jobs with large values."""

import tracemalloc
from random import Random

import pytest

from dynamokv.limits import MiB
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.compaction.jobs import Flush, Merge
from tests.storage.lsm.compaction.job_files import perform, rows_of, tables_of, write_log

pytestmark = pytest.mark.slow

FILES = RealFiles()


@pytest.fixture
def rows():
    return [(b"%02d" % number, Random(number).randbytes(MiB)) for number in range(24)]


def peak_bytes(job, directory, rows):
    tracemalloc.start()
    try:
        outcome = perform(job, FILES, directory)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert rows_of(FILES, directory, outcome) == [rows]
    return peak


def test_a_compaction_does_not_hold_a_value_of_each_input(tmp_path, rows):
    tables = tables_of(FILES, tmp_path, *(dict([row]) for row in rows))
    job = Merge(tuple((table,) for table in tables), 1, True, 0)
    assert peak_bytes(job, tmp_path, rows) < 10 * MiB


def test_a_flush_holds_a_large_batch_once(tmp_path, rows):
    """It made three copies of the batch's record."""
    job = Flush((write_log(FILES, tmp_path, 1, 1, [rows]),))
    assert peak_bytes(job, tmp_path, rows) < (len(rows) + 10) * MiB
