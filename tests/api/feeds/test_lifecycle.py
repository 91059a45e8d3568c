"""A feed's life: creation, copies, its bound, a full ring, losses, restores and its drop."""

import io
import os
from contextlib import suppress

import pytest

import dynamokv
from dynamokv import FeedGap, Overloaded, UpgradeRequired, UsageError, backup
from dynamokv.api.atomic import bucket_catalog, fences
from dynamokv.api.feeds.copies import FeedCopy
from dynamokv.backup.reader import open_backup
from dynamokv.bulk.selection import Selection
from dynamokv.testing import Ring
from tests.api.feeds.following import catalog_of, drained, rows_of, story
from tests.api.indexes.test_index_losses import lose
from tests.support.upgraded import founded_earlier

ITEMS = {f"k{it}": it for it in range(20)}


@pytest.fixture
def filled(client, request):
    bucket = client.atomic(request.node.name[-60:])
    bucket.batch_put(ITEMS).raise_for_errors()
    return bucket


def copy_from(changes):
    return {key: pairs[-1][1] for key, pairs in story(changes).items() if pairs[-1][1] is not None}


def start_again(bucket):
    """The cure of a lost feed. Returns what a new copy then has."""
    bucket.drop_feed("search")
    return copy_from(drained(bucket, feed_id=bucket.create_feed("search", existing=True).id))


@pytest.mark.slow
def test_existing_items_are_copied_once_and_keep_their_versions(filled):
    version = filled.read("k1").version
    filled.ordered("ada").put("1", "tea", ttl=100)
    info = filled.create_feed("search", existing=True)
    assert (info.state, info.changes, info.share) == ("ready", 21, 0)
    assert (
        filled.create_feed("search", existing=True).id == filled.create_feed("search").id == info.id
    )
    changes = drained(filled)
    assert copy_from(changes) == ITEMS | {"1": "tea"}
    assert [(it.is_copy, it.old) for it in changes] == [(True, None)] * 21
    assert [it.partition_key for it in changes if it.expires] == ["ada"]
    assert filled.read("k1").version == version
    assert filled.create_feed("later").changes == 0


@pytest.mark.slow
def test_no_old_copy_follows_a_newer_change(simulated, filled, monkeypatch):
    other = simulated[0].atomic(filled._scope.bucket)

    def write_first(self, states, copy=FeedCopy._copy_some):
        if len(states) == len(ITEMS):
            other["k1"] = "new"
            del other["k2"]
        return copy(self, states)

    monkeypatch.setattr(FeedCopy, "_copy_some", write_first)
    filled.create_feed("search", existing=True)
    assert copy_from(drained(filled)) == dict(filled.items())


@pytest.mark.usefixtures("small_steps")
@pytest.mark.slow
def test_another_caller_goes_on_where_a_copy_has_died(filled, monkeypatch):
    copied = []

    def die_halfway(self, states, copy=FeedCopy._copy_some):
        if len(copied) > len(ITEMS) // 2:
            raise KeyboardInterrupt
        copied.extend(states)
        return copy(self, states)

    with monkeypatch.context() as patch:
        patch.setattr(FeedCopy, "_copy_some", die_halfway)
        with pytest.raises(KeyboardInterrupt):
            filled.create_feed("search", existing=True)
    assert [it.state for it in filled.feeds()] == ["building"]
    with pytest.raises(Overloaded, match="another caller"):
        filled.create_feed("search", timeout=0.1)
    assert filled.create_feed("search").state == "ready"
    assert sorted(it.key for it in drained(filled)) == sorted(ITEMS)


@pytest.mark.parametrize(
    "options",
    [
        *({"queues": it} for it in (0, 17, True, 2)),
        *({"max_backlog": it} for it in (1000, "1GiB")),
        *({"existing": it} for it in ("yes", True)),
        *({"name": it} for it in ("", None, "x" * 101, "\ud800")),
    ],
    ids=ascii,
)
def test_a_bad_or_changed_argument_is_named(orders, options):
    with pytest.raises(UsageError, match=next(iter(options))):
        orders.create_feed(**{"name": "search"} | options)


