"""Trees that stay in step with a store, whatever becomes of its writes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from random import Random

import pytest

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.errors import CorruptionError
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.partition_tree import QUEUED_MAX, PartitionTree
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.keys import name_of, row_key
from dynamokv.records.record import encode, is_passing
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Actor
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.single_node import ELSE, NOW, record
from tests.ring.records import ring_record
from tests.simulation.campaign.trees import rebuilt, wrong_trees
from tests.support.soak import SOAK
from tests.testing.simulation.clusters import back, held, put, put_of

ME = Actor(b"actor me")
RING = ring_record(3, partitions=8)
OWNED = range(4)


def planted(store: Store, *, owned: range = OWNED) -> MerkleTrees:
    """A forest of four of eight partitions on this store."""
    trees = MerkleTrees(store)
    trees.adopt(RING, owned)
    store.change_listener = trees
    return trees


def built(store: Store, *, owned: range = OWNED) -> MerkleTrees:
    """The same, with all trees known."""
    trees = planted(store, owned=owned)
    build_all(trees)
    return trees


def build_all(trees: MerkleTrees) -> None:
    while trees.unknown:
        build = trees.begin(next(iter(trees.unknown)))
        trees.grow(build, build.rows or ())
        trees.finish()


def is_right(trees: MerkleTrees, store: Store) -> bool:
    """Whether every known tree is the one that is built from what the store shows."""
    return all(
        tree == (right := rebuilt(store.disk, trees.seed, partition))
        and (tree.lacks_buckets or tree.buckets() == right.buckets())
        for partition, tree in trees.by_partition.items()
    )


def key_of(number: int) -> bytes:
    return row_key(number % 5, name_of(b"", b"key %d" % number))


def some_record(random: Random) -> bytes:
    version = Version(Dot(ELSE, NOW + random.randrange(50)), b"v", False, 0)
    if random.random() < 0.3:
        version = version._replace(value=b"", tombstone=True)
    elif random.random() < 0.3:
        version = version._replace(expires_ms=1)
    return records.encode(KeyState((version,), {ELSE: version.dot.time}))


def write(store: Store, *rows: tuple[bytes, bytes | None]) -> None:
    """A batch of these, decided."""
    store.write(e.Write(rows))
    store.begin()
    store.finish()


# --- in step --------------------------------------------------------------------------------------


@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(10 * SOAK))
@pytest.mark.slow
def test_a_tree_is_the_one_that_is_built_from_the_store(seed: int) -> None:
    """Puts, deletions, batches with a key twice, refused batches; trees that are built and built
    anew in small pieces meanwhile."""
    random = Random(seed)
    store = Store()
    for number in range(random.randrange(40)):
        store.rows[key_of(number)] = some_record(random)
    trees = planted(store)
    under_way = False
    for _ in range(400):
        match random.randrange(6):
            case 0 | 1:
                rows = [
                    (
                        key_of(random.randrange(40)),
                        some_record(random) if random.random() < 0.8 else None,
                    )
                    for _ in range(random.randrange(4))
                ]
                store.write(e.Write(rows))
            case 2:
                under_way = store.begin()
            case 3 if under_way:
                store.disk.failing = "full" if random.random() < 0.3 else ""
                store.finish()
                under_way = store.begin()
            case 4:
                if trees.build is None:
                    trees.begin(random.choice(OWNED))
                elif row := next(trees.build.rows or iter(()), None):
                    trees.grow(trees.build, [row])
                elif trees.build.rows is not None:
                    built_now = trees.build.tree
                    before = trees.finish()
                    assert before is None or before == built_now
            case 5 if random.random() < 0.05:
                trees.forget(random.choice(OWNED))
        assert is_right(trees, store)
    assert len(trees.by_partition) + len(trees.unknown) == len(OWNED)
    assert trees.by_partition


def test_a_refused_batch_is_not_accounted_for() -> None:
    store = Store()
    trees = built(store)
    before = trees.root(1)
    store.disk.failing = "full"
    write(store, (key_of(1), record((ELSE, NOW, b"v"))))
    assert trees.root(1) == before
    store.disk.failing = ""
    write(store, (key_of(1), record((ELSE, NOW, b"v"))))
    assert trees.root(1) != before


def test_a_tree_says_what_is_visible_not_what_is_on_its_way() -> None:
    store = Store()
    trees = built(store)
    before = trees.root(1)
    store.write(e.Write([(key_of(1), record((ELSE, NOW, b"v")))]))
    store.begin()
    assert trees.root(1) == before
    store.finish()
    assert trees.root(1) != before


def test_a_snapshot_waits_for_the_batch_under_way_and_is_taken_before_the_next() -> None:
    store = Store()
    trees = planted(store)
    store.write(e.Write([(key_of(0), record((ELSE, NOW, b"1")))]))
    store.begin()
    build = trees.begin(0)
    assert build.rows is None
    store.write(e.Write([(key_of(5), record((ELSE, NOW, b"2")))]))
    store.finish()
    assert build.rows is not None
    assert store._job is not None, "the next batch is on its way"
    trees.grow(build, build.rows)
    store.finish()
    trees.finish()
    assert trees.rows(0) == 2
    assert is_right(trees, store)


def test_only_records_of_owned_partitions_count() -> None:
    store = Store()
    trees = built(store)
    ours = row_key(3, name_of(b"", b"k"))
    rows = [(key, record_of(2)) for key in (row_keys.IDENTITY_ROW, key_of(4), ours)]
    before, after = trees.about_to_change(rows, lambda _: record_of(1))
    assert before == {ours: records.head_of(record_of(1))}
    assert after[ours] == records.head_of(record_of(2))
    roots = [trees.root(partition) for partition in OWNED]
    write(store, (row_keys.IDENTITY_ROW, b"me"), (key_of(4), record((ELSE, NOW, b"v"))))
    assert [trees.root(partition) for partition in OWNED] == roots


def test_what_a_tree_was_told_is_not_read_again() -> None:
    store = Store()
    trees = built(store)
    first, second = record((ELSE, NOW, b"1")), record((ELSE, NOW + 1, b"2"))
    write(store, (key_of(1), first), (key_of(2), first))
    write(store, (key_of(2), None))
    assert trees.root(3) is not None
    read = []

    def visible(key: bytes) -> bytes | None:
        read.append(key)
        return None

    rows = [(key_of(1), second), (key_of(2), second), (key_of(3), first), (key_of(3), second)]
    before, after = trees.about_to_change(rows, visible)
    assert before == {key_of(1): records.head_of(first), key_of(2): None, key_of(3): None}
    assert after == dict.fromkeys(before, records.head_of(second))
    assert read == [key_of(3)]


def test_rows_that_are_no_records_are_in_no_tree() -> None:
    store = Store()
    store.rows[b"\0\0\7not a record"] = b"x"
    assert built(store).rows(0) == 0


def test_rows_are_counted_and_those_that_will_pass() -> None:
    store = Store()
    trees = built(store)
    kept = record((ELSE, NOW, b"v"))
    gone = records.encode(KeyState((Version(Dot(ELSE, NOW), b"", True, 0),), {ELSE: NOW}))
    write(store, (key_of(0), kept), (key_of(5), gone))
    assert (trees.rows(0), trees.by_partition[0].passing) == (2, 1)
    write(store, (key_of(0), gone), (key_of(5), None))
    assert (trees.rows(0), trees.by_partition[0].passing) == (1, 1)
    assert (trees.rows(7), trees.root(7), trees.tree(7)) == (0, None, None)
    assert trees.tree(0) is trees.by_partition[0]


# --- what is not known ----------------------------------------------------------------------------


class Unreadable(Store):
    """A store that cannot read one key."""

    key = b""

    def scan_visible(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        if start <= self.key < end:
            raise CorruptionError("block 7 is damaged")
        return super().scan_visible(start, end)


def test_a_change_from_what_cannot_be_read_costs_the_tree() -> None:
    store = Store()
    trees = built(store)
    trees.begin(1)

    store.disk.damaged.add(key_of(1))
    store.disk.failing = "full"
    write(store, (key_of(1), record((ELSE, NOW, b"v"))))
    assert trees.root(1) is not None, "nothing has changed"
    store.disk.failing = ""
    write(store, (key_of(1), record((ELSE, NOW, b"v"))))
    assert trees.root(1) is None
    assert trees.build is None
    assert list(trees.unknown) == [1]
    write(store, (key_of(1), record((ELSE, NOW + 1, b"w"))))
    trees.lost_track(row_key(6, b"\0k"))
    assert list(trees.unknown) == [1]
    build_all(trees)
    assert is_right(trees, store)


def test_a_partition_that_cannot_be_read_says_so_when_it_is_built() -> None:
    store = Unreadable()
    store.key = key_of(2)
    trees = planted(store)
    assert "damaged" in trees.begin(2).error
    assert not trees.begin(1).error


def test_another_topology_brings_and_takes_trees() -> None:
    store = Store()
    trees = built(store)
    roots = {partition: trees.root(partition) for partition in OWNED}
    trees.begin(1)
    trees.adopt(replace(RING, epoch=2), range(2, 6))
    assert trees.build is None
    assert trees.root(0) is trees.root(1) is None
    assert trees.root(2) == roots[2]
    assert list(trees.unknown) == [4, 5]
    trees.adopt(replace(RING, seed=8), range(2, 6))
    assert not trees.by_partition
    assert list(trees.unknown) == [2, 3, 4, 5]


def test_the_seed_is_the_rings_secret() -> None:
    seeds = set()
    for topology in (RING, replace(RING, seed=8), replace(RING, context_key=b"another secret!!")):
        trees = MerkleTrees(Store())
        trees.adopt(topology, OWNED)
        seeds.add(trees.seed)
    assert len(seeds) == 3


# --- One partition's book: what it says does not depend on when it is worked in.


SEED = 7


def key_in_one_partition(number: int) -> bytes:
    return row_key(1, name_of(b"", b"%d" % number))


def record_of(number: int) -> bytes:
    return record((ELSE, NOW + number, b"v"))


def deleted(number: int) -> bytes:
    """A tombstone."""
    dot = Dot(ELSE, NOW + number)
    return encode(KeyState((Version(dot, b"", tombstone=True),), {ELSE: dot.time}))


def taken(rows: dict[bytes, bytes]) -> PartitionTree:
    """The plot of these rows, taken from a snapshot."""
    tree = PartitionTree(Tree(SEED))
    for key, row in rows.items():
        tree.take(key, row)
    return tree


@pytest.fixture
def replaced(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The keys that trees were told of."""
    keys: list[bytes] = []
    replace = Tree.replace

    def seen(self: Tree, key: bytes, old: int, new: int) -> None:
        keys.append(key)
        replace(self, key, old, new)

    monkeypatch.setattr(Tree, "replace", seen)
    return keys


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_it_says_what_its_rows_say(seed: int) -> None:
    random = Random(seed)
    tree, rows = PartitionTree(Tree(SEED)), dict[bytes, bytes]()
    for number in range(500):
        key = key_in_one_partition(random.randrange(2 * QUEUED_MAX))
        new = random.choice((record_of(number), record_of(number), deleted(number), None))
        tree.change(key, rows.pop(key, None), new)
        if new is not None:
            rows[key] = new
        if random.random() < 0.02:
            assert tree.rows == len(rows)
            assert tree.passing == sum(map(is_passing, rows.values()))
            assert tree.root() == taken(rows).root()
    assert tree == taken(rows)
    assert tree.branches() == taken(rows).branches()
    assert [tree.leaves(n) for n in range(32)] == [taken(rows).leaves(n) for n in range(32)]


