"""The order of management calls: a delayed request never undoes a later call.

The member that serves a call repeats its request until the leader grants it. Requests may be
delayed, also beyond a restart or a change of the leader. So a request to leave may arrive after the
call ``stay`` that has cancelled the leave. Likewise, a request for n=5 copies may arrive after a
later request for n=3. Only the ring record reaches every later leader, so the order of the calls is
kept there.

The record does not list the calls. Instead, each ``stay`` and each change of ``n`` is confirmed by
a record of its own, called a *verdict*: a record that either changes ``n``, or changes nothing at
all. A member recognises a verdict by comparing it with the record before. For example::

    epoch 7   leave() begins, and its request, which names epoch 7, is delayed
    epoch 8   the verdict for a stay() is chosen
              the request arrives; the leader refuses it, because a verdict is newer than epoch 7

Rules:
    - A ``stay`` or a change of ``n`` succeeds only by a verdict that the leader has proposed after
      it heard of the call. It is not enough that the present record looks as the call wants: that
      record may be outdated, or a voter may have accepted the next one already.
    - A leave or a change of ``n`` names the epoch at which its call began, also when a client
      repeats the call at another member. After a later verdict, the call is *overtaken*, and the
      leader refuses it. A verdict does not say which call it is for, so it also overtakes unrelated
      calls. The error therefore advises the caller to repeat the call if it is still wanted.
    - A member that has just started, or has missed records, must assume that one of the records
      that it has not seen was a verdict. So a leader may suspect a verdict that never was. The
      member that serves the call may know better: as long as it can rule out a verdict since the
      call began, its request names its present epoch instead. So the call fails only if neither
      that member nor the leader can rule out a verdict.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.membership.agreeing.ballots import Ballots
from dynamokv.ring.record import RingRecord

_CONTENT: Final = attrgetter("level", "voters", "members", "versions", "moves")
"""Every record that is not a verdict changes at least one of these fields. The owners need not be
compared, because a partition with new owners also has a new version.
"""


class Verdicts:
    """What one member knows of the ring's verdicts.

    Attributes:
        epoch: the epoch of the last record that is a verdict, or before which this member may have
            missed a verdict.
        own_epoch: the epoch of the last verdict which this member has proposed.
    """

    def __init__(self, ring: RingMap, ballots: Ballots) -> None:
        self.epoch = self.own_epoch = 0
        self._ring = ring
        self._ballots = ballots
        self._seen: RingRecord | None = None

    def on_topology_changed(self) -> None:
        """Note whether the new record is a verdict."""
        before, record = self._seen, self._ring.topology
        self._seen = record
        if record is not None and _may_be_verdict(before, record):
            self.epoch = record.epoch
            if self._ballots.won_epoch == record.epoch:
                self.own_epoch = record.epoch

    def may_have_overtaken(self, since: int) -> bool:
        """Whether there may have been a verdict after this epoch."""
        return self.epoch > since

    def epoch_to_name(self, since: int) -> int:
        """The epoch for the request of a call that began at ``since``."""
        return since if self.may_have_overtaken(since) else max(since, self._ring.epoch)


def _may_be_verdict(before: RingRecord | None, record: RingRecord) -> bool:
    """Whether this record is a verdict, or one may have been missed since the one ``before``."""
    if before is None or record.epoch > before.epoch + 1:
        return True
    return record.n != before.n or _CONTENT(record) == _CONTENT(before)
