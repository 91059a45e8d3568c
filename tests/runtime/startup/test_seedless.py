"""A founder without seeds was refused at a new address, as if its directory were a copy."""

import shutil

import pytest

import dynamokv
from dynamokv.runtime.startup import former_port, seedless
from tests.support.ports import free_addresses


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_a_founder_moves_and_its_copies_are_refused_while_it_runs(tmp_path, shared):
    first, second, moved, copied = free_addresses(4)

    def join(address, name, **settings):
        return dynamokv.join(address, data_dir=tmp_path / name, partitions=4, **settings)

    with join(first, "a", shared=shared) as a, join(second, "b", seeds=[first]) as b:
        a.put("user", "Ada", consistency="ALL")
        a.close()
        with join(moved, "a", shared=shared) as a:
            assert a.get("user", consistency="ALL") == "Ada"
            assert b.status()["members"][a.node_id]["address"] == moved
        shutil.copytree(tmp_path / "a", tmp_path / "copy")
        with join(moved, "a", shared=shared), pytest.raises(dynamokv.JoinRefused, match=moved):
            join(copied, "copy")


def test_it_takes_an_address_and_no_seeds_and_a_copy_needs_an_original_like_that(tmp_path):
    def config(directory, **settings):
        return dynamokv.NodeConfig(data_dir=directory, **{"address": "127.0.0.1:7", **settings})

    (home := tmp_path / "home").mkdir()
    former_port.stamp(home)
    assert not seedless.may_move(dynamokv.NodeConfig(data_dir=home))
    assert not seedless.may_move(config(home, seeds=("127.0.0.1:8",)))
    for seeds in ((), ("127.0.0.1:8",)):
        seedless.stamp(config(home, seeds=seeds), home)
        copy = shutil.copytree(home, tmp_path / f"copy {len(seeds)}")
        assert seedless.may_move(config(home))
        assert seedless.may_move(config(copy)) == (not seeds)


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_the_old_machine_of_a_founder_that_has_moved_is_refused(tmp_path, shared):
    """It had stopped last, so it served alone beside the ring, and gave numbers a second time."""
    old, second, new = free_addresses(3)

    def join(address, name, **settings):
        return dynamokv.join(address, data_dir=tmp_path / name, partitions=4, **settings)

    with join(old, "a") as a, join(second, "b", seeds=[old]):
        assert a.atomic("invoices").incr("number") == 1
    shutil.copytree(tmp_path / "a", tmp_path / "moved")
    with join(new, "moved"), join(second, "b", seeds=[new]) as b:
        with pytest.raises(dynamokv.JoinRefused, match=new):
            join(old, "a", shared=shared)
        assert b.atomic("invoices").incr("number") == 2
