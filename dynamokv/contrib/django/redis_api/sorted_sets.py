"""The sorted sets of django-redis. Members are stored in their order, so no read has to sort.

A sorted set is one cache entry, which holds a dict from each encoded member to its score. Of the
inherited methods, ``_member`` encodes a member, and ``_members`` reads the dict. ``_change`` lets a
function edit the dict in place, stores it atomically, and returns the function's result. It runs
the function again if another write came first.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

from dynamokv.api.plumbing.tracing import traced
from dynamokv.contrib.django.redis_api.errors import command
from dynamokv.contrib.django.redis_api.members import SORTED_SET
from dynamokv.contrib.django.redis_api.stored import (
    CollectionCache,
    Members,
    at_least_one,
    whole_number,
)
from dynamokv.errors import UsageError, repr_of
from dynamokv.util.interrupts import ignoring

type Scored = list[tuple[Any, float]]
type Cast = Callable[[Any], Any]
type Bound = float | str
"""A bound of a range of scores: a number, ``"-inf"`` or ``"+inf"``. A leading ``(``, as in
``"(5"``, excludes the bound itself from the range."""


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="zcard zcount zscore zrank zrange zrevrange zrangebyscore zrevrangebyscore",
    others="zadd zincrby zrem zremrangebyscore zpopmin zpopmax",
    store="_store_if_open",
    cache="django",
)
class SortedSetMethods(CollectionCache):
    """The methods of ``DjangoRedisCache`` for sorted sets."""

    @command
    def zadd(
        self,
        key: str,
        mapping: Mapping[Any, float],
        nx: bool = False,
        xx: bool = False,
        ch: bool = False,
        incr: bool = False,
        gt: bool = False,
        lt: bool = False,
        version: int | None = None,
    ) -> int | float | None:
        """Set the scores of members. Returns how many of them are new.

        Args:
            nx: only add members.
            xx: only update members.
            ch: count changed members too.
            incr: add to the score of one member, and return the sum, or None if it is not stored.
            gt: only raise scores.
            lt: only lower scores.
        """
        at_least_one(mapping, "zadd")
        if (nx and (xx or gt or lt)) or (gt and lt) or (incr and len(mapping) > 1):
            raise UsageError(
                "zadd() takes nx without xx, gt and lt, only one of gt and lt, and incr with only "
                "one member"
            )
        scores = {
            self._member(value, SORTED_SET): _score(score) for value, score in mapping.items()
        }

        def add(members: Members) -> int | float | None:
            count = 0
            stored = None
            for member, given in scores.items():
                old = members.get(member)
                if old is None:
                    if not xx:
                        count += 1
                        members[member] = stored = given
                elif not nx:
                    score = _score(given + old) if incr else given
                    if (gt and score <= old) or (lt and score >= old):
                        continue
                    if ch and score != old:
                        count += 1
                    members[member] = stored = score
            self._sort(members)
            return stored if incr else count

        return self._change(SORTED_SET, key, version, add)

    @command
    def zincrby(self, key: str, amount: float, value: Any, version: int | None = None) -> Any:
        """Add to the score of a member, which is 0 at first. Returns the sum."""
        member = self._member(value, SORTED_SET)
        delta = _score(amount)

        def add(members: Members) -> float:
            members[member] = score = _score(members.get(member, 0.0) + delta)
            self._sort(members)
            return score

        return self._change(SORTED_SET, key, version, add)

    @command
    def zrem(self, key: str, *values: Any, version: int | None = None) -> int:
        """Remove members. Returns how many of them existed."""
        at_least_one(values, "zrem")
        unwanted = [self._member(value, SORTED_SET) for value in values]
        return self._remove(SORTED_SET, key, version, unwanted)

    @command
    def zremrangebyscore(self, key: str, min: Bound, max: Bound, version: int | None = None) -> int:
        """Remove the members with a score in this range. Returns their number."""

        def remove(members: Members) -> int:
            return len([members.pop(member) for member, _ in _between(members, min, max)])

        return self._change(SORTED_SET, key, version, remove)

    @command
    def zpopmin(self, key: str, count: int | None = None, version: int | None = None) -> Any:
        """Remove and return the lowest ``(member, score)``, or None. With ``count``, a list."""
        return self._pop(key, count, version, step=1)

    @command
    def zpopmax(self, key: str, count: int | None = None, version: int | None = None) -> Any:
        """Remove and return the highest ``(member, score)``, or None. With ``count``, a list."""
        return self._pop(key, count, version, step=-1)

    @command
    def zcard(self, key: str, version: int | None = None) -> int:
        """The number of members."""
        return len(self._members(SORTED_SET, key, version))

    @command
    def zcount(self, key: str, min: Bound, max: Bound, version: int | None = None) -> int:
        """The number of members with a score in this range."""
        return len(_between(self._members(SORTED_SET, key, version), min, max))

    @command
    def zscore(self, key: str, value: Any, version: int | None = None) -> float | None:
        """The score of a member, or None."""
        return self._members(SORTED_SET, key, version).get(self._member(value, SORTED_SET))

    @command
    def zrank(
        self, key: str, value: Any, withscore: bool = False, version: int | None = None
    ) -> int | list[Any] | None:
        """The index of a member, counted from the lowest score, or None if it is missing. With
        ``withscore``, the result is ``[index, score]``."""
        members = self._members(SORTED_SET, key, version)
        member = self._member(value, SORTED_SET)
        if member not in members:
            return None
        index = list(members).index(member)
        return [index, members[member]] if withscore else index

    @command
    def zrange(
        self,
        key: str,
        start: int,
        end: int,
        desc: bool = False,
        withscores: bool = False,
        score_cast_func: Cast = float,
        version: int | None = None,
    ) -> list[Any]:
        """The members from index ``start`` to ``end``, both included. -1 is the last one."""
        first = whole_number("start", start)
        last = whole_number("end", end)
        scored = list(self._members(SORTED_SET, key, version).items())[:: -1 if desc else 1]
        return self._shown(scored[first : last + 1 or None], withscores, score_cast_func)

    @command
    def zrevrange(
        self,
        key: str,
        start: int,
        end: int,
        withscores: bool = False,
        score_cast_func: Cast = float,
        version: int | None = None,
    ) -> list[Any]:
        """Like ``zrange``, with the highest score first."""
        return self.zrange(
            key,
            start,
            end,
            desc=True,
            withscores=withscores,
            score_cast_func=score_cast_func,
            version=version,
        )

    @command
    def zrangebyscore(
        self,
        key: str,
        min: Bound,
        max: Bound,
        start: int | None = None,
        num: int | None = None,
        withscores: bool = False,
        score_cast_func: Cast = float,
        version: int | None = None,
    ) -> list[Any]:
        """The members with a score in this range, or ``num`` of them from index ``start``."""
        scored = _between(self._members(SORTED_SET, key, version), min, max)
        return self._shown(_page(scored, start, num), withscores, score_cast_func)

    @command
    def zrevrangebyscore(
        self,
        key: str,
        max: Bound,
        min: Bound,
        start: int | None = None,
        num: int | None = None,
        withscores: bool = False,
        score_cast_func: Cast = float,
        version: int | None = None,
    ) -> list[Any]:
        """Like ``zrangebyscore``, with the highest score first."""
        scored = _between(self._members(SORTED_SET, key, version), min, max)[::-1]
        return self._shown(_page(scored, start, num), withscores, score_cast_func)

    def _sort(self, members: Members) -> None:
        """Order the dict by score, and equal scores by the bytes of their members, as Redis
        does."""
        tie_breaker = self._encoding.rank
        scored = sorted(members.items(), key=lambda pair: (pair[1], tie_breaker(pair[0])))
        members.clear()
        members.update(scored)

    def _pop(self, key: str, count: int | None, version: int | None, step: int) -> Any:
        """Remove and return the lowest members if ``step`` is 1, or the highest if it is -1."""
        most = 1 if count is None else whole_number("count", count, may_be_negative=False)

        def pop(members: Members) -> list[Any]:
            scored = [(member, members.pop(member)) for member in list(members)[::step][:most]]
            return self._shown(scored, withscores=True, cast=float)

        popped = self._change(SORTED_SET, key, version, pop)
        return next(iter(popped), None) if count is None else popped

    def _shown(self, scored: Scored, withscores: bool, cast: Cast) -> list[Any]:
        load = self._encoding.load
        return [
            (load(member), _cast(score, cast)) if withscores else load(member)
            for member, score in scored
        ]


def _score(given: Any) -> float:
    with ignoring(TypeError, ValueError, OverflowError):
        if not isinstance(given, bool) and not math.isnan(score := float(given)):
            return score
    raise UsageError(f"a score must be a number, not {repr_of(given)}")


def _between(members: Members, least: Bound, most: Bound) -> Scored:
    low = _included(least, math.inf)
    high = _included(most, -math.inf)
    return [(member, score) for member, score in members.items() if low <= score <= high]


def _included(bound: Any, inwards: float) -> float:
    """Convert a bound to an inclusive bound. ``inwards`` is the infinity on the side where the
    range lies. An exclusive bound moves to the next float in that direction. If the bound is that
    infinity already, the range is empty. The result is then NaN, which no score matches."""
    text = bound.decode(errors="replace") if isinstance(bound, bytes) else bound
    if not (isinstance(text, str) and text.startswith("(")):
        return _score(text)
    score = _score(text[1:])
    return math.nan if score == inwards else math.nextafter(score, inwards)


def _page(scored: Scored, start: int | None, num: int | None) -> Scored:
    if start is None and num is None:
        return scored
    first = whole_number("start", start)
    count = whole_number("num", num)
    return [] if first < 0 else scored[first:][: None if count < 0 else count]


def _cast(score: float, cast: Cast) -> Any:
    """Apply the caller's ``score_cast_func``. As in redis-py, it gets the score as text in bytes.
    If it refuses that, it gets the score as a number."""
    with ignoring(TypeError, ValueError):
        return cast(repr(score).removesuffix(".0").encode())
    return cast(score)
