"""What a node has promised, and its own ballots."""

from __future__ import annotations

from dynamokv.protocol.extensions.paxos.ballots import NodeBallots
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored.keys import BALLOTS
from tests.protocol.fakes import Store

ACTOR, OTHER = Actor(b"actor 01"), Actor(b"actor 02")


def ballots_on(store: Store, now: int = 50) -> NodeBallots:
    ballots = NodeBallots(store)
    ballots.load(now, sure=True)
    return ballots


def test_promises_are_known_after_a_restart() -> None:
    store = Store()
    ballots = ballots_on(store)
    assert ballots.promised_in(3, 1) == b""
    ballot = atomic.ballot_of(1, 7, OTHER)
    rows = ballots.promise(3, ballot)
    store.disk.apply(rows, sync=True)
    assert ballots_on(store).promised_in(3, 1) == ballot
    assert ballots_on(store).promise(3, ballot) == [], "it is durable already"


def test_a_promise_is_written_until_it_is_durable() -> None:
    ballots, ballot = ballots_on(Store()), atomic.ballot_of(1, 7, OTHER)
    assert ballots.promise(3, ballot) == ballots.promise(3, ballot) != []


def test_an_own_ballot_is_above_all_promises() -> None:
    ballots = ballots_on(Store())
    own = ballots.own(3, 1, ACTOR)
    assert ballots.own(3, 1, ACTOR) == own
    ballots.promise(3, atomic.next_ballot(1, own, OTHER))
    assert ballots.own(3, 1, ACTOR) > ballots.promised_in(3, 1) > own


def test_an_own_ballot_belongs_to_one_version_of_the_partition() -> None:
    ballots = ballots_on(Store())
    assert ballots.own(3, 2, ACTOR) > ballots.own(3, 1, ACTOR)


def test_after_giving_up_the_next_own_ballot_is_higher() -> None:
    ballots = ballots_on(Store())
    rival = atomic.ballot_of(1, 9, OTHER)
    ballots.give_up(3, rival)
    ballots.give_up(3, b"")
    assert ballots.own(3, 1, ACTOR) > rival


def test_without_its_promises_a_node_refuses_all_ballots_so_far() -> None:
    store = Store()

    store.disk.apply([(BALLOTS + bytes(2), atomic.ballot_of(1, 7, OTHER))], sync=True)
    store.disk.damaged.add(BALLOTS + bytes(2))
    ballots = ballots_on(store, now=50)
    assert ballots.promised_in(5, 1) > atomic.ballot_of(1, 50, OTHER)
    assert ballots.own(5, 1, ACTOR) == atomic.ballot_of(1, 51, ACTOR)
