"""A member with port 0 takes its port again, and a copy of its directory does not."""

import shutil
from pathlib import Path

import pytest

import dynamokv
from dynamokv.runtime.startup.former_port import STAMP, address_to_try, stamp
from dynamokv.runtime.startup.set_aside import ADDRESSES

ANY, KNOWN = "127.0.0.1:0", ("127.0.0.1:5", "127.0.0.1:6")
GOLDEN = Path(__file__).parents[2] / "golden" / "directory-stamp-v1.txt"


@pytest.mark.slow
def test_a_ring_starts_again_in_turn_also_if_a_later_port_is_taken(tmp_path):
    """The first member took a new port, and waited for voters that were to start after it."""

    def join(name, *seeds):
        return dynamokv.join(ANY, seeds=seeds, data_dir=tmp_path / name, partitions=4)

    with join("a") as a, join("b", a.address) as b:
        a.put("k", 1, consistency="all")
        first, second = a.address, b.address
    assert (tmp_path / "a" / STAMP).exists()
    with dynamokv.join(second, cluster="other"), join("a") as a, join("b", a.address) as b:
        assert (a.address, b.get("k")) == (first, 1)


def test_a_renamed_directory_keeps_the_port_and_a_copy_does_not(tmp_path):
    (home := tmp_path.resolve() / "a b").mkdir()
    stamp(home)
    golden = GOLDEN.read_text().format(inode=home.stat().st_ino, path=home)
    assert (home / STAMP).read_text() == golden
    copy = shutil.copytree(home, tmp_path / "c")
    assert address_to_try(ANY, home.rename(tmp_path / "renamed"), KNOWN) == KNOWN[0]
    assert address_to_try(ANY, copy, KNOWN) == ""
    stamp(copy)
    assert address_to_try(ANY, copy, KNOWN) == KNOWN[0]


def test_without_a_stamp_only_a_store_that_was_set_aside_is_a_copy(tmp_path):
    assert address_to_try(ANY, tmp_path, KNOWN) == KNOWN[0]
    (tmp_path / ADDRESSES).touch()
    assert address_to_try(ANY, tmp_path, KNOWN) == ""


def test_a_port_that_was_given_stays(tmp_path):
    assert address_to_try("127.0.0.1:7", tmp_path, KNOWN) == ""
