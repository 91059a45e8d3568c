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
  base with an earlier cut counts. For each actor it notes an *offset*: the ``total`` and ``time``
  of the latest share that it saw, and when that ``closes``. If a share of 100 is reset while its
  actor raises it to 105, the count is 105 - 100.

All times are those of the hybrid logical clock. A partition's *horizon* is a time below which this
owner holds every write, and no more are made. A version's *dot* is its actor and time.

An example: the actors a and b have the shares 3 and 4, so the count is 7. An increment of 2 at a
replaces a's share with 5. Once b's share has closed and the horizon has passed that time, the next
increment folds it into a base of 4. The count is still the sum of all parts.

A reset, or a delete, takes two requests. The caller (``api/counters/calls.py``) first reads the
counter, and then puts with the context of that read. That context may cover shares which the
coordinator lacks, but does not say what their totals were. So the caller sends the offsets of what
it has read in the put's value. The coordinator joins the context into the counter's vector clock,
and calls ``reset``.

Rules:
    - An increment replaces only the latest share of its own actor. A member that may have lost a
      write takes a new actor id, so a forgotten total never replaces a larger one.
    - Only shares that closed before the horizon are folded. An open one could be replaced
      meanwhile, and would count twice. Both times are hybrid, so clock skew cannot break this.
    - For each expiry, only the base with the latest cut counts, and only if that cut is not before
      a reset's. A new base has the horizon as its cut. So nothing is folded until the horizon has
      passed every cut, or the new base might not count.
    - An offset stays until its share has closed before the horizon. A reset expires no earlier, so
      that it is not collected while the old total can still return.
    - An increment joins the counter's present expiry. The coordinator's copy may lack a creation or
      a delete, so the merge with its quorum's copies decides. If that gives another expiry, the
      share is *reissued* before the reply: with a new dot and the same total, so it counts once.
    - A share with earlier increments is not reissued. They were promised the expiry that they have.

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
        """Its share in ``merged``, with the expiry that follows from the other parts there.
        ``None`` if the share stays as it is.

        For example, the coordinator has missed the creation of a counter that expires at noon. So
        it opens a share with the increment's own expiry, one o'clock. ``merged``, which includes
        the quorum's copies, shows the older share, and the result is the new one, expiring at noon.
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
            # The coordinator had no other share or base, not even an expired one. So the share has
            # joined nothing, and already has the expiry of a new counter.
            return None
        else:
            # The share may have joined a counter that has since turned out to be deleted or
            # expired. So the increment creates the counter, with its own expiry.
            expires_ms = self.expires_ms
        return held._replace(expires_ms=expires_ms) if expires_ms != held.expires_ms else None


class CounterWrite:
    """Changes ``state``, the versions and the vector clock of one counter, as this ``actor``.

    Args:
        tick: returns a new hybrid time above the given one.
        horizon: 0 if there is none, as at a fallback member.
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
                # No shorter than before, so that an actor's shares close, and fold, in order.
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
        # Keep an offset only for a share that may still come back. This actor's own cannot grow any
        # more: its next increment opens a new one.
        offsets = {
            actor: offset
            for actor, offset in parts.offsets_after_reset().items()
            if actor != self._actor and offset.closes >= self._horizon
        }
        self._drop({*self.state.versions})
        # A base's cut is its maker's horizon, and only a horizon above ``time`` proves that the
        # maker held this reset. Any other base may include shares from before it.
        cut = time + 1
        self._add_reset(time, cut, offsets)
        if count is not None:
            # As a base, the count does not add up with that of a repeated or concurrent call.
            self._add(self._next_time(), FoldedShares(cut, count).encode(), expires_ms)

    def _fold(self) -> None:
        """Replace the closed shares with a base for each expiry, and drop needless offsets."""
        parts = CounterParts(self.state.versions)
        horizon = self._horizon
        # ``parts.cut`` is the latest cut of all resets.
        if horizon <= max([parts.cut, *(it.cut for it in parts.bases.values())]):
            return
        closed = {it for it in parts.shares if parts.closes(it) < horizon}
        # ``sums`` has one total for each expiry: of the base that counts, and of the given shares
        # less their offsets.
        has_outdated_bases = len(parts.bases) > len(parts.sums(()))
        if closed or has_outdated_bases:
            self._drop({*closed, *parts.bases})
            for expires_ms, total in sorted(parts.sums(closed).items()):
                self._add(self._next_time(), FoldedShares(horizon, total).encode(), expires_ms)
        # An offset stays while an unfolded share is reduced by it, or its share may still come.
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
