"""A clear mark empties the keys that a transaction holds, and leaves it whole in other buckets."""

import pytest

from dynamokv.api.large.clearing import mark_cleared
from dynamokv.api.plumbing import drivers
from dynamokv.records.intents import INTENT
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import COMMIT, HOLD, RELEASE
from tests.api.atomic.callers import SteppedCaller
from tests.support.handles import scope_of

PRIMARY, OTHER = "c", "a cache with a long name"
"""Buckets that sort before and after the bank's."""


class Shop:
    """A caller that replaces a cached page, and moves 1 from "a" to "b"."""

    def __init__(self, ring, cache):
        self.ring, self.kv = ring, ring[0]
        self.cache, self.bank = self.kv.atomic(cache), self.kv.atomic("bank")
        self.cache.put("page", "old page")
        self.caller = SteppedCaller(self.kv, self._transfer)

    def _transfer(self, tx):
        tx[self.cache].put("page", f"new after {tx[self.cache].get('page')}")
        tx[self.bank].decr("a"), tx[self.bank].incr("b")

    def clear(self):
        assert drivers.run(self.kv.session, mark_cleared(scope_of(self.cache)))

    def sweep(self):
        self.ring.advance(20)
        assert not any(it.session.process.state.ring.clears for it in self.ring)
        assert not any(b"old page" in self.row(it) for it in self.ring)

    def row(self, member):
        state = member.session.process.state
        return state.store.peek(state.ring.locate(scope_of(self.cache).name("page"))[0]) or b""

    def contents(self):
        return self.bank.get("a", 0), self.bank.get("b", 0), self.cache.get("page"), [*self.cache]


@pytest.fixture
def ring():
    with Ring(3, partitions=1) as ring:
        yield ring


@pytest.mark.slow
@pytest.mark.parametrize("cache", [PRIMARY, OTHER])
@pytest.mark.parametrize("is_swept", [False, True])
class TestAHeldKey:
    def test_a_commit_of_a_dead_caller_stays_whole(self, ring, cache, is_swept):
        """The clear took the primary's intent, so the keys that were still held were undone."""
        shop = Shop(ring, cache)
        releases = shop.caller.before(RELEASE).requests
        shop.caller.perform(next(it for it in releases if b"bank" in it.names[0]))
        shop.clear()
        if is_swept:
            shop.sweep()
        assert shop.contents() == (-1, 1, None, [])

    def test_an_undo_does_not_bring_the_old_value_back(self, ring, cache, is_swept):
        shop = Shop(ring, cache)
        shop.caller.before(COMMIT)
        shop.clear()
        if is_swept:
            shop.sweep()
        assert shop.contents() == (0, 0, None, [])

    def test_a_commit_after_the_clear_stores_nothing_from_before(self, ring, cache, is_swept):
        shop = Shop(ring, cache)
        shop.caller.before(COMMIT)
        shop.clear()
        if is_swept:
            shop.sweep()
        shop.caller.finish()
        assert shop.contents() == (-1, 1, None, [])


@pytest.mark.slow
def test_a_hold_after_the_clear_is_not_cleared(ring):
    shop = Shop(ring, PRIMARY)
    shop.caller.before(HOLD)
    shop.clear()
    shop.caller.before(COMMIT)
    shop.sweep()
    shop.caller.finish()
    assert shop.contents() == (-1, 1, "new after None", ["page"])


@pytest.mark.slow
def test_an_intent_of_one_owner_keeps_neither_its_values_nor_the_mark(ring):
    shop = Shop(ring, PRIMARY)
    state = ring[0].session.process.state
    first = next(it for it in ring if it.session.process.state.node_id == state.ring.owners[0][0])
    # With one key, there would be no intent.
    pages = {"page": "new", "second": "new"}
    caller = SteppedCaller(first, lambda tx: tx[first.atomic(PRIMARY)].batch_put(pages))
    caller.before(HOLD)
    ring.partition([first], [it for it in ring if it is not first])
    [hold] = caller.step
    caller.perform(hold._replace(budget_ms=50))
    assert [INTENT in shop.row(it) for it in ring].count(True) == 1
    ring.advance(5)
    shop.kv = next(it for it in ring if it is not first)
    shop.clear()
    ring.heal()
    ring.advance(70)
    shop.sweep()
    assert shop.contents() == (0, 0, None, [])
