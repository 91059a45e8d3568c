"""The backfill of a stored index: it adds the entries of the items that existed before the index.

An *entry* is the key by which the index points at an item (``index_entries.py``). The application
goes on writing during a build. So the bucket's *fence* is raised first: from then on, owners refuse
any writer that does not update the index itself. The build then only has to see each write from
before the fence. It goes through the bucket in steps::

    SettledItems      list items from all owners, and settle those on which they disagree
    _save_progress    save a checkpoint, from which another caller can go on
    _add              write the missing entries, and list the items again to see which changed

To *examine* an item or an entry is to check and repair it in a transaction, as the base class does
for ``check_index``. That is slow, so the build examines only the doubtful cases.

Rules:
    - An entry is only a pointer, so it is added without a transaction, if it is missing. An item
      whose entry exists and differs is examined.
    - An item may change after it was listed, so that the build adds an entry for its old value. The
      second listing finds such an item, and the added entry is examined. If a builder dies before
      that listing, the next builder examines the entries of the dead builder's last step.
    - In a unique index, the checkpoint never moves past a *duplicate*: an item whose value another
      item has taken. Otherwise the duplicate would be left without an entry once the other item is
      deleted. The build still adds the entries of the remaining items, since only an entry keeps a
      new item from taking their values.
    - An index is ready only if it has every item. So the checkpoint also stops at an *odd* item,
      whose value cannot be indexed, and the next ``create_index`` looks at that item again.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import accumulate, compress, islice
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.bucket_catalog import BucketCatalog
from dynamokv.api.atomic.pacing import PAUSE_SECONDS_MIN, Retrier, each_of
from dynamokv.api.indexes.index_checkpoints import BuildCheckpoint, SharedCheckpoint
from dynamokv.api.indexes.index_checks import IndexCheck, IndexReport, Progress, changed_meanwhile
from dynamokv.api.indexes.index_entries import MARGIN_MS, FoundIndex
from dynamokv.api.indexes.index_queries import keys_of
from dynamokv.api.indexes.settled_items import STEP_ITEMS, SettledItems
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.key_names import whole_key
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of
from dynamokv.util.backoff import Backoff
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Action

ADDING_BYTES_MAX: Final = 256 * limits.KiB
"""The most bytes of entry names in a checkpoint. If the builder dies, the next builder examines
only the entries that are named there. Any other outdated entry stays, which only wastes room."""

DUPLICATES_MAX: Final = 100
DUPLICATES_SHOWN: Final = 5
"""How many duplicates a build remembers, and how many of them the text of its error shows."""

POLL_SECONDS_MAX: Final = 0.5
"""The longest pause between two polls of a caller that waits while another caller builds."""


class IndexBuild(IndexCheck):
    """One caller's part in the build of an index, after it has raised the fence.

    From ``IndexCheck`` it has ``_stored``, the index as the catalog defines it; ``_entries``, which
    derives the entries of an item; and ``_tally``, which has the counts for the report, the
    duplicates, and the odd items (``left_out``). ``_examine_all`` examines entries with
    ``_fault_of_entry``, or items with ``_fault_of_item``.

    Attributes:
        last_entries: the entries of its latest step, which a concurrent drop may have missed.
    """

    _margin_ms = MARGIN_MS // 2  # how long an entry must outlive its item; allows for clock error

    def __init__(
        self, session: Access, index: FoundIndex, progress: Progress, retrier: Retrier
    ) -> None:
        super().__init__(session, index, repair=True, progress=progress)
        self._persistence = retrier
        self._items = self._entries.items  # the scope of the indexed bucket
        self._raw_scope = HeldKeys(ask, self._items, until=0).scope  # takes storage names as keys
        self._shared = SharedCheckpoint(self._items, self._entries.index.name)
        # The checkpoint's ``position`` is a row key, which is empty at the start. All items before
        # it have their entries. The checkpoint's ``adding`` names the entries of the present step.
        self._checkpoint = BuildCheckpoint()
        self.last_entries: list[bytes] = []

    def run(self) -> Call[IndexReport]:
        """Return once the index is ready, by the work of this caller or of another."""
        backoff = Backoff(PAUSE_SECONDS_MIN, POLL_SECONDS_MAX)
        has_led = False
        while (yield from self._is_building()):
            checkpoint = yield from self._with_retries(self._shared.read)
            if checkpoint.left_out:  # an earlier release has skipped odd items, so start again
                checkpoint = BuildCheckpoint(adding=checkpoint.adding, saved_ms=checkpoint.saved_ms)
            self._checkpoint = checkpoint
            self._tally = checkpoint.tally()
            # A recent checkpoint shows that another caller builds. Otherwise the caller that saves
            # it first, by a compare-and-set, takes over.
            if self._shared.has_builder(checkpoint):
                self._report_progress()
                reason = f"another caller has built it for {self._tally.counts['items']:,} items"
                yield from self._persistence.wait(backoff.take(), reason)
            elif (yield from self._with_retries(partial(self._shared.save, checkpoint))):
                has_led = True
                yield from self._lead()
        if has_led:
            with suppress(errors.QuorumError, errors.Overloaded):  # then it expires
                yield from self._shared.delete()
        return self._tally.report()

    def _with_retries[T](self, start: Callable[[], Call[T]]) -> Call[T]:
        """Repeat a call through faults of the ring, until the timeout of the build."""
        return self._persistence(start)

    def _is_building(self) -> Call[bool]:
        """Read the catalog. False once the index is ready. Raises ``UsageError`` if it was
        dropped."""
        name = catalogs.catalog_name(self._items)
        found = yield from self._with_retries(
            partial(ask, self._raw_scope, name, None, Action.READ)
        )
        catalog = catalogs.catalog_in(self._items, found.content)
        # A checkpoint counts only if it was saved in this ring, and under this version of the
        # catalog's key.
        self._shared.tag = [self._session.running().state.ring.record.cluster_id, found.version]
        if (state := catalog.state_of(self._stored)) not in ("building", "ready"):
            raise changed_meanwhile(self._stored.name)
        return state == "building"

    def _lead(self) -> Call[None]:
        """Build, until the index is ready or another builder is ahead."""
        stored = self._stored
        try:
            if not ((yield from self._remove_stale()) and (yield from self._fill())):
                return
            if self._tally.duplicates or self._tally.left_out:
                # All other items have their entries now. A unique index that is rebuilt after a
                # restore or a data loss has refused new values so far. Let it accept them again,
                # which the application may need to mend the offending items.
                if stored.awaits_rebuild:
                    yield from self._change(lambda it: it.with_unfinished(stored))
                raise self._violation() if self._tally.duplicates else self._incomplete()
        except Exception:  # including an error of the caller's ``progress`` function
            with suppress(errors.DynamoKVError):  # so that the next caller need not wait
                yield from self._shared.save(self._checkpoint, goes_on=False)
            raise
        yield from self._change(lambda it: it.with_ready(stored))

    def _change(self, step: Callable[[BucketCatalog], BucketCatalog]) -> Call[BucketCatalog]:
        return self._with_retries(partial(catalogs.change, self._items, step))

    def _save_progress(self, saved: bytes) -> Call[bool]:
        """Save the checkpoint, and return True. But return False if the index is ready, or another
        builder has passed the position that this one has last ``saved``."""
        if not (yield from self._is_building()):
            return False
        if (yield from self._with_retries(self._shared.read)).position > saved:
            return False
        yield from self._with_retries(partial(self._shared.save, self._checkpoint))
        return True

    def _end_step(self) -> Call[None]:
        """Report the progress, and raise ``IndexNotReady`` if the timeout has passed."""
        self._report_progress()
        yield from self._persistence.wait(0.0, f"{self._tally.counts['items']:,} items are done")

    def _remove_stale(self) -> Call[bool]:
        """Examine the entries that a dead builder, or an earlier release, may have left. False if
        this builder should stop, because the index is ready or another builder is ahead."""
        entries = self._entries
        yield from self._examine_all(self._checkpoint.adding, self._fault_of_entry)
        # A checkpoint with a position shows that some builder has reached the pass over the items.
        # So that builder has already finished the pass over the entries, below.
        if self._checkpoint.position:
            return True
        pages = Pages(entries.scope, entries.stem, of_items=True)
        while not pages.over:
            if names := (yield from self._with_retries(partial(pages.names, self._session))):
                if not (yield from self._save_progress(b"")):
                    return False
                yield from self._examine_all(names, self._fault_of_entry)
                yield from self._end_step()
        return True

    def _fill(self) -> Call[bool]:
        """Make the pass over the items. False if this builder should stop, because the index is
        ready or another builder is ahead."""
        tally = self._tally
        saved = self._checkpoint.position
        items = SettledItems(self._session, self._items, self._persistence, saved)
        while not items.over:
            # ``states`` has the next items, and ``following`` is the position after them. ``heads``
            # are their records without the values, by which ``_changed`` detects later writes.
            heads, states, following = yield from items.take()
            wanted = self._count_and_list_entries(states)
            names = [entry for entry, _ in wanted]
            # The checkpoint names as many of the entries as it has room for.
            fits = (size <= ADDING_BYTES_MAX for size in accumulate(map(len, names)))
            self._checkpoint = self._checkpoint._replace(adding=[*compress(names, fits)])
            if not (yield from self._save_progress(saved)):
                return False
            saved = self._checkpoint.position
            self.last_entries = names
            yield from self._add(wanted, states, heads)
            tally.duplicates = dict(islice(tally.duplicates.items(), DUPLICATES_MAX))
            if not (tally.duplicates or tally.left_out):
                self._checkpoint = BuildCheckpoint(following, counts=[*tally.counts.values()])
            if items.over:
                self._report_progress()
            else:
                yield from self._end_step()
        return True

    def _count_and_list_entries(self, states: dict[bytes, KeyCopy]) -> list[tuple[bytes, bytes]]:
        """Count these items. Returns their entries, each with its item."""
        wanted: list[tuple[bytes, bytes]] = []
        self._tally.counts["items"] += len(states)
        for item, state in states.items():
            try:
                wanted += [(entry, item) for entry in self._wanted(item, state.content)]
            except errors.UsageError as error:  # the item is odd
                self._tally.leave_out(item, str(error))
        return wanted

    def _add(
        self,
        wanted: list[tuple[bytes, bytes]],
        states: dict[bytes, KeyCopy],
        heads: dict[bytes, bytes],
    ) -> Call[None]:
        """Write the ``wanted`` entries where none exists (``expected=0``). Then examine the items
        whose entry differs, and the new entries of the items that have changed since the
        listing."""
        added = dict[bytes, list[bytes]]()
        doubtful = dict[bytes, None]()

        def add(entry: bytes, item: bytes) -> Call[None]:
            state = states[item]
            scope = self._raw_scope
            _, content, expires_ms, _ = self._entries.pointer_to(item, state)
            left_ms = min(expires_ms - scope.clock.wall_ms(), limits.DURATION_MS_MAX)
            ttl_ms = expires_ms and max(1, left_ms)  # 0 for an entry that never expires
            is_repeated = (entry, item) in tried
            tried.add((entry, item))
            done = yield from ask(
                scope, entry, None, Action.WRITE, content, expected=0, ttl_ms=ttl_ms
            )
            if done.applied or is_repeated:
                added.setdefault(item, []).append(entry)
            if done.content != content or not self._outlives(done.expires_ms, state):
                doubtful[item] = None

        tried = set[tuple[bytes, bytes]]()  # an attempt that has failed may have added its entry
        yield from each_of([partial(add, *it) for it in wanted], STEP_ITEMS, self._with_retries)
        # The report counts the items that lacked an entry. The doubtful ones are left to
        # ``_examine_all``.
        self._tally.counts["missing"] += len(added.keys() - doubtful)
        yield from self._examine_all([*doubtful], self._fault_of_item)
        if added:
            changed = yield from self._with_retries(partial(self._changed, heads))
            suspects = [entry for item in changed for entry in added.get(item, ())]
            yield from self._examine_all(suspects, self._fault_of_entry)

    def _changed(self, heads: dict[bytes, bytes]) -> Call[list[bytes]]:
        """The items that were written since the listing. For the row key of each item, ``heads``
        has its stored record as it was listed, without the value."""
        start = min(heads)
        last = max(heads)
        items = self._items
        now = dict[bytes, bytes]()
        while start <= last:
            page = yield m.Scan(
                id=0,
                version=0,
                budget_ms=items.budget_ms,
                own=False,  # ask a quorum of the owners, not just the receiver's copies
                start=start,
                until=partition_of(last) + 1,
                prefix=items.prefix,
            )
            if type(page) is m.Failed:
                raise error_of(page)
            now.update(zip(page.keys, page.records, strict=True))
            start = page.following
        return [row[ROW_PREFIX_BYTES:] for row, head in heads.items() if now.get(row) != head]

    def _incomplete(self) -> errors.UnfinishedIndex:
        """The error for the odd items that the build has met."""
        count = self._tally.counts["odd"]
        return errors.UnfinishedIndex(
            f"the index {self._stored.name!r} stays unfinished, because it cannot take {count:,} "
            f"of the items. For example, {next(iter(self._tally.left_out.values()))}. Then call "
            "create_index() again. check_index() names more of them, and drop_index() gives the "
            "index up"
        )

    def _violation(self) -> errors.UniqueViolation:
        """The error for the duplicates that the build has met."""
        found = [*self._tally.duplicates.items()][:DUPLICATES_MAX]
        name = self._entries.index.name
        error = errors.UniqueViolation(name, *whole_key(found[0][1]))
        error.duplicates = [keys_of(item) for item, _ in found]
        pairs = [" and ".join(map(describe_key, it)) for it in found[:DUPLICATES_SHOWN]]
        error.detail = (
            f"the unique index {name!r} stays unfinished, because items have the same value in it: "
            f"{'; '.join(pairs)}. Change or delete one of each pair, and call create_index() "
            "again. check_index() lists all duplicates, and drop_index() gives the index up"
        )
        return error
