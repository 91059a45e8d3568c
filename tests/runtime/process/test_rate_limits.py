"""Rate limits, with a clock that moves when it is told to."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, name_of
from dynamokv.runtime.process.rate_limits import RateLimits
from dynamokv.types import Consistency, RateLimit
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import ANY_VERSION, encode_call
from tests.protocol.extensions.paxos.requests import delete, write
from tests.runtime.fake_executor import PEER, ROUTE, Core

OTHER_ROUTE = b"\0\1\2\3\5"


class Limited:
    """A core behind limits, which answers each request at once."""

    def __init__(self, answer_bytes: int = 0, **limits: Any) -> None:
        self.now = 100.0
        core = Core()
        core.state.clock = SimpleNamespace(monotonic=lambda: self.now)
        core.state.counters = {"rate_limited": 0}
        core.answer = lambda event: [self._answer(event)]
        self.answer_bytes = answer_bytes
        self.core = core
        self.limits = RateLimits(core)
        self.limits.limit(
            *(limits.get(name) for name in ("member", "client")), limits.get("buckets", {})
        )

    def _answer(self, event: Any) -> e.Effect:
        done = m.GetDone(0, 1, 1, [], [bytes(self.answer_bytes)], [])
        if type(event) is e.Request:
            return e.Reply(event.ticket, done._replace(id=event.ticket))
        return e.Send(event.peer, done._replace(id=event.message.id))

    def get(self, *keys: str, peer: bytes = ROUTE, bucket: str = "") -> float:
        """Seconds that the answer says to wait; 0 if the request was allowed."""
        names = [name_of(bucket.encode(), key.encode()) for key in keys or ("key",)]
        return self.ask(m.GetRequest(7, 1, 1000, Consistency.QUORUM, False, names), peer)

    def ask(self, request: Any, peer: bytes = ROUTE) -> float:
        if peer == e.LOCAL:
            [effect] = self.limits.request(request.id, request)
        else:
            [effect] = self.limits.receive(peer, request)
        message = effect.message
        assert message.id == request.id
        return message.retry_after_seconds if type(message) is m.Failed else 0.0


def test_so_many_calls_a_second() -> None:
    kv = Limited(client=RateLimit(calls=100, burst=0.1))
    assert [kv.get() for _ in range(10)] == [0.0] * 10
    allowed = 0
    for _ in range(1000):  # one second
        kv.now += 0.001
        allowed += kv.get() == 0.0
    assert allowed == 100
    assert kv.core.state.counters["rate_limited"] == 900


LOCK = [atomic_name(LEASE_BUCKET.encode(), b"job")]
RENEWAL, RELEASE = write(names=LOCK, expected=7), delete(names=LOCK, expected=7)
ACQUIRE = write(names=LOCK, expected=0)
ONE_CALL = RateLimit(calls=1, burst=1)


def batch(*calls: m.AtomicRequest) -> m.AtomicBatch:
    names = [call.names[0] for call in calls]
    return m.AtomicBatch(7, 1, 1000, names, [encode_call(call) for call in calls])


@pytest.mark.parametrize(
    ("limits", "peer"),
    [
        ({"member": ONE_CALL}, e.LOCAL),
        ({"member": ONE_CALL}, ROUTE),
        ({"client": ONE_CALL}, ROUTE),
        ({"buckets": {LEASE_BUCKET: ONE_CALL}}, ROUTE),
    ],
)
def test_renewals_and_releases_of_locks_are_exempt_but_acquiring_is_not(limits, peer) -> None:
    kv = Limited(**limits)
    exempt = [RENEWAL, RELEASE, batch(RENEWAL, RELEASE)]
    assert not any(kv.ask(request, peer) for request in [*exempt, ACQUIRE, *exempt])
    limited = [ACQUIRE, write(names=LOCK, expected=ANY_VERSION), batch(RENEWAL, ACQUIRE)]
    assert all(kv.ask(request, peer) for request in limited)


def test_renewals_in_a_batch_take_no_tokens() -> None:
    kv = Limited(client=RateLimit(calls=2, burst=1))
    assert not kv.ask(batch(RENEWAL, RENEWAL, write(expected=7)))
    assert not kv.get()
    assert kv.ask(write(expected=7))


def test_after_the_time_in_the_answer_the_call_is_allowed_and_not_before() -> None:
    kv = Limited(client=RateLimit(calls=100, burst=0.01))
    kv.get()
    for _ in range(50):
        wait = kv.get()
        assert 0.009 < wait <= 0.01 + 2e-6
        kv.now += wait - 0.0001
        assert 0 < kv.get() < 0.001
        kv.now += 0.0001
        assert kv.get() == 0


def test_each_client_has_its_own_allowance() -> None:
    kv = Limited(client=RateLimit(calls=1))
    assert kv.get() == 0
    assert kv.get() > 0
    assert kv.get(peer=OTHER_ROUTE) == 0
    assert [kv.get(peer=e.LOCAL) for _ in range(10)] == [0.0] * 10


def test_the_member_limit_counts_its_own_process_and_all_clients() -> None:
    kv = Limited(member=RateLimit(calls=2))
    assert kv.get() == kv.get(peer=e.LOCAL) == 0
    assert kv.get(peer=OTHER_ROUTE) > 0


def test_what_members_ask_each_other_is_not_limited() -> None:
    kv = Limited(member=RateLimit(calls=1), client=RateLimit(calls=1))
    assert [kv.get(peer=PEER) for _ in range(10)] == [0.0] * 10


def test_a_bucket_is_limited_and_its_neighbours_are_not() -> None:
    kv = Limited(buckets={"carts": RateLimit(calls=1)})
    assert kv.get(bucket="carts") == 0
    assert kv.get(bucket="carts") > 0
    assert kv.get(bucket="cart") == kv.get() == 0
    atomic = m.AtomicRequest(
        *(1, 1, 1000, [atomic_name(b"carts", b"key")], 0, b"", 0, 0, False, b"t" * 16, False)
    )
    assert kv.ask(atomic) > 0
    assert kv.ask(atomic._replace(again=True)) == 0, "it was allowed before"
    assert kv.ask(m.Scan(1, 1, 1000, False, b"", 1, name_of(b"carts", b""))) > 0
    assert kv.ask(m.Touch(1, 1, 1000, 0, 0, name_of(b"carts", b"key"))) > 0


def test_each_key_of_a_batch_counts_and_a_large_batch_takes_its_turn() -> None:
    kv = Limited(client=RateLimit(calls=10))
    assert kv.get("a", "b", "c") == 0
    assert kv.get(*"12345678") == pytest.approx(0.1, abs=1e-5)
    kv.now += 1
    assert kv.get(*(str(key) for key in range(30))) == 0
    assert kv.get() == pytest.approx(2.1, abs=1e-5)


def test_answers_count_once_they_are_known() -> None:
    kv = Limited(answer_bytes=5000, client=RateLimit(bytes=1000))
    assert kv.get() == 0
    assert 4 < kv.get() < 6
    assert not kv.limits._under_way


@pytest.mark.parametrize("end", [m.Refused(0, 1, "late"), m.Refresh(0, 1)])
def test_a_refused_call_is_forgotten(end: Any) -> None:
    kv = Limited(client=RateLimit(bytes=10**6))
    kv.core.answer = lambda event: [e.Send(event.peer, end._replace(id=event.message.id))]
    request = m.GetRequest(7, 1, 1000, 0, False, [name_of(b"", b"key")])
    kv.limits.receive(ROUTE, request)
    assert not kv.limits._under_way


def test_a_change_of_one_limit_does_not_refill_the_others() -> None:
    limit = RateLimit(calls=1)
    kv = Limited(member=limit, client=limit, buckets={"carts": limit})
    assert kv.get(bucket="carts") == 0
    kv.limits.limit(limit, limit, {"carts": limit, "sessions": limit})
    assert kv.get() > 0
    assert kv.get(peer=e.LOCAL, bucket="carts") > 0


def test_a_client_with_a_key_is_one_client_however_often_it_connects() -> None:
    kv = Limited()
    kv.limits = RateLimits(kv.core, lambda route: b"its key")
    kv.limits.limit(None, RateLimit(calls=1), {})
    assert kv.get() == 0
    assert kv.get(peer=OTHER_ROUTE) > 0


def test_a_cancelled_call_is_forgotten() -> None:
    kv = Limited(member=RateLimit(calls=1))
    kv.core.answer = lambda event: []
    kv.limits.request(7, m.GetRequest(7, 1, 1000, 0, False, [name_of(b"", b"key")]))
    assert kv.limits._under_way
    kv.limits.step(e.Forget(7))
    assert not kv.limits._under_way
