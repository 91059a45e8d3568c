"""A read leaves a value of an earlier ballot as it is, if all owners hold it."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos.operation import ALL_OWNERS_SECONDS
from dynamokv.records.keys import atomic_name
from dynamokv.records.registers import Register
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, Promise, ballot_of
from tests.protocol.extensions.leases.leasing import Leasing, holding, replies, without_one
from tests.protocol.extensions.paxos.coordinating import elsewhere, prepare_in
from tests.protocol.extensions.paxos.requests import read
from tests.protocol.single_node import ELSE, NOW, reply, sent

EARLIER = ballot_of(0, 1, ELSE)
VALUE = elsewhere(EARLIER, b"\0value")


def with_majority(lone, held=VALUE):
    """The id of a read, and its effects once the first peer agrees."""
    lone.hold(held, lone.name_)
    id = prepare_in(lone.ask(read())).id
    lone.durable()
    return id, lone.agree(id)


def test_a_value_that_all_owners_hold_is_not_written_again():
    lone = Leasing()
    for _ in range(2):
        id, effects = with_majority(lone)
        assert effects == []
        assert reply(lone.agree(id, peer=1)).content == b"\0value"
        assert lone.store.newest(lone.key) == VALUE


@pytest.mark.parametrize("last", ["differs", "refuses", "is late"])
def test_otherwise_it_is_proposed(last):
    lone = Leasing()
    id, _ = with_majority(lone)
    answer = Promise(id, [b""]) if last == "differs" else m.Refused(id, m.RefusedReason.STORAGE, "")
    is_late = last == "is late"
    effects = lone.after(ALL_OWNERS_SECONDS) if is_late else lone.receive(lone.peers[1], answer)
    assert (bool(sent(Accept, effects)), replies(effects)) == (True, [])


def test_an_expiry_is_proposed_though_all_owners_agree():
    lone = Leasing()
    register = Register(EARLIER, NOW, 0, 0, b"", b"\0value")._replace(expires_ms=1)
    id, _ = with_majority(lone, elsewhere(EARLIER, b"", register=register))
    assert sent(Accept, lone.agree(id, peer=1))


@pytest.mark.parametrize("case", ["down", "no leases"])
def test_a_read_does_not_wait_for_all_owners_in_vain(case):
    lone = Leasing(read_lease=0) if case == "no leases" else Leasing()
    if case == "down":
        lone.step(e.PeerDown(lone.peers[1]))
    assert sent(Accept, with_majority(lone)[1])


@pytest.mark.parametrize("surprise", ["", "other value", "written meanwhile", "owner away"])
def test_a_coordinators_answer_to_a_read_settles_the_same_own_record(surprise):
    lone = without_one() if surprise == "owner away" else holding()
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    name = lone.name_ = next(it for it in names if lone.owners_of(it)[0] != lone.me)
    [(first, request)] = sent(m.AtomicRequest, lone.ask(read())).items()
    if surprise == "written meanwhile":
        lone.replicate(VALUE, lone.state.ring.locate(name)[0])
        lone.durable()
    lone.hold(VALUE, name)
    content = b"\0other" if surprise == "other value" else b"\0value"
    assert reply(lone.receive(first, m.AtomicDone(request.id, True, NOW, content, 0)))
    assert lone.has_copy(name) == (not surprise)
