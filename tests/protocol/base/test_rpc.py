"""Each background request has exactly one outcome."""

from math import inf
from types import SimpleNamespace

import pytest

from dynamokv.protocol.base.deadlines import Deadlines
from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.base.rpc import ANY_LEADER, NoAnswer, RpcCaller, RpcTable
from dynamokv.wire.messages import Identify, Refresh, Replicated

PEER, OTHER = b"peer", b"other"
REQUEST, ANSWER = Identify(1), Replicated(1)

ENDS = {
    ANSWER: lambda table: table.on_answer(PEER, ANSWER),
    NoAnswer.TIMEOUT: lambda table: table.tick(2.0),
    NoAnswer.PEER_DOWN: lambda table: table.fail_calls_to(PEER),
}


class Asker:
    def __init__(self):
        self.table = RpcTable(SimpleNamespace(monotonic=lambda: 0.0), Deadlines())
        self.outcomes, self.repeated = [], []
        self.calls = RpcCaller(self.table, self.on_outcome, on_repeat=self.repeated.append)

    def on_outcome(self, call, outcome):
        self.outcomes.append((call.subject, outcome))
        self.calls.cancel("dependent")
        return ["effect"]


@pytest.mark.parametrize("first", ENDS)
def test_only_the_first_outcome_is_reported_and_none_of_a_call_that_it_cancels(first):
    it = Asker()
    assert it.calls.send("page", PEER, REQUEST, 2.0) == [Send(PEER, REQUEST)]
    it.calls.send("dependent", PEER, Identify(2), 2.0)
    assert ENDS[first](it.table) == ["effect"]
    assert not any(end(it.table) for end in ENDS.values())
    assert it.outcomes == [("page", first)]
    assert (it.table.due, it.table.open, it.calls.open) == (inf, {}, {})


def test_other_peers_early_ticks_and_ignored_answers_leave_a_call_open():
    it = Asker()
    it.calls.send("page", PEER, REQUEST, 2.0)
    assert it.table.on_answer(OTHER, ANSWER) is None
    assert it.table.on_answer(PEER, Refresh(1, 5)) == []
    assert it.table.fail_calls_to(OTHER) == it.table.tick(1.9) == []
    assert [*it.calls.open] == ["page"]


def test_a_request_is_repeated_until_its_last_try():
    it = Asker()
    it.table.deadlines.background = inf
    it.calls.send("page", PEER, REQUEST, 2.0, tries=2)
    assert it.table.deadlines.background == 2.0
    assert it.table.tick(2.0) == [Send(PEER, REQUEST)]
    assert (it.repeated, it.outcomes, it.table.due) == (["page"], [], 4.0)
    it.table.tick(4.0)
    assert it.outcomes == [("page", NoAnswer.TIMEOUT)]


def test_a_call_replaces_the_one_about_the_same_subject():
    it = Asker()
    it.calls.send("page", PEER, REQUEST)
    it.calls.send("page", PEER, Identify(2))
    assert it.table.on_answer(PEER, ANSWER) is None


def test_a_request_to_any_leader_hears_all_answers_until_it_is_cancelled():
    it = Asker()
    it.calls.send("change", ANY_LEADER, REQUEST)
    assert it.table.on_answer(PEER, ANSWER) == it.table.on_answer(OTHER, ANSWER) == ["effect"]
    it.calls.cancel_all()
    assert it.table.on_answer(PEER, ANSWER) is None
