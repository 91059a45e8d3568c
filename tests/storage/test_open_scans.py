"""A scan shows the rows as of its beginning, and reads only those that are taken from it."""

from itertools import chain, islice
from random import Random

import pytest

from dynamokv.storage import open_scans
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.memory import MemoryEngine
from dynamokv.storage.open_scans import OpenScans

KEYS = [b"%05d" % number for number in range(20_000)]


@pytest.mark.parametrize("kind", [MemoryEngine, Memtable])
def test_writes_between_the_rows_of_a_scan_do_not_show(kind, monkeypatch):
    monkeypatch.setattr(open_scans, "SLICE_KEYS", 4)
    random, store = Random(1), kind()

    def write(count):
        rows = [(it, random.choice([None, random.randbytes(4)])) for it in KEYS[:1500]]
        batch = random.choices(rows, k=count)
        store.apply(batch) if kind is Memtable else store.apply(batch, sync=False)

    for _ in range(5):
        write(1000)
        start, end = sorted(random.sample(KEYS[:1500], 2))
        before = sorted(it for it in store.rows.items() if start <= it[0] < end)
        scan = store.scan(start, end)
        rows, found = chain.from_iterable(scan) if kind is Memtable else scan, []
        while not write(300) and (some := [*islice(rows, 100)]):
            found += some
        assert found == before


@pytest.mark.parametrize("on_disk", [False, True])
def test_a_page_does_not_read_the_rest_of_its_range(on_disk, tmp_path, monkeypatch):
    """Each page copied all later rows, so a wide partition cost the square of its rows."""
    engine = LSMEngine(tmp_path) if on_disk else MemoryEngine()
    engine.apply([(key, b"value") for key in KEYS], sync=False)
    read, real = [], open_scans._read
    monkeypatch.setattr(open_scans, "_read", lambda rows, it: read.extend(it) or real(rows, it))
    assert [key for key, _ in islice(engine.scan(b"", b"z"), 200)] == KEYS[:200]
    engine.close()
    assert 200 <= len(read) < 2000


def test_an_abandoned_scan_costs_later_writes_nothing():
    scans = OpenScans(dict.fromkeys(KEYS, b""))
    scan = scans.begin(iter(KEYS), b"", b"z")
    assert len(scans.open) == 1
    del scan
    assert not scans.open
