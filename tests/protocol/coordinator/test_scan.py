"""Listing keys: a page is what a quorum of the owners has, and it says where the next begins."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.coordinator import agreed_pages
from dynamokv.protocol.coordinator.scan import AGAIN_SECONDS, ATTEMPT_SECONDS, PAGES_MAX
from dynamokv.protocol.replica.listings import BEGIN_ROWS
from dynamokv.records import record as records
from dynamokv.records.keys import name_of, partition_of, partition_range, row_key
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NOW,
    OTHER,
    SingleNode,
    failed,
    no_reply,
    of,
    only,
    record,
    reply,
    sent,
)
from tests.ring.records import ids, joint_with, owned_by, ring_record, with_all_voters

FIRST = partition_range(0)[0]
OLD, NEW = record((ELSE, NOW - 9, b"old")), record((ELSE, NOW - 5, b"newer"))
BESIDE = record((OTHER, NOW - 5, b"beside"))
NAMES = [name_of(b"", b"k%d" % number) for number in range(20)]


@pytest.fixture(autouse=True)
def without_trees(monkeypatch: pytest.MonkeyPatch) -> None:
    """All pages are merged here. Those of owners with equal trees are in ``test_agreed_pages``."""
    monkeypatch.setattr(agreed_pages, "roots_of", lambda *_: {})


def request(
    start: bytes = FIRST, until: int = 8, *, prefix: bytes = b"", own: bool = False, **fields: Any
) -> m.Scan:
    given = {"id": 0, "version": 1, "budget_ms": 5000, **fields}
    return m.Scan(*given.values(), own, start, until, prefix)


def ask(lone: SingleNode, *arguments: Any, ticket: int = 1, **fields: Any) -> list[Effect]:
    return lone.step(e.Request(ticket, request(*arguments, **fields)))


def rows_of(lone: SingleNode, names: list[bytes]) -> list[bytes]:
    return sorted(lone.state.ring.locate(name)[0] for name in names)


def bare(*found: bytes) -> list[bytes]:
    return [records.without_values(one) for one in found]


def scanned(
    question: m.Scan, keys: list[bytes], *found: bytes, following: bytes = b""
) -> m.Scanned:
    """An owner's answer; if it does not say else, it has shown all."""
    end = following or partition_range(question.until)[0]
    return m.Scanned(question.id, end, keys, bare(*found))


def answered(
    lone: SingleNode, effects: list[Effect], *arguments: Any, **options: Any
) -> list[Effect]:
    """The one owner that is asked answers."""
    ((peer, question),) = sent(m.Scan, effects).items()
    return lone.receive(peer, scanned(question, *arguments, **options))


# --- one page -------------------------------------------------------------------------------------


def test_a_page_is_merged_from_a_quorum() -> None:
    lone = SingleNode()
    here, there, both = rows_of(lone, NAMES[:3])
    lone.store.rows |= {here: OLD, both: OLD}
    effects = ask(lone)
    ((peer, question),) = sent(m.Scan, effects).items()
    assert question == request(id=question.id, own=True)
    assert no_reply(effects)
    done = reply(lone.receive(peer, scanned(question, [there, both], NEW, BESIDE)))
    merged = records.join_records(*bare(OLD, BESIDE))
    assert done == m.Scanned(
        1, partition_range(8)[0], [here, there, both], [*bare(OLD, NEW), merged]
    )


def test_a_lone_member_answers_at_once() -> None:
    lone = SingleNode(1, n=1)
    for name in NAMES:
        lone.hold(OLD, name)
    assert reply(ask(lone)).keys == rows_of(lone, NAMES)


def test_a_page_ends_where_the_shortest_answer_does() -> None:
    lone = SingleNode()
    keys = rows_of(lone, NAMES)
    for name in NAMES:
        lone.hold(OLD, name)
    done = reply(answered(lone, ask(lone), keys[:5], *[OLD] * 5, following=keys[5]))
    assert (done.keys, done.following) == (keys[:5], keys[5])
    effects = ask(lone, keys[5])
    done = reply(answered(lone, effects, [*keys[5:7], keys[9]], *[OLD] * 3))
    assert done.keys == keys[5:]


def test_only_names_with_the_prefix_are_shown() -> None:
    lone = SingleNode(1, n=1)
    others = [name_of(b"b", b"k1"), name_of(b"", b"other")]
    lone.store.write(e.Write(lone.store.stage([(it, OLD) for it in rows_of(lone, NAMES + others)])))
    lone.durable()
    assert reply(ask(lone, prefix=name_of(b"", b"k"))).keys == rows_of(lone, NAMES)
    assert reply(ask(lone, prefix=name_of(b"b", b""))).keys == rows_of(lone, others[:1])


def test_beyond_the_last_partition_there_is_nothing() -> None:
    lone = SingleNode()
    effects = ask(lone, partition_range(8)[0], 9)
    assert effects == [e.Reply(1, m.Scanned(1, partition_range(8)[0], [], []))]


