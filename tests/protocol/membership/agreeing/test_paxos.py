"""The Paxos register: what a voter and a proposer do, and which failure each rule prevents.

``RULES`` has a short history for each rule, which chooses two values without it. Random networks
look for histories that were not thought of.
"""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.protocol.membership.agreeing.paxos import (
    AcceptorState,
    Chosen,
    RingAcceptor,
    RingProposer,
)
from dynamokv.types import NodeId
from dynamokv.wire.messages.votes import (
    NO_BALLOT,
    Outvoted,
    RingAccept,
    RingAccepted,
    RingPrepare,
    RingPromise,
    Superseded,
    VoteAnswer,
    VoteRequest,
)
from tests.protocol.membership.agreeing.paxos_network import Network, TwoValues

A, B, C = b"a", b"b", b"c"


def ballot(counter: int, node: bytes = b"n") -> bytes:
    return counter.to_bytes(8) + node


def promise(accepted: bytes = NO_BALLOT, value: bytes = b"") -> RingPromise:
    return RingPromise(4, ballot(5), accepted, value)


def proposer(voters: list[bytes], value: bytes = b"mine") -> RingProposer:
    return RingProposer(RingPrepare(4, ballot(5)), value, voters)


# --- a voter --------------------------------------------------------------------------------------


def test_a_voter_promises_and_accepts_and_returns_what_must_be_durable_first() -> None:
    acceptor = RingAcceptor(AcceptorState(4))
    assert acceptor.receive(RingPrepare(4, ballot(1))) == (
        AcceptorState(4, ballot(1)),
        RingPromise(4, ballot(1), NO_BALLOT, b""),
    )
    accepted = AcceptorState(4, ballot(1), ballot(1), b"value")
    answer = RingAccepted(4, ballot(1))
    assert acceptor.receive(RingAccept(4, ballot(1), b"value")) == (accepted, answer)
    assert acceptor.state == accepted


@pytest.mark.parametrize(
    "request_", [RingPrepare(4, ballot(1)), RingAccept(4, ballot(1), b"value")]
)
def test_a_repeated_request_waits_for_the_disk_like_the_first(request_: VoteRequest) -> None:
    """The first answer may still wait, so the second one must not overtake the state."""
    acceptor = RingAcceptor(AcceptorState(4))
    first = acceptor.receive(request_)
    assert first is not None
    assert first[0] is not None
    assert acceptor.receive(request_) == first


def test_a_voter_that_comes_back_tells_what_it_accepted_and_keeps_its_promise() -> None:
    state = AcceptorState(4, ballot(3), ballot(2), b"value")
    answer = RingPromise(4, ballot(4), ballot(2), b"value")
    assert RingAcceptor(state).receive(RingPrepare(4, ballot(4))) == (
        state._replace(promised=ballot(4)),
        answer,
    )
    refused = Outvoted(4, ballot(2), ballot(3))
    assert RingAcceptor(state).receive(RingPrepare(4, ballot(2))) == (None, refused)
    assert RingAcceptor(state).receive(RingAccept(4, ballot(2), b"value")) == (None, refused)


def test_accepting_a_higher_ballot_promises_it() -> None:
    acceptor = RingAcceptor(AcceptorState(4, ballot(1)))
    acceptor.receive(RingAccept(4, ballot(3), b"value"))
    assert acceptor.receive(RingPrepare(4, ballot(2))) == (None, Outvoted(4, ballot(2), ballot(3)))


def test_node_ids_decide_between_equal_counters() -> None:
    acceptor = RingAcceptor(AcceptorState(4, ballot(1, b"y")))
    assert acceptor.receive(RingPrepare(4, ballot(1, b"x"))) == (
        None,
        Outvoted(4, ballot(1, b"x"), ballot(1, b"y")),
    )
    assert acceptor.receive(RingPrepare(4, ballot(1, b"z"))) is not None
    assert acceptor.state.promised == ballot(1, b"z")


def test_a_voter_with_a_newer_record_refuses_and_names_its_epoch() -> None:
    acceptor = RingAcceptor(AcceptorState(4))
    acceptor.adopt(6)
    assert acceptor.receive(RingPrepare(4, ballot(9))) == (None, Superseded(6))
    assert acceptor.receive(RingAccept(5, ballot(9), b"value")) == (None, Superseded(6))
    assert acceptor.state == AcceptorState(6)


def test_a_voter_with_an_older_record_fetches_the_newer_one_first() -> None:
    voted = AcceptorState(4, ballot(3), ballot(3), b"record 5")
    acceptor = RingAcceptor(voted)
    assert acceptor.receive(RingPrepare(5, ballot(1))) is None
    assert acceptor.state == voted
    acceptor.adopt(5)
    answer = RingPromise(5, ballot(1), NO_BALLOT, b"")
    assert acceptor.receive(RingPrepare(5, ballot(1))) == (AcceptorState(5, ballot(1)), answer)


