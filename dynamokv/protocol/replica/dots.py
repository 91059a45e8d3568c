"""Creates the dots of this member's writes.

A *dot* names one version of a key: the *actor* id of the member that created it, and a timestamp
of that member's hybrid logical clock. A vector clock keeps the latest timestamp of each actor, and
so covers all earlier dots of that actor.

The coordinator of a write calls ``mint``. The hybrid clock follows the wall clock, but never goes
back, and stays ahead of all timestamps that the member has seen.

The counters of Paxos ballots are times of the same clock, so ``unused_counter`` is here too.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.causality.hlc import HybridClock, time_at
from dynamokv.causality.vector_clock import Context, known_until
from dynamokv.ports import Clock, Rng
from dynamokv.protocol.replica.identity import new_actor
from dynamokv.types import Actor


class DotSource:
    """The actor id and the clock of one member.

    Attributes:
        has_new_actor: the actor id has changed, and has yet to be written to the disk.
        lacks_writes: a lost write has caused that change, and the operator has yet to be told.
    """

    def __init__(self, actor: Actor, hybrid: HybridClock, clock: Clock, rng: Rng) -> None:
        self.actor = actor
        self.hybrid = hybrid
        self.clock = clock
        self._rng = rng
        self.has_new_actor = self.lacks_writes = False

    def mint(self, *contexts: Context) -> int:
        """Return the timestamp of a new dot. It is later than this actor's entry in each of these
        vector clocks, so that none of them covers the new version."""
        above = 0
        for context in contexts:
            above = max(above, known_until(context, self.actor))
        return self.hybrid.tick(self.clock.wall_ms(), above)

    def next_ceiling(self) -> int:
        """Return a new *ceiling*: an upper bound of the hybrid clock, which is stored so that the
        clock can resume there after a restart. The ceiling is a fixed step ahead of the wall clock.
        It is not computed from the hybrid clock, because each quick restart would then push the
        hybrid clock a further step into the future."""
        ahead = time_at(self.clock.wall_ms() + limits.CLOCK_CEILING_STEP_MS)
        return max(ahead, self.hybrid.last, self.hybrid.ceiling)

    def unused_counter(self) -> int:
        """Return a Paxos ballot counter above all that were used so far. An acceptor that may have
        lost its promises refuses all ballots up to it, which covers whatever it had promised.

        The result is a time of the hybrid clock that lies a fixed interval, the *lead*, in the
        future. All members use the same lead. So each result exceeds this member's earlier results.
        It also exceeds those of other members, as far as their wall clocks agree with this
        member's.
        """
        # The ceiling is already ``CLOCK_CEILING_STEP_MS`` ahead, so add only the rest of the lead.
        # ``time_at`` converts ms to hybrid time.
        return self.next_ceiling() + time_at(limits.BALLOT_LEAD_MS - limits.CLOCK_CEILING_STEP_MS)

    def take_new_actor(self, *, warns: bool = True) -> None:
        """Take a new actor id, because other replicas may know a write of this node that its store
        lacks. Under the old id, the next write's version vector would cover that write, and erase
        it.

        ``warns``: the log tells the operator of a lost write. Pass False if the loss is reported
        elsewhere, or if no write was lost, as when the member gets back a partition whose rows it
        had deleted on purpose.
        """
        self.actor = new_actor(self._rng)
        self.has_new_actor = True
        self.lacks_writes |= warns

    def on_actor_written(self) -> bool:
        """Note that the write of the new actor id is issued; it need not be durable yet. Returns
        whether a lost write caused the change."""
        lacked_writes = self.lacks_writes
        self.has_new_actor = False
        self.lacks_writes = False
        return lacked_writes
