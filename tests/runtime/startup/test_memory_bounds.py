"""Data in memory stays within the limit of the container, which these tests make of files."""

from contextlib import closing
from dataclasses import replace

import pytest

import dynamokv
from dynamokv.config import NodeConfig
from dynamokv.limits import MiB
from dynamokv.runtime.startup.memory_bounds import memory_budget, store_bound
from dynamokv.runtime.startup.opening import open_engine
from dynamokv.runtime.system import container
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from tests.support.handles import runtime_of

V1, V2 = "cgroup cgroup rw,memory", "cgroup2 cgroup2 rw"
NONE_IN_V1 = 9223372036854771712


@pytest.fixture
def contain(tmp_path, monkeypatch):
    def make(group, root, kind, files):
        folder = tmp_path / "c group"
        point = str(folder).replace(" ", r"\040")
        mounts = [f"{root} {point} rw shared:4 - {kind}", f"/ {tmp_path}/shm rw - tmpfs shm rw"]
        (tmp_path / "mountinfo").write_text("".join(f"3 2 0:9 {it}\n" for it in mounts))
        (tmp_path / "cgroup").write_text(f"5:cpu,cpuacct:/other\n{group}\n")
        for name, content in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"{content}\n")

    monkeypatch.setattr(container, "PROC", tmp_path)
    return make


@pytest.mark.parametrize(
    ("group", "root", "kind", "files", "limit"),
    [
        ("0::/", "/", V2, {"memory.max": 500}, 500),
        ("0::/", "/", V2, {"memory.max": "max"}, None),
        ("0::/", "/", V2, {}, None),
        ("0::/pod/app", "/", V2, {"pod/memory.max": 300, "pod/app/memory.max": "max"}, 300),
        ("0::/pod/app", "/", V2, {"pod/memory.max": 300, "pod/app/memory.max": 200}, 200),
        ("4:memory:/docker/id", "/docker/id", V1, {"memory.limit_in_bytes": 400}, 400),
        ("4:memory:/pod/app", "/", V1, {"pod/memory.limit_in_bytes": 400}, 400),
        ("4:memory:/", "/", V1, {"memory.limit_in_bytes": NONE_IN_V1}, None),
        ("4:memory:/id", "/id", V1, {"memory.stat": "rss 1\nhierarchical_memory_limit 70"}, 70),
    ],
)
def test_the_lowest_limit_of_the_group_and_its_parents_counts(
    contain, group, root, kind, files, limit
):
    contain(group, root, kind, files)
    assert container.memory_limit() == limit


def test_only_data_in_memory_gets_half_of_the_limit(contain, tmp_path):
    assert store_bound(NodeConfig()) is None
    contain("0::/", "/", V2, {"memory.max": 64 * MiB})
    for settings, bound in [
        ({}, 32 * MiB),
        ({"memory_bytes_max": 50 * MiB}, 50 * MiB),
        ({"memory_bytes_max": 100 * MiB}, 32 * MiB),
        ({"data_dir": tmp_path / "shm/ring"}, 32 * MiB),
        ({"data_dir": tmp_path / "disk"}, None),
        ({"data_dir": tmp_path / "disk", "data_bytes_max": 100 * MiB}, 100 * MiB),
    ]:
        assert store_bound(NodeConfig(**settings)) == bound, settings


@pytest.mark.parametrize(
    ("limit", "directory", "cache"),
    [(256, "disk", 16), (256, "shm/ring", 8), (256, None, 8), (1024, "disk", 64), (9999, None, 64)],
)
def test_buffers_shrink_with_what_the_data_leaves(contain, tmp_path, limit, directory, cache):
    config = replace(NodeConfig.load(), data_dir=directory and tmp_path / directory)
    unlimited = memory_budget(config)
    contain("0::/", "/", V2, {"memory.max": limit * MiB})
    budget = memory_budget(config)
    assert budget.cache_bytes == budget.read_table_bytes == 2 * budget.memtable_bytes == cache * MiB
    assert (budget._replace(read_threads=64) == unlimited) == (cache == 64)


def test_a_setting_stays_even_if_it_equals_the_default(contain):
    contain("0::/", "/", V2, {"memory.max": 256 * MiB})
    budget = memory_budget(NodeConfig(cache_bytes=64 * MiB, in_flight_bytes_max="64MiB"))
    assert budget.cache_bytes == budget.core["in_flight_bytes_max"] == 64 * MiB
    assert budget.core["credit_bytes"] == 32 * MiB


def test_a_member_runs_with_its_budget(contain):
    """The read table alone took a quarter of the container."""
    contain("0::/", "/", V2, {"memory.max": 256 * MiB})
    with dynamokv.join(partitions=8) as kv:
        runtime = runtime_of(kv)
        assert len(runtime.table._memory) == 8 * MiB
        settings = runtime.state.settings
        assert settings.in_flight_bytes_max == settings.credit_bytes == 20 * MiB
        assert settings.queue_scale == settings.stream_block_bytes / MiB == 1 / 8


@pytest.mark.slow
def test_a_member_without_a_setting_evicts_within_the_limit(contain):
    """It grew until the kernel killed its process."""
    contain("0::/", "/", V2, {"memory.max": 16 * MiB})
    with dynamokv.join(request_timeout=60) as kv:
        pages = kv.atomic("pages", evict=True)
        for number in range(24):
            pages.put(str(number), bytes(500_000))
        assert kv.status()["eviction_bound"] == 8 * MiB
        assert 0 < len(list(pages.keys())) < 17


@pytest.mark.parametrize(
    ("setting", "directory", "is_shared"),
    [
        ("memory_bytes_max", None, False),
        ("data_bytes_max", "shm/ring", False),
        ("data_bytes_max", "shm/ring", True),
    ],
)
def test_a_full_store_names_where_its_bound_comes_from(
    contain, tmp_path, setting, directory, is_shared
):
    """The error named a setting, with a value that nobody had set."""
    contain("0::/", "/", V2, {"memory.max": 64 * MiB})

    def error_with(bytes_max):
        config = NodeConfig(data_dir=directory and tmp_path / directory, **{setting: bytes_max})
        with closing(open_engine(config, in_memory=is_shared)) as engine:
            return engine.bound.text()

    for text in (error_with(None), error_with(100 * MiB)):
        assert f"{32 * MiB:,} bytes" in text
        assert "container's memory limit" in text
        assert "bytes_max" not in text
    assert f"bytes_max={32 * MiB:,}" in error_with(32 * MiB)


@pytest.mark.parametrize(
    ("limit", "directory", "threads"), [(256, "shm", 0), (256, "disk", 16), (2048, "disk", 64)]
)
def test_reading_threads_fit_the_container(contain, tmp_path, limit, directory, threads):
    """The arenas of their freed memory took a fifth of it."""
    contain("0::/", "/", V2, {"memory.max": limit * MiB})
    with dynamokv.join(data_dir=tmp_path / directory, partitions=8) as kv:
        kv.put("key", 1)
        runtime = runtime_of(kv)
        assert runtime._read_pool._threads_max == threads
        assert isinstance(runtime.committer.working_set, DiskWorkingSet) == bool(threads)
