"""Copies over long links: they come from nearby, cross once, and keep the link busy."""

from collections import Counter

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.range_transfer.backpressure import adapt_rate
from dynamokv.protocol.repair.range_transfer.window import (
    IMPORTER_BLOCKS,
    WINDOW_BLOCKS_MAX,
    StreamWindow,
)
from dynamokv.types import Consistency
from dynamokv.wire.messages import Fetch
from dynamokv.wire.messages.blocks import BlockFetched, FetchBlock, StreamsOffered
from tests.protocol.far_ring import ROUND_TRIP, VALUE, FarRing, names
from tests.protocol.single_node import SingleNode

KEYS = names(240)


def first_region(**settings):
    ring = FarRing("eu", memory=False, **{"partitions": 16} | settings)
    ring.put(ring["eu1"], KEYS)
    return ring


def assert_copied(ring):
    ring.settle()
    ring.converge(0.0)
    assert [len(ring.rows(it)) for it in ring.at("us")] == [len(KEYS)] * 3


@pytest.mark.slow
def test_a_new_region_gets_each_value_once_and_small_partitions_as_streams():
    ring = first_region()
    ring.add("us", 3)
    assert_copied(ring)
    assert 1 < ring.copies_sent("eu", "us", len(KEYS)) < 1.2
    assert not ring.count(Fetch, "us")


@pytest.mark.slow
def test_a_long_link_has_many_blocks_under_way():
    ring = first_region(partitions=32, stream_block_bytes=len(VALUE))
    ring.add("us", 3)
    ring.cluster.run_until(lambda: ring.count(BlockFetched, "eu"), every=0.01)
    one_at_a_time = len(KEYS) / 3 * ROUND_TRIP
    ring.cluster.run_until(
        lambda: ring.count(BlockFetched, "eu") == len(KEYS), one_at_a_time / 3, every=0.05
    )


@pytest.mark.slow
def test_each_importer_is_asked_for_several_blocks_at_a_time():
    ring, most = first_region(partitions=32), Counter()

    def note(process, _):
        asked = Counter(it.peer for it in process.core.streams._calls.open.values())
        for source in asked.keys() - process.state.ring.abroad:
            most[process.name, source] = max(most[process.name, source], asked[source])

    ring.rules.append(note)
    ring.add("us", 3)
    assert_copied(ring)
    assert [*most.values()] == [IMPORTER_BLOCKS] * 6


@pytest.mark.slow
@pytest.mark.parametrize("why", [StreamsOffered, BlockFetched])
def test_without_its_importer_a_member_copies_from_the_other_region(why):
    def is_lost(process, effect):
        is_sent = type(effect) is e.Send and type(effect.message) is why
        return is_sent and process.name == "us1"

    ring = first_region(partitions=4)
    ring.rules.append(is_lost)
    ring.add("us", 3)
    assert_copied(ring)
    assert 1.2 < ring.copies_sent("eu", "us", len(KEYS)) < 2.5


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "memory"), [("region", False), ("region", True), ("zone", False)])
def test_a_member_that_joins_copies_from_the_nearest_owner(kind, memory):
    ring = FarRing("eu", "us", kind=kind, memory=memory, stream_rows_min=1, partitions=64)
    ring.put(ring["eu1"], KEYS, level=Consistency.ALL)
    ring.forget_traffic()
    # So slowly that the distant owners are connected, and have answered, before it is done.
    new = ring.add("us", background_bytes_per_second=100_000)
    ring.settle()
    ring.converge(0.0)
    assert bool(ring.count(FetchBlock, new.name, "us")) != memory
    assert ring.rows(new)
    assert not ring.count(FetchBlock, new.name, "eu") + ring.count(Fetch, new.name, "eu")


def far_window():
    node = SingleNode(3)
    peer = next(it for it in node.state.ring.member_ids if it != node.me)
    node.state.round_trips.measure(peer, ROUND_TRIP)
    state = node.state
    return StreamWindow(state.round_trips, state.load.background_rate), peer, state


def blocks_allowed(window, peer):
    ids = []
    while window.has_room(peer):
        ids.append(len(ids))
        window.enter(ids[-1], peer)
    for id in ids:
        window.leave(id)
    return len(ids)


@pytest.mark.parametrize("why", ["late answers", "background rate"])
def test_the_window_grows_to_its_bound_and_shrinks_to_one_block(why):
    window, peer, state = far_window()
    window.enter(-1, peer)
    for _ in range(100):
        window.adapt(peer, ROUND_TRIP * 1.9, 0.0)
    assert blocks_allowed(window, peer) == WINDOW_BLOCKS_MAX - 1
    if why == "background rate":
        state.load.background_rate.spend(0.0, 1 << 40)
    for _ in range(100):
        window.adapt(peer, ROUND_TRIP * (2.1 if why == "late answers" else 1), 0.0)
    window.leave(-1)
    assert blocks_allowed(window, peer) == 1


@pytest.mark.parametrize(("round_trips", "blocks"), [(3, 2), (7, 2), (9, 1)])
def test_a_lone_block_may_take_as_long_as_a_slow_start(round_trips, blocks):
    """Each block came over an idle connection in three round trips, so the window never grew."""
    window, peer, _ = far_window()
    window.adapt(peer, ROUND_TRIP * round_trips, 0.0)
    assert blocks_allowed(window, peer) == blocks


@pytest.mark.parametrize(("round_trips", "hindered"), [(0.5, 1), (1, 0), (3, 0), (5, 1)])
def test_only_latency_that_distance_cannot_explain_lowers_the_rate(round_trips, hindered):
    _, _, state = far_window()
    rate, now = state.load.background_rate, state.clock.monotonic()
    adapt_rate(state, now, 0.0)
    for latencies in ([0.001], [0.001, round_trips * ROUND_TRIP], [ROUND_TRIP]):
        for seconds in latencies:
            rate.answered(seconds)
        adapt_rate(state, now := now + 1.0, 0.0)
    assert rate.hindered == hindered
