"""The consumer group of a feed: its followers share the queues by a list in one key, the *roster*.

Each follower has an entry in the roster, with a lease that it renews. All followers derive the same
``assignment`` of queues from the live entries. A follower hands over a queue that is assigned to
another follower. It takes a queue that is assigned to itself once the queue's last reader has
handed it over, or no longer has a live entry.

Rules:
    - The roster only spreads the work. A queue's reader acknowledges by compare-and-set, so a
      wrong clock or an outdated roster causes repeats, and loses nothing.
    - A lease ends by the wall clock, or when another follower has seen no renewal for a whole lease
      length. So even if a dead follower's clock was ahead, its queues are blocked for one lease
      length at most.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from math import inf
from struct import Struct
from typing import Final

from dynamokv.api.atomic import calls
from dynamokv.api.feeds.queues import NOBODY, Feed
from dynamokv.api.plumbing.calls import Call
from dynamokv.util import gil
from dynamokv.util.classes import NamedTuple

FOLLOWERS_MAX: Final = 32
"""A roster has room for twice as many followers as a feed can have queues. Further followers wait
until there is room."""

RENEWALS: Final = 4
"""How many times a lease is renewed within one lease length."""

LEAVE_SECONDS: Final = 1.0
"""The timeout of the requests by which a closing follower leaves the roster. It can be short,
because the follower's lease ends even if they fail."""

_ENTRY: Final = Struct(">8sQIH")


class RosterEntry(NamedTuple):
    """One follower. ``token`` is its random id. Its lease has the length ``lease_ms``, and ends at
    the wall time ``until_ms``. ``queues`` has a bit for each queue that it may read."""

    token: bytes
    until_ms: int
    lease_ms: int
    queues: int


def encode_roster(entries: Collection[RosterEntry]) -> bytes:
    """The value of a roster's key. It is padded to a fixed size with entries of ``NOBODY``, so that
    followers can enter even if the ring is full, and lets no key grow."""
    return b"".join([_ENTRY.pack(*it) for it in entries]).ljust(FOLLOWERS_MAX * _ENTRY.size, b"\0")


def decode_roster(value: bytes) -> list[RosterEntry]:
    """The inverse of ``encode_roster``."""
    return [RosterEntry._make(it) for it in _ENTRY.iter_unpack(value) if it[0] != NOBODY]


def live_followers(feed: Feed) -> Call[list[RosterEntry]]:
    """The entries whose lease has not ended by this process's clock."""
    entries = decode_roster((yield from calls.get(feed.scope, feed.roster, b"", None)))
    return [it for it in entries if it.until_ms > feed.scope.clock.wall_ms()]


def assignment(entries: list[RosterEntry], queues: int) -> list[bytes | None]:
    """For each queue, the token of its reader. Of the followers that may read the queue, that is
    the follower with the fewest queues so far. In a tie, the follower that entered the roster first
    wins."""
    counts = Counter[bytes | None]()
    readers = []
    for number in range(queues):
        able = [it.token for it in entries if it.queues >> number & 1]
        readers.append(min(able, key=counts.__getitem__, default=None))
        counts[readers[-1]] += 1
    return readers


class Roster:
    """One follower's place in a roster.

    Attributes:
        live: the tokens of all followers, as last read.
        assigned: the numbers of the queues that this follower is to read.
        due: the monotonic time at which ``refresh`` is needed next, because this follower's lease
            has to be renewed, or another follower's lease ends.
    """

    def __init__(self, feed: Feed, queues: Collection[int], lease_ms: int) -> None:
        self._feed = feed
        self._clock = feed.scope.clock
        self.token = gil.urandom(len(NOBODY))
        self._own = RosterEntry(self.token, 0, lease_ms, sum(1 << it for it in {*queues}))
        self._renew_at = self.due = -inf
        self._ends: dict[RosterEntry, float] = {}  # of the others' leases, on the monotonic clock
        self._has_entered = self._has_left = False
        self.live: set[bytes] = set()
        self.assigned: set[int] = set()

    def refresh(self) -> Call[None]:
        """Read the roster. Add this follower or renew its lease, and remove the entries whose
        leases have ended."""
        feed = self._feed
        while True:
            found = yield from calls.read(feed.scope, feed.roster, b"", None)
            now = self._clock.monotonic()
            before = decode_roster(found.value)
            entries = {it.token: it for it in self._living(before, now)}
            renews = self.token not in entries or now >= self._renew_at
            # A feed has no roster at the start of its creation, and after its drop.
            if renews and found.exists and not self._has_left:
                until_ms = self._clock.wall_ms() + self._own.lease_ms
                entries[self.token] = self._own._replace(until_ms=until_ms)
                self._has_entered = True
            after = [*entries.values()][:FOLLOWERS_MAX]
            if after == before or (yield from self._replace(found.version, before, after)):
                break
        if renews:
            self._renew_at = now + self._own.lease_ms / 1000 / RENEWALS
        self.due = min([self._renew_at, *self._ends.values()])
        self.live = {it.token for it in after}
        readers = assignment(after, len(feed.queues))
        self.assigned = {at for at, token in enumerate(readers) if token == self.token}

    def leave(self) -> Call[None]:
        """Remove this follower, which frees its queues."""
        self._has_left = True
        self.assigned = set()
        while self._has_entered:
            found = yield from calls.read(self._feed.scope, self._feed.roster, b"", LEAVE_SECONDS)
            before = decode_roster(found.value)
            after = [it for it in before if it.token != self.token]
            if after == before or (yield from self._replace(found.version, before, after)):
                self._has_entered = False

    def _living(self, entries: list[RosterEntry], now: float) -> list[RosterEntry]:
        """The entries whose leases have not ended. A lease's end is fixed when its entry is first
        seen, and is at most one lease length away."""
        wall_ms = self._clock.wall_ms()
        ends = {
            it: self._ends.get(it, now + min(it.until_ms - wall_ms, it.lease_ms) / 1000)
            for it in entries
            if it.token != self.token
        }
        self._ends = {it: end for it, end in ends.items() if end > now}
        return [it for it in entries if it.token == self.token or it in self._ends]

    def _replace(
        self, version: int, before: list[RosterEntry], after: list[RosterEntry]
    ) -> Call[bool]:
        """Write the roster by compare-and-set. If that adds or removes a follower, wake the other
        followers."""
        feed = self._feed
        timeout = LEAVE_SECONDS if self._has_left else None
        value = encode_roster(after)
        done = yield from calls.write(
            feed.scope, feed.roster, value, version=version, timeout=timeout
        )
        others = {it.token for it in after} - {self.token}
        if done.applied and others and [it.token for it in before] != [it.token for it in after]:
            feed.wake_followers()
        return done.applied
