"""Remembers what this process has done once in a bucket, such as logging a warning."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.api.plumbing.calls import Scope

REMEMBERED_MAX: Final = 4096
"""Actions that are remembered. With more, all are forgotten."""

_done: Final[set[object]] = set()


def is_noted(scope: Scope, action: Hashable) -> bool:
    """Whether ``note_if_first`` has noted this."""
    return _entry(scope, action) in _done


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
