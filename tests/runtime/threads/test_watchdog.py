"""What counts as a freeze of the process."""

import pytest

from dynamokv.runtime.threads import watchdog
from tests.waiting import until


@pytest.mark.parametrize(("cpu_seconds", "is_freeze"), [(0, True), (3600, False)])
def test_a_gap_is_one_freeze_unless_the_process_has_computed(monkeypatch, cpu_seconds, is_freeze):
    dog = watchdog.Watchdog(600)
    dog.stop()
    dog._idle_seconds -= 3600
    later = watchdog.process_time() + cpu_seconds
    monkeypatch.setattr(watchdog, "process_time", lambda: later)
    dog.beat()
    assert [dog.was_frozen(), dog.was_frozen()] == [is_freeze, False]


def test_the_thread_ends_if_its_handle_is_dropped(monkeypatch):
    monkeypatch.setattr(watchdog, "BEAT_SECONDS", 0.001)
    thread = watchdog.Watchdog(600)._thread
    assert thread.ident is not None
    until(lambda: not thread.is_alive(), "it has ended")