@pytest.mark.parametrize("epoch", [3, 4])
def test_a_record_that_is_not_newer_leaves_the_votes(epoch: int) -> None:
    voted = AcceptorState(4, ballot(3), ballot(3), b"value")
    acceptor = RingAcceptor(voted)
    acceptor.adopt(epoch)
    assert acceptor.state == voted


def test_a_new_ballot_is_above_all_that_is_known_and_is_remembered_before_it_is_used() -> None:
    acceptor = RingAcceptor(AcceptorState(4, ballot(3, b"other")))
    state, prepare = acceptor.new_ballot(NodeId(b"n"))
    assert prepare == RingPrepare(4, ballot(4))
    assert state == AcceptorState(4, ballot(4))
    # After a crash, the same process must not use it for another value.
    assert RingAcceptor(state).new_ballot(NodeId(b"n"))[1] == RingPrepare(4, ballot(5))
    assert acceptor.new_ballot(NodeId(b"n"), above=ballot(8, b"z"))[1] == RingPrepare(4, ballot(9))


# --- a proposer -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("count", "majority"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_a_majority_promises_and_a_majority_accepts(count: int, majority: int) -> None:
    voters = [bytes([65 + at]) for at in range(count)]
    attempt = proposer(voters)
    assert attempt.requests() == [(voter, RingPrepare(4, ballot(5))) for voter in voters]
    for voter in voters[: majority - 1]:
        assert attempt.receive(voter, promise()) == []
    accept = [(voter, RingAccept(4, ballot(5), b"mine")) for voter in voters]
    assert attempt.receive(voters[majority - 1], promise()) == accept
    for voter in voters[: majority - 1]:
        assert attempt.receive(voter, RingAccepted(4, ballot(5))) == []
        assert attempt.outcome is None
    assert attempt.receive(voters[majority - 1], RingAccepted(4, ballot(5))) == []
    assert attempt.outcome == Chosen(b"mine")
    assert attempt.requests() == []


def test_an_outcome_is_final() -> None:
    attempt = proposer([A])
    attempt.receive(A, promise())
    attempt.receive(A, RingAccepted(4, ballot(5)))
    late: list[VoteAnswer] = [Outvoted(4, ballot(5), ballot(7)), Superseded(5)]
    for answer in late:
        assert attempt.receive(A, answer) == []
        assert attempt.outcome == Chosen(b"mine")


def test_a_voter_counts_once_and_others_do_not_count() -> None:
    attempt = proposer([A, B, C, A, A])
    assert attempt.requests() == [(voter, RingPrepare(4, ballot(5))) for voter in (A, B, C)]
    for voter in (A, A, b"no voter"):
        assert attempt.receive(voter, promise()) == []
    assert attempt.requests() == [(voter, RingPrepare(4, ballot(5))) for voter in (B, C)]
    assert len(attempt.receive(B, promise())) == 3
    for voter in (A, A, b"no voter"):
        attempt.receive(voter, RingAccepted(4, ballot(5)))
    assert attempt.outcome is None


@pytest.mark.parametrize("order", [(A, B, C), (C, B, A)])
def test_a_proposer_completes_the_value_with_the_highest_ballot(order: tuple[bytes, ...]) -> None:
    found = {
        A: promise(ballot(1), b"older"),
        B: promise(),
        C: promise(ballot(2), b"newer"),
    }
    attempt = proposer([A, B, C, b"d", b"e"])
    sent = [attempt.receive(voter, found[voter]) for voter in order][-1]
    assert {request for _, request in sent} == {RingAccept(4, ballot(5), b"newer")}
    for voter in order:
        attempt.receive(voter, RingAccepted(4, ballot(5)))
    assert attempt.outcome == Chosen(b"newer")


def test_a_refused_proposer_ends_and_hears_which_ballot_to_exceed() -> None:
    attempt = proposer([A, B, C])
    refused = Outvoted(4, ballot(5), ballot(7, b"other"))
    assert attempt.receive(A, refused) == []
    assert attempt.outcome == refused
    assert attempt.requests() == []
    for voter in (B, C):
        assert attempt.receive(voter, promise()) == []
    assert attempt.outcome == refused


def test_a_proposer_with_an_old_record_ends_and_hears_the_newer_epoch() -> None:
    attempt = proposer([A, B, C])
    attempt.receive(A, Superseded(4))
    assert attempt.outcome is None
    attempt.receive(A, Superseded(7))
    assert attempt.outcome == Superseded(7)


