"""A start uses a saved Merkle tree only if it equals the store, however the last run ended."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from dynamokv.ports import Row
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica import saved_trees, tree_journal
from dynamokv.protocol.replica.expiry_index import UNKNOWN_ROWS, KeySpan
from dynamokv.protocol.replica.saved_trees import SavedTrees
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.records import keys as row_keys
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import IDENTITY_ROW, TREE_SEAL_ROW, partition_range, tree_row
from dynamokv.ring.record import RingRecord
from dynamokv.runtime.commits.store_tasks import StoreTasks
from dynamokv.testing.disk_loss import PowerCut
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import messages as m
from tests.protocol.fakes import Disk, Store
from tests.protocol.repair.tombstone_gc import test_sweeper as swept
from tests.protocol.repair.tombstone_gc.collecting_members import NOW, X
from tests.protocol.replica.test_trees import (
    ME,
    OWNED,
    RING,
    build_all,
    is_right,
    key_of,
    some_record,
)
from tests.simulation.campaign.trees import wrong_trees
from tests.support.records import record, tombstone
from tests.support.soak import SOAK

GOLDEN = Path(__file__).parents[2] / "golden"


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every tree counts as large, and a few changes fill the journal."""
    monkeypatch.setattr(saved_trees, "UNSAVED_ROWS", 0)
    monkeypatch.setattr(saved_trees, "JOURNAL_BYTES", 4000)
    monkeypatch.setattr(saved_trees, "SEARCH_UPKEEPS", 1)
    monkeypatch.setattr(saved_trees, "REFUSED_UPKEEPS", 2)
    monkeypatch.setattr(tree_journal, "PAGE_BYTES", 400)


class Run:
    """The trees of a member that starts on these rows. The start checks what it has loaded."""

    def __init__(
        self,
        rows: Mapping[bytes, bytes],
        seed: float = 0,
        *,
        ring: RingRecord = RING,
        owned: range = OWNED,
        damaged: bytes | None = None,
        **options: Any,
    ) -> None:
        self.disk, self.random = Disk(), Random(seed)
        self.disk.apply(list(rows.items()), sync=True)
        self.disk.damaged = {damaged} if damaged else set()
        self.store = store = Store(self.disk)
        store.release, store.synced_always = lambda _: None, False
        self.trees = store.change_listener = MerkleTrees(store)
        self.saved = SavedTrees(self.trees, store, self.random, **options)
        self.trees.adopt(ring, owned)
        self.saved.load(ME, ring.partitions)
        self.loaded = sorted(self.trees.by_partition)
        assert is_right(self.trees, store)
        for partition, tree in self.trees.by_partition.items():
            index = tree.expiry_index()
            for key, row in self.disk.scan(*partition_range(partition)):
                if (at := collectable_at(row)) is not None and index.listed.get(key, at + 1) > at:
                    assert any(it.first <= key < it.end and it.at <= at for it in index.spans())

    def settle(self) -> None:
        while self.store.begin():
            self.store.finish()

    def write(self, *rows: Row) -> None:
        self.store.write(e.Write(rows))
        self.settle()

    def some_row(self) -> Row:
        random = self.random
        return key_of(random.randrange(40)), some_record(random) if random.random() < 0.8 else None

    def change(self, batches: int) -> None:
        for _ in range(batches):
            self.write(self.some_row())

    def save(self) -> None:
        build_all(self.trees)
        while self.saved.upkeep():
            self.write()

    def stop(self) -> None:
        while self.saved.stop():
            self.write()
        self.write((IDENTITY_ROW, b"clean"))

    def journal(self) -> list[bytes]:
        return [key for key, _ in self.disk.scan(row_keys.JOURNAL_PAGES, row_keys.END_OF_TREES)]

    def next_start(self, **options: Any) -> list[int]:
        """The partitions whose trees a start would load now."""
        return Run(self.store.rows, **options).loaded


