"""Seed check: a member keeps asking who runs at its seeds, so that no second ring goes unnoticed.

Hosts that first ran alone, and are then given the same seeds, each have a ring of their own. Rings
cannot merge, and each host would see only its own writes. One that has none yields (``yielding``).

Rules:
    - A seed that is the address of a member is asked only once a stranger has answered there.
    - The only member of a ring is refused if a seed is of another ring, and neither can yield. So
      it waits a moment for its seeds before it is ready. Silent ones do not keep it from starting.
    - A member of a larger ring, or one that is ready, serves on. It is not healthy for as long as
      that seed runs.
    - If all hosts have the same settings, a seed without a ring is told of this one. It may be the
      only seed, and have lost its data, so that it knows nobody to ask.
    - A member that would join again fetches a newer topology from a seed. While it was away, it may
      have been removed, and all members that it knew may have been replaced.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.yielding import Yielding
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import addresses_of
from dynamokv.wire.messages import Identified, Identify, JoinReason, TopologyReply, TopologyRequest
from dynamokv.wire.rivals import Rival

RIVAL_SECONDS: Final = 3.0
"""Time for another ring to yield, or to say that it may. An earlier release does neither."""

AGAIN_SECONDS: Final = 60.0
"""Time until a seed is asked again that has answered as a member, unless that goes away."""


class SeedCheck:
    """The check of one member.

    Args:
        topology_for: the ring's record, as it may be sent on a link.
    """

    def __init__(
        self, state: NodeState, topology_for: Callable[[bytes], list[Any]], yielding: Yielding
    ) -> None:
        self._yielding = yielding
        self.state = state
        self._topology_for = topology_for
        # By their links: the seeds that are asked, those without a ring, and those of other rings.
        self._asked: dict[bytes, str] = {}
        self._ringless: set[bytes] = set()
        self._foreign: set[bytes] = set()
        # Those of other rings that may still unite with this one.
        self._rivals: dict[bytes, Rival] = {}
        self._ours_until: dict[str, tuple[bytes, float]] = {}
        # Seeds that have named a newer epoch. They are asked until this member has it.
        self._ahead: set[bytes] = set()
        # Members at whose addresses other processes answer.
        self._displaced: set[bytes] = set()
        self._waits_until = -math.inf
        self._is_refused = False

    @property
    def holds_back(self) -> bool:
        """Whether this member must not become ready now."""
        is_waiting = self._waits_until > -math.inf
        return self._is_refused or (is_waiting and not self._ringless.issuperset(self._asked))

    @property
    def split(self) -> str:
        """Which seeds belong to another ring, and what to do; empty if none does."""
        foreign = sorted(self._asked[link] for link in self._foreign)
        if not foreign:
            return ""
        return (
            f"another ring than this member's runs at the seed {', '.join(foreign)}, and rings "
            "cannot merge: correct the seeds, or stop the members of the ring that you give up, "
            "and start them with empty data directories; a backup can bring their keys along"
        )

    @property
    def is_outnumbered(self) -> bool:
        """Whether other rings that will not yield have at least half of the seeds."""
        count = sum(map(len, self.state.seeds.values()))
        staying = self._foreign - {link for link, it in self._rivals.items() if not it.stays}
        return bool(staying) and 2 * len(staying) >= count

    def why_gone(self) -> str:
        """A warning if no seed is a member that is up, so that a new host would find no ring."""
        state, members = self.state, addresses_of(self.state.topology)
        up = {at for peer, at in members.items() if peer in state.up}.union(self._ours_until)
        if not state.seeds or not members or any(map(up.intersection, state.seeds.values())):
            return ""
        return (
            f"no member runs at any of the seeds {', '.join(state.seeds)}, so a new host cannot "
            "join: name current hosts in seeds, or one DNS name for all"
        )

    def begin(self) -> list[Effect]:
        """Ask the seeds. The member has its stored topology."""
        now = self.state.clock.monotonic()
        if len(addresses_of(self.state.topology)) == 1:
            self._waits_until = now + limits.FOUND_GRACE_SECONDS
        return self.tick(now)

    def tick(self, now: float) -> list[Effect]:
        """Connect to the addresses that the seeds stand for now, unless this ring is there."""
        members = addresses_of(self.state.topology)
        self._displaced.intersection_update(members)
        self._ours_until = {
            at: (peer, end)
            for at, (peer, end) in self._ours_until.items()
            if now < end and peer in self.state.member_ids_up()
        }
        ours = {at for peer, at in members.items() if peer not in self._displaced}
        ours.update(self._ours_until)
        before, found = self._asked, seeds.addresses(self.state).items()
        self._asked = asked = {b"seed " + link: at for link, at in found if at not in ours}
        self._ringless.intersection_update(asked)
        self._foreign.intersection_update(asked)
        self._ahead.intersection_update(asked)
        self._rivals = {link: it for link, it in self._rivals.items() if link in asked}
        return [
            *self._end_wait(now),
            *map(self._yielding.introduce, self._rivals),
            *(e.Disconnect(link) for link in before if link not in asked),
            *(e.Connect(link, at) for link, at in asked.items() if link not in before),
            *(Send(link, Identify(0)) for link in sorted(self._ringless | self._ahead)),
        ]

    def _end_wait(self, now: float) -> list[Effect]:
        if now < self._waits_until:
            return []
        refusal = self._refuse() if self._foreign - self._rivals.keys() else []
        self._waits_until = -math.inf
        return refusal

    def _refuse(self) -> list[Effect]:
        if self._is_refused or not self.holds_back:
            return []
        self._is_refused = True
        return [e.JoinFailed(JoinReason.MISMATCH, self.split)]

    def asks(self, link: bytes) -> bool:
        return link in self._asked

    def on_link_up(self, link: bytes) -> list[Effect]:
        return [Send(link, Identify(0))] if self.asks(link) else []

    def on_link_down(self, link: bytes) -> None:
        self._ringless.discard(link)
        self._foreign.discard(link)
        self._ahead.discard(link)
        self._rivals.pop(link, None)

    def on_ready(self) -> None:
        """The member serves, and can no longer be refused."""
        self._waits_until = -math.inf

    def on_greeted(self, member: bytes, *, is_stranger: bool) -> None:
        """A process has answered at the address of a member."""
        (self._displaced.add if is_stranger else self._displaced.discard)(member)

    def on_answer(self, link: bytes, message: Identified) -> list[Effect]:
        """A seed has answered, so it is of this ring or of none."""
        if message.epoch > self.state.epoch and self.state.settings.rejoins:
            self._ahead.add(link)
            return [Send(link, TopologyRequest(0, self.state.settings.cluster))]
        if message.epoch:
            self.on_link_down(link)
            if not self.state.is_member(message.node_id):
                # It has left. The link stays, and shows when another process takes its address.
                return []
            until = self.state.clock.monotonic() + AGAIN_SECONDS
            self._ours_until[self._asked.pop(link)] = message.node_id, until
            return [e.Disconnect(link)]
        self._ringless.add(link)
        if not self.state.settings.finds_address:
            return []
        return [Send(link, TopologyReply(0, self._topology_for(link)))]

    def on_other_ring(self, link: bytes) -> list[Effect]:
        """A seed has refused the question, because it is of another ring."""
        self._ringless.discard(link)
        self._foreign.add(link)
        if self.holds_back:
            self._waits_until = self.state.clock.monotonic() + RIVAL_SECONDS
            return [self._yielding.introduce(link)]
        text = f"another ring runs at the seed {self._asked[link]}: asking whether one can yield"
        return [e.Report("ring", "WARNING", text), self._yielding.introduce(link)]

    def on_rival(self, link: bytes, rival: Rival) -> list[Effect]:
        """A member of another ring has described it."""
        if link not in self._foreign:
            return []
        if self._yielding.may_unite(rival):
            self._rivals[link] = rival
            return []
        self._rivals.pop(link, None)
        return self._refuse() or [e.Report("ring", "ERROR", self.split)]
