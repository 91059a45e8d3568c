"""Writes wait for the room that eviction makes, and are refused only if it can make none."""

import pytest

from dynamokv.protocol.base.effects import Request
from dynamokv.protocol.extensions.eviction.backpressure import MARKED_MAX, WAIT_SECONDS_MAX
from dynamokv.records.keys import BARRIER_BUCKET, name_of
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import AtomicBatch, encode_call
from tests.protocol.extensions.eviction.caching import BYTES_MAX, FITTING, PAGE_BYTES, Cache

both_kinds = pytest.mark.parametrize("is_atomic", [False, True])


def lacks_room(reply):
    return type(reply) is m.Failed and reply.no_room


@pytest.mark.slow
@pytest.mark.sampled
@both_kinds
@pytest.mark.parametrize("bounds", [(BYTES_MAX,) * 3, (None, BYTES_MAX, BYTES_MAX)])
def test_a_burst_of_writes_waits_and_stays_within_the_bound(is_atomic, bounds):
    cache, shares = Cache(is_atomic=is_atomic, bounds=bounds), []
    cache.fill(range(FITTING))
    cache.cluster.watchers.append(lambda *_: shares.append(cache.share(cache.members[1])))
    tickets = [cache.first.request(cache.writing(f"new{n}")) for n in range(FITTING)]
    cache.run(1.0)
    assert m.Failed not in {type(cache.first.replies[ticket]) for ticket in tickets}
    assert cache.count("waited_for_room")
    assert max(shares) < 1.1


