"""An owner reads atomic keys, with peers that are played by hand."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.records.registers import Register
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Durability
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, atomic
from dynamokv.wire.messages.atomic import (
    ALONE,
    Accept,
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    Prepare,
    PrepareAll,
    decode_outcome,
    encode_call,
)
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator, elsewhere, prepare_in
from tests.protocol.extensions.paxos.requests import increment, read, write
from tests.protocol.single_node import NOW, failed, no_reply, only, reply, sent
from tests.ring.records import owned_by, renewed


class Reader(Coordinator):
    """An owner that coordinates none of its keys."""

    def __init__(self) -> None:
        super().__init__()
        names = (atomic_name(b"", b"%d" % number) for number in range(99))
        self.name_ = next(it for it in names if self.owners_of(it)[0] != self.me)
        self.key = self.state.ring.locate(self.name_)[0]
        self.ballot = atomic.ballot_of(self.state.ring.version, 1, OTHER)
        self.promise(self.ballot)
        self.hold(elsewhere(self.ballot, b"\0value"))

    def promise(self, ballot: bytes) -> None:
        """The coordinator of this ballot has prepared the partition."""
        self.receive(
            self.peers[0], Prepare(7, self.state.ring.version, 1_000, ballot, [self.key], [0])
        )
        self.durable()

    def hold(self, record: bytes) -> None:
        self.store.disk.rows[self.key] = record

    def read(self) -> list[Effect]:
        names = [self.name_] * 2
        return self.step(e.Request(1, AtomicBatch(0, 0, 1_000, names, [encode_call(read())] * 2)))

    def read_alone(self) -> list[Effect]:
        return self.step(e.Request(1, read(names=[self.name_])))


def told(effects: list[Effect]) -> list[AtomicDone | None]:
    """What the callers are told; None if the coordinator has to read."""
    done = reply(effects)
    assert isinstance(done, AtomicBatchDone)
    return [None if it == ALONE else decode_outcome(0, it) for it in done.outcomes]


def test_another_owner_confirms_what_this_one_holds() -> None:
    one = Reader()
    prepare = only(PrepareAll, one.read())
    assert (prepare.ballots, prepare.keys) == ([one.ballot], [one.key])
    assert prepare.digests == [records.digest(one.store.newest(one.key))]
    assert [it and it.content for it in told(one.agree(prepare.id))] == [b"\0value"] * 2


def test_the_answer_ends_once_it_is_full() -> None:
    one = Reader()
    one.state.load.large_records.bytes_max = 1
    names = [one.name_, atomic_name(b"", b"other")]
    effects = one.step(e.Request(1, AtomicBatch(0, 0, 1_000, names, [encode_call(read())] * 2)))
    assert [it and it.content for it in told(one.agree(only(PrepareAll, effects).id))] == [
        b"\0value"
    ]


def test_a_read_alone() -> None:
    one = Reader()
    done = reply(one.agree(only(PrepareAll, one.read_alone()).id))
    assert isinstance(done, AtomicDone)
    assert (done.id, done.content) == (1, b"\0value")
    one.state.acceptor.durable.clear()
    assert failed(one.read_alone()) == FailedCode.REPEAT
    asked = one.step(e.Request(1, read(names=[one.name_], again=True)))
    assert set(sent(AtomicRequest, asked)) == {one.owners_of(one.name_)[0]}


def test_a_key_without_a_record_is_absent() -> None:
    one = Reader()
    del one.store.disk.rows[one.key]
    found = told(one.agree(only(PrepareAll, one.read()).id))
    assert found == [AtomicDone(0, False, 0, b"", 0)] * 2


def test_a_write_since_then_is_not_shown() -> None:
    """It may not be decided yet, and had not ended when the read began."""
    one = Reader()
    prepare = only(PrepareAll, one.read())
    one.hold(elsewhere(one.ballot, b"\0next"))
    assert [it and it.content for it in told(one.agree(prepare.id))] == [b"\0value"] * 2


@pytest.mark.parametrize("ballot", [atomic.ballot_of(1, 0, OTHER), atomic.ballot_of(1, 2, OTHER)])
def test_a_value_of_another_ballot_is_left_to_the_coordinator(ballot: bytes) -> None:
    """It has to be proposed again before it is shown."""
    one = Reader()
    one.hold(elsewhere(ballot, b"\0leftover"))
    assert told(one.read()) == [None, None]


def test_a_value_from_before_a_move_is_left_to_the_coordinator() -> None:
    one = Reader()
    one.learn(renewed(one.topology))
    assert told(one.read()) == [None, None]


def test_a_partition_that_was_never_prepared_is_left_to_the_coordinator() -> None:
    one = Reader()
    one.state.acceptor.durable.clear()
    assert told(one.read()) == [None, None]


def test_an_expired_value_is_left_to_the_coordinator() -> None:
    one = Reader()
    wall_ms = one.state.clock.wall_ms()
    register = Register(one.ballot, 1, wall_ms + 500, 0, b"", b"\0value")
    one.hold(elsewhere(one.ballot, b"", register=register))
    assert told(one.agree(only(PrepareAll, one.read()).id)) != [None, None]
    one.wait(0.6)
    assert told(one.agree(only(PrepareAll, one.read()).id)) == [None, None]


def test_without_a_majority_the_coordinator_reads() -> None:
    one = Reader()
    ((first, prepare),) = sent(PrepareAll, one.read()).items()
    differs = m.Refused(prepare.id, m.RefusedReason.DIFFERS, "")
    ((second, _),) = sent(PrepareAll, one.receive(first, differs)).items()
    assert failed(one.receive(second, differs)) == FailedCode.REPEAT


def test_a_silent_owner_is_not_waited_for() -> None:
    """Its link may live for seconds."""
    one = Reader()
    ((first, prepare),) = sent(PrepareAll, one.read_alone()).items()
    one.receive(first, m.Refused(prepare.id, m.RefusedReason.DIFFERS, ""))
    assert failed(one.after(one.state.load.hedging.delay)) == FailedCode.REPEAT


def test_owners_that_are_all_late_get_half_of_the_time() -> None:
    """A distant ring would otherwise leave every read to the coordinator."""
    one = Reader()
    one.read()
    for _ in range(3):
        assert no_reply(one.after(one.state.load.hedging.delay))
    assert failed(one.after(0.5)) == FailedCode.REPEAT


def test_the_keys_move_during_a_read() -> None:
    one = Reader()
    prepare = only(PrepareAll, one.read())
    effects = one.refresh(one.peers[0], prepare.id, renewed(one.topology))
    assert failed(effects) == FailedCode.REPEAT


def test_an_unreadable_key() -> None:
    one = Reader()
    one.store.disk.damaged.add(one.key)
    assert failed(one.read()) == FailedCode.REPEAT


def test_a_copy_that_is_still_to_be_deleted_is_not_read() -> None:
    one = Reader()
    one.state.ring.unprepared = {partition_of(one.key)}
    assert failed(one.read()) == FailedCode.REPEAT


def test_a_node_that_owns_no_copy_asks_the_coordinator() -> None:
    one = Reader()
    one.learn(owned_by(one.topology, *one.peers))
    assert set(sent(AtomicBatch, one.read())) == {one.peers[0]}


# --- the coordinator ------------------------------------------------------------------------------


def test_all_owners_promise_a_new_ballot() -> None:
    """Two of them would be enough for a write, but the third one could read nothing."""
    one = Coordinator()
    assert set(sent(Prepare, one.ask(write()))) == set(one.peers)
    one.put()
    assert len(sent(Prepare, one.ask(read()))) == 1


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("how", ["waits", "is cancelled", "is late", "lost its links"])
def test_a_proposal_that_the_own_disk_refused_ends_the_ballot(together: bool, how: str) -> None:
    """The other owners may hold and show it, also if its request has ended before that. So the next
    write has to look for it."""
    one = Coordinator()
    one.put(increment(1))
    if together:
        calls = [encode_call(increment(1))]
        one.step(e.Request(1, AtomicBatch(0, 0, 1_000, [one.name_], calls)))
    else:
        one.ask(increment(1))
    if how == "is cancelled":
        one.step(e.Forget(1))
    elif how == "is late":
        one.after(5.1)
    elif how == "lost its links":
        for event in (e.PeerDown, e.PeerUp):
            for peer in one.peers:
                one.step(event(peer))
    one.durable(failing="full")
    one.state.health.on_disk(takes_writes=True)  # there is room again
    one.state.peers.full.clear()
    effects = one.ask(increment(1))
    assert sent(Accept, effects) == {}
    assert prepare_in(effects).ballot > one.held().ballot


# --- an owner that has lost something -------------------------------------------------------------


def test_an_owner_that_could_not_read_a_row_confirms_nothing() -> None:
    """Another owner, which has missed the last write, may have restored the row."""
    one = Reader()
    older = one.store.newest(one.key)
    one.hold(elsewhere(one.ballot, b"\0next", time=NOW + 5))
    one.store.disk.damaged.add(one.key)
    assert failed(one.read_alone()) == FailedCode.REPEAT
    one.receive(one.peers[1], m.Replicate(0, one.state.ring.version, 1_000, [one.key], [older]))
    one.durable()
    one.state.trees.unreadable.clear()
    one.state.health.on_caught_up([*one.state.health.doubt.partitions])
    assert sent(PrepareAll, one.read_alone()) == {}


def test_reads_of_a_damaged_row_refuse_no_later_ballot() -> None:
    """Otherwise each of them would hold up all atomic keys of the ring."""
    one = Reader()
    one.store.disk.damaged.add(one.key)
    partition, version, promised = partition_of(one.key), one.state.ring.version, []
    for id in (8, 9):
        one.receive(one.peers[0], m.Fetch(id, version, 1_000, [one.key], []))
        promised.append(one.state.acceptor.promised(partition))
        one.wait(1)
        one.state.hybrid.tick(one.state.clock.wall_ms())
    assert promised[0] == promised[1] > one.ballot


def asked(cluster: Cluster, process: Process, request: AtomicRequest) -> int:
    """The number that is told to an application, which asks again if it has to."""
    done = cluster.ask(process, request)
    if type(done) is m.Failed and done.code == FailedCode.REPEAT:
        done = cluster.ask(process, request._replace(again=True))
    assert type(done) is AtomicDone, done
    return atomic.integer_in(done.content)


@pytest.mark.slow
def test_an_owner_that_lost_its_last_second_confirms_nothing() -> None:
    """Another one has missed the last write, so both hold the value before that."""
    cluster, seeds = Cluster(1, memory=True), ("n1:1", "n2:1", "n3:1")
    machines = [cluster.machine(seed[:2], durability=Durability.INTERVAL) for seed in seeds]
    options: Any = {"seeds": seeds, "expect_members": 3}
    first, second, third = [cluster.start(machine, **options) for machine in machines]
    cluster.run(4)
    state = first.state
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    name = next(
        it
        for it in names
        if state.ring.owners[partition_of(state.ring.locate(it)[0])][0] == state.node_id
    )
    assert asked(cluster, first, increment(1, names=[name])) == 1
    cluster.run(2.5)
    cluster.network.cut(first.address, second.address)
    assert asked(cluster, first, increment(1, names=[name])) == 2
    machine = cluster.power_cut(third)
    cluster.network.mend(first.address, second.address)
    third = cluster.start(machine)
    others = {first.state.node_id, second.state.node_id}
    cluster.run_until(lambda: third.ready and others <= third.state.peers.up)
    assert asked(cluster, third, read(names=[name])) == 2
