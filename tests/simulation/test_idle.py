"""What an idle ring costs, in counts: writes, messages and ticks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import name_of
from dynamokv.testing import Ring
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from tests.protocol.cluster import disk_of, plain_cluster
from tests.testing.simulation.clusters import held, put

DAY: Final = 86_400
KEYS: Final = [f"key {number}" for number in range(4)]

TICKS_MAX: Final = 135
"""Of a member in a minute: two probes a second, and a few for the scrub, collection and rounds."""

MESSAGES_MAX: Final = 300
"""Of a member in a minute, of which 240 are probes and their answers."""


def costs(cluster: Cluster, seconds: float) -> Counter[str]:
    """What all processes do in the next seconds."""
    counts = Counter[str]()

    def count(_: Process, event: e.Event | None, effects: list[e.Effect]) -> None:
        counts["ticks"] += type(event) is e.Tick
        counts["messages"] += sum(type(it) is e.Send for it in effects)
        counts["writes"] += sum(
            type(it) is e.Write and bool(it.rows or it.synced) for it in effects
        )

    cluster.watchers.append(count)
    cluster.run(seconds)
    cluster.watchers.remove(count)
    return counts


def lasting(kv: Any) -> None:
    for key in KEYS:
        kv.put(key, 1)
        kv.atomic().put(key, 1)


def expiring(kv: Any) -> None:
    for key in KEYS:
        kv.put(key, 1, ttl=DAY)
        kv.atomic().put(key, 1, ttl=DAY)


def leased(kv: Any) -> None:
    lasting(kv)
    for _ in range(30):
        assert [kv.atomic().get(key) for key in KEYS] == [1] * len(KEYS)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize("use", [lasting, expiring, leased])
def test_nothing_is_written_from_ten_seconds_after_the_last_call(
    use: Callable[[Any], None], members: int
) -> None:
    with Ring(members, partitions=8, read_lease=0.5) as ring:
        use(ring[0])
        use(ring.client())
        watcher = ring.client().watch(KEYS[0])
        assert next(watcher).value == 1
        assert costs(ring.cluster, 10.0)["ticks"]
        assert costs(ring.cluster, 1.25 * limits.TOMBSTONE_GRACE_SECONDS)["writes"] == 0
        watcher.close()


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_ring_rests_again_when_it_has_collected_what_was_deleted() -> None:
    with Ring(3, partitions=8, tombstone_grace=5) as ring:
        lasting(ring[0])
        ring[0].delete(KEYS[0])
        ring.advance(40)
        assert all(it.state.counters["collected"] for it in ring.cluster.running.values())
        assert costs(ring.cluster, 30.0)["writes"] == 0


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("members", [1, 3])
def test_an_idle_minute_has_few_ticks_and_messages(members: int) -> None:
    cluster = plain_cluster()
    first, *_ = cluster.ring(members, partitions=limits.PARTITIONS_DEFAULT)
    put(cluster, first, "k", "v")
    cluster.run(10.0)
    compared = first.state.counters["trees_compared"]
    counts = costs(cluster, 60.0)
    assert counts["ticks"] <= members * TICKS_MAX
    assert counts["messages"] <= members * MESSAGES_MAX
    compared = first.state.counters["trees_compared"] - compared
    assert compared == (limits.PARTITIONS_DEFAULT if members > 1 else 0), "one whole round"


@pytest.mark.slow
@pytest.mark.unmeasured
def test_an_idle_ring_finds_a_difference_within_a_round() -> None:
    cluster = plain_cluster()
    first, _, last = cluster.ring(3)
    put(cluster, first, "k", "v")
    cluster.run(5.0)
    key = last.state.ring.locate(name_of(b"", b"k"))[0]
    last.do(lambda: last.executor.perform([e.Write(last.state.reader.stage([(key, None)]))]))
    cluster.run(0.1)
    assert key not in disk_of(last).rows
    cluster.run_until(lambda: held(last, "k") == ["v"], limits.EXCHANGE_ROUND_SECONDS + 2, every=1)
