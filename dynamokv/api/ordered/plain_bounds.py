"""A warning for a range whose bound is plain text, although the keys come from ``sort_key``.

``start="9"`` is compared with keys such as ``sort_key(9)``, which begin with a letter for their
type. So the range has all keys or none. It is no error, because a partition key may hold keys of
both forms.

Rules:
    - The first page shows which form the keys have. If it is empty, one more request lists keys
      without the bounds. That happens once for each bucket, or polling would cost twice as much.
    - The warning is logged once for each bucket. A filter could turn ``warnings.warn`` into a
      failed call.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.api.ordered.sort_keys import begins_like_sort_key, is_sort_key
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.serializers.key_names import shown
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.ranges import ListRange, RangeListed

SAMPLE_KEYS: Final = 8
"""Keys that are examined. A single one, such as "stop!", may look like a sort_key by chance."""

SAMPLE_BUDGET_MS: Final = 500
"""The caller's result is ready, and should not wait long for a hint."""

REMEMBERED_MAX: Final = 4096
"""Samples and warnings that are remembered. With more, all are forgotten."""

_log: Final = get_logger("dynamokv.ranges")
_done: Final[set[object]] = set()


def warn_of_plain_bounds(
    scope: Scope, bounds: dict[str, bytes], request: ListRange, keys: list[bytes]
) -> Call[None]:
    """Compare the bounds, by the names of their arguments, with the keys of the first request."""
    plain = [name for name, bound in bounds.items() if not begins_like_sort_key(bound)]
    if plain and not keys and note_if_first(scope, "sample"):
        budget_ms = min(request.budget_ms, SAMPLE_BUDGET_MS)
        reply = yield request._replace(start=b"", stop=b"", limit=SAMPLE_KEYS, budget_ms=budget_ms)
        keys = reply.sort_keys if type(reply) is RangeListed else []
    if (
        plain
        and keys
        and all(map(is_sort_key, keys[:SAMPLE_KEYS]))
        and note_if_first(scope, "warning")
    ):
        _log.warning(
            "%s=%r is plain text, but keys in the bucket %r come from sort_key(), such as %r, so "
            "the range is probably wrong: pass dynamokv.sort_key(value), or give a command the "
            "option --sort-key",
            plain[0],
            shown(bounds[plain[0]]),
            scope.bucket,
            shown(keys[0]),
        )


def note_if_first(scope: Scope, action: Hashable) -> bool:
    """Note that this process does this in this bucket. Returns whether it is the first time."""
    # ``lookups`` tells simulated processes apart.
    if (entry := (scope.lookups, scope.cluster, scope.bucket, action)) in _done:
        return False
    if len(_done) >= REMEMBERED_MAX:
        _done.clear()
    _done.add(entry)
    return True
