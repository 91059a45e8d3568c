"""Reachability: selects the members that receive requests, from connections and the verdicts of the
failure detector.

A working connection does not prove that a member answers: its process may be frozen or overloaded.
A request to such a member would wait until its timeout. So members also probe each other.

The SWIM ``FailureDetector`` is a state machine that judges each member as up, slow or down. This
mechanism passes it the node's ticks, probes and connection events, sends its messages, and copies
its verdicts into ``state.peers``, which coordinators read.

Rules:
    - ``state.peers.linked``: the connection works, so a process is alive at the other end.
      ``state.peers.up``: connected and not declared down, so requests are sent there.
      ``state.peers.slow``: up, but the coordinator asks other replicas first where it can choose.
    - A node probes others only when it is a member that serves. It answers probes earlier, also
      while it is joining.
    - A member that is late in answering a read is probed out of turn, but only after it has sent no
      answer at all for as long as slow reads take. That tells a frozen member from a busy one,
      which keeps answering. The regular probes continue under load, because they carry the gossip.
    - If the verdict on a member changes, the outstanding requests to it continue, because they may
      yet be answered. If the connection to the member breaks, those requests have failed.
    - If a member is up again, it may have missed writes. A member that was only slow may have
      missed some too, because the queue to a peer that does not answer is bounded. ``on_return`` is
      the one place that starts the repair.
    - Gossip about a member is ordered by its *boot time*, so each run (from a start of the member
      to its stop) needs a later boot time than the run before. The wall clock may go back, but the
      stored hybrid logical clock does not. So the boot time is taken from both, and the hybrid
      clock is then advanced to it (``next_boot``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.causality.hlc import time_at, wall_ms_of
from dynamokv.protocol.base.effects import Effect, Report, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.failure_detector.detector import FailureDetector, Outgoing
from dynamokv.protocol.membership.failure_detector.gossip import Incarnation
from dynamokv.protocol.membership.failure_detector.members import MemberStatus, MemberVerdict
from dynamokv.protocol.membership.failure_detector.vitals import VitalSigns
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages.probes import BOOT_MS_MAX, PROBES, LivenessMessage, Probe

FULL_SECONDS: Final = 10.0
"""How long a disk counts as full after it has refused a write.

