"""Messages of tombstone garbage collection, see ``repair.tombstone_gc.round`` and
``repair.tombstone_gc.horizon_gossip``.

A partition's *horizon* is a time below which its owners have every write, so that older tombstones
can be dropped. Its first owner, the *driver*, raises it in a *round* of several steps.

Rules: those of ``messages``.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, message
from dynamokv.wire.fields import Bulk, RowKeys


class RoundStep(IntEnum):
    """The step that a ``Round`` requests.

    - ``SETTLE``, to all members: create no write below the time. Report the partitions without
      hints that equal the driver's, or that the member does not own.
    - ``CONFIRM``, to owners: refuse older writes from now on, and report the partitions that still
      equal the driver's.
    - ``ADOPT``, to all members: store the time as horizon of the partitions that the member owns.
      Answer when its earlier reads have ended.
    - ``COLLECT``, to owners: all owners have the horizon, so rows that are dead below it may be
      deleted.
    - ``ABANDON``, to owners: the round has failed.
    - ``HOLD``, to an owner: report whether its horizon is still at least this high.
    """

    SETTLE = 1
    CONFIRM = 2
    ADOPT = 3
    COLLECT = 4
    ABANDON = 5
    HOLD = 6


@message(35)
class Round(NamedTuple):
    """One step of a round that raises horizons to ``time``; answered by ``Agreed``, except for
    ``COLLECT`` and ``ABANDON``. ``roots`` are the driver's Merkle roots, if the step compares
    them."""

    id: int
    epoch: int
    step: int
    time: int
    partitions: list[int]
    roots: ParallelOrEmpty[list[bytes]]


@message(93)
class BusyRound(NamedTuple):
    """A ``Round`` for partitions that are written all the time, see
    ``repair.tombstone_gc.busy_round``.

    ``SETTLE`` compares nothing: the owners begin to note which keys change. In ``CONFIRM``,
    ``roots`` are the driver's roots below the time, and ``keys`` the busy keys.
    """

    id: int
    epoch: int
    step: int
    time: int
    partitions: list[int]
    roots: ParallelOrEmpty[list[bytes]]
    keys: RowKeys


@message(36)
class Agreed(NamedTuple):
    """The step is done for these partitions, durably."""

    id: int
    partitions: list[int]


@message(37)
class Horizons(NamedTuple):
    """The sender's horizons and its write watermark; no answer.

    All owners have a horizon of at least ``collected``. ``trees`` are the sender's present Merkle
    roots.
    """

    epoch: int
    watermark: int
    partitions: list[int]
    horizons: Parallel[list[Bulk]]
    collected: Parallel[list[Bulk]]
    trees: Parallel[list[bytes]]