def busy(**options: Any) -> Run:
    """A member that has saved its trees, and has written since."""
    random = Random(0)
    run = Run({key_of(number): some_record(random) for number in range(40)}, **options)
    run.write((IDENTITY_ROW, b"me"))
    run.save()
    run.change(30)
    return run


ALL, WITHOUT_1 = [0, 1, 2, 3], [0, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10 * SOAK))
def test_loaded_trees_equal_the_store_after_any_history(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(saved_trees, "UNSAVED_ROWS", seed % 3 * 10)
    random, run, loaded = Random(seed), busy(), 0
    for _ in range(500):
        partition = random.choice(OWNED)
        match random.randrange(30):
            case 0 | 1:
                run = Run(run.disk.survivor(PowerCut(random.random(), 0)).rows, random.random())
                loaded += len(run.loaded)
            case 2 | 3 | 4 | 5:
                run.settle()
                run.save()
            case 6:
                StoreTasks(run.store).drop_range(*partition_range(partition))
            case 7:
                run.trees.forget(partition)
            case 8:
                run.disk.failing = "full"
                run.change(1)
                run.disk.failing = ""
            case 9:
                run.write((IDENTITY_ROW, random.randbytes(8)))
            case 10:
                run.settle()
                run.stop()
            case _:
                rows = [run.some_row() for _ in range(random.randrange(4))]
                run.store.write(e.Write(rows, synced=random.random() < 0.2))
                if run.store.begin() and random.random() < 0.7:
                    run.store.finish()
    assert loaded > 10


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(2 * SOAK))
def test_a_member_has_all_trees_at_once_after_a_crash_under_load(seed: int) -> None:
    cluster = Cluster(seed)
    cluster.ring(3)
    cluster.run(3.0)
    random = cluster.random
    for _ in range(8):
        process = random.choice(list(cluster.running.values()))
        for number in range(random.randrange(40)):
            names = [row_keys.name_of(b"", b"key %d" % random.randrange(30))]
            delete = random.random() < 0.3
            values = [b"" if delete else b"%d" % number]
            process.request(m.PutRequest(0, 0, 300, 2, True, delete, 0, names, values, []))
            cluster.run(random.choice((0.0, 0.001, 0.01)))
        random.choice((cluster.stop, cluster.kill, cluster.power_cut))(process)
        again = cluster.start(process.machine)
        assert len(again.state.trees.by_partition) == 8
        assert not list(wrong_trees(again))
        cluster.run(1.0)


# --- what it costs --------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("batches", [5, 300])
def test_the_journal_is_bounded_however_short_the_runs_are(batches: int) -> None:
    run = busy()
    for seed in range(300 // batches):
        run.change(batches)
        run = Run(run.store.rows, seed)
        assert run.loaded == ALL
    assert sum(len(run.store.rows[key]) for key in run.journal()) < 2 * saved_trees.JOURNAL_BYTES


def test_an_idle_member_writes_nothing() -> None:
    run = busy()
    assert not any(run.saved.upkeep() for _ in range(100))


def test_a_clean_stop_saves_all_trees_in_several_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_trees, "STOP_BYTES", 1)
    for run in (busy(), busy(is_durable=False)):
        run.stop()
        assert (run.next_start(), run.journal()) == (ALL, [])


def test_a_clean_stop_ends_although_peers_keep_writing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_trees, "STOP_BYTES", 1)
    run = busy()
    for _ in ALL:
        run.saved.stop()
        run.write(*((key_of(partition), swept.LASTING) for partition in ALL))
    assert not run.saved.stop()
    assert run.next_start() == ALL


def test_a_store_with_little_space_saves_the_largest_trees(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_trees, "STOP_BYTES", 1)
    run = busy(bounded=SimpleNamespace(limit_bytes=1 << 20))
    assert run.store.extender is None
    run.write(*((key_of(2 + 5 * number), swept.LASTING) for number in range(20)))
    run.stop()
    assert run.next_start() == [2]


