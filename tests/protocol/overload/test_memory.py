"""A member whose memory is full refuses new data, and nothing else."""

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.ports import Bound
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing import progress
from dynamokv.protocol.overload.memory import (
    CATALOG_SLACK_BYTES,
    any_grows,
    atomic_grows,
    memory_full,
)
from dynamokv.records.intents import INTENT, Release
from dynamokv.records.keys import CATALOG_BUCKET, LEASE_BUCKET, RECEIPT_BUCKET, atomic_name, row_key
from dynamokv.records.registers import Register
from dynamokv.records.set_values import SET_HEADER
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import (
    BALLOT_BYTES,
    INTEGER,
    Action,
    AtomicBatch,
    AtomicRequest,
    encode_call,
    increment,
)
from tests.protocol.extensions.paxos.requests import commit, hold, release
from tests.protocol.repair.range_transfer.copying import NEW, Copying
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    NOW,
    SingleNode,
    failed,
    of,
    only,
    put_request,
    record,
    reply,
    sent,
)

BOUND = Bound.of("memory", "memory_bytes_max", 1 << 20)
FULL = memory_full("a:1", BOUND)
ADVICE = f"{FULL.text}; or add members"
KEY, LOCK = atomic_name(b"", b"key"), atomic_name(LEASE_BUCKET.encode(), b"key")


def full(*count, **settings):
    member = SingleNode(*count, **settings)
    member.state.health.on_bound(memory_full("a:1", BOUND))
    return member


def test_a_put_is_refused_before_anything_is_written_or_sent():
    member = full(1, n=1)
    effects = member.put(level=1)
    assert (len(effects), failed(effects)) == (1, m.FailedCode.OVERLOADED)
    assert "memory_bytes_max=1,048,576" in reply(effects).detail
    assert member.state.counters["overloaded_memory"] == 1
    assert member.state.health.writable


def atomic(name, content, action=Action.WRITE):
    return AtomicRequest(0, 1, 5000, [name], action, content, 0, 0, False, b"", False)


@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_write_is_offered_to_every_other_owner_however_many_were_refused(is_atomic):
    """One full member failed the writes of its own process, although the others had room."""
    member = full()
    request = atomic(KEY, b"1") if is_atomic else put_request()
    for ticket in range(50):
        effects, asked = member.step(e.Request(ticket, request)), set()
        while not of(e.Reply, effects):
            [(peer, message)] = sent(type(request), effects).items()
            asked.add(peer)
            refusal = m.Failed.because(message.id, m.FailedCode.OVERLOADED, ADVICE, m.NO_ROOM)
            effects = member.receive(peer, refusal)
        assert (asked, failed(effects)) == ({*member.peers}, m.FailedCode.OVERLOADED)


def test_the_put_of_another_process_is_refused_and_not_passed_on():
    member = full()
    effects = member.receive(member.peers[0], put_request(id=7))
    assert (len(effects), only(m.Failed, effects).detail) == (1, ADVICE)


@pytest.mark.parametrize(
    ("value", "seen", "is_refused"),
    [
        (bytes(100), None, False),
        (bytes(101), None, True),
        (bytes(100), NOW - 9, False),
        (bytes(1), NOW - 10, True),
        (SET_HEADER + bytes(120), NOW - 9, False),
    ],
    ids=["as long", "longer", "with its context", "a sibling", "a removal from a set"],
)
def test_a_put_passes_if_it_is_no_longer_than_what_it_replaces(value, seen, is_refused):
    member = full()
    member.hold(record((ELSE, NOW - 9, bytes(100))))
    effects = member.put(value, contexts=seen and [member.token(record((ELSE, seen, b"")))])
    assert member.state.counters["overloaded_memory"] == is_refused
    assert bool(of(e.Write, effects)) is not is_refused


def test_a_bad_context_is_refused_as_such():
    member = full()
    member.put(contexts=[b"bad"])
    assert member.state.counters["contexts_refused"] == 1


@pytest.mark.parametrize(
    ("request_", "is_refused"),
    [
        (atomic(KEY, bytes(9)), False),
        (atomic(KEY, bytes(10)), True),
        (atomic(KEY, increment(1, 0), Action.INCREMENT), False),
        (hold(bytes(9)), False),
        (hold(bytes(10)), True),
        (atomic(KEY, INTENT + bytes(9), Action.HOLD), False),
        (commit()._replace(content=bytes(16)), False),
        (release(Release.APPLY)._replace(content=bytes(16)), False),
    ],
    ids=["as long", "longer", "increment", "hold", "longer hold", "bad hold", "commit", "release"],
)
def test_an_atomic_write_passes_if_it_does_not_grow(request_, is_refused):
    member = full(1, n=1)
    register = Register(bytes(BALLOT_BYTES), 1, 0, 0, b"", INTEGER + bytes(8))
    member.hold(record((ELSE, NOW - 9, register.encode())), KEY)
    member.step(e.Request(1, request_))
    assert member.state.counters["overloaded_memory"] == is_refused


@pytest.mark.parametrize(
    ("version", "content", "is_refused"),
    [
        (NOW, bytes(500), True),
        (NOW - 1, bytes(500), False),
        (1, hold(bytes(500)).content, True),
        (1, hold(bytes(500), is_committed=True).content, False),
        (1, hold(b"", old=bytes(500)).content, False),
        (1, INTENT + bytes(500), True),
    ],
    ids=["write", "release", "hold", "commit", "hold of a delete", "bad hold"],
)
def test_a_replica_that_lacks_an_atomic_key_refuses_only_new_data(version, content, is_refused):
    register = Register(bytes(BALLOT_BYTES), version, 0, 0, b"", content)
    assert (
        any_grows([row_key(0, KEY)], [record((ELSE, NOW, register.encode()))], {}.get) == is_refused
    )


