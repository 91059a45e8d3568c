"""A member that was away across a collection, or comes from a backup, is rebuilt."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.errors import CorruptionError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import WriteBarrier
from dynamokv.protocol.repair.tombstone_gc.resync import ANSWER_SECONDS
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import rounds
from dynamokv.wire.messages.rounds import RoundStep
from tests.protocol.open_calls import awaited
from tests.protocol.repair.tombstone_gc.collecting_members import GRACE, NAME, NOW, Council, X, Y
from tests.protocol.single_node import SingleNode, sent
from tests.support.records import record, value

HORIZON = NOW - 1000
DELETED = record(value(Y, HORIZON - 7))
NEW = record(value(X, HORIZON + 7))


class Restored(Council):
    """The third member has its store of long ago; the other two went on, and collected."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        self.ahead, self.restored = self.seats[1], self.seats[2]
        for seat in self.seats[:2]:
            seat.state.horizons.promise(HORIZON)
            seat.state.horizons.adopt(self.partition, HORIZON)
            seat.state.horizons.collect(self.partition, HORIZON)

    def meet(self, *, rounds: int = 3) -> None:
        """The others show it their horizon, so often."""
        for _ in range(rounds):
            self.ahead.do(self.ahead.collector.gossip.show(self.restored.id))
            self.settle()
            self.step()

    def step(self) -> None:
        """It does what is due, as long as something is."""
        resync = self.restored.collector.resync
        self.restored.do(resync.state.calls.tick(resync.state.clock.monotonic()))
        while resync.due <= self.restored.state.clock.monotonic():
            self.restored.do(resync.tick(self.restored.state.clock.monotonic()))
            self.settle()

    @property
    def reached(self) -> int:
        return self.restored.state.horizons.adopted.get(self.partition, 0)

    def names(self, count: int) -> list[bytes]:
        """Names of keys of the same partition."""
        names = (name_of(b"", b"%d" % number) for number in range(count * 100))
        locate = self.restored.state.ring.locate
        return [n for n in names if locate(n)[0][1] == self.partition][:count]


def test_what_was_deleted_goes_and_the_horizon_is_taken_over() -> None:
    council = Restored()
    council.restored.hold(DELETED)
    council.meet()
    assert council.restored.held() is None
    assert council.reached == HORIZON
    assert council.restored.state.counters["rebuilt_rows"] == 1


def test_what_is_newer_stays_and_goes_to_the_others_as_ever() -> None:
    council = Restored()
    council.restored.hold(record(value(Y, HORIZON - 7), value(X, HORIZON + 7)))
    council.meet()
    held = council.restored.held()
    assert held is not None
    assert records.dots_of(held) == records.dots_of(NEW)
    assert council.reached == 0, "the others do not have it yet"


def test_what_the_others_have_is_joined() -> None:
    council = Restored()
    theirs = record(value(X, HORIZON - 3), knows={Y: HORIZON - 7})
    for seat in council.seats[:2]:
        seat.hold(theirs)
    council.restored.hold(DELETED)
    council.meet()
    assert council.restored.held() == theirs
    assert council.reached == HORIZON


def test_what_both_know_stays() -> None:
    council = Restored()
    council.everywhere(DELETED)
    council.restored.hold(NEW, council.names(1)[0])
    council.meet()
    assert council.restored.held() == DELETED


def test_many_rows_are_shown_page_by_page() -> None:
    council = Restored()
    for name in council.names(2 * limits.CATCH_UP_ROWS + 3):
        council.restored.hold(DELETED, name)
    council.meet()
    assert [key for key in council.restored.store.rows if key[0] == 0] == []


def test_it_waits_while_background_work_has_to() -> None:
    council = Restored()
    council.restored.hold(DELETED)
    background_rate, now = (
        council.restored.state.load.background_rate,
        council.restored.state.clock.monotonic(),
    )
    background_rate.spend(now, 1 << 40)
    council.meet()
    assert council.restored.held() == DELETED
    background_rate.spend(now, -(1 << 41))
    council.wait(council.restored.collector.resync.due - now)
    council.meet()
    assert council.restored.held() is None


def test_pages_with_nothing_to_show_are_not_read_all_at_once() -> None:
    council = Restored()
    for name in council.names(2 * limits.CATCH_UP_ROWS + 3):
        council.restored.hold(NEW, name)
    council.meet(rounds=1)
    resync, clock = council.restored.collector.resync, council.restored.state.clock
    assert clock.monotonic() < resync.due <= clock.monotonic() + limits.COLLECT_STEP_SECONDS