def test_a_key_that_is_written_again_and_again_is_worked_in_once(replaced: list[bytes]) -> None:
    tree = taken({key_in_one_partition(1): record_of(0)})
    for number in range(10 * QUEUED_MAX):
        tree.change(key_in_one_partition(1), record_of(number), record_of(number + 1))
    assert replaced == [key_in_one_partition(1)], "when it was taken"
    assert tree == taken({key_in_one_partition(1): record_of(10 * QUEUED_MAX)})
    assert replaced == [key_in_one_partition(1)] * 3, "and once more on each side to compare"


def test_many_changed_keys_are_hashed_before_the_next_comparison(replaced: list[bytes]) -> None:
    tree = PartitionTree(Tree(SEED))
    for number in range(3 * QUEUED_MAX + 5):
        tree.change(key_in_one_partition(number), None, record_of(number))
        assert len(tree.after) < QUEUED_MAX
    assert len(replaced) == 3 * QUEUED_MAX


def test_rows_are_counted_without_hashing_any(replaced: list[bytes]) -> None:
    """A node counts the rows of all its trees in one step, which took 0.07 s."""
    tree = PartitionTree(Tree(SEED))
    tree.change(key_in_one_partition(1), None, record_of(1))
    tree.change(key_in_one_partition(2), None, deleted(2))
    assert (tree.rows, tree.passing) == (2, 1)
    assert replaced == []


