"""The SWIM failure detector with Lifeguard's local health, as a pure state machine.

Requests should avoid a member that has failed. Heartbeats between all pairs would grow with the
square of the members, and one broken connection would look like a failure. So in each period, a
member probes a single target: first directly, and then through other members, its *helpers*::

    prober ── Probe ──> target ── ProbeAck ──> prober
    prober ── ProbeFor ──> helper ── Probe ──> target; the helper answers ProbeAck or ProbeNack

``Reachability`` passes the detector time, messages and connection events, and sends the messages
that it returns. Every message also carries *updates*, the gossip that a member is alive, slow,
suspected or down. A *full* probe and its answer carry all updates that their senders have. The
``MemberTable`` keeps the updates and this node's own evidence, and derives the *verdict* on each
member: up, slow or down.

A probe that gets no answer has two deadlines::

    sent ──> first deadline: the target counts as slow, and helpers are asked
         ──> second deadline: the target is suspected ──> no sign of life: it is declared down

An *extra* probe, sent before the target's turn, uses no helpers, and ends at its first deadline.
A *link* is the connection to a member.

This module writes its evidence into the table's entry for each member. By that evidence, a member
counts as slow while a probe is overdue (``silent_since``), and if it has sent nothing since its
link broke (``is_unheard``). A suspect's own messages (``heard_at``) and a helper's report that it
is alive (``vouched_at``) keep it from being declared down. ``needs_verdict`` is the ordered set of
members whose verdicts are renewed at the end of the step.

Rules:
    - A node goes through all other members in a shuffled order, a *round*, and probes the next one
      in each period. So each member finds a failed one within two rounds, and some member finds it
      within about a period.
    - If a probe is not answered in time, routing avoids the target at once, and helpers are asked
      to probe it. The target is suspected only if no helper gets an answer either. So one broken
      connection does not declare a member down.
    - A node that hears of a suspicion probes the suspect itself, if it has a link to it. The probe
      carries the suspicion, so the suspect can refute it. A suspended process answers the probe
      when it resumes, so its return needs no gossip.
    - A broken connection is evidence at once: helpers are asked without waiting for the next
      period.
    - If this node's event loop stalled, all pending probe deadlines are extended by the stall.
      Otherwise the node would suspect peers whose answers it has not read yet.
    - If not even the helpers' negative answers arrive, the fault may be this node's own. So it
      worsens its local health score, which lengthens its timeouts.
    - Probes measure the round trip to each member, and their timeouts follow it. So a far member is
      not a slow one.
    - The load is bounded. In a period, one member of the round and ``rechecks`` others are probed.
      Each member has at most one outstanding probe, and this node has at most ``relays_max`` probes
      outstanding as a helper. A message carries at most ``news_max`` updates.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from dynamokv.ports import Rng
from dynamokv.protocol.membership.failure_detector.gossip import Incarnation, updates_of
from dynamokv.protocol.membership.failure_detector.members import (
    DetectorSettings,
    MemberStatus,
    MemberTable,
    MemberVerdict,
)
from dynamokv.protocol.membership.failure_detector.probes import (
    Health,
    IndirectProbe,
    OwnProbe,
    ProbeTable,
    Turns,
    shuffled,
)
from dynamokv.protocol.overload.round_trips import RoundTrips
from dynamokv.types import NodeId
from dynamokv.util.beats import next_beat
from dynamokv.wire.messages.probes import LivenessMessage, Probe, ProbeAck, ProbeFor, ProbeNack

type Outgoing = list[tuple[NodeId, LivenessMessage]]


class FailureDetector:
    """The failure detector of one member.

    Attributes:
        member_table: the status of all members, and counters.
        health: Lifeguard's local health score of this member.
        origin: when the first period begins. Each later period begins a whole number of periods
            after it.
    """

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        rng: Rng,
        settings: DetectorSettings | None = None,
        counters: Counter[str] | None = None,
        round_trips: RoundTrips | None = None,
    ) -> None:
        self.round_trips = round_trips or RoundTrips()
        self.settings = settings or DetectorSettings()
        self.member_table = MemberTable(me, incarnation, self.settings, counters)
        self.health = Health(self.settings.health_max)
        self.origin = 0.0
        self._rng = rng
        # Ids start at a random number, so that a late answer to a probe from before a restart
        # matches no probe of this process.
        self._id = int.from_bytes(rng.randbytes(6))
        self._own_probes: ProbeTable[OwnProbe] = ProbeTable()  # its own outstanding probes
        self._relays: ProbeTable[IndirectProbe] = ProbeTable()  # those that it makes as a helper
        self._turns = Turns(rng)
        self._period_at: float | None = None  # when the next period begins
        self._due = 0.0  # when the next ``tick`` should come; a much later step shows a stall
        self._lag = 0.0  # the longest stall of the event loop in this period
        self._full_at = 0.0  # when the next full probe is due
        self._out: Outgoing = []
        self._changed: dict[NodeId, None] = {}  # the members with new verdicts, as an ordered set

    # --- inputs -----------------------------------------------------------------------------------

    def members(self, ids: Iterable[NodeId], now: float) -> None:
        """Set the members. They come from the topology, never from gossip."""
        added = self.member_table.set_members(ids, now)
        self._turns.become(self.member_table.peers, added)  # new members join the present round
        self._own_probes.keep(self.member_table.peers)
        self._relays.keep(self.member_table.peers)

    def tick(self, now: float) -> Outgoing:
        """Handle expired deadlines, and start the next period if it is due."""
        self._allow_for_stall(now)
        if self._period_at is None:
            # A random first period, so that members that start together do not probe together.
            self._period_at = self.origin = now + self.settings.period * self._rng.random()
        for id in self._own_probes.expired(now):
            self._unanswered(id, now)
        for id in self._relays.expired(now):
            self._nack(self._relays.pop(id))
        self.member_table.expire_suspicions(now)
        if self._period_at <= now:
            self._period_at = next_beat(now, self.settings.period, self.origin)
            self._begin_period(now, self._lag)
            self._lag = 0.0
        return self._finish_step(now)

    def on_message(self, peer: NodeId, message: LivenessMessage, now: float) -> Outgoing:
        """Handle a probe, an answer, or a request to probe."""
        self._allow_for_stall(now)
        member_table = self.member_table
        updates = updates_of(message)
        if updates[0].id != peer:  # the first update is always about the sender
            member_table.counters["probes_malformed"] += 1
            return self._finish_step(now)
        for update in updates:
            member_table.learn(update, now)
        sender = member_table.peers.get(peer)
        if sender is not None:
            sender.heard_at = now
            sender.is_unheard = False
            # Of two updates about a member, the higher ``rank`` is the later. If the sender has not
            # seen the latest update about itself, later messages to the sender carry that update.
            sender.lacks_own_update = updates[0].rank < sender.update.rank
            member_table.needs_verdict[peer] = None
        if type(message) is Probe:
            self._send(peer, ProbeAck, message.id, with_all_updates=message.full)
        elif type(message) is ProbeAck:
            self._on_ack(peer, message.id, now)
        elif type(message) is ProbeFor:
            self._on_probe_for(peer, message, now)
        elif (probe := self._own_probes.get(message.id)) is not None and probe.nack(peer):
            # ``nack`` has noted the report, and is true if this helper still owed one.
            assert type(message) is ProbeNack
            if message.linked:  # the helper got no answer, but its connection to the target works
                member_table.peers[probe.target].vouched_at = now
        return self._finish_step(now)

    def on_link(self, peer: NodeId, up: bool, now: float) -> Outgoing:
        """The connection to a member was established, or broke."""
        self._allow_for_stall(now)
        known = self.member_table.peers.get(peer)
        if known is not None:
            known.linked = up
            known.is_unheard |= not up
            known.silent_since = None
            self.member_table.needs_verdict[peer] = None
            # Probes over the old connection are lost, and the peer may have restarted since.
            for id in self._own_probes.of(peer):
                self._forget(id)
            if up:
                # Updates may have been missed, so exchange all of them soon.
                self._full_at = min(self._full_at, now + self.settings.full_retry)
            self._probe(peer, now, uses_helpers=True)
        return self._finish_step(now)

    def doubt(self, peer: NodeId, now: float) -> Outgoing:
        """Probe a member before its turn, because its answer to a request is late."""
        self._allow_for_stall(now)
        known = self.member_table.peers.get(peer)
        if known is not None and known.probed_at + self.settings.answer_within <= now:
            self._probe_extra(peer, now)
        return self._finish_step(now)

    def tell_all(self, now: float) -> Outgoing:
        """Probe all members, so that they get this node's update without the delay of gossip."""
        self._allow_for_stall(now)
        for id in self.member_table.peers:
            self._probe_extra(id, now)
        return self._finish_step(now)

    # --- outputs ----------------------------------------------------------------------------------

    def verdict(self, id: NodeId) -> MemberStatus:
        """The status of a member, for routing. An id that is no member is down."""
        peer = self.member_table.peers.get(id)
        if peer is not None:
            return peer.status
        if id == self.member_table.me:
            return MemberStatus(MemberVerdict.UP, "this member", 0.0)
        return MemberStatus(MemberVerdict.DOWN, "no member", 0.0)

    def changed(self) -> list[NodeId]:
        """Return the members whose verdicts have changed since the last call, and forget them."""
        found = list(self._changed)
        self._changed.clear()
        return found

    def next_deadline(self) -> float:
        """When the next ``tick`` is due. Call it on time: a late call counts as a stall of the
        event loop."""
        return self._due

    # --- time -------------------------------------------------------------------------------------

    def _allow_for_stall(self, now: float) -> None:
        """If this node's event loop stalled, extend all pending deadlines by the stall. Add the
        time of one answer, because answers that arrived meanwhile may not have been read yet."""
        late = now - self._due
        if self._period_at is None or late < self.settings.late:  # too short to count as a stall
            return
        self._lag = max(self._lag, late)
        more = late + self.settings.answer_within
        self._own_probes.extend(more)
        self._relays.extend(more)
        for suspicion in self.member_table.suspects.values():
            suspicion.start += more
        self._due = now

    def _finish_step(self, now: float) -> Outgoing:
        """End of every step: probe new suspects, update verdicts, and return the messages to
        send."""
        member_table = self.member_table
        for id in member_table.take_newly_accused():
            self._probe_extra(id, now)
        for id in member_table.judge(now):
            self._changed[id] = None
        if self._period_at is not None:
            self._due = min(
                self._period_at,
                self._own_probes.next_deadline(),
                self._relays.next_deadline(),
                member_table.next_deadline(),
            )
        out = self._out
        self._out = []
        return out

    def _begin_period(self, now: float, lag: float) -> None:
        """Begin a period: probe the next member of the round, and a few whose health is in
        doubt.
        """
        late = lag >= self.settings.late
        self.member_table.record_lag(int(lag * 1000), late)
        if late:
            self.health.change(+1)
        peers = self.member_table.peers
        for _ in range(len(peers)):
            id = self._turns.next(peers)
            if not peers[id].has_open_probe and not peers[id].is_down_and_unlinked:
                self._probe(id, now, uses_helpers=True)
                break
        rising = self.round_trips.rising  # members whose round trips seem to grow
        due_extra_probe = [
            (peer.probed_at, id)
            for id, peer in peers.items()
            if peer.needs_extra_probe(now, self.settings, is_rising=id in rising)
        ]
        for _, id in sorted(due_extra_probe)[: self.settings.rechecks]:
            self._probe_extra(id, now)

    # --- probing ----------------------------------------------------------------------------------

    def _probe_extra(self, id: NodeId, now: float) -> None:
        """Probe a member before its turn, without helpers."""
        peer = self.member_table.peers.get(id)
        if peer is not None and not peer.has_open_probe and not peer.is_down_and_unlinked:
            self._probe(id, now, uses_helpers=False)

    def _probe(self, id: NodeId, now: float, *, uses_helpers: bool) -> None:
        """Send a probe. With ``uses_helpers``, others are asked if it gets no answer."""
        peer = self.member_table.peers[id]
        peer.has_open_probe = True
        peer.probed_at = now
        self._id += 1
        peer.timed_probe = self._id
        linked = peer.linked is not False  # None: no news of the connection yet
        full = linked and now >= self._full_at
        if full:
            # Plan another full probe soon, in case this one is lost. An answer postpones it.
            self._full_at = now + self.settings.full_retry
        deadline = now + self._timeout(id) * self.health.timeout_factor
        self._own_probes[self._id] = OwnProbe(id, deadline, full=full, uses_helpers=uses_helpers)
        if linked:
            # The probe's field ``full`` asks for all updates in the answer.
            self._send(id, Probe, self._id, full, with_all_updates=full)
        else:
            self._ask_others(self._id, now)

    def _timeout(self, id: NodeId) -> float:
        """The timeout of a probe, with extra time for a distant member."""
        return self.round_trips.patience(self.settings.answer_within, (id,))

    def _unanswered(self, id: int, now: float) -> None:
        """A probe is overdue: ask helpers, or suspect the target if they were asked already."""
        probe = self._own_probes[id]
        target = probe.target
        if probe.helpers:
            # A helper that gets no answer from the target sends a ``ProbeNack``. If that is missing
            # too, this node may be the one that receives nothing.
            self.health.change(+len(probe.silent_helpers))
            self._forget(id)
            self.member_table.accuse(target, now)
            return
        self.member_table.on_probe_overdue(target, id, now)
        if probe.uses_helpers:
            # Repeat the direct probe too. It keeps its id, so an answer to either one counts.
            self._send_plain_probe(target, id)
            self._ask_others(id, now)
        else:
            self._forget(id)

    def _ask_others(self, id: int, now: float) -> None:
        """Ask random helpers, slow ones last, to probe the target of the probe with this id."""
        probe = self._own_probes[id]
        peers = self.member_table.peers
        candidates = [
            other
            for other, peer in peers.items()
            if other != probe.target and peer.status.verdict is not MemberVerdict.DOWN
        ]
        candidates = shuffled(candidates, self._rng)
        candidates.sort(key=lambda other: peers[other].status.verdict is MemberVerdict.SLOW)
        if not candidates:
            # Without a helper, only a broken connection shows that the fault is not this node's.
            self.health.change(0 if peers[probe.target].linked is False else +1)
            self._forget(id)
            self.member_table.accuse(probe.target, now)
            return
        probe.helpers = candidates[: self.settings.helpers]
        probe.silent_helpers = list(probe.helpers)
        timeout = self.round_trips.patience(self.settings.answer_within)
        probe.deadline = now + 2 * timeout * self.health.timeout_factor
        for helper in probe.helpers:
            self._send(helper, ProbeFor, id, probe.target)

    def _forget(self, id: int) -> None:
        self.member_table.peers[self._own_probes.pop(id).target].has_open_probe = False

    # --- answers ----------------------------------------------------------------------------------

    def _on_ack(self, peer: NodeId, id: int, now: float) -> None:
        """Handle a ``ProbeAck``, which is one of three things. It may answer a probe that this node
        has sent as a helper. It may be a helper's report that the target is alive. Or it may be the
        target's answer to this node's own probe.
        """
        relay = self._relays.get(id)
        probe = self._own_probes.get(id)
        if relay is not None and relay.target == peer:
            self._relays.pop(id)
            self._send(relay.asker, ProbeAck, relay.id)
        elif probe is not None and peer in probe.helpers:
            self.member_table.peers[probe.target].vouched_at = now
            self._forget(id)
        elif probe is not None and probe.target == peer:
            self._forget(id)
            if probe.full:
                self._full_at = now + self.settings.full_every
            is_timely = self.member_table.note_answer(peer)
            if is_timely:
                self.health.change(-1)
        # Even a late answer clears ``silent_since``, unless a later probe is overdue too.
        self.member_table.end_silence(peer, id)
        known = self.member_table.peers.get(peer)
        # ``timed_probe`` is the id of the probe that was sent at ``probed_at``, until it is
        # answered.
        if known is not None and known.timed_probe == id:
            known.timed_probe = 0
            # ``measure`` returns whether it wants another sample at once.
            if self.round_trips.measure(peer, now - known.probed_at):
                self._probe_extra(peer, now)

    def _on_probe_for(self, asker: NodeId, message: ProbeFor, now: float) -> None:
        """Act as a helper: probe the target on behalf of the asker."""
        target = NodeId(message.target)
        peer = self.member_table.peers.get(target)
        relay = IndirectProbe(asker, message.id, target, now + self._timeout(target))
        if peer is None or peer.linked is False:
            self._nack(relay)
        elif len(self._relays) >= self.settings.relays_max:
            self.member_table.counters["probes_refused"] += 1
        else:
            self._id += 1
            self._relays[self._id] = relay
            self._send_plain_probe(target, self._id)

    def _nack(self, relay: IndirectProbe) -> None:
        peer = self.member_table.peers.get(relay.target)
        linked = peer is not None and peer.linked is True
        self._send(relay.asker, ProbeNack, relay.id, linked)

    def _send_plain_probe(self, target: NodeId, id: int) -> None:
        """Queue a probe that does not ask for all updates."""
        self._send(target, Probe, id, False)

    def _send(
        self, to: NodeId, kind: type[Any], *fields: object, with_all_updates: bool = False
    ) -> None:
        """Queue a message with these first fields, followed by the updates for its receiver."""
        updates = self.member_table.attached(to, full=with_all_updates)
        self._out.append((to, kind(*fields, *updates)))
