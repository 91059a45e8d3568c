"""Introductions: messages in which a process describes itself and its ring to another process. They
decide what happens if two rings, or two copies of one member, meet
(``protocol/membership/joining/verdicts.py``).

Rule: an ``Introduction`` that is not an answer travels alone, in a frame without a ring tag (the
start of the ring's id, in a frame's header). So a process of another ring accepts that frame too.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from dynamokv.types import CLUSTER_ID_BYTES
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, message
from dynamokv.wire.fields import MemberId

ASKS_INTRODUCTION: Final = 1 << 63
"""The id of an ``Identify`` that asks for an ``Introduction``."""


class Reach(IntEnum):
    """How much of its ring a member reaches, and whether it serves requests. Append only."""

    MINORITY = 0
    MAJORITY = 1
    """It reaches a quorum of some partition, at least in one region, but does not serve."""
    SERVING = 2


class Stake(IntEnum):
    """What would be lost if the members of a ring gave it up, and joined another ring. Append
    only."""

    NOTHING = 0
    INDEPENDENCE = 1
    """A member has no seeds, so it was never told to join anything."""
    WRITES = 2


class Intent(IntEnum):
    """Why an introduction is sent. Append only."""

    ANSWER = 0
    QUESTION = 1
    """The receiver is to answer with its own introduction."""
    RELAY = 2
    """The introduction does not describe the sender. The sender passes it on to the members of its
    ring, to warn them of a stronger, competing ring that it has met."""


def _is_ring_id(ring: bytes) -> bool:
    return len(ring) in (0, CLUSTER_ID_BYTES)


@message(134)
class Introduction(NamedTuple):
    """Describes one process. If the process has no ring, only the fields up to ``run`` have a
    meaning.

    Attributes:
        cluster, partitions, n: the name of its ring, the number of partitions, and the number of
            copies of each key. Without a ring, these come from its settings.
        member: its node id, which belongs to its data directory.
        run: a random number, which differs between two processes on copies of one directory.
        ring: the id of its ring; empty if it has none.
        epoch, lineage: the epoch of its ring record, and a hash of the members' ids and addresses
            in it. If two records have the same epoch and different lineages, the ring has split
            into two that change independently.
        size: the number of members in that record.
        is_durable: its ring was founded with data directories.
        is_provisional: its ring was founded lately, because no seed knew of another one.
        reach, stake, intent: a ``Reach``, a ``Stake`` and an ``Intent``.
        rejoins: its settings let it set its store aside, and join as a new member.
        is_home: the process has started at the address that is recorded in its data directory, or
            the other members have accepted its new address.
        used_ms, started_ms: the wall times at which the previous run last used the directory, and
            at which this run began.
    """

    cluster: str
    partitions: int
    n: int
    member: MemberId
    address: str
    run: int
    ring: Annotated[bytes, Bounds(test=_is_ring_id)]
    epoch: int
    lineage: int
    size: int
    is_durable: bool
    is_provisional: bool
    reach: int
    stake: int
    rejoins: bool
    is_home: bool
    used_ms: int
    started_ms: int
    intent: int


def newcomer(
    cluster: str, partitions: int, n: int, member: bytes, address: str, run: int
) -> Introduction:
    """The introduction of a process that has no ring."""
    return Introduction(
        cluster=cluster,
        partitions=partitions,
        n=n,
        member=member,
        address=address,
        run=run,
        ring=b"",
        epoch=0,
        lineage=0,
        size=0,
        is_durable=False,
        is_provisional=False,
        reach=Reach.MINORITY.value,
        stake=Stake.NOTHING.value,
        rejoins=False,
        is_home=False,
        used_ms=0,
        started_ms=0,
        intent=Intent.ANSWER.value,
    )
