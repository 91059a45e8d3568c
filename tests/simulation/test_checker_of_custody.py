"""The checkers of custody and survival, on stories that are told to them by hand."""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.causality.vector_clock import EMPTY, Dot, Version, update
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.checkers.survival import Survival
from tests.simulation.campaign.history import Asked, History
from tests.simulation.histories import NAME, ROW, token_of_read


class Story:
    """Five durable members and one in memory, with one partition. No member does anything itself.

    Attributes:
        owner, other_owner, fallback, other_fallback, in_memory: members.
    """

    def __init__(self, engine="memory"):
        self.cluster = cluster = Cluster(memory=engine == "memory")
        settings = {"seeds": ("n0:1",), "partitions": 1, "expect_members": 5}
        members = [cluster.member(f"n{number}", **settings) for number in range(5)]
        cluster.run_until(lambda: all(it.ready for it in members))
        self.in_memory = cluster.member("visitor", durable=False, **settings)
        cluster.run_until(lambda: self.in_memory.ready)
        members.sort(key=lambda it: not it.state.ring.owns(NAME))
        self.owner, self.other_owner, _, self.fallback, self.other_fallback = members
        self.history = History(lambda: 0)
        self.survival = Survival(self.history, Counter(), set(), durable=True)
        self.history.checkers = [self.survival]
        for member in (*members, self.in_memory):
            self.survival.watch(member, None, [])

    def write(self, over=b"", value=b"value", *, level=Consistency.ONE, expires_ms=0):
        """The record of a write by a new actor, acknowledged unless ``level`` is None."""
        history = self.history.of(ROW)
        dot = Dot((len(history.minted) + 1).to_bytes(8), 1)
        version = Version(dot, value, not value, expires_ms)
        record = records.encode(update(records.decode(over) if over else EMPTY, None, version))
        history.add(version, records.context_bytes(record), history.seen(over).known, 0)
        if level is not None:
            self.acknowledges(record, level)
        return record

    def acknowledges(self, record, level=Consistency.ONE):
        done = m.PutDone(1, 1, 1, [], True, [], [token_of_read(record)], [])
        self.history.acknowledged(Asked(ROW, b"", False, b"", level), done, 0, [])

    def row(self, record):
        return ROW, record

    def hint(self, record, target=None):
        value = record and StoredHint.pack(HintKind.DATA, 0, record)
        return row_keys.hint_row((target or self.owner).state.node_id, ROW), value

    def stores(self, member, *rows):
        member.committer.staged.update(rows)
        self.survival.watch(member, None, [e.Write(rows)])
        member.committer.staged.clear()
        member.engine.apply(rows, sync=True)

    def drops(self, member):
        self.survival.watch(member, None, [e.DropRange(*row_keys.partition_range(0))])
        member.engine.apply([self.row(None)], sync=True)

    def marks(self, member, state, *, known_to=()):
        topology = self.survival.topologies[-1].with_voters([self.other_owner.state.node_id])
        topology = topology.marked(member.state.node_id, state)
        self.survival.adopt(topology)
        for it in known_to:
            it.state.adopt(topology)

    def loses(self, member):
        self.cluster.kill(member).wipe()
        self.survival.destroyed.add(member.state.node_id)
        self.marks(member, MemberState.LOST)

    def found(self):
        return " ".join(map(str, self.history.findings))

    def found_in_the_end(self):
        self.survival.check()
        return self.found()


@pytest.fixture
def story():
    return Story()


# --- letting go -----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_hint_goes_only_when_an_owner_has_its_write(story, is_delivered):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(story.other_owner, *[story.row(record)] * is_delivered)
    story.stores(story.fallback, story.hint(None))
    assert bool(story.found()) != is_delivered
    assert ("deletes a hint" in story.found_in_the_end()) != is_delivered


@pytest.mark.parametrize("replaces", [False, True])
def test_a_row_is_dropped_only_if_the_other_write_of_its_key_has_replaced_it(story, replaces):
    story.stores(story.fallback, story.row(record := story.write()))
    story.stores(story.owner, story.row(story.write(record if replaces else b"")))
    story.drops(story.fallback)
    assert ("drops a row" in story.found_in_the_end()) != replaces


def test_a_row_of_another_former_owner_is_no_reason_to_let_go(story):
    record = story.write()
    for member in (story.fallback, story.other_fallback):
        story.stores(member, story.row(record))
    story.drops(story.fallback)
    assert story.found()


def test_a_hint_may_become_one_for_another_owner_in_the_same_batch(story):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(story.fallback, story.hint(None), story.hint(record, story.other_owner))
    assert not story.found()


@pytest.mark.parametrize("receiver", ["stays", "leaves", "is in memory"])
def test_a_hint_is_handed_on_only_to_a_durable_member_that_stays(story, receiver):
    member = story.in_memory if receiver == "is in memory" else story.other_fallback
    if receiver == "leaves":
        story.marks(member, MemberState.LEAVING, known_to=[story.fallback])
    record = story.write()
    for it in (story.fallback, member):
        story.stores(it, story.hint(record))
    story.stores(story.fallback, story.hint(None))
    assert bool(story.found()) == (receiver != "stays")


@pytest.mark.parametrize("is_owner", [False, True])
def test_only_an_owner_collects_a_tombstone(story, is_owner):
    member = story.owner if is_owner else story.fallback
    story.stores(member, story.row(story.write(value=b"")))
    story.stores(member, story.row(None))
    assert bool(story.found_in_the_end()) != is_owner


