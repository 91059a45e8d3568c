"""Collection in a whole ring, in virtual time, while a partition is written all the time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import permutations
from math import inf
from random import Random

import pytest

from dynamokv.causality.vector_clock import KeyState, covers
from dynamokv.records import record as records
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import atomic_name, name_of, partition_range
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from tests.protocol.cluster import plain_cluster

GRACE = 0.5
PAUSE_SECONDS = 0.02
"""Between two writes. Messages and disks take longer, so some write is always on its way."""

PAGE, SESSION = name_of(b"", b"page"), name_of(b"", b"session")
OLD_KEYS = [name_of(b"", b"old %d" % number) for number in range(500)]


def put(name: bytes, ttl_ms: int = 0) -> m.PutRequest:
    return m.PutRequest(0, 0, 5_000, Consistency.QUORUM, True, False, ttl_ms, [name], [b"v"], [])


def increment(number: int) -> m.Message:
    name, content = atomic_name(b"", b"hits"), atomic.increment(1, 0)
    action, token = atomic.Action.INCREMENT, (number + 1).to_bytes(atomic.TOKEN_BYTES)
    return m.AtomicRequest(
        0, 0, 5_000, [name], action, content, atomic.ANY_VERSION, 0, False, token, False
    )


WRITES: dict[str, Callable[[int], m.Message]] = {
    "a counter": increment,
    "one key": lambda _: put(name_of(b"", b"hot")),
    "new keys": lambda number: put(name_of(b"", b"%d" % number), 200),
    "old keys": lambda number: put(OLD_KEYS[number]),
    "touches": lambda _: m.Touch(0, 0, 5_000, Consistency.QUORUM, 60_000, SESSION),
}


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("kind", WRITES)
def test_an_expired_value_goes_beside(kind: str) -> None:
    """The owners never had equal Merkle roots, so no round succeeded."""
    cluster = plain_cluster()
    members = cluster.ring(3, partitions=1, tombstone_grace=GRACE)
    cluster.ask(members[0], put(SESSION, 60_000))
    cluster.ask(members[0], put(PAGE)._replace(names=OLD_KEYS, values=[b"v"] * len(OLD_KEYS)))
    cluster.ask(members[0], put(PAGE, 500))
    cluster.network.latency.set(SECOND // 30, SECOND // 20)
    for member in members:
        member.machine.commit_latency.set(SECOND // 30, SECOND // 20)
    key = members[0].state.ring.locate(PAGE)[0]
    first = next(it for it in members if it.state.node_id == it.state.ring.owners[0][0])
    for number in range(len(OLD_KEYS)):
        (first if kind == "a counter" else members[number % 3]).request(WRITES[kind](number))
        cluster.run(PAUSE_SECONDS)
        if not any(member.engine.get(key) for member in members):
            break
    assert [member.engine.get(key) for member in members] == [None] * 3
    answers = [answer for member in members for answer in member.replies.values()]
    assert len(answers) > 50
    assert not [answer for answer in answers if type(answer) is m.Failed]


def unknown_below_horizons(members: list[Process]) -> Iterator[str]:
    """Versions that one owner holds, and that another would take for deleted although they are
    not."""
    owners = [it for it in members if it.state.node_id in it.state.ring.owners[0]]
    for one, other in permutations(owners, 2):
        horizon = one.state.horizons.adopted.get(0, 0)
        for key, theirs in other.engine.scan(*partition_range(0)):
            ours = one.engine.get(key)
            known = records.context_of(ours) if ours else {}
            for version in records.decode(theirs).versions:
                alone = records.encode(KeyState((version,), dict([version.dot])))
                is_dead = (collectable_at(alone) or inf) <= horizon
                if version.dot.time < horizon and not covers(known, version.dot) and not is_dead:
                    yield f"{one.name} does not know {version} of {key!r} on {other.name}"


def play(seed: int) -> tuple[int, list[str]]:
    """Writes of all kinds, of which some frames are lost or very late. Returns the number of
    rounds, and what was wrong after the first that broke its promise."""
    random, cluster = Random(seed), Cluster(seed, memory=True)
    size = random.choice((3, 4))
    members = cluster.ring(size, partitions=1, tombstone_grace=GRACE, hint_bytes_per_target=0)
    network, raised = cluster.network, 0
    network.latency.set(SECOND // 100, SECOND // 20)
    network.lateness.set(SECOND // 2, 2 * SECOND)
    for number in range(round(15 / PAUSE_SECONDS)):
        name = name_of(b"", b"%d" % random.randrange(random.choice((2, 40))))
        request = random.choice(
            (
                increment(number),
                put(name, random.choice((0, 100, 1_000))),
                put(name)._replace(delete=True, values=[b""]),
                m.Touch(0, 0, 5_000, Consistency.QUORUM, 1_000, name),
            )
        )
        is_faulty = random.random() < 0.03
        network.drop.share = network.late.share = 0.3 * is_faulty
        random.choice(members).request(request._replace(budget_ms=500))
        cluster.run(PAUSE_SECONDS)
        before, raised = raised, sum(it.state.horizons.raised for it in members)
        if raised != before and (wrong := list(unknown_below_horizons(members))):
            return 0, wrong
    return sum(it.state.counters["rounds"] for it in members), []


@pytest.mark.slow
@pytest.mark.unmeasured
def test_owners_know_all_writes_below_their_horizons() -> None:
    results = [play(seed) for seed in range(2)]
    assert [wrong for _, wrong in results] == [[], []]
    assert sum(rounds for rounds, _ in results) > 0
