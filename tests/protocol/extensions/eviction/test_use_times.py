"""The history of a key's reads."""

import pytest

from dynamokv.protocol.extensions.eviction.use_times import BURST_MS, READS_MAX, WAYS, UseTimes
from dynamokv.wire.messages.uses import UNUSED_MS


class Reader:
    """A clock, and a table in which all keys share one set."""

    def __init__(self):
        self.now_ms = 1_800_000_000_000
        self.uses = UseTimes(self, None, WAYS)

    def wall_ms(self):
        return self.now_ms

    def read(self, times, apart_ms, name=b"key"):
        for _ in range(times):
            self.now_ms += apart_ms
            self.uses.note([name])

    @property
    def history(self):
        return self.uses.history(b"key")


def test_reads_in_quick_succession_count_once():
    reader = Reader()
    assert reader.uses.report(1, [b"key"]) == (1, [UNUSED_MS], [0], [0])
    reader.read(2 * BURST_MS, 1)
    assert reader.history.reads == 2


def test_a_history_follows_the_rate():
    reader = Reader()
    reader.read(20, 10_000)
    reader.read(80, 100)
    reads, first_ms, last_ms = reader.history
    assert (reads, last_ms) == (READS_MAX, reader.now_ms)
    assert last_ms - first_ms == pytest.approx(READS_MAX * 100, rel=0.1)


def test_a_scan_does_not_erase_a_busy_key():
    reader = Reader()
    reader.read(READS_MAX, 100)
    for number in range(100):
        reader.read(1, 100, b"%d" % number)
    assert reader.history.reads == READS_MAX


@pytest.mark.parametrize(
    ("age_ms", "theirs", "reads"), [(1000, 2, 3), (1000, 5, 5), (100, 1, 4), (UNUSED_MS, 0, 3)]
)
def test_of_two_owners_the_busier_history_counts_and_no_read_twice(age_ms, theirs, reads):
    reader = Reader()
    reader.read(3, 100)
    reader.now_ms += 1000
    for _ in range(2):
        reader.uses.learn(b"key", age_ms, theirs, 0)
    assert reader.uses.report(1, [b"key"])[1:3] == ([min(age_ms, 1000)], [reads])
