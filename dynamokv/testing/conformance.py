"""Conformance tests: the contract of ``StorageEngine``, as test classes for pytest.

This module does not import pytest, and uses no marker or plug-in. So it works with any project's
settings, and ``dynamokv.testing`` needs no pytest.
"""

from __future__ import annotations

import random
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final, NoReturn, cast
from unittest import SkipTest

from dynamokv import limits
from dynamokv.api.node import join
from dynamokv.config import NodeConfig
from dynamokv.config.engines import EngineSetting
from dynamokv.errors import CorruptionError, DataDirLocked, DiskFull, StorageError
from dynamokv.ports import Quarantines, ReadsHeads, Row, StorageEngine
from dynamokv.records.keys import HINTS, ROW_KEY_BYTES_MAX
from dynamokv.runtime.engines.interface import check_interface
from dynamokv.runtime.startup.opening import create_engine
from dynamokv.storage.walks import has_own, walk
from dynamokv.testing.crash_images import crash_image, crash_images_during, files_limited_to
from dynamokv.testing.simulation.memory import apply_to_dict
from dynamokv.types import NODE_ID_BYTES

KEY_BYTES_MAX: Final = len(HINTS) + NODE_ID_BYTES + ROW_KEY_BYTES_MAX
"""The longest key of a store. It is the key of a hint, a write that is kept for another member."""

VALUE_BYTES_MAX: Final = 3 * limits.RECORD_BYTES_MAX
"""The largest value of a store. During a network partition, each of a key's three owners may fill
its record up to the size limit, and the three records are then merged."""

END: Final = b"\xff" * KEY_BYTES_MAX
"""After every key of these tests."""


