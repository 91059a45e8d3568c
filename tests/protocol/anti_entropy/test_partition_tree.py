"""One partition's book: what it says does not depend on when it is worked in."""

from __future__ import annotations

from random import Random

import pytest

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.anti_entropy.trees import TOLD_MAX, PartitionTree
from dynamokv.wire.keys import name_of, row_key
from dynamokv.wire.record import encode, is_passing
from tests.protocol.lone import ELSE, NOW, record

SEED = 7


def key_of(number: int) -> bytes:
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


@pytest.mark.parametrize("seed", range(20))
def test_it_says_what_its_rows_say(seed: int) -> None:
    random = Random(seed)
    tree, rows = PartitionTree(Tree(SEED)), dict[bytes, bytes]()
    for number in range(500):
        key = key_of(random.randrange(2 * TOLD_MAX))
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
    tree = taken({key_of(1): record_of(0)})
    for number in range(10 * TOLD_MAX):
        tree.change(key_of(1), record_of(number), record_of(number + 1))
    assert replaced == [key_of(1)], "when it was taken"
    assert tree == taken({key_of(1): record_of(10 * TOLD_MAX)})
    assert replaced == [key_of(1)] * 3, "and once more on each side to compare"


def test_many_changed_keys_are_hashed_before_the_next_comparison(replaced: list[bytes]) -> None:
    tree = PartitionTree(Tree(SEED))
    for number in range(3 * TOLD_MAX + 5):
        tree.change(key_of(number), None, record_of(number))
        assert len(tree.after) < TOLD_MAX
    assert len(replaced) == 3 * TOLD_MAX


def test_rows_are_counted_without_hashing_any(replaced: list[bytes]) -> None:
    """A node counts the rows of all its trees in one step, which took 0.07 s."""
    tree = PartitionTree(Tree(SEED))
    tree.change(key_of(1), None, record_of(1))
    tree.change(key_of(2), None, deleted(2))
    assert (tree.rows, tree.passing) == (2, 1)
    assert replaced == []


def test_plots_are_equal_when_all_of_them_is() -> None:
    one = PartitionTree(Tree(1))
    assert one == PartitionTree(Tree(1))
    assert one != PartitionTree(Tree(1), rows=0, passing=1)
    assert one != Tree(1)