@pytest.mark.slow
@both_kinds
def test_room_is_made_for_a_large_value_before_it_is_stored(is_atomic):
    cache = Cache(is_atomic=is_atomic)
    cache.fill_to_start()
    cache.put("large", BYTES_MAX // 3, evict=False)
    assert max(map(cache.share, cache.members)) < 1


def filled_with_sessions(**options):
    cache, count = Cache(**options), 0
    while cache.share() < MARKED_MAX:
        cache.put(f"session{(count := count + 1)}", PAGE_BYTES // 2, evict=False)
    return cache


@pytest.mark.slow
@both_kinds
def test_the_last_room_is_for_unmarked_values(is_atomic):
    cache = filled_with_sessions(is_atomic=is_atomic)
    assert lacks_room(cache.ask(cache.writing("page")))
    waits = cache.count("waited_for_room")
    assert lacks_room(cache.ask(cache.writing("page")))
    assert cache.count("waited_for_room") == waits, "nothing has changed, so there is no hope"
    count = 0
    while not lacks_room(cache.ask(cache.writing(count := count + 1, evict=False))):
        assert max(map(cache.share, cache.members)) < 1.05
    assert cache.share() > 0.99
    cache.put("session1", PAGE_BYTES // 2, evict=False)


def test_a_batch_with_a_marked_value_is_taken_apart_if_there_is_no_room():
    cache = filled_with_sessions(bounds=(BYTES_MAX,), n=1)
    call = cache.writing("page")
    batch = AtomicBatch(0, 0, 5000, call.names, [encode_call(call)])
    assert cache.cluster.ask(cache.first, batch).code == m.FailedCode.REGROUP


def stuck(**options):
    """A full ring whose first member searches for victims without end."""
    cache = Cache(is_atomic=False, **options)
    cache.fill_to_start()
    cache.first.core.eviction._near.evictor.tick = lambda *_: []
    cache.first.core.eviction._near.evictor.wake = lambda *_, **__: None
    return cache


def test_a_write_waits_for_a_part_of_its_time_only():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    ticket = cache.first.request(cache.writing("large", BYTES_MAX // 4))
    cache.run(WAIT_SECONDS_MAX - 0.01)
    assert ticket not in cache.first.replies
    cache.run(0.02)
    assert type(cache.first.replies[ticket]) is m.PutDone


def test_no_write_waits_for_room_in_a_member_that_closes():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    ticket = cache.first.request(cache.writing("large", BYTES_MAX // 4))
    cache.first.state.health.closing = True
    cache.run(WAIT_SECONDS_MAX / 2)
    assert ticket in cache.first.replies


@pytest.mark.parametrize("via", [0, 1], ids=["own", "of a client"])
def test_no_write_overtakes_one_of_its_key_that_waits_but_reads_do(via):
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    caller = [cache.first, cache.cluster.client("client", cache.first.address)][via]
    cache.run(0.1)
    writes = cache.writing("page", BYTES_MAX // 4), cache.writing("page", 10)
    tickets = [*map(caller.request, writes)]
    assert cache.get("page", caller) is None
    cache.cluster.run_until(lambda: all(it in caller.replies for it in tickets))
    assert cache.get("page") == cache.value("page", 10)


def test_an_eviction_of_another_member_overtakes_an_atomic_write_that_waits():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    cache.is_atomic = True
    cache.put("page", 10)
    waiting = cache.first.request(cache.writing("page", BYTES_MAX // 4))
    assert cache.ask(cache.writing("page")._replace(content=b"")).applied
    assert waiting not in cache.first.replies


def test_a_write_that_was_given_up_is_not_applied_later():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    cache.first.forget(cache.first.request(cache.writing("large", BYTES_MAX // 4)))
    cache.run(2 * WAIT_SECONDS_MAX)
    assert cache.record("large") is None


def test_a_member_that_stops_answers_the_waiting_writes():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    ticket = cache.first.request(cache.writing("large", BYTES_MAX // 4))
    cache.cluster.stop(cache.first)
    assert cache.first.replies[ticket].code == m.FailedCode.UNAVAILABLE


@pytest.mark.slow
@pytest.mark.parametrize("via", [0, 1])
def test_a_barrier_waits_behind_the_writes_that_came_before_it(via):
    cache = stuck(bounds=(BYTES_MAX, None, None))
    member = cache.members[via]
    member.request(cache.writing("large", BYTES_MAX // 4))
    names = [name_of(BARRIER_BUCKET, b"1")]
    ticket = member.request(m.PutRequest(0, 0, 5000, 255, False, True, 0, names, [b""], []))
    deletion = m.PutRequest(0, 0, 5000, 255, False, True, 0, [cache.name("other")], [b""], [])
    assert type(cache.ask(deletion, member)) is m.PutDone
    assert ticket not in member.replies
    cache.cluster.run_until(lambda: ticket in member.replies)
    assert cache.holds("large")


@pytest.mark.slow
def test_a_write_of_a_key_of_other_members_does_not_wait():
    cache = stuck(bounds=(BYTES_MAX, None), n=1)
    key = next(n for n in range(100) if not cache.first.state.ring.owns(cache.name(n)))
    assert cache.first.core.step(Request(1, cache.writing(key, BYTES_MAX // 4)))


def test_of_a_burst_for_which_no_room_can_be_made_one_write_passes_the_bound():
    """All were let go at once, and used up the reserve of the store."""
    cache = filled_with_sessions(is_atomic=False, bounds=(BYTES_MAX,), n=1)
    writes = [cache.writing(key, BYTES_MAX // 16, evict=False) for key in range(4)]
    tickets = [*map(cache.first.request, writes)]
    cache.run(0.1)
    assert [lacks_room(cache.first.replies[it]) for it in tickets] == [False, True, True, True]


@pytest.mark.slow
@pytest.mark.sampled
@both_kinds
def test_writes_that_are_queued_for_a_slow_disk_count(is_atomic):
    """They were forgotten after a moment, and their commit was too large for the store."""
    cache, shares = Cache(is_atomic=is_atomic, bounds=(BYTES_MAX,), n=1), []
    cache.fill(range(FITTING))
    cache.cluster.watchers.append(lambda *_: shares.append(cache.share()))
    cache.cluster.machines["n1"].commit_latency.set(SECOND // 2, SECOND // 2)
    for number in range(FITTING):
        cache.first.request(cache.writing(f"new{number}"))
        cache.run(0.02)
    cache.run(1.0)
    assert max(shares) < 1


@pytest.mark.slow
def test_a_write_that_waited_in_vain_is_passed_on_with_the_rest_of_its_time():
    cache = stuck(bounds=(BYTES_MAX, None, None))
    while cache.share() < MARKED_MAX:
        cache.put(f"session{cache.share()}", PAGE_BYTES // 2, evict=False)
    ticket = cache.first.request(cache.writing("page"))
    cache.run(WAIT_SECONDS_MAX - 0.01)
    for member in cache.members[1:]:
        member.pause()
    cache.run(5.1 - WAIT_SECONDS_MAX)
    assert type(cache.first.replies[ticket]) is m.Failed
