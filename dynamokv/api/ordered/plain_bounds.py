"""The refusal of a range whose bound is plain text, although the keys come from ``sort_key``.

``start="9"`` is compared with keys such as ``sort_key(9)``, which begin with a letter for their
type. So the range would have all keys or none.

Rules:
    - The first page shows which form the keys have. If it is empty, one more request lists keys
      without the bounds. That ends once the bucket has shown plain keys, or polling would cost
      twice as much.
    - A partition key may hold keys of both forms. So a bound in bytes is taken as it is, and so is
      ``after``, which is a key of the previous page.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.api.ordered.sort_keys import begins_like_sort_key, is_sort_key
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.serializers.key_names import shown
from dynamokv.errors import UsageError
from dynamokv.wire.messages.ranges import ListRange, RangeListed

SAMPLE_KEYS: Final = 8
"""Keys that are examined. A single one, such as "stop!", may look like a sort_key by chance."""

REMEMBERED_MAX: Final = 4096
"""Samples and warnings that are remembered. With more, all are forgotten."""

_PLAIN_KEYS: Final = "has seen plain keys"
_done: Final[set[object]] = set()


def refuse_plain_bounds(
    scope: Scope, bounds: dict[str, bytes], request: ListRange, keys: list[bytes]
) -> Call[None]:
    """Compare the bounds, by the names of their arguments, with the keys of the first request.
    Raises ``UsageError`` if their forms differ."""
    plain = [name for name, bound in bounds.items() if not begins_like_sort_key(bound)]
    if plain and not keys and _entry(scope, _PLAIN_KEYS) not in _done:
        reply = yield request._replace(start=b"", stop=b"", limit=SAMPLE_KEYS)
        if type(reply) is not RangeListed:
            raise error_of(reply)
        keys = reply.sort_keys
    if not plain or not keys:
        return
    if all(map(is_sort_key, keys[:SAMPLE_KEYS])):
        raise UsageError(
            f"{plain[0]}={shown(bounds[plain[0]])!r} is plain text, but keys in the bucket "
            f"{scope.bucket!r} come from sort_key(), such as {shown(keys[0])!r}, so the range "
            "would be wrong: pass dynamokv.sort_key(value), or give a command the option "
            "--sort-key. If you mix both forms of keys, pass the bound as bytes"
        )
    note_if_first(scope, _PLAIN_KEYS)


def note_if_first(scope: Scope, action: Hashable) -> bool:
    """Note that this process does this in this bucket. Returns whether it is the first time."""
    if (entry := _entry(scope, action)) in _done:
        return False
    if len(_done) >= REMEMBERED_MAX:
        _done.clear()
    _done.add(entry)
    return True


def _entry(scope: Scope, action: Hashable) -> Hashable:
    # ``lookups`` tells simulated processes apart.
    return scope.lookups, scope.cluster, scope.bucket, action
