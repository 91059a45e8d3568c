"""Anti-entropy scheduler: chooses when each partition is compared with each of its other owners.

Comparing all partitions all the time would delay requests, and a slow periodic round alone would
leave a returning member outdated for long. So comparisons follow the events that make copies
differ, and a slow round finds the rest.

A comparison of Merkle trees, with the repair of what differs, is an *exchange*. An exchange is due:

    - at once, with all other owners, when a partition's tree has been built, as after a start, or
      its owners change. That also gives a future owner the data that no bulk copy has brought;
    - again and again, until an exchange has succeeded with each owner, if the partition is *in
      doubt*: this member may have lost writes of it;
    - soon, with an owner that is up again. If that owner has restarted, it begins its own exchanges
      at once, and gets all that it missed from one peer. The other owners then find it equal;
    - soon, after an exchange that repaired a key or was given up, until both roots are equal;
    - once in each slow round, without any cause. Owners *abroad*, in other regions, are compared
      less often, by one *delegate* of each region.

An exchange stays due until this node has seen it succeed, even if the peer has no tree yet, or runs
an exchange of its own. That matters because operators conclude that a member has caught up when
nothing is ``waiting``.

A pair of peer and partition moves from ``_later`` (waits for its time) to ``_scheduled`` (waits for
a free slot) to ``sessions`` (in progress). ``_start`` fills the slots, within the *background
rate*, the token bucket that keeps repair from delaying requests. If many pairs are due, ``_roots``
first compares their roots in one message, and the equal ones need no session.

A *session* runs one exchange. When it is over, ``_after_step`` decides what it has shown, and what
follows. A success shows that this node has all that the peer holds. That is how a partition in
doubt catches up. It is also how a future owner *proves* that its copy is complete, which it must do
before the partition's move can end.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, Protocol, get_args

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoot, CompareRoots, Question, StillReading
from dynamokv.merkle.tree import Sums
from dynamokv.protocol.base.effects import Effect, ExchangeStored, LiftQuarantine, refuse
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.nearby import is_far
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.base.rpc import NoAnswer, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.anti_entropy.abroad import ComparisonsAbroad, is_proving
from dynamokv.protocol.repair.anti_entropy.exchange import ExchangeSession
from dynamokv.protocol.repair.anti_entropy.responder import NOTICE_SECONDS_MAX, ExchangeResponder
from dynamokv.protocol.repair.anti_entropy.root_comparison import ROOTS_MAX, RootComparison
from dynamokv.protocol.replica.damage import UnreadableTree
from dynamokv.types import NodeId
from dynamokv.wire.messages import Fetched, Refused, RefusedReason


class SlowRounds:
    """The periodic comparisons that this node starts (*drives*), which find the differences that no
    event has pointed to. A round with a peer visits once each partition that this node drives with
    that peer, spread over ``EXCHANGE_ROUND_SECONDS``.

    Args:
        others: partition -> its other owners.
        abroad: the members of other regions. Both sides drive a round with these, because they may
            disagree on who the delegates are.
    """

    def __init__(
        self,
        node_id: NodeId,
        others: Mapping[int, Sequence[NodeId]],
        abroad: Container[NodeId] = (),
    ) -> None:
        partitions: dict[NodeId, list[int]] = {}
        for partition, peers in others.items():
            for peer in peers:
                # Only one of two owners drives their comparison. Which one alternates by partition,
                # so both do half of the work.
                is_even = partition % 2 == 0
                if (node_id < peer) == is_even or peer in abroad:
                    partitions.setdefault(peer, []).append(partition)
        self._rounds = {peer: _Round(mine) for peer, mine in partitions.items()}

    def next(self, up: Collection[NodeId], now: float, least: int) -> Iterator[tuple[NodeId, int]]:
        """The next comparisons with members that are up. Call it once a second. The comparisons
        with each member are held back until ``least`` of them are due, or until those of a whole
        round are due, and are then returned together."""
        for peer, each in self._rounds.items():
            if peer in up:
                for partition in each.next(now, least):
                    yield peer, partition

    def compared_at(self) -> float | None:
        """The time, in monotonic seconds, at which the last complete round with a peer ended. Of
        all peers' times, this is the earliest. It is None until every peer has had a round."""
        ends = [each.ended for each in self._rounds.values() if each.ended is not None]
        return min(ends, default=None) if len(ends) == len(self._rounds) else None


