"""What the checkers of watches and local copies share: how old a state of a key can be.

A *state* is the list of a key's values, each written by one call. A missing key has none.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from itertools import accumulate

from tests.nemesis.workloads.workload import Finding

DELETE_SHARE = 0.15


async def change(caller, key, bucket):
    """Put a new value, or sometimes delete the key."""

    async def without_result(call):
        await call

    if caller.random.random() < DELETE_SHARE:
        return await caller.call(key, "delete", None, without_result(bucket.delete(key)))
    value = caller.unique()
    return await caller.call(key, "put", value, without_result(bucket.put(key, value)))


class Writes:
    """The puts and deletes among the calls of one key."""

    def __init__(self, calls):
        self.puts = {call.argument: call for call in calls if call.action == "put"}
        self._deletes = [call for call in calls if call.action == "delete" and not call.refused]
        self.acknowledged = [call for call in (*self.puts.values(), *self._deletes) if call.ok]
        self.acknowledged.sort(key=lambda call: call.end)
        self._last = list(accumulate(self.acknowledged, _later))

    def last_before(self, moment):
        """Of the writes that were acknowledged before this moment, the one that began last."""
        count = bisect_left(self.acknowledged, moment, key=lambda call: call.end)
        return self._last[count - 1] if count else None

    def invented(self, state, call):
        """The findings if a call has shown values that it cannot have."""
        for value in state:
            put = self.puts.get(value)
            if put is None or put.begin > call.end:
                yield Finding("a value was shown that no call had written", (call,))
            elif put.refused:
                yield Finding("a write that was said not to be applied was shown", (put, call))

    def is_before(self, state, call, write):
        """Whether a state that a call has shown is certainly from before a write, which may be
        None: all that can have caused it was acknowledged before that write began."""
        if state:
            causes = [self.puts[value] for value in state]
        else:
            causes = [delete for delete in self._deletes if delete.begin < call.end]
        latest = max((cause.latest_effect for cause in causes), default=-math.inf)
        return write is not None and latest < write.begin


def _later(one, other):
    return max(one, other, key=lambda call: call.begin)