def test_a_drop_removes_all_and_gives_followers_a_gap(simulated, orders):
    orders.batch_put(ITEMS)
    with orders.changes("search") as follower:
        assert orders.drop_feed("search")
        with pytest.raises(FeedGap, match="dropped"):
            follower.get(0)
    orders["a"] = 1
    assert (orders.feeds(), rows_of(orders), orders.indexes()) == ([], [], [])
    assert catalog_of(orders).as_value()["format"] == 1
    assert not bucket_catalog.fence_of(orders._scope)
    assert not orders.drop_feed("search")


def test_a_drop_with_an_id_spares_a_feed_that_was_made_again(orders):
    first = orders.create_feed("search").id
    assert orders.drop_feed("search", feed_id=first)
    assert not orders.drop_feed("search", feed_id=first)
    second = orders.create_feed("search").id
    orders["a"] = 1
    assert not orders.drop_feed("search", feed_id=first)
    with pytest.raises(UsageError, match="feed_id"):
        orders.drop_feed("search", feed_id=str(second))
    assert story(drained(orders, feed_id=second)) == {"a": [(None, 1)]}


def test_a_feed_that_was_made_again_is_followed_only_by_its_id(orders):
    with orders.changes("search") as running:
        first = running.feed_id
        orders.drop_feed("search")
        orders["missed"] = 1
        second = orders.create_feed("search").id
        with pytest.raises(FeedGap):
            running.get(0)
    for feed_id in None, first:
        with pytest.raises(FeedGap, match="feed_id") as raised:
            orders.changes("search", feed_id=feed_id)
        assert raised.value.feed_id == second != first
    assert drained(orders, feed_id=second) == []


@pytest.mark.slow
def test_a_backlog_is_measured(simulated, orders, monkeypatch):
    assert orders.feeds()[0][5:] == (2**30, 0, 0, 0, 0, 0)
    orders.create_feed("search", max_backlog=2**17)
    began = simulated.seconds
    for number in range(60):
        orders[str(number)] = "x" * 300
    simulated.advance(10)
    [exact] = orders.feeds()
    assert (exact.changes, exact.age) == (60, pytest.approx(simulated.seconds - began, abs=0.3))
    assert exact.size_bytes == pytest.approx(60 * 570, rel=0.05) == exact.share * 2**17
    monkeypatch.setattr("dynamokv.api.feeds.backlogs.COUNTED_RECORDS", 2)
    assert orders.feeds()[0][6:8] == (60, exact.size_bytes)  # each record has a sample
    drained(orders)
    assert orders.feeds()[0][6:9] == (0, 0, 0)


def test_deleted_records_that_an_owner_still_lists_are_no_backlog():
    with Ring(3, partitions=2) as ring:
        orders = ring[0].atomic("orders")
        orders.create_feed("search", queues=1)
        ring.crash(2)
        with orders.changes("search") as follower:
            for number in range(5):
                orders[str(number)] = number
                assert follower.get(5)
                assert not follower.get(0)
        ring.restart(2)
        ring.crash(1)
        ring.advance(3)
        assert orders.feeds()[0][6:9] == (0, 0, 0)
        orders["new"] = 6
        assert orders.feeds()[0].changes == 1


@pytest.mark.slow
def test_beyond_its_bound_a_feed_is_lost_and_stays_so(simulated, orders, caplog):
    orders.create_feed("search", max_backlog=2**16)
    orders.create_feed("audit")
    for number in range(8):
        assert orders.feeds()[0].state == "ready"
        orders[str(number)] = "x" * 8000
    simulated[0].atomic(orders._scope.bucket)["later"] = orders["latest"] = 1
    simulated.advance(1)
    assert orders.create_feed("search")[3::3] == ("lost", 0, 0)
    assert "is lost" in caplog.text
    with pytest.raises(FeedGap, match="drop_feed"):
        orders.changes("search")
    assert start_again(orders) == copy_from(drained(orders, "audit")) == dict(orders.items())


