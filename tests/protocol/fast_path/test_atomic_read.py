"""Atomic reads that the fast path must leave to the general one."""

from __future__ import annotations

from dynamokv.protocol.fast_path.atomic_read import FastAtomicRead
from dynamokv.protocol.fast_path.atomic_write import FastAtomicWrite
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from tests.protocol.extensions.paxos import requests
from tests.protocol.extensions.paxos.coordinating import Coordinator
from tests.protocol.fast_path.test_ordinary_keys import CLIENT
from tests.protocol.single_node import sent


def test_a_value_that_expires_during_a_read_is_removed_by_a_write():
    one = Coordinator()
    one.put(requests.write(ttl_ms=1))
    request = requests.read(id=9, version=one.state.ring.version, names=[one.name_])
    [(peer, prepare)] = sent(atomic.Prepare, one.receive(CLIENT, request)).items()
    assert type(one.node.pending.operations[prepare.id]) is FastAtomicRead
    one.state.clock.jump(10)
    assert sent(atomic.Accept, one.receive(peer, m.DigestMatch(prepare.id)))


def test_a_clients_read_behind_an_undecided_write_takes_the_general_path():
    one = Coordinator()
    one.put()
    one.node.request(77, requests.write(names=[one.name_]))
    one.receive(CLIENT, requests.read(id=9, version=one.state.ring.version, names=[one.name_]))
    write, read = one.node.pending.operations.values()
    assert type(write) is FastAtomicWrite
    assert type(read) is not FastAtomicRead