@pytest.mark.parametrize("has_heard", [False, True])
def test_an_older_copy_may_backdate_a_write_until_it_hears_from_a_peer(story, has_heard):
    story.history.forgot_ns[story.owner.name] = 0
    story.other_owner.state.horizons.promise(2)
    story.owner.state.horizons.heard = {story.other_owner.state.node_id} if has_heard else set()
    story.stores(story.owner, story.row(story.write()))
    story.stores(story.owner, story.row(None))
    assert bool(story.found()) == has_heard


def test_an_expired_value_may_go(story):
    story.stores(story.fallback, story.hint(story.write(expires_ms=1)))
    story.stores(story.fallback, story.hint(None))
    assert not story.found()


def test_a_write_that_was_never_acknowledged_may_go(story):
    story.stores(story.fallback, story.hint(record := story.write(level=None)))
    story.stores(story.fallback, story.hint(None))
    assert not story.found_in_the_end()
    story.acknowledges(record)
    assert "deletes a hint" in story.found()


@pytest.mark.parametrize("engine", ["memory", "lsm"])
@pytest.mark.parametrize("is_synced", [False, True])
def test_an_owner_that_is_down_has_what_its_next_start_finds(engine, is_synced):
    story = Story(engine)
    story.stores(story.fallback, story.hint(record := story.write()))
    story.owner.committer.finish()
    story.owner.engine.apply([story.row(record)], sync=is_synced)
    story.cluster.power_cut(story.owner)
    story.stores(story.fallback, story.hint(None))
    assert bool(story.found()) != is_synced


@pytest.mark.parametrize("is_target", [False, True])
def test_only_the_target_of_a_hint_may_have_forgotten_it_since_its_receipt(story, is_target):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(member := story.owner if is_target else story.other_owner, story.row(record))
    member.engine.apply([story.row(None)], sync=True)
    story.history.forgot_ns[member.name] = 0
    story.stores(story.fallback, story.hint(None))
    assert bool(story.found()) != is_target


@pytest.mark.parametrize("replaces", [False, True])
def test_a_write_without_a_history_is_judged_by_vector_clocks(story, replaces):
    story.stores(story.fallback, story.hint(record := story.write()))
    story.stores(story.owner, story.row(story.write(record if replaces else b"")))
    story.history.keys.clear()
    story.stores(story.fallback, story.hint(None))
    assert bool(story.found()) != replaces


def test_a_store_that_is_discarded_must_have_been_handed_over(story):
    story.stores(story.fallback, story.hint(story.write()))
    story.fallback.core.life.has_handed_over = True
    story.stores(story.fallback)
    assert "discards a hint" in story.found_in_the_end()


# --- members that go ------------------------------------------------------------------------------


@pytest.mark.parametrize("form", [Story.row, Story.hint])
def test_a_removed_member_keeps_its_writes_for_rescue(story, form):
    story.stores(story.fallback, form(story, story.write()))
    story.marks(story.fallback, MemberState.LOST)
    assert not story.found_in_the_end()
    story.stores(story.fallback, form(story, None))
    assert "rescue lacks it" in story.found_in_the_end()


def test_a_hint_that_is_never_delivered_is_a_missing_write(story):
    story.stores(story.fallback, story.hint(story.write()))
    assert "never delivered" in story.found_in_the_end()


@pytest.mark.parametrize("copies", [1, 2])
def test_a_write_may_be_gone_only_with_its_last_disk(story, copies):
    record = story.write(level=Consistency.QUORUM)
    for member in (story.fallback, story.other_fallback)[:copies]:
        story.stores(member, story.hint(record))
    story.loses(story.fallback)
    assert bool(story.found_in_the_end()) == (copies == 2)


@pytest.mark.parametrize("on_request", [False, True])
def test_only_an_operator_may_remove_the_last_copy_of_a_quorum_write(story, on_request):
    story.stores(story.owner, story.row(record := story.write()))
    story.owner.state.change_settings(remove_after=0.0 if on_request else 3.0)
    story.marks(story.owner, MemberState.LOST)
    assert not story.found_in_the_end()
    story.acknowledges(record, Consistency.QUORUM)
    assert ("remove_after" in story.found_in_the_end()) != on_request


def test_a_quorum_write_must_outlast_the_members_in_memory(story):
    story.stores(story.in_memory, story.hint(record := story.write()))
    story.loses(story.in_memory)
    assert not story.found_in_the_end()
    story.acknowledges(record, Consistency.QUORUM)
    assert "in memory" in story.found_in_the_end()


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("is_written_later", [False, True])
def test_who_knows_of_a_removal_takes_no_write_of_that_member(story, is_known, is_written_later):
    hint = story.hint(record := story.write())
    story.stores(story.fallback, *[hint] * (not is_written_later))
    story.marks(story.fallback, MemberState.LOST, known_to=[story.owner] * is_known)
    story.stores(story.fallback, *[hint] * is_written_later)
    story.stores(story.owner, story.row(record))
    assert ("write of a removed member" in story.found_in_the_end()) == is_known


def test_a_write_of_a_removed_member_that_the_ring_had_before_is_passed_on(story):
    record = story.write()
    for member in (story.fallback, story.other_fallback):
        story.stores(member, story.hint(record))
    story.marks(story.fallback, MemberState.LOST, known_to=[story.owner])
    story.stores(story.owner, story.row(record))
    assert not story.found_in_the_end()
