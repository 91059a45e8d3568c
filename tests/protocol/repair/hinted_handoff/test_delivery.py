"""Keeping hints for a coordinator, and delivering them: nothing is lost, nothing comes at once."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.keys import hint_row, name_of, row_key
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import RefusedReason
from tests.protocol.joining import seeking
from tests.protocol.repair.hinted_handoff.hint_holder import LATER, OLD, Holder
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    beside_comparing,
    of,
    only,
    record,
    sent,
)
from tests.ring import rings
from tests.ring.records import joint_with, owned_by, renewed

NEW = record((ELSE, NOW - 5, b"new"))
BESIDE = record((OTHER, NOW - 5, b"beside"))
FAR_AHEAD = record((ELSE, NOW + (10_001 << 20), b"tomorrow"))


# --- keeping --------------------------------------------------------------------------------------


def test_a_hint_is_acknowledged_when_it_is_durable() -> None:
    holder = Holder()
    effects = holder.hint(OLD, NEW)
    assert sent(m.Replicated, effects) == {}
    (write,) = of(e.Write, effects)
    keys = [holder.row_of(0), holder.row_of(1)]
    assert [at for at, _ in write.rows] == [hint_row(holder.target, key) for key in keys]
    assert only(m.Replicated, holder.durable()) == m.Replicated(7)
    assert holder.state.counters["hints_kept"] == 2
    assert all(holder.store.newest(key) is None for key in keys)


def test_a_stand_in_mints_nothing() -> None:
    holder = Holder()
    holder.hint(OLD)
    (at,) = holder.kept()
    value = holder.store.newest(at)
    assert value is not None
    assert value.endswith(OLD)


def test_a_disk_that_refuses_is_told_and_the_sums_are_as_they_were() -> None:
    holder = Holder()
    holder.hint(OLD)
    refused = only(m.Refused, holder.durable(failing="no space"))
    assert (refused.id, refused.reason) == (7, RefusedReason.STORAGE)
    assert holder.state.hints.holds(holder.partition), "unknown before they are counted"
    holder.after(LATER)
    assert (holder.state.hints.size, holder.kept()) == (0, [])


@pytest.mark.parametrize(
    ("bad", "reason"), [(b"junk", RefusedReason.STORAGE), (FAR_AHEAD, RefusedReason.CLOCK_DRIFT)]
)
def test_what_no_owner_would_take_is_not_kept(bad: bytes, reason: RefusedReason) -> None:
    holder = Holder()
    effects = holder.hint(OLD, bad)
    assert only(m.Refused, effects).reason == reason
    assert (of(e.Write, effects), holder.state.hints.size) == ([], 0)


def test_a_write_from_before_a_promise_is_not_kept() -> None:
    """Its coordinator came from a backup: the owners would take it for something deleted."""
    holder = Holder()
    holder.state.horizons.promise(NOW)
    effects = holder.hint(NEW)
    assert only(m.Refused, effects).reason == RefusedReason.OUTDATED
    assert (of(e.Write, effects), holder.state.hints.size) == ([], 0)
    holder.hint(record((ELSE, NOW, b"new"), (OTHER, NOW - 5, b"beside")))
    assert len(holder.kept()) == 1


def test_a_row_of_no_partition_is_poison() -> None:
    holder = Holder()
    row = row_key(8, name_of(b"", b"key"))
    effects = holder.receive(holder.asker, m.Hint(7, 1, 5000, holder.target, [row], [OLD]))
    assert only(m.Refused, effects).reason == RefusedReason.STORAGE
    assert holder.state.counters["poison_records"] == 1


def test_without_room_new_ones_are_refused_and_none_is_dropped() -> None:
    holder = Holder(hint_bytes_per_target=120)
    holder.keep()
    kept = holder.kept()
    effects = holder.hint(OLD, OLD)
    assert only(m.Refused, effects).detail == "the storage limit for hints is reached"
    assert (holder.kept(), holder.state.counters["hints_refused"]) == (kept, 2)


# --- delivering -----------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_target_that_comes_up_is_sent_what_was_kept_and_only_then_is_it_gone() -> None:
    holder = Holder()
    holder.keep(2)
    page = holder.comes_up()
    assert page is not None
    assert (page.keys, page.records) == ([holder.row_of(0), holder.row_of(1)], [OLD, OLD])
    assert len(holder.kept()) == 2
    assert holder.acknowledge(page) is None
    assert holder.kept() == []
    assert not holder.state.hints.holds(holder.partition)
    assert holder.state.counters["hints_delivered"] == 2
    assert beside_comparing(holder.after(LATER)) == []


def test_what_the_target_knows_to_be_deleted_is_done_with() -> None:
    holder = Holder()
    holder.keep(2)
    page = holder.comes_up()
    assert page is not None
    outdated = m.Refused(page.id, RefusedReason.OUTDATED, "older than its horizon")
    assert holder.page(holder.receive(holder.target, outdated)) is None
    assert holder.kept() == []
    assert holder.state.counters["hint_pages_failed"] == 0


def test_one_page_is_under_way_at_a_time() -> None:
    holder = Holder()
    holder.keep(limits.HINT_PAGE_ITEMS)
    holder.hint(*[NEW] * (limits.HINT_PAGE_ITEMS + 3))
    holder.durable()
    first = holder.comes_up()
    assert first is not None
    assert len(first.keys) == limits.HINT_PAGE_ITEMS
    assert beside_comparing(holder.after(LATER)) == []
    second = holder.acknowledge(first)
    assert second is not None
    assert len(second.keys) == 3
    assert holder.acknowledge(second) is None
    assert holder.kept() == []


def test_the_next_page_waits_for_what_background_work_may_move() -> None:
    holder = Holder(background_bytes_per_second=100_000)
    holder.keep(limits.HINT_PAGE_ITEMS)
    holder.hint(*[OLD] * (limits.HINT_PAGE_ITEMS + 1))
    holder.durable()
    assert holder.acknowledge(holder.comes_up()) is None
    now = holder.state.clock.monotonic()
    assert now < holder.node.next_deadline() <= now + limits.UPKEEP_SECONDS
    seconds = 0
    while (page := holder.page(holder.after(LATER))) is None:
        seconds += 1
    assert 1 < seconds < 20
    assert len(page.keys) == 1


def test_one_that_is_there_already_is_sent_its_hints_at_the_next_look() -> None:
    holder = Holder()
    holder.comes_up()
    holder.keep()
    assert holder.page(holder.after(LATER)) is not None


def test_a_hint_that_changed_under_way_is_sent_again() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    holder.hint(BESIDE, id=8)
    again = holder.acknowledge(page)
    assert again is not None
    assert again.records == [records.join_records(OLD, BESIDE)]
    assert holder.acknowledge(again) is None
    assert holder.kept() == []


def test_an_answer_that_is_no_acknowledgement_deletes_nothing() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    assert page is not None
    holder.receive(holder.target, m.DigestMatch(page.id))
    assert len(holder.kept()) == holder.state.counters["hint_pages_failed"] == 1


def test_only_the_target_acknowledges() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    assert page is not None
    holder.receive(holder.asker, m.Replicated(page.id))
    holder.receive(holder.asker, m.Refused(page.id, RefusedReason.STORAGE, "no"))
    assert len(holder.kept()) == 1
    assert holder.acknowledge(page) is None
    assert holder.kept() == []


@pytest.mark.slow
def test_a_page_that_is_refused_comes_again_later_and_smaller() -> None:
    holder = Holder()
    holder.keep(limits.HINT_PAGE_ITEMS)
    page, pauses = holder.comes_up(), []
    sizes: list[int] = []
    while len(sizes) < 8:
        assert page is not None
        sizes.append(len(page.keys))
        refused = m.Refused(page.id, RefusedReason.STORAGE, "no space")
        assert holder.receive(holder.target, refused) == []
        assert len(holder.kept()) == limits.HINT_PAGE_ITEMS
        began, page = holder.state.clock.monotonic(), None
        while page is None:
            page = holder.page(holder.after(LATER))
        pauses.append(round(holder.state.clock.monotonic() - began))
    assert sizes == [128, 32, 8, 2, 1, 1, 1, 1]
    assert pauses == [1, 2, 4, 8, 8, 8, 8, 8]
    assert page is not None
    assert page.keys[0] != holder.row_of(0), "what is refused alone holds up no others"
    while page is not None:
        page = holder.acknowledge(page)
    assert holder.kept() == []


@pytest.mark.parametrize("way", ["down", "undelivered", "silence"])
def test_a_page_that_is_lost_comes_again(way: str) -> None:
    holder = Holder()
    holder.keep(2)
    page = holder.comes_up()
    assert page is not None
    if way == "down":
        holder.step(e.PeerDown(holder.target))
        assert beside_comparing(holder.after(LATER)) == []
        again = holder.comes_up()
    elif way == "undelivered":
        holder.step(e.Undelivered(holder.target, page))
        again = holder.page(holder.after(LATER))
    else:
        assert beside_comparing(holder.after(LATER)) == []
        holder.after(limits.HINT_ANSWER_SECONDS)
        again = holder.page(holder.after(LATER))
    assert again is not None
    assert again.id != page.id
    assert holder.acknowledge(page) is None
    assert len(holder.kept()) == 2, "an answer to the lost page is none to this one"
    holder.acknowledge(again)
    assert holder.kept() == []


@pytest.mark.slow
def test_a_large_page_has_time_to_cross_a_slow_link() -> None:
    """It was sent again after five seconds, behind the first one, and so on for ever."""
    holder = Holder()
    large = record((ELSE, NOW - 5, bytes(4 * limits.MiB)))
    holder.hint(large)
    holder.durable()
    page = holder.comes_up()
    assert page is not None
    crossing = len(large) / limits.LINK_BYTES_PER_SECOND
    assert page.budget_ms > 1000 * crossing
    holder.after(limits.HINT_ANSWER_SECONDS)
    assert beside_comparing(holder.after(LATER)) == []
    holder.after(crossing)
    assert holder.page(holder.after(LATER)) is not None


def test_hints_survive_a_restart_of_their_holder() -> None:
    before = Holder()
    before.keep(2)
    holder = Holder(store=before.store)
    page = holder.comes_up()
    assert page is not None
    assert len(page.keys) == 2


def test_what_is_owed_is_sent_as_it_is_by_then() -> None:
    lone = SingleNode(up=[0])
    lone.put()
    lone.durable()
    lone.hold(NEW)
    page = sent(m.Replicate, lone.peer_up(lone.peers[1]))[lone.peers[1]]
    assert page.records == [NEW]


def test_a_disk_that_does_not_let_go_of_them_keeps_them() -> None:
    holder = Holder()
    holder.keep()
    holder.acknowledge(holder.comes_up())
    holder.durable(failing="no space")
    assert len(holder.kept()) == 1
    assert holder.page(holder.after(LATER)) is not None


# --- Hints that cannot be read, and hints under another topology.


def test_what_is_owed_and_cannot_be_read_is_left_to_comparison() -> None:
    lone = SingleNode(up=[0])
    lone.put()
    lone.durable()
    lone.store.disk.damaged.add(lone.row)
    assert sent(m.Replicate, lone.peer_up(lone.peers[1])) == {}
    lone.durable()
    assert list(lone.store.scan(row_keys.HINTS, row_keys.END_OF_HINTS)) == []
    assert lone.state.hints.unhinted == {row_keys.partition_of(lone.row)}
    assert lone.state.counters["hints_dropped"] == 1


def test_unreadable_hints_are_retried_and_delay_no_other_target() -> None:
    holder = Holder()
    holder.keep()
    holder.store.disk.damaged.update(holder.kept())
    assert holder.comes_up() is None
    assert holder.state.counters["damaged_reads"] == 1
    holder.step(e.WriteFailed(0, "for another reason"))
    holder.after(LATER)
    while not holder.state.hints.counted:
        assert holder.node.next_deadline() <= holder.state.clock.monotonic()
        holder.step(e.Tick())
    assert holder.state.hints.holds(holder.partition)


# --- another topology -----------------------------------------------------------------------------


def test_nothing_is_sent_before_the_hints_were_looked_through_again() -> None:
    holder = Holder()
    holder.keep()
    holder.learn(renewed(holder.topology))
    assert holder.comes_up() is None
    page = holder.page(holder.after(LATER))
    assert page is not None
    assert page.version == 2


def test_a_target_that_knows_a_newer_topology_is_asked_again_under_that() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    assert page is not None
    holder.refresh(holder.target, page.id, renewed(holder.topology))
    assert len(holder.kept()) == 1
    again = holder.page(holder.after(LATER))
    assert again is not None
    assert again.version == 2


def test_an_acknowledgement_under_an_older_topology_removes_nothing() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    holder.learn(renewed(holder.topology))
    assert holder.acknowledge(page) is None
    assert len(holder.kept()) == 1
    assert holder.page(holder.after(LATER)) is not None


def test_a_topology_that_moves_nothing_interrupts_no_delivery() -> None:
    """A member has another address, and each member would count all hints again."""
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    holder.learn(replace(holder.topology, epoch=2))
    assert holder.state.hints.counted
    holder.acknowledge(page)
    holder.durable()
    assert holder.kept() == []


def test_what_is_kept_for_one_that_is_gone_is_kept_for_the_next_owners_as_well() -> None:
    holder = Holder()
    holder.keep(target=rings.node_id(50))
    owners = holder.state.ring.owners[holder.partition]
    new = next(peer for peer in holder.peers if peer not in owners)
    holder.learn(joint_with(owned_by(holder.topology, *owners), *owners[1:], new))
    holder.after(LATER)
    holder.durable()
    kept = {row_keys.split_hint_row(at)[0] for at in holder.kept()}
    assert kept == {*owners, new}


def test_after_a_refusal_strays_are_reassigned_one_at_a_time() -> None:
    holder = Holder()
    holder.keep(3, target=rings.node_id(50))
    holder.step(e.HintsRefused())
    rehomed = [holder.state.counters["hints_rehomed"]]
    while not holder.state.hints.counted:
        holder.after(LATER)
        holder.durable()
        rehomed.append(holder.state.counters["hints_rehomed"])
    assert sorted({*rehomed}) == [0, 1, 2, 3]
    assert not holder.state.hints.was_refused


def test_what_is_kept_for_one_that_is_gone_is_kept_for_the_owners() -> None:
    holder = Holder()
    gone = rings.node_id(50)
    holder.keep(2, target=gone)
    holder.hint(BESIDE, target=rings.node_id(51))
    holder.durable()
    holder.step(e.WriteFailed(0, "so that they are looked through"))
    holder.after(LATER)
    holder.durable()
    owners = holder.state.ring.owners[holder.partition]
    rows = [row_keys.split_hint_row(at) for at in holder.kept()]
    assert sorted(rows) == sorted(
        (owner, holder.row_of(number)) for owner in owners for number in (0, 1)
    )
    assert holder.state.counters["hints_rehomed"] == 2
    page = holder.comes_up()
    assert page is not None
    assert page.records == [records.join_records(OLD, BESIDE), OLD]


def test_an_owner_that_kept_something_takes_it_over_itself() -> None:
    lone = SingleNode()
    gone = NodeId(rings.node_id(50))
    lone.hold(NEW)
    other = lone.name(mine=True)
    keys = [lone.row, lone.state.ring.locate(other)[0]]
    lone.store.write(e.Write(lone.state.hints.add_data(gone, keys, [OLD, OLD]) or []))
    lone.durable()
    lone.state.hints.recount()
    effects = lone.after(LATER)
    (write,) = of(e.Write, effects)
    assert (keys[1], OLD) in write.rows
    assert lone.row not in dict(write.rows)
    lone.durable()
    assert gone not in lone.state.hints.by_target


def test_what_is_owed_to_one_that_is_gone_goes() -> None:
    lone = SingleNode(up=[0])
    lone.put()
    lone.durable()
    lone.learn(owned_by(lone.topology, lone.me, lone.peers[0]))
    lone.after(LATER)
    lone.durable()
    assert list(lone.store.scan(row_keys.HINTS, row_keys.END_OF_HINTS)) == []


def test_a_former_owner_is_sent_only_what_it_still_owns() -> None:
    """It stored the other record for good, though its partition had moved away."""
    lone = SingleNode(up=[0])
    target = lone.peers[1]
    others = (name_of(b"", b"%d" % number) for number in range(99))
    moved = row_keys.partition_of(lone.row)
    stays = next(
        name for name in others if row_keys.partition_of(lone.state.ring.locate(name)[0]) != moved
    )
    for name in (NAME, stays):
        lone.put(names=[name])
    lone.durable()
    owners = list(lone.topology.owners)
    owners[moved] = (lone.me, lone.peers[0])
    lone.learn(renewed(lone.topology, owners=tuple(owners)))
    lone.peer_up(target)
    effects = [*lone.after(LATER), *lone.after(0.02)]
    (page,) = [it for it in sent(m.Replicate, effects).values() if it.id]
    assert page.keys == [lone.state.ring.locate(stays)[0]]


@pytest.mark.slow
def test_looking_through_goes_on_at_once_until_it_is_done() -> None:
    before = Holder()
    before.hint(*[OLD] * (limits.HINT_COUNT_ITEMS + 1))
    before.durable()
    holder = Holder(store=before.store)
    assert not holder.state.hints.counted
    assert holder.node.next_deadline() <= holder.state.clock.monotonic()
    holder.step(e.Tick())
    assert holder.state.hints.counted
    assert holder.node.next_deadline() > holder.state.clock.monotonic()


def test_before_there_is_a_ring_nothing_is_looked_at() -> None:

    bench = seeking()
    bench.after(LATER)
    assert not bench.state.hints.counted


def test_targets_of_hints_are_named_while_hints_are_counted() -> None:
    """A wait for empty ``status()["hints"]`` once ended while they were counted."""
    holder = Holder()
    holder.keep()
    hints, target = holder.state.hints, holder.target.hex()
    hints.recount()
    assert set(hints.status()) == {target}
    hints.by_target.clear()
    assert not hints.counted
    holder.hint(NEW, NEW, id=9)
    holder.durable()
    assert set(hints.status()) == {target}, "also if its turn to be counted has not come"
    holder.after(LATER)
    assert hints.counted
    assert hints.status()[target]["keys"] == 2


def test_a_member_without_counted_hints_is_not_named() -> None:
    holder = Holder()
    holder.keep()
    holder.acknowledge(holder.comes_up())
    assert holder.state.hints.status() == {}
    holder.keep()
    (at,) = holder.kept()
    holder.state.hints.recount()
    holder.store.write(e.Write([(at, None)]))
    holder.durable()
    holder.after(LATER)
    assert holder.state.hints.counted
    assert holder.state.hints.status() == {}
