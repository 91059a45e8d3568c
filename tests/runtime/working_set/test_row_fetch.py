"""The event loop repeats a look-up while that gets further, and threads read the other rows."""

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.limits import KiB, MiB
from dynamokv.ports import WouldBlock
from dynamokv.runtime.working_set.rows import DiskWorkingSet, StoreReads
from dynamokv.storage.page_cache import PageMiss, this_thread

KEYS = [b"\0\0\1%02d" % it for it in range(20)]
INDEX, BLOCK = PageMiss(9000, 100), PageMiss(0, 4 * KiB)


class ScriptedDisk:
    """On the event loop, the look-ups of each row first raise these errors."""

    def __init__(self, *errors, value=b"row"):
        self.errors, self.value = {key: [*errors] for key in KEYS}, value
        self.jobs, self.polled, self.awaited, self.returned = [], [], [], 0
        reads = StoreReads(self.get, self.get, None, None, None)
        self.rows = DiskWorkingSet(reads, lambda *job: self.jobs.extend(job), self.jobs.append)

    def get(self, key):
        (self.awaited if this_thread.may_wait else self.polled).append(key)
        if self.errors[key] and not this_thread.may_wait:
            raise self.errors[key].pop(0)
        self.returned += 1
        return self.value

    def fetch(self, keys):
        assert not self.rows.has(keys)
        assert self.rows.disk_waits()
        while self.jobs:
            self.jobs.pop(0)()
        assert not self.rows.disk_waits()
        assert self.rows.extra_reads == -len(self.polled + self.awaited)


def test_rows_that_arrive_in_time_overlap_and_need_no_thread():
    disk = ScriptedDisk(INDEX, BLOCK)
    disk.fetch(KEYS)
    assert [*map(disk.rows.get, KEYS)] == [b"row"] * len(KEYS)
    assert ([it for it in disk.polled if it != KEYS[0]], disk.awaited) == (KEYS[1:] * 3, [])


@pytest.mark.parametrize("misses", [[WouldBlock], [BLOCK, BLOCK], [INDEX, BLOCK, INDEX]])
@pytest.mark.parametrize("late", KEYS[:2])
def test_only_a_row_that_gets_no_further_is_left_to_a_thread(misses, late):
    disk = ScriptedDisk(BLOCK)
    disk.errors[late] = misses * 5
    disk.fetch(KEYS)
    assert disk.rows.has(KEYS)
    assert (disk.polled.count(late), disk.awaited) == (len(misses), [late])


def test_the_request_after_a_callers_own_miss_does_not_miss_again():
    disk, key = ScriptedDisk(BLOCK), KEYS[0]
    with pytest.raises(WouldBlock):
        disk.rows.cached(key)
    assert disk.rows.is_cold(key, head=False)
    disk.jobs.pop()()
    assert (disk.rows.get(key), disk.polled) == (b"row", [key, key])
    disk.rows.expire()
    assert not disk.rows.is_cold(key, head=False)


def test_the_error_of_a_poll_reaches_the_repeated_read():
    disk = ScriptedDisk(BLOCK, CorruptionError("damaged"), BLOCK)
    disk.fetch(KEYS[:1])
    with pytest.raises(CorruptionError):
        disk.rows.get(KEYS[0])


@pytest.mark.parametrize(("block_bytes", "begun"), [(MiB, 3), (KiB, len(KEYS))])
def test_polls_begin_and_keep_only_a_few_large_values(block_bytes, begun):
    disk = ScriptedDisk(PageMiss(0, block_bytes), value=bytes(MiB))
    disk.fetch(KEYS)
    assert (len({*disk.polled}), disk.returned) == (begun, 3)
