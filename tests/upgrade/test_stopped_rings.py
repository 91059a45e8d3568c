"""A ring of any release is stopped or killed, and starts on this one with all its data."""

from contextlib import suppress

import pytest

from dynamokv.storage.rocksdb import RocksDBEngine
from tests.upgrade.cases import case, releases
from tests.upgrade.programs import contents
from tests.upgrade.programs.contents import KINDS
from tests.upgrade.programs.unfinished_work import (
    AFTER,
    BEFORE,
    abandon_transfer,
    clear_pages_by_a_mark,
    pages,
)
from tests.upgrade.releases import COMMITS, PREVIOUS, RemoteError, since
from tests.upgrade.rings import Ring, assert_understood_all
from tests.waiting import SECONDS, until

SETTINGS = {"memtable_bytes": 256 * 1024, "request_timeout": SECONDS}

MISSED = {f"missed {number}": number for number in range(20)}


def filled_ring(old, folder, size=3, **settings):
    ring = Ring(folder, **SETTINGS, **settings).found(old, size)
    ring.members[0].run(contents.write, old.has(KINDS))
    return ring


def assert_whole(ring, old):
    """One member finds all that was written, and another builds on it with every feature."""
    first, *_, last = ring.members.values()
    first.run(contents.check, old.has(KINDS))
    last.run(contents.use, old.has(KINDS))
    for member in ring.members.values():
        assert_understood_all(member)


def items_of(bucket):
    return bucket.items().run(dict)


