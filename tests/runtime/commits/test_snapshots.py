"""A member shows a backup its atomic rows as they were in the pause, whatever is written later."""

import random
from unittest.mock import Mock

import pytest

import dynamokv
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.cli.status_summary import summary
from dynamokv.errors import DiskFull, StorageError
from dynamokv.records.keys import END_OF_DATA, END_OF_IMAGES, IMAGES, partition_range, split_name
from dynamokv.records.registers import latest
from dynamokv.runtime.commits import snapshots
from dynamokv.runtime.commits.snapshots import OPEN_MAX
from dynamokv.testing import Ring
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.snapshots import IDLE_SECONDS, SnapshotRequest
from dynamokv.wire.messages.snapshots import SnapshotLoss as Loss
from dynamokv.wire.messages.snapshots import SnapshotStep as Step
from tests.support.handles import runtime_of
from tests.waiting import until


class Backup:
    """The steps of one backup at one member."""

    def __init__(self, store, member=None):
        self.store, self.id = store, b""
        self.ring = runtime_of(store).state.ring
        self.member = member or self.ring.member_ids[0]

    def ask(self, step, pause_ms=0, listed=(), start=b"", keys=()):
        def call():
            fields = int(step), self.id, pause_ms, [*listed], start, [*keys]
            return (yield SnapshotRequest(0, 0, 5000, self.member, self.ring.epoch, *fields))

        return Internals(self.store).run(call())

    def pause(self, ms=1000):
        reply = self.ask(Step.PAUSE, ms)
        assert reply.loss == Loss.NONE
        self.id = reply.snapshot
        return self

    def cut(self):
        assert self.pause().loss() == Loss.NONE
        return self

    def loss(self):
        return self.ask(Step.RESUME).loss

    def values(self):
        keys, start, found = [], b"\0", {}
        while start:
            page = self.ask(Step.HEADS, listed=range(len(self.ring.owners)), start=start)
            keys, start = keys + page.keys, page.following
        while keys:
            page = self.ask(Step.RECORDS, keys=keys)
            for key, record in zip(page.keys, page.records, strict=True):
                found[split_name(key[3:])[1].decode()] = latest(record).content
            keys = keys[len(page.keys) :]
        return found


@pytest.fixture
def ring():
    with Ring(1) as ring:
        ring[0].atomic("a").put("k", b"old")
        yield ring


def queue_of(node):
    return runtime_of(node).state.reader


def text_of(node):
    return "\n".join(summary(node.status(), {node.status()["node_id"]: node.metrics()}))


def images_in(node):
    return [*queue_of(node).engine.scan(IMAGES, END_OF_IMAGES)]


def changes_stay_hidden(store, member=None):
    bucket = store.atomic("a")
    for key in ("changed", "deleted", "same"):
        bucket.put(key, b"old")
    store.put("ordinary", b"x")
    before = (backup := Backup(store, member).cut()).values()
    assert before.keys() == {"changed", "deleted", "same"}
    bucket.put("changed", b"new")
    bucket.put("changed", b"newer")
    bucket.delete("deleted")
    bucket.put("added", b"new")
    assert backup.values() == before
    return backup


def test_later_writes_do_not_show_whoever_asks():
    with Ring(3) as ring:
        for asker in (ring.client(), ring[0]):
            other = bytes.fromhex(ring[1].status()["node_id"])
            assert Backup(asker, other).cut().ask(Step.END).loss == Loss.NONE
        changes_stay_hidden(ring[0], other)


@pytest.mark.parametrize("limit", ["2/s", "1KiB/s"])
@pytest.mark.parametrize("is_client", [False, True])
def test_a_rate_limit_counts_the_pages_and_refuses_no_other_step(ring, limit, is_client):
    """A backup read all atomic keys at full speed, whatever the limit."""
    ring[0].atomic("a").put("k", random.Random(1).randbytes(5000))
    backup = Backup(ring.client() if is_client else ring[0])
    ring[0].limit_rate(limit)
    assert backup.cut().values()
    assert backup.ask(Step.HEADS).code == backup.ask(Step.RECORDS).code == FailedCode.RATE_LIMITED
    assert backup.cut().ask(Step.END).loss == Loss.NONE


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["lsm", "rocksdb", "memory"])
def test_real_members_keep_and_delete_images(engine, tmp_path):
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
    settings = {} if engine == "memory" else {"data_dir": tmp_path, "engine": engine}
    with dynamokv.Node(address="127.0.0.1:0", **settings) as node:
        backup = changes_stay_hidden(node)
        assert len(images_in(node)) == 3
        backup.ask(Step.END)
        until(lambda: not node.metrics()["snapshot_image_bytes"], "no images")
        assert not images_in(node)
        Backup(node).pause(20)
        node.put("after", b"a dead backup")
        assert node.status()["snapshots"]["lost"] == {"pause_ran_out": 1}


