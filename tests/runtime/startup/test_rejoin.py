"""Members whose ring yields join the other one, and their applications keep their handles."""

from contextlib import suppress

import pytest

import dynamokv
from tests.waiting import until

pytestmark = pytest.mark.slow


def reads(store):
    with suppress(dynamokv.QuorumError):
        return store.get("session") == "ada"


@pytest.mark.parametrize("shared", [False, True])
def test_a_running_ring_without_writes_goes_over_to_the_old_host(tmp_path, shared):
    def join(name, **settings):
        return dynamokv.join(data_dir=tmp_path / name, partitions=8, shared=shared, **settings)

    with join("old") as old:
        old.put("session", "ada")
        seeds = [old.address]
    with (
        join("first", address=seeds[0], seeds=seeds) as first,
        join("second", seeds=seeds) as second,
    ):
        assert second.get("session") is None
        with join("old", seeds=seeds) as old:
            until(lambda: reads(first) and reads(second), "the new hosts have the session", 30)
            assert len(old.status()["members"]) == 3


def test_a_host_that_ran_alone_without_writes_joins_at_its_start(tmp_path):
    dynamokv.join(data_dir=tmp_path / "host").close()
    with dynamokv.join(data_dir=tmp_path / "ring") as ring:
        ring.put("session", "ada")
        with dynamokv.join(data_dir=tmp_path / "host", seeds=[ring.address]) as host:
            assert host.get("session") == "ada"


def test_a_host_that_has_left_founds_no_ring_though_it_is_the_only_seed(tmp_path):
    settings = {"data_dir": tmp_path / "seed", "leave_on_exit": True, "partitions": 8}
    with dynamokv.join(**settings) as seed:
        address = seed.address
        with dynamokv.join(data_dir=tmp_path / "last", partitions=8, seeds=[address]):
            seed.close()
    with pytest.raises(dynamokv.JoinTimeout, match="was in a ring before"):
        dynamokv.join(address, seeds=[address], timeout=1.5, **settings)
