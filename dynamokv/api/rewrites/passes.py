"""The pass of ``rewrite`` over a bucket: it lists the bucket's keys and ordered items once.

After a class has renamed or retyped a field, old values still have the old form. ``rewrite`` reads
each value with the present class, and writes it back, while the application goes on. This file
lists the keys, and ``items.py`` rewrites each.

Rules:
    - The *cursor* is the stored key up to which all keys are done. A listing has a fixed
      order, so any process can go on from there.
    - If a value cannot be rewritten, the pass goes on with the other values. The error is raised at
      the end, and the cursor does not advance past that value. So a call that returns normally has
      left no old form behind.
    - The pass obeys rate limits. After any other failure of the ring, the request is tried once
      more, and a second failure is raised.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import partial
from inspect import iscoroutinefunction
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic.pacing import each_of, paced, within_rate
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import NEXT_ROUND_SECONDS
from dynamokv.api.plumbing.key_errors import name_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.rewrites.forms import NewForms
from dynamokv.api.rewrites.items import AtomicRewrite, OrdinaryRewrite
from dynamokv.api.siblings.resolvers import latest
from dynamokv.records.key_kinds import KeyKind, kind_of
from dynamokv.records.keys import atomic_name

type Progress = Callable[[str], object] | None

KEYS_AT_ONCE: Final = limits.TRANSACTIONS_AT_ONCE
"""How many keys are rewritten concurrently. It is the limit for transactions, because in a bucket
with indexes each write is a transaction."""

NOT_LATEST: Final = (
    'rewrite() of an ordinary bucket needs resolver="latest", because it keeps only the newest '
    "value of each key. Nothing was written. Pass that to kv.bucket() if all readers use it. Any "
    "other resolver would merge the old value into a concurrent put, or undo a delete: then keep a "
    "class that reads both forms, or change each key by update()"
)

_ERRORS_OF_ONE_VALUE: Final = (
    errors.SerializationError,
    errors.ValueTooLarge,
    errors.UniqueViolation,
)


class Rewrite:
    """One call of ``rewrite``. Mistakes in its arguments raise ``UsageError`` at once."""

    def __init__(
        self,
        session: Access,
        scope: Scope,
        drop: Iterable[str],
        after: str | None,
        progress: Progress,
    ) -> None:
        if scope.intercept:  # set only within a transaction
            session.running()  # raises, because a transaction cannot list keys
        # The prefixes of all atomic buckets sort after those of the ordinary ones.
        self._is_atomic = scope.prefix >= atomic_name(b"", b"")
        if not (self._is_atomic or (scope.chose_resolver and scope.resolver is latest)):
            raise errors.UsageError(NOT_LATEST)
        if progress is not None and (not callable(progress) or iscoroutinefunction(progress)):
            raise errors.UsageError(
                f"progress must be a plain function, not {errors.repr_of(progress):.60}"
            )
        self._session = session
        self._scope = scope.of_any_kind()  # takes keys as stored, also those of ordered items
        self._forms = NewForms(scope, drop)
        self._progress = progress
        self._pages = Pages(self._scope, b"", _key_in(after))
        self._first_error: errors.DynamoKVError | None = None
        self._failures = 0

    def run(self) -> Call[int]:
        """The number of keys that were written."""
        scope = self._scope
        count = 0
        while not self._pages.over:
            names = yield from self._with_retries(partial(self._pages.names, self._session))
            keys = [it[len(scope.prefix) :] for it in names if kind_of(it) is not KeyKind.COUNTER]
            for first in range(0, len(keys), KEYS_AT_ONCE):
                count += yield from self._rewrite_all(keys[first : first + KEYS_AT_ONCE])
        if error := self._first_error:
            error.add_note(
                f"rewrite() has written {count:,} keys, and could not write {self._failures:,}, of "
                "which this is the first: correct or delete them, and call it again"
            )
            raise error
        return count

    def _rewrite_all(self, keys: list[bytes]) -> Call[int]:
        """Rewrite these keys concurrently, and return how many were written. A key that fails
        because of the ring is repeated alone, by ``_with_retries``."""
        starts = [partial(self._noting_errors, it, self._rewrite_of(it).run) for it in keys]
        written = yield from each_of(starts, KEYS_AT_ONCE, self._with_retries)
        if self._progress and not self._failures:
            self._progress(keys[-1].hex())
        # The only member of a ring answers at once, so only this pause lets the event loop run.
        yield NEXT_ROUND_SECONDS
        return sum(written)

    def _rewrite_of(self, key: bytes) -> AtomicRewrite | OrdinaryRewrite:
        if self._is_atomic:
            return AtomicRewrite(self._session, self._scope, self._forms, key)
        return OrdinaryRewrite(self._scope, self._forms, key)

    def _noting_errors(self, key: bytes, start: Callable[[], Call[bool]]) -> Call[bool]:
        try:
            return (yield from start())
        except _ERRORS_OF_ONE_VALUE as error:
            name_key(error, self._scope.name(key), "rewriting")
            self._first_error = self._first_error or error
            self._failures += 1
            return False

    def _with_retries[T](self, start: Callable[[], Call[T]]) -> Call[T]:
        """Run the call that ``start`` makes, and keep trying while a rate limit refuses it."""
        # ``within_rate`` repeats single requests, and ``paced`` the whole call. A call pauses by
        # yielding seconds, so ``[seconds]`` is one pause before a request is repeated.
        return paced(self._scope, lambda: within_rate(start(), lambda seconds, _: [seconds]))


def _key_in(cursor: str | None) -> bytes | None:
    if cursor is None:
        return None
    if isinstance(cursor, str) and re.fullmatch("([0-9a-f]{2})+", cursor):
        return bytes.fromhex(cursor)
    raise errors.UsageError(
        f"after must be a cursor that progress has got, not {errors.repr_of(cursor):.60}"
    )
