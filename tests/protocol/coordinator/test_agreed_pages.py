"""Pages from one copy: only as far as a quorum of the owners has the same Merkle roots."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator import agreed_pages
from dynamokv.protocol.coordinator.scan import AGAIN_SECONDS, ATTEMPT_SECONDS
from dynamokv.protocol.replica.listings import BEGIN_ROWS, SKIPPED_PER_ROW
from dynamokv.records.keys import atomic_name, name_of, partition_of, partition_range, row_key
from dynamokv.records.record import LONG_AGO_MS
from dynamokv.records.registers import Register
from dynamokv.types import Actor
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import ballot_of
from dynamokv.wire.messages.pages import UNKNOWN, Content
from tests.protocol.coordinator.test_scan import FIRST, NAMES, NEW, OLD, answered, ask, bare
from tests.protocol.single_node import CLIENT, SingleNode, no_reply, only, reply, sent
from tests.ring.records import ids, joint_with, owned_by, ring_record, with_all_voters
from tests.support.records import record, tombstone, value

X, Y = Actor(b"actor xx"), Actor(b"actor yy")
END = partition_range(8)[0]
FIVE = with_all_voters(ring_record(5, partitions=8))


def write(lone, names, record=OLD):
    """Queue a write of these keys. Returns their rows."""
    keys = sorted(lone.state.ring.locate(name)[0] for name in names)
    lone.store.write(e.Write(lone.store.stage([(key, record) for key in keys])))
    return keys


def filled(*arguments, names=NAMES, **options):
    lone = SingleNode(*arguments, **options)
    keys = write(lone, names)
    lone.durable()
    return lone, keys


def read(lone, content, start=FIRST):
    return lone.step(e.Request(1, m.ReadPage(0, 1, 5000, start, 8, b"", content)))


def agree(lone, effects, but=()):
    """Each owner that is asked finds the roots equal, but for these partitions."""
    for peer, question in sent(CompareRoots, effects).items():
        same = [it for it in question.partitions if it not in but]
        effects = lone.receive(peer, SameRoots(question.id, same))
    return effects


def test_no_other_owner_reads_rows_if_the_roots_are_equal():
    lone, keys = filled()
    effects = ask(lone)
    assert only(CompareRoots, effects).roots == [lone.state.trees.root(it) for it in range(8)]
    assert len(effects) == 1
    assert reply(agree(lone, effects)) == m.Scanned(1, END, keys, bare(OLD) * len(keys))


def test_a_page_ends_before_a_partition_that_differs():
    lone, keys = filled()
    page = reply(agree(lone, ask(lone), but=[3, 6]))
    assert page.following == partition_range(3)[0]
    assert page.keys == [key for key in keys if partition_of(key) < 3]


def test_a_first_partition_that_differs_is_merged():
    lone, keys = filled()
    effects = agree(lone, read(lone, Content.RECORDS), but=[0])
    page = reply(answered(lone, effects, keys[:1], NEW))
    assert (type(page), page.keys, page.records[:2]) == (m.Scanned, keys, bare(NEW, OLD))


def test_a_tree_that_is_dropped_meanwhile_ends_the_page():
    lone, _ = filled()
    effects = ask(lone)
    lone.state.trees.forget(2)
    assert reply(agree(lone, effects)).following == partition_range(2)[0]


def test_a_move_needs_equal_roots_in_both_groups():
    lone, _ = filled(5, topology=joint_with(owned_by(FIVE, *ids(0, 1)), *ids(2, 3)))
    *others, (last, question) = sent(CompareRoots, ask(lone)).items()
    assert len(others) == 2
    for peer, _ in others:
        assert no_reply(lone.receive(peer, SameRoots(question.id, question.partitions)))
    assert reply(lone.receive(last, SameRoots(question.id, [0]))).following[:2] == b"\0\1"


def test_after_a_late_or_useless_answer_the_rows_are_merged():
    lone, _ = filled()
    ask(lone)
    assert sent(m.Scan, lone.after(ATTEMPT_SECONDS))
    lone, _ = filled()
    ((peer, question),) = sent(CompareRoots, ask(lone)).items()
    assert lone.receive(peer, m.Scanned(question.id, END, [], [])) == []
    assert sent(m.Scan, lone.after(AGAIN_SECONDS))


def test_an_owner_that_cannot_read_its_rows_asks_the_others():
    lone, keys = filled()
    lone.store.disk.damaged.add(keys[0])
    assert no_reply(agree(lone, ask(lone)))
    assert set(sent(m.Scan, lone.after(AGAIN_SECONDS))) == set(lone.peers)


@pytest.mark.parametrize(
    ("content", "shown"), [(Content.RECORDS, OLD), (Content.HEADS, *bare(OLD))]
)
def test_a_page_has_the_content_that_was_asked_for(content, shown):
    lone, keys = filled()
    effects = lone.receive(CLIENT, m.ReadPage(9, 1, 5000, FIRST, 8, b"", content))
    page = only(m.Page, agree(lone, effects))
    assert page[:5] == (9, END, keys, [shown] * len(keys), content)
    assert page.fingerprints == reply(agree(lone, read(lone, Content.FINGERPRINTS))).fingerprints
    assert not {*page.fingerprints} & {UNKNOWN, *map(lone.state.trees.root, range(8))}
    assert not page.busy


def test_only_confirmed_fingerprints_are_shown():
    lone, _ = filled()
    page = reply(agree(lone, read(lone, Content.FINGERPRINTS), but=[2]))
    assert [bool(it) for it in page.fingerprints] == [it != 2 for it in range(8)]
    assert (page.following, page.keys) == (END, [])


def test_a_member_without_a_copy_knows_no_fingerprint():
    lone = SingleNode(5, topology=owned_by(FIVE, *ids(1, 2, 3)))
    page = reply(read(lone, Content.FINGERPRINTS))
    assert (page.following, page.fingerprints) == (partition_range(1)[0], [UNKNOWN])


def test_a_fingerprint_describes_the_rows_that_come_with_it():
    lone, _ = filled()
    before = reply(agree(lone, read(lone, Content.HEADS))).fingerprints
    effects = read(lone, Content.HEADS)
    (key,) = write(lone, NAMES[:1], NEW)
    at = partition_of(key)
    assert reply(agree(lone, effects)).fingerprints == [*before[:at], UNKNOWN, *before[at + 1 :]]
    effects = read(lone, Content.HEADS)
    lone.durable()
    assert reply(agree(lone, effects)).fingerprints[at] not in (UNKNOWN, before[at])


def test_pages_shrink_and_say_so_while_requests_suffer():
    lone, _ = filled(1, n=1, names=[name_of(b"", b"%d" % it) for it in range(1500)])
    idle = reply(read(lone, Content.HEADS))
    lone.state.load.background_rate.share = limits.BACKGROUND_FLOOR
    busy = reply(read(lone, Content.HEADS))
    assert (idle.busy, busy.busy) == (False, True)
    assert len(busy.keys) <= 2 * limits.SCAN_PAGE_ITEMS < len(idle.keys) / 3
    assert len(busy.fingerprints) == partition_of(busy.keys[-1]) + 1


def test_values_count_against_the_background_rate(monkeypatch):
    lone, keys = filled(1, n=1)
    spent = []
    monkeypatch.setattr(lone.state.load.background_rate, "spend", lambda *it: spent.append(it[1]))
    read(lone, Content.HEADS)
    heads = sum(spent)
    read(lone, Content.RECORDS)
    assert sum(spent) == 2 * heads + len(keys) * len(OLD)


def test_a_listing_does_not_wait_for_the_debt_of_a_backup():
    lone, keys = filled(1, n=1, background_bytes_per_second=256 * limits.KiB)
    lone.state.load.background_rate.spend(lone.state.clock.monotonic(), 4 * limits.MiB)
    assert no_reply(ask(lone, ticket=2))
    assert no_reply(read(lone, Content.RECORDS))
    listed = reply(lone.after(ATTEMPT_SECONDS))
    assert (type(listed), listed.keys) == (m.Scanned, keys)


def test_a_listing_leaves_out_deleted_keys_and_no_expired_ones():
    """The caller got and decoded each of them, so a few keys took as long as all before."""
    lone = SingleNode()
    time, wall_ms = lone.state.hybrid.last + 1, lone.state.clock.wall_ms()
    dead = [tombstone(X, time), value(X, time, expires_ms=LONG_AGO_MS)]
    live = [value(X, time), value(X, time, expires_ms=wall_ms - 3_600_000)]
    rows = [*map(record, dead), *map(record, live), record(tombstone(X, time), value(Y, time))]
    keys = [write(lone, [name_of(b"", b"%d" % at)], row)[0] for at, row in enumerate(rows)]
    lone.durable()
    assert reply(agree(lone, ask(lone))).keys == sorted(keys[len(dead) :])
    assert reply(agree(lone, read(lone, Content.HEADS))).keys == sorted(keys)


def test_a_deleted_atomic_key_is_listed_as_a_tombstone_or_not_at_all():
    """It looked like an expired value, which a clear has to delete."""
    lone = SingleNode()
    time, wall_ms = lone.state.hybrid.last + 1, lone.state.clock.wall_ms()
    rows = []
    for content in (b"", b"\0\1"):
        register = Register(ballot_of(1, 1, X), time, 0, 0, b"", content).encode()
        rows.append(record(value(X, time, wall_ms)._replace(value=register)))
    rows.append(record(tombstone(X, time)))
    keys = [write(lone, [atomic_name(b"b", b"%d" % at)], it)[0] for at, it in enumerate(rows)]
    lone.durable()
    assert reply(agree(lone, ask(lone))).keys == [keys[1]]
    page = reply(agree(lone, read(lone, Content.HEADS)))
    heads = dict(zip(page.keys, page.records, strict=True))
    assert heads[keys[0]] == rows[2] != heads[keys[1]]


def test_a_page_of_dead_rows_is_longer_and_still_ends(monkeypatch):
    monkeypatch.setattr(agreed_pages, "PAGES_AT_ONCE", 1)
    lone, rows = SingleNode(), 2 * limits.SCAN_PAGE_ITEMS - BEGIN_ROWS
    keys = [row_key(0, name_of(b"", b"%05d" % it)) for it in range(SKIPPED_PER_ROW * rows + 9)]
    lone.store.write(e.Write(lone.store.stage([(key, record(tombstone(X, 1))) for key in keys])))
    lone.durable()
    assert reply(agree(lone, ask(lone))) == m.Scanned(1, keys[-9], [], [])
