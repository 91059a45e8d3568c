"""The read leases that one member has granted, and the slow holders to which it grants none.

A lease lets another owner, its *holder*, answer reads without a quorum. It promises that this
member answers no write without the holder's confirmation, until the lease runs out. Renewals keep
the lease's *generation* number. After a write has been answered without the holder, the next lease
has a new number, which tells the holder to stop trusting its store.

A holder may *leave out* an absent owner, that is, read locally without that owner's lease. If that
owner coordinates a write after all, this member waits for the holder before it confirms the write.

The grantor calls ``on_request`` for each renewal, ``unconfirmed`` before each answer, and ``end``
when a lease is returned or has run out.

Rules:
    - A lease belongs to one *run* (one start) of its holder. After a restart, the holder gets a new
      lease only when the old one has ended. So a late ``LeaseReturned`` of the earlier run cannot
      end the new lease.
    - A lease is granted only under a topology that is on the disk. After a restart, this member
      then knows to whom it may have granted leases. All writes of earlier topologies are also
      visible by then.
    - If a holder leaves out a further owner, its grant waits until the writes that are on their way
      to this member's disk are stored. That owner's earlier writes do not wait for the holder, so
      the holder has to find them when it compares its store with this member's.
    - A holder is *paused*, or refused for a while, if answers often wait long for it, or if an
      answer waits until its lease runs out. Delays do not count if they are due to the holder's
      distance, or to its wait for its own *borrowers*: the processes that cache what they have read
      from it.
    - A holder may not show a new atomic value before a *notice* has told it that the write was
      answered. Notices travel with another message, at the latest with the next grant.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from itertools import islice
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import NO_ROWS, Effect, GrantDue, Send, Write
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.leases.pauses import Pauses, StallBudget
from dynamokv.protocol.extensions.leases.term import MARGIN, LeaseTerm
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import read_leases as wire

SLOW_SHARE: Final = 1 / 50
"""A holder is slow if answers wait for it for this share of the lease time, on average."""

STRIKES_MAX: Final = 4
"""Each interval between two renewals in which a holder is slow earns it a strike, and each quick
interval takes one back. A holder is paused at this many strikes."""

STALLS_SHARE: Final = 1 / 20
"""A holder may delay answers for this share of the time, 50 ms in each second. It is refused once
its delays beyond that add up to one lease time."""

PAUSE_SECONDS: Final = 2.0
"""How long a slow holder is refused the first time."""

NOTICE_KEYS_MAX: Final = 1024
"""The most keys whose notices wait for one holder. Further keys get no notice."""

ASSUMED: Final = 0
"""The placeholder run id of an *assumed* lease: a lease that this member may have granted before
its restart."""


class GrantedLease(StallBudget):
    """One generation of a holder's leases. Times are the clock's monotonic seconds.

    Attributes:
        run, number: the holder's run, and the number of its last request that was granted.
        until: when the lease runs out, unless it is renewed.
        without: the owners that the holder leaves out.
        behind_writes: while a grant waits for earlier writes to reach the disk, the number of the
            last request that has added an owner to ``without``. It is 0 otherwise.
        strikes: by how many the holder's slow intervals between renewals outnumber its quick ones.
        waits: for each answer since the last renewal, the seconds that it waited for the holder.
        stalled_seconds: a leaky bucket of the time for which the holder has delayed answers. It is
            inherited, and ``add_stall`` updates it.
        excused: the requests for which the holder waits for its own borrowers. It maps each request
            id to the end of the time allowed for that. These requests are not added to ``waits``.
    """

    def __init__(self, run: int, generation: int, until: float) -> None:
        self.run = run
        self.generation = generation
        self.until = until
        self.number = self.strikes = self.behind_writes = 0
        self.without: frozenset[bytes] = frozenset()
        self.waits: list[float] = []
        self.excused: dict[int, float] = {}

    @property
    def is_assumed(self) -> bool:
        return self.run == ASSUMED


class Grants:
    """The leases of one grantor.

    Attributes:
        leases: the leases, by holder. A lease that has run out stays here until this member gives
            an answer that the holder has not confirmed.
        left_out: the owners that any holder leaves out.
        outdated: the holders whose leases were granted under an earlier topology. It is filled only
            while a move of partitions, or the clear of a cache, has to wait for these leases.
        former: the holders that are no longer members. A forced recovery takes their partitions
            away without a move that would wait for their leases, so they count as holders of every
            key.
        term: ``term.seconds`` is the *lease time*, the longest lease that this member grants.
        pauses: by holder, until when it is refused, and for how many seconds.
        answered: the latest atomic writes, each as its keys and the digests of its records. The
            code that answers a write appends it, and ``make_notices`` moves it to ``untold``.
        untold: the notices that are not sent yet. For each holder, it maps a key to the digest of
            the record whose write was answered.
    """

    def __init__(self, state: ProcessState, term: LeaseTerm) -> None:
        self.term = term
        self.leases: dict[NodeId, GrantedLease] = {}
        self.left_out: frozenset[bytes] = frozenset()
        self.outdated: set[NodeId] = set()
        self.former: set[NodeId] = set()
        self.pauses = Pauses[NodeId](PAUSE_SECONDS, state.settings.lease_time_scale)
        self.answered: deque[tuple[Sequence[bytes], list[int]]] = deque(maxlen=NOTICE_KEYS_MAX)
        self.untold: dict[NodeId, dict[bytes, int]] = {}
        self._state = state
        self._generation = 0

    def assume(self, holders: Iterable[NodeId]) -> None:
        """After a restart, assume that these members hold leases from this member's earlier run.
        Also assume that each of them has left out all the others."""
        until = self.term.assumed_until
        self.leases |= {holder: GrantedLease(ASSUMED, 0, until) for holder in holders}
        for holder, lease in self.leases.items():
            lease.without = frozenset(self.leases) - {holder}
        self._find_left_out()
        self.on_topology_changed()

    def on_topology_changed(self) -> None:
        ring = self._state.ring
        is_moving = ring.topology is not None and any(ring.topology.moves)
        # Only a move, or the clear of a cache, waits for the leases of earlier topologies.
        self.outdated = set(self.leases) if is_moving or ring.clears else set()
        self.former = set(self.leases).difference(ring.member_ids)
        for peer in self.pauses.keys() - ring.member_ids:
            del self.pauses[peer]

    def on_request(
        self, holder: NodeId, request: wire.LeaseRequest | wire.PartialLeaseRequest, now: float
    ) -> list[Effect]:
        """Grant or refuse a lease. The caller has checked that the request names the topology on
        this member's disk, and that any existing lease belongs to the same run of the holder."""
        lease = self.leases.get(holder)
        if lease is not None:
            self._judge(holder, lease, now)
        if refusal := self._refusal(holder, now):
            return [Send(holder, refusal)]
        if lease is None:
            self._generation += 1
            lease = self.leases[holder] = GrantedLease(request.run, self._generation, now)
        # A duplicate, or a request that was overtaken.
        if request.number <= lease.number:
            return []
        term_ms = min(request.term_ms, round(self.term.seconds * 1000))
        lease.number = request.number
        # The grantor counts longer by ``MARGIN``, because the holder's clock may run slower.
        lease.until = max(lease.until, now + term_ms / 1000 * MARGIN)
        if self.answered:
            self.make_notices()
        self.outdated.discard(holder)
        granted = wire.LeaseGranted(
            run=request.run,
            number=request.number,
            term_ms=term_ms,
            grantor_run=self._state.load.queue_delay.run_id,  # the id of this process's run
            generation=lease.generation,
        )
        without = frozenset(getattr(request, "without", ()))  # only a partial request has it
        if without != lease.without:
            if without - lease.without:
                lease.behind_writes = request.number
            lease.without = without
            self._find_left_out()
        if lease.behind_writes:
            # Queue an empty write, which completes after all earlier writes. ``on_due`` then sends
            # the grant.
            due = GrantDue(holder, granted)
            return [Write(NO_ROWS, then=due, otherwise=due)]
        return [Send(holder, granted), *self.notices((holder,))]

    def on_due(self, event: GrantDue) -> list[Effect]:
        """Send a grant that has waited for the earlier writes."""
        lease = self.leases.get(NodeId(event.holder))
        grant = event.grant
        # A later request may have left out yet another owner. Then grants go on waiting.
        if lease and lease.generation == grant.generation and lease.behind_writes <= grant.number:
            lease.behind_writes = 0
        return [Send(*event)]

    def _find_left_out(self) -> None:
        self.left_out = frozenset().union(*[lease.without for lease in self.leases.values()])

    def make_notices(self) -> None:
        """Move the writes in ``answered`` to ``untold``, under each holder that owns their keys."""
        owners = self._state.ring.owners
        for holder, lease in self.leases.items() if owners else ():
            news = (
                (key, digest)
                for keys, digests in self.answered
                if not lease.is_assumed
                for key, digest in zip(keys, digests, strict=True)
                if holder in owners[partition_of(key)]
            )
            if new := dict(islice(news, NOTICE_KEYS_MAX - len(self.untold.get(holder, ())))):
                self.untold.setdefault(holder, {}).update(new)
        self.answered.clear()

    def notices(self, peers: Iterable[Any]) -> list[Effect]:
        """Take the notices that wait for these peers. The caller is about to send the peers another
        message, and the notices travel with it."""
        effects: list[Effect] = []
        for peer in filter(self.untold.__contains__, peers):
            lease = self.leases[peer]
            digests = self.untold.pop(peer)
            notice = wire.WritesSettled(
                run=lease.run, keys=[*digests], record_digests=[*digests.values()]
            )
            effects.append(Send(peer, notice))
        return effects

    def _judge(self, holder: NodeId, lease: GrantedLease, now: float) -> None:
        """Pause a holder that was slow again and again."""
        lease_seconds = self._state.settings.read_lease
        is_slow = sum(lease.waits) > len(lease.waits) * lease_seconds * SLOW_SHARE
        # A slow interval adds a strike. A quick interval takes one back, but only if answers have
        # waited for the holder in it.
        taken_back = 1 if lease.waits else 0
        lease.strikes = max(0, lease.strikes + (1 if is_slow else -taken_back))
        # The longest wait of a slow interval counts as a stall (see ``STALLS_SHARE``).
        lease.add_stall(max(lease.waits) if is_slow else 0, STALLS_SHARE, now)
        lease.waits = []
        lease.excused = {id: until for id, until in lease.excused.items() if now < until}
        if lease.strikes >= STRIKES_MAX or lease.stalled_seconds > lease_seconds:
            lease.strikes = 0
            lease.stalled_seconds = 0.0
            self.pause(holder, now)

    def _refusal(self, holder: NodeId, now: float) -> wire.LeaseRefused | None:
        settings = self._state.settings
        pause_ms = limits.READ_LEASE_IDLE_SECONDS * 1000
        if not settings.read_lease:
            return wire.LeaseRefused(wire.RefusalReason.SWITCHED_OFF, pause_ms)
        # A write's timeout must be long enough to wait until the lease of a dead holder runs out.
        if settings.request_timeout < 2 * settings.read_lease:
            return wire.LeaseRefused(wire.RefusalReason.SHORT_TIMEOUT, pause_ms)
        left_ms = self.pauses.left_ms(holder, now)
        return wire.LeaseRefused(wire.RefusalReason.SLOW_HOLDER, left_ms) if left_ms else None

    def pause(self, holder: NodeId, now: float) -> None:
        """Refuse a holder that has delayed answers, for longer each time."""
        self._state.counters["lease_pauses"] += int(self.pauses.begin(holder, now))

    def is_returned(self, holder: NodeId, message: wire.LeaseReturned) -> bool:
        """Whether the message is about the holder's present lease."""
        lease = self.leases.get(holder)
        return lease is not None and lease.run == message.run and lease.number <= message.number

    def end(self, holder: NodeId) -> None:
        """Forget a lease that was returned or has run out. The next one is a new generation."""
        del self.leases[holder]
        self._find_left_out()
        self.untold.pop(holder, None)
        self.outdated.discard(holder)
        self.former.discard(holder)

    def unconfirmed(
        self, owners: Iterable[NodeId], confirmed: Collection[bytes], now: float
    ) -> dict[NodeId, GrantedLease]:
        """The running leases of the owners that have not confirmed an answer. If the lease of such
        an owner has run out, it is ended here, because the answer is given without its holder."""
        found = {}
        for holder in {*owners, *self.former} if self.former else owners:
            if holder not in confirmed and (lease := self.leases.get(holder)):
                if lease.until > now:
                    found[holder] = lease
                else:
                    self.end(holder)
        return found