def test_an_answer_that_does_not_go_all_the_way() -> None:
    council = Restored()
    first, second = council.names(2)
    large = record(value(X, HORIZON - 3), knows={Y: HORIZON - 7})
    for name in (first, second):
        council.restored.hold(DELETED, name)
        council.ahead.hold(large, name)
    whole, limits.ANSWER_BYTES_MAX = limits.ANSWER_BYTES_MAX, 1  # type: ignore[misc]
    try:
        council.meet(rounds=1)
    finally:
        limits.ANSWER_BYTES_MAX = whole  # type: ignore[misc]
    assert council.restored.held(first) == council.restored.held(second) == large


def test_partitions_that_wait_have_their_turn() -> None:
    council = Restored()
    resync, clock = council.restored.collector.resync, council.restored.state.clock
    lost, kept = council.ahead.id, council.seats[0].id
    asked(council)
    for partition, peer in ((2, lost), (3, kept), (4, lost)):
        resync.begin(peer, partition, HORIZON)
    assert council.restored.state.counters["rebuilds"] == 1, "one at a time"
    council.restored.lose(lost)
    assert resync.due == clock.monotonic()
    council.under_way.clear()
    council.step()
    assert council.restored.state.counters["rebuilds"] == 2, "no member to ask about the others"


def test_another_topology_forgets_what_waits() -> None:
    for told_anew in (False, True):
        council = Restored()
        resync = council.restored.collector.resync
        asked(council)
        resync.begin(council.ahead.id, 2, HORIZON)
        council.restored.state.adopt(replace(council.topology, epoch=2, versions=(2,) * 8))
        if told_anew:
            resync.begin(council.ahead.id, 3, HORIZON)
            assert not awaited(resync.state)
        else:
            council.restored.lose(council.ahead.id)
        council.step()
        assert council.restored.state.counters["rebuilds"] == 1 + told_anew


def test_a_refusal_ends_it_and_so_does_the_end_of_the_link() -> None:
    """The next statement of a member that is ahead begins it anew."""
    council = Restored()
    question = asked(council)
    resync = council.restored.collector.resync
    assert question.id in awaited(resync.state)
    assert 0 not in awaited(resync.state)
    council.restored.lose(council.seats[0].id)
    assert question.id in awaited(resync.state), "that was another member"
    council.restored.lose(council.ahead.id)
    assert question.id not in awaited(resync.state)
    assert 0 not in awaited(resync.state), "nothing is not awaited"
    question = asked(council)
    refused = m.Refused(question.id, m.RefusedReason.NOT_READY, "unreachable")
    assert resync.state.calls.on_answer(council.ahead.id, refused) == []
    assert question.id not in awaited(resync.state)
    council.meet()
    assert council.restored.held() is None


# --- what it must not believe ---------------------------------------------------------------------


def asked(council: Restored) -> rounds.Round:
    """Until it has seen what the other one lacks, and asks whether that still has its horizon."""
    council.restored.hold(DELETED)
    council.ahead.do(council.ahead.collector.gossip.show(council.restored.id))
    council.settle()
    resync = council.restored.collector.resync
    council.restored.do(resync.tick(council.restored.state.clock.monotonic()))
    while True:
        for *_, message in council.under_way:
            if type(message) is rounds.Round and message.step == RoundStep.HOLD:
                return message
        council.pass_on()


def test_one_that_has_lost_something_meanwhile_is_not_believed() -> None:
    council = Restored()
    asked(council)
    council.ahead.state.horizons.drop(council.partition)
    council.settle()
    assert council.restored.held() == DELETED
    assert not awaited(council.restored.collector.resync.state)


def test_nor_answers_of_others() -> None:
    council = Restored()
    question = asked(council)
    council.under_way.clear()
    other = council.seats[0]
    council.restored.receive(other.id, rounds.Agreed(question.id, [council.partition]))
    council.settle()
    assert council.restored.held() == DELETED
    assert awaited(council.restored.collector.resync.state) == {question.id}


def test_no_answer_ends_it_and_the_next_statement_begins_it_anew() -> None:
    council = Restored()
    asked(council)
    council.under_way.clear()
    council.meet(rounds=1)
    assert council.restored.held() == DELETED, "one at a time"
    council.wait(ANSWER_SECONDS)
    council.step()
    council.meet()
    assert council.restored.held() is None


def test_another_topology_ends_it() -> None:
    council = Restored()
    council.restored.hold(DELETED)
    council.ahead.do(council.ahead.collector.gossip.show(council.restored.id))
    council.settle()
    council.restored.state.adopt(replace(council.topology, epoch=2))
    council.step()
    assert council.restored.held() == DELETED


def test_rows_that_cannot_be_read_end_it() -> None:
    council = Restored()
    council.restored.hold(DELETED)
    council.ahead.do(council.ahead.collector.gossip.show(council.restored.id))
    council.settle()

    class Broken:
        def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
            raise CorruptionError("block 7 is damaged")

    council.restored.state.reader = Broken()  # type: ignore[assignment]
    council.step()
    assert council.restored.state.counters["damaged_reads"] == 1
    assert not awaited(council.restored.collector.resync.state)


