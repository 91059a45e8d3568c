"""State of the SWIM failure detector's probes: outstanding ones, the probe order, and Lifeguard's
local health.

``detector.py`` probes one member, the *target*, in each period. Without an answer, it asks other
members, the *helpers*, to probe the target indirectly. Deadlines are monotonic seconds.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf

from dynamokv.ports import Rng
from dynamokv.types import NodeId


class OwnProbe:
    """A probe that this node has sent for itself.

    Attributes:
        helpers: members asked for an indirect probe; empty while only the target was asked.
        silent_helpers: helpers that have not answered yet.
        full: whether the two sides exchange all that they know of the members, and not only recent
            changes.
        uses_helpers: if the target does not answer, ask helpers, and then suspect it.
    """

    __slots__ = ("deadline", "full", "helpers", "silent_helpers", "target", "uses_helpers")

    def __init__(self, target: NodeId, deadline: float, *, full: bool, uses_helpers: bool) -> None:
        self.target = target
        self.deadline = deadline
        self.full = full
        self.uses_helpers = uses_helpers
        self.helpers: list[NodeId] = []
        self.silent_helpers: list[NodeId] = []

    def nack(self, helper: NodeId) -> bool:
        """Note a helper's report that the target did not answer it.

        Returns False if that helper has already reported, or was never asked to help.
        """
        if helper not in self.silent_helpers:
            return False
        self.silent_helpers.remove(helper)
        return True


class IndirectProbe:
    """A probe that this node sends as a helper. ``id`` is the id of the ``asker``'s request."""

    __slots__ = ("asker", "deadline", "id", "target")

    def __init__(self, asker: NodeId, id: int, target: NodeId, deadline: float) -> None:
        self.asker = asker
        self.id = id
        self.target = target
        self.deadline = deadline


class ProbeTable[ProbeT: (OwnProbe, IndirectProbe)](dict[int, ProbeT]):
    """The outstanding probes, by id."""

    def expired(self, now: float) -> list[int]:
        return [id for id, probe in self.items() if probe.deadline <= now]

    def of(self, target: NodeId) -> list[int]:
        return [id for id, probe in self.items() if probe.target == target]

    def keep(self, members: Mapping[NodeId, object]) -> None:
        """Drop the probes of targets that are no longer members."""
        for id in [id for id, probe in self.items() if probe.target not in members]:
            del self[id]

    def extend(self, seconds: float) -> None:
        """Postpone all deadlines after a stall of this process, which is no fault of the
        targets."""
        for probe in self.values():
            probe.deadline += seconds

    def next_deadline(self) -> float:
        """When the first probe expires, in monotonic seconds; infinity if there is none."""
        if not self:
            return inf
        return min(probe.deadline for probe in self.values())


class Turns:
    """SWIM's probe order: every member once a round, shuffled again for each round."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._left: list[NodeId] = []

    def become(self, members: Mapping[NodeId, object], added: Iterable[NodeId]) -> None:
        """Adopt a new set of members.

        The ``added`` members are inserted at random places in the present round, as if they had
        been there when the round was shuffled.
        """
        self._left = [id for id in self._left if id in members]
        for id in added:
            self._left.insert(int(self._rng.random() * (len(self._left) + 1)), id)

    def next(self, members: Iterable[NodeId]) -> NodeId:
        """The next member to probe. ``members`` must not be empty."""
        if not self._left:
            self._left = shuffled(members, self._rng)
        return self._left.pop()


class Health:
    """Lifeguard's local health score; 0 is healthy. A node that misses answers waits longer before
    it suspects others."""

    def __init__(self, limit: int) -> None:
        self.score = 0
        self._limit = limit

    def change(self, by: int) -> None:
        """Add to the score; a higher one is worse."""
        self.score = min(self._limit, max(0, self.score + by))

    @property
    def timeout_factor(self) -> int:
        return self.score + 1


class Lateness:
    """Decides whether a component is persistently late, and so counts as ``slow``.

    Each late observation adds one to a level between 0 and ``LIMIT``, and each timely observation
    subtracts one. The component becomes slow at ``LIMIT``, and recovers only at 0. So a component
    that is late every other time does not keep switching between the two states.
    """

    LIMIT = 3

    def __init__(self) -> None:
        self.slow = False
        self._level = 0

    def note(self, late: bool) -> bool:
        """Add an observation. Returns whether ``slow`` changed."""
        self._level = min(self.LIMIT, max(0, self._level + (1 if late else -1)))
        before = self.slow
        self.slow = self._level == self.LIMIT or (before and self._level > 0)
        return self.slow != before


def shuffled(ids: Iterable[NodeId], rng: Rng) -> list[NodeId]:
    return [id for _, id in sorted((rng.random(), id) for id in ids)]
