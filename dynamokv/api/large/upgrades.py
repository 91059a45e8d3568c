"""A feature gate: whether all members of a ring can read large entries, which are stored in parts.

Django's cache of an earlier release fails when it reads one, and each of its hosts is a member. So
the gate looks at the feature levels in ``status()``.

Rules:
    - The answer is remembered for each process and ring, and renewed only by a large write.
    - If a member is down, its release is unknown, and the last answer stays. At first that is no.
    - A member learns the releases of the others only when it needs them, as for a watch. So the
      check watches an unused key if a level is unknown.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Any, Final

from dynamokv.api.large.heads import PARTS_BUCKET
from dynamokv.api.plumbing.drivers import pause
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.ring_level import has_key_kinds
from dynamokv.errors import Overloaded, QuorumError, UpgradeRequired
from dynamokv.wire.messages.features import Feature

KEPT_SECONDS: Final = {True: 60.0, False: 5.0}
"""How long each answer holds. A yes ends too, because a member may be downgraded."""

PATIENCE_SECONDS: Final = 1.0
PAUSE_SECONDS: Final = 0.01
"""How long a check waits for the levels of members that are not down, and its pause."""


class _LastCheck:
    is_upgraded = False
    until = -math.inf


def is_upgraded(store: BaseStore) -> bool:
    """Whether large entries may be written. Any thread may call, with a blocking store."""
    # The scheduler's ``parts`` holds the objects of which a process has one, by their class.
    answer: _LastCheck = store._session.scheduler().parts.setdefault(_LastCheck, _LastCheck())
    now = store._scope.clock.monotonic
    if now() >= answer.until:
        with suppress(QuorumError, Overloaded):
            if (found := _ask(store)) is not None:
                answer.is_upgraded = found
        answer.until = now() + KEPT_SECONDS[answer.is_upgraded]
    return answer.is_upgraded


def _ask(store: Any) -> bool | None:
    """None if it is unknown. Each answer to a client may be of another member, so they add up."""
    if not hasattr(store, "status"):  # a bucket, which knows only the level of its ring
        return has_key_kinds(store._session) or None  # a later feature than large entries
    now = store._scope.clock.monotonic
    levels = dict[str, int]()
    deadline = now() + PATIENCE_SECONDS
    while True:
        members = store.status()["members"]
        for node_id, member in members.items():
            # The status of an earlier release lacks the field.
            if (level := member.get("feature_level", 0)) is not None:
                levels[node_id] = level
        if any(level < Feature.LARGE_ENTRIES for level in levels.values()):
            return False
        unknown = [member for node_id, member in members.items() if node_id not in levels]
        if not unknown:
            return bool(members)
        if now() >= deadline or all(member["state"] == "down" for member in unknown):
            return None
        try:
            # This watch makes the member ask the others for their levels.
            store.bucket(PARTS_BUCKET).wait("unused", None)
        except UpgradeRequired:
            return False
        store._run(pause(PAUSE_SECONDS))