def test_a_client_is_answered_by_its_route() -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, lone.receive(CLIENT, request(id=9))).items()
    (answer,) = lone.receive(peer, scanned(question, []))
    assert answer == e.Send(CLIENT, m.Scanned(9, partition_range(8)[0], [], []))


def test_what_was_collected_here_stays_away() -> None:
    """Another owner was away while the value was deleted, and the tombstone is gone already."""
    lone = SingleNode()
    stale, fresh = rows_of(lone, NAMES[:2])
    for partition in range(8):
        lone.state.horizons.adopt(partition, NOW - 7)
    assert reply(answered(lone, ask(lone), [stale, fresh], OLD, NEW)).keys == [fresh]


# --- whom it asks ---------------------------------------------------------------------------------


def test_a_move_needs_both_groups() -> None:
    settled = owned_by(with_all_voters(ring_record(5, partitions=8)), *ids(0, 1))
    lone = SingleNode(5, topology=joint_with(settled, *ids(2, 3)))
    effects = ask(lone)
    assert set(sent(m.Scan, effects)) == set(ids(1, 2, 3))


def test_a_member_that_owns_none_of_it_asks_a_quorum() -> None:
    lone = SingleNode(
        5, topology=owned_by(with_all_voters(ring_record(5, partitions=8)), *ids(1, 2, 3))
    )
    lone.state.horizons.adopt(0, NOW)
    asked = sent(m.Scan, ask(lone))
    assert len(asked) == 2
    (one, question), (other, _) = asked.items()
    assert no_reply(lone.receive(one, scanned(question, [row_key(0, NAMES[0])], OLD)))
    assert no_reply(lone.receive(one, scanned(question, []))), "it counts once"
    assert reply(lone.receive(other, scanned(question, []))).keys == [row_key(0, NAMES[0])]


def test_without_a_quorum_it_fails_at_once() -> None:
    assert failed(ask(SingleNode(up=()))) is FailedCode.UNAVAILABLE


def test_an_owner_with_a_damaged_partition_asks_the_others() -> None:
    lone = SingleNode()
    lone.hold(OLD, NAMES[0])
    key = lone.state.ring.locate(NAMES[0])[0]
    lone.store.disk.damaged.add(key)
    effects = ask(lone)
    assert no_reply(answered(lone, effects, []))
    again = sent(m.Scan, lone.after(AGAIN_SECONDS))
    assert set(again) == set(lone.peers)
    (one, question), (other, _) = again.items()
    lone.receive(one, scanned(question, [key], OLD))
    assert reply(lone.receive(other, scanned(question, [key], OLD))).keys == [key]


# --- when an owner does not answer ----------------------------------------------------------------


def test_after_a_refusal_it_asks_another_owner() -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, ask(lone)).items()
    refused = m.Refused(question.id, m.RefusedReason.STORAGE, "damaged")
    assert lone.receive(peer, refused) == []
    assert no_reply(lone.receive(peer, scanned(question, []))), "it is too late for that"
    effects = lone.after(AGAIN_SECONDS)
    assert set(sent(m.Scan, effects)) == set(lone.peers) - {peer}
    assert reply(answered(lone, effects, [])).keys == []


def test_the_pause_after_a_refusal_ends_at_the_deadline() -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, ask(lone, budget_ms=10)).items()
    lone.receive(peer, m.Refused(question.id, m.RefusedReason.STORAGE, "damaged"))
    assert failed(lone.after(0.011)) is FailedCode.READ_FAILED


def test_a_late_owner_is_replaced() -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, ask(lone)).items()
    effects = lone.after(ATTEMPT_SECONDS)
    ((other, _),) = sent(m.Scan, effects).items()
    assert other != peer
    assert no_reply(lone.receive(peer, scanned(question, [])))
    assert reply(answered(lone, effects, [])).keys == []


def test_at_its_deadline_a_page_fails() -> None:
    lone = SingleNode()
    ask(lone, budget_ms=700)
    assert no_reply(lone.after(ATTEMPT_SECONDS))
    assert failed(lone.after(0.2)) is FailedCode.READ_FAILED
    assert lone.node.scans.due > lone.state.clock.monotonic() + 1000


@pytest.mark.parametrize(
    "wrong",
    [
        lambda id: m.Scanned(id, FIRST, [], []),
        lambda id: m.Fetched(id, []),
        lambda id: m.Scanned(id, partition_range(8)[0], [row_key(0, NAMES[0])], [b"poison"]),
    ],
)
def test_a_useless_answer_counts_as_none(wrong: Any) -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, ask(lone)).items()
    assert no_reply(lone.receive(peer, wrong(question.id)))
    assert set(sent(m.Scan, lone.after(AGAIN_SECONDS))) == set(lone.peers) - {peer}


