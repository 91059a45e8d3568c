"""Votes on the disk and over the wire: what is written first, repeated, or given up."""

from __future__ import annotations

import math

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.ballots import (
    ATTEMPT_SECONDS,
    REPEAT_SECONDS,
    RIVAL_SECONDS,
    Ballots,
    read_votes,
)
from dynamokv.protocol.membership.agreeing.paxos import AcceptorState
from dynamokv.records import keys as row_keys
from dynamokv.ring import record_codec
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.votes import (
    Outvoted,
    RingAccept,
    RingAccepted,
    RingPrepare,
    RingPromise,
    Superseded,
)
from tests.protocol.membership.changing_ring import ChangingRing, phases, record_of
from tests.protocol.single_node import SingleNode, of, sent
from tests.ring.records import renewed

HIGH = b"\xff" * 8 + bytes(16)


class Voting(SingleNode):
    """A member of three voters, whose background work is quiet."""

    def __init__(self) -> None:
        super().__init__()
        self.durable()

    @property
    def ballots(self) -> Ballots:
        return self.node.life.ballots

    def propose(self, value: bytes = b"value") -> dict[bytes, RingPrepare]:
        """Begin an attempt. Returns what the other voters are asked."""
        effects = self._perform(self.ballots.propose(value))
        assert not sent(RingPrepare, effects), "the ballot is not durable yet"
        (write,) = of(e.Write, effects)
        assert write.synced
        assert write.rows[0][0] == row_keys.VOTES_ROW
        self.store.begin()
        asked: list[e.Effect] = []
        for after in self.store.finish():
            assert not isinstance(after, e.Send)
            asked += self.step(after)
        self.durable()
        return sent(RingPrepare, asked)


def test_a_ballot_is_durable_before_anyone_is_asked() -> None:
    voting = Voting()
    asked = voting.propose()
    assert set(asked) == set(voting.peers)
    assert voting.ballots.is_busy


def test_the_voters_of_the_current_record_decide_on_the_next() -> None:
    """Two proposals with different voters could otherwise both be chosen."""
    voting = Voting()
    proposed = renewed(voting.topology, voters=(voting.state.node_id,))
    asked = voting.propose(codec.encode(record_codec.encode(proposed)))
    assert set(asked) == set(voting.peers)


def test_questions_are_repeated_and_an_attempt_ends() -> None:
    voting = Voting()
    voting.propose()
    answered, silent = voting.peers
    ballot = voting.ballots.acceptor.state.promised
    voting.state.clock.monotonic()
    assert voting.ballots.tick(voting.state.clock.monotonic()) == []
    voting.wait(REPEAT_SECONDS)
    effects = voting.ballots.tick(voting.state.clock.monotonic())
    assert set(sent(RingPrepare, effects)) == {answered, silent}
    voting.wait(ATTEMPT_SECONDS)
    assert voting.ballots.tick(voting.state.clock.monotonic()) == []
    assert not voting.ballots.is_busy
    assert voting.ballots.due == math.inf
    late = voting.receive(answered, RingPromise(1, ballot, b"", b""))
    assert late == [], "it is over"


def test_a_rival_is_given_time_and_outbid() -> None:
    voting = Voting()
    first = next(iter(voting.propose().values())).ballot
    voting.receive(voting.peers[0], Outvoted(1, first, HIGH[:7] + bytes(17)))
    assert voting.ballots.is_busy, "it waits"
    voting.wait(RIVAL_SECONDS)
    voting.ballots.tick(voting.state.clock.monotonic())
    assert not voting.ballots.is_busy
    assert next(iter(voting.propose().values())).ballot > HIGH[:7] + bytes(17)


def test_a_voter_that_knows_more_is_asked_for_it() -> None:
    voting = Voting()
    voting.propose()
    peer = voting.peers[0]
    effects = voting.receive(peer, Superseded(5))
    assert effects == [e.Send(peer, m.KnownEpoch(1))]


