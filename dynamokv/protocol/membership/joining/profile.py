"""A process's profile: the facts that it tells in an ``Introduction``, taken from its state.

Split-brain detection (``meetings.py``) exchanges introductions, and ``verdicts.py`` compares them.
A ``cluster`` is the configured name of a deployment. A ``ring`` is the id that one founding has
made, ``cluster_id`` in the topology. Two processes of one cluster are *rivals* in three cases: they
belong to different rings, they have different topologies of the same epoch, or they run from copies
of one directory. ``lineage``, a hash of the members, tells two topologies of one epoch apart.
``run``, a random number, tells any two processes apart.

Only one rival may serve. Two facts weigh most in that choice:

- ``stake`` is what the ring would lose by giving way: ``NOTHING``, ``INDEPENDENCE`` (a member has
  no seeds, so it was never told to join another ring), or ``WRITES``.
- ``reach`` is how much of its ring the process reaches: a ``MINORITY`` or a ``MAJORITY``. The
  highest value, ``SERVING``, means that it reaches a majority and also serves.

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
"""The key ranges in which a write leaves a trace: all data rows, and the *horizons*. A
partition's horizon is the time below which its tombstones may be collected, and remains when they
are gone. A third trace, a hint, is looked for in the hint store."""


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
        """An introduction without ``reach`` and ``stake``.

        Those two facts take time to compute, and matter only between rivals.
        """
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
            # ``is_home`` says that the directory runs at its recorded address. A directory that has
            # moved also counts as at home once it has served with other members, so that a stale
            # copy at the old address cannot oust it.
            is_home=self._is_home or (self.has_served and len(members) > 1),
            used_ms=self._used_ms,
            started_ms=self._started_ms,
        )

    def full(self, fellows: Iterable[Introduction] = ()) -> Introduction:
        """A complete introduction.

        ``fellows`` are introductions of other members of this ring. If one of them serves, the ring
        counts as serving. A stake of ``WRITES`` is remembered once it is found, because searching
        the store for writes takes time.
        """
        state = self.state
        health = state.health
        reach = Reach.MINORITY
        # A member is ``displaced`` if another process answers at its address.
        reachable = state.peers.up - state.peers.displaced
        group = state.ring.topology and GroupService(state.ring.topology, reachable)
        # Check whether the reachable members form a quorum of at least one partition. A quorum of
        # the partition's owners in one region is enough (``regions`` lists such regions), and so is
        # a quorum of all its owners.
        if group and (group.regions(any) or group.serves(Consistency.QUORUM, quantifier=any)):
            reach = Reach.SERVING if self.has_served and not health.refusal else Reach.MAJORITY
        # A store that is in doubt may have lost writes, so its ring is taken to have some.
        if self._stake < Stake.WRITES and (health.doubt.partitions or self._has_traces()):
            self._stake = Stake.WRITES.value
        best_reach = max([reach.value, *(it.reach for it in fellows)])
        return self.sketch()._replace(reach=best_reach, stake=self._stake)

    def share(self, fellow: Introduction) -> None:
        """Take over a fellow's higher ``stake``, which describes the whole ring."""
        self._stake = max(self._stake, fellow.stake)

    def _has_traces(self) -> bool:
        """Whether anything was ever written to this store."""
        reader = self.state.reader
        trees = self.state.trees
        # Ask the Merkle trees for their row counts first: a scan would sort all keys of the
        # memtable.
        if any(map(trees.rows, trees.by_partition)):
            return True
        try:
            # ``attempt`` raises ``WouldBlock`` instead of waiting for the disk.
            has_rows = (reader.working_set.attempt(any, reader.scan(*rows)) for rows in _TRACES)
            return any(has_rows) or not self.state.hints.is_empty
        except StorageError, WouldBlock:
            # The scan needed the disk, which has rows in these ranges only after a write.
            return True

    def of_other_ring(self, address: str, cluster: str) -> Introduction:
        """Make up an introduction for a process of another ring that has sent none.

        The process may hold data, so it gets the stake ``WRITES``, and outranks any ring without
        writes. It also gets the reach ``MAJORITY``, the size 1 and the highest ring id. With these
        facts, it outranks a ring with writes only if that ring reaches a minority, or has a single
        member and does not serve yet. So a made-up introduction never stops a ring that has writes
        and serves.
        """
        me = self.sketch()
        # Its node id is unknown, so 16 zero bytes stand in. Any ``run`` but this process's will do.
        made_up = me._replace(cluster=cluster, member=bytes(16), address=address, run=me.run ^ 1)
        # The founding time follows the first six bytes of a ring id. The made-up id copies this
        # ring's founding time, so that neither ring is the older. Its first six bytes make it win
        # that tie.
        made_up = made_up._replace(ring=b"\xff" * 6 + me.ring[6:], size=1)
        return made_up._replace(reach=Reach.MAJORITY.value, stake=Stake.WRITES.value)
