"""The decision table for two processes that meet: which one may serve, and which gives way.

A *history* is one sequence of ring records and writes, which some members share. A deployment gets
a second history if an empty host founds a ring while the first is out of reach, if a directory is
copied, or if members that a recovery has removed go on by themselves. Histories cannot merge, so of
two *rivals* only one may serve. Both rivals look up the same two introductions in the same table,
so they agree on which of them serves.

``tests/protocol/membership/joining/model.py`` tests this table against all short sequences of
events in a deployment.

A *site* is one deployment, with one cluster name. An *only member* is the sole member of its ring.
``meetings.py`` and ``seeker.py`` call ``meet`` with the ``Introduction`` of their own process,
``me``, and that of the other process, ``other``::

    member, run          its node id; a random number that tells two processes with one id apart
    ring                 the id of its ring, which has the founding time; empty without a ring
    epoch, size          of its record: the number, and how many members it has
    lineage              a hash that tells two records of one epoch apart
    reach                its ring has a MINORITY, has a MAJORITY, or is SERVING
    stake                what its ring would lose: NOTHING, INDEPENDENCE (no seeds), or WRITES
    is_provisional       its ring was founded lately, only because no seed knew of another
    is_home              it runs at the address that its directory has recorded
    rejoins              its settings let it *give way*: set its store aside, and join as new
    used_ms, started_ms  when the previous run last used the directory; when this run began

Between rivals that are different members, the first of the following criteria in which they differ
decides who stays:

1. The higher ``stake``. At equal stakes, a ring with only a ``MINORITY`` never stops another ring.
2. The earlier founding time. But an only member that does not serve yet is probably a forgotten
   disk, so its age counts only if the other ring ``is_provisional``.
3. The higher ``reach``, the larger ``size``, the earlier founding, and then the higher ring id.

Between two copies of one member, ``_is_original`` decides. The loser stops serving, and
``_may_follow`` says whether it also joins the winner without an operator.

Rules:
    - The cluster name alone says which site a process belongs to.
    - Within one ring, the higher epoch wins, even if the newer record no longer names the other
      member. So a copy of an only member wins against the original, if the copy has admitted other
      members while the original was out of reach. That case looks exactly like a ring that was
      restored from a disk image on purpose, and whose lost host then returns. In both cases, each
      side has acknowledged writes. The original's store is kept.
    - A process gives way permanently only to a rival that serves, or if it has nothing to lose. So
      two processes never both give way, even if each has slightly outdated facts about the other.
    - Of two rings with writes, the older one stays as soon as one of its regions has a quorum,
      however long the younger has run. The younger was founded because the older was out of reach.
    - If two rings that are not provisional both hold writes, an operator has to choose. The weaker
      one only stops serving, and goes on once the other is gone.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from dynamokv.ring.ring_id import founded_ms
from dynamokv.wire.messages.introductions import Introduction, Reach, Stake


class RingVerdict(Enum):
    """What a process does about another."""

    SAME = auto()
    """Nothing: both have the same record, or both look for a ring."""
    IGNORE = auto()
    """Nothing, and the other counts as silent."""
    TELL = auto()
    """Go on, and tell the other of this ring."""
    LEARN = auto()
    """Fetch the other's record before serving."""
    STOP = auto()
    """Serve nothing while the other is there. A process that is starting is refused."""
    FOLLOW = auto()
    """Set the store aside, if there is one, and join the other's ring."""


SAME, IGNORE, TELL, LEARN, STOP, FOLLOW = RingVerdict

TABLE: Final[dict[str, tuple[Callable[[Introduction, Introduction], object], RingVerdict]]] = {
    "itself": (lambda me, other: me.run == other.run, IGNORE),
    "another site": (lambda me, other: not same_name(me.cluster, other.cluster), IGNORE),
    "the holder of its address": (lambda me, other: _is_squatter(me, other), STOP),
    "a newcomer like it": (lambda me, other: not (me.ring or other.ring) and _fit(me, other), SAME),
    "a newcomer unlike it": (lambda me, other: not (me.ring or other.ring), IGNORE),
    "a newcomer": (lambda me, other: not other.ring, TELL),
    "a ring to join": (lambda me, other: not me.ring and _fit(me, other), FOLLOW),
    "a ring with other settings": (lambda me, other: not me.ring, STOP),
    "a newer record": (lambda me, other: _is_peer(me, other) and other.epoch > me.epoch, LEARN),
    "an older record": (lambda me, other: _is_peer(me, other) and other.epoch < me.epoch, TELL),
    "the same record": (lambda me, other: not is_rival(me, other), SAME),
    "a weaker rival": (lambda me, other: not _outranks(other, me), TELL),
    "a rival to join": (lambda me, other: _may_follow(me, other), FOLLOW),
    "a stronger rival": (lambda me, other: True, STOP),
}
"""The decision table. The first row that applies gives the verdict.

Each key says what the other process is. Its value has the test for that case, and the verdict.
"""


def meet(me: Introduction, other: Introduction) -> RingVerdict:
    """What this process does about the other."""
    return next(verdict for applies, verdict in TABLE.values() if applies(me, other))


def same_name(ours: object, theirs: object) -> bool:
    """Whether two settings agree, apart from quotes and line ends around the cluster's name.

    A stored ring record may have those, because a ring keeps the name that it was founded with.
    """
    first, second = (
        name.strip(" \t\r\n\"'") if isinstance(name, str) else name for name in (ours, theirs)
    )
    return first == second


