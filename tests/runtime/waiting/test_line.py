"""A write keeps its place, whatever it waits for. For the disk alone, see ``cold_reads/``."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.runtime.waiting import line
from dynamokv.wire import messages as m
from dynamokv.wire.messages import marks
from tests.runtime.cold_reads.test_gate import BARRIER, PEER, A, B, Lone, get, put


class Door(e.WaitCondition):
    is_open = has_ended = False

    def __init__(self, resource=None):
        self.resource, self.asked = resource, 0

    def may_go(self):
        self.asked += 1
        return self.is_open

    def end(self):
        self.has_ended = True


class Deferring(Lone):
    """Its core defers a message once for each of the ``doors`` of its number."""

    def __init__(self):
        super().__init__()
        self.doors = {}

    def step(self, event):
        if type(event) in (e.Request, e.Received) and (doors := self.doors.get(event[1][0])):
            peer = event.peer if type(event) is e.Received else e.LOCAL
            return [e.Defer(e.Origin(peer, event[1][0]), event[1], doors.pop(0))]
        return super().step(event)

    def defer(self, message, times=1, **sender):
        doors = [Door() for _ in range(times)]
        self.doors[self.count + 1] = [*doors]
        self.send(message, **sender)
        return doors

    def open(self, door):
        door.is_open = True
        self.cluster.run(2 * line.POLL_SECONDS)


@pytest.fixture
def lone():
    return Deferring()


def test_a_deferred_write_holds_up_the_callers_writes_of_its_keys_and_nothing_else(lone):
    [door] = lone.defer(put(B))
    lone.send(put(B), get(B))
    mark = marks.Mark._make([0] * len(marks.Mark._fields))
    lone.send(put(B), m.Replicate(0, 0, 1000, [lone.row(B)], [b""]), mark, peer=PEER)
    assert lone.served == [3, 5, 6]
    lone.open(door)
    assert (lone.served[3:], door.has_ended) == ([1, 2, 4], True)
    assert not lone.process.line.waiters


def test_a_write_keeps_its_place_from_one_wait_to_the_next(lone):
    first, second = lone.defer(put(A, B), times=2)
    lone.send(put(B))
    lone.open(first)
    lone.open(second)
    lone.fetches[A], lone.store.jobs = lone.store.jobs, []
    assert (lone.served, first.has_ended) == ([], False)
    lone.finish(A)
    assert (lone.served, first.has_ended, second.has_ended) == ([1, 2], True, True)


def test_a_read_goes_on_when_the_write_before_it_waits_for_the_disk_no_more(lone):
    lone.send(put(A, B), get(B), put(B))
    lone.doors[1] = [door := Door()]
    lone.finish(lone.row(A))
    assert lone.served == [2]
    lone.open(door)
    assert lone.served == [2, 1, 3]


def test_a_barrier_stays_behind_a_deferred_write(lone):
    [door] = lone.defer(put(B), peer=PEER)
    lone.send(put(BARRIER))
    assert not lone.served
    lone.open(door)
    assert lone.served == [1, 2]


@pytest.mark.parametrize("how", ["cancelled", "late", "closing"])
def test_a_wait_ends_with_its_request(lone, how):
    [door] = lone.defer(put(B))
    lone.send(put(B)._replace(budget_ms=5000))
    if how != "late":
        lone.process.feed(e.Forget(1) if how == "cancelled" else e.Stop())
    lone.cluster.run(0.9)
    assert (door.has_ended, lone.served) == (True, [] if how == "closing" else [2])
    code = {"late": m.FailedCode.OVERLOADED, "closing": m.FailedCode.UNAVAILABLE}.get(how)
    assert getattr(lone.process.replies.get(1), "code", None) == code


def test_beyond_the_bound_a_peers_write_is_refused_and_overtakes_none(lone):
    size_bytes = lone.process.state.settings.in_flight_bytes_max
    [door] = lone.defer(put(B)._replace(values=[bytes(size_bytes)]), peer=PEER)
    lone.send(put(B), peer=PEER)
    [refused] = lone.defer(put(A), peer=PEER)
    lone.send(put(B))
    assert (lone.process.state.counters["overloaded_bytes"], refused.has_ended) == (2, True)
    lone.open(door)
    assert lone.served == [1, 4]


def test_of_those_that_take_turns_only_the_first_is_polled(lone):
    lone.doors = {it: [Door("memory")] for it in range(1, 101)}
    doors = [door for [door] in lone.doors.values()]
    lone.send(*[get(B)] * len(doors))
    lone.cluster.run(4 * line.POLL_SECONDS)
    assert [bool(it.asked) for it in doors] == [True] + [False] * 99
    for door in doors:
        door.is_open = True
    lone.cluster.run(line.POLL_SECONDS)
    assert lone.served == [*range(1, 101)]
