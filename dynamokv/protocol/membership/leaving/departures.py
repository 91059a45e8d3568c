"""Departures: which members in memory have ended, as opposed to being silent.

A member *in memory* has no data directory, so its votes and data end with its process. But a silent
member may only be cut off, and serve on the other side of the cut. So the ring gives up a majority
of its voters (the members that choose the ring record), or of the owners of a partition, only on
evidence that they have ended. This module collects that evidence, for ``Changes`` and ``Recovery``.

A *link* is a connection, and ``peers.linked`` are the members that have one. When a member's link
breaks, ``tick`` watches its address for ``REMOVE_SECONDS``, the silence after which a member in
memory counts as lost. For that it opens a link to the address with the prefix ``VACANT``. The
transport reports such a link as up when the host there *refuses* connections.

Rules:
    - A member has ended if it said goodbye, or if another process answers at its address. But if
      that process knows a newer topology, its answer does not count, because it shows that the ring
      goes on elsewhere.
    - A member has probably ended if its host refuses connections at its address. A refusal counts
      only soon after the link broke. A later refusal proves too little, because meanwhile the
      member may have handed the ring over to other members, which still serve.
    - A firewall that rejects connections looks the same. So a refusal is *confirmed*, and allows
      giving up data, only when as many new processes have asked for a place as members have ended.
    - Any evidence is confirmed only after a moment, because a new process may be about to join the
      ring on the other side of a network cut.
    - A member that answers again has not ended, whatever was seen before.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from dynamokv import limits
from dynamokv.ports import Clock
from dynamokv.protocol.base.effects import Connect, Disconnect, Effect
from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.types import NodeId
from dynamokv.wire.messages import VACANT, Identified

CONFIRM_SECONDS: Final = 2.0
"""How old evidence must be to count as confirmed.

That leaves time to ask again, because the process at a member's address is asked every second.
"""


class _Newcomer(NamedTuple):
    """A process that is no member, and when it first asked for a place."""

    node_id: bytes
    asked_at: float


class Departures:
    """What one node knows about the end of members in memory. Times are monotonic seconds."""

    def __init__(self, ring: RingMap, peers: Peers, clock: Clock) -> None:
        self._ring = ring
        self._peers = peers
        self._clock = clock
        self._ticked_at = clock.monotonic()
        self._linked_at: dict[NodeId, float] = {}  # when each member in memory last had a link
        self._proved_at: dict[NodeId, float] = {}  # since when its end is proved
        self._refused: set[NodeId] = set()  # those whose hosts refuse connections
        # The members whose addresses are watched, by the name of the watching link.
        self._watched: dict[bytes, NodeId] = {}
        self._newcomers: dict[str, _Newcomer] = {}  # by address

    def ended(self) -> set[NodeId]:
        """The members that have ended, or probably have."""
        return (self._refused | self._proved_at.keys()) - self._peers.up

    def confirmed(self) -> set[NodeId]:
        """The ``ended`` members that may be given up even if data is lost with them."""
        ended = self.ended()
        old_enough = self._clock.monotonic() - CONFIRM_SECONDS
        since = min((self._linked_at[member] for member in ended), default=math.inf)
        # Count the new processes that have asked for a place since the first of these members lost
        # its link, and at least ``CONFIRM_SECONDS`` ago.
        successors = sum(since <= asked <= old_enough for _, asked in self._newcomers.values())
        if successors >= len(ended):
            return ended
        return {member for member in ended if self._proved_at.get(member, math.inf) <= old_enough}

    def on_goodbye(self, member: NodeId) -> None:
        """A member says that it closes, and does not return."""
        self._prove(member)

    def on_identified(self, peer: bytes, message: Identified) -> None:
        """The process at the address of ``peer`` has told its id."""
        member = NodeId(peer)
        if message.node_id != member and message.epoch <= self._ring.epoch:
            self._prove(member)
        else:
            self._proved_at.pop(member, None)
            self._refused.discard(member)

    def on_link_up(self, link: bytes) -> None:
        """Note a link that is up. For a ``VACANT`` link, that means that nothing listens there."""
        if link in self._watched:
            self._refused.add(self._watched[link])

    def on_newcomer(self, node_id: bytes, address: str) -> None:
        """A process that is no member asks for a place."""
        known = self._newcomers.get(address)
        if known is None or known.node_id != node_id:
            self._newcomers[address] = _Newcomer(node_id, self._clock.monotonic())

    def tick(self, now: float) -> list[Effect]:
        """Watch the addresses of members whose links broke lately, and forget former members."""
        members = self._ring.topology.members if self._ring.topology is not None else ()
        # After a long pause of this process, its links may have broken at any time.
        linked = self._peers.linked if now - self._ticked_at < limits.REMOVE_SECONDS else set()
        self._ticked_at = now
        self._linked_at = {
            m.node_id: now if m.node_id in linked else self._linked_at.get(m.node_id, now)
            for m in members
            if not m.durable
        }
        self._proved_at = {m: at for m, at in self._proved_at.items() if m in self._linked_at}
        self._refused.intersection_update(self._linked_at)
        ended = self.ended()
        # Keep the recent newcomers, and all that ``confirmed`` may count as successors.
        since = min([now - limits.REMOVE_SECONDS, *(self._linked_at[m] for m in ended)])
        self._newcomers = {
            address: it for address, it in self._newcomers.items() if it.asked_at >= since
        }
        watched_before = self._watched
        self._watched = {
            VACANT.encode() + member: member
            for member, at in self._linked_at.items()
            if member not in self._peers.linked and now - at < limits.REMOVE_SECONDS
        }
        return [
            *(Disconnect(link) for link in watched_before if link not in self._watched),
            *(
                Connect(link, VACANT + self._ring.address_of(member))
                for link, member in self._watched.items()
                if link not in watched_before
            ),
        ]

    def _prove(self, member: NodeId) -> None:
        """Note proof that a member has ended, if it is a member in memory."""
        ring = self._ring
        known = ring.topology.member(member) if ring.topology is not None else None
        if known is not None and not known.durable:
            now = self._clock.monotonic()
            self._linked_at.setdefault(member, now)
            self._proved_at.setdefault(member, now)
