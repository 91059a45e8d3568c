"""What a node has promised, and its own terms."""

from __future__ import annotations

from dynamokv.protocol.extensions.paxos.terms import NodeTerms
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored.keys import TERMS
from tests.protocol.fakes import Store

ACTOR, OTHER = Actor(b"actor 01"), Actor(b"actor 02")


def terms_on(store: Store, now: int = 50) -> NodeTerms:
    terms = NodeTerms(store)
    terms.load(now, sure=True)
    return terms


def test_promises_are_known_after_a_restart() -> None:
    store = Store()
    terms = terms_on(store)
    assert terms.promised_in(3, 1) == b""
    term = atomic.term_of(1, 7, OTHER)
    rows = terms.promise(3, term)
    store.disk.apply(rows, sync=True)
    assert terms_on(store).promised_in(3, 1) == term
    assert terms_on(store).promise(3, term) == [], "it is durable already"


def test_a_promise_is_written_until_it_is_durable() -> None:
    terms, term = terms_on(Store()), atomic.term_of(1, 7, OTHER)
    assert terms.promise(3, term) == terms.promise(3, term) != []


def test_an_own_term_is_above_all_promises() -> None:
    terms = terms_on(Store())
    own = terms.own(3, 1, ACTOR)
    assert terms.own(3, 1, ACTOR) == own
    terms.promise(3, atomic.next_term(1, own, OTHER))
    assert terms.own(3, 1, ACTOR) > terms.promised_in(3, 1) > own


def test_an_own_term_belongs_to_one_version_of_the_partition() -> None:
    terms = terms_on(Store())
    assert terms.own(3, 2, ACTOR) > terms.own(3, 1, ACTOR)


def test_after_giving_up_the_next_own_term_is_higher() -> None:
    terms = terms_on(Store())
    rival = atomic.term_of(1, 9, OTHER)
    terms.give_up(3, rival)
    terms.give_up(3, b"")
    assert terms.own(3, 1, ACTOR) > rival


def test_without_its_promises_a_node_refuses_all_terms_so_far() -> None:
    store = Store()

    store.disk.apply([(TERMS + bytes(2), atomic.term_of(1, 7, OTHER))], sync=True)
    store.disk.damaged.add(TERMS + bytes(2))
    terms = terms_on(store, now=50)
    assert terms.promised_in(5, 1) > atomic.term_of(1, 50, OTHER)
    assert terms.own(5, 1, ACTOR) == atomic.term_of(1, 51, ACTOR)
