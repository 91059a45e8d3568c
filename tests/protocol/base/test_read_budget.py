"""Pages of background reads end at rows, bytes or time, and a slow disk makes their tasks rest."""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import count
from math import inf

import pytest

from dynamokv import limits
from dynamokv.protocol.base.deadlines import Deadlines
from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.base.read_budget import DISK_SHARE, REST_SECONDS_MAX, STEP_BYTES, ReadBudget
from dynamokv.protocol.overload.background_rate import BackgroundRate
from dynamokv.wire.messages import DigestMatch


class Disk:
    """Endless rows, and a clock that their reads advance."""

    def __init__(self) -> None:
        self.now = 0.0
        self.rate = BackgroundRate(None)
        self.budget = ReadBudget(self, self.rate, Deadlines())

    def monotonic(self) -> float:
        return self.now

    def wall_ms(self) -> int:
        return 0

    def rows(self, seconds: float, size: int = 1) -> Iterator[tuple[bytes, bytes]]:
        for number in count():
            self.now += seconds
            yield b"%d" % number, bytes(size)


@pytest.mark.parametrize(
    ("seconds", "size", "taken"), [(0, 1, 256), (0, STEP_BYTES // 4, 4), (0.002, 1, 4)]
)
def test_a_page_ends_at_its_first_bound(seconds: float, size: int, taken: int) -> None:
    disk = Disk()
    rows = disk.rows(seconds, size)
    page = disk.budget.page("a", rows, 256)
    assert page.following == b"%d\0" % (taken - 1)
    assert page.cost >= limits.TREE_STEP_ROWS
    assert next(rows)[0] == b"%d" % taken


def test_the_last_page_says_so() -> None:
    assert Disk().budget.page("a", [(b"k", b"v")], 2).following == b""


def test_a_missing_key_has_an_empty_record() -> None:
    page = Disk().budget.look_up("a", {b"k": b"v"}.get, [b"j", b"k"])
    assert page.rows == [(b"j", b""), (b"k", b"v")]


def test_tasks_share_a_part_of_the_time_on_a_slow_disk() -> None:
    disk, reads = Disk(), Counter[str]()
    while disk.now < 10:
        disk.now += 0.01
        for task in "abc":
            if disk.rate.turn(disk.now, task):
                reads[task] += len(disk.budget.page(task, disk.rows(0.01), 256).rows)
    for task in "abc":
        assert reads[task] * 0.01 == pytest.approx(10 * DISK_SHARE / 3, rel=0.1)


def test_rows_in_memory_and_one_slow_read_cause_no_rest() -> None:
    disk = Disk()
    for seconds in [5e-6] * 100 + [0.006]:
        disk.budget.page("a", disk.rows(seconds), 256)
        assert disk.rate.turn(disk.now, "a")


def test_waiting_for_a_cpu_causes_no_rest() -> None:
    class BusyHost(Disk):
        def blocked_timer(self) -> Callable[[], float]:
            return lambda: 0.0

    host = BusyHost()
    host.budget.page("a", host.rows(1), 1)
    assert host.rate.turn(host.now, "a")


def test_a_hand_over_does_not_rest() -> None:
    disk = Disk()
    disk.rate.has_deadline = True
    disk.budget.page("a", disk.rows(1), 1)
    assert disk.rate.turn(disk.now, "a")


def test_an_answer_waits_for_the_rest_which_is_bounded() -> None:
    disk, answer = Disk(), Send(b"peer", DigestMatch(1))
    disk.budget.page("a", disk.rows(60), 1)
    assert disk.budget.paced("b", [answer]) == [answer]
    assert disk.budget.paced("a", [answer]) == disk.budget.tick(disk.now) == []
    assert disk.budget.tick(disk.now + REST_SECONDS_MAX) == [answer]
    assert disk.budget.due == inf
