"""Writes the atomic keys of a restore or an import: a read, and then a compare-and-set.

``RingWrites`` passes each batch to ``AtomicWrites.write``, and calls ``finish`` after the last one.
A method that returns a ``Call`` is a generator, which yields requests and is sent their replies.
``Pacer.run`` drives it, and starts it anew if the ring is unavailable. An item that an index does
not accept in the end is passed to ``RingIndexes.refuse``, which notes that it is left out.

Rules:
    - A key is written as any application writes it, so its indexes are kept up to date. If the
      application writes the key between the read and the compare-and-set, the application's value
      stays.
    - A key that already has its *saved* value, the value in the backup or file, is not written, so
      that watchers see no change.
    - A key gets a higher version than it had in the backup, because ``compare_and_set`` and fencing
      rely on versions that only grow. Versions are timestamps of a hybrid logical clock. So if a
      write yields a version below the saved version, this ring's clock is behind. The key is then
      written again when the clock has caught up.
    - A unique index may refuse an item for now. Say that Ada had an email address in the backup,
      and Bob has it today. Ada's item is then *blocked*, and Bob's is the *holder* of the value.
      Blocked items are written after all others, each after its holder.
    - Blocked items that wait for each other in a cycle are written in one transaction, so no two
      items ever share a value. If the cycle is too large for a transaction, one of its items is
      deleted until the others are written. If the restore is interrupted just then, a repeated
      restore adds that item again.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from itertools import islice, takewhile
from typing import Final

from dynamokv import limits
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.heads import head_in
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.transactions.transactions import Transaction, repeat_until_committed
from dynamokv.bulk.changes import PARTS, Effect, Effects, effect_of
from dynamokv.bulk.index_forecast import IndexForecast
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_indexes import RingIndexes
from dynamokv.bulk.ring_rows import ask_atomic
from dynamokv.bulk.written_names import WrittenNames
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import UniqueViolation, UsageError, ValueTooLarge
from dynamokv.records import record as records
from dynamokv.records.keys import split_name
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.atomic import ANY_VERSION, Action

FIRST_ATOMIC_KEYS: Final = 16
"""This many keys of a batch are written first. The size of their values in the ring then decides
how many of the other keys are read at once."""

CATCH_UP_SECONDS: Final = 120.0
"""The total time that a restore waits for the ring's clocks to catch up with the versions in its
backup. If the clocks are further behind, the restore only warns: a wrong clock must not prevent a
restore."""

CATCH_UP_MARGIN_SECONDS: Final = 0.1
"""Added to each wait for the clocks, so that the following keys, whose saved versions may be a
little higher, need no further wait."""

SAME_EXPIRY_MS: Final = 1000
"""Two expiry times count as equal if they differ by less than this. A write sends a time to live,
not a point in time, so any delay of the write makes the key expire slightly later."""

PART: Final = PARTS + b"part:"
"""A *large entry* is a value over 1 MiB. Its own key holds only a *head*, and the value is in
*parts*: internal keys whose storage names begin with this."""

_log = get_logger("dynamokv.backup")


class _AtomicBatch:
    """Atomic keys that are written together, and what the attempts to write them have found.

    Attributes:
        rows: the saved records, by storage name. A record without a value deletes its key.
        replaced: the keys that are written even if the ring has them.
        effects: what the restore does to each key. A key that it skips is not listed.
        violations: for each key that a unique index has refused, the error.
        largest: the size of the largest value that the ring has for any of these keys.
    """

    def __init__(self, rows: dict[bytes, bytes], replaced: Collection[bytes]) -> None:
        self.rows = rows
        self.replaced = replaced
        self.effects: Effects = {}
        self.violations: dict[bytes, UniqueViolation] = {}
        self.largest = 1


class AtomicWrites:
    """The atomic keys of one restore or import. A dry run writes nothing to the ring. It passes the
    keys to ``forecast`` instead, which predicts whether an index would refuse them."""

    def __init__(
        self,
        store: BlockingStore,
        pace: Pacer,
        indexes: RingIndexes,
        forecast: IndexForecast | None,
    ) -> None:
        self._handle = store
        self._internals = Internals(store)
        self._pace = pace
        self._indexes = indexes
        self._forecast = forecast
        self._blocked: WrittenNames | None = None  # the blocked items, with their saved records
        self._catch_up_seconds = CATCH_UP_SECONDS  # how much longer it may wait for clocks
        self._has_warned = False

    def write(self, rows: dict[bytes, bytes], replaced: set[bytes]) -> Effects:
        """Write these records. A key that the ring has is overwritten only if it is in
        ``replaced``. The parts in which a large value is stored are never overwritten: their
        content never changes, so a write could only make them expire earlier."""
        batch = _AtomicBatch(rows, {it for it in rows.keys() & replaced if not it.startswith(PART)})
        if self._forecast:
            self._forecast.load_indexes({split_name(it)[0] for it in rows})
        else:
            self._indexes.note_items(rows)  # rebuilds the unique indexes that have lost entries
        self._write_batch(batch)
        if self._blocked is not None:
            self._blocked.discard(rows)  # an import may repeat a key
        for name, violation in batch.violations.items():
            if name in replaced:
                self._blocked = self._blocked or WrittenNames()
                self._blocked.update([name], [rows[name]])
            else:
                del batch.effects[name]
                self._pace.run(partial(self._indexes.refuse, name, violation))
        return batch.effects

    def finish(self) -> None:
        """Write the blocked items, after all others. A blocked item waits for the holder of its
        unique value, which may be blocked too. So a depth-first search follows the holders. An item
        is left out if its holder keeps the unique value."""
        if (blocked := self._blocked) is None:
            return
        path: dict[bytes, None] = {}  # each item on the path waits for the next item
        # Go on with the end of the path, or else begin a new path with any blocked item.
        while name := next(reversed(path), None) or blocked.first():
            path[name] = None
            record = blocked.record_of(name) or b""
            self._write_batch(batch := _AtomicBatch({name: record}, replaced={name}))
            if violation := batch.violations.get(name):
                holder = self._holder_in(violation)
                if holder in path:
                    # The cycle is the holder, and all items that follow it on the path.
                    cycle = [holder, *takewhile(holder.__ne__, reversed(path))]
                    if self._break_cycle(cycle, blocked):
                        continue
                elif blocked.record_of(holder):
                    path[holder] = None
                    continue
                self._pace.run(partial(self._indexes.refuse, name, violation))
            del path[name]
            blocked.discard([name])

    def _break_cycle(self, cycle: list[bytes], blocked: WrittenNames) -> bool:
        """Free the unique values of items that wait for each other. Returns False if one of them
        also waits for an item that stays as it is."""
        while len(cycle) <= limits.TRANSACTION_KEYS_MAX:
            swap = partial(self._replace_all, cycle, blocked)
            try:
                self._pace.run(
                    partial(repeat_until_committed, self._handle, swap, arguments=(), timeout=None)
                )
            except ValueTooLarge:
                break
            except UniqueViolation as violation:  # an item needs another unique value too
                holder = self._holder_in(violation)
                if holder in cycle or not blocked.record_of(holder):
                    return False
                cycle.append(holder)
            else:
                return True
        # The cycle is too large for a transaction. A write without content deletes one item.
        self._pace.run(partial(ask_atomic, self._internals.scope, cycle[0], Action.WRITE))
        return True

    def _replace_all(self, names: list[bytes], blocked: WrittenNames, tx: Transaction) -> None:
        """Delete these items of one bucket, and write their saved values."""
        items = Internals(tx[self._internals.adapter_bucket(split_name(names[0])[0])])
        for name in names:
            items.run(ask_atomic(items.scope, name, Action.WRITE))
        for name in names:
            saved = records.decode(blocked.record_of(name) or b"").versions[0]
            ttl_ms = self._ttl_ms(saved.expires_ms)
            items.run(ask_atomic(items.scope, name, Action.WRITE, saved.value, ANY_VERSION, ttl_ms))

    def _ttl_ms(self, expires_ms: int) -> int:
        return expires_ms and max(1, expires_ms - self._internals.clock.wall_ms())

    def _holder_in(self, violation: UniqueViolation) -> bytes:
        scope = self._internals.scope.atomic(violation.bucket, ttl=None, timeout=None)
        if violation.partition_key is not None:
            scope = scope.ordered(violation.partition_key)
        return scope.name(violation.key)

    def _write_batch(self, batch: _AtomicBatch) -> None:
        """Write the keys. While their new versions are below their saved versions, wait for the
        ring's clocks, and write the keys again."""
        lag = self._pace.run(partial(self._write_keys, batch))
        while 0 < lag <= self._catch_up_seconds:
            self._catch_up_seconds -= lag + CATCH_UP_MARGIN_SECONDS
            self._pace.wait(lag + CATCH_UP_MARGIN_SECONDS)
            written = batch.rows.keys() - batch.violations
            rows = {name: record for name, record in batch.rows.items() if name in written}
            again = _AtomicBatch(rows, replaced=())
            lag = self._pace.run(partial(self._write_keys, again))
        if lag and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "atomic keys get lower versions than they had in the backup, because the clocks of "
                "this ring are %.0f s behind: correct the clocks, and repeat the restore",
                lag,
            )

    def _write_keys(self, batch: _AtomicBatch) -> Call[float]:
        """Write each key of the batch. Returns by how many seconds the new versions are still
        behind those of the backup."""
        batch.violations.clear()
        lags = [0.0]
        writes = (self._write_key(batch, name) for name in batch.rows)
        at_once = FIRST_ATOMIC_KEYS
        while part := [*islice(writes, at_once)]:
            lags += yield from together(part)
            at_once = max(1, limits.CALLS_AT_ONCE_BYTES // batch.largest)
        return max(lags)

    def _write_key(self, batch: _AtomicBatch, name: bytes) -> Call[float]:
        """Write one key, and return by how many seconds its version is still behind its version in
        the backup, ``saved.dot.time``. In the reply to a read, ``applied`` means that the key has a
        value."""
        scope = self._internals.scope
        saved = records.decode(batch.rows[name]).versions[0]
        current = yield from ask_atomic(scope, name, Action.READ)
        batch.largest = max(batch.largest, len(current.content))
        has_content = current.content == saved.value
        replaces = False
        if name in batch.replaced or not current.applied:
            is_same = has_content and abs(current.expires_ms - saved.expires_ms) < SAME_EXPIRY_MS
            effect = effect_of(is_held=current.applied, is_saved=bool(saved.value), is_same=is_same)
            batch.effects.setdefault(name, effect)  # an earlier attempt may have written it
            replaces = effect is not Effect.UNCHANGED
        # The ring has the saved value under a lower version. Writing it again raises the version.
        is_behind = current.applied and has_content and current.version < saved.dot.time
        if self._forecast and replaces:
            yield from self._forecast.note(name, current.content, saved.value)
        if self._forecast or not (replaces or is_behind):
            return 0.0
        ttl_ms = self._ttl_ms(saved.expires_ms if replaces else current.expires_ms)
        write = ask_atomic(scope, name, Action.WRITE, saved.value, current.version, ttl_ms)
        try:
            outcome = yield from write
        except (UsageError, UniqueViolation) as error:
            # Without ``replaces``, the write was only to raise the version, so nothing is missing.
            if replaces and isinstance(error, UniqueViolation):
                batch.violations[name] = error
            elif replaces:
                del batch.effects[name]
                yield from self._indexes.refuse(name, error)
            return 0.0
        if not outcome.applied:  # The application has written the key since the read.
            batch.effects.pop(name, None)
            return 0.0
        if head_in(current.content) and not has_content:  # A large entry was replaced.
            yield from self._sweep(name)
        if outcome.version >= saved.dot.time or not saved.value:
            return 0.0
        return (wall_ms_of(saved.dot.time - outcome.version) + 1) / 1000

    def _sweep(self, name: bytes) -> Call[None]:
        """Delete the parts of the large entry that this key had."""
        bucket, key = split_name(name)
        return Internals(self._internals.adapter_bucket(bucket)).large_entries().sweep(key)
