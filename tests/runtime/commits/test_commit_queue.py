"""The commit queue: views of queued deletes, and engines with or without the optional ports."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from unittest.mock import Mock, call

import pytest

from dynamokv.errors import CorruptionError, DiskFull
from dynamokv.ports import Changes, Quarantines, ReportsLoss, Row
from dynamokv.protocol.base.effects import BuildTable, DiscardTable, PromisesStored, Write, Written
from dynamokv.runtime.commits.commit_queue import CommitQueue, Job
from dynamokv.runtime.commits.store_tasks import StoreTasks
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from tests.protocol.fakes import Store

KEY = b"\x00\x00\x01k"


class Queue(CommitQueue):
    """One whose disk works when told to."""

    def __init__(self, engine: MemoryEngine | None = None) -> None:
        super().__init__(engine or MemoryEngine(), Durability.FSYNC)
        self.jobs: list[Job] = []
        self.release = lambda _: None

    def _start(self, job: Job) -> None:
        self.jobs.append(job)

    _start_aside = _start

    def put(self, record: bytes | None) -> None:
        self.write(Write([(KEY, record)]))
        self.commit()

    def finish(self, error: str | None = None) -> None:
        work, tell = self.jobs.pop(0)
        tell(work() if error is None else error)

    def rows(self) -> list[tuple[bytes, bytes]]:
        return list(self.scan(b"", b"\xff"))


def test_a_row_on_its_way_out_is_gone_for_writes_and_there_for_reads() -> None:
    queue = Queue()
    queue.put(b"1")
    queue.finish()
    queue.put(None)
    assert queue.newest(KEY) is None
    assert queue.visible(KEY) == b"1"
    assert queue.rows() == []
    queue.finish()
    assert queue.visible(KEY) is None
    assert not queue.staged, "what is applied is held only once"


def test_a_write_is_released_after_its_batch_is_applied_and_synced() -> None:
    engine = Mock(wraps=MemoryEngine(), congested=False)
    queue, released = Queue(engine), list[object]()
    queue.release = released.extend
    queue.write(Write([(KEY, b"1")], Written(1)))
    queue.commit()
    assert not released
    queue.finish()
    assert engine.apply.call_args_list == [call([(KEY, b"1")], sync=True)]
    assert released == [Written(1)]


def test_a_refused_end_leaves_the_row() -> None:
    queue = Queue()
    queue.put(b"1")
    queue.finish()
    queue.put(None)
    queue.finish(str(DiskFull("no room")))
    assert queue.newest(KEY) == b"1"
    assert queue.rows() == [(KEY, b"1")]


def test_the_first_of_two_ends_does_not_uncover_what_stood_between_them() -> None:
    queue = Queue()
    queue.put(None)
    queue.put(b"1")
    queue.put(None)
    queue.finish()  # the first end; the others are one batch
    assert queue.newest(KEY) is None
    queue.finish()
    assert queue.newest(KEY) is None
    assert queue.rows() == []


def test_a_row_that_comes_back_is_newest_before_its_end_is_done() -> None:
    queue = Queue()
    queue.put(None)
    queue.put(b"2")
    queue.finish()
    assert queue.newest(KEY) == b"2"
    assert queue.rows() == [(KEY, b"2")]


def test_a_refused_write_does_not_hide_the_same_record_behind_it() -> None:
    """A replica writes a record again that is not durable yet, to acknowledge it.

    When the disk refused the first of the two, the second one was not the newest record any more.
    The next write was then built on less, and replaced what had been acknowledged meanwhile.
    """
    queue = Queue()
    queue.put(b"record")
    queue.put(b"record")
    queue.finish(str(DiskFull("no room")))
    assert queue.newest(KEY) == b"record"
    queue.finish()
    assert queue.visible(KEY) == b"record"


class Book:
    """An account of all rows but one, which it asks the queue for."""

    def __init__(self) -> None:
        self.heard: list[Changes] = []

    def about_to_change(
        self, rows: Iterable[Row], visible: Callable[[bytes], bytes | None]
    ) -> Changes:
        after = dict(rows)
        return {key: visible(key) for key in after if key != b"other"}, after

    def changed(self, changes: Changes) -> None:
        self.heard.append(changes)

    def lost_track(self, key: bytes) -> None:
        raise AssertionError(key)


def test_the_account_hears_what_a_batch_replaces_once_that_is_done() -> None:
    queue = Queue()
    queue.change_listener = book = Book()
    queue.put(b"1")
    queue.finish()
    queue.write(Write([(KEY, b"2"), (b"other", b"3")]))
    queue.write(Write([(KEY, b"4"), (b"new", b"5")]))
    queue.commit()
    book.heard.clear()
    queue.finish()
    after = {KEY: b"4", b"other": b"3", b"new": b"5"}
    assert book.heard == [({KEY: b"1", b"new": None}, after)]


def test_what_follows_from_a_write_is_written_in_the_same_round() -> None:
    """No later round would commit it: the clean-shutdown mark of a member is such a write."""
    queue = Queue()
    queue.synced_always = queue._sync_wanted = False
    last = Write([(KEY, b"last")])
    queue.release = lambda released: queue.write(last) if released else None
    queue.write(Write([(KEY, b"first")], Written(1)))
    queue.commit()
    assert queue.visible(KEY) == b"last"
    assert queue.idle


class Counting(MemoryEngine):
    """It knows which rows were read, and has a quarantine whose end deletes ``KEY``."""

    def __init__(self) -> None:
        super().__init__()
        self.reads: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        self.reads.append(key)
        return super().get(key)

    def quarantined(self) -> list[tuple[bytes, bytes]]:
        return []

    def remains(self, key: bytes) -> bytes | None:
        return None

    def heal(self, ranges: object) -> None:
        self.apply([(KEY, None)], sync=True)


def with_book() -> tuple[Queue, Counting, Book]:
    engine = Counting()
    engine.apply([(KEY, b"1")], sync=True)
    queue = Queue(engine)
    queue.change_listener = book = Book()
    return queue, engine, book


def test_the_row_that_a_write_builds_on_is_read_once() -> None:
    """The second read put it into the row cache, which each flush then had to bring up to date."""
    queue, engine, book = with_book()
    assert queue.newest(KEY) == b"1"
    queue.put(b"2")
    queue.finish()
    assert engine.reads == [KEY]
    assert book.heard == [({KEY: b"1"}, {KEY: b"2"})]


def test_a_row_that_was_read_for_one_batch_does_not_count_for_the_next() -> None:
    queue, _, book = with_book()
    queue.newest(KEY)
    queue.put(b"2")
    queue.put(b"3")
    queue.finish()
    queue.finish()
    assert [before for before, _ in book.heard] == [{KEY: b"1"}, {KEY: b"2"}]


def test_a_row_that_was_read_before_a_quarantine_ended_is_read_again() -> None:
    queue, _, book = with_book()
    StoreTasks(queue).lift_quarantine([(b"", b"\xff")])
    queue.newest(KEY)
    queue.put(b"2")
    queue.finish()
    queue.finish()
    assert book.heard == [({KEY: None}, {KEY: b"2"})]


def test_rows_that_no_write_follows_are_not_kept() -> None:
    queue, _, _ = with_book()
    queue.newest(KEY)
    queue.commit()
    assert not queue._stored


def test_an_action_at_rest_runs_before_a_released_effect_starts_the_next_batch():
    """A tree took its snapshot while that batch was written, and missed its changes."""
    store, was_busy = Store(), []

    def write_again(_):
        store.write(Write([(b"key", b"second")]))
        store.commit()

    store.write(Write([(b"key", b"first")]))
    assert store.begin()
    store.at_rest(lambda: was_busy.append(not store.idle))
    store.release = write_again
    apply, done = store._job
    done(apply())
    assert was_busy == [False]


class ForeignEngine(MemoryEngine):
    """An engine of another author: its quarantined ranges overlap and are not sorted."""

    def __init__(self) -> None:
        super().__init__({b"%d" % n: b"row" for n in range(10)})
        self.bad = [(b"6", b"8"), (b"2", b"4"), (b"3", b"4")]
        self.healed: list[tuple[bytes, bytes]] = []

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        if any(a < end and start < b for a, b in self.bad):
            raise CorruptionError("damaged")
        return super().scan(start, end)

    def quarantined(self) -> list[tuple[bytes, bytes]]:
        return self.bad

    def heal(self, ranges: Sequence[tuple[bytes, bytes]]) -> None:
        self.healed += ranges
        self.bad = []


class ImmediateQueue(CommitQueue):
    """A commit queue that runs its jobs at once."""

    def release(self, released: object) -> None:
        pass

    def _start(self, job: Job) -> None:
        do, tell = job
        tell(do())


def test_quarantined_ranges_are_left_out_of_scans_and_can_be_ended() -> None:
    engine = ForeignEngine()
    queue = ImmediateQueue(engine, Durability.OS)
    assert [key for key, _ in queue.scan_readable(b"1", b"9")] == [b"1", b"4", b"5", b"8"]
    lost = engine.quarantined()
    StoreTasks(queue).lift_quarantine(lost)
    assert engine.healed == lost
    assert len(list(queue.scan_readable(b"", b"a"))) == 10


def test_an_engine_without_a_quarantine_has_nothing_to_end() -> None:
    queue = ImmediateQueue(MemoryEngine({b"1": b"row"}), Durability.OS)
    StoreTasks(queue).lift_quarantine([(b"", b"a")])
    assert list(queue.scan_readable(b"", b"a")) == [(b"1", b"row")]
    assert queue.idle


@pytest.mark.parametrize("engine", [ForeignEngine, LSMEngine])
def test_engines_with_a_quarantine_offer_the_port(engine: type[object]) -> None:
    assert issubclass(engine, Quarantines)
    assert not issubclass(MemoryEngine, Quarantines)


def test_an_engine_that_reports_no_loss_needs_no_acknowledgement() -> None:
    queue = ImmediateQueue(MemoryEngine(), Durability.OS)
    StoreTasks(queue).acknowledge_loss()
    assert queue.idle
    assert issubclass(LSMEngine, ReportsLoss)
    assert not issubclass(MemoryEngine, ReportsLoss)


def test_a_drop_deletes_the_rows_before_it_and_none_that_is_staged_later() -> None:
    queue, later = Queue(), KEY + b"2"
    queue.put(b"1")
    StoreTasks(queue).drop_range(b"", b"\xff")
    queue.write(Write([(later, b"2")]))
    queue.release = lambda _: queue.commit()
    while queue.jobs:
        assert queue.is_changing(b"\x00\x00\x01", b"\x00\x00\x02")
        queue.finish()
    assert queue.rows() == [(later, b"2")]
    assert not queue.is_changing(b"", b"\xff")


def test_a_drop_follows_a_flush_and_the_listener_loses_track_of_its_range() -> None:
    """A crash must not keep the drop, and lose the earlier write that allowed it."""
    calls = Mock()
    queue = ImmediateQueue(calls.engine, Durability.OS)
    queue.change_listener = calls.listener
    StoreTasks(queue).drop_range(b"a", b"b")
    assert calls.mock_calls == [
        call.engine.flush(),
        call.engine.drop(b"a", b"b"),
        call.listener.lost_track(b"a"),
    ]


@pytest.mark.parametrize("error", [None, NotImplementedError, DiskFull("no room")])
def test_a_drop_that_is_missing_or_fails_is_no_failed_write(error: Exception | None) -> None:
    engine = Mock(["get", "flush", "drop"] if error else ["get", "flush"])
    if error:
        engine.drop.side_effect = error
    queue = ImmediateQueue(engine, Durability.OS)
    StoreTasks(queue).drop_range(b"a", b"b")
    assert (queue.failures, queue.idle, queue.is_changing(b"a", b"b")) == (0, True, False)


@pytest.mark.parametrize(("then", "is_late"), [(Written(1), True), (PromisesStored({}), False)])
def test_the_listener_follows_acknowledgements_and_precedes_all_else(then, is_late) -> None:
    queue, calls = Queue(), Mock()
    queue.answers_first, queue.release, queue.change_listener = True, calls.release, calls.listener
    queue.write(Write([(KEY, b"1")], then))
    queue.commit()
    queue.finish()
    queue.put(b"2")
    between = ["release", "listener.changed"][:: 1 if is_late else -1]
    begins = "listener.about_to_change"
    assert [it[0] for it in calls.mock_calls] == [begins, *between, begins]


def test_a_discarded_table_is_not_deleted_on_the_loop():
    """A disk that hangs would stop the whole member."""
    engine = Mock(spec=LSMEngine, streams=Mock())
    queue = Queue(engine)
    handlers = StoreTasks(queue).handlers
    handlers[BuildTable](BuildTable._make([()] * len(BuildTable._fields)))
    queue.finish()
    handlers[DiscardTable](DiscardTable())
    engine.streams.discard.assert_not_called()
    queue.finish()
    engine.streams.discard.assert_called_once_with(engine.streams.build.return_value)
