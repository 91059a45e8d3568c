"""Horizons on the disk, what they keep out of a member, and what they say about its own past."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import keys as row_keys
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.repair.tombstone_gc.collecting_members import NOW
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    OTHER,
    Bench,
    SingleNode,
    of,
    only,
    reply,
    sent,
)
from tests.support.records import record, tombstone, value

HORIZON = NOW + 1000
OLD = record(value(ELSE, HORIZON - 10))
NEW = record(value(OTHER, HORIZON + 10))


class Member(SingleNode):
    """With a horizon for the partition of ``NAME``."""

    def __init__(self) -> None:
        super().__init__()
        self.partition = row_keys.partition_of(self.row)
        self.state.horizons.adopt(self.partition, HORIZON)
        self.state.horizons.promise(HORIZON)
        self.state.hybrid.pass_by(HORIZON)

    def shown(self, record: bytes, ticket: int = 1) -> bytes:
        """What a read shows when the other owner that it asks shows this."""
        asked = self.get(NAME, ticket=ticket)
        ((peer, fetch),) = sent(m.Fetch, asked).items()
        (found,) = reply(self.receive(peer, m.Fetched(fetch.id, [record]))).records
        assert type(found) is bytes
        return found

    def elsewhere(self) -> bytes:
        """A row of another partition."""
        keys = (self.state.ring.locate(b"\0%d" % number)[0] for number in range(99))
        return next(key for key in keys if row_keys.partition_of(key) != self.partition)

    def replicate(self, record: bytes, id: int = 7) -> list[e.Effect]:
        return self.receive(self.peers[0], m.Replicate(id, 1, 500, [self.row], [record]))


# --- what comes in --------------------------------------------------------------------------------


def test_an_old_write_that_is_not_known_was_deleted() -> None:
    """It is refused, and its sender, which may have it in a hint, may forget it.
    A coordinator that has just made it must not acknowledge it."""
    member = Member()
    member.replicate(OLD)
    assert member.store.newest(member.row) is None
    assert only(m.Refused, member.durable()).reason == m.RefusedReason.OUTDATED
    assert member.state.counters["below_horizon"] == 1
    assert member.replicate(OLD, id=0) == []


def test_nor_what_it_knows_besides() -> None:
    """What it replaced stays: else there would be neither."""
    member = Member()
    member.hold(NEW)
    member.replicate(record(value(ELSE, HORIZON - 10), knows={OTHER: HORIZON + 10}))
    assert only(m.Refused, member.durable()).reason == m.RefusedReason.OUTDATED
    assert member.store.newest(member.row) == NEW


def test_the_rest_of_the_message_is_taken_in_before_it_is_refused() -> None:
    member = Member()
    other = member.elsewhere()
    rows = [member.row, other]
    effects = member.receive(member.peers[0], m.Replicate(7, 1, 500, rows, [OLD, OLD]))
    assert not of(e.Send, effects), "not before it is durable"
    assert only(m.Refused, member.durable()).reason == m.RefusedReason.OUTDATED
    assert member.store.rows[other] == OLD


@pytest.mark.parametrize("order", [1, -1])
def test_a_write_that_a_fence_refuses_is_not_reported_as_outdated(order: int) -> None:
    """Who keeps it for this member would forget it, as it forgets what is outdated, and the round
    of the fence may come to nothing."""
    member = Member()
    fenced = member.elsewhere()
    member.state.horizons.fence(row_keys.partition_of(fenced), HORIZON, b"")
    rows = [member.row, fenced][::order]
    effects = member.receive(member.peers[0], m.Replicate(7, 1, 500, rows, [OLD, OLD]))
    assert only(m.Refused, effects).reason == m.RefusedReason.NOT_READY
    assert not of(e.Write, effects)


def test_an_old_write_that_is_known_is_joined_as_ever() -> None:
    member = Member()
    member.hold(OLD)
    both = record(value(ELSE, HORIZON - 10), value(OTHER, HORIZON + 1))
    member.replicate(both)
    assert member.store.newest(member.row) == both
    assert member.state.counters["below_horizon"] == 0


@pytest.mark.slow
def test_an_old_tombstone_cannot_touch_what_was_made_anew() -> None:
    """The doomstone: the new value is not among what the old delete had seen."""
    member = Member()
    member.put(b"again", delete=False)
    (version,) = member.held().versions
    assert version.dot.time > HORIZON
    member.replicate(record(tombstone(ELSE, HORIZON - 5), knows={ACTOR: HORIZON - 7}))
    assert member.held().versions == (version,)
    member.replicate(record(tombstone(ACTOR, HORIZON - 5)))
    assert member.held().versions == (version,)


def test_other_partitions_have_their_own_horizons() -> None:
    member = Member()
    key = member.elsewhere()
    member.receive(member.peers[0], m.Replicate(7, 1, 500, [key], [OLD]))
    assert member.store.newest(key) == OLD


# --- what is shown --------------------------------------------------------------------------------


def test_a_read_does_not_believe_an_owner_that_comes_from_a_backup() -> None:
    """It shows what was deleted, until it is brought up to date."""
    member = Member()
    assert member.shown(OLD) == b""


def test_a_read_believes_what_it_has_itself_or_what_is_new() -> None:
    member = Member()
    member.hold(OLD)
    both = record(value(ELSE, HORIZON - 10), value(OTHER, HORIZON + 10))
    assert member.shown(both) == both


def test_a_read_believes_all_where_it_has_no_horizon() -> None:
    member = Member()
    member.state.horizons.adopted = {member.partition + 1: HORIZON}
    assert member.shown(OLD) == OLD
    assert member.shown(b"", ticket=2) == b""


# --- its own past ---------------------------------------------------------------------------------


def test_own_old_writes_that_are_gone_are_no_amnesia() -> None:
    """Their row was collected; an old context of a client still names them."""
    member = Member()
    mine = record(tombstone(ACTOR, HORIZON - 3))
    member.replicate(mine)
    member.put(b"again", contexts=[member.token(mine)])
    assert member.state.dots.actor == ACTOR
    assert member.state.counters["amnesia"] == 0


@pytest.mark.parametrize("how", ["replicate", "put"])
def test_own_new_writes_that_are_gone_are(how: str) -> None:
    member = Member()
    mine = record(value(ACTOR, HORIZON))
    if how == "put":
        member.put(b"again", contexts=[member.token(mine)])
    else:
        member.replicate(mine)
    assert member.state.dots.actor != ACTOR


# --- what is lost ---------------------------------------------------------------------------------


def test_a_row_that_cannot_be_read_takes_the_horizon_with_it() -> None:
    """Else this member would keep out what it lost, and say that it was deleted."""
    member = Member()
    row = row_keys.horizon_row(member.partition)
    member.store.rows[row] = b"there"
    member.store.disk.damaged.add(member.row)
    effects = member.replicate(OLD)
    first, second = of(e.Write, effects)[:2]
    assert first.rows == [(row, None)]
    assert second.rows == [(member.row, OLD)]
    assert member.state.horizons.adopted == {}
    assert member.state.counters["horizons_forgotten"] == 1
    member.durable()
    assert row not in member.store.rows


def test_a_store_that_forgot_something_has_no_horizons() -> None:
    member = Member()
    horizons = member.state.horizons
    rows = [horizons.adopt(9, 77), *horizons.collect(9, 70)]
    member.store.rows.update({key: value for key, value in rows if value is not None})
    again = Bench(member.me, member.topology, store=member.store, forgot=True)
    assert again.state.horizons.adopted == again.state.horizons.collected == {}
    assert of(e.Write, again.last)[0].rows == [(row_keys.horizon_row(9), None)]


def test_those_that_cannot_be_read_are_written_off_too() -> None:
    member = Member()
    unreadable = row_keys.horizon_row(5)
    member.store.rows[unreadable] = b"whatever"
    member.store.disk.damaged.add(unreadable)
    again = Bench(member.me, member.topology, store=member.store)
    assert of(e.Write, again.last)[0].rows == [(unreadable, None)]


def test_a_fence_drawn_again_while_it_is_up_is_the_same_and_lasts_longer() -> None:
    lone = SingleNode()
    horizons = lone.state.horizons
    horizons.fence(3, NOW, b"")
    fences_set = horizons.fences_set
    lone.wait(limits.FENCE_SECONDS / 2)
    horizons.fence(3, NOW, b"")
    lone.wait(limits.FENCE_SECONDS * 3 / 4)
    assert horizons.is_fenced(3, NOW, b"", fences_set)
    lone.wait(limits.FENCE_SECONDS)
    horizons.fence(3, NOW, b"")
    assert not horizons.is_fenced(3, NOW, b"", fences_set)


def test_a_fence_falls_with_what_is_doubtful() -> None:
    horizons = SingleNode().state.horizons
    horizons.fence(3, NOW, b"")
    horizons.drop(3)
    assert not horizons.is_fenced(3, NOW, b"")


# --- on the disk ----------------------------------------------------------------------------------


def test_horizons_survive_a_restart() -> None:
    member = Member()
    horizons = member.state.horizons
    rows = [*horizons.promise(HORIZON + 5), horizons.adopt(9, 77), *horizons.collect(9, 70)]
    member.store.rows.update({key: value for key, value in rows if value is not None})
    again = Bench(member.me, member.topology, store=member.store).state.horizons
    assert again.adopted == {9: 77}
    assert again.collected == {9: 70}
    assert again.watermark == HORIZON + 5


def test_no_write_is_made_below_the_floor_after_a_restart() -> None:
    member = Member()
    far = NOW + (1 << 40)
    member.store.rows.update(dict(member.state.horizons.promise(far)))  # type: ignore[arg-type]
    again = Bench(member.me, member.topology, store=member.store)
    assert again.state.clock.wall_ms() == START_MS
    assert again.state.dots.mint() > far


def test_rows_of_another_version_are_none() -> None:
    store = Store()
    store.rows[row_keys.horizon_row(1)] = b"\2" + bytes(16)
    store.rows[row_keys.horizon_row(2)] = b"\1" + bytes(3)
    store.rows[row_keys.WATERMARK_ROW] = b"\2" + bytes(7) + b"\7"
    member = SingleNode()
    horizons = Bench(member.me, member.topology, store=store).state.horizons
    assert (horizons.adopted, horizons.watermark) == ({}, 0)


def test_rows_that_cannot_be_read_are_none() -> None:
    store = Store()
    store.disk.damaged.add(row_keys.WATERMARK_ROW)
    member = SingleNode()
    state = Bench(member.me, member.topology, store=store).state
    assert state.horizons.adopted == {}
    assert state.counters["damaged_reads"] == 1


def test_a_collected_time_is_never_above_the_horizon_and_never_goes_back() -> None:
    horizons = SingleNode().state.horizons
    assert horizons.collect(1, 5) == []
    horizons.adopt(1, 10)
    assert horizons.collect(1, 15) != []
    assert horizons.collected == {1: 10}
    assert horizons.collect(1, 5) == []
    horizons.adopt(1, 3)
    assert horizons.adopted == {1: 10}


def test_a_partition_that_does_not_exist_has_no_owners() -> None:
    assert SingleNode().state.ring.owners_of(99_999) == ()


def test_a_doubt_is_written_at_once_and_then_with_whatever_else_is() -> None:
    """Until the disk has it: ``test_horizon_rows`` has the full disk."""
    member = Member()
    gone = (row_keys.horizon_row(member.partition), None)

    def written(effects: list[e.Effect]) -> list[tuple[bytes, bytes | None]]:
        return [row for write in of(e.Write, effects) for row in write.rows]

    member.state.horizons.drop(member.partition)
    assert gone in written(member.step(e.Tick()))
    assert gone not in written(member.step(e.Tick()))
    assert gone in written(member.put())
    member.durable()
    assert gone not in written(member.put())


# --- A horizon that a member withdrew is deleted from its store as well. A horizon says that the
# member knows every write below it. If the member withdraws one and its row stays, the next start
# believes the row again. Deleted values came back in this way: - The disk could not read the
# horizons at one start, and could at the next. In between, the member had accepted rows that were
# deleted elsewhere. - The disk was full and refused to delete the row, and the member did not try
# again. Only rows that exist, or cannot be read, have to be deleted. After data loss on a slow or
# full disk, every write carried the deletion of all horizons that there could be, some 33,000.


FAR = 7
"""A partition whose row comes after others."""


def rows_of(effects: list[e.Effect]) -> list[tuple[bytes, bytes | None]]:
    return [row for write in of(e.Write, effects) for row in write.rows]


# --- a disk that cannot be read -------------------------------------------------------------------


class Flaky(Store):
    """A store on a disk that fails now and then.

    Attributes:
        watermark_fails: the write watermark cannot be read.
        readable: this number of horizons can be read.
    """

    def __init__(self) -> None:
        super().__init__()
        self.watermark_fails = False
        self.readable = 99

    def newest(self, key: bytes) -> bytes | None:
        if self.watermark_fails and key == row_keys.WATERMARK_ROW:
            raise StorageError("once")
        return super().newest(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        for at, row in enumerate(super().scan(start, end)):
            if start == row_keys.HORIZONS and at == self.readable:
                raise StorageError("once")
            yield row


def collected() -> tuple[Flaky, SingleNode]:
    """A member with three horizons, and its store."""
    store = Flaky()
    member = SingleNode(store=store)
    horizons = member.state.horizons
    for partition in {0, row_keys.partition_of(member.row), FAR}:
        key, row = horizons.adopt(partition, HORIZON)
        assert row is not None
        store.rows[key] = row
    return store, member


def started(store: Store, *, forgot: bool = False) -> NodeState:
    """The member after a restart, with its first writes on the disk."""
    return SingleNode(store=store, forgot=forgot).state


def test_horizons_that_could_not_be_read_are_gone_for_good() -> None:
    for readable in (0, 1):
        store, first = collected()
        store.readable = readable
        again = SingleNode(store=store)
        assert not again.state.horizons.adopted
        again.receive(again.peers[0], m.Replicate(5, 1, 5000, [first.row], [OLD]))
        again.durable()
        assert store.rows[first.row] == OLD, "accepted, since there is no horizon"
        store.readable = 99
        assert not started(store).horizons.adopted


def test_horizons_are_gone_if_the_write_watermark_could_not_be_read() -> None:
    for forgot in (False, True):
        store, _ = collected()
        store.watermark_fails = True
        assert not started(store, forgot=forgot).horizons.adopted
        store.watermark_fails = False
        assert not started(store).horizons.adopted


@pytest.mark.slow
def test_a_member_without_a_ring_deletes_horizons_of_any_partition() -> None:
    store, first = collected()
    store.readable = 0
    lost = Bench(first.me, None, store=store, address="a", expect_members=3)
    lost.durable()
    assert not store.rows.keys() & {row_keys.horizon_row(p) for p in (0, FAR)}
    store.readable = 99
    assert not started(store).horizons.adopted


# --- a disk that is full --------------------------------------------------------------------------


def doubting() -> tuple[Member, bytes]:
    """A member that withdrew a horizon while its disk was full, and the key of that horizon."""
    member = Member()
    key, row = member.state.horizons.adopt(member.partition, HORIZON)
    assert row is not None
    member.store.rows[key] = row
    member.state.horizons.drop(member.partition)
    member.after(1.0)
    assert rows_of(member.last) == [(key, None)]
    member.durable(failing="full")
    assert member.store.rows[key] == row
    return member, key


def horizons_after_restart(member: Member) -> dict[int, int]:
    return started(member.store).horizons.adopted


def test_a_refused_deletion_is_repeated_with_the_next_write() -> None:
    member, key = doubting()
    member.replicate(OLD)
    assert rows_of(member.last)[0] == (key, None)
    member.durable()
    assert member.store.rows[member.row] == OLD
    assert member.partition not in horizons_after_restart(member)
    assert key not in dict(rows_of(member.put())), "it is deleted only once"


def test_a_refused_deletion_is_not_repeated_alone() -> None:
    """A full disk is not asked again and again. Until the next write, the horizon is still true."""
    member, key = doubting()
    for _ in range(5):
        assert rows_of(member.after(1.0)) != [(key, None)]


def test_a_record_is_refused_together_with_the_deletion() -> None:
    member, key = doubting()
    for id in range(3):
        member.replicate(OLD, id=10 + id)
        assert key in dict(rows_of(member.last))
        member.durable(failing="full")
    assert member.row not in member.store.rows


def test_a_newer_horizon_is_not_deleted() -> None:
    member, _ = doubting()
    later = HORIZON + 5
    row = member.state.horizons.adopt(member.partition, later)
    member.step(e.Tick())
    member.store.write(e.Write([row]))
    member.receive(member.peers[0], m.Replicate(9, 1, 500, [member.row], [OLD]))
    member.durable()
    assert horizons_after_restart(member)[member.partition] == later


def test_a_horizon_withdrawn_again_is_deleted_again() -> None:
    member, key = doubting()
    first, _ = of(e.Write, member.replicate(OLD))
    member.state.horizons.adopt(member.partition, HORIZON + 5)
    member.state.horizons.drop(member.partition)
    assert isinstance(first.then, e.HorizonsGone)
    assert rows_of(member.step(first.then)) == [(key, None)], "at once"
    assert rows_of(member.put())[0] == (key, None), "and until the deletion is applied"


# --- which rows are deleted -----------------------------------------------------------------------

IN_STORE, UNREADABLE = 3, 5


def deleted_beside_a_write(store: Store) -> list[tuple[bytes, bytes | None]]:
    """What a member that lost data writes beside one row, before any of its writes is applied."""
    lone = SingleNode()
    bench = Bench(lone.me, lone.topology, store=store, forgot=True)
    bench.peer_up(lone.peers[0])
    effects = bench.receive(lone.peers[0], m.Replicate(7, 1, 500, [lone.row], [NEW]))
    rows = rows_of(effects)
    assert rows.pop() == (lone.row, NEW)
    return rows


def test_a_store_without_horizons_has_none_to_delete() -> None:
    assert deleted_beside_a_write(Store()) == []


def test_horizons_that_exist_or_cannot_be_read_are_deleted() -> None:
    store, horizons = Store(), SingleNode().state.horizons
    for partition in (IN_STORE, UNREADABLE):
        key, row = horizons.adopt(partition, HORIZON)
        assert row is not None
        store.rows[key] = row
    store.disk.damaged.add(row_keys.horizon_row(UNREADABLE))
    expected = [(row_keys.horizon_row(p), None) for p in (IN_STORE, UNREADABLE)]
    assert deleted_beside_a_write(store) == expected
