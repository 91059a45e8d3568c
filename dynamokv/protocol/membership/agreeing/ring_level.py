"""Ring level: the lowest feature level that a member needs, like Kafka's metadata version.

The level is a field of the ring record. It keeps out earlier releases, which would misread what the
ring has stored. A new ring has the level of its founders. An upgraded ring keeps its old level, so
that it can be rolled back, until an operator finishes the upgrade or a newer feature is first used.
From then on the level never falls. Regions, and a ``clear()`` that is not finished, raise the
needed level only while they last.

A member *names* its own level to each peer that connects. The ring's level rises in three steps::

    application ── RaiseLevel ──> any member ── WantLevel ──> leader ── next record ──> voters

Rules:
    - By itself, the level rises only as far as a feature needs. The ring can go back to any release
      that has its level.
    - The leader raises it only while all members are connected and name the new level. A member
      with ``rollback_to`` names the level of that release, so the ring rises no higher.
    - For an application, the last level that a member has named counts while it is down. Otherwise
      one failed host would make the call fail. Restarts keep it (``known_releases.py``).
    - The record that raises it gives every partition a new version. An earlier release cannot read
      that record, so none of its requests is served from then on (``request_gate.py``).
    - A level that passes that of regrouping does not switch it on: an upgrade alone moves no data.
    - A member below the level is told why it is refused, and counts as down. Otherwise calls would
      wait for it, and it could be the leader. Its probes get no answer, so its own checks fail too.
    - A newcomer below the level gets no place (``joining/address_check.py``). If only
      ``rollback_to`` is the reason, it asks again with its true level, and warns.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Origin, Send
from dynamokv.protocol.base.features import needed_level, why_too_old
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.agreeing.changes import Changes
from dynamokv.protocol.membership.agreeing.known_releases import KnownReleases
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import RingRecord
from dynamokv.types import NodeId
from dynamokv.wire.messages import Cause, Failed, FailedCode, JoinAnswer, JoinReason
from dynamokv.wire.messages.features import (
    NOT_UPGRADED,
    RELEASES,
    UNFINISHED,
    Feature,
    LevelWanted,
    RaiseLevel,
    WantLevel,
)

RAISED_LEVEL: Final = Feature.RING_LEVELS.value
"""The level to which a ring rises by itself."""


class RingLevel(Mechanism):
    """One member's part in raising the level, and in keeping earlier releases out.

    Args:
        drop: treats a member as if its connection had broken.
        greet: treats it as if its connection were new.
    """

    def __init__(
        self,
        state: NodeState,
        changes: Changes,
        drop: Callable[[e.PeerDown], list[Effect]],
        greet: Callable[[e.PeerUp], list[Effect]],
    ) -> None:
        self._state = state
        self._wake = changes.wake  # makes the leader look for a next record at once
        self._drop = drop
        self._greet = greet
        self.releases = KnownReleases(state)
        self._wanted = 0  # the level that this member was last asked for, as the leader
        # The earlier release to which the operator wants to be able to go back. It is emptied once
        # this member has warned that it is too late.
        self._way_back = state.settings.rollback_to
        self.handlers = {WantLevel: self._on_want}
        self.gated = {RaiseLevel: lambda _, peer, it: self.on_request(Origin(peer, it.id), it)}
        changes.when_idle.append(self._next_record)

    def upkeep(self, now: float) -> list[Effect]:
        """Follow the level of the record, and ask for a higher one if this member needs it."""
        state = self._state
        effects = self.releases.store() + self._warn_if_no_way_back()
        features = state.features
        # Members that were refused as too old are let in again if the needed level has fallen.
        for peer in sorted(features.refused):
            if not why_too_old(state.ring.topology, features.last_levels[peer]):
                del features.refused[peer]
                effects += self._greet(e.PeerUp(peer))
        # ``wants_level``: some code on this member has found the level too low for a feature.
        if not state.ring.wants_level or not self._all_have(RAISED_LEVEL):
            return effects
        return effects + self._tell_leader(WantLevel(RAISED_LEVEL))

    def close(self) -> list[Effect]:
        return self.releases.store()

    def _warn_if_no_way_back(self) -> list[Effect]:
        """Say once that ``rollback_to`` comes too late."""
        state = self._state
        release = self._way_back
        # ``named_level`` is that of the release, unless the ring already needs a higher one.
        if not release or state.ring.topology is None or state.named_level == RELEASES[release]:
            return []
        self._way_back = ""
        text = (
            f"the ring cannot go back to {release}, because it has "
            f"{needed_level(state.ring.topology)[1]}: remove the setting rollback_to"
        )
        return [e.Report("ring", "WARNING", text)]

    def on_request(self, origin: Origin, request: RaiseLevel) -> list[Effect]:
        """Pass an application's wish on to the leader, or say why it cannot be granted."""
        ring = self._state.ring
        effects = list[Effect]()
        if ring.record.level < request.level:
            if obstacle := self._obstacle(request.level):
                return [e.answer(origin, Failed.because(origin.id, *obstacle))]
            # Only a leader whose level is known is sure to understand the message.
            if self._state.leader() in self._named_levels(request.level):
                effects = self._tell_leader(WantLevel(request.level))
        # This says only that the wish was heard. The level has risen once a record has it.
        return [*effects, e.answer(origin, LevelWanted(origin.id, ring.epoch))]

    def _obstacle(self, level: int) -> tuple[FailedCode, str] | None:
        """The error code and text if the ring cannot rise to this level now; None if it may."""
        state = self._state
        ring = state.ring
        named = self._named_levels(level)
        for member in ring.member_ids:
            if named.get(member, level) < level:
                return FailedCode.UNSUPPORTED, f"{ring.address_of(member)} {NOT_UPGRADED}"
        # As for any call, a member that has only just come or gone is worth waiting for.
        lately = state.clock.monotonic() - state.settings.restart_seconds
        changed = [it for it, at in state.peers.changed_at.items() if at > lately]
        expected = state.member_ids_up().union(changed)
        absent = [it for it in ring.member_ids if it not in expected]
        remembered = self.releases.of_absent().keys()  # down, but their levels are on this disk
        # The levels of all absent members must be known. Only the leader can rule that out, because
        # it may remember a release that another member has never heard of.
        may_know = state.leader() != state.node_id or named.keys() | remembered >= {*absent}
        if may_know and ring.record.has_voter_majority(expected):
            return None
        down = ", ".join(map(ring.address_of, absent[:3])) or "most voters"
        return FailedCode.UNAVAILABLE, f"{down} cannot be reached: {UNFINISHED}"

    def _tell_leader(self, want: WantLevel) -> list[Effect]:
        leader = self._state.leader() or self._state.node_id
        is_here = leader == self._state.node_id
        return self._on_want(leader, want) if is_here else [Send(leader, want)]

    def refuse_if_too_old(self, peer: NodeId) -> list[Effect]:
        """A member has named its level. Nothing follows if that is enough."""
        state = self._state
        ring = state.ring
        text = why_too_old(ring.topology, state.features.levels[peer])
        if not text:
            return []
        effects = self._drop(e.PeerDown(peer))
        state.features.refused[peer] = text
        # On the reason ``DUPLICATE``, every release stops or logs the text, and keeps its store.
        refusal = Send(
            peer, JoinAnswer(id=0, reason=JoinReason.DUPLICATE, detail=text, cause=Cause.TOO_OLD)
        )
        report = e.Report("ring", "ERROR", f"refused the member {ring.address_of(peer)}: {text}")
        return [refusal, report, *effects]

    def _on_want(self, _: bytes, want: WantLevel) -> list[Effect]:
        self._wanted = want.level
        self._wake()
        return []

    def _next_record(self, record: RingRecord) -> RingRecord | None:
        """The record with the wanted level, if all members have that. The leader calls this when it
        has nothing else to propose. The wish is used up either way, and its sender repeats it."""
        wanted = self._wanted
        self._wanted = 0
        if wanted <= record.level or not self._all_have(wanted):
            return None
        # An upgrade alone must not switch regrouping on, which would move data. So if the level
        # passes that of regrouping, ``regrouping_held`` keeps it off until an operator asks.
        is_held = record.regrouping_held or record.level < Feature.REGROUPING < wanted
        return replace(record.needing(wanted), regrouping_held=is_held)

    def _all_have(self, level: int) -> bool:
        levels = self._named_levels(level)
        return all(levels.get(member, 0) >= level for member in self._state.ring.member_ids)

    def _named_levels(self, wanted: int) -> dict[bytes, int]:
        """By member, the level that counts for it. Above ``RAISED_LEVEL``, which only an
        application asks for, that includes the last levels of members that are down."""
        state = self._state
        features = state.features
        # ``levels`` has the connected members only, and ``last_levels`` outlives a connection.
        known = features.levels if wanted <= RAISED_LEVEL else features.last_levels
        # ``releases`` has the levels that are stored on this disk. They ``may_count`` only while
        # most voters are up, and not just after a start, when running members may seem absent.
        if wanted > RAISED_LEVEL and self.releases.may_count:
            known = self.releases.of_absent() | known
        # A member whose answer on a new connection is still awaited may run another release now.
        named = {peer: level for peer, level in known.items() if peer not in features.awaited}
        return named | {state.node_id: state.named_level}
