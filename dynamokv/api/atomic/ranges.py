"""Range queries over atomic items, the keys of an ordered atomic bucket.

Rule: after the owners have listed a page of keys, every key is also read, because only an atomic
read decides whether a key exists. The list may have too many keys: it includes keys that a
transaction has locked, and keys with a proposed delete, which Paxos may or may not choose. An owner
with a read lease (the right to answer reads alone) sends the results of these reads along with the
list, which saves a request.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from dynamokv.api.atomic import batches
from dynamokv.api.ordered.ranges import GONE, RangePages
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.key_errors import raise_for_page
from dynamokv.api.plumbing.sessions.access import Access


class AtomicRangePages(RangePages):
    """One range of an ordered atomic bucket.

    The base class keeps what is left of the range. Its ``_list`` asks the owners for a page of keys
    and moves past it, ``_take`` cuts a page to the caller's limit, and ``over`` says that no page
    follows. Its ``expiries`` says when each value of the current page expires, and is filled by
    ``batch_get``.
    """

    def keys(self, session: Access) -> Call[list[Key]]:
        """The next page of sort keys. It may be empty."""
        keys, known = yield from self._listed_with_outcomes(session)
        self.expiries = {}
        contents = yield from contents_of(session, self._scope, keys, self.expiries, known)
        return self._take([*contents])

    def items(self, session: Access) -> Call[list[tuple[Key, Any]]]:
        """The next page of sort keys, with their values."""
        keys, known = yield from self._listed_with_outcomes(session)
        self.expiries = {}
        # A listed key without a value gets the default ``GONE``, and ``_take_items`` drops it.
        found = yield from batches.batch_get(
            session,
            self._scope,
            keys,
            default=GONE,
            timeout=None,
            expiries=self.expiries,
            known=known,
        )
        return self._take_items(keys, found)

    def clear(self, session: Access) -> Call[int]:
        """Delete all items, and return their number."""
        count = 0
        while not self.over:
            count += yield from batches.delete_all(self._scope, (yield from self._listed(session)))
        return count

    def _listed(self, session: Access) -> Call[list[Key]]:
        """The next page of keys that may exist. Passing ``wall_ms=0`` keeps even the keys that seem
        to have expired. ``_shown`` decodes the keys to text, unless the caller's prefix is
        bytes."""
        session.running()  # raises within a transaction
        return self._shown((yield from self._list(wall_ms=0)).sort_keys)

    def _listed_with_outcomes(self, session: Access) -> Call[tuple[list[Key], dict[Key, bytes]]]:
        """``_listed``, and the outcomes of the reads that a lease holder has sent along. It may
        have sent them only for the first few keys."""
        session.running()
        listed = yield from self._list(wall_ms=0, with_records=True)
        keys = self._shown(listed.sort_keys)
        return keys, dict(zip(keys, listed.records, strict=False))


def contents_of(
    session: Access,
    scope: Scope,
    keys: Sequence[Key],
    expiries: dict[Key, int] | None = None,
    known: Mapping[Key, bytes] | None = None,
) -> Call[dict[Key, bytes]]:
    """Those of the keys that exist, in their order, with their undecoded values. ``expiries``
    and ``known`` are as for ``batch_get``."""
    found = yield from batches.batch_get(
        session,
        scope,
        keys,
        default=b"",
        timeout=None,
        decode=lambda _, content: content,
        expiries=expiries,
        known=known,
    )
    raise_for_page(scope.prefix, keys, found.errors)
    return {key: content for key, content in found.items() if content}
