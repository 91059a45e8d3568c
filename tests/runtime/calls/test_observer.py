"""The log of slow calls costs an overloaded process little."""

from dynamokv.runtime.calls import observer
from dynamokv.wire.messages.atomic import AtomicBatch, encode_call
from tests.protocol.extensions.paxos.requests import delete
from tests.protocol.single_node import get_request


def test_slow_calls_are_sampled_only_while_their_log_is_full(monkeypatch):
    now, log = 100.0, observer.CallObserver()
    monkeypatch.setattr(observer, "monotonic", lambda: now)
    for _ in range(observer.SLOW_CALLS_MAX):
        log.note_slow([get_request(b"burst")], 0)
    for name in b"1", b"2", b"3", b"4":
        now += 0.6 * observer.APART_SECONDS
        log.note_slow([get_request(name)], 0)
    kept = [b"burst"] * (observer.SLOW_CALLS_MAX - 2)
    assert [it.name for it in log._take_slow()] == [*kept, b"2", b"4"]

    log.note_slow([get_request(b"next")], 0)
    assert [it.name for it in log._take_slow()] == [b"next"]


def test_an_atomic_batch_is_logged_by_the_action_of_its_calls():
    log, call = observer.CallObserver(), delete()
    log.note_slow([AtomicBatch(0, 0, 1000, call.names * 2, [encode_call(call)] * 2)], 0)
    assert [(it.action, it.keys) for it in log._take_slow()] == [("delete", 2)]
