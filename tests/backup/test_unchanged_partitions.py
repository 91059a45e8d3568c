"""A backup takes over unchanged partitions unread, and misses no change for it."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

from dynamokv import backup
from dynamokv.api.blocking import Bucket
from dynamokv.backup import earlier, lists
from dynamokv.backup.catalog import Catalog
from dynamokv.backup.reader import BackupReader
from dynamokv.backup.targets import open_target
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_rows import RingRows
from dynamokv.protocol.coordinator import agreed_pages
from dynamokv.protocol.coordinator.scan import Scans
from dynamokv.protocol.overload.background_rate import BackgroundRate
from dynamokv.protocol.repair.anti_entropy.scheduler import AntiEntropyScheduler
from dynamokv.protocol.repair.hinted_handoff.delivery import HintDelivery
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.runtime.commits import snapshots
from dynamokv.testing.ring import Ring
from tests.support.handles import scope_of, session_of

KEYS = {f"key-{number}": number for number in range(120)}


@pytest.fixture
def saved(ring, kv, tmp_path):
    """A client of a ring that was just backed up."""
    kv.batch_put(KEYS, consistency="all")
    kv.put("session", 1, ttl=600, consistency="all")
    kv.atomic("stock").put("pens", 7)
    ring.advance(0.1)
    backup.create(kv, tmp_path)
    return kv


@pytest.fixture
def listed(monkeypatch):
    """The partitions of which keys are listed from now on."""
    found, find = set(), earlier.Earlier.find
    monkeypatch.setattr(
        earlier.Earlier, "find", lambda *it: found.add(partition_of(it[1])) or find(*it)
    )
    return found


def contents(place: Path):
    """The newest version of each key in the last backup."""
    catalog = Catalog(open_target(place))
    rows = BackupReader(catalog, catalog.chosen(None)).stored(lists.ALL)
    return {name: records.newest_first(record)[0] for name, record in rows}


def test_after_no_change_no_key_is_listed_or_decoded(saved, tmp_path, listed, monkeypatch):
    before = contents(tmp_path)
    with monkeypatch.context() as patch:
        patch.delattr(lists, "entries_in")
        for _ in range(2):
            made = backup.create(saved, tmp_path, keep=1)
            assert (made.keys, made.read, listed) == (len(KEYS) + 2, 0, set())
    assert contents(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("is_atomic", [False, True])
def test_after_no_change_the_requests_are_far_fewer_than_the_partitions(
    tmp_path, monkeypatch, is_atomic
):
    """The search for atomic keys took a request for each partition."""
    asked, begin = [], Scans.begin
    with Ring(3, partitions=128) as ring:
        kv = ring.client()
        (kv.atomic("a") if is_atomic else kv).batch_put(KEYS)
        ring.advance(5)
        backup.create(kv, tmp_path)
        monkeypatch.setattr(Scans, "begin", lambda *it: asked.append(it) or begin(*it))
        monkeypatch.delattr(snapshots.Snapshots, "serve")
        made = backup.create(kv, tmp_path)
    assert (made.keys, made.read, made.consistent) == (len(KEYS), 0, True)
    assert 0 < len(asked) <= 4


def test_a_partition_that_changes_after_its_fingerprint_keeps_its_atomic_keys(
    saved, tmp_path, monkeypatch
):
    def search_then_write(*given, search=RingRows.has_atomic_rows, **named):
        assert not search(*given, **named)
        saved.atomic("stock").batch_put({"pens": 6, **dict.fromkeys(KEYS, 1)})

    before = contents(tmp_path)
    monkeypatch.setattr(RingRows, "has_atomic_rows", search_then_write)
    assert backup.create(saved, tmp_path).consistent
    assert contents(tmp_path) == before


@pytest.mark.sampled
@pytest.mark.parametrize(
    "change",
    [
        lambda kv: kv.put("key-7", "new"),
        lambda kv: kv.put("another", "new"),
        lambda kv: kv.delete("key-7"),
        lambda kv: kv.extend("session", 6000),
        lambda kv: kv.atomic("stock").incr("pens"),
        lambda kv: kv.atomic("stock").delete("pens"),
    ],
)
def test_a_change_costs_its_partition(saved, tmp_path, tmp_path_factory, listed, change):
    before, whole = contents(tmp_path), tmp_path_factory.mktemp("whole")
    change(saved)
    backup.create(saved, tmp_path)
    assert len(listed) == 1
    backup.create(saved, whole)
    assert before != contents(tmp_path) == contents(whole)


def test_an_expired_key_is_left_out_though_no_tree_has_changed(saved, tmp_path, listed):
    class Later:
        monotonic = scope_of(saved).clock.monotonic

        def wall_ms(self):
            return scope_of(saved).clock.wall_ms() + 700_000

    ahead = Bucket(session_of(saved), scope_of(saved)._replace(clock=Later()))
    assert (backup.create(ahead, tmp_path).keys, len(listed)) == (len(KEYS) + 1, 1)
    assert backup.create(saved, tmp_path).keys == len(KEYS) + 2, "once the clock is corrected"


def test_a_stale_owner_hides_no_acknowledged_write(ring, saved, tmp_path, monkeypatch):
    """Its fingerprints are still those of the last backup, and it coordinates all pages."""
    for repair in (AntiEntropyScheduler, HintDelivery):
        monkeypatch.setattr(repair, "tick", lambda *_: [])
        monkeypatch.setattr(repair, "due", property(lambda _: math.inf, lambda *_: None), False)
    member, others = ring[0], [ring[1], ring[2]]
    ring.partition([member], others)
    others[0].put("key-7", "new")
    others[0].put("another", "new")
    others[0].delete("key-8")
    ring.heal()
    ring.advance(3)
    assert member.get("key-7", consistency="one") == 7
    backup.create(member, tmp_path)
    with Ring(1, partitions=4) as other:
        backup.restore(other[0], tmp_path)
        found = dict(other[0].batch_get(["key-7", "key-8", "another"]))
    assert found == {"key-7": "new", "key-8": None, "another": "new"}


def test_without_trees_all_keys_are_listed(saved, tmp_path, listed, monkeypatch):
    before = contents(tmp_path)
    for module in (agreed_pages, snapshots):
        monkeypatch.setattr(module, "roots_of", lambda *_: {})
    assert backup.create(saved, tmp_path).read == 0
    assert len(listed) == 16
    assert contents(tmp_path) == before


@pytest.mark.slow
def test_fingerprints_outlast_a_move(ring, saved, tmp_path, listed):
    ring.add()
    assert backup.create(saved, tmp_path).keys == len(KEYS) + 2
    assert listed == set()


def test_a_partition_that_changes_between_its_pages_has_no_fingerprint(monkeypatch):
    monkeypatch.setattr(agreed_pages, "PAGES_AT_ONCE", 1)
    with Ring(1, partitions=1) as ring:
        kv = ring[0]
        kv.batch_put(dict.fromkeys(map(str, range(300)), 1))
        ring.advance(1)
        still, changing = RingRows(kv, Pacer(kv, 1)), RingRows(kv, Pacer(kv, 1))
        assert len(list(still.pages())) == 2
        for _ in changing.pages():
            kv.put("0", 2)
    assert [bool(it.fingerprints[0]) for it in (still, changing)] == [True, False]


@pytest.mark.sampled
@pytest.mark.parametrize("busy", [False, True])
def test_pauses_are_made_only_while_requests_suffer(saved, monkeypatch, busy):
    if busy:
        monkeypatch.setattr(
            BackgroundRate, "share", property(lambda _: 0.5, lambda *_: None), False
        )
    waits = []
    rows = RingRows(saved, Pacer(saved, 0.25, waits.append))
    rows.with_values = False
    assert sum(len(rows.records(page)) for page in rows.pages()) == len(KEYS) + 2
    assert bool(waits) == busy
