"""The decision table for two processes that meet: which ring is the site's, and who gives way.

A *history* is a ring as some members have lived it. A site gets a second history if an empty host
founds a ring while the first is out of reach, if a directory is copied, or if members that a
recovery has removed go on by themselves. Histories cannot merge, so of two *rivals* only one may
serve. Both sides read the same table with the same two introductions, and so agree on which.

``tests/protocol/membership/joining/model.py`` searches all short lives of a site with this table.

A *site* is one deployment, with one cluster name. An *only member* is the sole member of its ring.
``meetings.py`` and ``seeker.py`` call ``meet`` with the ``Introduction`` of their own process,
``me``, and that of the other, ``it``::

    member, run          its node id; a random number that tells two processes with one id apart
    ring                 the id of its ring, which has the founding time; empty without a ring
    epoch, size          of its record: the number, and how many members it has
    lineage              a hash that tells two records of one epoch apart
    reach                its ring has a MINORITY, has a MAJORITY, or is SERVING
    stake                what its ring would lose: NOTHING, INDEPENDENCE (no seeds), or WRITES
    is_provisional       its ring was founded lately, only because no seed knew of another
    is_home              it runs at the address that its directory has recorded
    rejoins              its settings let it *give way*: set its store aside, and join as new
    used_ms, started_ms  when the run before last used the directory; when this run began

Between rivals that are different members, the first of these that differs decides who stays:

1. The higher ``stake``. At equal stakes, a ring with only a ``MINORITY`` makes no other stop.
2. The earlier founding time. It does not help an only member that does not serve yet, probably a
   forgotten disk, unless the other ring ``is_provisional``.
3. The higher ``reach``, the larger ``size``, the earlier founding, and then the higher ring id.

Between two copies of one member, ``_is_original`` decides. The loser stops serving, and
``_may_follow`` says whether it also joins the winner without an operator.

Rules:
    - The cluster name alone says which site a process belongs to.
    - Within one ring the higher epoch wins, also if its record no longer names the other member.
      So a copy of an only member wins if it has admitted others while the original was out of
      reach. No fact tells that from a ring that was restored from an image on purpose, whose lost
      host returns: both sides have acknowledged writes. The original's store is kept.
    - A process gives way permanently only to a rival that serves, or if it has nothing to lose. So
      two processes whose facts are a moment old never both give way.
    - Of two rings with writes the older stays, however long the younger has run, and as soon as one
      of its regions has a quorum. The younger was founded because the older was out of reach.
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
    "itself": (lambda me, it: me.run == it.run, IGNORE),
    "another site": (lambda me, it: not same_name(me.cluster, it.cluster), IGNORE),
    "the holder of its address": (lambda me, it: _is_squatter(me, it), STOP),
    "a newcomer like it": (lambda me, it: not (me.ring or it.ring) and _fit(me, it), SAME),
    "a newcomer unlike it": (lambda me, it: not (me.ring or it.ring), IGNORE),
    "a newcomer": (lambda me, it: not it.ring, TELL),
    "a ring to join": (lambda me, it: not me.ring and _fit(me, it), FOLLOW),
    "a ring with other settings": (lambda me, it: not me.ring, STOP),
    "a newer record": (lambda me, it: _is_peer(me, it) and it.epoch > me.epoch, LEARN),
    "an older record": (lambda me, it: _is_peer(me, it) and it.epoch < me.epoch, TELL),
    "the same record": (lambda me, it: not is_rival(me, it), SAME),
    "a weaker rival": (lambda me, it: not _outranks(it, me), TELL),
    "a rival to join": (lambda me, it: _may_follow(me, it), FOLLOW),
    "a stronger rival": (lambda me, it: True, STOP),
}
"""By what the other process is: how to tell, and the verdict. The first row that applies counts."""


def meet(me: Introduction, it: Introduction) -> RingVerdict:
    """What the first process does about the second."""
    return next(verdict for applies, verdict in TABLE.values() if applies(me, it))


def same_name(ours: object, theirs: object) -> bool:
    """Whether two settings agree, apart from quotes and line ends around the cluster's name.

    A stored ring record may have those, because a ring keeps the name that it was founded with.
    """
    one, other = (it.strip(" \t\r\n\"'") if isinstance(it, str) else it for it in (ours, theirs))
    return one == other


def is_rival(me: Introduction, it: Introduction) -> bool:
    """Whether two processes of a site have different histories: two rings, two copies of one
    member, or two records of one epoch."""
    is_fork = me.epoch == it.epoch and me.lineage != it.lineage
    return bool(me.ring and it.ring) and (is_fork or not _is_peer(me, it))


def is_fellow(me: Introduction, it: Introduction) -> bool:
    """Whether they are two members of one history."""
    return bool(me.ring and it.ring) and same_name(me.cluster, it.cluster) and not is_rival(me, it)


def _is_peer(me: Introduction, it: Introduction) -> bool:
    """Whether they are different members of one ring."""
    return me.ring == it.ring and me.member != it.member


def _is_squatter(me: Introduction, it: Introduction) -> bool:
    """Whether the first is a new process that claims the address of the second."""
    return not me.ring and me.address == it.address and me.member != it.member


def _fit(me: Introduction, it: Introduction) -> bool:
    return (me.partitions, me.n) == (it.partitions, it.n)


def _outranks(it: Introduction, me: Introduction) -> bool:
    """Whether the first of two rivals stays. It is never true in both directions."""
    if it.member == me.member:
        return _is_original(it, me)
    if it.stake != me.stake:
        return it.stake > me.stake
    # A ring without a majority may be the last disk of one that was given up.
    if it.reach == Reach.MINORITY or _is_senior(me, it):
        return False
    # Otherwise the incumbent stays, so that a host which starts never stops one that serves.
    return _is_senior(it, me) or _ring_rank(it) > _ring_rank(me)


def _ring_rank(it: Introduction) -> tuple[object, ...]:
    return it.reach, it.size, -founded_ms(it.ring), it.ring, it.lineage


def _copy_rank(it: Introduction) -> tuple[object, ...]:
    return it.reach, it.is_home, it.epoch, -it.started_ms, it.run


def _is_senior(it: Introduction, me: Introduction) -> bool:
    """Whether the first ring stays because it is older. An only member that starts beside an
    established ring does not: it is probably a forgotten disk, and is refused."""
    is_forgotten = it.size == 1 and it.reach != Reach.SERVING and not me.is_provisional
    return founded_ms(it.ring) < founded_ms(me.ring) and not is_forgotten


def _is_mistake(me: Introduction, it: Introduction) -> bool:
    """Whether the first ring was founded only because the second was out of reach."""
    return me.is_provisional and founded_ms(it.ring) < founded_ms(me.ring)


def _is_original(it: Introduction, me: Introduction) -> bool:
    """Whether the first of two processes with one node id is that member.

    If the ring has other members, the order is ``reach``, ``is_home``, the epoch, and the earlier
    start. Of two copies of an only member, the one that started first stays. But the other does if
    its directory was used later, and it is at home or was last used before the first started. At
    equal times of use, the one at home stays, unless the first already serves.
    """
    if _is_outgrown(it, by=me) or _is_outgrown(me, by=it):
        # The one from before the ring grew may serve, but no other member counts on it.
        return it.size > 1
    if it.size > 1 or me.size > 1:
        # Other members hold the writes, so it only matters which process they count on.
        return _copy_rank(it) > _copy_rank(me)
    # Both are only members.
    first, second = sorted((it, me), key=lambda p: (p.started_ms, p.run))
    only_second_is_home = second.is_home and not first.is_home
    # After a crash, the time of use is some seconds early, so a snapshot may have the same. Then
    # only the address tells the original, unless the first may have taken writes since.
    wins_tie = only_second_is_home and first.reach != Reach.SERVING
    is_later = second.used_ms > first.used_ms or (second.used_ms == first.used_ms and wins_tie)
    # A later state of the directory is a snapshot of the first, unless that state is from before
    # the first began, or the first is the one that came from elsewhere.
    is_no_snapshot = only_second_is_home or second.used_ms < first.started_ms
    return it is (second if is_later and is_no_snapshot else first)


def _is_outgrown(it: Introduction, by: Introduction) -> bool:
    """Whether the first is alone in its record, and the second has a later one with others."""
    return it.size == 1 < by.size and it.epoch < by.epoch


def _may_follow(me: Introduction, it: Introduction) -> bool:
    """Whether a process that is outranked gives way without an operator."""
    # The rival's ``n`` does not matter, because a newcomer takes that of its ring.
    # A ring with data directories never joins one that is only in memory.
    suits = me.partitions == it.partitions and (it.is_durable or not me.is_durable)
    serves = it.reach == Reach.SERVING
    if me.ring != it.ring and me.stake == Stake.NOTHING:
        return suits and (serves or it.stake > me.stake)
    return suits and serves and me.rejoins and (me.ring == it.ring or _is_mistake(me, it))
