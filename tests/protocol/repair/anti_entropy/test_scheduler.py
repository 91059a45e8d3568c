"""Two owners that compare what they hold until it is the same, whatever gets in their way."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.merkle.tree import LEAVES
from dynamokv.protocol.base import effects as e
from dynamokv.testing.ring import Ring
from dynamokv.types import Actor
from tests.merkle.stores import leaf_of
from tests.protocol.repair.anti_entropy.pair import Pair, held, row, some
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying
from tests.protocol.single_node import NOW, SingleNode, record, sent

# --- what it is for -------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.unmeasured
def test_both_end_with_what_either_had() -> None:
    common = some(20)
    pair = Pair({**common, **some(5, 100)}, {**common, **some(7, 200)})
    pair.run()
    assert pair.equal
    assert len(pair.one.rows) == 32
    sides = (pair.one, pair.other)
    assert sum(side.count("repaired_by_exchange_fetched") for side in sides) in (5, 7)
    assert sum(side.count("repaired_by_exchange_pushed") for side in sides) in (5, 7)
    assert sum(side.count("read_repairs") for side in sides) == 0


@pytest.mark.slow
@pytest.mark.unmeasured
def test_records_are_joined_not_replaced() -> None:
    mine = record((Actor(b"actor a."), NOW - 5, b"a"))
    theirs = record((Actor(b"actor b."), NOW - 4, b"b"))
    pair = Pair({row(1): mine}, {row(1): theirs})
    pair.run()
    assert pair.equal
    assert b"a" in pair.one.rows[row(1)]
    assert b"b" in pair.one.rows[row(1)]


@pytest.mark.slow
@pytest.mark.unmeasured
def test_what_the_peer_has_just_shown_is_not_sent_back_to_it() -> None:
    pair = Pair(some(1), {row(0): held(NOW - 3)})
    pair.run()
    assert pair.equal
    assert pair.sent["Replicate"] + pair.sent["Fetch"] == 1


@pytest.mark.slow
@pytest.mark.unmeasured
def test_more_than_one_message_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pieces of a page, pages of a partition, and records of a page."""
    monkeypatch.setattr("dynamokv.merkle.exchange.LISTED_MAX", 40)
    monkeypatch.setattr(limits, "EXCHANGE_KEYS", 16)
    monkeypatch.setattr(limits, "TREE_STEP_ROWS", 32)
    pair = Pair(some(300), some(300, 150))
    pair.run(8.0)
    assert pair.equal
    assert len(pair.one.rows) == 450
    assert pair.sent["CompareKeys"] >= 5


@pytest.mark.slow
@pytest.mark.unmeasured
def test_an_answer_that_is_cut_is_asked_for_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 200)
    monkeypatch.setattr(limits, "SCAN_PAGE_BYTES", 4096)
    pair = Pair({}, {row(number): held(value=bytes(300)) for number in range(30)})
    pair.run()
    assert pair.equal


@pytest.mark.slow
@pytest.mark.unmeasured
def test_one_key_among_a_million_moves_less_than_8_kib() -> None:
    """Of a million keys in a partition, those of the differing leaf are here. The others would be
    read, and nothing of them travels."""
    lone = SingleNode()
    seed = lone.state.trees.seed
    keys = [row(number) for number in range(1_000_000) if leaf_of(row(number), seed) == 7]
    assert 0.9 < len(keys) * LEAVES / 1_000_000 < 1.1
    rows = dict.fromkeys(keys, held())
    pair = Pair(rows, {**rows, keys[500]: held(NOW - 3)})
    pair.run()
    assert pair.equal
    for _ in range(5):
        pair.round(limits.EXCHANGE_ROUND_SECONDS)
    assert 0 < pair.frames_bytes < 8 * 1024


# --- when -----------------------------------------------------------------------------------------


NOT_COMPARING = {"Probe", "ProbeAck", "KnownEpoch", "Horizons", "Identify", "Identified"}
NOT_COMPARING |= {"TopologyRequest", "Features"}


@pytest.mark.slow
@pytest.mark.unmeasured
def test_equal_owners_exchange_roots_and_nothing_else() -> None:
    pair = Pair(some(20), some(20))
    pair.run()
    assert pair.equal
    assert pair.sent.keys() - NOT_COMPARING == {"CompareRoot", "Differing"}


