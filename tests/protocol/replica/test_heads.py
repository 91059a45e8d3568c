"""What needs only the versions of a record reads none of its values, and loses none."""

import pytest

from dynamokv import limits
from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.anti_entropy.exchange import PartitionReader
from dynamokv.protocol.replica import saved_trees
from dynamokv.protocol.replica.listings import read_rows
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.keys import END_OF_DATA, atomic_name, name_of, partition_of
from dynamokv.records.registers import Register
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.fakes import Disk, Store
from tests.protocol.single_node import ELSE, NOW, OTHER, SingleNode, only, record, reply, sent
from tests.support.records import record as record_of

VALUE = b"v" * 10_000
LARGE = record((ELSE, NOW, VALUE))
LONG_HEAD = record(*[(ELSE, NOW + number, VALUE) for number in range(8)])


class CuttingDisk(Disk):
    """It has ``ReadsHeads``, and counts the data rows that it returns whole."""

    whole = 0

    def get(self, key):
        self.whole += key < END_OF_DATA and key in self.rows
        return super().get(key)

    def scan(self, start, end):
        return map(self._counted, super().scan(start, end))

    def _counted(self, row):
        self.whole += row[0] < END_OF_DATA
        return row

    def head(self, key):
        return (row := super().get(key)) and row[: limits.ROW_HEAD_BYTES]

    def scan_heads(self, start, end):
        return ((key, row[: limits.ROW_HEAD_BYTES]) for key, row in super().scan(start, end))


@pytest.fixture
def lone():
    lone = SingleNode(store=Store(CuttingDisk()))
    lone.hold(LARGE)
    return lone


def replicate(lone, incoming):
    message = m.Replicate(7, lone.state.ring.version, 1000, [lone.row], [incoming])
    return lone.receive(lone.peers[0], message)


def listed(lone):
    return read_rows(lone.state, m.Scan(1, 0, 1000, True, b"\0\0", 8, b"")).records


def build_tree(lone):
    build = lone.state.trees.begin(partition_of(lone.row))
    lone.state.trees.grow(build, build.rows)
    lone.state.trees.finish()
    return build.tree


@pytest.mark.parametrize(
    ("write", "value"),
    [
        (lambda it: it.put(b"new"), b"new"),
        (lambda it: it.put(b"new", contexts=[it.token(LARGE)]), b"new"),
        (lambda it: it.put(b"", delete=True), b""),
        (lambda it: replicate(it, record((ELSE, NOW + 1, b"new"))), b"new"),
        (lambda it: replicate(it, record_of(Version(Dot(ELSE, NOW + 1), b"", True))), b""),
    ],
)
def test_a_write_does_not_read_the_value_that_it_replaces(lone, write, value):
    write(lone)
    lone.durable()
    assert lone.store.disk.whole == 0
    assert [it.value for it in lone.held().versions] == [value]


@pytest.mark.parametrize(
    "write",
    [
        lambda it: it.put(b"new", contexts=[NOTHING_SEEN]),
        lambda it: replicate(it, record((OTHER, NOW, b"new"))),
        lambda it: replicate(it, record((ELSE, NOW, VALUE), (OTHER, NOW, b"new"))),
    ],
)
def test_a_value_that_stays_is_whole(lone, write):
    write(lone)
    assert {it.value for it in lone.held().versions} == {VALUE, b"new"}


def test_digests_listings_comparisons_and_new_trees_read_no_value_but_a_scrub_does(lone):
    digest, partition = records.digest(LARGE), partition_of(lone.row)
    fetch = m.Fetch(7, lone.state.ring.version, 1000, [lone.row], [digest])
    assert only(m.DigestMatch, lone.receive(lone.peers[0], fetch))
    assert listed(lone) == [records.without_values(LARGE)]
    [(_, head)], _ = PartitionReader(lone.state, "test", partition, damaged=False).piece(b"", 9)
    assert (records.digest(head), records.size_of(head)) == (digest, len(LARGE))
    lone.state.trees.forget(partition)
    from_heads = build_tree(lone)
    assert lone.store.disk.whole == 0
    assert (build_tree(lone), lone.store.disk.whole) == (from_heads, 1)


def test_a_page_of_keys_is_bounded_by_their_values(lone, monkeypatch):
    monkeypatch.setattr(limits, "SCAN_PAGE_BYTES", 2 * len(LARGE))
    for number in range(9):
        lone.hold(LARGE, name_of(b"", b"%d" % number))
    assert len(listed(lone)) == 2


def test_a_long_head_is_read_whole_and_from_the_snapshot(lone):
    lone.hold(LONG_HEAD)
    assert lone.store.visible_head(lone.row) == LONG_HEAD
    assert listed(lone) == [records.without_values(LONG_HEAD)]
    snapshot = lone.store.snapshot(b"", END_OF_DATA, heads=True)
    lone.hold(LARGE)
    assert [*snapshot] == [(lone.row, LONG_HEAD)]


@pytest.mark.parametrize("content", [b"", b"small", VALUE], ids=len)
def test_a_listing_tells_a_deleted_atomic_key_from_an_expiring_one(lone, content):
    register = Register(bytes(24), 1, 5, 0, bytes(32 * 20), content).encode()
    del lone.store.rows[lone.row]
    lone.hold(record_of(Version(Dot(ELSE, NOW), register, False, 5)), atomic_name(b"", b"key"))
    [shown] = listed(lone)
    assert records.decode(shown).versions[0].tombstone == (not content)
    assert lone.store.disk.whole == (content != VALUE)


@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.ALL])
def test_a_read_of_many_large_values_holds_one_answer(lone, level, monkeypatch):
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 2 * len(LARGE))
    lone.state.peers.slow.clear()
    names = [name_of(b"", b"%d" % number) for number in range(50)]
    for name in names:
        lone.hold(LARGE, name)
    for peer, fetch in sent(m.Fetch, lone.get(*names, level=level)).items():
        assert len(fetch.keys) == len(fetch.digests) == 2
        effects = lone.receive(peer, m.DigestMatch(fetch.id))
    assert (reply(effects).records, lone.store.disk.whole) == ([LARGE] * 2, 3)
    fetch = fetch._replace(keys=lone.state.ring.locate_all(names)[0], digests=[])
    assert only(m.Fetched, lone.receive(peer, fetch)).records == [LARGE] * 2
    assert lone.store.disk.whole == 6


def test_a_batch_keeps_no_replaced_value_of_any_engine():
    lone = SingleNode()
    lone.hold(LARGE)
    for read in (Store.newest, Store.newest_head):
        read(lone.store, lone.row)
        assert lone.store._stored.pop(lone.row) == records.head_of(LARGE)


def test_few_rows_with_many_bytes_have_their_trees_saved(monkeypatch):
    lone = SingleNode()
    lone.put(VALUE)
    lone.durable()
    upkeeps = range(saved_trees.SEARCH_UPKEEPS + 1)
    assert not any(lone.node.builder.upkeep(0) for _ in upkeeps)
    monkeypatch.setattr(saved_trees, "UNSAVED_BYTES", len(VALUE))
    assert [e.Write(e.NO_ROWS)] in [lone.node.builder.upkeep(0) for _ in upkeeps]
