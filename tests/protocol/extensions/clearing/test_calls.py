"""What holds once a clear has returned, and when the ring makes no mark."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.protocol.base.effects import Received
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records.keys import atomic_name
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.clears import AskVersion, StoredVersion, WantClear
from dynamokv.wire.messages.pages import UNKNOWN, Content
from tests.protocol.extensions.clearing.cache_ring import ASK, PREFIX, SCAN, CacheRing
from tests.protocol.extensions.paxos.requests import delete, increment, touch, write
from tests.protocol.test_worker import Worker, sent


@pytest.mark.slow
def test_earlier_writes_go_and_later_ones_stay_whatever_the_clocks_say() -> None:
    ring, other = CacheRing(), [atomic_name(b"", b"other")]
    ring.coordinator.clock.jump(5_000)
    ring.ask(ring.coordinator, write())
    ring.ask(ring.coordinator, write(names=other))
    ring.coordinator.clock.jump(-9_000)
    ring.clear(ring.owners[1])
    assert [ring.listed(it) for it in ring.owners] == [0] * 3
    assert [ring.value(it) for it in ring.owners] == [b""] * 3
    ring.ask(ring.owners[2], write(b"\0new"))
    assert [(ring.value(it), ring.listed(it)) for it in ring.owners] == [(b"\0new", 1)] * 3
    assert ring.value(ring.owners[0], names=other) == b"\0value"


def test_every_kind_of_write_finds_a_cleared_key_empty() -> None:
    ring = CacheRing(1)

    def after_clear(make):
        version = ring.ask(ring.coordinator, write(atomic.integer(7))).version
        ring.clear(ring.coordinator)
        return ring.ask(ring.coordinator, make(version))

    assert after_clear(lambda _: write(expected=0)).applied
    assert after_clear(lambda _: increment(1)).content == atomic.integer(1)
    assert not after_clear(lambda version: write(expected=version)).applied
    assert not after_clear(lambda _: touch()).applied
    assert not after_clear(lambda _: delete()).applied
    assert len(ring.coordinator.state.ring.clears) == 1


@pytest.mark.slow
def test_a_write_that_is_repeated_across_a_clear_is_applied_once() -> None:
    ring, request = CacheRing(), write()
    ring.ask(ring.coordinator, request)
    ring.clear(ring.coordinator)
    assert ring.ask(ring.coordinator, request._replace(again=True)).applied
    assert ring.value(ring.coordinator) == b""


@pytest.mark.slow
def test_another_coordinator_cannot_tell_whether_a_cleared_write_came_in_time() -> None:
    ring, request = CacheRing(), write()
    ring.ask(ring.coordinator, request)
    ring.clear(ring.coordinator)
    ring.cluster.kill(ring.coordinator)
    ring.cluster.run(1)
    other = next(it for it in ring.owners if it is not ring.coordinator)
    assert ring.value(other) == b""
    assert ring.ask(other, request._replace(again=True)).code == m.FailedCode.INDETERMINATE


@pytest.mark.slow
def test_a_coordinator_that_has_missed_the_clear_acknowledges_nothing_that_is_cleared() -> None:
    ring = CacheRing()
    stale, caller = ring.coordinator, next(it for it in ring.owners if it is not ring.coordinator)
    for member in ring.owners:
        member.state.leader = lambda: caller.state.node_id
    ring.ask(stale, write(atomic.integer(7)))
    held = ring.isolate(stale)
    ring.clear(caller)
    for it in held:
        it.stop()
    assert not stale.state.ring.clears
    assert ring.ask(stale, increment(1)).code == m.FailedCode.INDETERMINATE
    assert ring.value(stale) == b""


@pytest.mark.slow
def test_a_member_that_was_down_does_not_delay_it_and_brings_nothing_back() -> None:
    ring = CacheRing()
    machine = ring.cluster.kill(ring.owners[0])
    ring.cluster.run(5)
    began_ns = ring.cluster.now_ns
    ring.clear(ring.owners[2])
    assert ring.cluster.now_ns - began_ns < 50_000_000
    back = ring.cluster.start(machine)
    ring.cluster.run_until(lambda: back.ready)
    assert ring.value(back) == b""


@pytest.mark.slow
def test_a_member_that_is_behind_does_not_take_an_earlier_mark_for_its_own() -> None:
    ring = CacheRing()
    behind = next(it for it in ring.owners[1:] if it is not ring.coordinator)
    held = ring.isolate(behind)
    ring.clear(ring.owners[0])
    ring.ask(ring.coordinator, write())
    for it in held:
        it.stop()
    ring.clear(behind)
    assert ring.value(behind) == b""


@pytest.mark.slow
def test_it_does_not_return_before_a_majority_has_the_mark() -> None:
    ring = CacheRing()
    leader, *others = ring.owners
    leader.core.clearing.calls._silent = {it.state.node_id for it in others}
    for other in others:
        ring.hold(leader, other, m.Announce, m.TopologyReply)
    request = ASK._replace(after=leader.state.ring.version, budget_ms=300)
    assert ring.ask(leader, request).code == m.FailedCode.INDETERMINATE


def with_a_deaf_holder():
    """A clear has begun, whose mark names a holder of a copy as absent."""
    ring = CacheRing()
    leader, _, holder = ring.owners
    ring.make_copy(holder)
    ring.isolate(holder)
    leader.core.clearing.calls._silent.add(holder.state.node_id)
    ticket = ring.begin_clear(leader)
    ring.run_until(lambda: all(it.state.ring.clears for it in ring.owners[:2]))
    assert ring.read_table(holder)
    return ring, leader, holder, ticket


@pytest.mark.slow
def test_it_outwaits_a_holder_that_hears_nothing() -> None:
    ring, leader, holder, ticket = with_a_deaf_holder()
    assert ring.finish(leader, ticket).is_done
    assert not ring.read_table(holder)


@pytest.mark.slow
def test_no_listing_leaves_out_what_a_holder_still_shows() -> None:
    """A clear that goes key by key would return too early."""
    ring, leader, holder, _ = with_a_deaf_holder()
    (refusal,) = leader.core.scans.serve(leader.state, b"peer", SCAN._replace(id=1, own=True))
    assert type(refusal.message) is m.Refused
    ring.owners[1].state.leases.grants.outdated.clear()  # or its wait would hide a missing one here
    assert ring.listed(leader) == 0
    assert not ring.read_table(holder)


@pytest.mark.slow
def test_late_requests_clear_nothing_again() -> None:
    ring = CacheRing()
    leader, caller, _ = ring.owners
    want = WantClear(leader.state.ring.epoch, PREFIX, [], [])
    request = ring.clear(caller)
    ring.ask(leader, write())
    assert ring.ask(caller, request).is_done
    assert not ring.ask(caller, request._replace(prefix=PREFIX + b"e")).is_done
    leader.feed(Received(caller.state.node_id, want))
    caller.feed(Received(leader.state.node_id, StoredVersion(1, 1)))
    ring.cluster.run(0.2)
    assert ring.value(leader) == b"\0value"


def test_a_backup_does_not_take_a_cleared_partition_for_unchanged() -> None:
    ring = CacheRing(1)
    page = m.ReadPage(0, 0, 5_000, bytes(3), 1, b"", Content.FINGERPRINTS)
    assert ring.ask(ring.coordinator, page).fingerprints != [UNKNOWN]
    ring.clear(ring.coordinator)
    assert ring.ask(ring.coordinator, page).fingerprints == [UNKNOWN]


@pytest.mark.slow
def test_members_with_full_disks_or_in_doubt_make_no_mark() -> None:
    ring = CacheRing()
    caller, full, _ = ring.owners
    caller.state.peers.full.add(full.state.node_id)
    caller.state.health.on_lost_writes([0], DoubtCause.DAMAGE)
    assert caller.core.clearing.handlers[AskVersion](b"peer", AskVersion(1, 1)) == []
    assert ring.ask(caller, ASK).code == m.FailedCode.UNSUPPORTED


def test_the_marks_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLEAR_MARKS_MAX", 1)
    ring = CacheRing(1)
    ring.clear(ring.coordinator)
    ring.clear(ring.coordinator)
    assert ring.ask(ring.coordinator, ASK._replace(lengths=[2])).code == m.FailedCode.UNSUPPORTED


@pytest.mark.slow
def test_a_client_clears() -> None:
    ring = CacheRing()
    client = ring.cluster.client("client", ring.owners[0].address)
    ring.cluster.run(0.1)
    ring.clear(client)
    assert ring.value(client) == b""
    assert client.state.ring.epoch == ring.owners[0].state.ring.epoch


def test_a_worker_asks_its_member() -> None:
    assert sent(Worker().ask(ASK)).prefix == PREFIX


@pytest.mark.slow
def test_no_mark_is_asked_for_while_too_few_members_can_store_it() -> None:
    ring = CacheRing()
    caller, *others = ring.owners
    for member in others:
        ring.cluster.kill(member)
    ring.cluster.run(5)
    version = caller.state.ring.version
    assert type(ring.ask(caller, ASK._replace(after=version, budget_ms=100))) is m.Failed
    assert not caller.state.ring.clears
