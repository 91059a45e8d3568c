"""The members and clients of a simulated ring, and how a test names them.

A test may name a process by its object, by its name such as ``"n1"``, or by its index. This module
accepts all three forms, and raises a ``UsageError`` that explains any mistake.

Each participant has a ``session``, which outlasts restarts. The session's ``process.state`` is what
the protocol knows in that process, such as its view of the ring.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from dynamokv.errors import UsageError, repr_of
from dynamokv.testing.handles import Participant, SimulatedClient, SimulatedNode
from dynamokv.testing.session import SimulatedSession

type Which = SimulatedNode | SimulatedClient | str | int
"""A member or a client, or its name. A member may also be given by its index, from 0."""


class Participants:
    """The members and clients of a ring. Methods raise ``UsageError`` for an unknown member or
    client.

    A former member, which has left or was removed, is still found by its name or as an object.

    Attributes:
        started: the members and former members, in the order of their first start.
        clients: the clients, in the order of their creation.
    """

    def __init__(self, nodes: Iterable[SimulatedNode]) -> None:
        self.started = list(nodes)
        self.clients: list[SimulatedClient] = []

    @property
    def nodes(self) -> tuple[SimulatedNode, ...]:
        """The members, including those that are down or still joining."""
        states = [node.session.process.state for node in self.started]
        topologies = [state.ring.topology for state in states if state.ring.topology is not None]
        if not topologies:
            return tuple(self.started)
        newest = max(topologies, key=lambda topology: topology.epoch)
        ids = {member.node_id for member in newest.members}
        # A process without a topology is still joining.
        return tuple(
            node
            for node, state in zip(self.started, states, strict=True)
            if state.ring.topology is None or state.node_id in ids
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
        return [participant.session for participant in self.everyone]

    def node(self, which: int | str) -> SimulatedNode:
        """A member by its number or its name."""
        nodes = self.nodes
        if isinstance(which, str):
            for node in self.started:
                if node.name == which:
                    return node
        elif isinstance(which, int) and -len(nodes) <= which < len(nodes):
            return nodes[which]
        raise UsageError(f"there is no member {repr_of(which)} in this ring: {self}")

    def find(self, which: Which) -> SimulatedNode | SimulatedClient:
        """A member or a client."""
        for participant in self.everyone:
            if participant is which or participant.name == which:
                return participant
        if isinstance(which, Participant):
            raise UsageError(f"{repr_of(which)} belongs to another ring")
        return self.node(which)

    def member(self, which: Which) -> SimulatedSession:
        """The session of a member."""
        participant = self.find(which)
        if isinstance(participant, SimulatedClient):
            raise UsageError(
                f"{participant.name} is a client, but this call needs a member: {self}"
            )
        return participant.session

    def sides(self, groups: tuple[Iterable[Which], ...]) -> list[list[str]]:
        """Return the names in each group of a network partition. If only one group is given, all
        other members form a second group."""
        sides = [self._names(group) for group in groups]
        if len(sides) == 1:
            sides.append([node.name for node in self.nodes if node.name not in sides[0]])
        if not sides or not all(sides):
            raise UsageError(
                "partition() needs at least two non-empty sides, such as ['n1'], ['n2', 'n3'], "
                f"not {sides}"
            )
        listed = [name for side in sides for name in side]
        twice = sorted({name for name in listed if listed.count(name) > 1})
        if twice:
            raise UsageError(
                f"{', '.join(twice)} is listed more than once in the groups of partition(): {sides}"
            )
        return sides

    def all_linked(self) -> bool:
        """Whether every member, and every client that is not closed, is ready and reaches all of
        its peers."""
        clients = [one.session for one in self.clients if one.session.state != "down"]
        return all(one.linked for one in (*(node.session for node in self.nodes), *clients))

    def phase_of(self, participant: SimulatedNode | SimulatedClient) -> dict[str, Any]:
        """The state of a member or client, as plain data."""
        session = participant.session
        state = session.process.state
        up = state.peers.up - {state.node_id} if session.state == "up" else ()
        reached = [node.name for node in self.nodes if node.session.process.state.node_id in up]
        return {"state": session.state, "address": participant.address, "reaches": reached}

    def _names(self, group: Iterable[Which]) -> list[str]:
        if isinstance(group, (str, bytes, Participant)) or not isinstance(group, Iterable):
            raise UsageError(
                "each group of partition() must be a list: "
                f"ring.partition([{repr_of(group)}], [...])"
            )
        return [self.find(which).name for which in group]

    def __str__(self) -> str:
        return "its members and clients are " + ", ".join(
            participant.name for participant in self.members_and_clients
        )
