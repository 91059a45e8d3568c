"""Exchanges to which something happens, and the side that is asked."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args

import pytest

from dynamokv import limits
from dynamokv.errors import CorruptionError, DiskFull
from dynamokv.merkle.exchange import Read
from dynamokv.merkle.messages import (
    Answer,
    Compared,
    CompareKeys,
    CompareRoot,
    DamagedCopy,
    Differing,
    Question,
)
from dynamokv.merkle.tree import LEAVES
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.anti_entropy.exchange import ANSWER_SECONDS, ExchangeSession
from dynamokv.records.keys import name_of, row_key
from dynamokv.wire import messages as m
from tests.protocol.repair.anti_entropy.pair import Pair, held, row, some
from tests.protocol.single_node import CLIENT, NOW, OTHER, SingleNode, of, record, sent

FAR = NOW + (3600 * 1000 << 20)


# --- what goes wrong ------------------------------------------------------------------------------


@pytest.mark.unmeasured
@pytest.mark.parametrize(
    "kind",
    [
        *(
            cls.__name__
            for cls in (*get_args(Question), *get_args(Answer))
            if cls is not DamagedCopy
        ),
        *("Fetch", "Fetched", "Replicate", "Replicated"),
    ],
)
@pytest.mark.slow
def test_a_lost_message_is_made_up_for(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # All keys are listed, as if they shared their leaves, so that the list is narrowed down.
    monkeypatch.setattr("dynamokv.merkle.exchange.table_of", lambda _: b"\1" * LEAVES)
    pair = Pair(some(40) | some(3, 50), some(40) | some(3, 60))
    lost: list[str] = []

    def lose(message: Any) -> bool:
        if type(message).__name__ != kind or lost:
            return False
        lost.append(kind)
        return True

    pair.lose = lose
    # An answer with records may take long on a slow link, so these are asked for again late.
    pair.run(8.0 + ANSWER_SECONDS)
    assert lost
    assert pair.equal


def test_a_peer_that_never_answers_is_given_up() -> None:
    lone = SingleNode()
    seconds = limits.EXCHANGE_RETRY_SECONDS
    for _ in range(limits.EXCHANGE_TRIES + 1):
        lone.after(seconds)
        lone.after(limits.TREE_STEP_SECONDS)
    assert lone.state.counters["exchanges_given_up"] > 0
    assert lone.node.anti_entropy.waiting > 0


def test_a_peer_that_is_gone_is_not_waited_for() -> None:
    lone = SingleNode()
    lone.after(0.1)
    peer = lone.peers[0]
    assert any(session.peer == peer for session in lone.node.anti_entropy.sessions.values())
    lone.step(e.PeerDown(peer))
    assert not any(session.peer == peer for session in lone.node.anti_entropy.sessions.values())
    assert not any(
        session.peer == peer for session in waiting_sessions(lone.node.anti_entropy).values()
    )


def test_a_message_that_never_left_ends_its_exchange() -> None:
    lone = SingleNode()
    lone.after(0.1)
    anti_entropy = lone.node.anti_entropy
    (id, session) = next(iter(waiting_sessions(anti_entropy).items()))
    question = CompareRoot(id, 1, session.partition, bytes(16))
    lone.step(e.Undelivered(b"another member..", question))
    assert id in waiting_sessions(anti_entropy)
    lone.step(e.Undelivered(session.peer, question))
    assert id not in waiting_sessions(anti_entropy)


def test_an_answer_from_another_peer_is_ignored() -> None:
    lone = SingleNode()
    lone.after(0.1)
    anti_entropy = lone.node.anti_entropy
    (id, session) = next(iter(waiting_sessions(anti_entropy).items()))
    other = next(peer for peer in lone.peers if peer != session.peer)
    late = lone.state.counters["late_replies"]
    lone.receive(other, Differing(id, []))
    lone.receive(other, m.Refused(id, 3, ""))
    lone.receive(other, Differing(id + 10_000, []))
    assert lone.state.counters["late_replies"] == late + 2, "a refusal is no reply"
    assert id in waiting_sessions(anti_entropy)


@pytest.mark.parametrize("answer", [Compared(0, b"", [], []), m.Replicated(0), Differing(0, [3])])
def test_an_answer_to_another_question_ends_the_exchange(answer: Any) -> None:
    lone = SingleNode()
    lone.after(0.1)
    (id, session) = next(iter(waiting_sessions(lone.node.anti_entropy).items()))
    lone.receive(session.peer, answer._replace(id=id))
    assert session.failed
    assert session not in lone.node.anti_entropy.sessions.values()


@pytest.mark.slow
def test_an_answer_with_too_many_records_ends_it() -> None:
    pair = Pair(some(1), some(2))
    asked = capture(pair, "Fetched")
    pair.run(2.0)
    [(asker, peer, message)] = asked[:1]
    session = waiting_sessions(asker.node.anti_entropy)[message.id]
    asker.receive(peer.me, m.Fetched(message.id, [held(), held(), held()]))
    assert session.failed


def waiting_sessions(scheduler: Any) -> dict[int, ExchangeSession]:
    return {call.request.id: session for session, call in scheduler.calls.open.items()}


def capture(pair: Pair, kind: str) -> list[tuple[Any, Any, Any]]:
    """Messages of a kind, which do not arrive: to whom, from whom."""
    found: list[tuple[Any, Any, Any]] = []

    def lose(message: Any) -> bool:
        if type(message).__name__ != kind:
            return False
        asker = (
            pair.one if message.id in waiting_sessions(pair.one.node.anti_entropy) else pair.other
        )
        found.append((asker, pair.other if asker is pair.one else pair.one, message))
        return True

    pair.lose = lose
    return found


@pytest.mark.slow
def test_poison_and_stamps_of_the_future_are_left_out() -> None:
    pair = Pair({}, some(3))
    asked = capture(pair, "Fetched")
    while not asked:
        pair.round()
    pair.lose = lambda message: False
    asker, peer, message = asked[0]
    count = len(message.records)
    poison = [b"no record", record((OTHER, FAR, b"far")), b""][:count]
    asker.receive(peer.me, m.Fetched(message.id, poison))
    assert asker.count("poison_records") == 1
    assert asker.count("clock_drift_refused") == 1
    assert asker.count("exchange_keys_skipped") == 2
    assert (peer.me, 3) not in asker.node.anti_entropy._later, "no hurry: it may come again"
    for _ in range(70):
        pair.round(limits.UPKEEP_SECONDS)
    pair.run(3.0)
    assert pair.equal


@pytest.mark.slow
def test_a_disk_that_refuses_what_was_fetched_ends_it_until_later() -> None:
    pair = Pair({}, some(1))
    asked = capture(pair, "Fetched")
    while not asked:
        pair.round()
    pair.lose = lambda message: False
    asker, peer, message = asked[0]
    asker.receive(peer.me, message)
    pair.take(asker, asker.durable(failing="full"))
    assert asker.count("exchanges_given_up") >= 1
    assert asker.count("repaired_by_exchange_fetched") == 0
    pair.run(6.0)
    assert pair.equal


@pytest.mark.slow
def test_a_page_shrinks_until_a_nearly_full_store_takes_it(monkeypatch) -> None:
    """The same page was fetched again for ever, and a move waited for it."""
    pair = Pair({}, some(20))
    disk = pair.one.store.disk
    apply = disk.apply

    def apply_few(batch, *, sync):
        if sum(key in pair.other.rows for key, _ in batch) > 2:
            raise DiskFull("these bytes at once do not fit")
        apply(batch, sync=sync)

    monkeypatch.setattr(disk, "apply", apply_few)
    pair.lose = lambda message: type(message) is m.Replicate  # The other side's pushes shrink too.
    pair.run(10.0)
    assert pair.equal


def test_news_of_an_exchange_that_is_over_is_no_news() -> None:
    lone = SingleNode()
    lone.step(e.ExchangeStored(lone.peers[0], 3, 12345, True))
    lone.after(0.1)
    (peer, partition), session = next(iter(lone.node.anti_entropy.sessions.items()))
    lone.step(e.ExchangeStored(peer, partition, session.salt + 1, True))
    assert lone.node.anti_entropy.sessions[peer, partition] is session


@pytest.mark.slow
def test_a_key_that_is_refused_does_not_hold_up_the_others() -> None:
    """The peer finds one of them stamped too far ahead of its own clock."""
    rows = some(6)
    pair = Pair(rows, {})
    far = row(99)
    pair.one.store.rows[far] = record((OTHER, FAR, b"far"))
    pair.one.state.trees.forget(3)
    pair.run(6.0)
    assert set(pair.other.rows) == set(rows)


@pytest.mark.slow
def test_a_damaged_row_of_the_peer_does_not_hold_up_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pair = Pair({}, some(9))
    visible = pair.other.store.visible

    def damaged(key: bytes) -> bytes | None:
        if key == row(4):
            raise CorruptionError("block 7 is damaged")
        return visible(key)

    monkeypatch.setattr(pair.other.store, "visible", damaged)
    pair.run(6.0)
    assert {*some(9)} - pair.one.rows.keys() == {row(4)}
    assert sum(side.count("damaged_reads") for side in (pair.one, pair.other)) > 0


@pytest.mark.slow
def test_a_row_that_cannot_be_read_is_not_pushed(monkeypatch: pytest.MonkeyPatch) -> None:
    pair = Pair(some(9), {})

    def damaged(key: bytes) -> bytes | None:
        if key == row(4):
            raise CorruptionError("block 7 is damaged")
        return pair.one.store.disk.get(key)

    monkeypatch.setattr(pair.one.store, "visible", damaged)
    pair.other.state.trees.fresh.clear()
    pair.run(6.0)
    assert {*some(9)} - pair.other.rows.keys() == {row(4)}


@pytest.mark.slow
def test_what_the_peer_knows_to_be_deleted_holds_up_nothing() -> None:
    new = {row(9): held(NOW + 900)}
    pair = Pair({**some(9), **new}, {})
    pair.other.state.horizons.adopt(3, NOW)
    pair.run()
    assert pair.other.rows == new
    for name in ("exchanges_given_up", "exchange_keys_skipped"):
        assert pair.one.count(name) == pair.other.count(name) == 0


@pytest.mark.slow
def test_a_peer_without_a_tree_is_left_alone_until_it_has_one() -> None:
    pair = Pair(some(9), {})
    pair.other.state.load.background_rate.spend(0.0, 1 << 34)
    pair.run(1.0)
    assert pair.one.count("exchanges_given_up") > 0
    assert pair.sent["Refused"] > 0
    pair.other.state.load.background_rate.spend(0.0, -(1 << 34))
    pair.run(4.0)
    assert pair.equal


def test_only_what_both_own_is_compared_on_a_return() -> None:
    lone = SingleNode(5, n=2)
    for peer in lone.peers:
        shared = sum(lone.me in owners and peer in owners for owners in lone.state.ring.owners)
        wanted = lone.node.anti_entropy.waiting
        lone.node.anti_entropy.on_return(peer)
        assert lone.node.anti_entropy.waiting - wanted == shared


@pytest.mark.slow
def test_an_asker_that_cannot_read_gives_up(monkeypatch: pytest.MonkeyPatch) -> None:
    lone = SingleNode()
    tree = lone.state.trees.tree(3)
    assert tree is not None

    def damaged(start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        raise CorruptionError("block 7 is damaged")

    monkeypatch.setattr(lone.store, "scan_visible", damaged)
    session = ExchangeSession(
        lone.state,
        lone.peers[0],
        3,
        tree,
        lone.node.anti_entropy.calls,
    )
    session._exchange.next = Read(b"")
    session.step(0.0)
    assert session.failed
    assert lone.state.counters["damaged_reads"] == 1
    assert lone.state.trees.unreadable.keys() == {3}


@pytest.mark.slow
def test_repair_waits_while_the_foreground_is_hindered() -> None:
    pair = Pair(some(2), some(3))
    for side in (pair.one, pair.other):
        while side.state.trees.unknown:
            side.after(0.01)
        side.state.load.background_rate.spend(side.state.clock.monotonic(), 1 << 35)
    pair.run(3.0)
    assert not pair.equal
    pair.run(20.0)
    assert pair.equal


@pytest.mark.slow
def test_what_went_meanwhile_is_not_pushed() -> None:
    pair = Pair(some(3), some(2))
    pair.one.store.visible = lambda key: None
    pair.other.store.visible = lambda key: None
    pair.run(2.0)
    assert pair.sent["Replicate"] == 0


# --- the side that is asked -----------------------------------------------------------------------


def test_only_members_are_answered_and_only_about_trees_that_are_known() -> None:
    lone = SingleNode()
    question = CompareRoot(7, 1, 3, bytes(16))
    for peer in (CLIENT, lone.peers[0]):
        effects = lone.receive(peer, question)
        kinds = [type(effect.message) for effect in of(e.Send, effects)]
        assert (m.Refused in kinds) == (peer == CLIENT)
    [refused] = sent(
        m.Refused, lone.receive(lone.peers[0], question._replace(partition=77))
    ).values()
    assert refused.reason == m.RefusedReason.NOT_READY
    older = lone.receive(lone.peers[0], question._replace(version=0))
    assert sent(m.Refresh, older)


def test_nonsense_is_counted() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], CompareKeys(7, 1, 3, [], 0, b"", b"", [1], []))
    assert lone.state.counters["poison_questions"] == 1


def test_listings_are_bounded_and_forgotten_with_their_asker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "EXCHANGE_LISTINGS_MAX", 2)
    lone = SingleNode()
    peer = lone.peers[0]
    for id in (1, 2, 2, 3):
        lone.receive(peer, CompareKeys(id, 1, 3, [0], 9, b"", b"", [], []))
    assert lone.node.next_deadline() <= lone.state.clock.monotonic() + limits.TREE_STEP_SECONDS
    effects = [lone.after(limits.TREE_STEP_SECONDS) for _ in range(4)]
    answers = [x.message for each in effects for x in of(e.Send, each)]
    assert [answer.id for answer in answers if type(answer) is Compared] == [1, 2]
    lone.receive(peer, CompareKeys(4, 1, 3, [0], 9, b"", b"", [], []))
    lone.step(e.PeerDown(peer))
    assert not sent(Compared, lone.after(limits.TREE_STEP_SECONDS))


def test_a_listing_that_cannot_be_read_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    lone = SingleNode()

    def damaged(start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        raise CorruptionError("block 7 is damaged")

    monkeypatch.setattr(lone.store, "scan_visible", damaged)
    lone.receive(lone.peers[0], CompareKeys(7, 1, 3, [0], 9, b"", b"", [], []))
    [refused] = sent(m.Refused, lone.after(limits.TREE_STEP_SECONDS)).values()
    assert refused.reason == m.RefusedReason.STORAGE


def test_a_listing_may_take_several_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    lone = SingleNode()
    monkeypatch.setattr(limits, "TREE_STEP_ROWS", 4)
    monkeypatch.setattr(limits, "TREE_BEGIN_ROWS", 1)
    for number in range(10):
        lone.store.rows[row_key(3, name_of(b"", b"%d" % number))] = held()
    every = list(range(LEAVES))
    lone.receive(lone.peers[0], CompareKeys(7, 1, 3, every, 9, b"", b"", [], []))
    effects = [lone.after(2 * limits.TREE_STEP_SECONDS) for _ in range(6)]
    answers = [found for each in effects for found in sent(Compared, each).values()]
    assert [len(answer.keys) for answer in answers] == [10]
    assert not sent(Compared, effects[0])
