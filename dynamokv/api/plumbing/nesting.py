"""Warnings for code that expects buckets to nest.

``kv.bucket("users").sets("tags")`` is ``kv.sets("tags")`` with the options of ``users``. Stored
data relies on that meaning, so it stays.

Rules:
    - ``bucket.atomic()`` without a name always warns, because it reads like a view of that bucket.
    - A call with a name is the documented way to inherit options. It warns when a second bucket
      leads to the same name.
    - Each warning is logged once. A filter could turn ``warnings.warn`` into a failed call.
"""

from __future__ import annotations

from typing import Final

from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.siblings.resolvers import log

NAMES_MAX: Final = 4096
"""Names and warnings that are remembered. With more, all are forgotten."""

_NO_BUCKET: Final = Scope().prefix

_first_parents: Final[dict[object, str]] = {}
_warned: Final[set[object]] = set()


def warn_if_shared(parent: Scope, method: str, name: Key) -> None:
    """Warn if the caller seems to take ``parent.method(name)`` for a part of ``parent``."""
    if parent.prefix == _NO_BUCKET or not isinstance(name, (str, bytes)):
        return
    for remembered in (_first_parents, _warned):
        if len(remembered) > NAMES_MAX:
            remembered.clear()
    # ``lookups`` tells simulated processes apart.
    call = (parent.lookups, parent.cluster, method)
    bucket = parent.bucket
    # The bucket on which this call was first made with this name.
    first = _first_parents.setdefault((call, name), bucket) if name else bucket
    warning = (call, first, bool(name))
    if (name and first == bucket) or warning in _warned:
        return
    _warned.add(warning)
    if name:
        log.warning(
            "buckets do not nest: %s(%r) is the same for the buckets %r and %r. To keep them "
            "apart, use two names; to share it without this warning, call it on the store",
            method,
            name,
            first,
            bucket,
        )
    else:
        log.warning(
            "buckets do not nest: bucket(%r).atomic() is the atomic bucket without a name, which "
            "all buckets share. For separate keys, use kv.atomic(%r); to keep the present keys "
            "without this warning, use kv.atomic()",
            bucket,
            bucket,
        )
