"""What ranges and counters promise, as checks on the history of calls. No record is looked at.

A call *sees* a write that was acknowledged before it began, if their levels overlap and neither was
sloppy. Once the ring has been whole and idle, each call that reaches an owner sees all before that.

Rules for ranges:
    - The keys are in order, each once, within the bounds, and no more than the limit.
    - No value is shown that was refused, has expired, or was replaced by a write that is seen.
    - No key is skipped if a write of it is seen, unless a delete or an expiry may have followed.
      That holds up to the last key of a full or failed range, and else up to the bound.

Rules for counters:
    - No increment counts twice or negatively, and a refused one never counts.
    - An increment that is seen counts, unless a reset or an expiry may have followed.
    - It does not count after its ttl, nor after a reset that has seen it, and is seen.
    - What a whole and idle ring has counted or left out stays so, also of uncertain increments.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum
from math import inf
from typing import Final

from tests.simulation.campaign.levels import Level

INCREMENTS_MAX: Final = 40
"""Of one counter. The n-th adds or subtracts 3^n, so a count tells how often each has counted."""

Ending = Enum("Ending", "ACKNOWLEDGED UNCERTAIN REFUSED")


@dataclass(eq=False)
class Operation:
    """A call, or its part for one key. Times are true ones, in seconds.

    Attributes:
        level: None if it is promised no overlap, as when it was sloppy.
        value: that of a put, or the amount of an increment; else None.
        ended: an uncertain write ends only when the ring is whole and idle.
        settled: when that was next the case.
    """

    caller: str
    began: float
    level: Level | None
    value: int | None = None
    ttl: float = inf
    ended: float = inf
    settled: float = inf
    ending: Ending = Ending.UNCERTAIN

    def __repr__(self):
        times = f"{self.began:.3f} to {self.ended:.3f}"
        return f"<{self.caller}, {times}, {self.level or 'sloppy'}, {self.ending.name}>"

    def follows(self, write):
        """Whether this call meets the write, provided that it was applied."""
        if self.level is None or write.ended > self.began:
            return False
        if write.settled <= self.began:
            return True
        return write.ending is Ending.ACKNOWLEDGED and write.level and self.level.sees(write.level)

    def sees(self, write):
        return write.ending is Ending.ACKNOWLEDGED and self.follows(write)


def _applied(writes):
    return [it for it in writes if it.ending is not Ending.REFUSED]


class SortedDictionary:
    """The writes under one partition key. ``skew`` is the most by which two clocks differ."""

    def __init__(self, skew, seen):
        self.writes, self._skew, self._seen = defaultdict(list), skew, seen

    def add(self, keys, write):
        for key in keys:
            self.writes[key].append(write)

    def possible(self, key, read):
        """The values that a read may show; None stands for a missing key."""
        writes = _applied(self.writes[key])
        due = [*filter(read.sees, writes)]
        found = set() if due else {None}
        for it in writes:
            if not any(later is not it and later.follows(it) for later in due):
                if read.began <= it.ended + it.ttl + self._skew:
                    found.add(it.value)
                if read.ended >= it.began + it.ttl - self._skew:
                    found.add(None)
        return found

    def why_wrong(self, read, shown, excused=(), *, limit=None, reverse=False, **bounds):
        """Yield what is wrong with a range, which has shown these keys with lists of values."""
        keys = [key for key, _ in shown]
        wanted = [it for it in sorted(self.writes, reverse=reverse) if _in(it, reverse, **bounds)]
        if keys != [it for it in wanted if it in keys][:limit]:
            yield f"{keys} is not in order, or not within the bounds"
            return
        if len(keys) == limit or read.ending is not Ending.ACKNOWLEDGED:
            wanted = wanted[: wanted.index(keys[-1]) + 1] if keys else []
        for key in (it for it in wanted if it not in excused):
            possible, values = self.possible(key, read), dict(shown).get(key, [None])
            self._seen["items that had to be shown"] += None not in possible
            self._seen["items that had to be gone"] += possible == {None}
            if not possible.issuperset(values) or (key in keys and possible == {None}):
                writes = [(it.value, it) for it in _applied(self.writes[key])]
                yield f"{key} has {values or 'a value'}, and not one of {possible}, after {writes}"


def _in(key, reverse, prefix=b"", start=None, stop=None, after=None):
    is_behind = after is None or (key < after if reverse else key > after)
    return is_behind and key.startswith(prefix) and (start or b"") <= key < (stop or key + b"\0")


class IncrementLog:
    """The increments and resets of one counter. A delete is a reset."""

    def __init__(self, skew, seen):
        self.increments, self.resets, self._skew, self._seen = [], [], skew, seen
        self._kept, self._gone = {}, set()

    def next_amount(self):
        return 3 ** len(self.increments)

    def why_wrong(self, read, count):
        """Yield what is wrong with a count."""
        writes = _applied(self.increments + self.resets)
        is_settled = read.level and all(it.settled <= read.began for it in writes)
        for number, it in enumerate(self.increments):
            times = count // it.value % 3
            count -= times * it.value
            must, must_not = self._must_count(it, read), self._must_not_count(it, read)
            self._seen["increments that had to count"] += must
            self._seen[f"increments that were {must_not or 'free to count'}"] += not must
            if times == 2:
                yield f"increment {number} {it} counts twice, or negatively"
                return
            if must_not if times else must:
                what = f"counts, but was {must_not}" if times else "is lost"
                yield f"increment {number} {it} {what}; resets: {_applied(self.resets)}"
            if is_settled and times:
                self._seen["uncertain increments that counted"] += it.ending is Ending.UNCERTAIN
                self._kept[it] = read.began
            elif is_settled and it.ttl == inf:
                self._gone.add(it)
        if count:
            yield f"no increment explains {count}"

    def _must_count(self, it, read):
        since = self._kept.get(it, it.began)
        if any(reset.ended > since for reset in _applied(self.resets)):
            return False
        # It has joined the expiry of an increment that had not expired yet, or has its own.
        for first in _applied(self.increments) if it.ttl < inf else ():
            may_have_joined = it.began <= first.ended + first.ttl + self._skew
            if may_have_joined and read.ended >= first.began + first.ttl - self._skew:
                return False
        return bool(read.follows(it) if it in self._kept else read.sees(it))

    def _expiry_decided(self, it):
        """It may have joined a concurrent increment, whose quorum then corrects both expiries."""
        return max(first.ended for first in _applied(self.increments) if first.began <= it.ended)

    def _must_not_count(self, it, read):
        """The reason, if there is one."""
        if it.ending is Ending.REFUSED:
            return "refused"
        if it.ttl < inf and read.began > self._expiry_decided(it) + it.ttl + self._skew:
            return "expired"
        if any(read.sees(reset) and reset.follows(it) for reset in self.resets):
            return "reset"
        return "left out before" if it in self._gone and read.follows(it) else ""
