"""Messages of tombstone garbage collection, see ``repair.tombstone_gc.round`` and
``repair.tombstone_gc.horizon_gossip``.

A partition's *horizon* is a time below which its owners have every write, so that older tombstones
can be dropped. Its first owner, the *driver*, raises it in a *round* of several steps.

In each message, ``epoch`` is that of the sender's topology. Times are those of the hybrid clock. An
answer repeats the ``id`` of its request. A ``Parallel`` list has one item for each of the
``partitions``. ``Bulk`` is an integer that counts towards the size of the message.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, message
from dynamokv.wire.fields import Bulk, RowKeys


class RoundStep(IntEnum):
    """The step that a ``Round`` requests.

    - ``SETTLE``, to all members: promise to create no write below the round's time. Report each
      partition for which you hold no hints, and whose Merkle root equals the driver's. For a
      partition that you do not own, only the hints count.
    - ``CONFIRM``, to owners: refuse older writes from now on, and report the partitions that still
      equal the driver's.
    - ``ADOPT``, to all members: store the round's time as the horizon of the partitions that you
      own. Answer when your earlier reads have ended.
    - ``COLLECT``, to owners: all owners have the horizon, so rows that are dead below it may be
      deleted.
    - ``ABANDON``, to owners: the round has failed.
    - ``HOLD``, to an owner: report whether your horizon is still at least this time. This step is
      not part of a round. A member that has missed a collection of tombstones sends it to an owner,
      before the member deletes its own old versions that this owner lacks.
    """

    SETTLE = 1
    CONFIRM = 2
    ADOPT = 3
    COLLECT = 4
    ABANDON = 5
    HOLD = 6


@message(35)
class Round(NamedTuple):
    """From the driver: one ``RoundStep`` of a round that raises the horizons of these partitions to
    ``time``. Answered by ``Agreed``, except for ``COLLECT`` and ``ABANDON``. ``roots`` has the
    driver's Merkle root of each partition if the step compares them, and is otherwise empty."""

    id: int
    epoch: int
    step: int
    time: int
    partitions: list[int]
    roots: ParallelOrEmpty[list[bytes]]


@message(93)
class BusyRound(NamedTuple):
    """A ``Round`` for partitions that are written all the time, so that their owners never have
    equal roots (``repair.tombstone_gc.busy_round``).

    In the step ``SETTLE``, nothing is compared: the owners only begin to note which keys change. In
    the step ``CONFIRM``, ``keys`` are the *busy* keys, which changed on the driver around the time
    when the owners began their notes. ``roots`` are the Merkle roots that the driver had when it
    began its own notes. In these roots, a busy key counts only with its writes below ``time``.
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
    """Answers a round's request: the sender has done the step for these partitions, durably."""

    id: int
    partitions: list[int]


@message(37)
class Horizons(NamedTuple):
    """Gossip about the partitions that sender and receiver both own; no answer.

    Attributes:
        watermark: the time below which the sender has promised to create no write.
        horizons: for each partition, the horizon that the sender has adopted.
        collected: for each, a horizon that all owners are known to have; 0 for none.
        trees: for each, the sender's present Merkle root; empty if it has no tree.
    """

    epoch: int
    watermark: int
    partitions: list[int]
    horizons: Parallel[list[Bulk]]
    collected: Parallel[list[Bulk]]
    trees: Parallel[list[bytes]]
