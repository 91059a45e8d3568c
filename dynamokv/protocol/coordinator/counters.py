"""The writes of a PN-counter, a number whose concurrent increments add up: increments, resets, and
the compaction of old increments. The coordinator of a put calls them to make its new record.

If an increment read the number and wrote it back, one of two concurrent increments would be lost.
So each coordinator keeps a running total of its own, and a read adds the totals up. That alone
would let the record grow with every restart of a member, and would allow no reset. So a counter is
an ordinary record whose siblings, its *parts*, are of three kinds:

- A *share* is the running ``total`` of one *actor*, a member's id in vector clocks, since the time
  at which it was ``opened``. If no increment changes a share for ``rest_ms`` milliseconds, the
  share *closes*: it never changes again, and the actor's next increment opens a new one.
- A *base* is the sum of all shares that closed before a time, its *cut*. To *fold* is to replace
  closed shares with a base, so that the record stays small.
- A *reset* replaces all parts that it has seen. It has a cut too, just after its own time, and no
  base with an earlier cut counts. For each actor, it notes an *offset*: the ``total`` and ``time``
  of the latest share that it saw, and the time at which that share ``closes``. The offset is
  subtracted if the share turns up again. If a share of 100 is reset while its actor raises it to
  105, the count is 105 - 100.

All times are those of the hybrid logical clock. A partition's *horizon* is a time below which this
owner holds every write, and no new write can be made. A version's *dot* is its actor and time.

An example: the actors a and b have the shares 3 and 4, so the count is 7. An increment of 2 at a
replaces a's share with 5. Once b's share has closed, and the horizon has passed its closing time,
the next increment folds b's share into a base of 4. The count is still the sum of all parts.

A reset, or a delete, takes two requests. The caller (``api/counters/calls.py``) first reads the
counter, and then puts with the context of that read. That context may cover shares which the
coordinator lacks, but does not say what their totals were. So the caller sends the offsets of what
it has read in the put's value. The coordinator joins the context into the counter's vector clock,
and calls ``reset``.

Rules:
    - An increment replaces only the latest share of its own actor. A member that may have lost a
      write takes a new actor id, so a forgotten total never replaces a larger one.
    - Only shares that closed before the horizon are folded. An open share could be replaced
      meanwhile, and would then count twice. The closing time and the horizon are both hybrid times,
      so clock skew cannot break this.
    - Among bases with the same expiry time, only the base with the latest cut counts, and only if
      its cut is not before the cut of a reset. A new base has the horizon as its cut. So nothing is
      folded until the horizon has passed every existing cut, or the new base might not count.
    - An offset stays until the horizon has passed the time at which its share closes. A reset does
      not expire before its shares close, so that it is not collected while an old total can still
      turn up.
    - An increment takes the counter's present expiry. But the coordinator's copy may have missed
      the counter's creation or deletion, so the merge with the quorum's copies decides what that
      expiry is. If the merge gives another expiry, the share is *reissued* before the reply: it is
      written again with a new dot and the same total, so it counts once.
    - A share that also contains earlier increments is not reissued, because those increments were
      acknowledged with the share's present expiry.

The right expiry has to be stored, and cannot be worked out at each read: a share does not tell
which ``ttl`` came first after a delete, and listings and tombstone collection go by the stored
expiries.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import Dot, KeyState, Version, known_until, pruned
from dynamokv.records.counters import CounterParts, FoldedShares, Share, ShareOffset, encode_reset
from dynamokv.records.record import LONG_AGO_MS
from dynamokv.types import Actor
from dynamokv.util.classes import NamedTuple

REST_MIN_MS: Final = 10_000
"""How long an actor's first share stays open without an increment. It is short, so that the shares
of a member that has crashed can soon be folded."""

REST_MAX_MS: Final = 3_600_000
"""Each further share stays open for twice the pause that closed the last one, up to this limit.
Otherwise rare increments would add a share each, and those would pile up while a member is down,
because nothing is folded then."""


class SentIncrement(NamedTuple):
    """An increment that is being replicated: the ``parts`` that its coordinator has made, its
    amount, and the expiry of a counter that it would create."""

    parts: CounterParts
    amount: int
    expires_ms: int

    def corrected(self, merged: KeyState, actor: Actor, wall_ms: int) -> Version | None:
        """This increment's share in ``merged``, with the expiry that follows from the other parts
        there. ``None`` if the share stays as it is.

        For example, the coordinator has missed the creation of a counter that expires at noon. So
        it opens a share with the increment's own expiry, one o'clock. But ``merged`` includes the
        quorum's copies, and so has the older share too. The result is then the new share, changed
        to expire at noon.
        """
        parts = CounterParts(merged.versions)
        sent = self.parts.latest_share(actor)  # the share as the increment has made it
        held = parts.latest_share(actor)  # and as the merge has it
        if not (sent and held):
            return None
        opened, _rest_ms, total = self.parts.shares[sent]
        if (parts.shares[held].opened, held.expires_ms) != (opened, sent.expires_ms):
            return None  # A later increment has opened another share, or has corrected this one.
        is_new = opened == sent.dot.time
        offset = parts.offsets.get(actor)
        # Whether the merge has a reset that the coordinator lacked, and that has seen this share.
        was_reset = offset and offset != self.parts.offsets.get(actor) and opened <= offset.time
        earlier_total = total - self.amount
        # Go on only if no earlier increment counts in the share: either this increment has opened
        # it, or a reset that the coordinator had missed cancels the earlier ones.
        if not (is_new or (was_reset and parts.offset_of(held) == earlier_total)):
            return None
        # Without live parts there is no count: the counter is missing, deleted or expired.
        if count_of_others := CounterParts({*merged.versions} - {held}).count(wall_ms):
            expires_ms = count_of_others.expires_ms  # The increment joins the counter.
        elif is_new and not self.parts.sums(self.parts.shares.keys() - {sent}):
            # The coordinator had no other share or base, not even an expired one. So the share did
            # not take its expiry from another part, and already has the expiry of a new counter.
            return None
        else:
            # The share may have taken the expiry of a counter that has since turned out to be
            # deleted or expired. So the increment creates the counter, with its own expiry.
            expires_ms = self.expires_ms
        return held._replace(expires_ms=expires_ms) if expires_ms != held.expires_ms else None


class CounterWrite:
    """Changes ``state``, the versions and the vector clock of one counter, as this ``actor``.

    Args:
        tick: returns a new hybrid time above the given one.
        horizon: the partition's horizon, or 0 if there is none, as at a member that only stands in
            for the owners.
    """

    def __init__(
        self, state: KeyState, actor: Actor, tick: Callable[[int], int], horizon: int
    ) -> None:
        self.state = state
        self._actor = actor
        self._tick = tick
        self._horizon = horizon

    def increment(self, amount: int, wall_ms: int, expires_ms: int) -> None:
        """Add an amount. ``expires_ms`` applies if that creates the counter."""
        parts = CounterParts(self.state.versions)
        count = parts.count(wall_ms)  # ``None`` if the counter is missing, deleted or expired
        expires_ms = count.expires_ms if count else expires_ms
        own = [it for it in parts.shares if it.dot.actor == self._actor and it.alive(wall_ms)]
        # Expired parts go. A reset stays, because its offsets count even after its expiry.
        self._drop({it for it in self.state.versions if not it.alive(wall_ms)} - {*parts.resets})
        self._fold()
        time = self._next_time()
        share = Share(opened=time, rest_ms=REST_MIN_MS, total=0)
        if own:
            last = own[-1]  # Shares are in the order of their dots.
            # A share has one expiry, so an increment with another expiry opens a new share.
            if time < parts.closes(last) and last.expires_ms == expires_ms:
                share = parts.shares[last]  # It is still open, so its total goes on.
                self._drop([last])
            else:
                # The new share stays open at least as long as the last one, so that an actor's
                # shares close, and are folded, in order.
                rest_ms = max(2 * wall_ms_of(time - last.dot.time), parts.shares[last].rest_ms)
                share = Share(opened=time, rest_ms=min(rest_ms, REST_MAX_MS), total=0)
        self._add(time, share._replace(total=share.total + amount).encode(), expires_ms)

    def reissue(self, share: Version) -> None:
        """Store the result of ``SentIncrement.corrected`` under a new dot, in place of the share
        with its old dot. A share that has closed stays, because it may have been folded."""
        if (time := self._next_time()) < CounterParts([share]).closes(share):
            self._drop([it for it in self.state.versions if it.dot == share.dot])
            self._add(time, share.value, share.expires_ms)

    def reset(self, read_offsets: bytes, count: int | None, expires_ms: int) -> None:
        """Replace all parts with this count, or with none for a delete. ``read_offsets`` encodes
        the offsets of the parts that the caller has read, some of which this replica may lack."""
        parts = CounterParts(self.state.versions)
        time = self._next_time()
        parts.merge_reset(read_offsets)
        # ``offsets_after_reset`` brings each actor's offset up to its latest share.
        # Keep an offset only for a share that may still turn up with a higher total. This actor's
        # own share cannot grow any more, because its next increment opens a new share.
        offsets = {
            actor: offset
            for actor, offset in parts.offsets_after_reset().items()
            if actor != self._actor and offset.closes >= self._horizon
        }
        self._drop({*self.state.versions})
        # A base's cut is the horizon of the member that made it. Only a horizon above ``time``
        # proves that the member held this reset. Any other base may include shares from before the
        # reset, and must not count.
        cut = time + 1
        self._add_reset(time, cut, offsets)
        if count is not None:
            # The count is stored as a base. Only one base counts, so the counts of repeated or
            # concurrent resets do not add up.
            self._add(self._next_time(), FoldedShares(cut, count).encode(), expires_ms)

    def _fold(self) -> None:
        """Replace the closed shares with a base for each expiry, and drop needless offsets."""
        parts = CounterParts(self.state.versions)
        horizon = self._horizon
        # ``parts.cut`` is the latest cut of all resets.
        if horizon <= max([parts.cut, *(it.cut for it in parts.bases.values())]):
            return
        closed = {it for it in parts.shares if parts.closes(it) < horizon}
        # ``sums`` returns one total for each expiry time. It adds the given shares, less their
        # offsets, to the base that counts.
        has_outdated_bases = len(parts.bases) > len(parts.sums(()))
        if closed or has_outdated_bases:
            self._drop({*closed, *parts.bases})
            for expires_ms, total in sorted(parts.sums(closed).items()):
                self._add(self._next_time(), FoldedShares(horizon, total).encode(), expires_ms)
        # An offset stays while it is subtracted from a share that is not folded yet, or while its
        # share may still arrive from another owner.
        used = {it.dot.actor for it in parts.shares if it not in closed and parts.offset_of(it)}
        offsets = {
            actor: offset
            for actor, offset in parts.offsets.items()
            if actor in used or offset.closes >= horizon
        }
        if offsets != parts.offsets or len(parts.resets) > 1:
            self._drop(parts.resets)
            self._add_reset(self._next_time(), parts.cut, offsets)

    def _add_reset(self, time: int, cut: int, offsets: dict[Actor, ShareOffset]) -> None:
        # The reset expires after the last of its shares closes; without offsets, at once.
        ends = [wall_ms_of(it.closes) + 1 for it in offsets.values()]
        self._add(time, encode_reset(cut, offsets), max(ends, default=LONG_AGO_MS))

    def _next_time(self) -> int:
        return self._tick(max(known_until(self.state.context, self._actor), self._horizon))

    def _drop(self, replaced: Collection[Version]) -> None:
        kept = tuple([it for it in self.state.versions if it not in replaced])
        self.state = KeyState(kept, self.state.context)

    def _add(self, time: int, value: bytes, expires_ms: int) -> None:
        versions, context = self.state
        new = Version(Dot(self._actor, time), value, tombstone=False, expires_ms=expires_ms)
        # ``pruned`` drops redundant entries of the vector clock, and no version.
        self.state = pruned(tuple(sorted((*versions, new))), {**context, self._actor: time})
