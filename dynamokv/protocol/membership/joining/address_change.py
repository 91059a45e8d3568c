"""Address change: a member that restarts at another address, or with another zone or weight, has
its entry in the topology corrected.

Rules:
    - The member asks all other members and the seeds. The one that decides connects to the new
      address at once. If all members have moved, the seeds are the only current addresses.
    - If the member decides itself, it first asks who is at its old address. If that is a process
      with the same id, or one that does not say who it is, two processes use copies of one data
      directory, so this one stops. Any other process is a member that has moved as well.
    - Until the entry is corrected, it tells clients who it is. If most voters are lost, that takes
      a recovery, for which a client has to reach it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.founding import this_member
from dynamokv.protocol.membership.replies import join_request
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire import messages as m

NEVER = float("inf")

ALONE_SECONDS: Final = 0.1
"""How long a member without others listens at its old address."""


class _OldAddress(NamedTuple):
    """The address of this member in the topology.

    Attributes:
        address: as it was.
        link: the name of the connection to it. A seed may have the same address.
        until: when the question who is there is decided, in the clock's monotonic seconds.
        answers: a process listens there, and has not said who it is.
    """

    address: str
    link: bytes
    until: float
    answers: bool = False


class AddressChange:
    def __init__(self, state: NodeState, changes: Changes) -> None:
        self.state = state
        self.changes = changes
        self._old_address: _OldAddress | None = None
        self._seed_links: list[bytes] = []

    @property
    def is_needed(self) -> bool:
        """Whether the topology has this member with other settings."""
        topology = self.state.topology
        mine = topology.member(self.state.node_id) if topology is not None else None
        return mine is not None and mine != replace(this_member(self.state), state=mine.state)

    def tick(self, now: float) -> list[Effect]:
        """Ask again, as long as the entry is wrong."""
        state = self.state
        if not self.is_needed or state.node_id in self.changes.wanted:
            return []
        assert state.topology is not None
        voters = state.topology.voters
        if state.leader() != state.node_id or 2 * len(state.up.intersection(voters)) <= len(voters):
            others = [peer for peer in state.member_ids if peer != state.node_id]
            return [*(Send(peer, join_request(state)) for peer in others), *self._ask_seeds()]
        mine = state.topology.member(state.node_id)
        assert mine is not None
        effects: list[Effect] = []
        if mine.address != state.settings.address:
            if self._old_address is None:
                alone = len(state.member_ids) == 1
                waits = ALONE_SECONDS if alone else limits.FOUND_GRACE_SECONDS
                self._old_address = _OldAddress(
                    mine.address, b"old " + mine.address.encode(), now + waits
                )
                return [e.Connect(self._old_address.link, mine.address)]
            if now < self._old_address.until:
                return []
            if self._old_address.answers:
                return self._refuse(self._old_address)
            effects = [e.Disconnect(self._old_address.link)]
        corrected = replace(this_member(state), state=mine.state)
        wanted = Wanted(
            (lambda record: record.with_member(corrected),),
            lambda record: record.member(corrected.node_id) == corrected,
            None,
        )
        self.changes.want(state.node_id, wanted)
        return effects

    def tell_client(self, peer: bytes) -> list[Effect]:
        """What follows a topology that has this member elsewhere. A client has no node id."""
        if len(peer) == len(self.state.node_id) or not self.is_needed:
            return []
        return [Send(peer, m.Identified(0, self.state.node_id, self.state.epoch))]

    def arrived(self) -> list[Effect]:
        """The entry is correct: disconnect from the seeds."""
        links, self._seed_links = self._seed_links, []
        return [e.Disconnect(link) for link in links]

    def on_link_up(self, link: bytes) -> list[Effect]:
        """A process listens at an address that is no other member's. At the old one, ask who it
        is."""
        old = self._old_address
        if old is None or link != old.link:
            return []
        until = self.state.clock.monotonic() + limits.OLD_PLACE_SECONDS
        self._old_address = old._replace(until=until, answers=True)
        return [Send(link, m.Identify(0))]

    def on_identified(self, link: bytes, node_id: NodeId) -> list[Effect]:
        old = self._old_address
        if old is None or link != old.link:
            return []
        if node_id == self.state.node_id:
            return self._refuse(old)
        self._old_address = old._replace(until=self.state.clock.monotonic(), answers=False)
        return []

    def _refuse(self, old: _OldAddress) -> list[Effect]:
        self._old_address = old._replace(until=NEVER)
        text = (
            f"another process answers at {old.address}, this member's address in the ring: this "
            "data directory seems to be a copy of that process's, and one identity cannot run "
            "twice; start with an empty data directory"
        )
        return [e.JoinFailed(m.JoinReason.DUPLICATE, text)]

    def _ask_seeds(self) -> list[Effect]:
        """If all members have moved, every address that this node remembers is useless. The
        configured seeds are current."""
        before, links = self._seed_links, seeds.addresses(self.state)
        self._seed_links = list(links)
        return [
            *(e.Disconnect(link) for link in before if link not in links),
            *(e.Connect(link, address) for link, address in links.items() if link not in before),
            *(Send(link, join_request(self.state)) for link in links),
        ]