@pytest.mark.parametrize(
    "late",
    [
        RingPromise(3, ballot(5), NO_BALLOT, b""),
        RingPromise(4, ballot(4), NO_BALLOT, b""),
        Outvoted(3, ballot(5), ballot(9)),
        Outvoted(4, ballot(4), ballot(9)),
        RingAccepted(4, ballot(5)),
    ],
)
def test_answers_to_other_requests_are_ignored(late: VoteAnswer) -> None:
    attempt = proposer([A])
    assert attempt.receive(A, late) == []
    assert attempt.outcome is None
    assert attempt.requests() == [(A, RingPrepare(4, ballot(5)))]


def test_a_late_promise_changes_no_value() -> None:
    attempt = proposer([A, B, C])
    for voter in (A, B):
        attempt.receive(voter, promise())
    assert attempt.receive(C, promise(ballot(3), b"late")) == []
    assert attempt.requests() == [(voter, RingAccept(4, ballot(5), b"mine")) for voter in (A, B, C)]


# --- each rule, and a history that needs it -------------------------------------------------------


def play(history: str) -> dict[int, set[bytes]]:
    """The values that three voters choose in each epoch.

    ``A1>BC``: attempt 1, which process A makes, sends its present request to B, then to C. ``B!``:
    B crashes, and comes back with what was durable. ``B+``: B learns of record 1.
    """
    disks = {name: AcceptorState(0) for name in "ABC"}
    acceptors = {name: RingAcceptor(state) for name, state in disks.items()}
    attempts: dict[str, RingProposer] = {}
    chosen: dict[int, set[bytes]] = {}
    for step in history.split():
        name = step[0]
        if step[1] == "!":
            acceptors[name] = RingAcceptor(disks[name])
            continue
        if step[1] == "+":
            acceptors[name].adopt(1)
            continue
        attempt, _, voters = step.partition(">")
        if attempt not in attempts:
            disks[name], prepare = acceptors[name].new_ballot(NodeId(name.encode()))
            attempts[attempt] = RingProposer(prepare, attempt.encode(), [b"A", b"B", b"C"])
        for voter in voters:
            request = dict(attempts[attempt].requests()).get(voter.encode())
            vote = acceptors[voter].receive(request) if request is not None else None
            if request is None or vote is None:
                continue
            disks[voter] = vote[0] or disks[voter]
            attempts[attempt].receive(voter.encode(), vote[1])
            outcome = attempts[attempt].outcome
            if isinstance(outcome, Chosen):
                chosen.setdefault(request.epoch, set()).add(outcome.value)
    return chosen


RULES = {
    "a majority decides": "A1>A A1>A B2>B B2>B",
    "promises are no acceptances": "A1>AB A1>C B2>AB B2>C",
    "promises are durable": "A1>AB C2>BC B! A1>AB C2>BC",
    "acceptances are durable": "A1>AB A1>AB B! C2>BC C2>BC",
    "a promise is kept": "A1>AB C2>BC C2>BC A1>AB",
    "an acceptance is a promise": "A1>AB B2>AB B2>BC A1>C A3>AC A3>AC",
    "a proposer completes what it finds": "A1>AB A1>AB C2>BC C2>BC",
    "the highest ballot is completed": "A1>AB A1>A B2>BC B2>BC C3>CA C3>CA",
    "a newer voter refuses": "A1>AB A1>AB B+ C2>BC C2>BC",
    "an older voter fetches the record first": "A1>AB A1>AB A+ A2>AC A2>AC C3>CB C3>CB",
    "a ballot is used once": "A1>BC A1>B A! A2>CA A2>CA B3>BA B3>BA",
}


@pytest.mark.parametrize("rule", RULES)
def test_an_epoch_has_one_value(rule: str) -> None:
    assert all(len(values) == 1 for values in play(RULES[rule]).values())


# --- random networks ------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("voters", [1, 3, 5])
def test_random_networks_choose_one_value_and_a_lone_proposer_ends(voters: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(30):
        network = Network(seed, voters)
        network.run(800)
        assert network.attempts_of_a_lone_proposer() <= 10
        seen += network.seen
    assert len(seen) == 5, seen
    assert min(seen.values()) >= 10, seen


def test_random_networks_find_two_values_if_the_proposed_voters_decide(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def voters(network: Network, _epoch: int, proposed: bytes = b"") -> list[bytes]:
        return [bytes([it]) for it in proposed.partition(b" ")[0]] or network.first_voters

    def search() -> None:
        for seed in range(200):
            Network(seed, voters=3).run(800)

    monkeypatch.setattr(Network, "voters", voters)
    with pytest.raises(TwoValues):
        search()
