"""SWIM member table: for each member, the latest update from gossip, this node's own evidence, and
the verdict that follows.

Gossip alone cannot decide where requests go: a member that others reach may be cut off from this
node, and the other way round. So the table keeps gossip and own evidence apart, and derives a
*verdict* from both: up, slow or down.

The ``FailureDetector`` reports the outcome of its probes here. An *update* says that a member is
``ALIVE``, ``SLOW``, ``SUSPECT`` or ``DOWN``, and who says so (``by``). Of two updates, the higher
``rank`` wins: first the incarnation, which only that member raises, and then the state in this
order. A member reports trouble with its own disk by a reserved id in ``by``. ``DISK`` means that
the disk refuses writes, and ``STALLED_DISK`` that it hangs. ``WITHDRAWN`` means that it hangs, and
that the member should get no requests meanwhile.

A verdict only routes requests. Placement and quorums never use it, because two nodes with different
verdicts would count different quorums.

A suspicion begins when a probe is overdue, and the *helpers*, other members that were asked to
probe the same target, get no answer either.

Rules:
    - Updates converge to the same state on all nodes. A verdict belongs to this node alone, and
      this node's own connection to the member counts for more than gossip. Without a connection no
      request can be routed, whatever others report. If a member answers this node, it is up, even
      if a peer suspects it.
    - A working connection proves that the process is alive. If it does not answer probes, it is
      slow, not down. A restarted member also counts as slow until its first message, because its
      port opens before it can serve.
    - A member whose disk refuses writes announces itself as slow, so that others lead in its place.
    - A suspect is declared down only after a timeout in which it can refute the suspicion. The
      timeout is long with one accuser, and short with several independent ones.
    - Any sign of life restarts the timeout: an answer, a working connection, or a helper's working
      connection.
    - If a member receives an update about itself that it did not send, it refutes it with a higher
      incarnation. So a restarted member overrules all updates about its earlier runs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum
from math import ceil, inf, log, log2, log10

from dynamokv.protocol.membership.failure_detector.gossip import (
    NEVER,
    Columns,
    Dissemination,
    Incarnation,
    Update,
    columns,
)
from dynamokv.protocol.membership.failure_detector.probes import Lateness
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.probes import DISK, STALLED_DISK, WITHDRAWN, ProbedState


class DetectorSettings(NamedTuple):
    """Settings of the failure detector; times are seconds."""

    period: float = 0.5
    """The time between two regular probes, which go to the other members in turn (a *round*). So
    some peer probes each member about once a period.
    """

    answer_within: float = 0.3
    """Timeout of a probe of a near member. An answer usually takes 1 ms, but can take around 100 ms
    while Python collects garbage.
    """

    helpers: int = 3
    """Number of members that are asked for an indirect probe (SWIM's k)."""

    late: float = 0.2
    """A member counts as slow if its event loop regularly lags by this time or more."""

    health_max: int = 8
    """Worst local health score: timeouts are then nine times as long (Lifeguard's S)."""

    suspicion_periods: float = 8.0
    """Shortest suspicion timeout, in periods, for up to ten members. It grows with the logarithm of
    their number. Requests avoid a suspect at once, without waiting for this timeout."""

    suspicion_spread: float = 6.0
    """Longest suspicion timeout, as a multiple of the shortest (Lifeguard's beta)."""

    confirmations: int = 3
    """Number of further accusers that reduce the timeout to the shortest (Lifeguard's K)."""

    retell: int = 3
    """SWIM's lambda. Multiplied by the logarithm of the number of members, it says how often each
    node sends an update.
    """

    news_max: int = 8
    """The most updates in a message, not counting those about its sender and its receiver."""

    recheck_every: float = 1.0
    """The shortest time between two extra probes of a member that is not up. They are kept rare
    because a paused member has to answer all of them when it resumes.
    """

    rechecks: int = 3
    """The most members that are probed before their turn in one period, beside the next one of the
    round.
    """

    relays_max: int = 256
    """The most probes that this node has outstanding as a helper. Further requests are dropped, and
    the other helpers answer them.
    """

    full_every: float = 30.0
    """The time between two *full* exchanges, in which two members send each other all their
    updates. That makes up for lost updates.
    """

    full_retry: float = 1.0
    """After a new connection, this shorter time replaces ``full_every`` until a full exchange has
    succeeded. The exchange is not made with each new connection, because the start of a large ring
    would then cause one between all pairs of members.
    """


class MemberVerdict(Enum):
    """Whether requests are sent to a member: ``SLOW`` ones are asked last, ``DOWN`` ones never."""

    UP = "up"
    SLOW = "slow"
    DOWN = "down"


class MemberStatus(NamedTuple):
    """A verdict, its reason as text, and since when it holds, in the clock's monotonic seconds."""

    verdict: MemberVerdict
    why: str
    since: float


class Suspicion:
    """SWIM suspicion: the time in which a suspect can show that it is alive."""

    def __init__(self, now: float, accuser: NodeId, members: int, settings: DetectorSettings):
        self.start = now
        self.accusers = [accuser]
        self._shortest = settings.period * settings.suspicion_periods * max(1.0, log10(members))
        self._longest = self._shortest * settings.suspicion_spread
        # A small ring may have fewer further accusers than ``confirmations``.
        self._enough = min(settings.confirmations, members - 2)

    def confirm(self, accuser: NodeId) -> bool:
        """Count a further accuser. Returns False if it is known already, or if enough have
        accused."""
        if accuser in self.accusers or len(self.accusers) > self._enough:
            return False
        self.accusers.append(accuser)
        return True

    @property
    def deadline(self) -> float:
        """When the suspect is declared down; earlier with each accuser."""
        if self._enough < 1:
            return self.start + self._shortest
        share = log(len(self.accusers)) / log(self._enough + 1)
        return self.start + self._longest - (self._longest - self._shortest) * share


class Peer:
    """One other member: the latest update about it, and this node's own evidence.

    Attributes:
        update: the latest update.
        linked: whether the connection to it works; ``None`` before the first event.
        heard_at: when it last sent a message to this node.
        is_unheard: it has sent none since its connection broke.
        vouched_at: when a helper last reported an answer or a working connection.
        silent_since: since when a probe is overdue; an answer clears it.
        overdue_probe: id of the last overdue probe.
        has_open_probe: whether a probe is outstanding.
        timed_probe: id of the probe that was sent at ``probed_at``, until it is answered.
        lacks_own_update: the last update that it sent about itself was older than ``update``.
        lateness: whether its answers are late as a rule.
    """

    def __init__(self, id: NodeId, now: float) -> None:
        # The incarnation ``NEVER`` ranks below that of any real update.
        self.update = Update(id, *NEVER, state=ProbedState.DOWN, lag_ms=0, by=id)
        self.updated_at = now
        self.linked: bool | None = None
        self.heard_at = -inf
        self.is_unheard = False
        self.vouched_at = -inf
        self.silent_since: float | None = None
        self.overdue_probe = self.timed_probe = 0
        self.has_open_probe = False
        self.probed_at = -inf
        self.lacks_own_update = False
        self.lateness = Lateness()
        self.suspicion: Suspicion | None = None
        self.status = MemberStatus(MemberVerdict.DOWN, "not heard of yet", now)

    @property
    def known(self) -> bool:
        """Whether any update about it has arrived."""
        return self.update.incarnation != NEVER

    @property
    def accused(self) -> bool:
        """Whether it is suspected or declared down, and has sent nothing to this node since."""
        return self.update.state >= ProbedState.SUSPECT and self.heard_at < self.updated_at

    @property
    def disputed(self) -> bool:
        """Whether the member may not know or accept the update that this node has about it."""
        return self.known and (self.lacks_own_update or self.update.state >= ProbedState.SUSPECT)

    @property
    def is_down_and_unlinked(self) -> bool:
        """Whether it is declared down and not connected, so that probes are useless."""
        return self.linked is False and self.update.state == ProbedState.DOWN

    def needs_extra_probe(
        self, now: float, settings: DetectorSettings, *, is_rising: bool = False
    ) -> bool:
        """Whether to probe it before its turn, because it is suspected, answers badly, or its round
        trip seems to rise. The longer it is silent, the longer the pause, because it has to answer
        all these probes on its return."""
        answers_badly = self.silent_since is not None or self.accused or self.lateness.slow
        is_worth_probing = (answers_badly or is_rising) and self.linked is not False
        if self.update.state != ProbedState.SUSPECT and not is_worth_probing:
            return False
        silent_seconds = 0.0 if self.silent_since is None else now - self.silent_since
        return self.probed_at + max(settings.recheck_every, silent_seconds / 10) <= now

    def judge(self, now: float, address_of: Callable[[NodeId], str]) -> bool:
        """Update the status. Returns whether the verdict changed."""
        verdict, why = self._verdict(address_of)
        changed = verdict is not self.status.verdict
        if changed or why != self.status.why:
            self.status = MemberStatus(verdict, why, now if changed else self.status.since)
        return changed

    def _verdict(self, address_of: Callable[[NodeId], str]) -> tuple[MemberVerdict, str]:
        update = self.update
        if self.linked is False:
            is_alive = update.state < ProbedState.SUSPECT
            others = "; other members report it as alive" if is_alive else ""
            return MemberVerdict.DOWN, f"no link to it{others}"
        unknown = "" if self.known else "not heard of yet"
        if self.accused and update.state == ProbedState.DOWN and self.linked is None:
            return MemberVerdict.DOWN, unknown or f"declared down by {address_of(update.by)}"
        if update.by == DISK:
            return MemberVerdict.SLOW, "its disk refuses writes"
        if update.by == WITHDRAWN:
            return MemberVerdict.SLOW, "its disk has stalled"
        if self.silent_since is not None:
            return MemberVerdict.SLOW, "does not answer in time"
        if self.accused:
            why = unknown or f"did not answer a probe from {address_of(update.by)}"
            return MemberVerdict.SLOW, why
        if self.is_unheard:
            return MemberVerdict.SLOW, "has not answered since its connection broke"
        if update.state == ProbedState.SLOW:
            return MemberVerdict.SLOW, f"its event loop lags by {update.lag_ms} ms"
        if self.lateness.slow:
            return MemberVerdict.SLOW, "answers late"
        return MemberVerdict.UP, "answers"


class MemberTable:
    """The status of all members, as this node sees it.

    Attributes:
        full: the members that cannot write, because their disks refuse or they have withdrawn.
        stalled: the members whose disks hang.
        withdrawn: the stalled members that should get no requests.
        refuses_writes: this node's disk has lately refused a write.
        address_of: names an accuser in the reason for a verdict.
        own: the update that this node spreads about itself.
        needs_verdict: the members whose verdicts ``judge`` has to renew, as an ordered set.
    """

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        settings: DetectorSettings,
        counters: Counter[str] | None = None,
    ) -> None:
        self.me = me
        self.address_of: Callable[[NodeId], str] = bytes.hex
        self.own = Update(
            me, *max(incarnation, NEVER.next()), state=ProbedState.ALIVE, lag_ms=0, by=me
        )
        self.settings = settings
        self.peers: dict[NodeId, Peer] = {}
        self.suspects: dict[NodeId, Suspicion] = {}
        self.counters: Counter[str] = Counter() if counters is None else counters
        self.full: set[NodeId] = set()
        self.stalled: set[NodeId] = set()
        self.withdrawn: set[NodeId] = set()
        self.refuses_writes = False
        self._stall = b""  # ``STALLED_DISK`` or ``WITHDRAWN`` while this node's disk hangs
        self.needs_verdict: dict[NodeId, None] = {}
        self._newly_accused: list[NodeId] = []
        self._lateness = Lateness()  # whether this node's event loop is late as a rule
        self._dissemination = Dissemination()  # counts how often each update was sent
        self._sends_per_update = 0

    def set_members(self, ids: Iterable[NodeId], now: float) -> list[NodeId]:
        """Set the members. Returns the new ones."""
        kept = dict.fromkeys(id for id in ids if id != self.me)
        for id in [id for id in self.peers if id not in kept]:
            del self.peers[id]
            self._note_disk(id, b"")
            self.suspects.pop(id, None)
            self._dissemination.forget(id)
        added = [id for id in kept if id not in self.peers]
        for id in added:
            self.peers[id] = Peer(id, now)
        self._sends_per_update = self.settings.retell * ceil(log2(len(self.peers) + 2))
        return added

    # --- updates ----------------------------------------------------------------------------------

    def learn(self, update: Update, now: float) -> None:
        """Apply an update from this node or a peer; refute it if it is about this node."""
        if update.id == self.me:
            self._refute(update)
        elif (peer := self.peers.get(update.id)) is not None:
            self._apply(peer, update, now)

    def accuse(self, id: NodeId, now: float) -> None:
        """Suspect a member that has answered neither this node nor the helpers."""
        update = self.peers[id].update
        if update.state <= ProbedState.SUSPECT:
            self.learn(update._replace(state=ProbedState.SUSPECT, by=self.me), now)

    def expire_suspicions(self, now: float) -> None:
        """Declare suspects down whose timeout has passed without a refutation or another sign of
        life."""
        for id in [id for id, suspicion in self.suspects.items() if suspicion.deadline <= now]:
            peer = self.peers[id]
            suspicion = self.suspects[id]
            if peer.linked or max(peer.heard_at, peer.vouched_at) > suspicion.start:
                suspicion.start = now
            else:
                self._adopt(peer, peer.update._replace(state=ProbedState.DOWN, by=self.me), now)

    def on_probe_overdue(self, id: NodeId, probe: int, now: float) -> None:
        """The probe with this id is overdue."""
        peer = self.peers[id]
        peer.overdue_probe = probe
        if peer.silent_since is None:
            peer.silent_since = now
            self.needs_verdict[id] = None

    def note_answer(self, id: NodeId) -> bool:
        """The member has answered a probe. Returns whether no earlier probe is overdue."""
        peer = self.peers[id]
        if peer.silent_since is None:
            peer.lateness.note(late=False)
            return True
        return False

    def end_silence(self, id: NodeId, probe: int) -> None:
        """Clear the silence of a member, unless the answer is to a probe before the last overdue
        one. Such an answer may be old, and proves nothing."""
        peer = self.peers.get(id)
        if peer is not None and peer.silent_since is not None and probe >= peer.overdue_probe:
            peer.silent_since = None
            peer.lateness.note(late=True)  # it has answered, but a probe was overdue

    def judge(self, now: float) -> list[NodeId]:
        """Update all verdicts. Returns the members whose verdict has changed."""
        touched = [self.peers[id] for id in self.needs_verdict if id in self.peers]
        self.needs_verdict.clear()
        return [peer.update.id for peer in touched if peer.judge(now, self.address_of)]

    def take_newly_accused(self) -> list[NodeId]:
        """The members that were newly suspected, or declared down by another node, since the last
        call. The detector checks them with extra probes."""
        found = self._newly_accused
        self._newly_accused = []
        return found

    def next_deadline(self) -> float:
        """When ``expire_suspicions`` has something to do, in monotonic seconds."""
        if not self.suspects:
            return inf
        return min(suspicion.deadline for suspicion in self.suspects.values())

    def record_lag(self, lag_ms: int, late: bool) -> None:
        """Record the lag of this node's event loop. If it is late as a rule, announce this node as
        slow."""
        self.own = self.own._replace(lag_ms=lag_ms)
        has_changed = self._lateness.note(late)
        if has_changed:
            self._announce(self.own.incarnation.next(), self._lateness.slow)

    def record_disk(self, *, full: bool) -> None:
        """Announce that this node's disk refuses writes, or takes them again."""
        self.refuses_writes = full
        self._announce(self.own.incarnation.next(), self._lateness.slow)

    def record_stall(self, *, is_stalled: bool, withdraws: bool) -> None:
        """Announce that this node's disk has stalled, or answers again."""
        self._stall = WITHDRAWN if withdraws else STALLED_DISK if is_stalled else b""
        self._announce(self.own.incarnation.next(), self._lateness.slow)

    def attached(self, to: NodeId, *, full: bool = False) -> Columns:
        """The updates for a message to this peer."""
        updates = [self.own]
        receiver = self.peers.get(to)
        if receiver is not None and receiver.disputed:
            # Every node tells a suspect of the suspicion, so that it can refute it at once.
            updates.append(receiver.update)
        if full:
            updates += [peer.update for id, peer in self.peers.items() if peer.known and id != to]
        else:
            chosen = self._dissemination.take(
                self.settings.news_max, self._sends_per_update, to, self._gravity
            )
            updates += [self.peers[id].update for id in chosen]
        return columns(updates)

    def _gravity(self, id: NodeId) -> int:
        """Worse states are spread first."""
        return self.peers[id].update.state

    def _apply(self, peer: Peer, update: Update, now: float) -> None:
        held = peer.update
        if update.rank > held.rank:
            self._adopt(peer, update, now)
            if update.state >= ProbedState.SUSPECT:
                self._newly_accused.append(update.id)
        elif update.rank < held.rank:
            # The sender has older information, and maybe other nodes have too: send ours again.
            if peer.known:
                self._dissemination.again(update.id, self._sends_per_update)
        elif peer.suspicion is not None and peer.suspicion.confirm(update.by):
            # The ranks are equal: this is the same suspicion, from a further accuser.
            peer.update = update
            self._dissemination.add(update.id)

    def _adopt(self, peer: Peer, update: Update, now: float) -> None:
        id = update.id
        if update.state == ProbedState.SUSPECT:
            suspicion = Suspicion(now, update.by, len(self.peers) + 1, self.settings)
            self.suspects[id] = peer.suspicion = suspicion
            self.counters["suspicions"] += 1
        else:
            self.suspects.pop(id, None)
            peer.suspicion = None
            self.counters["declared_down"] += update.state == ProbedState.DOWN
        self._note_disk(id, update.by)
        peer.update = update
        peer.updated_at = now
        self._dissemination.add(id)
        self.needs_verdict[id] = None

    def _refute(self, update: Update) -> None:
        own = self.own
        if update.incarnation < own.incarnation or update.rank == own.rank:
            return
        if update.state >= ProbedState.SUSPECT:
            self.counters["objections"] += 1
        self._announce(update.incarnation.next(), own.state == ProbedState.SLOW)

    def _announce(self, incarnation: Incarnation, slow: bool) -> None:
        """Make a new update about this node, with the state of its disk."""
        # A withdrawal is the gravest news, then a disk that refuses writes, then a mere stall.
        reports_full = self.refuses_writes and self._stall != WITHDRAWN
        by = DISK if reports_full else (self._stall or self.me)
        self._note_disk(self.me, by)
        state = ProbedState.SLOW if self.me in self.full or slow else ProbedState.ALIVE
        self.own = Update(self.me, *incarnation, state, self.own.lag_ms, NodeId(by))

    def _note_disk(self, id: NodeId, by: bytes) -> None:
        """Update the sets ``full``, ``stalled`` and ``withdrawn`` for one member. ``by`` is the
        field of its update, in which a reserved id reports the state of its disk.
        """
        for members, reserved_ids in (
            (self.full, (DISK, WITHDRAWN)),
            (self.stalled, (STALLED_DISK, WITHDRAWN)),
            (self.withdrawn, (WITHDRAWN,)),
        ):
            if by in reserved_ids:
                members.add(id)
            else:
                members.discard(id)