@pytest.mark.slow
@pytest.mark.unmeasured
def test_each_partition_is_compared_once_a_round_by_one_of_two() -> None:
    pair = Pair({}, {})
    pair.run()
    before = [side.count("trees_compared") for side in (pair.one, pair.other)]
    for _ in range(round(limits.EXCHANGE_ROUND_SECONDS) + 1):
        pair.round(limits.UPKEEP_SECONDS)
        pair.round()
    after = [side.count("trees_compared") for side in (pair.one, pair.other)]
    assert [now - then for now, then in zip(after, before, strict=True)] == [4, 4]
    anti_entropy = pair.one.node.anti_entropy
    assert anti_entropy.rounds.compared_at() is None, "the third is down"


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_age_of_a_round_is_that_of_the_slowest_peer() -> None:
    lone = SingleNode(2, n=2, up=[0])
    anti_entropy = lone.node.anti_entropy
    for _ in range(round(limits.EXCHANGE_ROUND_SECONDS) + 2):
        lone.after(limits.UPKEEP_SECONDS)
    ended = lone.state.trees.compared_at
    assert ended is not None
    assert ended == anti_entropy.rounds.compared_at()
    age = lone.state.clock.monotonic() - ended
    assert age < 20.0


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_return_is_followed_by_a_comparison() -> None:
    pair = Pair(some(3), some(3))
    pair.run()
    pair.one.step(e.PeerDown(pair.other.me))
    pair.other.step(e.PeerDown(pair.one.me))
    pair.other.store.write(e.Write([(row(50), held())]))
    pair.other.durable()
    pair.run(1.0)
    assert not pair.equal
    pair.meet()
    pair.run(4.0)
    assert pair.equal


@pytest.mark.slow
@pytest.mark.unmeasured
def test_what_is_asked_for_is_compared() -> None:
    pair = Pair(some(3), some(3))
    pair.run()
    compared = pair.one.count("trees_compared") + pair.other.count("trees_compared")
    pair.one.node.anti_entropy.schedule(3)
    assert pair.one.node.anti_entropy.waiting >= 1
    pair.run(0.2)
    assert pair.one.count("trees_compared") + pair.other.count("trees_compared") == compared + 1


@pytest.mark.slow
@pytest.mark.unmeasured
def test_what_has_no_tree_yet_waits() -> None:
    pair = Pair(some(3), some(3))
    anti_entropy, trees = pair.one.node.anti_entropy, pair.one.state.trees
    assert anti_entropy.waiting >= len(trees.unknown) > 0
    pair.run()
    assert not trees.unknown
    before = anti_entropy.waiting
    trees.forget(3)
    assert anti_entropy.waiting == before + 1


@pytest.mark.slow
@pytest.mark.unmeasured
def test_partitions_with_unhinted_writes_are_compared() -> None:
    pair = Pair(some(3), some(3))
    pair.run()
    compared = pair.one.count("trees_compared") + pair.other.count("trees_compared")
    pair.one.state.hints.unhinted.update((3, 4))
    pair.run(1.2)
    assert not pair.one.state.hints.unhinted
    assert pair.one.count("trees_compared") + pair.other.count("trees_compared") >= compared + 2


@pytest.mark.unmeasured
def test_a_member_compares_only_partitions_that_it_owns() -> None:
    lone = SingleNode(5, n=1)
    theirs = next(p for p in range(8) if lone.me not in lone.state.ring.owners[p])
    wanted = lone.node.anti_entropy.waiting
    lone.node.anti_entropy.schedule(theirs)
    lone.node.anti_entropy.schedule(999)
    assert lone.node.anti_entropy.waiting == wanted


@pytest.mark.unmeasured
def test_a_next_owner_compares_its_copy_with_all_owners_and_they_do_not_ask_it() -> None:
    copying = Copying()
    copying.settle()
    asked = set()
    for _ in copying.owners:
        # One exchange of a partition at a time.
        ((peer, partition),) = copying.node.anti_entropy.sessions
        assert partition == PARTITION
        asked.add(peer)
        copying.step(e.PeerDown(peer))
        copying.settle(1.0)
    assert asked == set(copying.owners)
    owner = Copying(node_id=copying.owners[0])
    assert (NEW, PARTITION) not in owner.node.anti_entropy.sessions
    owner.settle(1.0)
    assert all(peer != NEW for peer, _ in owner.node.anti_entropy.sessions)


