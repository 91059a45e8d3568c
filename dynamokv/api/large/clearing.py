"""Clearing a cache: a small one key by key, a large one by a *clear mark*.

Deleting key by key takes longer the more keys a cache has. A mark is a note in the ring record,
which all members share. It hides all keys with a prefix at once. The members delete the hidden keys
later (``protocol/extensions/clearing/``). Entries over 1 MiB also have parts in another bucket,
which ``LargeEntries.sweep`` deletes once their keys are gone.

Rules:
    - If the ring can make no mark, even a large cache is cleared key by key.
    - A call that has asked for a mark either gets the mark, or fails. If it deleted the keys
      instead, the mark might still come, and clear what was written after the call.
    - A call does not rely on the mark of another call, which may not be in force yet. So it also
      lists and clears the keys that such a mark hides.
    - Without a mark, the call deletes the parts of large entries itself. With a mark, the members
      delete the parts of the keys that they delete, and this process looks for leftover parts in
      the background.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from dynamokv.api.atomic.batches import batch_delete
from dynamokv.api.large.calls import LargeEntries, log
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.replies import error_of, error_without_answer
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.errors import DynamoKVError, QuorumError, UpgradeRequired
from dynamokv.wire.messages.clears import ClearReply, ClearRequest

SMALL_KEYS: Final = 1000
SMALL_ROWS: Final = 10_000
"""The most keys of a small cache, and its most rows including tombstones. Deleting that many keys,
or listing that many rows, takes about as long as making a mark."""

TIMEOUTS: Final = 3
"""The time limit of a clear, as a multiple of the request timeout. It is longer than one request,
because the ring may first need a new leader to change the ring record."""

PAUSE_SECONDS: Final = 0.05
"""The pause before a failed request for a mark is repeated."""

FEW_LARGE: Final = 16
"""The most large entries of a small cache. Deleting one takes several round trips."""

TIDYING_STEPS: Final = 8 * FEW_LARGE
"""The most round trips that the clear of a small cache spends on deleting parts, before it leaves
the rest to the background. The bucket may have many more large entries than this cache, from other
cached functions or from before an earlier clear."""


def clear_cache(
    session: Access, scope: Scope, prefix: bytes = b"", lengths: Sequence[int] = ()
) -> Call[None]:
    """Delete the keys with this prefix. If ``lengths`` is given, delete only the keys whose
    remainder after the prefix has one of these lengths. A cached function passes the lengths of
    its argument digests, to spare other keys that merely begin like its own."""
    pages = Pages(scope, prefix, with_hidden=True)
    keys = list[Key]()
    may_mark = True
    large = LargeEntries(session, scope)
    while not pages.over:
        listed = yield from pages.keys(session)
        keys += [key for key in listed if not lengths or len(key) - len(prefix) in lengths]
        if may_mark and (yield from _needs_mark(pages, len(keys), large)):
            if (yield from mark_cleared(scope, prefix, lengths)):
                yield from _finish_in_background(session, large.sweep(), steps=0)
                return
            may_mark = False
        if pages.over or not may_mark:
            (yield from batch_delete(scope, keys, timeout=None)).raise_for_errors()
            keys = []
    sweep = large.sweep()
    is_small = may_mark  # a large cache gets here only if the ring could make no mark
    yield from (_finish_in_background(session, sweep, TIDYING_STEPS) if is_small else sweep)


def _needs_mark(pages: Pages, keys: int, large: LargeEntries) -> Call[bool]:
    """Whether the cache is too large to clear key by key, judged by the listing so far."""
    if keys > SMALL_KEYS:
        return True
    if not pages.over:
        return pages.rows > SMALL_ROWS
    return keys > FEW_LARGE and (yield from large.are_more_than(FEW_LARGE))


def mark_cleared(scope: Scope, prefix: bytes = b"", lengths: Sequence[int] = ()) -> Call[bool]:
    """Clear these keys by a mark. False if the ring can make none now; then nothing has changed.

    The first request, with ``after=0``, only fetches a version. The next requests name that
    version, and ask for a mark that is later than it. So if a request is repeated, it finds its
    mark, and does not clear a second time.
    """
    request = ClearRequest(
        id=0,
        version=0,
        budget_ms=scope.budget_ms,
        prefix=scope.prefix + prefix,
        lengths=[*lengths],
        after=0,
    )
    deadline = scope.clock.monotonic() + TIMEOUTS * scope.budget_ms / 1000
    while scope.clock.monotonic() < deadline:
        reply = yield request
        if type(reply) is ClearReply:
            if reply.is_done:
                return True
            # From now on the mark is asked for, so the call must not fall back to deleting.
            request = request._replace(after=reply.version)
            continue
        error = error_of(reply)
        if not isinstance(error, QuorumError | UpgradeRequired) and not request.after:
            raise error
        if not request.after:
            log.info("a large cache is cleared key by key: %s", error)
            return False
        yield PAUSE_SECONDS
    text = "the ring has not confirmed in time that the cache is cleared: clear it again"
    raise error_without_answer([request], text)


def _finish_in_background(session: Access, call: Call[None], steps: int) -> Call[None]:
    """Run a call (a generator that yields requests) for its first ``steps`` requests, and leave the
    rest to the scheduler, the event loop of the member or client."""
    reply = None
    for _ in range(steps):
        try:
            step = call.send(reply)
        except StopIteration:
            return
        reply = yield step
    scheduler = session.scheduler()
    scheduler.post_if_open(Task(scheduler, _rest_of(call, reply)).start)


def _rest_of(call: Call[None], reply: Any) -> Call[None]:
    """Resume a call that waits for this reply."""
    try:
        with suppress(StopIteration):
            while True:
                reply = yield call.send(reply)
    except DynamoKVError as error:
        log.info("the parts of large entries are left to a later call, or to expire: %s", error)
