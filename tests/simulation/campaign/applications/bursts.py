"""Bursts of writes that one process makes to an indexed bucket, so that they share commits.

Counters are incremented. Seats are given to guests, and a unique index gives a guest one seat.

Rules:
    - No two increments have one result, and a counter has all that were acknowledged, and at most
      those whose outcome is unknown.
    - No two puts of a seat have one version. A seat has the put with the highest one.
    - A write of a key comes after each one that had ended before it began. In one process, it comes
      after each that had begun before it.
    - A refused put is never seen, and the index agrees with the seats.
"""

from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from itertools import combinations, count
from math import inf
from typing import Final

from dynamokv import Index, IndexNotReady
from tests.simulation.campaign.applications.transactions import NOT_APPLIED, TransactionUsers

COUNTERS: Final = ("hits", "misses")
SEATS: Final = ("1a", "1b", "2a")
GUESTS: Final = ("ada", "bob", "eve", None, None)
BY_GUEST: Final = Index("guest", field="guest", unique=True)


@dataclass
class Write:
    """``result`` is the number of an increment, or the version of a put. Times are in seconds."""

    number: int
    process: object
    began: float
    ended: float = inf
    result: int | None = None
    is_refused: bool = False

    def must_follow(self, earlier):
        return self.process is earlier.process or earlier.ended < self.began


class Bursts(TransactionUsers):
    """All users of that bucket in one run."""

    name = "bursts"
    evidence = "writes of bursts"

    def __init__(self, world):
        super().__init__(world)
        self._writes, self._numbers, self._is_ready = defaultdict(list), count(), False

    def mix(self):
        return {self._burst if self._is_ready else self._create: 1}

    def all_keys(self, kv):
        return ((_seats(kv), key) for key in (*COUNTERS, *SEATS))

    async def _create(self, kv):
        try:
            await _seats(kv).create_index(BY_GUEST, timeout=1.0)
        except IndexNotReady:
            return
        self._is_ready = True

    async def _burst(self, kv):
        keys = self.random.sample((*COUNTERS, *SEATS), self.random.randint(1, 3))
        for key in self.random.choices(keys, k=self.random.randint(3, 6)):
            self.start(kv.session.process, partial(self._write, key))

    async def _write(self, key, kv):
        write = Write(next(self._numbers), kv.session.process, self.world.now_ns / 1e9)
        self._writes[key].append(write)
        seat = {"number": write.number, "guest": self.random.choice(GUESTS)}
        try:
            write.result = await (
                _seats(kv).incr(key) if key in COUNTERS else _seats(kv).put(key, seat)
            )
        except NOT_APPLIED:
            write.is_refused = True
            raise
        write.ended = self.world.now_ns / 1e9

    async def judge(self, kv):
        await _seats(kv).create_index(BY_GUEST)
        for key, writes in self._writes.items():
            done = [it for it in writes if it.result is not None]
            for earlier, later in combinations(done, 2):
                is_before = later.result < earlier.result and later.must_follow(earlier)
                if is_before or later.result == earlier.result:
                    self.report(f"two writes of {key} are not in order: {earlier}, {later}")
            found = await _seats(kv).read(key)
            if not (_is_count if key in COUNTERS else _is_last_put)(found, writes, done):
                self.report(f"{key} has {found} after {writes}")
        check = await _seats(kv).check_index(BY_GUEST.name)
        if check.duplicates or check.missing or check.stale:
            self.report(f"the index does not agree with the seats: {check}")


def _is_count(found, writes, done):
    least = max([len(done), *(it.result for it in done)])
    return least <= (found.value or 0) <= sum(not it.is_refused for it in writes)


def _is_last_put(found, writes, done):
    if not found.exists:
        return not done
    [write] = [it for it in writes if it.number == found.value["number"]]
    is_latest = all(it.result <= found.version for it in done)
    return is_latest and not write.is_refused and write.result in (None, found.version)


def _seats(kv):
    return kv.atomic("seats")
