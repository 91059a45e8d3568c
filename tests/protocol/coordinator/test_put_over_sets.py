"""A put of an ordinary value, or a delete, never replaces a set, whoever has that set."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, has_context
from dynamokv.records.set_values import SET_HEADER
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.coordinator.test_put_reissue import ELSEWHERE, shown
from tests.protocol.coordinator.test_sloppy_levels import Listed
from tests.protocol.single_node import ELSE, NOW, OTHER, SingleNode, record, reply, sent

SET = SET_HEADER + b"items"
LARGE = bytes(100_000)


def holding(*versions):
    lone = SingleNode()
    lone.receive(lone.peers[0], m.Replicate(7, 1, 1000, [lone.row], [record(*versions)]))
    lone.durable()
    return lone


def values_sent(effects):
    message, _ = sent(m.Replicate, effects).values()
    return {it.value for it in records.decode(message.records[0]).versions}


@pytest.mark.parametrize("contexts", [[], [NOTHING_SEEN]])
def test_the_coordinator_refuses_it(contexts):
    effects = holding((OTHER, NOW, SET)).put(b"profile", contexts=contexts)
    assert (reply(effects).errors, sent(m.Replicate, effects)) == ([m.PutError.SET], {})


def test_a_fallback_member_refuses_it():
    lone = Listed(3)
    lone.put(SET, level=Consistency.ANY)
    lone.durable()
    assert reply(lone.put(b"profile", level=Consistency.ANY)).errors == [m.PutError.SET]


@pytest.mark.parametrize("value", [SET, b"no set at all"])
def test_a_head_that_cannot_tell_is_followed_by_the_whole_record(value):
    first, second = sorted([OTHER, ELSE])
    lone = holding((first, NOW, LARGE), (second, NOW, value))
    head = lone.store.newest(lone.row)[:192]
    assert lone.state.store.holds_set(lone.row, head, 1) is (value is SET)


def test_a_value_that_merely_contains_the_header_is_replaced():
    assert values_sent(holding((OTHER, NOW, b"x" + SET)).put(b"profile")) == {b"profile"}


@pytest.mark.parametrize("tombstone", [False, True])
def test_an_owner_does_not_report_its_set(tombstone):
    """The coordinator had missed the set, and replaced it in a second round."""
    lone = holding((OTHER, NOW, SET))
    write = records.encode_over(None, ELSE, NOW, b"", tombstone=tombstone, expires_ms=0)
    lone.receive(lone.peers[0], m.Replicate(8, 1, 1000, [lone.row], [write]))
    [answer] = [it.message for it in lone.durable() if type(it) is e.Send]
    assert type(answer) is m.Replicated


def test_a_set_that_arrives_before_the_second_round_stays():
    lone = SingleNode()
    first = lone.put(b"profile")
    repair = m.Replicate(0, 1, 0, [lone.row], [record((OTHER, NOW, SET))], m.REPAIR)
    lone.receive(lone.peers[1], repair)
    assert values_sent(shown(lone, first, ELSEWHERE)) == {b"profile", SET}


def test_a_key_that_has_both_kinds_takes_a_further_sibling():
    """A restore writes the siblings of such a key one after the other."""
    lone = holding((OTHER, NOW, SET), (ELSE, NOW, b"older"))
    assert values_sent(lone.put(b"newer", contexts=[NOTHING_SEEN])) == {SET, b"older", b"newer"}


@pytest.mark.parametrize("value", [b"profile", LARGE])
def test_a_delete_replaces_only_the_ordinary_value(value):
    """It removed the set of the same name."""
    lone = holding((OTHER, NOW, SET), (ELSE, NOW, value))
    assert values_sent(lone.put(b"", delete=True)) == {SET, b""}


def test_a_delete_keeps_the_set_in_its_second_round():
    lone = holding((OTHER, NOW, SET))
    assert values_sent(shown(lone, lone.put(b"", delete=True), ELSEWHERE)) == {SET, b""}


@pytest.mark.parametrize("value", [SET, b"profile"])
def test_a_delete_returns_a_context_unless_it_has_left_a_set(value):
    """``clear`` counts the deleted keys by this."""
    lone = holding((OTHER, NOW, value))
    effects = lone.put(b"", delete=True, level=Consistency.ONE) + lone.durable()
    [token] = reply(effects).contexts
    assert has_context(token) is (value is not SET)
