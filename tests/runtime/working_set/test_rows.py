"""The working set equals its store, in whatever order reads, fetches and writes end."""

from contextlib import suppress
from random import Random

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.limits import MiB
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.effects import Write
from dynamokv.records.keys import END_OF_HINTS, HINTS, IDENTITY_ROW, hint_row
from dynamokv.runtime.commits.store_tasks import StoreTasks
from dynamokv.runtime.working_set import fetches, ranges, rows
from tests.protocol.cold import ColdStore

KEYS = [b"\0\0\1%02d" % it for it in range(20)]
END = b"\1"


def write(store, changes):
    store.write(Write(store.stage(changes)))
    store.begin()


def check_scan(store, random):
    start, end = sorted(random.sample(KEYS, 2))
    expected, found = [*store.disk.scan(start, end)], []
    scan = random.choice((store.scan_visible, store.scan_heads, None))
    reverse = not scan and random.random() < 0.5
    scanned = scan(start, end) if scan else store.walk_heads(start, end, reverse=reverse)
    expected = expected[::-1] if reverse else expected
    try:
        store.working_set.attempt(found.extend, (it for it in scanned if it[1] or scan))
    except WouldBlock:
        del expected[len(found) :]
    assert found == expected
    return len(found)


@pytest.mark.parametrize("seed", range(8))
def test_reads_equal_the_store_in_any_order_of_events(seed, monkeypatch):
    monkeypatch.setattr(rows, "LOOSE_BYTES", 1000)
    monkeypatch.setattr(ranges, "SCAN_ROWS", 3)
    monkeypatch.setattr(ranges, "WALK_ROWS", 2)
    random, checked = Random(seed), 0
    store = ColdStore(is_cold=lambda _: random.random() < 0.7, polls=seed % 2)
    store.working_set.pinned = lambda: KEYS[::3]
    for _ in range(400):
        key, draw = random.choice(KEYS), random.random()
        if draw < 0.02:
            StoreTasks(store).drop_range(*sorted(random.sample(KEYS, 2)))
            while not store.idle:
                store.finish()
        elif draw < 0.2:
            write(store, [(key, random.choice((None, random.randbytes(4), b"same")))])
        elif draw < 0.4 and not store.idle:
            store.finish()
        for _ in range(random.randrange(8)):
            if store.jobs:
                store.jobs.pop(random.randrange(len(store.jobs)))()
        with suppress(WouldBlock):
            assert store.working_set.attempt(store.visible, key) == store.disk.get(key)
        checked += check_scan(store, random)
    assert checked > 100


def test_a_snapshot_goes_on_after_misses_without_later_writes(monkeypatch):
    monkeypatch.setattr(ranges, "SCAN_ROWS", 3)
    store, found = ColdStore(is_cold=KEYS[4].__eq__), []
    store.disk.apply(before := [(key, b"old") for key in KEYS], sync=True)
    scan = store.snapshot(b"", END, heads=False)
    store.disk.apply([(key, b"new") for key in KEYS], sync=True)
    store.until_warm(found.extend, scan)
    assert found == before


def test_the_error_of_a_fetch_reaches_the_repeated_read():
    store = ColdStore()
    store.disk.apply([(key, b"row") for key in KEYS], sync=True)
    store.disk.damaged.add(KEYS[5])
    snapshot = store.snapshot(b"", END, heads=False)
    for read in (
        lambda: store.visible(KEYS[5]),
        lambda: [*store.scan(b"", END)],
        lambda: [*snapshot],
        lambda: store.working_set.off_loop(store.disk.get, KEYS[5]),
    ):
        with pytest.raises(CorruptionError):
            store.until_warm(read)


def test_a_step_that_cannot_be_repeated_waits_and_is_counted():
    store, waits = ColdStore(), []
    store.working_set.on_wait = lambda: waits.append(1)
    store.disk.apply([row := (KEYS[0], b"row")], sync=True)
    assert (store.visible(KEYS[0]), [*store.scan(b"", END)], len(waits)) == (b"row", [row], 2)


def test_a_cached_row_is_looked_up_once():
    store = ColdStore(is_cold=(looked := []).append)
    assert store.working_set.has(KEYS)
    assert not any(store.newest(key) or store.visible_head(key) for key in KEYS)
    assert looked == KEYS


def test_own_and_pinned_rows_stay():
    store = ColdStore()
    store.working_set.pinned = lambda: KEYS[:1]
    write(store, [(key, b"row") for key in (IDENTITY_ROW, *KEYS)])
    store.finish()
    store.working_set.expire()
    assert store.visible(IDENTITY_ROW) == store.visible(KEYS[0]) == b"row"
    assert not store.working_set.has(KEYS[1:2])


def test_a_large_batch_is_fetched_only_a_few_values_ahead():
    store, keys, value = ColdStore(), [b"\0\0\1%d" % it for it in range(600)], bytes(MiB)
    store.rows.update(dict.fromkeys(keys, value))
    store.working_set.prefetch(keys)
    store.fetch()
    assert 0 < sum(not store.working_set.is_cold(key, head=False) for key in keys) <= 10


def test_a_hanging_disk_gets_a_bounded_number_of_fetches(monkeypatch):
    monkeypatch.setattr(fetches, "FETCHES_MAX", 3)
    store = ColdStore()
    assert not any(store.working_set.has([key]) for key in KEYS)
    assert (len(store.jobs), len(store.disk_waits())) == (3, 1)
    store.until_warm(store.working_set.require, KEYS)


@pytest.mark.parametrize("arrival", ["before the start", "in a batch", "by a job"])
def test_hints_are_known_to_be_absent_until_one_arrives(arrival):
    store, hint = ColdStore(), (hint_row(bytes(16), KEYS[0]), b"hint")
    store.working_set.expire()
    assert not any(store.scan(HINTS, END_OF_HINTS))
    if arrival == "in a batch":
        write(store, [hint])
        assert [*store.scan(HINTS, END_OF_HINTS)] == [hint]
        store.finish()
    else:
        store.disk.apply([hint], sync=True)
        if arrival == "by a job":
            assert not any(store.working_set.after_bypass([(HINTS, END_OF_HINTS)], tuple))
        else:
            store.working_set.load()
    assert store.until_warm(lambda: [*store.scan(HINTS, END_OF_HINTS)]) == [hint]
