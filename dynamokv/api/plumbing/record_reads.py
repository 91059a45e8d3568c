"""Reads of whole records, for callers such as sets and backups, which need more than the values.

A key's *record* has all its siblings, each with its *dot*, the id of the write that made it. A
*storage name* is a key with the prefix of its bucket. ``read_records`` is a generator for a driver
(``drivers.py``): it yields a list of requests, and receives their replies.
"""

from __future__ import annotations

from itertools import repeat

from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.errors import ReadFailed
from dynamokv.wire import messages as m


def read_records(
    session: Access,
    scope: Scope,
    names: list[bytes],
    level: int,
    *,
    sealed: bool = False,
    partly: bool = False,
) -> Call[dict[bytes, tuple[bytes, bytes]]]:
    """For each storage name, its record (``b""`` for none) and the checksum of its context.

    Args:
        sealed: ask for the checksums (*seals*), which a later write needs to use a record as its
            context. Otherwise they are empty.
        partly: return only the records that fit into the first answers, which bounds their size.

    Raises:
        ReadFailed, Unavailable: not enough owners answered.
    """
    found: dict[bytes, tuple[bytes, bytes]] = {}
    until = scope.clock.monotonic() + scope.budget_ms / 1000
    while left := [name for name in names if name not in found]:
        if scope.clock.monotonic() > until:
            raise ReadFailed(
                needed=1,
                got=0,
                failed=(),
                detail="timed out reading a batch of records from the ring",
            )
        # Each group has the positions of names with the same owners. The zeros are the sizes of
        # values, of which a read sends none.
        groups = session.group(left, [0] * len(left))
        requests = [
            m.GetRequest(
                id=0,
                version=0,
                budget_ms=scope.budget_ms,
                level=level,
                sealed=sealed,
                names=[left[at] for at in group],
            )
            for group in groups
        ]
        for request, reply in zip(requests, (yield requests), strict=True):
            if type(reply) is m.GetDone:
                # An answer that would be too large has only the first records, and the rest are
                # asked for again. Each answer with records restarts the timeout.
                if reply.records:
                    until = scope.clock.monotonic() + scope.budget_ms / 1000
                seals = reply.seals or repeat(b"")
                found.update(
                    zip(request.names, zip(reply.records, seals, strict=False), strict=False)
                )
            elif reply.code != m.FailedCode.REGROUP:
                # ``REGROUP`` is no error: the names have other owners now, and are asked again.
                raise error_of(reply)
        if partly and found:
            break
    return found