def test_small_trees_add_nothing_to_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert busy(is_durable=False).store.extender is None
    monkeypatch.setattr(saved_trees, "UNSAVED_ROWS", 100)
    run = busy()
    assert run.store.extender is None
    run.stop()
    run = Run(run.store.rows)
    run.change(30)
    assert run.store.extender is None
    assert not list(run.disk.scan(row_keys.TREE_ROWS, row_keys.END_OF_TREES))


def test_saving_leaves_the_expiry_index_whole() -> None:
    run = Run({key_of(5 * number): record(tombstone(X, NOW + number)) for number in range(100)})
    run.save()
    assert len(run.trees.expiry_index(0).listed) == 100
    assert len(Run(run.store.rows).trees.expiry_index(0).listed) < 100


# --- what is not trusted --------------------------------------------------------------------------


def test_after_a_refused_batch_the_trees_are_saved_anew() -> None:
    run = busy()
    run.disk.failing = "full"
    run.write((key_of(1), swept.LASTING))
    assert not run.saved.upkeep()
    assert not run.saved.stop()
    assert run.next_start() == ALL
    run.disk.failing = ""
    run.change(10)
    assert run.next_start() == []
    run.save()
    assert (run.next_start(), run.journal()) == (ALL, [])


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_saved_tree_is_gone_before_a_table_is_installed(is_forgotten: bool) -> None:
    run, table, starts = busy(), {key_of(101): swept.LASTING}, []
    run.disk.flush()
    if is_forgotten:
        run.trees.forget(1)
        run.write()

    def install() -> None:
        starts.append(run.disk.survivor(PowerCut(0, 0)).rows | table)

    run.store.add_task(install, [partition_range(1)])
    run.settle()
    assert [Run(rows).loaded for rows in starts] == [WITHOUT_1]


def test_a_full_disk_needs_no_write_to_drop_a_partition_that_it_gave_away() -> None:
    run = busy()
    run.trees.adopt(RING, WITHOUT_1)
    run.write()
    run.disk.failing = "full"
    run.change(1)
    assert run.saved.rows_before_bypass([partition_range(1)]) == []
    assert run.saved.rows_before_bypass([partition_range(2)]) == [(tree_row(2), None)]


@pytest.mark.parametrize(("key", "left"), [(key_of(1), WITHOUT_1), (row_keys.JOURNAL_TAIL, [])])
def test_a_quarantine_costs_the_trees_that_it_touches(key: bytes, left: list[int]) -> None:
    run = busy()
    assert run.next_start(damaged=key) == left
    StoreTasks(run.store).lift_quarantine([(key, key + b"\0")])
    run.settle()
    assert run.next_start() == left


def test_a_write_over_an_unreadable_row_deletes_its_tree_in_the_same_batch() -> None:
    run = Run(busy().store.rows)
    run.disk.damaged = {key_of(1)}
    run.write((key_of(1), swept.LASTING))
    assert run.next_start() == WITHOUT_1


def test_a_tree_that_fails_its_verification_is_saved_again() -> None:
    run = busy()
    run.store.rows[key_of(101)] = swept.LASTING
    run.trees.unknown[1] = None
    run.save()
    assert run.next_start() == ALL


def test_nothing_is_loaded_after_another_release_has_used_the_store() -> None:
    run = busy()
    run.store.rows.update({IDENTITY_ROW: b"another run", key_of(101): swept.LASTING})
    run = Run(run.store.rows)
    run.write((IDENTITY_ROW, b"me"))
    assert run.loaded == run.next_start() == []


def test_nothing_is_loaded_from_a_damaged_store_or_for_another_ring() -> None:
    run = busy()
    assert run.next_start(is_damaged=True) == run.next_start(ring=replace(RING, seed=8)) == []
    run.trees.adopt(replace(RING, seed=8), OWNED)
    run.change(5)
    assert run.next_start() == []


def test_the_tree_of_a_partition_that_is_not_owned_is_deleted() -> None:
    run = Run(busy().store.rows, owned=range(3, 6))
    run.change(10)
    assert run.loaded == run.next_start() == [3]