def test_plots_are_equal_when_all_of_them_is() -> None:
    one = PartitionTree(Tree(1))
    assert one == PartitionTree(Tree(1))
    assert one != PartitionTree(Tree(1), rows=0, passing=1)
    assert one != Tree(1)


# --- Small trees over a restart: saved by a clean stop, and deleted by their first change.


def alone(*, memory: bool) -> tuple[Cluster, Process]:
    cluster = Cluster(memory=memory)
    (member,) = cluster.ring(1, n=1)
    for number in range(50):
        put(cluster, member, f"key {number}", "value")
    return cluster, member


def kept(process: Process) -> int:
    rows = process.engine.scan(row_keys.TREE_ROWS, row_keys.TREE_SEAL_ROW)
    return sum(1 for _ in rows)


@pytest.mark.slow
@pytest.mark.parametrize("memory", [False, True])
@pytest.mark.unmeasured
def test_a_clean_stop_keeps_them(memory: bool) -> None:
    cluster, member = alone(memory=memory)
    roots = [member.state.trees.root(partition) for partition in range(8)]
    cluster.stop(member)
    again = cluster.start(member.machine)
    assert kept(again) == 8
    assert [again.state.trees.root(partition) for partition in range(8)] == roots
    assert not list(wrong_trees(again))


