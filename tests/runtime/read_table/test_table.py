"""The table of copies gives a reader the copy that was put last, or nothing."""

import mmap
import os
import random
import subprocess
import sys
import time
from math import inf

import pytest

from dynamokv import limits
from dynamokv.runtime.read_table import table as layout
from dynamokv.runtime.read_table.table import ReadTable, TableReader
from dynamokv.util import libc
from dynamokv.wire.messages.uses import COUNT_MASK, age_of
from tests.support import needs

FOREVER = inf, 1 << 60


def opened(size_bytes=limits.MiB):
    table = ReadTable(mmap.mmap(-1, size_bytes))
    table.open_until(*FOREVER)
    return table, table.reader()


def test_a_copy_is_read_until_it_is_dropped_or_cleared():
    table, reader = opened()
    for name in (b"a", b"ab", b"c"):
        table.put(name, b"old")
        table.put(name, name * 2)
    assert [reader.get(name) for name in (b"a", b"ab", b"b")] == [b"aa", b"abab", None]
    assert (table.drop(b"a"), table.drop(b"a")) == (True, False)
    assert (reader.get(b"a"), reader.get(b"ab")) == (None, b"abab")
    table.clear()
    assert (reader.get(b"ab"), table.drop(b"c")) == (None, False)
    assert table.hits == 3


