"""The identity row: what a member has to remember about itself before it creates any version.

A member names its writes by an actor id and a timestamp. If it used the same pair again after a
crash, other owners would take the new write for one that they already have. Storing each timestamp
would cost a write of its own. So the row has a *clock ceiling*, an upper bound of all timestamps
used so far, and the next run starts above that.

The row also has the node id, the actor id, and whether the run has ended with a clean shutdown
(``replica/identity.py`` has its format). The partitions that are *in doubt*, in which the member
may have lost writes, are stored in the same batch.

Each write ends with the event ``IdentityStored``, which has the stored ceiling, or None if the disk
has refused the write. ``Lifecycle`` handles that event, and then updates the flags of this class.
"""

from __future__ import annotations

from dynamokv.causality.hlc import time_at
from dynamokv.limits import CLOCK_CEILING_SYNC_MS
from dynamokv.ports import Staged
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records import keys as row_keys


class IdentityRows:
    """The identity row of one node.

    Attributes:
        is_being_written: a write of the row has been started, and has not ended yet.
        is_durable: the row of this run is on the disk.
        has_failed_write: a write has failed since the row was last stored.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.is_being_written = False
        self.is_durable = False
        self.has_failed_write = False

    @property
    def is_due(self) -> bool:
        """Whether the row should be written again now.

        That is so if the disk has lately refused a write, or if the set of partitions in doubt has
        changed. After a refusal, this small write tests whether the disk takes writes again.
        """
        # ``peers.full`` has the members whose disks refuse writes, which may include this one.
        was_refused = not self.state.health.writable or self.state.node_id in self.state.peers.full
        # ``doubt.rows()`` is empty unless the partitions in doubt differ from the stored list.
        return not self.is_being_written and (was_refused or bool(self.state.health.doubt.rows()))

    def write(self, *, clean: bool = False) -> e.Write:
        """Write the identity row and the partitions in doubt; ``clean`` marks a clean shutdown."""
        state = self.state
        self.is_being_written = True
        # If the directory of a ring's only member is copied, the copies are told apart by when they
        # were last used, which is read from the ceiling. So the clean shutdown of such a member
        # raises the ceiling to the wall clock. Other members do not, so that a wrong wall clock is
        # not carried into their next run.
        used_at = time_at(state.clock.wall_ms()) if len(state.ring.member_ids) == 1 else 0
        ceiling = max(state.hybrid.last, used_at if clean else state.dots.next_ceiling())
        identity = Identity(state.node_id, state.dots.actor, clean, ceiling)
        row = row_keys.IDENTITY_ROW, identity.encode()
        rows = state.reader.stage([row, *state.health.doubt.rows()])
        return e.Write(rows, e.IdentityStored(ceiling), e.IdentityStored(None), synced=True)

    def raise_ceiling(self) -> e.Write:
        """Write the identity row in order to raise its clock ceiling.

        Under load, that happens several times a second. So a routine write is synced only as the
        setting ``durability`` says. A sync is forced when the ceiling enters a new period of
        ``CLOCK_CEILING_SYNC_MS``.
        """
        state = self.state
        period = time_at(CLOCK_CEILING_SYNC_MS)
        is_same_period = state.dots.next_ceiling() // period == state.hybrid.ceiling // period
        is_routine = is_same_period and self.is_durable and not self.is_due
        return self.write()._replace(synced=not is_routine)

    def write_clean_shutdown(self, event: e.WriteCleanShutdown) -> list[Effect]:
        """Save the Merkle trees. Then record the clean shutdown, and the state that the next run
        may reuse, in one batch."""
        state = self.state
        # More trees remain to be saved. The store adds them to this empty batch, and then this
        # event comes again.
        if state.saved_trees.stop():
            return [e.Write(e.NO_ROWS, event, event)]
        identity = self.write(clean=True)
        for_next_run = state.reader.stage(state.rows_at_shutdown())
        return [identity._replace(rows=Staged([*identity.rows, *for_next_run]))]

    def on_amnesia(self) -> list[Effect]:
        """Make a new actor id durable, and warn if the cause is *amnesia*: the store lacks a write
        that this node has made."""
        # The actor id may also change without a lost write. ``on_actor_written`` then returns
        # False, and no warning is needed.
        if not self.state.dots.on_actor_written():
            return [self.write()]
        self.state.counters["amnesia"] += 1
        text = (
            "this member's store lacks a write of its own that other owners may hold, so the "
            "member takes a new actor id for its version vectors; no action is needed"
        )
        return [self.write(), e.Report("storage", "WARNING", text)]
