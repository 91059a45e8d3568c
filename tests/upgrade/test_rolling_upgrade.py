"""A ring of the previous release is upgraded one member at a time, and rolled back, while the
clients and workers of both releases use it."""

import pytest

from tests.upgrade.cases import case
from tests.upgrade.load import PATIENT, Load
from tests.upgrade.programs import contents
from tests.upgrade.programs.contents import PRESENT_KINDS
from tests.upgrade.programs.unfinished_work import clear_pages_by_a_mark, pages
from tests.upgrade.releases import PREVIOUS, RemoteError
from tests.upgrade.rings import Ring
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.timeout(600)


def assert_way_back(ring, *, is_open):
    def agrees(status):
        return (status["rollback"]["to"], status["rollback"]["open"]) == (PREVIOUS, is_open)

    ring.wait_until(agrees, f"the way back is {'open' if is_open else 'closed'}")


def finish(ring, load, new):
    with load.running():
        until(lambda: load.clients[1].finish_upgrade(timeout=SECONDS), "the upgrade is finished")
    assert_way_back(ring, is_open=False)
    new.command("status", "--check", "--timeout", str(SECONDS), *ring.seeds)


@pytest.mark.program
def test_a_rolling_upgrade_keeps_all_values_and_counts(old, new, tmp_path):
    """The ring is upgraded, rolled back, upgraded again, and finished."""
    ring = Ring(tmp_path, shared=True, **PATIENT).found(old)
    load = Load(ring, old, new, workers=True)
    for number in range(3):
        assert load.clients[1].finish_upgrade(timeout=SECONDS) is False
        load.restart(number, new)
    # No feature closes the way back, and the previous release reads what this one has written.
    ring.members[1].run(contents.write, PRESENT_KINDS)
    assert_way_back(ring, is_open=True)

    for number in range(3):
        load.restart(number, old)
    old.command("status", "--check", "--timeout", str(SECONDS), *ring.seeds)
    ring.members[2].run(contents.check, PRESENT_KINDS)
    load.check()

    for number in range(3):
        assert new.python("-m", "dynamokv", "finish-upgrade", ring.seeds[0]).returncode == 1
        load.restart(number, new)
    new.command("finish-upgrade", ring.seeds[0])
    finish(ring, load, new)
    load.check()

    ring.stop(2)
    with pytest.raises(RemoteError):
        ring.start(old, 2)
    ring.start(new, 2).run(contents.check, PRESENT_KINDS)


@pytest.mark.parametrize(
    ("size", "settings"),
    [case(3, {"leave_on_exit": True}, always=True), case(2, {}), case(5, {"n": 5})],
    ids=["members leave", "members step aside", "five copies"],
)
def test_other_rings_are_upgraded_and_one_member_goes_back(old, new, tmp_path, size, settings):
    ring = Ring(tmp_path, **PATIENT, **settings).found(old, size)
    load = Load(ring, old, new)
    for number, release in (0, new), (0, old), *((it, new) for it in range(size)):
        load.restart(number, release)
    finish(ring, load, new)
    load.check()


@pytest.mark.chaos
def test_a_ring_with_regions_is_upgraded_and_rolled_back(old, new, tmp_path):
    """Both regions are mixed at first, and later a whole region meets one of the other release."""
    ring = Ring(tmp_path, regions=["eu"] * 3 + ["us"] * 3, **PATIENT).found(old, 6)
    load = Load(ring, old, new, region="eu", consistency="each_quorum")
    abroad = [
        it.connect(ring.seeds[3:], region="us", consistency="local_quorum", **PATIENT)
        for it in (old, new)
    ]
    steps = [(it, new) for it in (0, 3, 1, 2, 4, 5)] + [(0, old), (3, old), (0, new), (3, new)]
    for step, (number, release) in enumerate(steps):
        load.restart(number, release)
        load.clients[step % 2].put("regional", step)
        assert [it.get("regional") for it in abroad] == [step, step]
    finish(ring, load, new)
    load.check()


@pytest.mark.chaos
def test_members_are_replaced_by_newcomers_of_either_release(old, new, tmp_path):
    ring = Ring(tmp_path, leave_on_exit=True, **PATIENT).found(old)
    load = Load(ring, old, new)
    for newcomer, release, leaver in (3, new, 0), (4, old, 1), (5, new, 2), (6, new, 4):
        with load.running():
            ring.start(release, newcomer)
            ring.stop(leaver)
            ring.settle()
    finish(ring, load, new)
    load.check()


@pytest.mark.chaos
def test_a_mixed_ring_changes_its_n_and_clears_a_cache(old, new, tmp_path):
    ring = Ring(tmp_path, **PATIENT).found(old, 4)
    load = Load(ring, old, new)
    for number in 0, 2:
        load.restart(number, new)
    for client, n in zip(load.clients, [2, 4], strict=True):
        assert client.run(pages, n) == [n] * 20
        with load.running():
            client.change_n(n, timeout=3 * SECONDS)
            client.run(clear_pages_by_a_mark)
        ring.wait_until(lambda it, n=n: it["n"] == n, f"n is {n}")
    load.check()


@pytest.mark.program
def test_rollback_to_keeps_the_way_back_open(old, new, tmp_path):
    ring = Ring(tmp_path, **PATIENT).found(new, 1, rollback_to=PREVIOUS)
    ring.members[0].put("key", 1)
    assert ring.members[0].finish_upgrade() is False
    assert ring.start(old, 1).get("key") == 1
    ring.stop(0)
    assert ring.start(old, 0).get("key", consistency="all") == 1


@pytest.mark.program
@pytest.mark.parametrize("order", [1, -1], ids=["old first", "new first"])
def test_a_ring_that_both_releases_have_founded_admits_both(old, new, tmp_path, order):
    ring = Ring(tmp_path, **PATIENT)
    ring.start_together([old, new][::order])
    ring.members[0].put("key", 1)
    assert ring.start(old, 2).get("key", consistency="all") == 1
    assert ring.members[int(order == 1)].status()["rollback"]["open"]


@pytest.mark.program
def test_clients_and_workers_of_the_previous_release_use_a_new_ring(old, new, tmp_path):
    ring = Ring(tmp_path, shared=True, **PATIENT).found(new)
    assert_way_back(ring, is_open=False)
    load = Load(ring, old, new, workers=True)
    with load.running():
        ring.start(new, 3)
        ring.settle()
    load.check_receivers()
    load.check()
