"""Members in a container whose /tmp and /dev/shm are read-only."""

import os

import pytest

import dynamokv
from dynamokv.runtime.servers import processes
from dynamokv.runtime.startup import alone


@pytest.fixture(autouse=True)
def read_only(tmp_path, monkeypatch):
    access = os.access
    monkeypatch.setattr(
        os,
        "access",
        lambda path, mode: str(path) not in ("/tmp", "/dev/shm") and access(path, mode),
    )
    monkeypatch.setenv("TMPDIR", str(tmp_path / ("t" * 90)))


def test_a_long_data_dir_is_refused_with_both_cures(tmp_path):
    """It raised a bare ``OSError``, for a path that the user had never named."""
    settings = {"data_dir": tmp_path / ("d" * 100), "shared": True}
    with pytest.raises(dynamokv.ConfigError, match=r"Set TMPDIR.*data_dir of at most"):
        dynamokv.join(**settings)
    (tmp_path / ("t" * 90)).mkdir()
    with pytest.raises(dynamokv.ConfigError, match=r"shorter TMPDIR.*data_dir of at most"):
        dynamokv.join(**settings)


def test_a_shared_member_in_memory_is_refused_with_both_cures():
    with pytest.raises(dynamokv.ConfigError, match=r"TMPDIR.*data_dir"):
        dynamokv.join("127.0.0.1:1", shared=True)


def test_the_unshared_member_of_a_server_needs_no_folder(monkeypatch):
    monkeypatch.setattr(alone, "_locks", [])
    monkeypatch.setattr(processes, "forked_from", os.getppid)
    with dynamokv.join(server="uvicorn", partitions=4) as kv:
        kv["key"] = 1
        assert kv["key"] == 1
