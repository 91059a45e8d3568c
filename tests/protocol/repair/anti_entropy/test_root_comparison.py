"""Roots of many partitions in one question: who is answered, and which answers count."""

from __future__ import annotations

from dynamokv.limits import EXCHANGE_RETRY_SECONDS, EXCHANGE_ROUND_SECONDS
from dynamokv.merkle.messages import CompareRoot, CompareRoots, SameRoots
from dynamokv.protocol.repair.anti_entropy.root_comparison import ROOTS_MAX
from tests.protocol.single_node import CLIENT, SingleNode, sent
from tests.ring.records import renewed, ring_record, with_all_voters


def asking() -> tuple[SingleNode, bytes, CompareRoots]:
    """A member that has asked another one, whom, and what."""
    lone = SingleNode(
        topology=with_all_voters(ring_record(2, n=2, partitions=32)), n=2, partitions=32
    )
    for _ in range(round(EXCHANGE_ROUND_SECONDS)):
        asked = sent(CompareRoots, lone.after(1.0))
        if asked:
            return lone, *asked.popitem()
    raise AssertionError("it asks once in a round")


def test_under_writes_a_round_still_compares_several_roots_in_each_message() -> None:
    """Each partition had its own question and answer, some fifty messages a second in a ring."""
    lone = SingleNode(topology=ring_record(2, n=2, partitions=32), n=2, partitions=32)
    for partition in range(32):
        lone.state.trees.begin_empty(partition)
    lone.state.trees.fresh.clear()
    lone.node.anti_entropy._later.clear()
    compared: list[int] = []
    for _ in range(round(1.2 * EXCHANGE_ROUND_SECONDS)):
        lone.state.hybrid.last += 1
        effects = lone.after(1.0)
        assert not sent(CompareRoot, effects)
        for peer, asked in sent(CompareRoots, effects).items():
            compared += asked.partitions
            lone.receive(peer, SameRoots(asked.id, asked.partitions))
    assert {*compared[-16:]} == {*range(0, 32, 2)}, "the peer drives the other half"


def test_only_members_are_answered() -> None:
    lone, peer, question = asking()
    assert sent(SameRoots, lone.receive(peer, question)).keys() == {peer}
    assert lone.receive(CLIENT, question) == []


def test_an_answer_over_a_slow_link_counts() -> None:
    """Each question was replaced before its answer came, so its partitions waited for ever."""
    lone, peer, question = asking()
    lone.after(EXCHANGE_RETRY_SECONDS + 0.5)
    before = lone.state.counters["trees_compared"]
    lone.receive(peer, SameRoots(question.id, question.partitions))
    assert lone.state.counters["trees_compared"] == before + len(question.partitions)


def test_another_topology_ends_the_question() -> None:
    lone, peer, question = asking()
    lone.learn(renewed(lone.state.ring.topology))
    before = lone.state.counters["trees_compared"]
    lone.receive(peer, SameRoots(question.id, question.partitions))
    assert lone.state.counters["trees_compared"] == before


def test_an_answer_counts_once_and_from_the_member_that_was_asked() -> None:
    lone, peer, question = asking()
    answer = SameRoots(question.id, question.partitions)
    before = lone.state.counters["trees_compared"]
    lone.receive(CLIENT, answer)
    assert lone.state.counters["trees_compared"] == before
    lone.receive(peer, answer)
    lone.receive(peer, answer)
    assert lone.state.counters["trees_compared"] == before + len(question.partitions)


def test_roots_that_differed_are_asked_for_again_only_if_their_partitions_have_changed() -> None:
    """Each record of a move made both sides hash the trees of all partitions that had to wait."""
    count = 2 * ROOTS_MAX
    lone = SingleNode(topology=ring_record(2, n=2, partitions=count), n=2, partitions=count)
    for partition in range(count):
        lone.state.trees.begin_empty(partition)
    roots, (peer,) = lone.node.anti_entropy._roots, set(lone.state.ring.member_ids) - {lone.me}

    def differing() -> list[int]:
        question = sent(CompareRoots, roots.ask(peer, range(count)))[peer]
        lone.receive(peer, SameRoots(question.id, []))
        return question.partitions

    roots.on_topology_changed(frozenset(range(count)))
    assert differing() == [*range(ROOTS_MAX)]
    assert differing() == [*range(ROOTS_MAX, count)]
    roots.on_topology_changed(frozenset(range(20)))
    assert differing() == [*range(20)]
