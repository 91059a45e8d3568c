"""Busy round: tombstone collection for partitions that are written all the time.

In a plain round (``RoundDriver``), the owners prove by equal Merkle roots that they hold the same
writes below a time C. They then ``ADOPT`` C as the partition's *horizon*, and ``COLLECT`` the
tombstones below it. That fails if some write is always on its way: the roots are never equal.

So a busy round compares the few keys that are being written separately from all others:

- Each owner *notes* which keys change, and remembers the root that it had when its notes began.
- The *driver*, which leads the round, begins its notes first. After a pause, the other owners begin
  theirs. After a second pause, the driver lists the keys that have changed in its own copy. These
  *busy keys* include all keys whose writes were on their way when the others began.
- The owners compare their remembered roots, in which each busy key counts only with its part below
  C. New writes are above C, so they do not change that part.

A *fence* makes an owner refuse unknown writes below C. A *context* is a record's version vector. A
member has *settled* once it has promised to create no write below C.

::

    driver                                 other members
    begin notes; pause
    SETTLE, C    -> all members            create no write below C; any hints? begin notes
    pause; list the busy keys; pause
    CONFIRM, C, busy keys -> owners        set the fence; all earlier writes applied:
                                           the same root below C?
    ADOPT and COLLECT, as in any round

This is safe, because it proves for each key what a plain round proves for a whole partition:
    - A busy key is compared after the fence is set, and only by its part below C: the versions
      below C, which of them were deleted or had expired before C, and the context up to C. So all
      owners know the same writes below C, also those that a later write has replaced, and agree on
      whether the row may be deleted.
    - Any other key had the same record on all owners. Each owner had that record at some moment
      after it had settled. So the record covers each write below C that its coordinator has stored.
      Once its fence is set, each owner checks that the key has not since gained a version that the
      fence would have refused.
    - Safety does not depend on the pauses, or on which keys are listed. If a write takes longer
      than a pause, the roots differ, and a later round tries again. They also differ if a
      coordinator's first write of a busy key since C is still on its way at ``CONFIRM``.

"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.rpc import RpcCaller
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.tombstone_gc.notes import ChangeNotes
from dynamokv.protocol.repair.tombstone_gc.round import RoundDriver, Serve
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages.rounds import BusyRound, Round, RoundStep

PAUSE_SECONDS: Final = 0.25
"""The length of a pause: enough for a write to reach all owners, even under load. The busy keys are
those that change during two such pauses."""

BUSY_BYTES_MAX: Final = 256 * 1024
KEY_COST_BYTES: Final = 64
"""The busy keys of a round take at most ``BUSY_BYTES_MAX``, where each key counts as its length
plus ``KEY_COST_BYTES``. That allows some 3,000 keys, which an owner can look at in one step."""


class BusyRoundDriver(RoundDriver):
    """One busy round, on the member that drives it.

    It is a plain round with three pauses: before ``SETTLE``, and before and after it lists the busy
    keys. Its ``time`` is C, and ``left`` are the partitions that are still in the round.
    """

    def __init__(
        self,
        state: NodeState,
        notes: ChangeNotes,
        calls: RpcCaller[NodeId],
        serve: Serve,
        time: int,
        partitions: Iterable[int],
    ) -> None:
        super().__init__(state, calls, serve, time, partitions)
        self._notes = notes
        self._busy_keys: list[bytes] = []
        self._after_pause: Callable[[], list[Effect]] = self._ask_to_settle

    def start(self) -> list[Effect]:
        """Begin the notes. The other members are asked to settle after a pause."""
        self._notes.begin(self.left)
        return self._pause(self._ask_to_settle)

    def resume(self) -> list[Effect]:
        """Go on after a pause. The collector calls this when ``due`` has come."""
        self.due = inf
        return self._after_pause()

    def _pause(self, then: Callable[[], list[Effect]]) -> list[Effect]:
        self.due = self.state.clock.monotonic() + PAUSE_SECONDS
        self._after_pause = then
        return []

    def _settled(self) -> list[Effect]:
        """Called by the base class when all members have answered ``SETTLE``."""
        return self._pause(self._list_busy_keys)

    def _list_busy_keys(self) -> list[Effect]:
        room = BUSY_BYTES_MAX
        # The list is bounded. Partitions with the lowest horizons come first, so each gets a turn.
        for partition in sorted(
            self.left, key=lambda p: (self.state.horizons.adopted.get(p, 0), p)
        ):
            keys = self._notes.changed(partition)
            size = sum(map(len, keys)) + KEY_COST_BYTES * len(keys)
            if size <= room:
                room -= size
                self._busy_keys += keys
            else:
                self.left.remove(partition)
        # ``super()._settled`` begins ``CONFIRM``. That step sets fences before the owners are known
        # to be equal, and a fence refuses repairs too. So all pauses come before ``CONFIRM``, to
        # keep the fences up only briefly.
        return self._pause(super()._settled) if self.left else self.give_up()

    def _present_roots(self) -> dict[int, bytes]:
        """The roots that ``CONFIRM`` compares. They are taken once the driver's own fence is set,
        and kept in ``_roots``."""
        return self._notes.roots_below(self.time, self.left, self._busy_keys)

    def _round(
        self, id: int, step: RoundStep, target: NodeId, partitions: set[int]
    ) -> Round | BusyRound:
        """The message of a step. Only ``SETTLE`` and ``CONFIRM`` for other members differ from
        those of a plain round."""
        if target == self.state.node_id or step not in (RoundStep.SETTLE, RoundStep.CONFIRM):
            return super()._round(id, step, target, partitions)
        # ``SETTLE`` compares nothing, so its lists of roots and busy keys are empty.
        roots = []
        keys = []
        if step == RoundStep.CONFIRM:
            partitions = {p for p in partitions if target in self.state.ring.owners[p]}
            roots = [self._roots[p] for p in sorted(partitions)]
            keys = [key for key in self._busy_keys if partition_of(key) in partitions]
        return BusyRound(
            id=id,
            epoch=self.epoch,
            step=step,
            time=self.time,
            partitions=sorted(partitions),
            roots=roots,
            keys=keys,
        )
