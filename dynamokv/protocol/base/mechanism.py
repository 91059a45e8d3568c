"""The interface by which a member passes events to its background jobs, the *mechanisms*.

Repair and eviction are examples. ``node.py`` has one ordered tuple of all mechanisms, and passes
each event to all. A mechanism overrides what concerns it. A new mechanism is added to that tuple,
and to no other list. Mechanisms do no I/O: they return *effects*, such as messages to send and rows
to write, which the runtime carries out.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf
from typing import Any

from dynamokv.protocol.base.effects import Effect
from dynamokv.types import NodeId

type MessageHandler = Callable[[bytes, Any], list[Effect]]


class Mechanism:
    """One concern of a member. By default it ignores every event.

    Attributes:
        handlers: the handlers of its messages, by type. Each gets the peer and the message.
        gated: like ``handlers``, but for requests that are served only if their sender agrees with
            this member on who owns the data. These handlers also get the node's state, as their
            first argument.
        events: the handlers of the results of its own effects, such as a finished write, by type.
        due: when ``tick`` has something to do, in the clock's monotonic seconds. It is a float, and
            may be an attribute or a property. The node reads it after ticks and background events.
            If a get or a put makes it earlier, the mechanism has to call
            ``state.deadlines.report``.
        upkeep_needs_ready: ``upkeep`` is called only while the member serves.
    """

    handlers: Mapping[type[Any], MessageHandler] = {}
    gated: Mapping[type[Any], Callable[[Any, bytes, Any], list[Effect]]] = {}
    events: Mapping[type[Any], Callable[[Any], list[Effect]]] = {}
    due: Any = inf
    upkeep_needs_ready = False

    def tick(self, now: float) -> list[Effect]:
        """Do what is due. It is also called when only another mechanism is due."""
        return []

    def upkeep(self, now: float) -> list[Effect]:
        """Do the periodic work: once a second, and more often until the member serves."""
        return []

    def on_peer_down(self, peer: NodeId) -> None:
        """The connection to a peer broke. ``state.peers.up`` shows that already."""

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """The topology, the record of members and owners, has changed. For the partitions in
        ``changed``, the owners or the state of a move are different now."""

    def forget(self, ticket: int) -> list[Effect]:
        """The application no longer waits for this call."""
        return []

    def close(self) -> list[Effect]:
        """A clean shutdown begins. The row that marks it as clean is written after these
        effects."""
        return []
