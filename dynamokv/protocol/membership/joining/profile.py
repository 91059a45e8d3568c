"""A process's profile: the facts that it tells in an ``Introduction``, taken from its state.

Split-brain detection (``meetings.py``) exchanges introductions, and ``verdicts.py`` compares them.
A ``cluster`` is the configured name of a deployment. A ``ring`` is the id that one founding has
made, ``cluster_id`` in the topology. Two processes of one cluster are *rivals* if they have two
rings, two topologies of one epoch (``lineage``, a hash of the members, tells these apart), or
copies of one directory. ``run``, a random number, tells any two processes apart.

Only one rival may serve. Two facts weigh most in that choice:

- ``stake`` is what the ring would lose by giving way: ``NOTHING``, ``INDEPENDENCE`` (a member has
  no seeds, so it was never told to join another ring), or ``WRITES``.
- ``reach`` is how much of the ring is there: a ``MINORITY``, a ``MAJORITY``, or it is ``SERVING``.

A process of another ring may not have introduced itself. ``of_other_ring`` makes up facts for it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import StorageError
from dynamokv.limits import CLOCK_CEILING_STEP_MS
from dynamokv.ports import WouldBlock
from dynamokv.protocol.membership.replies import as_newcomer
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord, addresses_of
from dynamokv.ring.ring_id import is_provisional
from dynamokv.ring.service import GroupService
from dynamokv.types import Consistency
from dynamokv.wire.messages.introductions import Introduction, Reach, Stake

_TRACES: Final = (
    (b"", row_keys.END_OF_DATA),
    (row_keys.HORIZONS, row_keys.WATERMARK_ROW),
)
"""The key ranges in which a write leaves a trace: all data rows, and the horizons, which remain
when a deleted row is collected. A third trace, a hint, is looked for in the hint store."""


class Profile:
    """The profile of one run. Make it before the run raises its *clock ceiling*, the stored upper
    bound of its timestamps, which tells when the directory was last used.

    Attributes:
        has_served: this run has been ready.
    """

    def __init__(self, state: NodeState, stored: RingRecord | None) -> None:
        self.state = state
        self.has_served = False
        self._stake: int = Stake.NOTHING.value if state.seeds else Stake.INDEPENDENCE.value
        address = state.settings.address
        self._is_home = addresses_of(stored).get(state.node_id, address) == address
        # A running member stores its ceiling ``CLOCK_CEILING_STEP_MS`` ahead of the clock, and only
        # a clean shutdown takes that lead back. Otherwise it is subtracted here, or a snapshot of a
        # running member would seem later than the shutdown that followed.
        lead_ms = 0 if state.health.was_clean else CLOCK_CEILING_STEP_MS
        self._used_ms = max(0, wall_ms_of(state.hybrid.ceiling) - lead_ms)
        self._started_ms = state.clock.wall_ms()

    def sketch(self) -> Introduction:
        """All but ``reach`` and ``stake``, which take time, and matter only between rivals."""
        state = self.state
        ring = state.ring.topology
        me = as_newcomer(state)
        if ring is None:
            return me
        members = addresses_of(ring)
        return me._replace(
            ring=ring.cluster_id,
            epoch=ring.epoch,
            lineage=xxh3_64_intdigest(b"".join(peer + at.encode() for peer, at in members.items())),
            size=len(members),
            is_durable=ring.durable,
            # The ring was founded lately, and only because no seed knew of another.
            is_provisional=is_provisional(ring.cluster_id, state.clock.wall_ms()),
            # It may set its store aside, and join a rival as a new member.
            rejoins=state.settings.rejoins and state.settings.durable,
            # A directory that has moved to a new address is at home there once it has served
            # with fellows. The stale copy at the old address must not oust it then.
            is_home=self._is_home or (self.has_served and len(members) > 1),
            used_ms=self._used_ms,
            started_ms=self._started_ms,
        )

    def full(self, fellows: Iterable[Introduction] = ()) -> Introduction:
        """All facts. A ring serves if one of these ``fellows``, other members of it, does. A stake
        of ``WRITES`` is remembered once it is found, because the search takes time."""
        state = self.state
        health = state.health
        reach = Reach.MINORITY
        # A member is ``displaced`` if another process answers at its address.
        reachable = state.peers.up - state.peers.displaced
        group = state.ring.topology and GroupService(state.ring.topology, reachable)
        # The members that it reaches are a quorum of ``any`` one partition: among its owners in
        # some region (``regions`` lists those), or among all its owners.
        if group and (group.regions(any) or group.serves(Consistency.QUORUM, quantifier=any)):
            reach = Reach.SERVING if self.has_served and not health.refusal else Reach.MAJORITY
        # A store that is in doubt may have lost writes, so its ring is taken to have some.
        if self._stake < Stake.WRITES and (health.doubt.partitions or self._has_traces()):
            self._stake = Stake.WRITES.value
        most = max([reach.value, *(it.reach for it in fellows)])
        return self.sketch()._replace(reach=most, stake=self._stake)

    def share(self, fellow: Introduction) -> None:
        """Take over a fellow's higher ``stake``, which describes the whole ring."""
        self._stake = max(self._stake, fellow.stake)

    def _has_traces(self) -> bool:
        """Whether anything was ever written to this store."""
        reader = self.state.reader
        trees = self.state.trees
        if any(map(trees.rows, trees.by_partition)):
            return True  # a scan would sort all keys of the memtable
        try:
            # ``attempt`` raises ``WouldBlock`` instead of waiting for the disk.
            found = (reader.working_set.attempt(any, reader.scan(*rows)) for rows in _TRACES)
            return any(found) or not self.state.hints.is_empty
        except (StorageError, WouldBlock):  # only writes put these ranges into a table
            return True

    def of_other_ring(self, address: str, cluster: str) -> Introduction:
        """A process of another ring that has not introduced itself.

        It may hold data, so it gets the stake ``WRITES``, and outranks a ring without writes. It
        also gets ``MAJORITY``, the size 1 and the highest id. Among rings with writes, it therefore
        outranks only a minority, or a ring of one member that does not serve yet. So it stops no
        ring that has writes and serves.
        """
        me = self.sketch()
        # Its node id is unknown, so 16 zero bytes stand in. Any ``run`` but this process's will do.
        known = me._replace(cluster=cluster, member=bytes(16), address=address, run=me.run ^ 1)
        # The founding time follows the first six bytes of a ring id. So neither ring is the older,
        # and this id wins a tie.
        known = known._replace(ring=b"\xff" * 6 + me.ring[6:], size=1)
        return known._replace(reach=Reach.MAJORITY.value, stake=Stake.WRITES.value)