def is_rival(me: Introduction, other: Introduction) -> bool:
    """Whether two processes of a site have different histories: two rings, two copies of one
    member, or two records of one epoch."""
    is_fork = me.epoch == other.epoch and me.lineage != other.lineage
    return bool(me.ring and other.ring) and (is_fork or not _is_peer(me, other))


def is_fellow(me: Introduction, other: Introduction) -> bool:
    """Whether they are two members of one history."""
    have_rings = bool(me.ring and other.ring)
    return have_rings and same_name(me.cluster, other.cluster) and not is_rival(me, other)


def _is_peer(me: Introduction, other: Introduction) -> bool:
    """Whether they are different members of one ring."""
    return me.ring == other.ring and me.member != other.member


def _is_squatter(me: Introduction, other: Introduction) -> bool:
    """Whether ``me`` is a new process that claims the address of ``other``."""
    return not me.ring and me.address == other.address and me.member != other.member


def _fit(me: Introduction, other: Introduction) -> bool:
    """Whether their settings let them be members of one ring."""
    return (me.partitions, me.n) == (other.partitions, other.n)


def _outranks(other: Introduction, me: Introduction) -> bool:
    """Whether the other rival stays, and this one has to stop. It is never true in both
    directions."""
    if other.member == me.member:
        return _is_original(other, me)
    if other.stake != me.stake:
        return other.stake > me.stake
    # A ring without a majority may be only the last disk of a ring that was given up.
    if other.reach == Reach.MINORITY or _is_senior(me, other):
        return False
    # Otherwise the incumbent stays, so that a host which starts never stops one that serves.
    return _is_senior(other, me) or _ring_rank(other) > _ring_rank(me)


def _ring_rank(rival: Introduction) -> tuple[object, ...]:
    return rival.reach, rival.size, -founded_ms(rival.ring), rival.ring, rival.lineage


def _copy_rank(copy: Introduction) -> tuple[object, ...]:
    return copy.reach, copy.is_home, copy.epoch, -copy.started_ms, copy.run


def _is_senior(one: Introduction, rival: Introduction) -> bool:
    """Whether the ring of ``one`` wins against that of ``rival`` because it is older.

    There is one exception. An only member that starts beside an established ring does not win by
    age, because it probably runs from a forgotten disk.
    """
    is_forgotten = one.size == 1 and one.reach != Reach.SERVING and not rival.is_provisional
    return founded_ms(one.ring) < founded_ms(rival.ring) and not is_forgotten


def _is_mistake(me: Introduction, other: Introduction) -> bool:
    """Whether this ring was founded only because the other was out of reach."""
    return me.is_provisional and founded_ms(other.ring) < founded_ms(me.ring)


def _is_original(other: Introduction, me: Introduction) -> bool:
    """Whether the other of two processes with one node id is the true member.

    If the ring has other members, these facts decide, in this order: ``reach``, ``is_home``, the
    higher epoch, and the earlier start.

    Of two copies of an only member, the copy that started first normally stays. The copy that
    started second stays instead if its directory was used later, and cannot be a snapshot of the
    running first copy. A snapshot is ruled out if only the second copy is at home, or if its
    directory was last used before the first copy started. If both directories were last used at the
    same time, the copy that is at home stays, unless the first copy already serves.
    """
    if _is_outgrown(other, by=me) or _is_outgrown(me, by=other):
        # The copy from before the ring grew may still be serving, but no other member counts on it.
        return other.size > 1
    if other.size > 1 or me.size > 1:
        # Other members hold the writes, so it only matters which process they count on.
        return _copy_rank(other) > _copy_rank(me)
    # Both are only members.
    first, second = sorted((other, me), key=lambda p: (p.started_ms, p.run))
    only_second_is_home = second.is_home and not first.is_home
    # After a crash, ``used_ms`` is some seconds too early, so the original and a snapshot of it may
    # have the same value. The copy that is at home then counts as the original, unless the first
    # copy serves, and so may have taken writes since.
    wins_tie = only_second_is_home and first.reach != Reach.SERVING
    is_later = second.used_ms > first.used_ms or (second.used_ms == first.used_ms and wins_tie)
    # A directory that was used later is assumed to be a snapshot of the running first copy. That is
    # ruled out if the directory was last used before the first copy started, or if only the first
    # copy is away from its recorded address.
    is_no_snapshot = only_second_is_home or second.used_ms < first.started_ms
    return other is (second if is_later and is_no_snapshot else first)


def _is_outgrown(copy: Introduction, by: Introduction) -> bool:
    """Whether ``copy`` is alone in its record, and ``by`` has a later record with more members."""
    return copy.size == 1 < by.size and copy.epoch < by.epoch


def _may_follow(me: Introduction, other: Introduction) -> bool:
    """Whether a process that is outranked gives way without an operator."""
    # The rival's ``n`` does not matter, because a newcomer takes that of its ring.
    # A ring with data directories never joins one that is only in memory.
    suits = me.partitions == other.partitions and (other.is_durable or not me.is_durable)
    serves = other.reach == Reach.SERVING
    if me.ring != other.ring and me.stake == Stake.NOTHING:
        return suits and (serves or other.stake > me.stake)
    return suits and serves and me.rejoins and (me.ring == other.ring or _is_mistake(me, other))