def test_a_ballot_of_an_earlier_epoch_begins_nothing() -> None:
    voting = Voting()
    assert voting.ballots.on_ballot_stored(e.BallotStored(RingPrepare(1, HIGH))) == []
    voting.ballots.propose(b"value")
    assert voting.ballots.on_ballot_stored(e.BallotStored(RingPrepare(7, HIGH))) == []


def test_a_vote_is_durable_before_it_is_answered() -> None:
    voting = Voting()
    peer = voting.peers[0]
    for request, kind in (
        (RingPrepare(1, HIGH), RingPromise),
        (RingAccept(1, HIGH, b"value"), RingAccepted),
    ):
        assert sent(kind, voting.receive(peer, request)) == {}
        assert sent(kind, voting.durable(failing="DiskFull")) == {}, "a refused vote is no vote"
        voting.receive(peer, request)
        assert set(sent(kind, voting.durable())) == {peer}
    stored = read_votes(voting.store.rows[row_keys.VOTES_ROW])
    assert stored == AcceptorState(1, HIGH, HIGH, b"value")


def test_refusals_need_no_disk() -> None:
    voting = Voting()
    peer = voting.peers[0]
    voting.receive(peer, RingPrepare(1, HIGH))
    assert set(sent(Outvoted, voting.receive(peer, RingPrepare(1, HIGH[:3])))) == {peer}
    assert set(sent(Superseded, voting.receive(peer, RingPrepare(0, HIGH)))) == {peer}


def test_an_own_attempt_that_its_own_vote_refuses_ends() -> None:
    """Another proposer had a higher ballot promised while this one was being written."""
    voting = Voting()
    voting._perform(voting.ballots.propose(b"value"))
    voting.receive(voting.peers[0], RingPrepare(1, HIGH))
    voting.durable()
    voting.wait(RIVAL_SECONDS)
    voting.ballots.tick(voting.state.clock.monotonic())
    assert not voting.ballots.is_busy


def test_a_closing_member_counts_no_votes() -> None:
    voting = Voting()
    voting.propose()
    voting.state.health.on_closing()
    assert voting.node.life.on_vote_answer(voting.peers[0], Superseded(5)) == []


@pytest.mark.parametrize(
    "row",
    [
        b"junk",
        codec.encode([1, 1, b"", b""]),
        codec.encode([2, 1, b"", b"", b""]),
        codec.encode([1, True, b"", b"", b""]),
        codec.encode(7),
    ],
)
def test_damaged_votes_are_refused(row: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        read_votes(row)


def test_no_votes_are_no_damage() -> None:
    assert read_votes(None) is None


# --- A proposer that ends after its first question leaves a ballot behind, which refuses the next
# proposer once.


@pytest.mark.slow
def test_moves_are_proposed_again_after_a_lost_ballot() -> None:
    """They were planned once for each topology. Without another change, a member that had returned
    waited for its partitions for ever."""
    ring = ChangingRing(5)
    ring.until(ring.settled)
    leader = ring.leader()
    newcomer = ring.start("n6")
    ring.cluster.run_until(lambda: bool(phases(leader)))
    ring.cluster.kill(newcomer)
    ring.cluster.run_until(lambda: not phases(leader))

    record = record_of(leader)
    rival = next(voter for voter in record.voters if voter != leader.state.node_id)
    question = RingPrepare(record.epoch, (99).to_bytes(8) + rival)
    for member in ring.members:
        if member is not leader:
            member.feed(e.Received(rival, question))
    again = ring.back(newcomer)
    ring.until(lambda: again.ready)
    ring.check()


def test_the_ballot_of_an_abandoned_attempt_proposes_nothing() -> None:
    """On a slow disk, it took the place of the next attempt's. If it was outvoted, that one then
    had an empty record chosen, and the ring could never change again."""
    ballots = (node := Voting()).ballots
    (first,) = ballots.propose(b"first")
    ballots.tick(ballots.due)
    (second,) = ballots.propose(b"second")
    assert ballots.on_ballot_stored(first.then) == []
    assert sent(RingPrepare, ballots.on_ballot_stored(second.then))
    ballots.on_answer(node.peers[0], Outvoted(*second.then.prepare, HIGH))
    assert ballots.is_busy
    assert ballots.on_ballot_stored(second.then) == []
