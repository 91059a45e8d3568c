"""A new owner skips an owner that makes no progress, but not one that it is slow to ask."""

from __future__ import annotations

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoot
from dynamokv.protocol import effects as e
from dynamokv.protocol.anti_entropy.exchange import COMPARED_ROW_BYTES
from dynamokv.wire import messages as m
from tests.protocol.anti_entropy.pair import held, row
from tests.protocol.lone import of
from tests.protocol.range_transfer.copying import NEW, PARTITION, Copying, moving_ring

FIRST, SECOND, LAST = moving_ring().owners[PARTITION]
LONE_ROW = row(10**6, PARTITION)
A_STEP_A_SECOND = limits.TREE_STEP_ROWS * COMPARED_ROW_BYTES


def copied(steps: int, answer=lambda owner, message: owner.receive(NEW, message)) -> Copying:
    """A newcomer at the moment at which its copy is complete. It has equalled two owners, and needs
    so many seconds to compare its rows with the last one, which has one more."""
    ring = moving_ring(joint=True)
    new = Copying(ring, background_bytes_per_second=A_STEP_A_SECOND)
    owner = Copying(ring, node_id=LAST)
    new.step(e.PeerDown(LAST))
    owner.store.rows[LONE_ROW] = held()
    for member in (new, owner):
        # It keeps its peers for up, though they answer no probes.
        member.state.detector = None
        member.settle()
        numbers = range(steps * limits.TREE_STEP_ROWS)
        member.store.rows.update({row(number, PARTITION): held() for number in numbers})
        member.state.trees.forget(PARTITION)
        member.settle(1.0)
    effects = new.step(e.PeerDown(FIRST)) + new.step(e.PeerDown(SECOND)) + new.step(e.PeerUp(LAST))
    new.equals(FIRST, SECOND)
    for _ in range(600):
        answers = owner.after(0.1)
        for send in of(e.Send, effects):
            answers += answer(owner, send.message) if send.peer == LAST else []
        effects = new.after(0.1) + new.durable()
        if new.copies.moving[PARTITION].done:
            return new
        for send in of(e.Send, answers):
            effects += new.receive(LAST, send.message) if send.peer == NEW else []
    raise AssertionError("the copy is not complete within a minute")


def test_an_owner_is_not_skipped_while_the_copy_waits_for_the_background_rate() -> None:
    assert LONE_ROW in copied(round(1.5 * limits.SOURCE_SILENT_SECONDS)).store.rows


def test_an_owner_is_skipped_if_it_can_list_a_row_but_never_read_it() -> None:
    def answer(owner: Copying, message) -> list[e.Effect]:
        if type(message) is m.Fetch:
            return e.refuse(NEW, message.id, m.RefusedReason.STORAGE, "unreadable")
        return owner.receive(NEW, message)

    assert LONE_ROW not in copied(1, answer).store.rows


def test_questions_without_an_answer_are_no_progress() -> None:
    asked: list[float] = []

    def answer(owner: Copying, message) -> list[e.Effect]:
        if type(message) is CompareRoot:
            asked.append(owner.state.clock.monotonic())
        return []

    copied(1, answer)
    assert 0 < asked[-1] - asked[0] <= limits.SOURCE_SILENT_SECONDS + limits.UPKEEP_SECONDS
