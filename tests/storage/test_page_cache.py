"""A slow disk is recognised with and without help from the kernel."""

import errno

import pytest

from dynamokv.storage import page_cache
from dynamokv.storage.page_cache import SLOW_READS, PageCache, WouldBlock


class System:
    """``os`` and the clock. Every call takes ``gil_seconds``, and a read also ``disk_seconds``."""

    SEEK_CUR = 1

    def __init__(self, monkeypatch, flag, disk_seconds=0.0, gil_seconds=0.0):
        self.flag, self.disk_seconds, self.gil_seconds = flag, disk_seconds, gil_seconds
        self.now, self.waits = 0.0, []
        if flag != "missing":
            self.RWF_NOWAIT = 8
        monkeypatch.setattr(page_cache, "os", self)
        monkeypatch.setattr(page_cache, "perf_counter", lambda: self.now)
        monkeypatch.setattr(page_cache, "sleep", self.sleep)
        monkeypatch.setattr(page_cache, "_sleeps", lambda: self.now)
        self.cache = PageCache()
        self.cache.on_wait = lambda: self.waits.append(self.now)

    def sleep(self, seconds):
        self.now += seconds
        self.disk_seconds = max(0, self.disk_seconds - seconds)

    def lseek(self, *_):
        self.now += self.gil_seconds

    def pread(self, *_):
        self.now += self.disk_seconds + self.gil_seconds
        return b"data"

    def preadv(self, descriptor, buffers, offset, flags):
        if self.flag == "refused":
            raise OSError(errno.EOPNOTSUPP, "no")
        if self.disk_seconds and self.flag == "works":
            raise BlockingIOError
        if self.disk_seconds and self.flag == "reads a part":
            return 2
        buffers[0][:] = self.pread()
        return 4


FLAGS = "works", "reads a part", "missing", "refused", "ignored"


@pytest.mark.parametrize("flag", FLAGS)
def test_a_slow_disk_blocks_only_a_few_reads(monkeypatch, flag):
    system = System(monkeypatch, flag, disk_seconds=0.005)
    for _ in range({"works": 1, "reads a part": 1, "ignored": 24}.get(flag, SLOW_READS)):
        assert system.cache.read(0, 0, 4) == b"data"
    assert system.waits
    system.cache.thread.may_wait = False
    with pytest.raises(WouldBlock):
        system.cache.read(0, 0, 4)


@pytest.mark.parametrize("flag", FLAGS)
@pytest.mark.parametrize("gil_seconds", [0, 0.005])
def test_a_busy_process_is_no_slow_disk(monkeypatch, flag, gil_seconds):
    system = System(monkeypatch, flag, gil_seconds=gil_seconds)
    system.cache.thread.may_wait = False
    assert {system.cache.read(0, 0, 4) for _ in range(20)} == {b"data"}
    assert not system.waits


@pytest.mark.parametrize("flag", ["missing", "refused", "ignored"])
def test_a_busy_machine_is_no_slow_disk(monkeypatch, flag):
    """After three preempted reads, thousands of cached rows were read by threads."""
    system = System(monkeypatch, flag, disk_seconds=0.005)
    monkeypatch.setattr(page_cache, "_sleeps", lambda: 7)
    system.cache.thread.may_wait = False
    assert {system.cache.read(0, 0, 4) for _ in range(100)} == {b"data"}
    assert not system.waits


def test_slow_reads_were_preempted_once_the_kernel_has_reported_a_miss(monkeypatch):
    system = System(monkeypatch, "works", disk_seconds=0.005)
    system.cache.thread.may_wait = False
    with pytest.raises(WouldBlock):
        system.cache.read(0, 0, 4)
    system.flag = "ignored"
    assert {system.cache.read(0, 0, 4) for _ in range(100)} == {b"data"}


def test_occasional_misses_of_a_quick_disk_are_awaited_and_frequent_ones_overlap(monkeypatch):
    system = System(monkeypatch, "works")
    system.cache.thread.may_wait = False

    def miss(after_seconds):
        system.now += after_seconds
        system.disk_seconds = 0.0001
        return system.cache.read(0, 0, 4)

    assert {miss(0.01) for _ in range(100)} == {b"data"}
    with pytest.raises(WouldBlock):
        [miss(0) for _ in range(100)]
    assert miss(page_cache.BACKOFF_SECONDS_MAX) == b"data"
