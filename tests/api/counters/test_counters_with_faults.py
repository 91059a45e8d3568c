"""Increments and deletes that are under way during splits, crashes and moves, with skewed clocks.

Each increment of a counter is another power of 4, so the count shows how often each was applied.
"""

from contextlib import suppress
from math import inf
from random import Random

import pytest

import dynamokv
from dynamokv.records.counters import INCREMENT, encode_amount
from dynamokv.testing.ring import Ring
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.api.counter_size import stored
from tests.protocol.single_node import put_request
from tests.support.handles import scope_of

KEYS, DIGITS = "abcdefgh", 63
LEVELS = [Consistency[it] for it in ("ONE", "QUORUM", "SLOPPY_QUORUM", "ANY")]


class History:
    """For each key: its increments, how many preceded its last delete, and those that one read."""

    def __init__(self, ring, rng):
        self.ring, self.rng, self.client = ring, rng, ring.client()
        self.views = self.client.counters("c", timeout=2)
        assert self.views.get("a") == 0
        self.sent = {key: [] for key in KEYS}
        self.before_delete, self.deleted = dict.fromkeys(KEYS, 0), dict.fromkeys(KEYS, 0)

    def increment(self):
        key, session = self.rng.choice(KEYS), self.rng.choice([*self.ring, self.client]).session
        if len(sent := self.sent[key]) < DIGITS and session.state == "up" and session.process.ready:
            request = put_request(
                level=self.rng.choice(LEVELS).value,
                names=[scope_of(self.views).name(key)],
                values=[encode_amount(4 ** len(sent))],
                contexts=[INCREMENT],
            )
            sent.append((session.process, session.process.request(request)))

    def delete(self):
        key = self.rng.choice(KEYS[:4])
        with suppress(dynamokv.QuorumError):
            level = self.rng.choice(LEVELS)
            shown = self.views.get(key, consistency="ALL") if level == Consistency.ONE else 0
            earlier, self.before_delete[key] = self.before_delete[key], inf
            call = self.rng.choice((self.views.delete, self.views.reset))
            call(key, consistency="ALL" if shown else level)
            self.before_delete[key] = max(earlier, len(self.sent[key]))
            self.deleted[key] |= shown

    def check(self, key):
        """Returns the number of increments that had to count."""
        count, certain = self.views.get(key, consistency="ALL"), 0
        assert not count & self.deleted[key], "a deleted increment has returned"
        for at, (process, ticket) in enumerate(self.sent[key]):
            (count, times), reply = divmod(count, 4), process.replies.get(ticket)
            must = type(reply) is m.PutDone and at >= self.before_delete[key]
            may = type(reply) is not m.Failed or reply.code == m.FailedCode.INDETERMINATE
            assert must <= times <= may, (key, at, reply)
            certain += must
        assert not count
        return certain


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_an_increment_counts_once_until_it_is_deleted(seed, monkeypatch):
    monkeypatch.setattr("dynamokv.protocol.coordinator.counters.REST_MIN_MS", 500)
    monkeypatch.setattr("dynamokv.protocol.coordinator.counters.REST_MAX_MS", 4000)
    with Ring(4, seed=seed, partitions=8, tombstone_grace=3) as ring:
        history = History(ring, rng := Random(seed))
        for node in ring:
            node.session.process.clock.jump(rng.randint(-1000, 1000))
        faults = (
            lambda: ring.partition(rng.sample(ring.nodes, 2)),
            lambda: ring.crash(rng.choice(ring.nodes)),
            lambda: ring.add() if len(ring) == 4 else rng.choice(ring.nodes).leave(),
        )
        for _ in range(10):
            for _ in range(50):
                ring.cluster.schedule.after(nanoseconds(6 * rng.random() ** 3), history.increment)
            history.delete()
            rng.choice(faults)()
            ring.advance(2)
            history.delete()
            ring.heal()
            ring.advance(rng.choice((1, 10)))
        ring.advance(20)
        assert sum(map(history.check, KEYS)) > 100
        history.views.clear()
        ring.advance(40)
        assert not any(stored(node, key) for node in ring for key in KEYS)
