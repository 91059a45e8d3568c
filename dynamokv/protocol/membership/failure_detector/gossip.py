"""SWIM dissemination: updates about members travel in the messages of the failure detector.

A broadcast of each change would need messages of its own, and could get lost. So updates ride on
the probes and answers that are sent anyway, and spread like an epidemic. An *update* says that a
member is ``ALIVE``, ``SLOW``, ``SUSPECT`` or ``DOWN``, and these states rank in that order. The
``MemberTable`` keeps the latest one about each member, and asks ``Dissemination`` which of them to
attach to the next probe or answer.

Rules:
    - Updates about a member are ordered by incarnation, then by state. The greater one wins on
      every node, so the order of arrival does not matter.
    - A member's *incarnation* is a number that only the member itself raises, when it announces
      that it is ``ALIVE`` or ``SLOW``. That is how it refutes a suspicion. If peers could raise the
      number, they could overrule the refutation.
    - Every message begins with an update about its sender, so a probe and its answer also bring the
      two members up to date about each other.
    - Each node sends an update a limited number of times, the least sent ones first. A node that an
      update never reaches gets it in the next *full* exchange, in which two nodes send each other
      all their updates (``Probe.full``).

Sources: Das, Gupta, Motivala, "SWIM" (2002); Dadgar, Phillips, Currey, "Lifeguard" (2018).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import nsmallest

from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.probes import BOOT_MS_MAX, COUNTER_MAX, LivenessMessage


class Incarnation(NamedTuple):
    """SWIM's incarnation number: the boot time of a member, and how often it has raised the number
    since."""

    boot_ms: int
    counter: int

    def next(self) -> Incarnation:
        """The next higher incarnation; the highest returns itself."""
        if self.counter < COUNTER_MAX:
            return Incarnation(self.boot_ms, self.counter + 1)
        if self.boot_ms < BOOT_MS_MAX:
            return Incarnation(self.boot_ms + 1, 0)
        return self


NEVER = Incarnation(0, 0)
"""The incarnation of a member without any update."""


class Update(NamedTuple):
    """A state of a member, as reported by the member ``by``. ``lag_ms`` is the lag of the event
    loop of the member ``id``, as that member has measured it. ``boot_ms`` and ``counter`` are its
    incarnation. In an update about itself, a member may put a reserved id into ``by``, to report a
    full or stalled disk.
    """

    id: NodeId
    boot_ms: int
    counter: int
    state: int
    lag_ms: int
    by: NodeId

    @property
    def incarnation(self) -> Incarnation:
        return Incarnation(self.boot_ms, self.counter)

    @property
    def rank(self) -> tuple[int, int, int]:
        """The order of updates about one member: the higher rank wins."""
        return self.boot_ms, self.counter, self.state


type Columns = tuple[list[bytes], list[int], list[int], list[int], list[int], list[bytes]]
"""Updates as they travel: one list for each field of ``Update``."""


def columns(updates: Sequence[Update]) -> Columns:
    """Encode updates as the columns of a message."""
    # The fields of an update have the order of the columns.
    return tuple(map(list, zip(*updates, strict=True)))  # type: ignore[return-value]


def updates_of(message: LivenessMessage) -> list[Update]:
    """Decode the updates in a message's last six fields. The first one is about the sender."""
    return list(map(Update._make, zip(*message[-6:], strict=True)))


class Dissemination:
    """The members with updates to spread, and how often each update was sent."""

    def __init__(self) -> None:
        self._told: dict[NodeId, int] = {}

    def add(self, id: NodeId) -> None:
        """There is a new update about this member."""
        self._told[id] = 0

    def again(self, id: NodeId, times: int) -> None:
        """Have the update about this member sent at least once more, because a peer has older
        information. ``times`` is how often a new update is sent.
        """
        self._told.setdefault(id, times - 1)

    def forget(self, id: NodeId) -> None:
        """Drop an id that is no longer a member."""
        self._told.pop(id, None)

    def take(
        self, count: int, times: int, without: NodeId, gravity: Callable[[NodeId], int]
    ) -> list[NodeId]:
        """Select at most ``count`` members whose updates go into the next message: least sent
        first, then the worst state (``gravity``). The receiver is left out (``without``). An update
        that was sent ``times`` times is dropped."""
        told = self._told
        if not told:
            return []
        others = (id for id in told if id != without)
        chosen = nsmallest(count, others, key=lambda id: (told[id], -gravity(id)))
        for id in chosen:
            told[id] += 1
            if told[id] >= times:
                del told[id]
        return chosen
