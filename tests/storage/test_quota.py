"""A store finds a quota that its volume does not report, and evicts before it reaches it."""

import errno
import os
from contextlib import closing, suppress
from functools import partial
from math import inf
from random import Random

import pytest

import dynamokv
from dynamokv.errors import DiskFull
from dynamokv.limits import MiB
from dynamokv.storage import quota
from dynamokv.storage.files import RealAppendFile
from dynamokv.storage.lsm import space
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.quota import PROBE_SECONDS, REFUSAL_SECONDS, Quota
from tests.waiting import until

pytestmark = pytest.mark.skipif(not hasattr(os, "O_TMPFILE"), reason="only Linux can probe")


def refuse(*_):
    raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))


def limit_probes(monkeypatch, left_bytes):
    def allocate(_, offset, size):
        if offset + size > left_bytes():
            refuse()

    monkeypatch.setattr(os, "posix_fallocate", allocate)


def test_a_probe_leaves_no_file(tmp_path):
    assert quota.allocatable(tmp_path, 100_000) in (100_000, None)
    assert quota.allocatable(tmp_path / "missing", 100_000) is None
    assert not any(tmp_path.iterdir())


def test_a_process_that_is_forked_during_a_probe_keeps_no_space(tmp_path, monkeypatch):
    inherited = []

    def allocate(descriptor, offset, size):
        inherited.append(os.dup(descriptor))
        os.pwrite(descriptor, bytes(size), offset)

    monkeypatch.setattr(os, "posix_fallocate", allocate)
    if quota.allocatable(tmp_path, 1000) is None:
        pytest.skip("this file system has no unnamed files")
    sizes = {os.fstat(descriptor).st_size for descriptor in inherited}
    for descriptor in inherited:
        os.close(descriptor)
    assert sizes == {0}


def test_a_probe_and_the_files_together_stay_within_the_bound(tmp_path, monkeypatch):
    with closing(LSMEngine(tmp_path)) as engine:
        asked = []
        monkeypatch.setattr(quota, "allocatable", lambda _, wanted: asked.append(wanted))
        engine.space._room = space.Room(bytes_max=9 * MiB, headroom_bytes=3 * MiB)
        engine.space._storage_bytes = lambda: 8 * MiB
        engine.space.tick()
        assert set(asked) == {MiB}


def test_a_quota_is_found_ahead_and_forgotten_once_it_is_raised(tmp_path, monkeypatch):
    files, allowed = MiB, 10 * MiB
    limit_probes(monkeypatch, lambda: allowed - files)
    known = Quota(tmp_path, lambda: files, lambda: 1 << 40)
    known.follow(files, inf, 0, 0)
    assert known.bytes == inf
    files = 3 * MiB
    known.follow(files, inf, 0, 1)
    assert 9 * MiB < known.bytes <= allowed
    allowed *= 10
    known.follow(files, inf, 0, 1 + PROBE_SECONDS, is_full=True)
    assert known.bytes == inf


@pytest.fixture
def probes(monkeypatch):
    """The sizes of all probes, none of which finds a quota."""
    asked = []
    monkeypatch.setattr(quota, "allocatable", lambda _, wanted: asked.append(wanted) or wanted)
    return asked


@pytest.mark.parametrize(("are_off", "at_start", "size"), [(True, 0, 32), (False, 1, 512)])
def test_only_growth_leads_to_a_probe(tmp_path, monkeypatch, probes, are_off, at_start, size):
    """An idle store allocated three times its size every minute."""
    monkeypatch.setattr(quota, "are_quotas_off", lambda _: are_off)
    files = 100_000 * MiB
    known = Quota(tmp_path, lambda: files, lambda: 1 << 40)
    for minute in range(10):
        known.follow(files + minute, 512 * MiB, 0, minute * PROBE_SECONDS)
    assert len(probes) == at_start
    for growth, minute in ((1, 10), (2, 10), (2, 11), (2, 12)):
        known.follow(files + growth * MiB, 512 * MiB, 0, minute * PROBE_SECONDS)
    assert probes[at_start:] == [size * MiB]


@pytest.mark.parametrize(
    ("mount", "in_use", "are_off"),
    [
        ("ext4 /dev/a rw", 0, True),
        ("ext4 /dev/a rw", 2, False),
        ("xfs /dev/a rw,noquota", 2, True),
        ("xfs /dev/a rw,usrquota", 0, False),
        ("tmpfs shm rw", 2, True),
        ("btrfs /dev/a rw", 0, False),
    ],
)
def test_quotas_are_off_only_if_linux_says_so(tmp_path, monkeypatch, mount, in_use, are_off):
    monkeypatch.setattr(quota, "PROC", tmp_path)
    assert not quota.are_quotas_off(tmp_path)
    device = tmp_path.stat().st_dev
    line = f"3 2 {os.major(device)}:{os.minor(device)} / / rw - {mount}"
    for name, text in (("self/mountinfo", line), ("sys/fs/quota/allocated_dquots", in_use)):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert quota.are_quotas_off(tmp_path) == are_off


def test_without_probes_a_refused_write_shows_the_quota(tmp_path, monkeypatch):
    monkeypatch.setattr(quota, "allocatable", lambda *_: None)
    now = 0.0
    with closing(LSMEngine(tmp_path, background=False, clock=lambda: now)) as engine:
        engine.apply([(b"key", bytes(100_000))], sync=False)
        with monkeypatch.context() as full:
            full.setattr(RealAppendFile, "append", refuse)
            with pytest.raises(DiskFull):
                engine.apply([(b"more", bytes(100_000))], sync=False)
        for now, bound in ((2, space.QUOTA), (REFUSAL_SECONDS + 2, None)):  # noqa: B007
            engine.space.tick()
            assert engine.space.full == bound


@pytest.mark.slow
def test_a_cache_evicts_below_its_quota(tmp_path, monkeypatch):
    """The volume reported free space, so nothing was evicted, and then every write failed."""
    allowed = 12 * MiB
    limit_probes(monkeypatch, lambda: allowed - space._bytes_in(tmp_path))
    with dynamokv.join(data_dir=tmp_path, durability="os", request_timeout=60) as kv:
        pages = kv.atomic("pages", evict=True)

        def is_stored(number):
            """A member may be full for a moment when it has just found its quota."""
            with suppress(dynamokv.Overloaded):
                return pages.put(str(number), Random(number).randbytes(160_000))

        for number in range(100):
            until(partial(is_stored, number), "room for a page")
        assert "99" in pages
        assert len(list(pages.keys())) * 160_000 < allowed
        assert kv.status()["eviction_bound"] < allowed