A nearly full disk still accepts some writes, so the next successful write does not end this state.
The state must last until another voter has become the leader, and has had a ring record chosen.
"""

CLEAN_STOP: Final = "it has shut down cleanly"
NO_NOTICE: Final = "connection lost without a shutdown notice, as in a crash or a network fault"


class Reachability(Mechanism):
    """Keeps the sets of reachable members in ``state`` current.

    Attributes:
        speaks: whether this node answers probes. It does so only once the boot time of this run is
            on disk, so that no later run can reuse that time. ``Lifecycle`` sets this flag once it
            has stored the member's identity.
        is_probing: verdicts decide where requests are sent, and not connections alone.
        is_passed_over: the store is full, eviction cannot make room, and the other owners take the
            writes without this member. ``Lifecycle`` reads this, so that a small write which still
            fits does not make the disk count as working.
        on_return: called when a member is up again, or no longer slow after a long time.
        missing_since: when each member that is slow or down last answered in time.
        vitals: tells other members this member's time, and whether its store is full. Probes show
            neither fact.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.detector = FailureDetector(
            state.node_id,
            next_boot(state),
            state.rng,
            counters=state.counters,
            round_trips=state.round_trips,
        )
        self.on_return: list[Callable[[NodeId], list[Effect]]] = []
        self.speaks = False
        self.is_probing = False
        self.is_passed_over = False
        self.vitals = VitalSigns(state)
        self.missing_since: dict[NodeId, float] = {}
        self._slow_since: dict[NodeId, float] = {}
        self._full_until = -inf
        self._recheck_at = inf  # when a late peer may have fallen silent
        peers = state.peers
        table = self.detector.member_table
        # The detector's table of members keeps these sets current. ``full`` has the members whose
        # disks refuse writes, and ``stalled`` the members whose disks hang. ``withdrawn`` has the
        # stalled members that have asked to get no more requests.
        peers.full = table.full
        peers.stalled = table.stalled
        peers.withdrawn = table.withdrawn
        table.address_of = state.ring.address_of
        self.handlers = dict.fromkeys(PROBES, self.on_message)

    def member_status(self, peer: NodeId) -> MemberStatus:
        """The present status of a member. Before probing begins, the connection decides."""
        state = self.state
        if not self.is_probing or peer == state.node_id:
            if peer in state.peers.linked:
                return MemberStatus(MemberVerdict.UP, "linked", state.clock.monotonic())
            return MemberStatus(MemberVerdict.DOWN, "no link to it", state.clock.monotonic())
        status = self.detector.verdict(peer)
        if peer not in state.peers.linked and status.verdict is not MemberVerdict.DOWN:
            # The member's probes arrive on the connection that it has opened. But requests to the
            # member need the connection that this node opens, which is not up yet.
            return status._replace(verdict=MemberVerdict.DOWN, why="no link to it yet")
        return status

    def loop_lag_of(self, peer: NodeId) -> float:
        """Lag of a member's event loop in seconds, as measured by that member."""
        if not self.is_probing:
            return 0.0
        member_table = self.detector.member_table
        entry = member_table.peers.get(peer)
        # The table has entries only for the other members, and ``own`` for this one.
        return (member_table.own if entry is None else entry.update).lag_ms / 1000

    def answering(self) -> set[NodeId]:
        """The members that count in a quorum now.

        A member that has been slow for a second counts as unavailable. Every new connection counts
        as slow until the first probe is answered. A member that may have lost writes (in doubt)
        does not count, nor does one at whose address another process has answered (displaced).
        """
        state = self.state
        now = state.clock.monotonic()
        late = {
            peer
            for peer in state.peers.slow
            if now - self.member_status(peer).since >= limits.SLOW_MISSES_SECONDS
        }
        return state.peers.up - late - state.peers.in_doubt - state.peers.displaced

    def is_silent(self, peer: NodeId) -> bool:
        """Whether a member has left a probe unanswered for a second."""
        entry = self.detector.member_table.peers.get(peer)
        now = self.state.clock.monotonic()
        since = None if entry is None else entry.silent_since
        return since is not None and now - since >= limits.SLOW_MISSES_SECONDS

    def gossiped_state(self, peer: NodeId) -> int | None:
        """The ``ProbedState`` that gossip reports for a member; ``None`` if that is not known."""
        entry = self.detector.member_table.peers.get(peer) if self.is_probing else None
        return None if entry is None else entry.update.state

    def adopt(self, member_ids: Iterable[NodeId]) -> None:
        """A new topology has these members."""
        state = self.state
        now = state.clock.monotonic()
        self.detector.members(member_ids, now)
        self.missing_since = {
            peer: self.missing_since.get(peer, now)
            for peer in self.detector.member_table.peers
            if peer not in state.peers.up or peer in state.peers.slow
        }

    def begin(self) -> list[Effect]:
        """Start to probe. From now on, verdicts decide where requests are sent."""
        state = self.state
        now = state.clock.monotonic()
        self.is_probing = True
        out: Outgoing = []
        for peer in self.detector.member_table.peers:
            if peer in state.peers.linked:
                out += self.detector.on_link(peer, up=True, now=now)
        out += self.detector.tick(now)
        # ``origin`` is the time of one of the detector's probes. Other periodic work aligns its
        # ticks with it.
        state.deadlines.beat_origin = self.detector.origin
        return self._route(out)

    def on_disk_refused(self) -> list[Effect]:
        """This node's disk has refused a write: tell the other members."""
        self._full_until = self.state.clock.monotonic() + FULL_SECONDS
        if self.detector.member_table.refuses_writes:
            return []
        self.detector.member_table.record_disk(full=True)
        text = (
            "this member's disk refuses writes, so the member cannot vote or receive partitions, "
            "and another voter leads: status() has the cause"
        )
        return [Report("ring", "WARNING", text)]

    def on_stall(self, *, is_stalled: bool, withdraws: bool) -> list[Effect]:
        """Tell the other members the verdict on this node's disk (``disk_watch.py``).

        A member whose disk hangs *withdraws*, which means that it gets no more requests. It does so
        only if the stall lasts, and the other owners of its partitions form a healthy majority.
        Without such a majority, its slow answers are better than no answers.
        """
        self.detector.member_table.record_stall(is_stalled=is_stalled, withdraws=withdraws)
        return self._route(self.detector.tell_all(self.state.clock.monotonic()))

    def set_passed_over(self, is_passed_over: bool) -> list[Effect]:
        """Note whether this member is full, and leaves the writes to the other owners
        (``eviction/budget.py``). If so, the member reports its disk as refusing writes. The node
        calls this once a second, which renews the refusal before ``tick`` would end it after
        ``FULL_SECONDS``."""
        self.is_passed_over = is_passed_over
        if not is_passed_over:
            return []
        self.state.health.on_disk(takes_writes=False)
        return self.on_disk_refused()

    def on_link(self, peer: NodeId, *, up: bool) -> list[Effect]:
        """The connection to a member was established, or broke."""
        state = self.state
        is_lost = not up and peer in state.peers.linked
        (state.peers.linked.add if up else state.peers.linked.discard)(peer)
        if up:
            # A shutdown notice that was read after its connection broke belongs to the member's
            # previous run.
            state.peers.stopping.pop(peer, None)
        out: Outgoing = []
        if self.is_probing:
            out = self.detector.on_link(peer, up, state.clock.monotonic())
        return self._update_routing(peer) + self._route(out, peer if is_lost else None)

    def on_message(self, peer: bytes, message: LivenessMessage) -> list[Effect]:
        # ``features.refused`` are the members whose release is too old for the ring.
        if not self.speaks or peer in self.state.features.refused:
            return []
        now = self.state.clock.monotonic()
        return self._route(self.detector.on_message(NodeId(peer), message, now))

    def on_undelivered(self, peer: NodeId, message: LivenessMessage) -> list[Effect]:
        """Handle a probe that could not be sent.

        If there has never been a connection to the member, the detector is told that the connection
        is broken.
        """
        entry = self.detector.member_table.peers.get(peer)
        # ``linked`` is ``None`` until the first event of the connection, and then true or false.
        if type(message) is not Probe or entry is None or entry.linked is not None:
            return []
        return self._route(self.detector.on_link(peer, up=False, now=self.state.clock.monotonic()))

    def tick(self, now: float) -> list[Effect]:
        """Run the failure detector, and probe the members whose answers to requests are late.

        Three durations decide when a late member is probed. ``hedging.percentile`` is the 95th
        percentile of the time that reads take now. ``hedging.delay`` is that percentile, kept
        between a minimum and the setting ``hedge_after``. A read counts as late after that delay.
        ``answer_within`` is the timeout of a probe.
        """
        # Coordinators put the peers whose answers are late into ``peers.late``.
        late_peers = self.state.peers.late
        self.state.peers.late = {}
        self._recheck_at = inf
        if now >= self._full_until and self.detector.member_table.refuses_writes:
            self.detector.member_table.record_disk(full=False)
        if not self.is_probing:
            return []
        out: Outgoing = []
        load = self.state.load
        for peer in late_peers:
            if now >= (silent_at := self._silent_at(peer)):
                out += self.detector.doubt(peer, now)
            # The peer has answered something lately. If it still owes the answer to a read that was
            # sent more than ``delay`` ago (``is_behind``), look again when it would count as
            # silent.
            elif load.credit.is_behind(peer, now - load.hedging.delay, now):
                self.state.peers.late[peer] = None
                self._recheck_at = min(self._recheck_at, silent_at)
        if now >= self.detector.next_deadline():
            out += self.detector.tick(now)
        return self._route(out)

    @property
    def due(self) -> float:
        """When ``tick`` has something to do, in monotonic seconds."""
        return min(self.detector.next_deadline(), self._recheck_at) if self.is_probing else inf

    def _silent_at(self, peer: NodeId) -> float:
        """The time at which a late member counts as silent.

        A member counts as silent once it has sent no answer for as long as slow reads take. That
        wait is limited to half of ``answer_within``, so that it does not delay the verdict on a
        frozen member. Probes out of turn are at least ``answer_within`` apart anyway, so even
        without the wait, the next such probe would come after half of ``answer_within`` on average.
        """
        load = self.state.load
        longest = self.detector.settings.answer_within / 2
        return load.answer_times.heard_at.get(peer, -inf) + min(load.hedging.percentile, longest)

    def _route(self, out: Outgoing, lost: NodeId | None = None) -> list[Effect]:
        """Turn outgoing messages into effects, and apply the verdicts that changed. ``lost`` is a
        member whose connection has just broken."""
        effects: list[Effect] = [Send(peer, message) for peer, message in out]
        for peer in self.detector.changed():
            if self.is_probing:
                effects += [*self._report(peer, peer == lost), *self._update_routing(peer)]
        return effects

    def _report(self, peer: NodeId, is_lost: bool) -> list[Effect]:
        # An entry is ``known`` once the detector has news of some run of that member. Before that,
        # its verdict is only a default, and not worth a line or a count.
        if not self.detector.member_table.peers[peer].known:
            return []
        verdict, why, _ = self.detector.verdict(peer)
        state = self.state
        state.counters[f"peers_{verdict.value}"] += 1
        if is_lost:
            why = CLEAN_STOP if peer in state.peers.stopping else NO_NOTICE
        text = f"member {state.ring.address_of(peer)} is {verdict.value}: {why}"
        # Not a warning: restarts of other members are routine, and no fault of this one.
        return [Report("ring", "INFO", text)]

    def _update_routing(self, peer: NodeId) -> list[Effect]:
        """Update the sets of reachable members for one peer."""
        peers = self.state.peers
        now = self.state.clock.monotonic()
        verdict = self.member_status(peer).verdict
        if verdict is MemberVerdict.UP or peer not in self.detector.member_table.peers:
            self.missing_since.pop(peer, None)
        else:
            self.missing_since.setdefault(peer, now)
        slow_since = now
        if verdict is MemberVerdict.SLOW:
            peers.slow.add(peer)
            self._slow_since.setdefault(peer, now)
        else:
            peers.slow.discard(peer)
            slow_since = self._slow_since.pop(peer, now)
        counts_as_up = verdict is not MemberVerdict.DOWN
        has_changed = counts_as_up != (peer in peers.up)
        # A member is ``displaced`` if another process has answered at its address. A change of the
        # connection then says nothing about the member itself.
        if has_changed and peer not in peers.displaced:
            peers.changed_at[peer] = now
        if not counts_as_up:
            peers.up.discard(peer)
            return []
        if peer not in peers.up:
            peers.up.add(peer)
            # ``seen_up`` are the members that have been up before in this run. If such a member
            # comes up again, it is noted in ``returned``, because it may have missed writes.
            if peer in peers.seen_up:
                peers.returned[peer] = now
            peers.seen_up.add(peer)
        # It was up all the time, and at most briefly slow, so it has missed nothing.
        elif now - slow_since < limits.SLOW_MISSES_SECONDS:
            return []
        return [effect for hook in self.on_return for effect in hook(peer)]


def next_boot(state: NodeState) -> Incarnation:
    """The boot time of this run, later than that of every earlier run from the same store.

    The hybrid clock starts at its stored upper bound, or at the last time of a clean stop. A run
    with the boot time 1000 ms raises that clock only to the last instant of 999 ms (the ``- 1``),
    and may stop there. Adding 1 ms would give the next run 1000 again, hence the 2 ms.
    """
    hybrid = state.hybrid
    boot_ms = min(BOOT_MS_MAX, max(state.clock.wall_ms(), wall_ms_of(hybrid.last) + 2))
    hybrid.last = max(hybrid.last, time_at(boot_ms) - 1)
    return Incarnation(boot_ms, 0)