@pytest.mark.unmeasured
def test_so_many_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXCHANGES_PER_PEER", 2)
    monkeypatch.setattr(limits, "EXCHANGES_MAX", 3)
    lone = SingleNode()
    asked = sent(CompareRoots, lone.after(limits.EXCHANGE_RETRY_SECONDS))
    assert not lone.node.anti_entropy.sessions, "all roots are compared first"
    for peer, question in asked.items():
        lone.receive(peer, SameRoots(question.id, []))
    lone.after(1.0)
    assert len(lone.node.anti_entropy.sessions) == 3
    assert len({p for _, p in lone.node.anti_entropy.sessions}) == 3, "each with one peer"


@pytest.mark.unmeasured
def test_a_new_ring_begins_anew() -> None:
    lone = SingleNode()
    lone.after(0.1)
    assert lone.node.anti_entropy.sessions
    before = dict(lone.node.anti_entropy.sessions)
    assert {session.version for session in before.values()} == {1}
    versions = tuple([2 if partition == 3 else 1 for partition in range(8)])
    lone.learn(replace(lone.topology, epoch=2, versions=versions))
    lone.durable()
    lone.after(0.1)
    after = lone.node.anti_entropy.sessions
    kept = {at for at, session in after.items() if before.get(at) is session}
    assert kept == {at for at in before if at[1] != 3}, "those of other partitions go on"


# --- two at once ----------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_question_about_a_partition_takes_the_place_of_ones_own() -> None:
    pair = Pair(some(3), some(4))
    for _ in range(5):
        pair.one.node.anti_entropy.schedule(3)
        pair.other.node.anti_entropy.schedule(3)
        pair.run(0.5)
    assert pair.equal
    assert sum(side.count("exchanges_given_up") for side in (pair.one, pair.other)) <= 8


# --- The scheduler wakes for the comparison that is due first, not for the first one in the queue.
# A comparison that is due in two seconds waited behind one that is due in eight.


def test_the_earliest_comparison_sets_the_deadline() -> None:
    lone = SingleNode()
    anti_entropy, now = lone.node.anti_entropy, lone.state.clock.monotonic()
    for session in list(anti_entropy.sessions.values()):
        anti_entropy._drop(session)
    anti_entropy._startable = False
    anti_entropy._rounds_at = now + 100.0
    lone.state.trees.fresh.clear()
    anti_entropy._compare_later(lone.peers[0], 3, now + 8.0)
    anti_entropy._compare_later(lone.peers[1], 3, now + 2.0)
    assert anti_entropy.due == pytest.approx(now + 2.0)
    anti_entropy.tick(now + 2.0)
    anti_entropy._startable = False
    for session in list(anti_entropy.sessions.values()):
        anti_entropy._drop(session)
    anti_entropy._startable = False
    assert anti_entropy.due == pytest.approx(now + 8.0)


# --- The status counts partitions without a Merkle tree as waiting for a comparison. A member that
# had just started reported `waiting` as 0 before it had compared anything. Applications that waited
# for 0 read old copies.


@pytest.mark.slow
def test_partitions_without_a_tree_are_waiting() -> None:
    with Ring(3) as ring:
        ring[0].put("key", 0)
        ring.crash(2)
        ring[0].put("key", 1)
        ring.restart(2)
        looks = 0
        while (trees := ring[2].status()["trees"])["unknown"]:
            assert trees["waiting"] > 0
            looks += 1
            ring.advance(0.01)
        assert looks
        for _ in range(1000):
            if not ring[2].status()["trees"]["waiting"]:
                break
            ring.advance(0.01)
        assert ring[2].get("key", consistency="ONE") == 1


@pytest.mark.slow
def test_an_owner_counts_as_behind_until_it_has_been_compared() -> None:
    with Ring(3, partitions=8) as ring:
        a, b, c = ring
        ring.crash(c)
        ring.advance(2)
        a.atomic("a").put("key", 1)
        ring.advance(1)
        ring.restart(c)
        assert max(it.metrics()["replication_lag"] for it in (a, b)) >= 1
        ring.advance(5)
        assert a.atomic("a").explain("key")["agree"]
        assert not any(it.session.process.state.hints.missed_ms for it in ring)