@pytest.mark.slow
@pytest.mark.parametrize("memory", [False, True])
@pytest.mark.unmeasured
def test_after_a_power_cut_only_the_changed_one_is_built(memory: bool) -> None:
    cluster, member = alone(memory=memory)
    cluster.stop(member)
    member = back(cluster, member)
    put(cluster, member, "one more", "value")
    cluster.power_cut(member)
    again = cluster.start(member.machine)
    assert kept(again) == len(again.state.trees.by_partition) == 7
    cluster.run(1.0)
    assert len(again.state.trees.by_partition) == 8
    assert not list(wrong_trees(again))


@pytest.mark.unmeasured
def test_what_is_on_its_way_when_a_member_stops_is_in_its_trees() -> None:
    cluster, member = alone(memory=False)
    for number in range(20):
        member.request(put_of(f"late {number}", "value"))
    cluster.stop(member)
    again = cluster.start(member.machine)
    assert len(again.state.trees.by_partition) == 8
    assert not list(wrong_trees(again))


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.unmeasured
@pytest.mark.slow
def test_all_members_know_their_stores_whatever_ends_them(seed: int) -> None:
    cluster = Cluster(seed)
    cluster.ring(3)
    random = cluster.random
    for _ in range(12):
        for number in range(random.randrange(20)):
            asked = random.choice(list(cluster.running.values()))
            names = [name_of(b"", b"key %d" % random.randrange(30))]
            delete = random.random() < 0.3
            values = [b"" if delete else b"%d" % number]
            asked.request(m.PutRequest(0, 0, 300, 2, True, delete, 0, names, values, []))
        cluster.run(random.choice((0.0, 0.001, 0.5)))
        process = random.choice(list(cluster.running.values()))
        end = random.choice((cluster.stop, cluster.kill, cluster.power_cut))
        end(process)
        cluster.start(process.machine)
        assert not [text for one in cluster.running.values() for text in wrong_trees(one)]
    cluster.run(5.0)
    for process in cluster.running.values():
        assert len(process.state.trees.by_partition) == 8
        assert not list(wrong_trees(process))


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_first_write_after_a_clean_stop_invalidates_the_stored_trees() -> None:
    """Also where the disk has refused the identity of this life.

    A full disk refused that row, then had room again, and the member took in a write. After a power
    cut, the next life used the trees of the clean stop, which described older rows.
    """
    cluster = Cluster()
    asked, _, late = cluster.ring(3)
    put(cluster, asked, "k", "old", level=3)
    cluster.stop(late)
    put(cluster, asked, "k", "new")
    row = asked.state.ring.locate(name_of(b"", b"k"))[0]
    new = asked.engine.get(row)
    assert new is not None
    disk = late.machine.disk
    assert isinstance(disk, SimulatedDisk)
    disk.capacity_bytes = disk.used_bytes()
    late = cluster.start(late.machine)
    cluster.run(0.005)
    disk.capacity_bytes = None
    late.feed(
        e.Received(asked.state.node_id, m.Replicate(7, asked.state.ring.epoch, 5000, [row], [new]))
    )
    cluster.run(0.005)
    assert held(late, "k") == ["new"]
    assert not late.ready, "its identity is not durable yet"
    cluster.power_cut(late)
    again = cluster.start(late.machine)
    assert held(again, "k") == ["new"]
    assert not list(wrong_trees(again))