@pytest.mark.slow
def test_copies_and_acknowledged_changes_do_not_count_towards_the_bound(filled):
    filled.batch_put(dict.fromkeys(ITEMS, "x" * 8000))
    filled.create_feed("search", existing=True, max_backlog=2**16)
    filled["a"] = "x" * 8000
    with filled.changes("search") as follower:
        for _ in range(12):
            filled["a"] = "x" * 8000
            assert follower.get(0)


@pytest.fixture
def small():
    with dynamokv.join(memory_bytes_max="2MiB", partitions=4) as kv:
        orders = kv.atomic("orders")
        orders.create_feed("search")
        yield kv, orders


def fill(kv):
    for size in 100_000, 1000:
        with suppress(Overloaded):
            for _ in range(1000):
                kv.put(os.urandom(8).hex(), os.urandom(size))
    with pytest.raises(Overloaded):
        kv.put("more", os.urandom(1000))


@pytest.mark.slow
def test_a_forgotten_feed_does_not_stop_a_ring_that_is_smaller_than_its_bound(small):
    kv, orders = small
    for _ in range(100):
        orders["a"] = os.urandom(50_000)
    kv["other"] = os.urandom(500_000)
    assert [(it.state, it.changes) for it in orders.feeds()] == [("lost", 0)]


@pytest.mark.slow
def test_a_full_ring_lets_a_feed_be_followed_and_dropped_and_its_items_deleted(small):
    kv, orders = small
    for number in range(200):
        orders[str(number)] = number
    fill(kv)
    assert orders.delete("7")
    with orders.changes("search") as follower:
        changes = follower.get(0)
        with pytest.raises(Overloaded):
            orders["refused"] = os.urandom(100_000)
        assert follower.acknowledge()
        while batch := follower.get(0):
            changes += batch
    assert len(changes) == 201
    assert copy_from(changes) == dict(orders.items())
    fill(kv)
    assert orders.drop_feed("search", timeout=30)
    assert rows_of(orders) == []


@pytest.mark.slow
@pytest.mark.parametrize("catalog", [False, True])
def test_a_loss_of_data_is_a_gap(catalog):
    with Ring(6, partitions=16) as ring:
        users = ring.client().atomic("users")
        users.create_feed("search")
        users.batch_put(ITEMS).raise_for_errors()
        running = users.changes("search")
        lose(ring, catalog=catalog)
        with pytest.raises(FeedGap):
            running.get(30)
        if catalog:
            with pytest.raises(UsageError, match="create_feed"):
                users["new"] = 1
        assert users.create_feed("search").state == ("ready" if catalog else "lost")
        users["new"] = 1
        with pytest.raises(FeedGap):
            users.changes("search")
        assert start_again(users) == dict(users.items())
        assert len(rows_of(users)) == 2 * 4 + 1


def test_a_ready_feed_without_its_fence_is_lost(orders):
    orders._run(fences.lift_fence(orders._scope, catalog_of(orders).version))
    with pytest.raises(FeedGap, match="lost"):
        orders.changes("search")


@pytest.fixture
def saved(tmp_path):
    """A bucket with a feed, whose backup was made with a backlog. That is acknowledged now."""
    with dynamokv.join(partitions=4) as kv:
        orders = kv.atomic("orders")
        orders.create_feed("search")
        orders.batch_put({"a": 1, "b": 2})
        backup.create(kv, tmp_path, share=1)
        backup.export_to(kv, file := io.BytesIO())
        orders.batch_put({"a": "wrong", "c": "extra"})
        del orders["b"]
        drained(orders)
        yield kv, orders, file.getvalue()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"keep_existing": True}, {"b": [(None, 2)]}),
        ({"bucket": "orders", "key": "a", "overwrite": True}, {"a": [("wrong", 1)]}),
        ({"exact": True}, {"a": [("wrong", 1)], "b": [(None, 2)], "c": [("extra", None)]}),
        ({"bucket": "orders", "into": "beside"}, {}),
    ],
    ids=["all", "selection", "exact", "into"],
)
def test_a_restore_into_the_same_ring_gives_ordinary_changes(saved, tmp_path, options, expected):
    kv, orders, _ = saved
    backup.restore(kv, tmp_path, **options)
    assert story(drained(orders)) == expected
    assert catalog_of(kv.atomic("beside")).version == 0


