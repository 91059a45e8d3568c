"""Raises and lifts the fence of a bucket with stored indexes or feeds.

A writer that does not know of a new index would store items without their entries. So the ring
record (the ring's agreed configuration) has a *fence* for the bucket: the least version of the
bucket's catalog (the definitions of its indexes and feeds) that a write has to name. Owners refuse
all other writes, and the writer then reads the catalog. The voters, the members that decide on
changes of the ring record, agree on fences in ``protocol/membership/agreeing/fences.py``.

A ``scope`` names the bucket, and has its clock and timeout. The calls are generators for a driver:
they yield a request and receive its reply, or yield the seconds of a pause.
"""

from __future__ import annotations

from typing import Final

from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.bucket_catalog import BucketCatalog
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import error_of
from dynamokv.errors import Unavailable
from dynamokv.records.keys import split_name
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.fences import FenceReply, FenceRequest

PAUSE_SECONDS: Final = 0.02
"""The pause before a request for a fence is repeated. The voters usually agree within this time."""


def raise_fence(scope: Scope, catalog_version: int) -> Call[None]:
    """Have the scope's bucket refuse writers that know only earlier versions of its catalog.

    The call returns once the ring record has that fence, or a higher one. An owner serves this
    process's later requests only once the owner has that ring record too. From then on, the owner
    also refuses Paxos proposals with earlier ballots, so a write that began before the fence cannot
    slip in.

    Raises:
        UsageError: too many buckets have stored indexes or feeds.
        Unavailable: the voters have not agreed within the scope's timeout. They still may.
    """
    return _change_fence(scope, catalog_version, lifts=False)


def lift_fence(scope: Scope, catalog_version: int) -> Call[None]:
    """Let the scope's bucket take plain writes again, unless its fence is above this version. It
    returns and raises like ``raise_fence``."""
    return _change_fence(scope, catalog_version, lifts=True)


def lift_if_unused(scope: Scope, catalog: BucketCatalog) -> Call[None]:
    """Lift the fence if the bucket has had indexes or feeds, and all of them are dropped."""
    if catalog.version and not catalog.needs_fence:
        yield from lift_fence(scope, catalog.version)


def load_repaired(scope: Scope) -> Call[BucketCatalog]:
    """Load the bucket's catalog, and repair it if it does not fit its fence.

    In a worker process, the copy of the fences may be out of date, so the mismatch may not be real.
    Before a repair, this function therefore asks to raise the fence to 0. That request changes
    nothing, but brings the copy up to date.
    """
    seen = yield from catalogs.load(scope)
    if _renewed_if_damaged(scope, seen) == seen:
        return seen
    yield from raise_fence(scope, catalog_version=0)
    return (
        yield from catalogs.change(
            scope, lambda it: _renewed_if_damaged(scope, it) if it == seen else it
        )
    )


def _renewed_if_damaged(scope: Scope, catalog: BucketCatalog) -> BucketCatalog:
    """Return a sound catalog unchanged. In a damaged one, set all indexes back to building, and
    mark all feeds as lost."""
    fence = catalogs.fence_of(scope)
    # There are two signs of damage. A fence is only raised to a version that the catalog has
    # reached, so a catalog below the fence was lost. And if a ready index or feed was created in a
    # version above the fence, then the fence does not make writers keep it up to date.
    created = [it.created for it in catalog.indexes if it.state == "ready"]
    # A feed's id is the version of the catalog in which the feed was created.
    created += [it.id for it in catalog.feeds if it.state == "ready"]
    if catalog.version < fence or max(created, default=0) > fence:
        return catalog.renewed(catalogs.new_version(scope))
    return catalog


def _change_fence(scope: Scope, catalog_version: int, *, lifts: bool) -> Call[None]:
    now = scope.clock.monotonic
    bucket = split_name(scope.prefix)[0]
    deadline = now() + scope.budget_ms / 1000
    while (left_ms := round((deadline - now()) * 1000)) > 0:
        # ``id`` and ``version``, the ring's version, are filled in when the request is sent.
        reply = yield FenceRequest(
            id=0,
            version=0,
            budget_ms=left_ms,
            bucket=bucket,
            catalog_version=catalog_version,
            lifts=lifts,
        )
        if type(reply) is FenceReply and reply.is_done:
            return
        # A retry cannot help if there is no room for the fence. Any other fault is temporary.
        if type(reply) is Failed and reply.code == FailedCode.USAGE:
            raise error_of(reply)
        yield PAUSE_SECONDS
    text = "the voters have not agreed on the bucket's indexes and feeds in time"
    raise Unavailable(
        needed=1, got=0, detail=f"{text}: start those that are down, and repeat the call"
    )