class EngineConformance:
    """The tests that a storage engine must pass. Derive a test class, and run it with pytest::

        class TestMyEngine(EngineConformance):
            engine = MyEngine

    They cover reads, scans, threads, locking, reopening, a crash during a write, a full disk, and a
    real member. The tests of ``drop``, ``checkpoint`` and ``head`` are skipped if the engine lacks
    these methods. If it lacks ``walk``, the tests of ``walk`` use ``scan`` instead, as a member
    does. Unlike a scan, a *walk* may go in reverse, need not be a snapshot, and may yield deleted
    keys with the value None.

    A crash is simulated by copying the open store's directory, so no test can tell whether ``sync``
    really reaches the disk. A full disk is simulated by limiting the size of this process's files
    during one call.

    Attributes:
        engine: anything that the setting ``engine`` takes.
        durable: False for an engine that loses its rows when it is closed. The tests that reopen a
            store are then skipped.
        counts_rows: True if ``rows`` in ``stats`` is exact, so that it is checked.
    """

    engine: ClassVar[EngineSetting] = None
    durable: ClassVar[bool] = True
    counts_rows: ClassVar[bool] = False

    def open(self, directory: Path) -> StorageEngine:
        """Open the engine on a directory, until the end of the test. For tests of your own."""
        if not hasattr(self, "_opened"):
            self._opened = ExitStack()
        store = create_engine(self._config(directory), directory)
        check_interface(store)
        self._opened.callback(store.close)
        return store

    def teardown_method(self) -> None:
        """Close the engines of a test."""
        vars(self).pop("_opened", ExitStack()).close()

    def _config(self, directory: Path) -> NodeConfig:
        engine = type(self).engine  # through the class, so that a function is not bound
        assert engine is not None, f"set {type(self).__name__}.engine to your engine's class"
        return NodeConfig(data_dir=directory, engine=engine, partitions=8)

    def _open_durable(self, directory: Path) -> StorageEngine:
        if not self.durable:
            _skip("the engine is not durable")
        return self.open(directory)

    def _check_count(self, store: StorageEngine, expected: int) -> None:
        counted = _number(store, "rows")
        assert counted == expected if self.counts_rows else counted >= 0

    # --- reads and writes -------------------------------------------------------------------------

    def test_a_new_store_is_empty_and_forgot_nothing(self, tmp_path: Path) -> None:
        store = self.open(tmp_path / "not" / "there")
        assert store.forgot is False  # it has found no sign of lost writes
        assert store.congested in (False, True)  # whether a write may block now
        assert store.get(b"key") is None
        assert all_rows(store) == {}
        self._check_count(store, 0)

    def test_rows_are_visible_once_applied(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        for sync in (False, True):
            store.apply([(b"a", b"1"), (b"b", b"%d" % sync)], sync=sync)
            assert (store.get(b"a"), store.get(b"b")) == (b"1", b"%d" % sync)

    def test_a_value_is_replaced_and_deleted(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        store.apply([(b"a", b"1"), (b"b", b"1")], sync=False)
        assert (store.get(b"a"), store.get(b"b")) == (b"1", b"1")
        store.apply([(b"a", b"2"), (b"b", None)], sync=False)
        assert (store.get(b"a"), store.get(b"b")) == (b"2", None)
        assert all_rows(store) == {b"a": b"2"}
        store.apply([(b"b", b"3")], sync=False)
        assert all_rows(store) == {b"a": b"2", b"b": b"3"}

    def test_a_batch_may_be_empty_or_delete_what_is_not_there(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        for sync in (False, True):
            store.apply([], sync=sync)
            store.apply([(b"a", None)], sync=sync)
        assert all_rows(store) == {}
        self._check_count(store, 0)

    def test_the_last_row_of_a_key_wins(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        store.apply([(b"a", b"3"), (b"a", None), (b"a", b"2")], sync=False)
        store.apply([(b"b", b"1"), (b"b", b"2"), (b"b", None)], sync=False)
        assert all_rows(store) == {b"a": b"2"}

    def test_any_bytes_are_a_key_and_a_value(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rows = {bytes([n]) * size: bytes([n]) * size for n in range(256) for size in (1, 2)}
        rows |= {b"empty": b"", b"007": b"007", b"7": b"1e3"}
        store.apply(list(rows.items()), sync=True)
        assert all_rows(store) == rows
        for key, value in rows.items():
            assert (type(found := store.get(key)), found) == (bytes, value)

    def test_a_key_may_be_long(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        sizes = (1, 255, 256, 511, 512, KEY_BYTES_MAX - 1)
        keys = sorted(b"k" * size + last for size in sizes for last in (b"a", b"b", b"z"))
        rows = [(key, b"%d" % n) for n, key in enumerate(keys)]
        store.apply(rows, sync=False)
        assert [(key, store.get(key)) for key in keys] == rows
        for at in range(len(keys) - 2):
            assert list(store.scan(keys[at], keys[at + 2])) == rows[at : at + 2]
        store.apply([(key, None) for key in keys[::2]], sync=False)
        assert all_rows(store) == dict(rows[1::2])

    def test_a_value_may_be_large(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        value = random.Random(1).randbytes(VALUE_BYTES_MAX)
        store.apply([(b"a", value)], sync=True)
        is_intact = store.get(b"a") == value  # a failing assert would print the huge value
        assert is_intact

    def test_a_batch_may_have_many_rows(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rows = {b"%d" % n: b"%d" % (n * n) for n in range(limits.BATCH_ITEMS_MAX)}
        store.apply(list(rows.items()), sync=False)
        assert all_rows(store) == rows

    def test_random_batches_give_what_a_dict_gives(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rng = random.Random(1)
        expected = dict[bytes, bytes]()
        for _ in range(500):
            batch = _random_batch(rng)
            store.apply(batch, sync=rng.random() < 0.1)
            apply_to_dict(expected, batch)
            key, end = sorted(b"%d" % rng.randrange(30) for _ in range(2))
            assert store.get(key) == expected.get(key)
            if rng.random() < 0.2:
                inside = sorted(row for row in expected.items() if key <= row[0] < end)
                assert list(store.scan(key, end)) == inside
                check_walks(store, key, end, inside)
                self._check_count(store, len(expected))

    def test_stats_have_the_rows_and_the_size(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        store.apply([(b"a", random.Random(1).randbytes(2000)), (b"b", b"")], sync=True)
        self._check_count(store, 2)
        assert _number(store, "storage_bytes") >= 1000
        assert all(isinstance(value, int | float | list) for value in store.stats().values())

    def test_flush_and_close_may_be_repeated(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        store.apply([(b"a", b"1")], sync=False)
        store.flush()
        store.flush()
        assert store.get(b"a") == b"1"
        store.close()
        store.close()

    # --- scans ------------------------------------------------------------------------------------

    def test_a_scan_is_in_byte_order_within_its_bounds(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        keys = [b"b", b"ba", b"a\xff", b"a", b"c", b"a\x00", b"\x00", b"\xff", b"B", b"\x80"]
        store.apply([(key, key) for key in keys], sync=False)
        bounds = [*keys, b"aa", b"\xff\xff"]
        for start in [b"", *bounds]:
            for end in bounds:
                inside = [(key, key) for key in sorted(keys) if start <= key < end]
                assert list(store.scan(start, end)) == inside, f"from {start!r} to {end!r}"
                check_walks(store, start, end, inside)

    def test_a_scan_shows_the_moment_of_its_call(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        # More rows than an engine reads ahead.
        rows = [(b"%04d" % n, bytes(100)) for n in range(3000)]
        store.apply(rows, sync=False)
        unread = store.scan(b"", END)
        begun = store.scan(b"", END)
        assert next(begun) == rows[0]
        changes: list[Row] = [(b"0001", b"new"), (b"2998", None), (b"2999", b"new"), (b"3", b"")]
        store.apply(changes, sync=True)
        assert (store.get(b"0001"), store.get(b"2998")) == (b"new", None)
        assert list(store.scan(b"2998", END)) == changes[2:]
        assert list(begun) == rows[1:], "a scan shows writes that came after its first row"
        assert list(unread) == rows, "a scan shows writes that came before its first row was read"

    def test_a_scan_outlives_the_objects_of_its_bounds(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rows = [(bytes([group, number]), b"1") for group in range(4) for number in range(20)]
        store.apply(rows, sync=False)
        scans = [store.scan(bytes([group, 0]), bytes([group + 1, 0])) for group in range(4)]
        # If the engine only gave a C library pointers to the bounds, the bounds have been freed.
        # These objects then overwrite their memory, and the scans go wrong.
        others = [bytes([0, number]) for number in range(200)]
        assert [row for scan in scans for row in scan] == rows
        del others

    def test_a_scan_may_be_dropped_before_its_end(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        store.apply([(b"a", b"1"), (b"b", b"1")], sync=False)
        for _ in range(300):
            store.scan(b"", END)
            assert next(store.scan(b"", END)) == (b"a", b"1")
        store.apply([(b"b", b"2")], sync=True)
        assert all_rows(store) == {b"a": b"1", b"b": b"2"}

    def test_a_walk_has_each_lasting_row_once_between_writes(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rng = random.Random(4)
        lasting = [b"%03d" % n for n in range(600)]
        store.apply([(key, b"lasting") for key in lasting], sync=False)
        for reverse in (False, True):
            rows = []
            for row in walk(store, b"", END, reverse=reverse):
                rows.append(row)
                if len(rows) % 100 == 1:
                    keys = [key + b"+" for key in rng.sample(lasting, 20)]
                    store.apply([(key, rng.choice((b"", None))) for key in keys], sync=False)
            assert [key for key, _ in rows] == sorted(dict(rows), reverse=reverse)
            assert sorted(key for key, value in rows if value) == lasting

    def test_a_head_is_the_value_or_exactly_its_first_bytes(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        rng = random.Random(5)
        size = limits.ROW_HEAD_BYTES
        # An inherited ``head`` does not count if a subclass has overridden ``get``.
        if not has_own(store, "head", "get"):
            _skip("the engine lacks the optional method head")
        values = [None, *map(rng.randbytes, (0, size - 1, size, size + 1, 5000, 70_000))]
        for turn in range(3):
            rows = {b"%d" % at: values[(at + turn) % len(values)] for at in range(10)}
            store.apply(list(rows.items()), sync=False)
            _check_heads(store, rows)
            if self.durable:
                store.close()
                _check_heads(store := self.open(tmp_path), rows)

    # --- threads ----------------------------------------------------------------------------------

    def test_each_call_may_come_from_another_thread(self, tmp_path: Path) -> None:
        with ExitStack() as stack:

            def elsewhere(call: Callable[[], Any]) -> Any:
                # Each thread lives on, because a new one could get the id of one that has ended.
                return stack.enter_context(ThreadPoolExecutor(1)).submit(call).result()

            store = elsewhere(partial(self.open, tmp_path))
            for sync in (False, True):
                elsewhere(partial(store.apply, [(b"a", b"%d" % sync)], sync=sync))
                assert elsewhere(partial(store.get, b"a")) == b"%d" % sync
                assert elsewhere(partial(all_rows, store)) == {b"a": b"%d" % sync}
            for call in (store.stats, store.flush, store.close):
                elsewhere(call)

    def test_reads_during_writes_neither_fail_nor_go_back(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        is_done = threading.Event()
        rounds = [0, 0]

        def read(reader: int) -> None:
            newest: dict[bytes, int] = {}
            while not is_done.is_set():
                rows = all_rows(store)
                always = [rows.get(b"always"), *(store.get(b"always") for _ in range(20))]
                walked = dict(walk(store, b"9", END, reverse=bool(reader)))
                always.append(walked.get(b"always"))
                assert None not in always, "a row was missing while a batch replaced it"
                for key, value in [*rows.items(), *((b"always", seen) for seen in always)]:
                    assert int(value or 0) >= newest.get(key, 0), f"{key!r} has an older value"
                    newest[key] = int(value or 0)
                assert _number(store, "rows") >= 0
                rounds[reader] += 1

        store.apply([(b"always", b"1")], sync=False)
        with _frequent_thread_switches(), ThreadPoolExecutor(len(rounds)) as pool:
            readers = [pool.submit(read, reader) for reader in range(len(rounds))]
            try:
                batches = 1
                while min(rounds) < 10 or batches < 60:
                    if any(reader.done() for reader in readers):  # one of them has failed
                        break
                    batches += 1
                    keys = [b"always", *(b"%d" % (n * batches % 300) for n in range(40))]
                    batch: list[Row] = [(key, b"%d" % batches) for key in keys]
                    batch.append((b"%d" % (batches * 7 % 300), None))
                    store.apply(batch, sync=batches % 10 == 0)
            finally:
                is_done.set()
        for reader in readers:
            reader.result()

    # --- durability -------------------------------------------------------------------------------

    def test_rows_are_there_after_each_reopening(self, tmp_path: Path) -> None:
        store = self._open_durable(tmp_path)
        rng = random.Random(2)
        expected = dict[bytes, bytes]()
        for batches in (40, 0, 1, 40, 5, 40):
            for _ in range(batches):
                batch = _random_batch(rng)
                store.apply(batch, sync=rng.random() < 0.1)
                apply_to_dict(expected, batch)
            store.close()
            store = self.open(tmp_path)
            assert store.forgot is False
            assert all_rows(store) == expected
            self._check_count(store, len(expected))

    def test_a_store_is_open_once_at_a_time(self, tmp_path: Path) -> None:
        store = self._open_durable(tmp_path)
        store.apply([(b"a", b"1")], sync=True)
        with _raises(DataDirLocked, "a second opening (see dynamokv.DirectoryLock)"):
            self.open(tmp_path)
        store.apply([(b"b", b"1")], sync=True)
        unfinished = store.scan(b"", END)
        next(unfinished)
        store.close()
        assert all_rows(self.open(tmp_path)) == {b"a": b"1", b"b": b"1"}

    def test_synced_rows_survive_a_crash(self, tmp_path: Path) -> None:
        store = self._open_durable(directory := tmp_path / "store")
        store.apply([(b"a", b"1"), (b"b", b"1")], sync=False)
        store.apply([(b"b", None), (b"c", b"1")], sync=True)
        crashed = self.open(crash_image(directory, tmp_path / "synced"))
        assert all_rows(crashed) == {b"a": b"1", b"c": b"1"}, "sync=True left rows in memory"
        store.apply([(b"a", None), (b"c", b"2")], sync=False)
        store.flush()
        crashed = self.open(crash_image(directory, tmp_path / "flushed"))
        assert all_rows(crashed) == {b"c": b"2"}, "flush() left rows in memory"

    def test_a_crash_during_a_write_leaves_all_of_it_or_none(self, tmp_path: Path) -> None:
        store = self._open_durable(directory := tmp_path / "store")
        before, batch, after = _change(10_000)
        store.apply(list(before.items()), sync=True)
        write = partial(store.apply, batch, sync=True)
        for image in crash_images_during(write, directory, tmp_path):
            crashed = self.open(image)
            _check_one_of(all_rows(crashed), [before, after], f"after the crash in {image}")
            crashed.close()

    def test_a_write_that_the_disk_refuses_leaves_all_of_it_or_none(self, tmp_path: Path) -> None:
        store = self._open_durable(tmp_path)
        before, batch, after = _change(6 * limits.MiB, small_rows=2500)
        store.apply(list(before.items()), sync=True)
        allowed = [after]
        try:
            with files_limited_to(4 * limits.MiB):
                store.apply(batch, sync=True)
        except DiskFull:
            allowed = [before]
        except StorageError:
            allowed = [before, after]
        except Exception as error:
            raise AssertionError(f"apply must raise a StorageError, not {error!r}") from error
        _check_one_of(all_rows(store), allowed, "after the failed write")
        with suppress(StorageError):  # it may refuse this batch, but must not lose it
            store.apply([(b"later", b"1")], sync=True)
            allowed = [{**rows, b"later": b"1"} for rows in allowed]
        with suppress(StorageError):
            store.close()
        _check_one_of(
            all_rows(self.open(tmp_path)), allowed, "after the failed write and a restart"
        )

    def test_a_member_keeps_its_data_in_it(self, tmp_path: Path) -> None:
        with join(config=self._config(tmp_path)) as kv:
            kv.batch_put({"kept": 1, "deleted": 2}).raise_for_errors()
            kv.delete("deleted")
            assert list(kv.keys()) == ["kept"]
            assert kv.status()["healthy"]
            node_id = kv.node_id
        if self.durable:
            with join(config=self._config(tmp_path)) as kv:
                assert (kv.node_id, kv.get("kept"), kv.get("deleted")) == (node_id, 1, None)

    # --- optional methods -------------------------------------------------------------------------

    def test_a_dropped_range_is_gone(self, tmp_path: Path) -> None:
        store = self.open(tmp_path)
        drop = _optional(store, "drop")
        keys = [b"a", b"b", b"b\x00", b"ba", b"c", b"c\x00"]
        store.apply([(key, b"1") for key in keys], sync=False)
        unread = store.scan(b"", END)
        begun = store.scan(b"", END)
        assert next(begun) == (b"a", b"1")
        assert store.get(b"b\x00") == b"1"
        drop(b"b", b"c")
        assert [key for key, _ in unread] == keys
        assert [key for key, _ in begun] == keys[1:]
        assert store.get(b"b\x00") is None
        assert all_rows(store) == dict.fromkeys((b"a", b"c", b"c\x00"), b"1")
        check_walks(store, b"", END, list(all_rows(store).items()))
        self._check_count(store, 3)
        store.apply([(b"ba", b"2")], sync=False)
        for start, end in ((b"b", b"ba"), (b"c", b"c"), (b"c", b"a")):
            drop(start, end)
        assert all_rows(store) == {b"a": b"1", b"ba": b"2", b"c": b"1", b"c\x00": b"1"}

    def test_a_dropped_range_stays_gone_after_a_crash(self, tmp_path: Path) -> None:
        store = self._open_durable(directory := tmp_path / "store")
        drop = _optional(store, "drop")
        store.apply([(b"%05d" % n, b"x") for n in range(5000)], sync=True)
        drop(b"00001", b"04999")
        ends = {b"00000": b"x", b"04999": b"x"}
        assert all_rows(self.open(crash_image(directory, tmp_path / "crashed"))) == ends
        store.apply([(b"01000", b"new")], sync=False)
        store.close()
        assert all_rows(self.open(directory)) == {**ends, b"01000": b"new"}

    def test_a_checkpoint_is_a_store_as_of_its_call(self, tmp_path: Path) -> None:
        store = self._open_durable(tmp_path / "store")
        checkpoint = _optional(store, "checkpoint")
        checkpoint(tmp_path / "empty")
        rows = {b"%d" % n: b"x" * 100 * n for n in range(100)}
        store.apply(list(rows.items()), sync=False)
        checkpoint(tmp_path / "copy")
        store.apply([(b"1", b"later"), (b"2", None)], sync=True)
        empty = self.open(tmp_path / "empty")
        copy = self.open(tmp_path / "copy")
        assert (empty.forgot, copy.forgot) == (False, False)
        assert (all_rows(empty), all_rows(copy)) == ({}, rows)
        copy.apply([(b"3", b"elsewhere")], sync=True)
        assert store.get(b"3") == rows[b"3"]
        copy.close()
        store.close()
        assert self.open(tmp_path / "copy").get(b"3") == b"elsewhere"

    def test_a_checkpoint_needs_a_new_directory(self, tmp_path: Path) -> None:
        store = self._open_durable(tmp_path / "store")
        checkpoint = _optional(store, "checkpoint")
        (tmp_path / "copy").mkdir()
        with _raises(StorageError, "a checkpoint into a directory that exists"):
            checkpoint(tmp_path / "copy")
        assert list((tmp_path / "copy").iterdir()) == []
        store.apply([(b"a", b"1")], sync=True)


class QuarantineConformance:
    """Further tests for an engine that implements ``Quarantines``.

    Derive a test class with a pytest fixture ``damaged``, which is an open engine. All ``KEYS``
    were written to it with the value ``FIRST``, and then with ``LATER``. At least five of the later
    rows, but not all, were then damaged, and are quarantined.

    Attributes:
        KEYS: sixty keys, in order.
        FIRST: their older value, which no read may return.
        LATER: their newer value.
    """

    KEYS: Final = tuple(b"key %03d" % n for n in range(60))
    FIRST: Final = b"first" * 4
    LATER: Final = b"later" * 4

    def _refused_and_gone(self, store: StorageEngine) -> tuple[list[bytes], list[bytes]]:
        """Return the keys whose reads fail, and the keys without a value. Assert that all other
        keys have the value ``LATER``."""
        refused = []
        gone = []
        for key in self.KEYS:
            try:
                value = store.get(key)
            except CorruptionError:
                refused.append(key)
            else:
                assert value in (None, self.LATER)
                if value is None:
                    gone.append(key)
        return refused, gone

    def test_reads_fail_in_quarantined_ranges_and_nowhere_else(
        self, damaged: StorageEngine
    ) -> None:
        assert isinstance(damaged, Quarantines)
        ranges = damaged.quarantined()
        inside = [key for key in self.KEYS if any(start <= key < end for start, end in ranges)]
        assert 0 < len(inside) < len(self.KEYS)
        assert self._refused_and_gone(damaged) == (inside, [])
        for start, end in ranges:
            with _raises(CorruptionError, "a scan of a quarantined range"):
                list(damaged.scan(start, end))
            for reverse in (False, True):
                with _raises(CorruptionError, "a walk of a quarantined range"):
                    list(walk(damaged, start, end, reverse=reverse))
        assert "quarantined" in damaged.stats()

    def test_healing_keeps_rewritten_rows_and_drops_the_rest(self, damaged: StorageEngine) -> None:
        assert isinstance(damaged, Quarantines)
        lost, *rewritten = self._refused_and_gone(damaged)[0]
        damaged.apply([(key, self.LATER) for key in rewritten], sync=True)
        assert self._refused_and_gone(damaged) == ([lost], [])
        damaged.heal([(b"", END)])
        assert not damaged.quarantined()
        assert damaged.get(lost) is None
        assert all_rows(damaged) == dict.fromkeys(set(self.KEYS) - {lost}, self.LATER)

    def test_only_the_given_ranges_are_healed(self, damaged: StorageEngine) -> None:
        assert isinstance(damaged, Quarantines)
        one, two, three, four, *others = self._refused_and_gone(damaged)[0]
        damaged.heal([(b"", two)])
        assert self._refused_and_gone(damaged) == ([two, three, four, *others], [one])
        for ranges in ([(three, others[0]), (b"", two), (three, four)], []):
            damaged.heal(ranges)
            assert self._refused_and_gone(damaged) == ([two, *others], [one, three, four])


def all_rows(store: StorageEngine) -> dict[bytes, bytes]:
    """Scan the whole store, check the order and the types of the rows, and return them."""
    scan = store.scan(b"", END)
    assert isinstance(scan, Iterator), "scan must return an iterator"
    rows = list(scan)
    assert {(type(row), *map(type, row)) for row in rows} <= {(tuple, bytes, bytes)}
    keys = [key for key, _ in rows]
    assert keys == sorted(set(keys)), "a scan must have each key once, in order"
    return dict(rows)


def check_walks(store: StorageEngine, start: bytes, end: bytes, expected: Sequence[Row]) -> None:
    """Check that the walks of a range in both directions have these rows."""
    for reverse in (False, True):
        call = f"walk({start!r}, {end!r}, {reverse=})"
        rows = list(walk(store, start, end, reverse=reverse))
        inside = sorted({key for key, _ in rows if start <= key < end}, reverse=reverse)
        assert [key for key, _ in rows] == inside, f"{call} must keep to its order and its bounds"
        assert sorted(row for row in rows if row[1] is not None) == list(expected), call


def _check_heads(store: StorageEngine, rows: dict[bytes, bytes | None]) -> None:
    """Check the three methods that read *heads*, the first bytes of values, for all of these rows
    but the first and the last."""
    heads = cast("ReadsHeads", store)
    (_, *keys, end) = sorted(rows)
    reads: dict[str, Sequence[Row]] = {
        "head": [(key, heads.head(key)) for key in keys],
        "scan_heads": list(heads.scan_heads(keys[0], end)),
        "walk_heads": list(heads.walk_heads(keys[0], end, reverse=False)),
        "walk_heads in reverse": list(heads.walk_heads(keys[0], end, reverse=True))[::-1],
    }
    live = [key for key in keys if rows[key] is not None]
    for call, found in reads.items():
        assert [key for key, head in found if head is not None] == live, f"{call} has other keys"
        for key, head in found:
            value = rows[key]
            cut = None if value is None else value[: limits.ROW_HEAD_BYTES]
            assert head in (value, cut), f"{call} may cut only to {limits.ROW_HEAD_BYTES} bytes"
    assert {key: store.get(key) for key in rows} == rows, "get must return whole values after head"


def _random_batch(rng: random.Random) -> list[Row]:
    """A few rows. There are only 30 keys, so batches often write the same key."""
    keys = [b"%d" % rng.randrange(30) for _ in range(rng.randrange(6))]
    return [(key, None if rng.random() < 0.2 else rng.randbytes(rng.randrange(50))) for key in keys]


def _skip(reason: str) -> NoReturn:
    """Skip the test. Use pytest's own exception if possible, because pytest 9.0.0 reports
    ``SkipTest`` as a failure."""
    pytest = sys.modules.get("pytest")
    raise (SkipTest if pytest is None else pytest.skip.Exception)(reason)


def _change(
    large_bytes: int, small_rows: int = 0
) -> tuple[dict[bytes, bytes], list[Row], dict[bytes, bytes]]:
    """Return a store's initial rows, a batch, and the rows after that batch. The batch has one
    large value between small changes. It begins with ``small_rows`` further rows, to catch an
    engine that commits a long batch in pieces."""
    before = dict.fromkeys((b"a", b"b", b"d", b"e", b"untouched"), b"old")
    large = random.Random(3).randbytes(large_bytes)
    batch: list[Row] = [(b"a", b"new"), (b"b", None), (b"c", large), (b"d", None), (b"e", b"new")]
    batch[:0] = [(b"small %d" % number, b"new") for number in range(small_rows)]
    apply_to_dict(after := dict(before), batch)
    return before, batch, after


def _check_one_of(
    rows: dict[bytes, bytes], allowed: Sequence[dict[bytes, bytes]], when: str
) -> None:
    if rows not in allowed:
        wanted = [_shortened(state) for state in allowed]
        raise AssertionError(f"{when}, the store has {_shortened(rows)}, and not one of {wanted}")


def _shortened(rows: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """The first bytes of the first rows, for a message."""
    return {key: rows[key][:8] for key in sorted(rows)[:8]}


def _number(store: StorageEngine, name: str) -> int | float:
    value = store.stats().get(name)
    assert isinstance(value, int | float), f"stats() needs the number {name!r}"
    return value


def _optional(store: StorageEngine, name: str) -> Callable[..., None]:
    if not hasattr(store, name):
        _skip(f"the engine lacks the optional method {name}")
    return cast("Callable[..., None]", getattr(store, name))


@contextmanager
def _raises(kind: type[Exception], what: str) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    except Exception as error:
        raise AssertionError(f"{what} must raise {kind.__name__}, not {error!r}") from error
    raise AssertionError(f"{what} must raise {kind.__name__}")


@contextmanager
def _frequent_thread_switches() -> Iterator[None]:
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        yield
    finally:
        sys.setswitchinterval(interval)
