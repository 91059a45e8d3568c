"""Lists a bucket's items so that no write from before a new index or feed can be missed.

Once a bucket's *fence* is raised in the ring record that all members share, owners refuse any
writer that does not update the new index or feed itself. The backfill of an index, and the copy
into a feed, have to see each write from before the fence. A quorum listing is not enough: a Paxos
proposal may have reached only one owner, and be chosen later. So this listing asks all owners, and
wherever they differ on a key, it has Paxos decide that key.

Rules:
    - An owner answers the listing only once it knows of the fence. So it accepts no proposal from
      before the fence afterwards. An absent owner delays the listing.
    - A value on which all owners agree is taken from the listing. Any other key is read, and the
      read waits for a transaction that has locked the key.
    - If the owners differ, the read also runs a new Paxos ballot, which rules out older proposals.
      But a read of a missing key writes nothing, so such a key is locked and released instead.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic.pacing import Retrier, each_of
from dynamokv.api.listings.read_ahead import ReadAhead
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.records import record as records
from dynamokv.records.intents import INTENT
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_range
from dynamokv.records.registers import latest
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Action
from dynamokv.wire.messages.pages import Content

STEP_ITEMS: Final = 1024
"""A step takes pages until it has this many items, or ``CALLS_AT_ONCE_BYTES`` of values."""

_ALL_OWNERS: Final = "a build needs all owners, so start those that are down, or remove them"


class SettledItems:
    """The items of the bucket with the settings ``items``, in steps.

    Args:
        with_retries: repeats a request through faults of the ring, until the caller's timeout.
        start: the position at which an earlier step has ended; empty for the first.
    """

    def __init__(self, session: Access, items: Scope, with_retries: Retrier, start: bytes) -> None:
        self._session = session
        self._items = items
        self._with_retries = with_retries
        # Settings that take storage names as keys. The ``HeldKeys`` only supplies them, and sends
        # nothing, so its deadline does not matter.
        self._raw_scope = HeldKeys(ask, items, until=0).scope
        self._list_from(start or partition_range(0)[0])

    @property
    def over(self) -> bool:
        """Whether no further step follows."""
        return self._pages.over

    def _list_from(self, start: bytes) -> None:
        partitions = len(self._session.running().state.ring.owners)
        self._pages = ReadAhead([(start, partitions)], self._request)

    def _request(self, start: bytes, until: int) -> m.ReadPage:
        """Asks all owners for a page of rows from ``start`` on, in partitions below ``until``."""
        items = self._items
        return m.ReadPage(
            id=0,
            version=0,
            budget_ms=items.budget_ms,
            start=start,
            until=until,
            prefix=items.prefix,
            content=Content.UNANIMOUS.value,
        )

    def _next_page(self) -> Call[m.Page]:
        try:
            start, page = yield from self._pages.next_page()
        except (errors.Unavailable, errors.ReadFailed) as error:
            raise type(error)(error.needed, error.got, error.failed, _ALL_OWNERS) from error
        if type(page) is not m.Page:  # the previous release may send a quorum's page instead
            self._list_from(start)
            raise errors.ReadFailed(1, 0, (), "a member has not named its release yet")
        return page

    def take(self) -> Call[tuple[dict[bytes, bytes], dict[bytes, KeyCopy], bytes]]:
        """List the items of one step. Returns three things:

        - the *head* of each listed row, which is its stored record without the value;
        - the version, content and expiry of each item that exists;
        - the position at which the next step begins.
        """
        heads = dict[bytes, bytes]()
        states = dict[bytes, KeyCopy]()
        size = 0
        while True:
            page = yield from self._with_retries(self._next_page)
            wall_ms = self._items.clock.wall_ms()
            to_settle = {}
            for row, record in zip(page.keys, page.records, strict=True):
                item = row[ROW_PREFIX_BYTES:]
                value = records.only_value(record)  # None if the owners have different ones
                heads[row] = records.without_values(record)
                # ``latest`` gives the version, content and expiry of the atomic key. They are
                # trusted unless a transaction has locked the key (``INTENT``), or the key has
                # expired.
                agreed = value and latest(record)
                if agreed and agreed.content[:2] != INTENT and not 0 < agreed.expires_ms <= wall_ms:
                    states[item] = KeyCopy(agreed.version, agreed.content, agreed.expires_ms)
                    size += len(agreed.content)
                elif value is None or records.has_value(record):
                    to_settle[item] = partial(self._settle, item, is_disputed=value is None)
            found = yield from each_of(
                [*to_settle.values()], limits.CALLS_AT_ONCE, self._with_retries
            )
            states.update(zip(to_settle, found, strict=True))
            size += sum(len(it.content) for it in found)
            if self._pages.over or len(heads) >= STEP_ITEMS or size >= limits.CALLS_AT_ONCE_BYTES:
                return heads, {k: it for k, it in states.items() if it.content}, page.following

    def _settle(self, item: bytes, *, is_disputed: bool) -> Call[KeyCopy]:
        """The state of an item, which no proposal from before the fence can change any more."""
        # ``again`` makes the read run a Paxos ballot. Otherwise it might take a shortcut, such as
        # answering from the copy of a single owner.
        found = yield from ask(self._raw_scope, item, None, Action.READ, again=is_disputed)
        if found.content or not is_disputed:
            return KeyCopy.found_by(found)
        scope = self._raw_scope
        # A transaction that writes the key unchanged, and so only locks and releases it.
        hold = run_step(scope, scope.budget_ms, lambda it: it.writes.setdefault(item, it[item]))
        return (yield from hold)
