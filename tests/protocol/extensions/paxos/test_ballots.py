"""What a node has promised, and its own ballots."""

from __future__ import annotations

from types import SimpleNamespace

from dynamokv.protocol.extensions.paxos.acceptor import Acceptor
from dynamokv.protocol.extensions.paxos.proposer import Proposer
from dynamokv.records.keys import BALLOTS
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic
from tests.protocol.fakes import Store

ACTOR, OTHER = Actor(b"actor 01"), Actor(b"actor 02")


def roles_on(store: Store) -> tuple[Acceptor, Proposer, list[int]]:
    """The two roles of a node that starts at time 50, and the versions of its partitions."""
    topology = SimpleNamespace(versions=[1] * 8)
    ring = SimpleNamespace(topology=topology, record=topology)
    acceptor = Acceptor(store, ring)
    acceptor.load(50, is_intact=True)
    proposer = Proposer(acceptor, ring, None, SimpleNamespace(actor=ACTOR))
    return acceptor, proposer, ring.topology.versions


def test_promises_are_known_after_a_restart() -> None:
    store = Store()
    acceptor, _, _ = roles_on(store)
    assert acceptor.promised(3) == b""
    ballot = atomic.ballot_of(1, 7, OTHER)
    rows = acceptor.promise(3, ballot)
    store.disk.apply(rows, sync=True)
    assert roles_on(store)[0].promised(3) == ballot
    assert roles_on(store)[0].promise(3, ballot) == [], "it is durable already"


def test_a_promise_is_written_until_it_is_durable() -> None:
    acceptor, ballot = roles_on(Store())[0], atomic.ballot_of(1, 7, OTHER)
    assert acceptor.promise(3, ballot) == acceptor.promise(3, ballot) != []


def test_an_own_ballot_is_above_all_promises() -> None:
    acceptor, proposer, _ = roles_on(Store())
    own = proposer.ballot(3)
    assert proposer.ballot(3) == own
    acceptor.promise(3, atomic.next_ballot(1, own, OTHER))
    assert proposer.ballot(3) > acceptor.promised(3) > own


def test_an_own_ballot_belongs_to_one_version_of_the_partition() -> None:
    _, proposer, versions = roles_on(Store())
    before = proposer.ballot(3)
    versions[3] = 2
    assert proposer.ballot(3) > before


def test_after_giving_up_the_next_own_ballot_is_higher() -> None:
    _, proposer, _ = roles_on(Store())
    rival = atomic.ballot_of(1, 9, OTHER)
    proposer.on_rival(3, rival)
    proposer.on_rival(3, b"")
    assert proposer.ballot(3) > rival


def test_without_its_promises_a_node_refuses_all_ballots_so_far() -> None:
    store = Store()

    store.disk.apply([(BALLOTS + bytes(2), atomic.ballot_of(1, 7, OTHER))], sync=True)
    store.disk.damaged.add(BALLOTS + bytes(2))
    acceptor, proposer, _ = roles_on(store)
    assert acceptor.promised(5) > atomic.ballot_of(1, 50, OTHER)
    assert proposer.ballot(5) == atomic.ballot_of(1, 51, ACTOR)
