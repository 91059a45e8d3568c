"""A store fits a small file system while its data does, and recovers from being full."""

import shutil
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.errors import DiskFull
from dynamokv.limits import MiB
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.small_space import SmallSpaceEngine
from tests.support.ports import free_addresses
from tests.waiting import until

pytestmark = pytest.mark.slow

SPACE_BYTES = 4 * MiB
VALUE_BYTES = 20_000


@pytest.fixture(autouse=True)
def small_file_system(monkeypatch):
    """Each folder seems to be a file system of its own, which must never be overfull."""
    seen = []

    def disk_usage(folder):
        used = 0
        for path in Path(folder).glob("[btwmR]*"):
            with suppress(FileNotFoundError):
                used += path.stat().st_size
        if (Path(folder) / "CURRENT").exists():
            seen.append(used)
        return SimpleNamespace(total=SPACE_BYTES, free=SPACE_BYTES - used)

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    yield
    assert 0 < max(seen) <= SPACE_BYTES


def opened(folder):
    return closing(SmallSpaceEngine(folder, LSMOptions(), lambda key: key == b"identity"))


def key_of(number):
    return Random(number).randbytes(8)


def put(engine, number):
    engine.apply([(key_of(number), Random(number).randbytes(VALUE_BYTES))], sync=False)


def fill(engine, first):
    """Write new rows until one is refused. Returns the numbers of the others."""
    for number in range(first, first + SPACE_BYTES // VALUE_BYTES):
        try:
            put(engine, number)
        except DiskFull:
            return range(first, number)
    pytest.fail("nothing was refused")


def test_overwritten_and_deleted_rows_give_their_space_back(tmp_path):
    with opened(tmp_path) as engine:
        for number in range(150):
            put(engine, number)
            put(engine, 10**6 + number % 20)
            engine.apply([(key_of(number - 50), None)], sync=False)
        assert engine.get(key_of(149)) == Random(149).randbytes(VALUE_BYTES)
        assert engine.get(key_of(99)) is None


def test_a_full_store_takes_deletions_and_then_new_rows_also_after_a_takeover(tmp_path):
    with opened(tmp_path) as engine:
        stored = fill(engine, 0)
        assert len(stored) * VALUE_BYTES > SPACE_BYTES / 2
        engine.apply([(b"identity", bytes(VALUE_BYTES))], sync=False)
        put(engine, 0)
        engine.apply([(key_of(number), None) for number in stored[5:]], sync=False)
    with opened(tmp_path) as engine:
        for number in range(1000, 1080):
            put(engine, number)
        found = dict(engine.scan(b"", b"\xff" * 9))
        assert found.pop(b"identity")
        kept = [*stored[:5], *range(1000, 1080)]
        assert found == {key_of(it): Random(it).randbytes(VALUE_BYTES) for it in kept}


def test_a_shared_member_in_memory_names_the_cure_when_it_is_full():
    """One key that was written again and again filled a container's /dev/shm."""
    [address] = free_addresses(1)
    random = Random(0)
    with dynamokv.join(address, shared=True, request_timeout=60) as kv:
        for _ in range(100):
            kv.put("page", random.randbytes(50_000))
        with pytest.raises(dynamokv.Indeterminate, match=r"shared memory \(4 MiB\).*--shm-size"):
            [kv.put(f"page {number}", random.randbytes(50_000)) for number in range(100)]
        until(lambda: not kv.batch_delete(["page"]).errors, "it takes deletions")
        assert kv.get("page") is None