def test_a_record_that_is_none_or_of_tomorrow_is_left_out() -> None:
    council = Restored()
    first, second, third = council.names(3)
    for name in (first, second, third):
        council.restored.hold(DELETED, name)
    council.ahead.hold(b"\x09" + DELETED[1:], first)
    council.ahead.hold(record(value(X, time_at(START_MS + 3_600_000))), second)
    council.meet(rounds=1)
    held = [council.restored.held(name) for name in (first, second, third)]
    assert held == [DELETED, DELETED, None]
    assert council.restored.state.counters["poison_records"] == 1


def test_a_row_that_is_gone_meanwhile_is_only_joined() -> None:
    for theirs in (None, NEW):
        council = Restored()
        council.ahead.hold(theirs)
        asked(council)
        council.restored.hold(None)
        council.settle()
        assert council.restored.held() == theirs


def test_an_answer_that_fits_no_question_ends_it() -> None:
    council = Restored()
    question = asked(council)
    council.under_way.clear()
    resync = council.restored.collector.resync
    assert resync.state.calls.on_answer(council.ahead.id, m.Fetched(question.id, [])) == []
    assert not awaited(resync.state)


def test_a_whole_ring_forgets_what_a_restored_member_brought_back() -> None:
    council = Restored()
    council.everywhere(None)
    council.restored.hold(DELETED)
    council.go_on(30 * GRACE)
    assert [seat.held(NAME) for seat in council.seats] == [None] * 3
    assert council.reached == HORIZON


@pytest.mark.slow
def test_a_node_hands_it_answers_refusals_and_the_end_of_a_link() -> None:
    for way in ("answer", "refusal", "link"):
        lone = SingleNode(3)
        peer = lone.peers[0]
        resync = lone.node.collector.resync
        lone.hold(DELETED)
        resync.begin(peer, lone.row[1], HORIZON)
        ((_, question),) = sent(m.Fetch, lone.step(e.Tick())).items()
        assert question.id in awaited(resync.state)
        if way == "answer":
            lone.receive(peer, m.DigestMatch(question.id))
        elif way == "refusal":
            lone.receive(peer, m.Refused(question.id, m.RefusedReason.NOT_READY, "not ready"))
        else:
            lone.step(e.PeerDown(peer))
        assert question.id not in awaited(resync.state)


# --- The resync of a restored member reaches every partition while writes arrive, and misses none.
# Each statement of a member that is ahead began with the first partition that differs. If it was
# written to all the time, deleted rows in later partitions stayed at the restored member. A deleted
# row also stayed for good if the disk stood still for longer than a write fence lasts. The fence of
# the first statement fell, and an old row came in. The second statement then drew a fence with the
# same number. What still waited for the disk took that fence for its own, and the member adopted
# the horizon with the old row behind it.


@pytest.mark.slow
def test_a_row_that_came_in_without_a_fence_is_compared() -> None:
    council = Restored()
    behind, ahead = council.restored, council.ahead
    ahead.do(ahead.collector.gossip.show(behind.id))
    council.pass_on()
    assert behind.store.begin(), "the disk stands still from here on"
    council.wait(limits.FENCE_SECONDS + 0.1)
    key = behind.state.ring.locate(NAME)[0]
    behind.receive(ahead.id, m.Replicate(9, behind.state.ring.epoch, 5000, [key], [DELETED]))
    ahead.do(ahead.collector.gossip.show(behind.id))
    council.pass_on()
    for after in behind.store.finish():
        assert type(after) is WriteBarrier
        behind.do(behind.collector.on_write_barrier(after))
    council.settle()
    council.go_on(120)
    assert council.reached
    assert behind.held() is None


def test_a_hot_partition_does_not_starve_the_others() -> None:
    council = Restored()
    names = [name_of(b"", b"%d" % number) for number in range(200)]
    name = {council.restored.state.ring.locate(each)[0][1]: each for each in names}
    hot, cold = min(name), max(name)
    for seat in council.seats[:2]:
        for partition in (hot, cold):
            seat.state.horizons.adopt(partition, HORIZON)
            seat.state.horizons.collect(partition, HORIZON)
    council.restored.hold(DELETED, name[cold])
    for turn in range(5):
        # At each statement, a write of the hot partition is on its way to the restored member.
        council.ahead.hold(record(value(X, HORIZON + 10 + turn)), name[hot])
        council.meet(rounds=1)
        council.restored.hold(council.ahead.held(name[hot]), name[hot])
    assert council.restored.held(name[cold]) is None
