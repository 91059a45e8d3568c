"""The initial snapshot of a feed, for ``create_feed(existing=True)``.

``create_feed`` first raises the bucket's *fence* (``atomic/fences.py``). From then on, owners
refuse every write that does not add its change to the new feed. Items that were written earlier do
not appear in the feed. So this file lists them, and adds a copy of each to the feed, in
transactions, while other writers go on.

Rules:
    - An item is locked while its copy is added, and the copy is added only if the item has not
      changed since it was listed. Otherwise an old copy could follow a newer change. An item that
      has changed needs no copy, since its writer has added the change.
    - The listing asks all owners (``indexes/settled_items.py``), so that a write which began before
      the fence was raised cannot take effect after the listing, and be missed.
    - One caller copies at a time, and saves its progress in a checkpoint, from which another caller
      can continue. If two callers do copy at once, the only harm is that some copies appear twice.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.pacing import PAUSE_SECONDS_MIN, Retrier
from dynamokv.api.feeds.queues import Feed
from dynamokv.api.indexes.index_builds import POLL_SECONDS_MAX
from dynamokv.api.indexes.index_checkpoints import BuildCheckpoint, SharedCheckpoint
from dynamokv.api.indexes.index_upkeep import UNFIT
from dynamokv.api.indexes.settled_items import SettledItems
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.commit import run_transaction
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.util.backoff import Backoff

COPIES_AT_ONCE: Final = limits.TRANSACTIONS_AT_ONCE
COPY_BYTES: Final = limits.MiB
"""One transaction copies at most ``COPIES_AT_ONCE`` items, and takes no further item once it has
``COPY_BYTES``. After each conflict, the next attempt takes half as many items. A transaction that
fails halves the number for later ones too, and each that succeeds adds one again."""


def checkpoint_of(feed: Feed) -> SharedCheckpoint:
    """The checkpoint that records how far the copying has come."""
    shared = SharedCheckpoint(feed.items, catalogs.FEED_MARK + feed.stored.name)
    shared.tag = [feed.stored.id]  # so that one of an earlier feed of this name does not count
    return shared


class FeedCopy:
    """One caller's part in copying the items into a feed, after it has raised the fence.

    ``with_retries(start)`` repeats a step through faults of the ring, and ``with_retries.wait``
    pauses. Each pause raises once the timeout of ``create_feed`` has passed, so a pause of 0 only
    checks that timeout.
    """

    def __init__(self, session: Access, feed: Feed, with_retries: Retrier) -> None:
        self._session = session
        self._feed = feed
        self._with_retries = with_retries
        self._shared = checkpoint_of(feed)
        self._at_once = COPIES_AT_ONCE

    def run(self) -> Call[None]:
        """Return once all items are copied, or the feed is no longer building."""
        backoff = Backoff(PAUSE_SECONDS_MIN, POLL_SECONDS_MAX)
        while (yield from self._is_building()):
            checkpoint = yield from self._with_retries(self._shared.read)
            if self._shared.has_builder(checkpoint):
                yield from self._with_retries.wait(
                    backoff.take(), "another caller copies the items"
                )
            elif (yield from self._with_retries(partial(self._shared.save, checkpoint))):
                return (yield from self._copy_from(checkpoint.position))

    def _is_building(self) -> Call[bool]:
        catalog = yield from self._with_retries(partial(catalogs.load, self._feed.items))
        stored = catalog.same_feed(self._feed.stored)
        return stored is not None and stored.state == "building"

    def _copy_from(self, position: bytes) -> Call[None]:
        items = SettledItems(self._session, self._feed.items, self._with_retries, position)
        while True:
            # The next items, by storage name, and the position at which the listing goes on.
            _, states, following = yield from items.take()
            while states:
                yield from self._with_retries(partial(self._copy_some, states))
            if items.over or not (yield from self._is_building()):
                return
            # ``save`` is a compare-and-set against the version that ``read`` has seen.
            yield from self._with_retries(self._shared.read)
            yield from self._with_retries(partial(self._shared.save, BuildCheckpoint(following)))
            yield from self._with_retries.wait(0.0, "some items are copied")

    def _copy_some(self, states: dict[bytes, KeyCopy]) -> Call[None]:
        """Copy the first items in one transaction, and take them out of ``states``."""
        attempts = 0

        def attempt(space: Workspace) -> Call[tuple[list[bytes], None]]:
            nonlocal attempts
            group = _first_group(states, max(1, self._at_once >> attempts))
            if attempts:  # the last attempt may have lost because an item has changed
                yield from space.read_all([*group])
            attempts += 1
            # An item that was not read again counts as unchanged. The commit checks its version.
            unchanged = {name: it for name, it in group.items() if space.reads.get(name, it) == it}
            # Write each item back as it was read. The transaction then only locks the item, which
            # keeps its version.
            space.reads = unchanged
            space.writes = {**unchanged}
            space.feeds = {name: [self._feed] for name in unchanged}
            space.makes_copies = True  # the feed gets their present values, though none changes
            return [*group], None  # the result of the attempt, and no exception

        scope = self._feed.items
        try:
            copied = yield from run_transaction(scope, scope.budget_ms, attempt)
        except errors.DynamoKVError:
            self._at_once = max(1, self._at_once // 2)
            raise
        self._at_once = min(COPIES_AT_ONCE, self._at_once + 1)
        for name in copied:
            del states[name]


def _first_group(states: dict[bytes, KeyCopy], most: int) -> dict[bytes, KeyCopy]:
    group = {}
    size = 0
    for name, state in islice(states.items(), most):
        if state.content.startswith(UNFIT):
            raise errors.UsageError(
                f"{describe_key(name)} may be evicted, or is stored in parts, so a feed cannot "
                "copy it: delete it or write it again as a plain value, and repeat the call"
            )
        group[name] = state
        if (size := size + len(state.content)) >= COPY_BYTES:
            break
    return group