@pytest.mark.slow
def test_a_real_member_closes_in_a_pause_and_sweeps_at_its_start(tmp_path):
    with dynamokv.Node(address="127.0.0.1:0", data_dir=tmp_path) as node:
        changes_stay_hidden(node)
        Backup(node).pause()
    with dynamokv.Node(address="127.0.0.1:0", data_dir=tmp_path) as node:
        until(lambda: not images_in(node), "no images")
        assert node.atomic("a").get("changed") == b"newer"


@pytest.mark.slow
def test_a_worker_takes_a_snapshot_through_its_member(tmp_path):
    settings = {"address": "127.0.0.1:0", "data_dir": tmp_path, "shared": True}
    with dynamokv.Node(**settings) as worker:
        changes_stay_hidden(worker)


def test_a_dead_backup_delays_writes_for_its_pause_only(ring):
    backup, began = Backup(ring[0]).pause(250), ring.seconds
    ring[0].put("ordinary", b"x")
    assert 0.24 < ring.seconds - began < 0.3
    assert backup.loss() == Loss.PAUSE_RAN_OUT


def test_pauses_that_overlap_end_within_one_second(ring):
    began = ring.seconds
    first = Backup(ring[0]).pause()
    ring.advance(0.9)
    second = Backup(ring[0]).pause()
    assert first.id != second.id
    assert first.loss() == Loss.NONE
    ring[0].put("ordinary", b"x")
    assert 0.99 < ring.seconds - began < 1.05


@pytest.mark.slow
def test_a_pause_costs_no_lease_and_shows_no_stall():
    with Ring(3, read_lease=1.0) as ring:
        ring[0].put("k", b"x")
        for _ in range(100):
            ring[1].get("k")
            ring.advance(0.05)
        before = [it.metrics()["counters"] for it in ring]
        assert before[1]["local_reads"]
        for member in runtime_of(ring[0]).state.ring.member_ids:
            Backup(ring[0], member).pause()
        ring[0].put("other", b"x")
        ring[1].get("k")
        after = [it.metrics()["counters"] for it in ring]
        assert after[1]["local_reads"] == before[1]["local_reads"] + 1
        for name in ("disk_stalls", "peers_slow", "peers_down", "lease_pauses"):
            assert [it[name] for it in after] == [it[name] for it in before]


def test_two_backups_each_see_their_own_instant(ring):
    first = Backup(ring[0]).cut()
    ring[0].atomic("a").put("k", b"middle")
    second = Backup(ring[0]).cut()
    ring[0].atomic("a").put("k", b"new")
    assert b"old" in first.values()["k"]
    first.ask(Step.END)
    ring.advance(1)
    assert b"middle" in second.values()["k"]
    assert len(images_in(ring[0])) == 1
    assert ring[0].status()["snapshots"]["lost"] == {}


def test_one_snapshot_too_many_ends_the_one_that_was_asked_least_recently(ring):
    backups = []
    for _ in range(OPEN_MAX):
        backups.append(Backup(ring[0]).cut())
        ring.advance(0.01)
    backups[0].loss()
    Backup(ring[0]).cut()
    assert [it.loss() for it in backups] == [0, Loss.ABANDONED, 0, 0]


def test_images_are_visible_and_do_not_outlive_a_dead_backup(ring):
    Backup(ring[0]).cut()
    ring[0].atomic("a").put("k", b"new")
    [(key, image)] = images_in(ring[0])
    size = len(key) + len(image)
    assert ring[0].status()["snapshots"] == {"open": 1, "image_bytes": size, "lost": {}}
    metrics = ring[0].metrics()
    assert (metrics["snapshots_open"], metrics["snapshot_image_bytes"]) == (1, size)
    assert [*ring[0].atomic("a").keys()] == ["k"]
    assert "1 open at members" in text_of(ring[0])
    ring.advance(IDLE_SECONDS + 2)
    assert "1 lost (abandoned)" in text_of(ring[0])
    assert ring[0].status()["snapshots"] == {"open": 0, "image_bytes": 0, "lost": {"abandoned": 1}}
    assert not images_in(ring[0])


def test_a_restart_ends_the_snapshot_and_its_images(ring):
    client = ring.client()
    backup = Backup(client).cut()
    ring[0].atomic("a").put("k", b"new")
    assert images_in(ring[0])
    ring.crash(0, power=False)
    ring.restart(0)
    ring.advance(3)
    assert backup.loss() == Loss.NOT_OPEN
    assert not images_in(ring[0])


@pytest.mark.parametrize(
    ("error", "loss"),
    [(DiskFull("full"), Loss.NO_ROOM), (StorageError("broken"), Loss.DISK_ERROR)],
)
def test_an_image_that_cannot_be_stored_fails_no_write(ring, monkeypatch, error, loss):
    backup, engine = Backup(ring[0]).cut(), queue_of(ring[0]).engine
    apply = engine.apply

    def refuse_images(rows, *, sync):
        if any(key.startswith(IMAGES) and row for key, row in rows):
            raise error
        apply(rows, sync=sync)

    monkeypatch.setattr(engine, "apply", refuse_images)
    ring[0].atomic("a").put("k", b"new")
    assert backup.loss() == loss
    assert queue_of(ring[0]).failures == 0


