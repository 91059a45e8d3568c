"""A copy is the result of a quorum read, and goes before its record changes."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.extensions.leases.replies import reply_from
from dynamokv.protocol.fast_path.get import FastGet
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, name_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import (
    Prepare,
    PrepareAll,
    ballot_of,
    decode_outcome,
    encode_call,
)
from dynamokv.wire.messages.read_leases import CopiesDropped, DropCopies, WritesSettled
from tests.protocol.extensions.leases.leasing import NEW, OLD, Leasing, digests, holding, replies
from tests.protocol.extensions.paxos.coordinating import elsewhere
from tests.protocol.extensions.paxos.requests import delete, read, write
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NAME,
    get_request,
    only,
    reply,
    sent,
)

OTHER_NAME = name_of(b"", b"other")


def test_a_copy_gives_what_the_quorum_gave_without_a_message():
    lone = Leasing()
    lone.hold(OLD)
    lone.grant(lone.ask_for_leases())
    asked = reply(lone.receive(*lone.begin_read()))
    (effect,) = lone.get()
    assert effect.message._replace(replicas=[]) == asked._replace(replicas=[])
    assert set(effect.message.replicas) == {lone.me, *lone.peers}


def test_a_read_on_the_fast_path_makes_a_copy_too():
    lone = holding()
    lone.state.peers.returned.clear()
    lone.state.peers.slow.clear()
    peer, same = lone.begin_read(OTHER_NAME)
    assert type(lone.node.pending.operations[same.id]) is FastGet
    lone.receive(peer, same)
    assert lone.has_copy(OTHER_NAME)


def test_a_client_is_answered_from_the_copy():
    lone = holding()
    (effect,) = lone.receive(CLIENT, get_request(id=9, sealed=False))
    assert (effect.peer, effect.message.id, effect.message.records) == (CLIENT, 9, [OLD])
    assert sent(m.Fetch, lone.receive(CLIENT, get_request(OTHER_NAME, id=10)))


def test_no_copy_answers_a_client_whose_batch_has_keys_of_different_owners(monkeypatch):
    """Its topology is old. The reply would name the owners of the first key for all."""
    lone = holding()
    monkeypatch.setattr(type(lone.state.ring), "locate_all", lambda *_: ([lone.row] * 2, None))
    assert lone.node.read_leases.local.read(e.Origin(CLIENT, 9), get_request(NAME, NAME)) is None
    assert lone.node.read_leases.local.read(e.Origin(e.LOCAL, 9), get_request(NAME))


def test_an_absent_key_has_a_copy_too():
    lone = holding()
    assert lone.read(OTHER_NAME) == b""
    assert reply(lone.get(NAME, OTHER_NAME)).records == [OLD, b""]


@pytest.mark.parametrize(("level", "is_local"), [(1, True), (2, True), (3, False), (255, False)])
def test_copies_serve_a_majority_and_less(level, is_local):
    assert bool(replies(holding().get(level=level))) is is_local


def test_a_read_of_less_than_a_majority_makes_no_copy():
    lone = holding()
    lone.get(OTHER_NAME, level=Consistency.ONE)
    assert not lone.has_copy(OTHER_NAME)


def test_copies_that_exceed_an_answer_are_read_as_usual(monkeypatch):
    lone = holding()
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", len(OLD))
    assert sent(m.Fetch, lone.get())


@pytest.mark.slow
def test_a_worker_without_a_topology_gets_no_reply():
    lone = holding()
    worker = ProcessState(Settings(), lone.state.clock, lone.state.rng)
    assert reply_from(lone.table, worker, 1, get_request()) is None


def test_a_write_drops_the_copy_before_it_is_durable():
    lone = holding()
    lone.replicate(NEW)
    assert not lone.has_copy()


def test_a_read_that_a_write_has_overtaken_makes_no_copy():
    lone = holding()
    confirmation = lone.begin_read(OTHER_NAME)
    lone.replicate(NEW, lone.state.ring.locate(OTHER_NAME)[0])
    lone.receive(*confirmation)
    assert not lone.has_copy(OTHER_NAME)


def test_a_result_that_the_holder_lacks_makes_no_copy():
    lone = holding()
    peer, same = lone.begin_read(OTHER_NAME)
    assert reply(lone.receive(peer, m.Fetched(same.id, [NEW]))).records == [NEW]
    assert not lone.has_copy(OTHER_NAME)


def test_a_record_that_has_become_unreadable_makes_no_copy():
    lone = holding()
    confirmation = lone.begin_read(OTHER_NAME)
    lone.store.disk.damaged.add(lone.state.ring.locate(OTHER_NAME)[0])
    lone.receive(*confirmation)
    assert not lone.has_copy(OTHER_NAME)


def test_a_read_from_before_a_new_generation_makes_no_copy():
    lone = holding(hedge_after=1)
    confirmation = lone.begin_read(OTHER_NAME)
    lone.renew(generation=2)
    assert replies(lone.receive(*confirmation))
    assert not lone.has_copy(OTHER_NAME)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_holder_that_lacks_a_write_drops_its_copy_and_distrusts_its_reads(is_damaged):
    lone = holding()
    confirmation = lone.begin_read(OTHER_NAME)
    if is_damaged:
        lone.store.disk.damaged.add(lone.row)
    effects = lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    lone.receive(*confirmation)
    assert only(CopiesDropped, effects).id == 5
    assert (lone.has_copy(), lone.has_copy(OTHER_NAME)) == (False, False)


def test_a_holder_that_has_the_record_keeps_its_copy():
    lone = holding()
    assert only(CopiesDropped, lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(OLD))))
    assert lone.has_copy()
    lone.receive(lone.peers[0], DropCopies(6, [], []))
    assert not lone.has_copy()


def test_a_member_without_copies_confirms_at_once():
    lone = Leasing()
    assert only(CopiesDropped, lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW))))


def test_a_watch_that_is_ahead_of_the_holder_drops_its_copy():
    lone = holding()
    keys = lone.node.polls.keys
    watch = keys.subscribe(object(), 1, NAME)
    watch.subscribers.clear()
    keys._show(watch, NEW, lone.state.clock.monotonic())
    assert not lone.has_copy()


@pytest.mark.slow
def test_reads_make_few_copies_until_hits_have_earned_more():
    lone = holding()
    names = [name_of(b"", b"%d" % number) for number in range(400)]

    def copies_after_reading():
        for name in names:
            lone.read(name)
        return sum(map(lone.has_copy, names))

    assert 100 < copies_after_reading() < 200
    for _ in range(300):
        lone.read()
    lone.renew()
    assert copies_after_reading() == len(names)


# --- notices


def notice(lone, found=NEW, key=None, **changes):
    message = WritesSettled(lone.state.load.queue_delay.run_id, [key or lone.row], digests(found))
    lone.receive(lone.peers[0], message._replace(**changes))


PROPOSED = elsewhere(ballot_of(1, 2**62, ELSE), b"\0value")


@pytest.mark.parametrize(
    ("is_read", "change", "restores"),
    [
        (True, {}, True),
        (True, {"run": 1}, False),
        (True, {"found": OLD}, False),
        (False, {}, False),
    ],
)
def test_a_notice_restores_the_copy_of_an_atomic_key_that_had_one(is_read, change, restores):
    lone = holding()
    lone.put()
    if is_read:
        lone.read_atomic()
    lone.replicate(PROPOSED, lone.key)
    lone.durable()
    notice(lone, **{"key": lone.key, "found": lone.store.rows[lone.key], **change})
    assert lone.has_copy(lone.name_) is restores


def test_a_coordinator_restores_its_own_copy_when_it_answers():
    lone = holding()
    lone.put()
    lone.read_atomic()
    lone.put()
    assert lone.has_copy(lone.name_)


# --- atomic keys


def test_an_atomic_key_is_read_from_its_copy_with_its_version():
    lone = holding()
    written = lone.put()
    assert not lone.has_copy(lone.name_)
    lone.read_atomic()
    (effect,) = lone.step(e.Request(1, read(names=[lone.name_])))
    assert effect.message == written
    lone.put(delete())
    batch = m.AtomicBatch(0, 0, 5000, [lone.name_], [encode_call(read())])
    (outcome,) = reply(lone.step(e.Request(1, batch))).outcomes
    assert decode_outcome(1, outcome) == m.AtomicDone(1, False, 0, b"", 0)


def test_a_read_that_has_failed_at_a_holder_brings_it_the_ballot():
    lone = holding()
    lone.put()
    lone.read_atomic()
    lone.lease_to(lone.peers[0])
    assert set(sent(Prepare, lone.ask(read(again=True)))) == set(lone.peers)


def test_a_write_is_never_answered_from_a_copy():
    lone = holding()
    lone.put()
    lone.read_atomic()
    batch = m.AtomicBatch(0, 0, 5000, [lone.name_], [encode_call(write())])
    assert not replies(lone.step(e.Request(1, batch)))


def test_the_expiry_of_an_atomic_key_has_to_be_decided():
    lone = holding()
    lone.put(write(ttl_ms=100))
    lone.read_atomic()
    lone.wait(0.1)
    assert lone.has_copy(lone.name_)
    assert sent(PrepareAll, lone.step(e.Request(1, read(names=[lone.name_]))))


def test_a_lock_has_no_copy():
    lone = holding()
    name = atomic_name(LEASE_BUCKET.encode(), b"job")
    lone.state.leases.copies.after_read(
        lone.state.clock.monotonic(), [lone.state.ring.locate(name)[0]], [b""], ()
    )
    assert not lone.has_copy(name)
