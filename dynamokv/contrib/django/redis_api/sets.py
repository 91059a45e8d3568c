"""The sets of django-redis. Two members are the same if Redis would get the same bytes.

A set is one value of the cache: a dict from each encoded member to None, or to the token of a claim
(see below). The methods build on those of the base class. ``_member`` encodes a member, and
``_members`` reads the dict. ``_change`` edits the dict by compare-and-set, and ``_put`` adds
entries and returns how many are new.

``smove`` writes two keys. It *claims* the member in the source, by storing a random token with it.
It then adds the member to the destination, and finally removes it from the source. So a process
that dies in between loses no member.

Rules:
    - A call that would remove or claim a claimed member waits. So only one caller gets the member.
    - A claim that stays for ``CLAIM_SECONDS`` is overridden, because its process may be dead.
    - Adding the member again ends its claim, so that the move does not remove what was added.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.updates import change_entry
from dynamokv.api.plumbing.tracing import traced
from dynamokv.contrib.django.patterns import Pattern
from dynamokv.contrib.django.redis_api.errors import command
from dynamokv.contrib.django.redis_api.members import SET
from dynamokv.contrib.django.redis_api.stored import (
    CollectionCache,
    Members,
    at_least_one,
    packed,
    whole_number,
)
from dynamokv.errors import DynamoKVError
from dynamokv.util.interrupts import ignoring

type Combine = Callable[..., set[Any]]

CLAIM_BYTES: Final = 8
CLAIM_SECONDS: Final = 10.0
"""How long a call waits for the claim of an ``smove``. This is the default timeout of a write. With
less, a second caller could take the member while the first is still adding it to its destination.
"""

POLL_SECONDS: Final = 0.02

_random = random.SystemRandom()
"""Has no seed. With the global generator, forked workers and seeded tests would all choose the same
members."""


class _MembersClaimed(Exception):
    """Raised if a change would touch claimed members. Its arguments are the tokens of the
    claims."""


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="scard smembers sismember smismember srandmember sscan sscan_iter sdiff sinter sunion",
    others="sadd srem spop smove sdiffstore sinterstore sunionstore",
    store="_store_if_open",
    cache="django",
)
class SetMethods(CollectionCache):
    """The methods of ``DjangoRedisCache`` for sets."""

    @command
    def sadd(self, key: str, *values: Any, version: int | None = None) -> int:
        """Add members to a set. Returns how many of them are new."""
        at_least_one(values, "sadd")
        return self._put(SET, key, version, dict.fromkeys(map(self._member, values)))

    @command
    def srem(self, key: str, *members: Any, version: int | None = None) -> int:
        """Remove members from a set. Returns how many of them it had."""
        at_least_one(members, "srem")
        unwanted = {*map(self._member, members)}

        def remove(stored: Members) -> int:
            return len([stored.pop(member) for member in unwanted if member in stored])

        return self._take(key, version, remove)

    @command
    def spop(self, key: str, count: int | None = None, version: int | None = None) -> Any:
        """Remove and return a random member, or None if the set is empty. With ``count``, remove
        at most that number of members, and return them as a set."""
        most = 1 if count is None else whole_number("count", count, may_be_negative=False)

        def pop(members: Members) -> Any:
            chosen = _random.sample(list(members), min(most, len(members)))
            for member in chosen:
                del members[member]
            if count is None:
                return self._encoding.load(chosen[0]) if chosen else None
            return self._loaded(chosen)

        return self._take(key, version, pop)

    @command
    def smove(self, source: str, destination: str, member: Any, version: int | None = None) -> bool:
        """Move a member to another set, and return whether ``source`` had it. If several callers
        move the same member at once, only one gets True. As in django-redis, ``version`` applies
        only to ``source``.

        The member is added and then removed. So it is briefly in both sets, and stays in both if
        the process or the ring fails between the two writes. Repeat the call then."""
        data = self._member(member)
        token = _random.randbytes(CLAIM_BYTES)

        def claim(members: Members) -> bool:
            if data in members:
                members[data] = token
            return data in members

        def release(members: Members) -> None:
            if members.get(data) == token:
                members[data] = None

        def remove(members: Members) -> None:
            if members.get(data) == token:
                del members[data]

        if not (members := self._members(SET, source, version)):
            return False
        self._members(SET, destination, None)  # It may have the wrong type.
        if self._key(source, version) == self._key(destination, None):
            return data in members
        if not self._take(source, version, claim):
            return False
        try:
            self._put(SET, destination, None, {data: None})
        except DynamoKVError:
            with ignoring(DynamoKVError):  # The first error is raised.
                self._change(SET, source, version, release)
            raise
        self._change(SET, source, version, remove)
        return True

    @command
    def scard(self, key: str, version: int | None = None) -> int:
        """The number of members."""
        return len(self._members(SET, key, version))

    @command
    def smembers(self, key: str, version: int | None = None) -> set[Any]:
        """All members."""
        return self._loaded(self._members(SET, key, version))

    @command
    def sismember(self, key: str, member: Any, version: int | None = None) -> bool:
        """Whether a set has this member."""
        return self._member(member) in self._members(SET, key, version)

    @command
    def smismember(self, key: str, *members: Any, version: int | None = None) -> list[bool]:
        """For each of these members, whether a set has it."""
        at_least_one(members, "smismember")
        stored = self._members(SET, key, version)
        return [self._member(member) in stored for member in members]

    @command
    def srandmember(self, key: str, count: int | None = None, version: int | None = None) -> Any:
        """A random member, or None if the set is empty. With ``count``, a list of at most that
        number of members. A negative count allows repetitions."""
        most = 1 if count is None else whole_number("count", count)
        members = list(self._members(SET, key, version))
        if most < 0 and members:
            chosen = _random.choices(members, k=-most)
        else:
            chosen = _random.sample(members, min(abs(most), len(members)))
        values = [self._encoding.load(member) for member in chosen]
        return next(iter(values), None) if count is None else values

    @command
    def sscan(
        self, key: str, match: Any = None, count: int | None = 10, version: int | None = None
    ) -> set[Any]:
        """All members, or the strings that match a pattern of Redis. ``count`` has no effect."""
        return set(self.sscan_iter(key, match, count, version))

    @command
    def sscan_iter(
        self, key: str, match: Any = None, count: int | None = 10, version: int | None = None
    ) -> Iterator[Any]:
        """Like ``sscan``, as an iterator."""
        values = map(self._encoding.load, self._members(SET, key, version))
        if match and isinstance(match, str):
            pattern = Pattern(match)
            return (value for value in values if isinstance(value, str) and pattern.matches(value))
        return (value for value in values if not match or value == match)

    @command
    def sdiff(self, *keys: str, version: int | None = None) -> set[Any]:
        """The members of the first set that are in none of the others."""
        return self._combined("sdiff", set.difference, keys, version)

    @command
    def sinter(self, *keys: str, version: int | None = None) -> set[Any]:
        """The members that are in all of these sets."""
        return self._combined("sinter", set.intersection, keys, version)

    @command
    def sunion(self, *keys: str, version: int | None = None) -> set[Any]:
        """The members that are in any of these sets."""
        return self._combined("sunion", set.union, keys, version)

    @command
    def sdiffstore(
        self,
        dest: str,
        *keys: str,
        version_dest: int | None = None,
        version_keys: int | None = None,
    ) -> int:
        """Replace ``dest`` by the result of ``sdiff``. Returns its size."""
        target = self._key(dest, version_dest)
        return self._store("sdiffstore", set.difference, target, keys, version_keys)

    @command
    def sinterstore(self, dest: str, *keys: str, version: int | None = None) -> int:
        """Replace ``dest`` by the result of ``sinter``. Returns its size."""
        return self._store("sinterstore", set.intersection, self._key(dest, version), keys, version)

    @command
    def sunionstore(self, destination: str, *keys: str, version: int | None = None) -> int:
        """Replace ``destination`` by the result of ``sunion``. Returns its size."""
        return self._store("sunionstore", set.union, self._key(destination, version), keys, version)

    def _take[T](self, key: str, version: int | None, edit: Callable[[Members], T]) -> T:
        """Like ``_change``, for an edit that removes or claims members. If the edit touches a
        member that an ``smove`` has claimed, its result is not stored. The edit is tried again
        until that claim has ended, or has been in the way for ``CLAIM_SECONDS``."""
        since: dict[bytes, float] = {}  # by the token of a claim, when it was first in the way
        overdue: set[bytes] = set()  # the tokens of claims that are no longer waited for

        def checked(members: Members) -> T:
            claims = {
                member: token for member, token in members.items() if token and token not in overdue
            }
            result = edit(members)
            if broken := [
                token for member, token in claims.items() if members.get(member) != token
            ]:
                raise _MembersClaimed(*broken)
            return result

        while True:
            try:
                return self._change(SET, key, version, checked)
            except _MembersClaimed as claimed:
                now = Internals(self._bucket).clock.monotonic()
                for token in claimed.args:
                    if now - since.setdefault(token, now) >= CLAIM_SECONDS:
                        overdue.add(token)
            Internals(self._bucket).sleep(POLL_SECONDS)

    def _loaded(self, members: Iterable[Any]) -> set[Any]:
        return set(map(self._encoding.load, members))

    def _combined(
        self, method: str, combine: Combine, keys: Sequence[str], version: int | None
    ) -> set[Any]:
        at_least_one(keys, method, "key")
        return self._loaded(combine(*(set(self._members(SET, key, version)) for key in keys)))

    def _store(
        self, method: str, combine: Combine, target: str, keys: Sequence[str], version: int | None
    ) -> int:
        """Replace the set ``target`` by the combination of these sets, and return its size.

        If the target is among the keys, it is read by the compare-and-set that replaces it. So
        a member that is added to it meanwhile is not lost."""
        at_least_one(keys, method, "key")
        others = [key for key in keys if self._key(key, version) != target]
        other_sets = {key: self._members(SET, key, version) for key in others}

        # Gets the target's stored value. Returns the value to store, and the result of the call.
        def replace(data: Any) -> tuple[Any, int]:
            target_members = self._unpacked(SET, data) if len(others) < len(keys) else {}
            combined = combine(*(set(other_sets.get(key, target_members)) for key in keys))
            members = {member: target_members.get(member) for member in combined}
            if combine is set.union:  # Claims stay, unless their members are added again.
                members |= dict.fromkeys(
                    member for other in other_sets.values() for member in other
                )
            return packed(SET, members), len(members)

        return change_entry(self._bucket, target, replace, keeps_expiry=False)