def test_rows_that_could_not_be_deleted_do_not_count_later() -> None:
    run = Run(busy().store.rows, 1, damaged=tree_row(2))
    run.disk.quarantines = False
    run.change(10)
    run.disk.apply([(tree_row(7), b"unreadable")], sync=True)
    run.disk.damaged = {tree_row(7)}
    run.save()
    assert run.journal()
    assert (run.loaded, run.next_start()) == ([], ALL)


@pytest.mark.parametrize("damage", ["gap", "end", "cut"])
def test_an_incomplete_journal_is_not_used(damage: str) -> None:
    run = busy()
    rows, keys = run.store.rows, run.journal()
    if damage == "cut":
        rows[keys[0]] = rows[keys[0]][:-1]
    for key in {"gap": keys[:1], "end": keys}.get(damage, ()):
        del rows[key]
    assert run.next_start() == []


@pytest.mark.parametrize("length", [0, 20, 60])
def test_a_truncated_tree_is_not_used(length: int) -> None:
    run = busy()
    run.store.rows[tree_row(1)] = run.store.rows[tree_row(1)][:length]
    assert run.next_start() == WITHOUT_1


# --- the stored format ----------------------------------------------------------------------------

DELETED = {swept.key_of(1): record(tombstone(X, NOW))}


def golden_rows() -> str:
    run = Run({**DELETED, IDENTITY_ROW: b"me"}, owned=range(swept.PARTITION, swept.PARTITION + 1))
    build_all(run.trees)
    span = KeySpan(NOW + 9, swept.key_of(2), swept.key_of(3))
    run.trees.expiry_index(swept.PARTITION).cover(span)
    run.save()
    run.write(*((swept.key_of(number), swept.LASTING) for number in range(7)))
    run.write((swept.key_of(2), None))
    assert TREE_SEAL_ROW in run.store.rows
    return "".join(f"{key.hex()} {row.hex()}\n" for key, row in sorted(run.store.rows.items()))


def test_the_stored_bytes_are_the_golden_ones() -> None:
    text = (GOLDEN / "saved-trees-4.txt").read_text()
    assert golden_rows() == text
    run = Run(rows_in(text))
    assert run.loaded == [swept.PARTITION]
    assert not run.trees.tree(swept.PARTITION).lacks_buckets


def test_a_tree_and_a_journal_of_version_3_are_used_once() -> None:
    run = Run(rows_in((GOLDEN / "saved-trees.txt").read_text()))
    assert run.trees.tree(swept.PARTITION).lacks_buckets
    assert [*run.trees.with_prefix([swept.PARTITION], b"\1z")] == [swept.PARTITION]
    run.save()
    assert run.store.rows[TREE_SEAL_ROW][0] == run.store.rows[tree_row(swept.PARTITION)][0] == 4
    assert swept.PARTITION in run.next_start()


def rows_in(text: str) -> dict[bytes, bytes]:
    return dict(map(bytes.fromhex, line.split()) for line in text.splitlines())


@pytest.mark.parametrize("version", [1, 2])
def test_a_tree_of_an_earlier_release_is_used_once(version: int) -> None:
    key = tree_row(swept.PARTITION)
    row = bytes.fromhex((GOLDEN / "stored-trees.txt").read_text().split()[version - 1])
    assert Run({**DELETED, key: row.replace(ME, b"actor b.")}).loaded == []
    run = Run({**DELETED, key: row})
    assert (run.trees.expiry_index(swept.PARTITION).to_scan(0) == UNKNOWN_ROWS) == (version == 1)
    run.write()
    assert key not in run.store.rows


def test_a_tree_of_the_first_version_with_only_lasting_rows_needs_no_scan() -> None:
    run = Run({key_of(1): swept.LASTING})
    build_all(run.trees)
    row = b"\1" + ME + (1).to_bytes(8) + bytes(8) + run.trees.tree(1).encode()
    assert not Run({**run.store.rows, tree_row(1): row}).trees.expiry_index(1).has_dead(2 * NOW)
