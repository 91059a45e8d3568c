"""Remembers what this process has done once in a bucket, such as logging a warning.

Applications make new bucket objects all the time, so a flag on such an object would not do. A
``scope`` is the settings of a bucket object, which name its ring and its bucket.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.api.plumbing.calls import Scope

REMEMBERED_MAX: Final = 4096
"""The most actions that are remembered. When one more is noted, all earlier ones are forgotten."""

_done: Final[set[object]] = set()


def is_noted(scope: Scope, action: Hashable) -> bool:
    """Whether ``note_if_first`` has noted this action for this bucket."""
    return _entry(scope, action) in _done


def note_if_first(scope: Scope, action: Hashable) -> bool:
    """Note that the process does this action in this bucket. Returns True the first time."""
    if (entry := _entry(scope, action)) in _done:
        return False
    if len(_done) >= REMEMBERED_MAX:
        _done.clear()
    _done.add(entry)
    return True


def _entry(scope: Scope, action: Hashable) -> Hashable:
    # Each simulated process has its own ``lookups`` object, and so gets its own entries.
    return scope.lookups, scope.cluster, scope.bucket, action
