"""Changes of stored indexes, beside writes and callers that are late at the worst moment."""

from contextlib import contextmanager, suppress

import pytest

from dynamokv import Indeterminate, Index, IndexNotReady, UsageError
from dynamokv.api.indexes.index_lifecycle import create_index, drop_index
from dynamokv.api.plumbing import drivers
from dynamokv.testing import Ring
from dynamokv.wire.messages import Scan
from dynamokv.wire.messages.atomic import Accept, AcceptAll, AtomicRequest
from dynamokv.wire.messages.probes import PROBES
from dynamokv.wire.messages.votes import RingAccept
from tests.support.handles import scope_of, session_of

pytestmark = pytest.mark.slow

CITY, HOME = (Index("place", field=it, unique=True) for it in ("city", "home"))
"""Unique, so that a query reads each entry, and none that has ended can find an item."""

ADA = {"city": "Rome", "home": "Rome"}


@contextmanager
def losing(member, is_lost):
    """Meanwhile, these messages do not reach a member. Probes do, so nobody is down."""
    core = member.session.process.core
    receive = core.receive

    def receive_others(peer, message):
        return (
            [] if is_lost(message) and not isinstance(message, PROBES) else receive(peer, message)
        )

    core.receive = core.router.receive = receive_others
    yield
    core.receive = core.router.receive = receive


def in_rome(users):
    return [it.key for it in users.query("place", "Rome")]


def frozen(kv, change, subject, *stops):
    """Run ``create_index`` or ``drop_index`` up to each of these requests in turn, and freeze it
    before the last. Returns what runs the rest."""
    session = session_of(kv)
    call = change(session, scope_of(kv.atomic("users")), subject, 60, None)
    step = next(call)

    def advance():
        nonlocal step

        def only_this():
            return (yield step)

        step = call.send(drivers.run(session, only_this()))

    def finish():
        with suppress(StopIteration, UsageError):
            while True:
                advance()

    for stop in stops:
        while not any(map(stop, step if type(step) is list else [step])):
            advance()
    return finish


def reads_catalog(request):
    return type(request) is AtomicRequest and b"dynamokv.catalog" in request.names[0]


def adds_entry(request):
    return type(request) is AtomicRequest and b"dynamokv.indexes" in request.names[0]


def lists_entries(request):
    return type(request) is Scan and b"dynamokv.indexes" in request.prefix


def test_a_writer_that_knows_no_index_keeps_the_expiry_of_the_entry():
    with Ring(3, partitions=1) as ring:
        users = ring[0].atomic("users")
        users.put("ada", ADA, ttl=1)
        users.create_index(CITY)
        assert ring[1].atomic("users").expire("ada", 60)
        ring.advance(7)
        assert in_rome(users) == ["ada"]


def test_a_build_sees_a_proposal_that_has_reached_only_an_absent_owner():
    with Ring(3, partitions=1) as ring:
        first, second, third = ring.owners("any")
        first.atomic("users").put("bob", {})

        def is_accept(message):
            return isinstance(message, (Accept, AcceptAll))

        with losing(second, is_accept), losing(third, is_accept), pytest.raises(Indeterminate):
            first.atomic("users").put("ada", ADA, timeout=0.2)
        ring.crash(first)
        with suppress(IndexNotReady):
            second.atomic("users").create_index(CITY, timeout=5)
        ring.heal()
        users = first.atomic("users")
        users.create_index(CITY)
        assert users.get("ada") == ADA
        assert in_rome(users) == ["ada"]


def test_a_proposer_that_has_not_heard_of_the_fence_cannot_write_behind_the_build():
    with Ring(4, n=3, partitions=1) as ring:
        first, second, _ = ring.owners("any")
        first.atomic("users").put("bob", {})

        def is_about_the_ring(message):
            return hasattr(message, "topology") or isinstance(message, RingAccept)

        with losing(first, is_about_the_ring):
            with suppress(IndexNotReady):
                second.atomic("users").create_index(CITY, timeout=2)
            assert second.session.process.state.ring.fences
            assert not first.session.process.state.ring.fences
            with suppress(Indeterminate):
                first.atomic("users").put("ada", ADA, timeout=1)
        users = first.atomic("users")
        if users.indexes()[0].state != "ready":  # a further build would mend a missing entry
            users.create_index(CITY)
        assert in_rome(users) == ["ada"] * (users.get("ada") == ADA)


def test_a_frozen_builder_does_not_finish_a_later_index_of_the_same_name():
    with Ring(3, partitions=1) as ring:
        users = ring[0].atomic("users")
        users.put("ada", {"city": "Oslo", "home": "Rome"})
        first = frozen(ring[1], create_index, CITY, adds_entry, reads_catalog)
        users.drop_index("place")
        second = frozen(ring[2], create_index, HOME, adds_entry)
        first()
        with pytest.raises(IndexNotReady):
            in_rome(users)
        second()
        assert in_rome(users) == ["ada"]


def test_a_frozen_drop_deletes_no_entry_of_a_later_index_of_the_same_name():
    with Ring(3, partitions=1) as ring:
        users = ring[0].atomic("users")
        users.put("ada", ADA)
        users.create_index(CITY)
        finish = frozen(ring[1], drop_index, "place", lists_entries, reads_catalog)
        users.create_index(HOME)
        finish()
        assert in_rome(users) == ["ada"]