@pytest.mark.parametrize("changed", [partition_range(0), (IMAGES, END_OF_IMAGES)])
def test_a_dropped_range_ends_the_snapshot(ring, changed):
    backup = Backup(ring[0]).cut()
    queue_of(ring[0]).add_task(lambda: None, [changed])
    assert backup.loss() == Loss.RANGE_CHANGED


def test_a_change_of_other_partitions_does_not_end_the_snapshot(ring):
    """Each table that a move brought to a member ended its snapshots."""
    backup = Backup(ring[0]).cut()
    queue_of(ring[0]).add_task(lambda: None, [partition_range(len(backup.ring.owners))])
    assert backup.loss() == Loss.NONE


@pytest.mark.slow
@pytest.mark.parametrize("until_the", ["backup ends", "backup is dead", "store is short of room"])
def test_partitions_that_move_away_stay_for_the_snapshot(until_the, monkeypatch):
    def count_rows():
        return len([*queue_of(ring[0]).engine.scan(b"", END_OF_DATA)])

    with Ring(1, n=1, partitions=8) as ring:
        ring[0].atomic("a").batch_put(dict.fromkeys(map(str, range(40)), b"old"))
        before = (backup := Backup(ring[0]).cut()).values()
        ring.add()
        ring.advance(5)
        assert not ring[0].status()["changes"]
        assert (backup.values(), count_rows()) == (before, 40)
        if until_the == "backup ends":
            backup.ask(Step.END)
        elif until_the == "backup is dead":
            monkeypatch.setattr(snapshots, "IDLE_SECONDS", 1)
        else:
            runtime_of(ring[0]).state.store.room = Mock(lasting_bytes=80, limit_bytes=100)
        ring.advance(5)
        assert count_rows() < 40
        assert backup.loss() != Loss.NONE


@pytest.mark.slow
def test_a_leave_does_not_wait_for_a_snapshot():
    with Ring(2, n=1, partitions=8) as ring:
        ring[0].atomic("a").batch_put(dict.fromkeys(map(str, range(40)), b"old"))
        for member in runtime_of(ring[0]).state.ring.member_ids:
            Backup(ring[0], member).cut()
        ring[1].leave(timeout=10)
        assert len([*ring[0].atomic("a").keys()]) == 40


def test_a_member_whose_disk_refuses_writes_is_unfit(ring):
    backup = Backup(ring[0]).cut()
    runtime_of(ring[0]).state.health.writable = False
    assert backup.loss() == Loss.UNFIT


@pytest.mark.slow
def test_images_give_way_in_a_bounded_store_and_are_no_data_for_moves(tmp_path):
    with dynamokv.Node(address="127.0.0.1:0", data_dir=tmp_path, data_bytes_max="32MiB") as node:
        bucket, noise = node.atomic("a"), random.Random(1).randbytes
        for number in range(100):
            bucket.put(str(number), noise(100_000))
        backup, guard = Backup(node).cut(), runtime_of(node).core.room_guard
        bucket.put("0", noise(100_000))
        assert guard._used_bytes() < queue_of(node).engine.lasting_bytes - 90_000
        for number in range(100):
            bucket.put(str(number), noise(100_000))
        assert backup.loss() == Loss.NO_ROOM
        until(lambda: not images_in(node), "no images")


@pytest.mark.slow
def test_images_take_no_room_that_a_cache_entry_needs():
    """They filled a store from 93 to 96 %, and it refused cache entries until the backup ended."""
    with dynamokv.Node(address="127.0.0.1:0", memory_bytes_max="2MiB") as node:
        bucket, noise, count = node.atomic("a"), random.Random(1).randbytes, 0
        while queue_of(node).engine.used_share < 0.93:
            bucket.put(str(count := count + 1), noise(10_000))
        backup = Backup(node).cut()
        for number in range(1, 6):
            bucket.put(str(number), noise(10_000))
        node.atomic("cache", evict=True).put("entry", noise(1000))
        assert backup.loss() == Loss.NO_ROOM


def test_a_clear_after_the_pause_does_not_show(ring):
    cache = ring[0].atomic("cache", evict=True)
    cache.put("entry", b"old")
    before = (backup := Backup(ring[0]).cut()).values()
    cache.clear()
    ring.advance(10)
    assert "entry" in before
    assert backup.values() == before


def test_the_fingerprints_are_those_of_the_pause(ring):
    backup = Backup(ring[0]).cut()
    before = backup.ask(Step.FINGERPRINTS).fingerprints
    ring[0].atomic("a").put("k", b"new")
    assert backup.ask(Step.FINGERPRINTS).fingerprints == before
    after = Backup(ring[0]).cut().ask(Step.FINGERPRINTS).fingerprints
    assert sum(a != b for a, b in zip(before, after, strict=True)) == 1