def test_a_delete_passes():
    request = put_request()._replace(delete=True, values=[b""])
    assert of(e.Write, full().step(e.Request(1, request)))


@pytest.mark.parametrize(
    ("held", "purpose", "is_stored"),
    [(0, m.CALL, False), (990, m.CALL, True), (0, m.REPAIR, True)],
    ids=["new", "overwrite", "repair"],
)
def test_a_replica_refuses_only_new_writes_that_grow(held, purpose, is_stored):
    member = full()
    if held:
        member.hold(record((ELSE, NOW - 9, bytes(held))))
    key, written = member.state.ring.locate(NAME)[0], record((ELSE, NOW - 5, bytes(1000)))
    effects = member.receive(member.peers[0], m.Replicate(7, 1, 5000, [key], [written], purpose))
    assert bool(of(e.Write, effects)) is is_stored
    assert is_stored or only(m.Refused, effects)[2:] == (ADVICE, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "content", "is_refused"), [(KEY, b"1", True), (KEY, b"", False), (LOCK, b"1", False)]
)
def test_of_atomic_calls_deletes_and_locks_pass(name, content, is_refused):
    member = full(1, n=1)
    member.step(e.Request(1, atomic(name, content)))
    assert member.state.counters["overloaded_memory"] == is_refused


@pytest.mark.parametrize("beyond", [0, 1])
def test_a_catalog_of_indexes_may_grow_a_little(beyond):
    """The drop of an index, which frees room, was refused for marking it there."""
    member, name = full(1, n=1), atomic_name(CATALOG_BUCKET, b"users")
    member.step(e.Request(1, atomic(name, bytes(CATALOG_SLACK_BYTES + beyond))))
    assert member.state.counters["overloaded_memory"] == beyond


@pytest.mark.parametrize("content", [b"", b"value"])
def test_an_atomic_batch_is_taken_apart_if_it_adds_data(content):
    member, calls = full(), [encode_call(atomic(KEY, content))]
    effects = member.receive(member.peers[0], AtomicBatch(7, 1, 5000, [KEY], calls))
    failure = only(m.Failed, effects)
    assert failure.code == m.FailedCode.REGROUP
    assert failure.no_room == bool(content)


def test_a_newcomer_says_that_its_partitions_wait_for_memory():
    newcomer = Copying()
    newcomer.state.health.on_bound(FULL)
    assert progress.changes(newcomer.node.life)[NEW.hex()]["blocked_by"] == ADVICE


def writes_that_grow(member):
    """Of a coordinator, of a coordinator of atomic keys, and of a replica."""
    key, written = member.state.ring.locate(NAME)[0], record((ELSE, NOW - 5, bytes(1000)))
    yield e.Request(1, put_request(level=1))
    yield e.Request(2, atomic(KEY, b"1"))
    yield e.Received(member.me, m.Replicate(7, 1, 5000, [key], [written]))


def test_a_write_over_an_unreadable_row_is_refused_like_any_other(monkeypatch):
    """A replica raised, and a coordinator took a new actor id for each refused write."""

    def newest(key):
        raise CorruptionError("damaged")

    member = full(1, n=1)
    monkeypatch.setattr(member.store, "newest", newest)
    for event in writes_that_grow(member):
        member.step(event)
    assert (member.state.counters["overloaded_memory"], member.state.dots.actor) == (3, ACTOR)


def test_the_store_may_report_room_in_the_middle_of_a_refusal(monkeypatch):
    """It does so on a thread of its own."""
    member = full(1, n=1)
    state = member.state
    monkeypatch.setattr(
        member.store, "newest", lambda key: setattr(state.health, "memory_full", None)
    )
    for event in writes_that_grow(member):
        state.health.on_bound(FULL)
        member.step(event)
    assert state.counters["overloaded_memory"] == 3


@pytest.mark.parametrize("no_room", [False, True])
def test_a_failure_says_whether_an_owner_had_no_room(no_room):
    member = SingleNode()
    for peer, message in sent(m.Replicate, member.put()).items():
        cause = m.NO_ROOM if no_room else m.NO_CAUSE
        effects = member.receive(peer, m.Refused(message.id, m.RefusedReason.STORAGE, "", cause))
    assert (reply(effects).code, reply(effects).no_room) == (m.FailedCode.INDETERMINATE, no_room)


def test_a_failure_says_that_the_coordinator_had_no_room():
    member = SingleNode()
    member.put()
    failure = reply(member.durable(failing="any text"))
    assert failure.no_room
    assert "any text; or add members" in failure.detail


@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.parametrize(("items", "is_refused"), [(b"\x83", True), (b"\x84", False)])
def test_of_receipts_only_that_of_a_delete_passes(items, is_refused, is_held):
    name, content = atomic_name(RECEIPT_BUCKET, b"id"), b"\0" + items + bytes(200)
    request = hold(content) if is_held else atomic(name, content)
    register = Register(bytes(BALLOT_BYTES), NOW, 0, 0, b"", request.content)
    keys = [row_key(0, name)]
    assert atomic_grows(request, keys, {}.get) == is_refused
    assert any_grows(keys, [record((ELSE, NOW, register.encode()))], {}.get) == is_refused