def test_it_is_open_only_before_both_times_and_keeps_its_copies():
    table = ReadTable(mmap.mmap(-1, limits.MiB))
    reader = table.reader()
    table.put(b"key", b"copy")
    assert reader.get(b"key") is None
    for times in ((time.monotonic(), FOREVER[1]), (inf, time.time_ns() // 1_000_000)):
        table.open_until(*FOREVER)
        assert reader.get(b"key") == b"copy"
        table.open_until(*times)
        assert reader.get(b"key") is table.get(b"key") is None


def test_a_reader_whose_clock_may_be_behind_stops_earlier():
    table, reader = opened()
    table.put(b"key", b"copy")
    table.open_until(time.monotonic() + 1000, FOREVER[1])
    assert reader.get(b"key") == b"copy"
    assert TableReader(table._memory, lag=1000).get(b"key") is None


def test_with_a_rate_limit_only_the_member_reads():
    table, reader = opened()
    table.put(b"key", b"copy")
    table.set_limited(is_limited=True)
    assert (reader.get(b"key"), table.get(b"key")) == (None, b"copy")
    table.set_limited(is_limited=False)
    assert reader.get(b"key") == b"copy"


def test_a_copy_that_is_too_large_takes_the_old_one_away():
    table, reader = opened()
    table.put(b"key", b"old")
    table.put(b"key", bytes(limits.MiB // layout.ENTRY_SHARE))
    assert reader.get(b"key") is None


def test_no_damaged_byte_gives_a_wrong_copy():
    table, reader = opened(layout._SPARE_BYTES)
    table.put(b"key", b"old")
    table.clear()
    table.put(b"key", b"new")
    memory, misses = table._memory, 0
    for at in [*range(layout._GATE_BYTES), *range(table._index_at, table._end)]:
        memory[at] ^= 1
        found = reader.get(b"key")
        assert found in (None, b"new")
        assert found is None or at >= layout._GATE_BYTES
        misses += found is None
        memory[at] ^= 1
    assert misses > layout._GATE_BYTES + len(b"keynew")


@pytest.mark.slow
def test_a_full_table_never_gives_an_outdated_copy():
    (table, reader), rng, model = opened(layout._SPARE_BYTES), random.Random(1), {}
    for number in range(20_000):
        name, choice = b"%d" % rng.randrange(300), rng.random()
        if choice < 0.4:
            model[name] = b"%d " % number * rng.randrange(50)
            table.put(name, model[name])
        elif choice < 0.5:
            table.drop(name)
            model.pop(name, None)
        elif choice < 0.5005:
            table.clear()
            model.clear()
        assert reader.get(name) in (None, model.get(name))
    assert table.hits > 5000


def test_thousands_of_keys_do_not_evict_each_other():
    table, reader = opened(limits.READ_TABLE_BYTES)
    names = [b"fragment-%d" % number for number in range(5000)]
    for name in names:
        table.put(name, name)
    assert [*map(reader.get, names)] == names


def test_a_hot_key_misses_about_once_for_each_turn_of_the_log():
    (table, reader), misses, turns = opened(), 0, 5
    for number in range(turns * 900):
        table.put(b"cold-%d" % number, bytes(1000))
        if reader.get(b"hot") is None:
            table.put(b"hot", b"copy")
            misses += 1
    assert turns <= misses <= 3 * turns


@needs.linux
def test_it_takes_memory_only_as_it_is_used():
    file = libc.memfd_create("test")
    os.ftruncate(file, limits.READ_TABLE_BYTES)
    table = ReadTable(mmap.mmap(file, 0))
    table.open_until(*FOREVER)
    table.put(b"key", b"copy")
    table.clear()
    assert os.fstat(file).st_blocks * 512 <= limits.READ_TABLE_BYTES / 8
    os.close(file)


def test_a_closed_table_is_closed_for_its_readers():
    table, reader = opened()
    table.put(b"key", b"copy")
    assert reader.get(b"key")
    table.close()
    table.open_until(*FOREVER)
    assert (reader.get(b"key"), table.get(b"key"), table.hits) == (None, None, 1)


RACE = """
import mmap, os, sys
from dynamokv.runtime.read_table.table import ReadTable, TableReader

memory, shared = mmap.mmap(-1, 1 << 15), mmap.mmap(-1, 80)
versions = memoryview(shared).cast("Q")  # of eight keys; then whether the reader is done
table = ReadTable(memory)
table.open_until(float("inf"), 1 << 60)
if (child := os.fork()) == 0:
    reader, hits = TableReader(memory), 0
    try:
        while hits < 20_000:
            for key in range(8):
                least = versions[key]
                if (copy := reader.get(b"%d" % key)) is not None:
                    [word] = set(copy.split())
                    assert word.startswith(b"%d:" % key) and int(word[2:]) >= least
                    hits += 1
    finally:
        versions[8] = 1
    os._exit(0)
number = 0
while not versions[8]:
    number += 1
    key = number % 8
    table.drop(b"%d" % key) if number % 101 else table.clear()
    os.getppid()  # as the acknowledgement of a write is a system call
    versions[key] = number
    table.put(b"%d" % key, b"%d:%d " % (key, number) * (1 + number % 20))
print(os.waitpid(child, 0)[1], table.hits)
"""


@pytest.mark.slow
def test_another_process_reads_nothing_torn_or_dropped_under_a_fast_writer():
    done = subprocess.run([sys.executable, "-c", RACE], capture_output=True, text=True, timeout=60)
    assert done.stderr == ""
    status, hits = map(int, done.stdout.split())
    assert status == 0
    assert 20_000 <= hits < 20_008


def test_readers_note_their_hits_only_when_the_member_asks_for_that():
    table, reader = opened()
    table.put(b"key", b"copy")
    assert reader.get(b"key")
    table.note_uses(1 << 30)
    assert table.last_use(b"key") == 0
    before_ms = time.time_ns() // 1_000_000
    assert (reader.get(b"key"), reader.get(b"missing")) == (b"copy", None)
    after_ms = time.time_ns() // 1_000_000
    assert [table.last_use(b"key") & COUNT_MASK for _ in range(2)] == [1, 0]
    assert age_of(table.last_use(b"key"), after_ms) <= after_ms - before_ms + COUNT_MASK
    assert table.last_use(b"missing") == 0


def test_a_reader_that_sees_the_gate_open_again_sees_the_drops_before_it(monkeypatch):
    """On ARM, the gate could overtake the drop of a copy whose lease had ended.

    Here the gate reaches the reader at once. Other stores leave the writer only at its barrier, and
    reach the reader only at a barrier of its own.
    """
    written, between, seen = (mmap.mmap(-1, limits.MiB) for _ in range(3))
    table, reader, barriers = ReadTable(written), TableReader(seen), []
    gate, rest = slice(layout._GATE_BYTES), slice(layout._GATE_BYTES, None)

    def on_processor(source, target):
        def barrier():
            barriers.append(target)
            target[rest] = source[rest]

        monkeypatch.setattr(layout, "_memory_barrier", barrier)

    def read_after_opening(until_ms):
        on_processor(written, between)
        table.open_until(inf, until_ms)
        seen[gate] = written[gate]
        on_processor(between, seen)
        return reader.get(b"key")

    table.put(b"key", b"copy")
    between[:] = seen[:] = written[:]
    assert read_after_opening(FOREVER[1]) == b"copy"
    barriers.clear()
    assert (reader.get(b"key"), barriers) == (b"copy", [])
    table.drop(b"key")
    assert read_after_opening(FOREVER[1] + 1) is None
