"""Hints that cannot be read, and hints under another topology."""

from __future__ import annotations

from dataclasses import replace

from dynamokv import limits
from dynamokv.protocol import effects as e
from dynamokv.types import NodeId
from dynamokv.wire import keys as row_keys
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.keys import name_of
from tests.protocol.anti_entropy.holding import LATER, OLD, Holder
from tests.protocol.joining import seeking
from tests.protocol.lone import ELSE, NAME, NOW, OTHER, Lone, of, record, sent
from tests.ring import rings
from tests.ring.records import joint_with, owned_by, renewed

NEW = record((ELSE, NOW - 5, b"new"))
BESIDE = record((OTHER, NOW - 5, b"beside"))


def test_what_is_owed_and_cannot_be_read_is_left_to_comparison() -> None:
    lone = Lone(up=[0])
    lone.put()
    lone.durable()
    lone.store.disk.damaged.add(lone.row)
    assert sent(m.Replicate, lone.step(e.PeerUp(lone.peers[1]))) == {}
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
    assert page.epoch == 2


def test_a_target_that_knows_a_newer_topology_is_asked_again_under_that() -> None:
    holder = Holder()
    holder.keep()
    page = holder.comes_up()
    assert page is not None
    holder.refresh(holder.target, page.id, renewed(holder.topology))
    assert len(holder.kept()) == 1
    again = holder.page(holder.after(LATER))
    assert again is not None
    assert again.epoch == 2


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
    owners = holder.state.owners[holder.partition]
    new = next(peer for peer in holder.peers if peer not in owners)
    holder.learn(joint_with(owned_by(holder.topology, *owners), *owners[1:], new))
    holder.after(LATER)
    holder.durable()
    kept = {row_keys.split_hint_row(at)[0] for at in holder.kept()}
    assert kept == {*owners, new}


def test_what_is_kept_for_one_that_is_gone_is_kept_for_the_owners() -> None:
    holder = Holder()
    gone = rings.node_id(50)
    holder.keep(2, target=gone)
    holder.hint(BESIDE, target=rings.node_id(51))
    holder.durable()
    holder.step(e.WriteFailed(0, "so that they are looked through"))
    holder.after(LATER)
    holder.durable()
    owners = holder.state.owners[holder.partition]
    rows = [row_keys.split_hint_row(at) for at in holder.kept()]
    assert sorted(rows) == sorted(
        (owner, holder.row_of(number)) for owner in owners for number in (0, 1)
    )
    assert holder.state.counters["hints_rehomed"] == 2
    page = holder.comes_up()
    assert page is not None
    assert page.records == [records.join_records(OLD, BESIDE), OLD]


def test_an_owner_that_kept_something_takes_it_over_itself() -> None:
    lone = Lone()
    gone = NodeId(rings.node_id(50))
    lone.hold(NEW)
    other = lone.name(mine=True)
    keys = [lone.row, lone.state.locate(other)[0]]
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
    lone = Lone(up=[0])
    lone.put()
    lone.durable()
    lone.learn(owned_by(lone.topology, lone.me, lone.peers[0]))
    lone.after(LATER)
    lone.durable()
    assert list(lone.store.scan(row_keys.HINTS, row_keys.END_OF_HINTS)) == []


def test_a_former_owner_is_sent_only_what_it_still_owns() -> None:
    """It stored the other record for good, though its partition had moved away."""
    lone = Lone(up=[0])
    target = lone.peers[1]
    others = (name_of(b"", b"%d" % number) for number in range(99))
    moved = row_keys.partition_of(lone.row)
    stays = next(
        name for name in others if row_keys.partition_of(lone.state.locate(name)[0]) != moved
    )
    for name in (NAME, stays):
        lone.put(names=[name])
    lone.durable()
    owners = list(lone.topology.owners)
    owners[moved] = (lone.me, lone.peers[0])
    lone.learn(renewed(lone.topology, owners=tuple(owners)))
    lone.step(e.PeerUp(target))
    effects = [*lone.after(LATER), *lone.after(0.02)]
    (page,) = [it for it in sent(m.Replicate, effects).values() if it.id]
    assert page.keys == [lone.state.locate(stays)[0]]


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
