"""Images show the rows of the cut, in bounded pages, and take bounded room."""

import random
from types import SimpleNamespace

import pytest

from dynamokv.limits import MiB
from dynamokv.records.keys import atomic_name, row_key
from dynamokv.runtime.commits import images as module
from dynamokv.runtime.commits.images import PAGE_SECONDS, Images
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.memory import BoundedMemoryEngine, MemoryEngine
from dynamokv.wire.messages.snapshots import SnapshotLoss
from tests.waiting import until


def key_of(number, partition=0):
    return row_key(partition, atomic_name(b"a", b"%04d" % number))


def cut(engine, rows, directory=None, clock=float):
    engine.apply([*rows.items()], sync=False)
    images = Images(b"s" * 8, engine, (), (), directory, clock)
    images.is_cut = True
    return images


def write(engine, images, *rows):
    images.keep(rows)
    engine.apply(rows, sync=False)


@pytest.fixture(params=["memory", "lsm"])
def engine(request, tmp_path):
    engine = MemoryEngine() if request.param == "memory" else LSMEngine(tmp_path)
    yield engine
    engine.close()


def test_pages_show_the_cut_while_rows_come_and_go(engine, monkeypatch):
    monkeypatch.setattr(module, "PAGE_ROWS", 7)
    monkeypatch.setattr(module, "without_values", bytes)
    rng, keys = random.Random(1), [key_of(n, at) for at in range(3) for n in range(60)]
    rows = {key: b"old" + key for key in keys if rng.random() < 0.6}
    images, listed, start = cut(engine, rows), [], b"\0"
    while start:
        write(engine, images, *[(it, rng.choice([b"new", None])) for it in rng.sample(keys, 9)])
        page, start = images.heads([0, 2], start)
        listed += page.items()
        for asked in (keys[rng.randrange(170) :], keys[::20], rng.sample(keys, 5)):
            assert [*images.records(asked).items()] == [(k, rows.get(k, b"")) for k in asked[:7]]
    assert listed == [it for it in rows.items() if it[0][1] != 1]


def test_a_write_between_the_two_reads_of_a_row_does_not_show(monkeypatch):
    engine = MemoryEngine()
    images, get = cut(engine, {key_of(0): b"old"}), engine.get
    write(engine, images, (key_of(1), b"other"))

    def get_then_write(key):
        row = get(key)
        monkeypatch.undo()
        write(engine, images, (key_of(0), b"new"))
        return row

    monkeypatch.setattr(engine, "get", get_then_write)
    assert images.records([key_of(0)]) == {key_of(0): b"old"}


def test_an_empty_image_is_found_at_the_start(engine):
    images = cut(engine, {})
    assert not module.has_images(engine)
    write(engine, images, (key_of(0), b"new"))
    assert module.has_images(engine)


def test_a_backup_leaves_the_caches_of_the_store_alone(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "without_values", bytes)
    engine, rows = LSMEngine(tmp_path), {key_of(n): bytes(100) for n in range(400)}
    images = cut(engine, rows)
    engine.write_stall.flush_early()
    until(lambda: not engine.store.view.frozen, "a table")
    assert images.heads([0], b"")[0] == images.records([*rows]) == rows
    assert (engine.store.blocks.hits, engine.store.blocks.misses, engine.reads) == (0, 0, 0)
    engine.close()


def test_a_page_is_bounded_by_bytes_and_by_time():
    rows = {key_of(n): bytes(MiB * 3 // 4) for n in range(4)}
    assert len(cut(MemoryEngine(), rows).records([*rows])) == 2
    times = iter([0, PAGE_SECONDS])
    assert len(cut(MemoryEngine(), rows, clock=times.__next__).records([*rows])) == 1


@pytest.mark.parametrize(("count", "kept"), [(20, 20), (70, 9), (89, 3), (94, 0)])
def test_images_end_before_they_fill_a_bounded_store(count, kept):
    engine = BoundedMemoryEngine(1_000_000, lambda _: False)
    images = cut(engine, {key_of(n): bytes(9800) for n in range(count)})
    for number in range(count):
        write(engine, images, (key_of(number), b"x" * 9800))
    assert len(engine.rows) - count == pytest.approx(kept, abs=1)
    assert images.loss == (SnapshotLoss.NONE if kept == count else SnapshotLoss.NO_ROOM)
    assert engine.used_share < 1


def test_images_end_before_a_large_batch_needs_their_room():
    engine = BoundedMemoryEngine(1_000_000, lambda _: False)
    images = cut(engine, {key_of(0): bytes(100_000)})
    write(engine, images, (key_of(0), b"new"), (key_of(1), bytes(900_000)))
    assert (images.loss, engine.used_share < 1) == (SnapshotLoss.NO_ROOM, True)


def test_a_batch_does_not_wait_long_for_the_reads_of_a_slow_disk(monkeypatch):
    """A thousand cold rows held all writes up for longer than their timeout."""
    engine, reads = MemoryEngine(), []
    monkeypatch.setattr(engine, "get", reads.append)
    images = cut(engine, {}, clock=lambda: len(reads) * 0.01)
    write(engine, images, *[(key_of(n), b"new") for n in range(1000)])
    assert (images.loss, len(engine.rows)) == (SnapshotLoss.DISK_ERROR, 1000)
    assert len(reads) < 300


def test_images_make_way_for_other_rows():
    engine = BoundedMemoryEngine(1_000_000, lambda _: False)
    images = cut(engine, {key_of(0): b"old"})
    write(engine, images, (key_of(0), b"new"))
    for number in range(99):
        write(engine, images, (row_key(0, b"\0%d" % number), bytes(9800)))
    assert images.loss == SnapshotLoss.NO_ROOM


@pytest.mark.parametrize("has_directory", [False, True])
def test_images_are_bounded_in_a_store_without_a_bound(has_directory, tmp_path, monkeypatch):
    usage = SimpleNamespace(f_bavail=module.VOLUME_RESERVE_BYTES + 3000, f_frsize=1)
    monkeypatch.setattr(module.os, "statvfs", lambda _: usage)
    monkeypatch.setattr(module, "UNMEASURED_BYTES_MAX", 10**9 if has_directory else 1500)
    engine, rows = MemoryEngine(), {key_of(n): bytes(1000) for n in range(2)}
    images = cut(engine, rows, tmp_path if has_directory else None)
    write(engine, images, (key_of(0), None))
    assert not images.loss
    write(engine, images, (key_of(1), None))
    assert images.loss == SnapshotLoss.NO_ROOM
