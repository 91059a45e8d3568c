"""The window has the recent calls, from the first read on."""

from dynamokv.protocol.extensions.leases.traffic import WINDOW_SECONDS, Traffic, TrafficWindow


def test_old_calls_leave_the_window():
    window = TrafficWindow()
    for second in range(100):
        window.note(totals := Traffic(10 * second, 5 * second, second, 2 * second), second)
    assert window.recent(totals, 99) == tuple(it * WINDOW_SECONDS for it in (10, 5, 1, 2))
    assert window.recent(totals, 100 + WINDOW_SECONDS) == (0, 0, 0, 0)


def test_writes_before_the_first_read_do_not_count():
    window = TrafficWindow()
    window.note(Traffic(0, 0, 0, 0), 0)
    window.note(Traffic(0, 0, 500, 500), 1)
    assert window.recent(Traffic(40, 20, 501, 502), 2) == (40, 20, 1, 2)