class _Round:
    """The round with one peer: the partitions that this node drives, one after the other."""

    def __init__(self, partitions: list[int]) -> None:
        self.ended: float | None = None
        self._partitions = partitions
        self._at = 0
        # The credit grows by the number of partitions each second, and each comparison costs
        # ``EXCHANGE_ROUND_SECONDS``. So every partition is compared once in that many seconds.
        self._credit = 0.0

    def next(self, now: float, least: int) -> list[int]:
        """The partitions that have become due. They become due evenly over the time of a round."""
        count = len(self._partitions)
        self._credit += count * limits.UPKEEP_SECONDS
        if self._credit < min(least, count) * limits.EXCHANGE_ROUND_SECONDS:
            return []
        due: list[int] = []
        for _ in range(int(self._credit / limits.EXCHANGE_ROUND_SECONDS)):
            self._credit -= limits.EXCHANGE_ROUND_SECONDS
            due.append(self._partitions[self._at])
            self._at = (self._at + 1) % count
            if not self._at:
                self.ended = now
        return due


TREE_WAIT_SECONDS: Final = 0.2
"""The pause before a future owner asks again for a partition whose tree the owner is still
building."""


class StepListener(Protocol):
    def __call__(self, peer: NodeId, partition: int, *, is_stalled: bool, is_over: bool) -> None:
        """``is_stalled``: the exchange has failed, or an answer is overdue."""