def test_it_begins_anew_when_an_owner_knows_later_ones() -> None:
    lone = SingleNode()
    ((peer, question),) = sent(m.Scan, ask(lone)).items()
    later = owned_by(lone.topology, *ids(0, 1, 2))
    lone.refresh(peer, question.id + 1, later)
    lone.refresh(peer, question.id, later)
    again = only(m.Scan, lone.after(AGAIN_SECONDS))
    assert (again.version, question.version) == (later.epoch, 1)


def test_it_begins_anew_when_the_owners_have_changed() -> None:
    """This node chose the other owner because it had a copy itself, and has none any more."""
    lone = SingleNode(
        5, topology=owned_by(with_all_voters(ring_record(5, partitions=8)), *ids(0, 1, 2))
    )
    effects = ask(lone)
    lone.learn(owned_by(lone.topology, *ids(1, 2, 3)))
    assert no_reply(answered(lone, effects, []))
    assert len(sent(m.Scan, lone.after(0))) == 2


# --- load -----------------------------------------------------------------------------------------


def test_a_page_waits_for_the_background_rate() -> None:
    lone = SingleNode(1, n=1, background_bytes_per_second=16 * limits.MiB)
    lone.state.load.background_rate.spend(lone.state.clock.monotonic(), limits.MiB * 4)
    assert ask(lone) == []
    assert reply(lone.after(1)).keys == []


def test_a_page_with_few_rows_costs_little() -> None:
    lone = SingleNode(1, n=1)
    for ticket in range(200):
        assert reply(ask(lone, ticket=ticket)).keys == []


def test_a_page_that_never_had_its_turn_fails() -> None:
    lone = SingleNode(1, n=1)
    lone.state.load.background_rate.spend(lone.state.clock.monotonic(), limits.MiB * 1000)
    assert ask(lone) == []
    effects = lone.after(5)
    assert failed(effects) is FailedCode.READ_FAILED
    assert "background_bytes_per_second" in reply(effects).detail


def test_there_is_a_limit_to_pages() -> None:
    lone = SingleNode()
    for ticket in range(PAGES_MAX):
        assert no_reply(ask(lone, ticket=ticket))
    assert failed(ask(lone, ticket=999)) is FailedCode.OVERLOADED
    lone.step(e.Forget(3))
    lone.step(e.Forget(999))
    assert len(lone.node.scans) == PAGES_MAX - 1
    assert no_reply(ask(lone, ticket=999))


# --- an owner's own rows --------------------------------------------------------------------------


def serve(lone: SingleNode, *arguments: Any, **fields: Any) -> Any:
    """What this member answers another coordinator."""
    (effect,) = of(
        e.Send, lone.receive(lone.peers[0], request(*arguments, id=7, own=True, **fields))
    )
    return effect.message


def test_an_owner_shows_its_rows_without_values() -> None:
    lone = SingleNode()
    lone.hold(NEW, NAMES[0])
    keys = rows_of(lone, NAMES[:1])
    assert serve(lone) == m.Scanned(7, partition_range(8)[0], keys, bare(NEW))


def test_a_page_has_a_limited_number_of_rows() -> None:
    lone = SingleNode()
    names = [name_of(b"", b"%d" % number) for number in range(2000)]
    for name in names:
        lone.hold(OLD, name)
    start, found, pages = FIRST, list[bytes](), 0
    while partition_of(start) < 8:
        page = serve(lone, start)
        assert len(page.keys) < limits.TREE_STEP_ROWS
        start, pages = page.following, pages + 1
        found += page.keys
    assert found == rows_of(lone, names)
    assert 8 < pages < 20


def test_a_page_has_a_limited_number_of_bytes() -> None:
    lone = SingleNode()
    for name in NAMES:
        lone.hold(record((ELSE, NOW, bytes(limits.SCAN_PAGE_BYTES))), name)
    keys = rows_of(lone, NAMES)
    assert (serve(lone).keys, serve(lone).following) == (keys[:1], serve(lone, keys[1]).keys[0])


def test_partitions_share_a_page_while_there_is_room() -> None:
    lone = SingleNode(topology=with_all_voters(ring_record(3, partitions=128)))
    page = serve(lone, until=128)
    assert page.following == partition_range(2 * limits.SCAN_PAGE_ITEMS // BEGIN_ROWS)[0]


def test_rows_of_partitions_that_it_has_left_are_not_shown() -> None:
    lone = SingleNode(
        5, topology=owned_by(with_all_voters(ring_record(5, partitions=8)), *ids(1, 2, 3))
    )
    lone.hold(OLD, NAMES[0])
    assert serve(lone, version=lone.topology.epoch).keys == []


def test_a_damaged_partition_is_refused_and_repaired() -> None:
    lone = SingleNode()
    lone.hold(OLD, NAMES[0])
    (key,) = rows_of(lone, NAMES[:1])
    lone.store.disk.damaged.add(key)
    refused = serve(lone)
    assert (type(refused), refused.reason) == (m.Refused, m.RefusedReason.STORAGE)
    assert set(lone.state.trees.unreadable) == {partition_of(key)}