@pytest.mark.slow
def test_files_carry_no_queues_and_an_import_gives_changes(saved, tmp_path):
    kv, orders, export = saved
    with open_backup(tmp_path) as reader:
        assert not [it for it in reader.names(Selection()) if b"dynamokv.feeds" in it]
    assert b"dynamokv." not in export.partition(b"\n")[2]
    backup.import_from(kv, io.BytesIO(export))
    assert story(drained(orders))["b"] == [(None, 2)]


@pytest.mark.slow
def test_a_restore_skips_the_queues_in_a_backup_of_the_previous_release(tmp_path, monkeypatch):
    with dynamokv.join(partitions=4) as kv:
        orders = kv.atomic("orders")
        orders.create_feed("search")
        orders["a"] = 1
        with monkeypatch.context() as patch:
            patch.setattr("dynamokv.records.keys._TRANSIENT", ())
            backup.create(kv, tmp_path, share=1)
        assert len(drained(orders)) == 1
        backup.restore(kv, tmp_path, keep_existing=True)
        assert len(rows_of(orders)) == 2 * 4 + 1


@pytest.mark.slow
@pytest.mark.parametrize("is_started", [False, True])
def test_a_restore_into_a_new_ring_is_a_gap(saved, tmp_path, is_started):
    with Ring(1) as ring:
        orders = ring[0].atomic("orders")
        if is_started:
            orders.create_feed("search")
        backup.restore(ring[0], tmp_path)
        assert orders.create_feed("search").state == ("ready" if is_started else "lost")
        with pytest.raises(FeedGap):
            orders.changes("search")
        orders["new"] = 3
        assert start_again(orders) == {"a": 1, "b": 2, "new": 3}


@pytest.mark.slow
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_restore_brings_the_indexes_to_a_bucket_with_a_feed(tmp_path, is_dropped):
    """An application that created its feed in the new ring got its items back without indexes."""
    with Ring(1) as ring:
        users = ring[0].atomic("users")
        users.create_index(dynamokv.Index("mail", field="mail", unique=True))
        users["ada"] = {"mail": "a"}
        backup.create(ring[0], tmp_path)
    with Ring(1) as ring:
        users = ring[0].atomic("users")
        users.create_feed("search")
        if is_dropped:
            users.drop_feed("search")
        backup.restore(ring[0], tmp_path)
        assert [it.key for it in users.query("mail", "a")] == ["ada"]
        with pytest.raises(dynamokv.UniqueViolation):
            users["bob"] = {"mail": "a"}
        if not is_dropped:
            assert copy_from(drained(users)) == {"ada": {"mail": "a"}}


@pytest.mark.slow
def test_a_restore_that_a_feed_would_refuse_writes_nothing(tmp_path):
    """The dry run saw no obstacle, and the restore failed after it had written the other keys."""
    with Ring(1) as ring:
        kv = ring[0]
        pages = kv.atomic("pages")
        kv.atomic("pages", evict=True)["cached"] = "x"
        pages["kept"] = "y"
        backup.create(kv, tmp_path)
        pages.clear()
        pages.create_feed("search")
        assert "'cached'" in backup.restore(kv, tmp_path, dry_run=True).refusal
        with pytest.raises(UsageError, match=r"'cached'.*--into"):
            backup.restore(kv, tmp_path)
        assert not list(pages.keys())
        assert backup.restore(kv, tmp_path, bucket="pages", into="beside").added == 2


@pytest.mark.slow
def test_a_feed_needs_a_finished_upgrade(saved, tmp_path):
    with founded_earlier(), Ring(1) as ring:
        orders = ring[0].atomic("orders")
        backup.restore(ring[0], tmp_path)
        assert catalog_of(orders).as_value()["format"] == 1
        with pytest.raises(UpgradeRequired, match="finish-upgrade"):
            orders.create_feed("search")
        assert ring[0].finish_upgrade()
        assert orders.create_feed("search").state == "ready"
        with pytest.raises(FeedGap):
            orders.changes("search")