class AntiEntropyScheduler(Mechanism):
    """Schedules the exchanges of one node.

    Args:
        on_equal: called when this node has all that a peer holds of a partition. It returns true if
            the partition need not be compared with any further owner.
        on_step: called after each step of an exchange.
        is_held_back: whether a partition has to wait, because a bulk copy (*stream*) is filling it,
            or its copy has no room.
        lacks_room: whether the copy of a partition has no room for these fetched records.

    Attributes:
        calls: sends the requests of the sessions, and passes each answer or timeout to
            ``_on_outcome``. Before that, ``require`` loads the rows that the answer needs.
        sessions: exchanges in progress, by peer and partition.
        rounds: the periodic comparisons.
        responder: answers the exchanges that other members start.
        handlers, gated, events: what the node calls for each type of message or event. A ``gated``
            request is served only if its sender agrees with this node on who owns the data.
    """

    def __init__(
        self,
        state: NodeState,
        on_equal: Callable[[NodeId, int], bool],
        on_step: StepListener,
        is_held_back: Callable[[int], bool],
        lacks_room: Callable[[int, Sequence[bytes]], bool],
    ) -> None:
        self.state = state
        self.on_equal = on_equal
        self.on_step = on_step
        self.is_held_back = is_held_back
        self.lacks_room = lacks_room
        self.responder = ExchangeResponder(state)
        self._abroad = ComparisonsAbroad(state)
        self.calls = RpcCaller(
            state.calls,
            self._on_outcome,
            on_repeat=self._on_overdue,
            require=lambda call, answer: call.subject.require(call.request, answer),
        )
        self.sessions: dict[tuple[NodeId, int], ExchangeSession] = {}
        # By peer, an ordered set of partitions. ``_startable`` says that some of these comparisons
        # may be able to start.
        self._scheduled: dict[NodeId, dict[int, None]] = {}
        self._startable = False
        # When each pair is to be scheduled, and the earliest of these times.
        self._later: dict[tuple[NodeId, int], float] = {}
        self._later_at = math.inf
        self._under_way: Counter[NodeId] = Counter()  # the number of sessions with each peer
        self.rounds = SlowRounds(state.node_id, {})
        # When the slow rounds go on, and whether they have to be rebuilt for other owners.
        self._rounds_at = 0.0
        self._new_rounds = False
        self._clock_at_rounds = 0  # the hybrid logical clock when the rounds last went on
        # The earliest times of the next step, and of the next attempt to start sessions.
        self._step_at = self._start_at = 0.0
        self._roots = RootComparison(state, self._on_equal_root, self.wake)
        self.gated = dict.fromkeys(get_args(Question), self.on_question) | {
            CompareRoots: lambda _, *received: self.responder.on_roots(*received)
        }
        self.handlers = {StillReading: self._on_still_reading}
        self.events = {ExchangeStored: self.on_stored}

    # --- what to compare --------------------------------------------------------------------------

    def schedule(self, partition: int) -> None:
        """Compare this partition with all its other owners as soon as the limits allow it."""
        for peer in self.state.ring.other_owners(partition):
            # True for all owners in this region. With an owner abroad, both sides must be
            # delegates, unless this copy is damaged, in doubt, or being proved.
            if self._abroad.is_routine(peer, partition):
                self._schedule(peer, partition)

    def schedule_doubted(self) -> None:
        """Schedule the comparisons that the partitions in doubt still wait for."""
        state = self.state
        for partition in sorted(state.health.doubt.partitions.keys() & state.trees.by_partition):
            for peer in state.ring.other_owners(partition):
                # Each partition in doubt lists the owners with which an exchange has succeeded. If
                # an owner's copy was damaged during that exchange, compare with that owner again
                # once it is no longer in doubt itself.
                undamaged = state.health.doubt.partitions[partition].get(peer)
                is_missing = undamaged is None or not (undamaged or peer in state.peers.in_doubt)
                if is_missing and (peer, partition) not in self.sessions:
                    self._schedule(peer, partition)

    def on_stream_ended(self, partition: int, source: NodeId | None) -> None:
        """A stream has brought a partition from this owner, or was given up."""
        self.schedule(partition)
        if source is not None:
            # A stream does not say whether its source is damaged.
            self._note_equal(source, partition, is_undamaged=False)

    def wake(self) -> None:
        """A scheduled comparison that had to wait may be able to start now."""
        self._startable = True

    def on_return(self, peer: NodeId) -> list[Effect]:
        """A member is up again. It may have missed writes, and so may this node: compare soon."""
        soon = self.state.clock.monotonic() + limits.EXCHANGE_AGAIN_SECONDS
        if peer in self.state.ring.abroad:
            # At that time, ``_run_rounds`` schedules the comparisons that fall to this node.
            self._abroad.returned[peer] = soon
            return []
        trees = self.state.trees
        for partition in [*trees.by_partition, *trees.unreadable]:
            if peer in self.state.ring.other_owners(partition):
                self._compare_later(peer, partition, soon)
        return []

    @property
    def waiting(self) -> int:
        """How much may still differ from other owners, as far as this node can tell. It counts
        comparisons that are scheduled or in progress, and partitions whose trees are not known
        yet."""
        trees = self.state.trees
        # ``fresh`` partitions are about to be scheduled, and ``unknown`` ones have no tree yet.
        due = sum(map(len, self._scheduled.values())) + len(self._later) + self._abroad.waiting
        return due + len(self.sessions) + len(trees.fresh) + len(trees.unknown)

    def forget_caught_up(self) -> None:
        """Forget that an owner has missed writes, once it is up and all comparisons with it have
        ended. Only the metric of the replication lag depends on this."""
        state = self.state
        # By owner, the wall time of the first write that it has missed without getting a hint.
        missed = state.hints.missed_ms
        for peer in [*missed]:
            # ``unhinted``: partitions in which some owner has missed a write that has no hint.
            is_down = peer not in state.peers.up
            is_behind = is_down or state.hints.unhinted or self._is_comparing(peer)
            if not (is_behind and state.ring.is_member(peer)):
                del missed[peer]

    def lag_of(self, region: str | None = None) -> float:
        """The age in seconds of the oldest write of this member that an owner in this region, or in
        any, may still lack; 0 if there is none."""
        state = self.state
        now = state.clock.monotonic()
        now_ms = state.clock.wall_ms()
        self.forget_caught_up()
        region_of = state.ring.topology.region_of if state.ring.topology is not None else {}
        hinted = [(owner, stats.oldest_ms) for owner, stats in state.hints.by_target.items()]
        # Writes with a hint, writes without one, and then those sent but not yet acknowledged.
        missed = chain(hinted, state.hints.missed_ms.items())
        ages = [(owner, (now_ms - at) / 1000) for owner, at in missed]
        ages += [(owner, now - at) for owner, at in state.unacknowledged.send_times()]
        return max([0.0, *(age for it, age in ages if region in (None, region_of.get(it)))])

    def _is_comparing(self, peer: NodeId) -> bool:
        if peer in self._abroad.returned:
            return True
        pairs = chain(self._later, self.sessions)
        return bool(self._scheduled.get(peer)) or any(it == peer for it, _ in pairs)

    def _note_equal(self, peer: NodeId, partition: int, *, is_undamaged: bool) -> None:
        """This node has all that a peer holds. If that proves this node's copy complete, the
        scheduled comparisons with the other owners are dropped."""
        self.state.health.doubt.on_equal(peer, partition, is_undamaged=is_undamaged)
        # In a ring with regions, ``unacknowledged`` tracks the writes that an owner has never
        # confirmed, until a comparison with that owner has succeeded.
        self.state.unacknowledged.on_compared(peer, partition)
        if self.on_equal(peer, partition):
            for scheduled in self._scheduled.values():
                scheduled.pop(partition, None)

    def _schedule(self, peer: NodeId, partition: int) -> None:
        if peer in self.state.ring.abroad and peer not in self.state.peers.up:
            return  # The delegates compare when it is up again.
        self._scheduled.setdefault(peer, {}).setdefault(partition)
        self._startable = True

    def _compare_later(self, peer: NodeId, partition: int, soon: float) -> None:
        self._later[peer, partition] = soon
        self._later_at = min(self._later_at, soon)

    # --- time -------------------------------------------------------------------------------------

    @property
    def due(self) -> float:
        """When ``tick`` has something to do, in the clock's monotonic seconds."""
        if self.state.trees.fresh:
            return self._step_at
        due = min(self._rounds_at, self._later_at, self.responder.due)
        if self._startable:
            due = min(due, self._start_at)
        if self.sessions:
            due = min(due, min(session.due for session in self.sessions.values()))
        return due if due > self._step_at else self._step_at

    def tick(self, now: float) -> list[Effect]:
        """Do a bounded piece of the work that is due."""
        if now < self.due:
            return []
        self._step_at = now + limits.TREE_STEP_SECONDS
        state = self.state
        # Other modules ask for comparisons through this list, as when a tree has been built.
        for partition in state.trees.fresh:
            self.schedule(partition)
        state.trees.fresh.clear()
        if now >= self._rounds_at:
            self._run_rounds(now)
        for peer, partition in [pair for pair, soon in self._later.items() if soon <= now]:
            del self._later[peer, partition]
            self._schedule(peer, partition)
        self._later_at = min(self._later.values(), default=math.inf)
        effects = self.responder.step(now) if self.responder.due <= now else []
        # The sessions share a budget of rows to read in this step. ``session.reads`` says that a
        # session's next step reads rows, and to begin a scan costs ``TREE_BEGIN_ROWS``.
        left = limits.TREE_STEP_ROWS
        for session in list(self.sessions.values()):
            if session.due > now or (session.reads and left <= 0):
                continue
            reads = session.reads
            effects += self._after_step(session, session.step(now))
            if reads:
                left -= limits.TREE_BEGIN_ROWS + session.read_cost
        return effects + self._start(now)

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """For each partition whose owners have changed, drop the old comparisons, and schedule the
        ones that are needed with the new owners."""
        if not changed:
            return
        state = self.state
        self._startable = True
        self._roots.on_topology_changed(changed)
        pairs = chain(self.sessions, self._later)
        # The partitions for which some comparison was under way or waiting.
        due = {partition for _, partition in pairs}.union(*self._scheduled.values())
        for session in [each for each in self.sessions.values() if each.partition in changed]:
            self._drop(session)
        for scheduled in self._scheduled.values():
            for partition in scheduled.keys() & changed:
                del scheduled[partition]
        # Drop empty entries, so that none stays for a former member.
        self._scheduled = {peer: left for peer, left in self._scheduled.items() if left}
        self._under_way = +self._under_way  # drops the counts of zero
        self._later = {
            (peer, partition): soon
            for (peer, partition), soon in self._later.items()
            if partition not in changed
        }
        scheduled_before = self._scheduled
        self._scheduled = {}
        for partition in changed:
            if partition in state.trees.unreadable:
                # Forget which owners have sent their copies of this damaged partition.
                state.trees.unreadable[partition].given.clear()
            is_due = partition in due or len(changed) == len(state.ring.owners)
            for peer in _owners_to_compare(state.ring, partition, is_due=is_due):
                self._schedule(peer, partition)
        self.schedule_doubted()
        # The changed partitions come first. A move waits for these comparisons, and in its last
        # phase each request needs quorums of both the old and the new owners.
        for peer, scheduled in scheduled_before.items():
            self._scheduled.setdefault(peer, {}).update(scheduled)
        self._new_rounds = True

    def _run_rounds(self, now: float) -> None:
        """Continue the slow rounds. Schedule partitions in which an owner missed a write and no
        hint for it could be stored."""
        state = self.state
        ring = state.ring
        self.forget_caught_up()
        self._rounds_at = state.deadlines.next_upkeep(now)
        if self._new_rounds:
            others = {p: ring.other_owners(p) for p in range(len(ring.owners))}
            self.rounds = SlowRounds(state.node_id, others, ring.abroad)
            self._new_rounds = False
        for partition in sorted(state.hints.unhinted):
            for peer in self._abroad.after_missed_write(partition):
                self._schedule(peer, partition)
        state.hints.unhinted.clear()
        # After a link has changed, the delegates compare first, so that records cross only once.
        ready = state.peers.up.difference(self._abroad.returned, self._abroad.broken)
        # Compare with the owners whose acknowledgement of a write has not come.
        lost = state.unacknowledged.due_comparisons(now, ready, self.sessions)
        for peer, partition in chain(lost, self._abroad.after_link_changes(now)):
            self._schedule(peer, partition)
        for partition in list(state.trees.unreadable):
            # Refresh the damage from the store's *quarantine*, the key ranges that it cannot read.
            # A lost row may have been written again, and lost again.
            state.trees.unreadable.refresh(partition)
        self.schedule_doubted()
        # Each write advances the hybrid clock, so an unchanged clock means that nothing was
        # written.
        before = self._clock_at_rounds
        self._clock_at_rounds = state.hybrid.last
        # Without writes, the roots are almost certainly equal. The round then takes as long, but
        # goes in a few large steps of one message each. After writes, the trees have to hash their
        # queued changes first. So a step is then kept small: it has just enough partitions for
        # ``RootComparison`` to send their roots in one message.
        least = ROOTS_MAX if before == self._clock_at_rounds else limits.EXCHANGES_PER_PEER + 1
        for peer, partition in self.rounds.next(state.peers.up, now, least):
            if self._abroad.is_routine(peer, partition):
                self._schedule(peer, partition)
        state.trees.compared_at = self.rounds.compared_at()

    def _start(self, now: float) -> list[Effect]:
        """Start scheduled comparisons within the limits, unless foreground requests are being
        delayed."""
        state = self.state
        effects = list[Effect]()
        background_rate = state.load.background_rate
        if not background_rate.may_work(now):
            self._start_at = now + background_rate.pause(now)
            return effects
        self._startable = False
        # One exchange for each partition at a time, so that no record is fetched twice.
        busy = {partition for _, partition in self.sessions}
        # Fewer exchanges run with each peer while background work is throttled.
        window = background_rate.part_of(limits.EXCHANGES_PER_PEER)
        for peer, scheduled in self._scheduled.items():
            # An *unheard* peer has yet to confirm that this member did not start from a stale disk.
            if peer not in state.peers.up or peer in state.peers.unheard:
                continue
            # If many partitions are due, their roots are compared in one message first.
            effects += self._roots.ask(peer, scheduled)
            postponed = self._postponed_with(peer, now)
            for partition in list(scheduled):
                full = self._under_way[peer] >= window
                if full or len(self.sessions) >= limits.EXCHANGES_MAX:
                    break
                if partition in busy or self._roots.is_open(peer, partition):
                    continue
                if partition in postponed or self.is_held_back(partition):
                    continue
                if peer in state.peers.full and state.ring.is_moving(partition):
                    # The peer's disk is full. It answers only once it has stored the topology with
                    # the move, and would hold up the partition's exchanges with other owners.
                    continue
                del scheduled[partition]
                self._roots.forget(peer, partition)
                tree: Sums | None = state.trees.tree(partition)
                damage = state.trees.unreadable.refresh(partition)
                if damage is not None:
                    # Some rows cannot be read. Treat the readable rows as all there is. Meanwhile
                    # the partition answers no healthy peer, and its quarantine keeps reads away.
                    tree = UnreadableTree(state.trees.seed)
                if tree is None:
                    # ``trees.fresh`` schedules the partition again once its tree is built.
                    continue
                session = ExchangeSession(state, peer, partition, tree, self.calls, damage=damage)
                self.sessions[peer, partition] = session
                busy.add(partition)
                self._under_way[peer] += 1
                effects += session.step(now)
        return effects

    def _postponed_with(self, peer: NodeId, now: float) -> Container[int]:
        """The partitions that are not exchanged with this distant peer yet, because their records
        may come from a near owner or as hints instead."""
        state = self.state
        # A peer ``is_far`` if it is in another region, or outside the local network.
        if not is_far(state.ring, state.round_trips, peer) or not self._scheduled[peer]:
            return ()
        responsive = state.peers.up - state.peers.slow - state.peers.unheard
        near = [it for it in responsive if not is_far(state.ring, state.round_trips, it)]
        postponed = {partition for it in near for partition in self._scheduled.get(it, ())}
        if self._abroad.awaits_hints(peer, now):
            postponed.update(p for p in self._scheduled[peer] if not self._abroad.needs_all(p))
        return postponed

    # --- messages and events ----------------------------------------------------------------------

    def on_question(self, state: NodeState, peer: bytes, question: Question) -> list[Effect]:
        """Answer another owner that compares a partition. If this node was about to compare the
        same partition with that owner, it postpones its own exchange, or drops it if the roots are
        equal. That does not apply while the partition moves or is in doubt, because this node then
        has to prove its own copy complete."""
        ring = state.ring
        peer = NodeId(peer)
        if peer in ring.abroad:
            return self._on_question_from_abroad(peer, question)
        partition = question.partition
        is_at_rest = partition in state.trees.by_partition and not ring.is_moving(partition)
        is_in_doubt = partition in state.health.doubt.partitions
        if type(question) is CompareRoot and is_at_rest and not is_in_doubt:
            was_due = partition in self._scheduled.get(peer, ())
            self._scheduled.get(peer, {}).pop(partition, None)
            session = self.sessions.get((peer, partition))
            # Both members have started an exchange, and this node's has no answer yet. One exchange
            # repairs both copies, so only the member with the lower id goes on.
            if session is not None and session.at_the_root and peer < state.node_id:
                self._drop(session)
                was_due = True
            if was_due and question.root != state.trees.root(partition):
                soon = state.clock.monotonic() + limits.EXCHANGE_AGAIN_SECONDS
                self._compare_later(peer, partition, soon)
        return self.responder.on_question(peer, question)

    def _on_question_from_abroad(self, peer: NodeId, question: Question) -> list[Effect]:
        """Answer an owner in another region. Refuse for now if the records that differ are already
        on their way, as hints or in this node's own exchange with that owner."""
        state = self.state
        partition = question.partition
        now = state.clock.monotonic()
        if type(question) is CompareRoot and peer in state.ring.owners_of(partition):
            own = self.sessions.get((peer, partition))
            # Both members have started an exchange. The peer has the lower id, so it goes on, and
            # this node compares later.
            if own is not None and own.at_the_root and peer < state.node_id:
                self._drop(own)
                self._compare_later(peer, partition, now + limits.EXCHANGE_AGAIN_SECONDS)
            elif own is not None or self._abroad.awaits_hints(peer, now):
                text = "this member is being repaired from another region"
                return refuse(peer, question.id, RefusedReason.NOT_READY, text)
        return self.responder.on_question(peer, question)

    def _on_outcome(self, call: Rpc[ExchangeSession], answer: RpcResult) -> list[Effect]:
        session = call.subject
        now = self.state.clock.monotonic()
        if type(answer) is Fetched and self.lacks_room(session.partition, answer.records):
            self._drop(session)
            self._schedule(session.peer, session.partition)
            return []
        if type(call.request) is CompareRoot and type(answer) not in (Refused, NoAnswer):
            self.state.counters["trees_compared"] += 1
        effects = session.on_outcome(call.request, answer, now)
        return self._after_step(session, effects) + self._start(now)

    def _on_still_reading(self, peer: bytes, message: StillReading) -> list[Effect]:
        """The peer needs longer to list its keys, so its answer is not overdue yet."""
        self.calls.prolong(peer, message.id, min(message.wait_ms / 1000, NOTICE_SECONDS_MAX))
        return []

    def _on_overdue(self, session: ExchangeSession) -> None:
        """Report the session as stalled, but not over."""
        self.on_step(session.peer, session.partition, is_stalled=True, is_over=False)

    def on_stored(self, event: ExchangeStored) -> list[Effect]:
        """The records that a session fetched are durable, or the disk refused them."""
        session = self.sessions.get((NodeId(event.peer), event.partition))
        if session is None or session.salt != event.salt:
            return []  # The write's session has ended. Each session has its own ``salt``.
        now = self.state.clock.monotonic()
        return self._after_step(session, session.on_stored(stored=event.stored, now=now))

    def on_peer_down(self, peer: NodeId) -> None:
        """End all exchanges with this peer. ``on_return`` schedules new ones."""
        self.responder.forget(peer)
        if self.state.ring.abroad:
            soon = self.state.clock.monotonic() + limits.EXCHANGE_AGAIN_SECONDS
            # The peer may have been passing writes on within its region. So this node will compare
            # with the delegate of that region.
            self._abroad.broken.setdefault(peer, soon)
        if peer in self.state.ring.abroad:
            self._scheduled.pop(peer, None)
        for session in [session for session in self.sessions.values() if session.peer == peer]:
            self._drop(session)

    def _after_step(self, session: ExchangeSession, effects: list[Effect]) -> list[Effect]:
        """If the session has ended, count it, and schedule another exchange if a difference may
        remain."""
        state = self.state
        peer = session.peer
        partition = session.partition
        self.on_step(peer, partition, is_stalled=session.failed, is_over=session.over)
        if not session.over or self.sessions.get((peer, partition)) is not session:
            return effects
        failed = session.failed
        # ``skipped`` counts the keys that could not be repaired.
        # ``left_out`` has the ranges that the peer may have lost, and is empty if it is undamaged.
        if not failed and not session.skipped:
            others = state.ring.other_owners(partition)
            # A damaged partition's quarantine ends only after an exchange with every other owner
            # since the damage: any of them may hold the only other copy of an acknowledged write.
            mended = state.trees.unreadable.on_copy_fetched(
                peer, partition, session.damage, others, session.left_out
            )
            if mended is not None:
                state.counters["partitions_mended"] += 1
                effects = [*effects, LiftQuarantine(mended.lost)]
            self._note_equal(peer, partition, is_undamaged=not session.left_out)
        elif not failed and session.skipped == session.unpushed:
            # The only keys left unrepaired are those that the peer refused to store, as with a full
            # disk. So this node has all that the peer holds.
            state.health.doubt.on_equal(peer, partition, is_undamaged=not session.left_out)
        state.counters["exchanges_given_up" if failed else "exchanges"] += 1
        self._follow_up(session)
        self._drop(session)  # last, because it marks any session as failed
        return effects

    def _follow_up(self, session: ExchangeSession) -> None:
        """Schedule the exchanges that are due because of how this one has ended."""
        peer = session.peer
        partition = session.partition
        now = self.state.clock.monotonic()
        moves = self.state.ring.is_moving(partition)
        is_abroad = peer in self.state.ring.abroad
        if session.repaired and not (moves or is_abroad):
            # The other regions may lack what has just been repaired in this one.
            for delegate in self._abroad.delegates(partition):
                self._compare_later(delegate, partition, now + limits.EXCHANGE_AGAIN_SECONDS)
        # After a repair outside a move, compare until the roots are equal. Retry after a failure,
        # also if the peer has ``refused`` because it has no tree yet.
        if (session.repaired and not moves) or session.failed:
            # A move waits for the peer's tree, so ask again sooner.
            waits = session.refused and moves and not session.damage
            pause = TREE_WAIT_SECONDS if waits else limits.EXCHANGE_AGAIN_SECONDS
            self._compare_later(peer, partition, now + pause)
        elif (session.skipped and (session.damage or moves)) or session.left_out:
            # Retry the missing keys as often as the tree builder retries a damaged partition.
            # Waiting for the slow round would take a minute, and no owner runs a slow round with a
            # future owner.
            self._compare_later(peer, partition, now + limits.TREE_RETRY_SECONDS_MAX)

    def _on_equal_root(self, peer: NodeId, partition: int) -> None:
        self.state.counters["trees_compared"] += 1
        if partition in self._scheduled.get(peer, ()):
            del self._scheduled[peer][partition]
            # The peer's copy is undamaged, because a member in doubt never confirms equal roots.
            self._note_equal(peer, partition, is_undamaged=True)

    def _drop(self, session: ExchangeSession) -> None:
        session.give_up()
        del self.sessions[session.peer, session.partition]
        self._under_way[session.peer] -= 1
        self._startable = True


def _owners_to_compare(ring: RingMap, partition: int, *, is_due: bool) -> list[NodeId]:
    """The owners with which this node compares a partition after the partition's owners or its move
    have changed."""
    move = ring.topology.moves[partition] if ring.topology is not None else None
    # During a move, a future owner compares to prove its copy, so the end of a move needs no
    # comparison. ``is_due`` marks two exceptions. A comparison may have been waiting already, as
    # after a start with an old topology. Or all partitions have changed at once, as when a ring is
    # recovered after the loss of a majority. No owner has proved its copy in that case.
    compares = is_due if move is None else is_proving(ring, partition)
    return ring.other_owners(partition) if compares else []
