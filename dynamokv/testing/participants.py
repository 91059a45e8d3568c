"""Look-up of the members and clients of a simulated ring: by object, name or number."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, TypeAlias

from dynamokv.errors import UsageError
from dynamokv.testing.ring_nodes import Place, SimulatedClient, SimulatedNode
from dynamokv.testing.ring_session import SimulatedSession

Which: TypeAlias = SimulatedNode | SimulatedClient | str | int
"""A member or a client, or its name. For a member also its number, from 0."""


class Participants:
    """The members and clients of a ring. All methods raise ``UsageError`` for unknown ones.

    A former member, which has left or was removed, is still found by its name or as an object.

    Attributes:
        started: the members and former members, in the order of their first start.
        clients: in the order of their creation.
    """

    def __init__(self, nodes: Iterable[SimulatedNode]) -> None:
        self.started = list(nodes)
        self.clients: list[SimulatedClient] = []

    @property
    def nodes(self) -> tuple[SimulatedNode, ...]:
        """The members, also those that are down or still look for a place."""
        states = [node.session.process.state for node in self.started]
        topologies = [state.topology for state in states if state.topology is not None]
        if not topologies:
            return tuple(self.started)
        newest = max(topologies, key=lambda topology: topology.epoch)
        ids = {member.node_id for member in newest.members}
        return tuple(
            node
            for node, state in zip(self.started, states, strict=True)
            if state.topology is None or state.node_id in ids
        )

    @property
    def members_and_clients(self) -> list[SimulatedNode | SimulatedClient]:
        """The members, then the clients."""
        return [*self.nodes, *self.clients]

    @property
    def everyone(self) -> list[SimulatedNode | SimulatedClient]:
        """The members and former members, then the clients."""
        return [*self.started, *self.clients]

    @property
    def sessions(self) -> list[SimulatedSession]:
        """The sessions of all members, former members and clients."""
        return [place.session for place in self.everyone]

    def node(self, which: int | str) -> SimulatedNode:
        """A member by its number or its name."""
        nodes = self.nodes
        if isinstance(which, str):
            for node in self.started:
                if node.name == which:
                    return node
        elif isinstance(which, int) and -len(nodes) <= which < len(nodes):
            return nodes[which]
        raise UsageError(f"there is no member {which!r} in this ring: {self}")

    def place(self, which: Which) -> SimulatedNode | SimulatedClient:
        """A member or a client."""
        for place in self.everyone:
            if place is which or place.name == which:
                return place
        if isinstance(which, Place):
            raise UsageError(f"{which!r} belongs to another ring")
        return self.node(which)

    def member(self, which: Which) -> SimulatedSession:
        """The session of a member."""
        place = self.place(which)
        if isinstance(place, SimulatedClient):
            raise UsageError(f"{place.name} is a client, and this is for members: {self}")
        return place.session

    def sides(self, groups: tuple[Iterable[Which], ...]) -> list[list[str]]:
        """The groups of a partition, by names. A single group is separated from all other
        members."""
        sides = [self._names(group) for group in groups]
        if len(sides) == 1:
            sides.append([node.name for node in self.nodes if node.name not in sides[0]])
        if not sides or not all(sides):
            raise UsageError(
                f"a partition has groups of one or more, as ['n1'], ['n2', 'n3']; not {sides}"
            )
        placed = [name for side in sides for name in side]
        twice = sorted({name for name in placed if placed.count(name) > 1})
        if twice:
            raise UsageError(f"{', '.join(twice)} cannot be on two sides, or twice on one: {sides}")
        return sides

    def all_linked(self) -> bool:
        """Whether every member, and every client that is not closed, is ready and reaches all of
        its peers."""
        clients = [one.session for one in self.clients if one.session.state != "down"]
        return all(one.linked for one in (*(node.session for node in self.nodes), *clients))

    def phase_of(self, place: SimulatedNode | SimulatedClient) -> dict[str, Any]:
        """The state of a member or client, as plain data."""
        session = place.session
        state = session.process.state
        up = state.up - {state.node_id} if session.state == "up" else ()
        reached = [node.name for node in self.nodes if node.session.process.state.node_id in up]
        return {"state": session.state, "address": place.address, "reaches": reached}

    def _names(self, group: Iterable[Which]) -> list[str]:
        if isinstance(group, (str, bytes, Place)) or not isinstance(group, Iterable):
            raise UsageError(f"a group is a list: ring.partition([{group!r}], [...])")
        return [self.place(which).name for which in group]

    def __str__(self) -> str:
        return "there are " + ", ".join(place.name for place in self.members_and_clients)