@releases(COMMITS, always=COMMITS)
def test_a_killed_ring_opens(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    assert [*ring.directory(0).rglob("table-*")]
    ring.kill()
    ring.start_together([new] * 3)
    assert_whole(ring, old)


@releases(COMMITS, always=["0.1.0a"])
def test_a_stopped_ring_opens_and_its_upgrade_is_finished(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    owners = ring.members[0].ring()["owners"]
    ring.stop()
    ring.start_together([new] * 3)
    assert ring.members[0].ring()["owners"] == owners
    until(ring.members[1].finish_upgrade, "the upgrade is finished")
    ring.kill()
    ring.start_together([new] * 3)
    assert not ring.members[1].status()["rollback"]["open"]
    assert_whole(ring, old)


@releases(COMMITS, always=["0.3.0"])
def test_a_ring_on_rocksdb_opens(old, new, tmp_path):
    ring = filled_ring(old, tmp_path, engine=RocksDBEngine)
    assert [*ring.directory(0).rglob("CURRENT")]
    ring.kill()
    ring.start_together([new] * 3)
    assert_whole(ring, old)


@releases(since("0.4.0"), always=["0.4.0"])
def test_a_ring_with_regions_opens(old, new, tmp_path):
    ring = filled_ring(old, tmp_path, 4, regions=["eu", "eu", "us", "us"], n=2)
    ring.members[0].put("everywhere", 1, consistency="each_quorum")
    ring.kill()
    ring.start_together([new] * 4)
    for status in ring.statuses():
        stages = {name: it["stage"] for name, it in status["regions"].items()}
        assert stages == {"eu": "serving", "us": "serving"}
    assert ring.members[3].get("everywhere", consistency="local_quorum") == 1
    assert_whole(ring, old)


@releases(COMMITS, always=["0.2.0"])
def test_pending_hints_are_delivered(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    ring.kill(2)
    # Until the death is noticed, a put gets its hint only later, and not if the ring stops first.
    until(lambda: ring.members[0].put("a probe", 1).hinted, "puts get their hints at once")
    for key, value in MISSED.items():
        assert ring.members[0].put(key, value).hinted
    ring.wait_until(lambda it: it["hints"], "hints wait", of=any)
    ring.stop()

    ring.start_together([new] * 2)
    ring.wait_until(lambda it: it["hints"], "the hints still wait", of=any)
    returned = ring.start(new, 2)
    ring.wait_until_linked()
    ring.wait_until(lambda it: not it["hints"], "the hints are delivered")
    assert all(returned.explain(key)["agree"] for key in MISSED)
    assert {key: returned.get(key) for key in MISSED} == MISSED
    assert_whole(ring, old)


@releases(since("0.5.0"), always=["0.5.0"])
def test_a_write_that_only_a_hint_holds_reaches_its_owner(old, new, tmp_path):
    ring = Ring(tmp_path, n=1, **SETTINGS).found(old)
    first, owner = ring.members[0], ring.addresses[2]
    # Enough keys to meet every partition: the member owns only a few of them.
    keys = (f"key {number}" for number in range(1000))
    key = next(it for it in keys if first.explain(it)["owners"][0]["address"] == owner)
    ring.stop(2)
    assert first.put(key, "in a hint", consistency="any").sloppy
    ring.wait_until(lambda it: it["hints"], "the hint waits", of=any)
    ring.kill()
    ring.start_together([new] * 3)
    until(lambda: ring.members[2].get(key) == "in a hint", "the hint arrives")


@releases(COMMITS, always=["0.6.0"])
def test_a_member_stays_dead_and_is_removed(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    dead = ring.members[2].status()["node_id"]
    ring.kill()
    ring.start_together([new] * 2)
    assert ring.members[0].status()["members"][dead]["state"] != "up"
    ring.members[0].run(contents.check, old.has(KINDS))
    assert ring.members[1].atomic("events").ordered("log").add("a present feature", 1)
    ring.members[0].remove(dead, timeout=2 * SECONDS)
    ring.wait_until(lambda it: dead not in it["members"], "the dead member is gone")
    until(ring.members[0].finish_upgrade, "the upgrade is finished")
    assert_whole(ring, old)


@releases(since("0.1.0b"), always=["0.1.0"])
def test_a_move_in_progress_is_completed(old, new, tmp_path):
    ring = filled_ring(old, tmp_path, background_bytes_per_second=16 * 1024)
    newcomer = ring.start(old, 3, wait=False).status()["node_id"]
    ring.wait_until(lambda it: it["changes"], "partitions move")
    ring.kill()
    ring.start_together([new] * 4, background_bytes_per_second=2**30)
    ring.settle()
    assert ring.members[0].ring()["owned"][newcomer]
    for key in [*contents.WRITTEN][:20]:
        assert ring.members[3].bucket("values").explain(key)["agree"]
    assert_whole(ring, old)


@releases(since("0.3.0"), always=["0.3.0"])
def test_a_clear_in_progress_goes_on(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    member = ring.members[0]
    member.run(pages, "cleared")

    def knows_all_releases():
        """The old release makes no mark while a member of unknown release is down. It asks for a
        member's release only when a call needs it, as ``explain`` does."""
        member.explain("any key")
        return all(it["feature_level"] for it in member.status()["members"].values())

    until(knows_all_releases, "the member knows the releases of the others")
    ring.kill(2)  # it keeps its copies, so the mark must stay
    member.run(clear_pages_by_a_mark)
    member.run(pages, "after the clear", 5)
    assert member.status()["clear_marks"]
    ring.kill()

    ring.start_together([new] * 3)
    assert ring.members[2].run(pages, "new") == ["after the clear"] * 5 + ["new"] * 15
    assert_whole(ring, old)


@releases(since("0.7.0"), always=["0.7.0"])
def test_open_transactions_end_as_they_were_decided(old, new, tmp_path):
    ring = filled_ring(old, tmp_path)
    ring.members[0].run(abandon_transfer, "committed", committed=True)
    ring.members[0].run(abandon_transfer, "undecided", committed=False)
    ring.kill()
    ring.start_together([new] * 3)
    for name, balances in ("committed", AFTER), ("undecided", BEFORE):
        bank = ring.members[1].atomic(name)
        assert bank.explain("ada")["held_by"]
        assert items_of(bank) == balances
        assert bank.incr("ada") == balances["ada"] + 1
    assert_whole(ring, old)


@pytest.mark.parametrize("old", [case("0.3.0", always=True), case("0.8.0")], indirect=True)
def test_a_client_stays_connected_while_an_unfinished_ring_restarts(old, release, new, tmp_path):
    """The client has the record with its old level, and the members lift theirs in its epoch."""
    ring, previous = filled_ring(old, tmp_path), release(PREVIOUS)
    ring.stop()
    ring.start_together([previous] * 3)
    assert ring.members[0].status()["rollback"]["open"]
    client = previous.connect(ring.seeds, request_timeout=SECONDS)
    client.run(contents.check, old.has(KINDS))
    ring.stop()

    def is_ready():
        with suppress(RemoteError):  # it has no status until it has connected again
            return client.status()["ready"]
        return False

    ring.start_together([new] * 3)
    until(is_ready, "the client has found the members again")
    client.run(contents.check, old.has(KINDS))
    client.run(contents.use, old.has(KINDS))
    assert_understood_all(client)
