"""Advice on limits: of stores, of hints, of the background rate, and on the number of copies."""

from __future__ import annotations

import pytest

from dynamokv import Consistency
from dynamokv.protocol.base.effects import Manage
from dynamokv.testing.ring import Ring
from dynamokv.wire import messages as m
from tests.advice.following import command_in, named, refusal, said
from tests.advice.simulated import assert_serves, crash, fill, restart, run
from tests.protocol.membership.agreeing.test_rooms import VALUE, BoundedRing, change_n, evenly
from tests.protocol.membership.changing_ring import ChangingRing, record_of
from tests.runtime.reports.test_advice import advice_of, read, ring_of
from tests.testing.simulation.clusters import put

pytestmark = pytest.mark.slow

HINT_LIMITS = ["hint_bytes", "hint_bytes_per_target"]


@pytest.mark.parametrize("limit", HINT_LIMITS)
@pytest.mark.parametrize("source", ["error", "status"])
def test_a_member_takes_hints_again_with_the_named_settings(limit, source):
    """The error named only ``hint_bytes``, although the limit for one target is reached first."""
    with Ring(2, partitions=2, n=1, consistency="ANY", **{limit: 10_000}) as ring:
        [owner] = ring.owners("key")
        [other] = [it for it in ring if it is not owner]
        crash(ring, owner)
        message = refusal(other.put, "key", bytes(20_000))
        message = other.status()["hints_full"] if source == "status" else message
        restart(ring, other, **named(message, **dict.fromkeys(HINT_LIMITS, 100_000)))
        other.put("key", bytes(20_000))
        assert other.status()["hints_full"] == ""


def test_a_listing_ends_in_time_with_more_of_the_named_rate():
    with Ring(1, partitions=1, background_bytes_per_second=10_000, request_timeout=1) as ring:
        assert not ring[0].batch_put({f"key {at}": bytes(2000) for at in range(3000)}).errors
        message = refusal(lambda: [*ring[0].items()])
        restart(ring, **named(message, background_bytes_per_second=10**8))
        assert len([*ring[0].items()]) == 3000


def ask_for_n(member, n):
    request = m.ManageRequest(
        0, 0, 0, m.Management.CHANGE_N, [str(n), str(record_of(member).epoch)]
    )
    member.feed(Manage(ticket := 10**7 + n, request))
    return ticket


def full_ring(monkeypatch, count, n):
    """A ring with one full member, and the text of its refusals."""
    ring = BoundedRing(monkeypatch, count, n=n)
    ring.load(evenly(1))
    ring.fill_to(1.05, [full := ring.members[0]])
    full.bounded.measure()
    return ring, full, full.state.health.memory_full.text


@pytest.mark.parametrize(("count", "n"), [(3, 3), (2, 3), (3, 5), (4, 9), (5, 5)])
def test_a_full_member_has_room_after_the_named_change_of_the_ring(monkeypatch, count, n):
    ring, full, message = full_ring(monkeypatch, count, n)
    cure = message.split("; or ")[1]
    if "change_n" in cure:
        change_n(ring, int(said(cure, r"lower n \w+ (\d)")) - ("below" in cure))
    if "members" in cure:
        wanted = count + 1 if "add" in cure else int(said(cure, r"more than (\d)")) + 1
        ring.members += [ring.start(f"new{at}") for at in range(count, wanted)]
    ring.cluster.run_until(lambda: not full.state.health.memory_full, 120, every=1)
    put(ring.cluster, full, "key", VALUE, Consistency.ALL)


def test_a_leave_that_would_not_fit_is_done_with_more_room(monkeypatch):
    ring = BoundedRing(monkeypatch, 4)
    ring.load(evenly())
    ring.fill_to(0.85)
    *others, leaver = ring.members
    message = ring.result(leaver, ring.call(leaver, m.Management.LEAVE, leaver.address))
    named(message, memory_bytes_max=None)  # which the bound of these stores stands for
    ring.fill_to(0.5, others)
    ring.leave(leaver)
    ring.check()


def test_reads_stay_on_the_host_after_the_commands_that_the_status_names():
    with ring_of() as ring:
        read(ring[0])
        plan, change = advice_of(ring[0]).split(", then ")
        assert run(ring, command_in(plan)) == run(ring, command_in(change)) == 0
        before = ring[0].status()["local_reads"]["misses"]["not_borrowed"]
        read(ring[0])
        assert ring[0].status()["local_reads"]["misses"]["not_borrowed"] == before > 0
        assert advice_of(ring[0]) == ""


def test_a_ring_survives_the_named_zone_with_the_named_n():
    with Ring(5, zones=["a", "a", "d", "b", "c"], n=5, partitions=4) as ring:
        fill(ring)
        restart(ring, ring[2], zone="a")
        ring.advance(5)
        message = advice_of(ring[4])
        ring[4].change_n(int(said(message, r"change n to (\d)")))
        assert said(message, r"zone '(\w+)'") == "a"
        crash(ring, *ring.nodes[:3])
        assert_serves(ring[4])


def test_keys_get_all_copies_from_members_with_a_directory():
    with Ring(3, n=4, partitions=4) as ring:
        ring.cluster.member("memory", seeds=(ring[0].address,), n=4, partitions=4, durable=False)
        ring.advance(10)
        named(advice_of(ring[0]), data_dir=None)
        ring.add()
        ring.advance(10)
        assert (advice_of(ring[0]), len(ring.owners("key"))) == ("", 4)


def test_the_warning_about_n_ends_with_either_of_its_cures():
    with Ring(3, partitions=4) as ring:

        def warning_at(node, **settings):
            restart(ring, node, **settings)
            return "".join(it for it in node.session.process.reports if "setting n" in it)

        message = warning_at(ring[0], n=4)
        assert not warning_at(ring[0], n=int(said(message, r"Set it to (\d)")))
        assert run(ring, [*command_in(message), ring[0].address, "4"]) == 0
        assert not warning_at(ring[0], n=4)


@pytest.mark.parametrize("level", [3, 4], ids=["above the members", "above n"])
def test_a_write_succeeds_at_a_lower_level(level):
    with Ring(2, partitions=4) as ring:
        message = refusal(ring[0].put, "key", 1, consistency=level)
        said(message, "lower it|a lower level")
        ring[0].put("key", 1, **named(message, consistency=2))
        if "add members" in message:
            ring.add()
            ring.advance(1)
            ring[0].put("key", 1, consistency=level)


def test_a_change_of_n_that_was_overtaken_is_done_when_it_is_repeated():
    ring = ChangingRing(5)
    first, second = ring.members[:2]
    calls = {n: (it, ask_for_n(it, n)) for n, it in ((4, first), (5, second))}
    answers = {n: ring.result(*call) for n, call in calls.items()}
    [(n, message)] = [it for it in answers.items() if it[1]]
    assert said(message, r"change to n=(\d).*repeat") == str(n)
    assert ring.result(first, ask_for_n(first, n)) == {}
    assert record_of(first).n == n
