"""The checkers of the sloppy simulation, on stories that are told to them by hand."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import EMPTY, Dot, Version
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored import record as records
from tests.simulation.sloppy.histories import SloppyHistories


class Story:
    """Five durable members and one in memory, with one partition. No member does anything itself.

    Attributes:
        owner, other_owner, fallback, other_fallback, in_memory: members.
    """

    def __init__(self):
        cluster = Cluster(memory=True)
        settings = {"seeds": ("n0:1",), "partitions": 1, "expect_members": 5}
        members = [cluster.member(f"n{number}", **settings) for number in range(5)]
        cluster.run_until(lambda: all(it.ready for it in members))
        self.in_memory = cluster.member("visitor", durable=False, **settings)
        cluster.run_until(lambda: self.in_memory.ready)
        name = row_keys.name_of(b"", b"key")
        self.key = members[0].state.ring.locate(name)[0]
        members.sort(key=lambda it: not it.state.ring.owns(name))
        self.owner, self.other_owner, _, self.fallback, self.other_fallback = members
        self.now, self.histories = 0.0, SloppyHistories(lambda: self.now)
        self.survival = self.histories.survival
        for member in (*members, self.in_memory):
            self.survival.watch(member, None, [])

    def write(self, over=b"", value=b"value", *, replaces=True, clock=0.0, expires_ms=0):
        """The record of a new write by a new actor. An empty value makes a tombstone."""
        actor = (len(self.histories.bits) + 1).to_bytes(8)
        dot = Dot(actor, time_at(round(1_000 * (100 + self.now + clock))))
        held, version = records.decode(over) if over else EMPTY, Version(dot, value, not value)
        version = version._replace(expires_ms=expires_ms)
        return records.encode(self.histories.update(held, None if replaces else {}, version))

    def row(self, record):
        return self.key, record

    def hint(self, record, target=None):
        value = record and StoredHint.pack(HintKind.DATA, 0, record)
        return row_keys.hint_row((target or self.owner).state.node_id, self.key), value

    def stores(self, member, *rows):
        member.state.reader.staged.update(rows)
        self.survival.watch(member, None, [e.Write(rows)])
        member.state.reader.staged.clear()
        member.machine.disk.apply(rows, sync=True)

    def drops(self, member):
        self.survival.watch(member, None, [e.DropRange(*row_keys.partition_range(0))])
        member.machine.disk.drop(*row_keys.partition_range(0))

    def store_of(self, member):
        return self.survival.stores[member.state.node_id]

    def marks(self, member, state, *, known_to=()):
        topology = self.survival.topology.with_voters([self.other_owner.state.node_id])
        topology = topology.marked(member.state.node_id, state)
        self.survival.adopt(topology)
        for it in known_to:
            it.state.adopt(topology)

    def findings(self, record, *, at_quorum=False):
        """If the versions of this record were acknowledged."""
        dots = set(records.dots_of(record))
        return " ".join(self.survival.findings(dots, dots if at_quorum else set()))


@pytest.fixture
def story():
    return Story()


# --- letting go -----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_hint_goes_only_when_an_owner_has_its_write(story, is_delivered):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(story.other_owner, *[story.row(record)] * is_delivered)
    story.stores(story.fallback, story.hint(None))
    assert bool(story.survival.abandoned) != is_delivered
    assert ("deletes a hint" in story.findings(record)) != is_delivered


@pytest.mark.parametrize("replaces", [False, True])
def test_a_row_is_dropped_only_if_the_other_write_of_its_key_has_replaced_it(story, replaces):
    story.stores(story.fallback, story.row(record := story.write()))
    story.stores(story.owner, story.row(story.write(record if replaces else b"")))
    story.drops(story.fallback)
    assert ("drops a row" in story.findings(record)) != replaces


def test_a_row_of_another_former_owner_is_no_reason_to_let_go(story):
    record = story.write()
    for member in (story.fallback, story.other_fallback):
        story.stores(member, story.row(record))
    story.drops(story.fallback)
    assert story.survival.abandoned


def test_a_hint_may_become_one_for_another_owner_in_the_same_batch(story):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(story.fallback, story.hint(None), story.hint(record, story.other_owner))
    assert not story.survival.abandoned


@pytest.mark.parametrize("receiver", ["stays", "leaves", "is in memory"])
def test_a_hint_is_handed_on_only_to_a_durable_member_that_stays(story, receiver):
    member = story.in_memory if receiver == "is in memory" else story.other_fallback
    if receiver == "leaves":
        story.marks(member, MemberState.LEAVING, known_to=[story.fallback])
    record = story.write()
    for it in (story.fallback, member):
        story.stores(it, story.hint(record))
    story.stores(story.fallback, story.hint(None))
    assert bool(story.survival.abandoned) == (receiver != "stays")


@pytest.mark.parametrize("is_owner", [False, True])
def test_only_an_owner_collects_a_tombstone(story, is_owner):
    member = story.owner if is_owner else story.fallback
    story.stores(member, story.row(record := story.write(value=b"")))
    story.stores(member, story.row(None))
    assert bool(story.findings(record)) != is_owner


def test_an_expired_value_may_go(story):
    story.stores(story.fallback, story.hint(story.write(expires_ms=1)))
    story.stores(story.fallback, story.hint(None))
    assert not story.survival.abandoned


def test_a_write_that_was_never_acknowledged_may_go(story):
    story.stores(story.fallback, story.hint(story.write()))
    story.stores(story.fallback, story.hint(None))
    assert not story.survival.findings(set(), set())


def test_a_store_that_is_discarded_must_have_been_handed_over(story):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.survival.discard(story.store_of(story.fallback))
    assert "discards a hint" in story.findings(record)


# --- members that go ------------------------------------------------------------------------------


@pytest.mark.parametrize("form", [Story.row, Story.hint])
def test_a_removed_member_keeps_its_writes_for_rescue(story, form):
    story.stores(story.fallback, form(story, record := story.write()))
    story.marks(story.fallback, MemberState.LOST)
    assert not story.findings(record)
    story.stores(story.fallback, form(story, None))
    assert "rescue lacks them" in story.findings(record)


def test_a_hint_that_is_never_delivered_is_a_missing_write(story):
    story.stores(story.fallback, story.hint(record := story.write()))
    assert "are gone" in story.findings(record)


@pytest.mark.parametrize("copies", [1, 2])
def test_a_write_may_be_gone_only_with_its_last_disk(story, copies):
    record = story.write()
    for member in (story.fallback, story.other_fallback)[:copies]:
        story.stores(member, story.hint(record))
    story.survival.lose(story.store_of(story.fallback))
    assert bool(story.findings(record, at_quorum=True)) == (copies == 2)


@pytest.mark.parametrize("on_request", [False, True])
def test_only_an_operator_may_remove_the_last_copy_of_a_quorum_write(story, on_request):
    story.stores(story.owner, story.row(record := story.write()))
    if on_request:
        story.survival.given_up.add(story.owner.state.node_id)
    story.marks(story.owner, MemberState.LOST)
    assert not story.findings(record)
    assert ("remove_after" in story.findings(record, at_quorum=True)) != on_request


def test_a_quorum_write_must_outlast_the_members_in_memory(story):
    story.stores(story.in_memory, story.hint(record := story.write()))
    story.survival.lose(story.store_of(story.in_memory))
    assert not story.findings(record)
    assert "in memory" in story.findings(record, at_quorum=True)


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("is_written_later", [False, True])
def test_who_knows_of_a_removal_takes_no_write_of_that_member(story, is_known, is_written_later):
    hint = story.hint(record := story.write())
    story.stores(story.fallback, *[hint] * (not is_written_later))
    story.marks(story.fallback, MemberState.LOST, known_to=[story.owner] * is_known)
    story.stores(story.fallback, *[hint] * is_written_later)
    story.stores(story.owner, story.row(record))
    assert ("writes of a removed member" in story.findings(record)) == is_known


def test_a_write_of_a_removed_member_that_the_ring_had_before_is_passed_on(story):
    record = story.write()
    for member in (story.fallback, story.other_fallback):
        story.stores(member, story.hint(record))
    story.marks(story.fallback, MemberState.LOST, known_to=[story.owner])
    story.stores(story.owner, story.row(record))
    assert not story.findings(record)


def test_a_write_that_a_receipt_has_replaced_is_collected_with_the_tombstone(story):
    """No owner ever had that write, so reads were said to lack it once the row was gone."""
    (unseen,) = records.dots_of(story.write())
    tombstone = Version(Dot(b"deleting", unseen.time + 1), b"", True)
    dead = records.encode(story.histories.update(EMPTY, {}, tombstone, unseen))
    story.stores(story.owner, story.row(dead))
    story.histories.watch(story.owner, None, [e.Write([story.row(None)])])
    assert [*story.histories.collected.values()] == [{unseen, tombstone.dot}]


# --- clocks ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("is_exact", "pause", "ahead", "is_wrong"),
    [(True, 5, 8, True), (True, 5, 0, False), (True, 0.3, 8, False), (False, 5, 8, False)],
)
def test_with_exact_clocks_the_later_sibling_is_the_newer(story, is_exact, pause, ahead, is_wrong):
    story.histories.has_exact_clocks = is_exact
    first = story.write(clock=ahead)
    story.now += pause
    story.histories.compare("a read", b"", story.write(first, replaces=False))
    assert bool(story.histories.wrong) == is_wrong
