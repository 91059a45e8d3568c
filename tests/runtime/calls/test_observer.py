"""The log of slow calls costs an overloaded process little."""

from dynamokv.runtime.calls import observer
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
