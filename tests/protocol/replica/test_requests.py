"""Serving other coordinators: what is acknowledged is durable, what is refused changed nothing."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final

import pytest

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.replica import requests as replica
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing import Ring
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import RefusedReason
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    of,
    only,
    record,
    sent,
)
from tests.support.soak import SOAK

OLD = record((ELSE, NOW - 9, b"old"))
NEW = record((ELSE, NOW - 5, b"new"))
BESIDE = record((OTHER, NOW - 5, b"beside"))
FAR_AHEAD = record((ELSE, NOW + (10_001 << 20), b"tomorrow"))
ABSENT = name_of(b"", b"absent")


def replicate(
    lone: SingleNode, *held: bytes, id: int = 7, names: list[bytes] | None = None
) -> m.Message:
    rows = [lone.state.ring.locate(name)[0] for name in names or [NAME]]
    return m.Replicate(id, 1, 5000, rows, list(held))


# --- joining --------------------------------------------------------------------------------------


def test_the_acknowledgement_waits_for_the_disk() -> None:
    lone = SingleNode()
    effects = lone.receive(lone.peers[0], replicate(lone, NEW))
    assert of(e.Send, effects) == []
    (write,) = of(e.Write, effects)
    assert write.rows == [(lone.row, NEW)]
    assert lone.durable() == [e.Send(lone.peers[0], m.Replicated(7))]
    assert lone.store.rows[lone.row] == NEW


def test_what_is_known_already_is_acknowledged_by_the_log_as_well() -> None:
    """It may be here and not durable yet, and then it is written with what promises it."""
    lone = SingleNode()
    lone.receive(lone.peers[0], replicate(lone, NEW))
    effects = lone.receive(lone.peers[1], replicate(lone, OLD, id=8))
    assert of(e.Write, effects) == [
        e.Write(
            [(lone.row, NEW)],
            e.Send(lone.peers[1], m.Replicated(8)),
            e.Send(
                lone.peers[1],
                m.Refused(8, RefusedReason.STORAGE, "the disk refused the write", True),
            ),
        )
    ]
    assert of(e.Send, lone.durable()) == [
        e.Send(lone.peers[0], m.Replicated(7)),
        e.Send(lone.peers[1], m.Replicated(8)),
    ]


def test_what_a_disk_refused_is_written_by_the_next_promise_of_it() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], replicate(lone, NEW))
    assert lone.store.begin()
    lone.receive(lone.peers[1], replicate(lone, NEW, id=8))
    lone.store.disk.failing = "DiskFull"
    (refused,) = lone.store.finish()
    lone.store.disk.failing = ""
    assert isinstance(refused, e.Send)
    assert type(refused.message) is m.Refused
    assert lone.durable() == [e.Send(lone.peers[1], m.Replicated(8))]
    assert lone.store.rows[lone.row] == NEW


def test_a_disk_that_refuses_is_told() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], replicate(lone, NEW))
    refused = only(m.Refused, lone.durable(failing="DiskFull"))
    assert (refused.id, refused.reason) == (7, RefusedReason.STORAGE)
    assert lone.row not in lone.store.rows


def test_incoming_records_are_joined_with_what_is_held() -> None:
    lone = SingleNode()
    lone.hold(OLD)
    lone.receive(lone.peers[0], replicate(lone, BESIDE))
    assert [version.value for version in lone.held().versions] == [b"old", b"beside"]
    lone.receive(lone.peers[0], replicate(lone, NEW, id=8))
    assert [version.value for version in lone.held().versions] == [b"new", b"beside"]


def test_what_a_record_does_not_cover_is_shown_with_the_acknowledgement() -> None:
    """A put without a context is to replace it, and its coordinator may lack it."""
    lone = SingleNode()
    lone.hold(OLD)
    names = [ABSENT, NAME]
    assert of(e.Send, lone.receive(lone.peers[0], replicate(lone, NEW, BESIDE, names=names))) == []
    context = records.context_bytes(records.encode(lone.held()))
    assert lone.durable() == [e.Send(lone.peers[0], m.Siblings(7, [b"", context]))]


def test_what_came_before_by_another_way_is_shown_too() -> None:
    """Read repair may have brought the very record already."""
    lone = SingleNode()
    both = record((ELSE, NOW - 9, b"old"), (OTHER, NOW - 5, b"beside"))
    lone.hold(both)
    lone.receive(lone.peers[0], replicate(lone, BESIDE))
    shown = m.Siblings(7, [records.context_bytes(both)])
    assert lone.durable() == [e.Send(lone.peers[0], shown)]


def test_the_replacement_of_a_write_comes_before_its_ack() -> None:
    """The coordinator may hold an older value beside its write, which only the later one covers."""
    lone, newer = SingleNode(), record((ELSE, NOW - 3, b"newer"))
    lone.hold(newer)
    effects = lone.receive(lone.peers[0], replicate(lone, NEW))
    assert of(e.Send, effects) == [
        e.Send(lone.peers[0], m.Replicate(0, 1, 0, [lone.row], [newer], m.REPAIR))
    ]
    assert lone.durable() == [e.Send(lone.peers[0], m.Replicated(7))]
    hint = replicate(lone, NEW)._replace(purpose=m.REPAIR)
    assert of(e.Send, lone.receive(lone.peers[0], hint)) == []


def test_what_stays_beside_the_replacement_of_a_record_is_shown() -> None:
    """Of two plain writes by one coordinator, the later one arrived first. The earlier one was then
    acknowledged as if it had replaced everything, while an older value was still there."""
    lone = SingleNode()
    both = record((ELSE, NOW - 3, b"newer"), (OTHER, NOW - 5, b"beside"))
    lone.hold(both)
    lone.receive(lone.peers[0], replicate(lone, NEW))
    shown = m.Siblings(7, [records.context_bytes(both)])
    assert lone.durable() == [e.Send(lone.peers[0], shown)]


def test_a_repair_wants_no_answer() -> None:
    lone = SingleNode()
    effects = lone.receive(lone.peers[0], replicate(lone, NEW, id=0))
    assert effects == [e.Write([(lone.row, NEW)])]
    assert lone.receive(lone.peers[0], replicate(lone, NEW, id=0)) == []


def test_the_lag_of_what_is_applied_is_measured() -> None:
    lone = SingleNode()
    lone.wait(0.03)
    lone.receive(lone.peers[0], replicate(lone, record((ELSE, NOW + (10 << 20), b"x"))))
    assert [age for _, age in lone.state.store.lags_ms] == [20]


@pytest.mark.parametrize("purpose", m.Purpose)
def test_only_writes_of_coordinators_count_as_lag(purpose: m.Purpose) -> None:
    """The copies of anti-entropy showed the age of the data as replication lag."""
    lone = SingleNode()
    for actor in (ELSE, bytes(reversed(ELSE))[:-1] + b"?"):  # the second is a sibling
        message = replicate(lone, record((actor, NOW, b"x")))
        lone.receive(lone.peers[0], message._replace(purpose=purpose))
    assert len(lone.state.store.lags_ms) == (0 if purpose is m.REPAIR else 2)


@pytest.mark.slow
def test_a_later_expiry_of_a_known_write_is_no_lag() -> None:
    """``extend`` showed the age of the value as replication lag."""
    with Ring(2) as ring:
        ring[0].put("key", 1, ttl=60)
        ring.advance(1)
        assert ring[0].extend("key", 120)
        assert ring[1].read("key", consistency="ONE").ttl > 100
        assert ring[1].metrics()["replication_lag"] < 0.1


# --- refusing -------------------------------------------------------------------------------------


def test_a_record_from_too_far_ahead_is_refused_whole_and_moves_no_clock() -> None:
    lone = SingleNode()
    names = [NAME, ABSENT]
    effects = lone.receive(lone.peers[0], replicate(lone, FAR_AHEAD, NEW, names=names))
    assert of(e.Write, effects) == []
    refused = only(m.Refused, effects)
    assert (refused.id, refused.reason) == (7, RefusedReason.CLOCK_DRIFT)
    assert "10.0 s ahead of this member's clock" in refused.detail
    assert lone.state.counters["clock_drift_refused"] == 1
    lone.put()
    assert lone.held().context[ACTOR] < NOW + (1 << 20)


def test_a_record_within_the_drift_moves_the_clock() -> None:
    lone = SingleNode()
    ahead = NOW + (9_999 << 20)
    lone.receive(lone.peers[0], replicate(lone, record((ELSE, ahead, b"x"))))
    lone.put()
    assert lone.held().context[ACTOR] > ahead


@pytest.mark.parametrize("junk", [b"", b"junk", NEW[:-1], NEW + b"x"])
def test_poison_is_refused_whole(junk: bytes) -> None:
    lone = SingleNode()
    effects = lone.receive(lone.peers[0], replicate(lone, NEW, junk, names=[NAME, ABSENT]))
    assert of(e.Write, effects) == []
    refused = only(m.Refused, effects)
    assert (refused.id, refused.reason) == (7, RefusedReason.STORAGE)
    assert refused.detail.startswith("damaged record: ")
    assert lone.state.counters["poison_records"] == 1


@pytest.mark.parametrize("bad", [FAR_AHEAD, b"junk"])
def test_a_repair_that_is_refused_is_not_answered(bad: bytes) -> None:
    lone = SingleNode()
    assert lone.receive(lone.peers[0], replicate(lone, bad, id=0)) == []


# --- amnesia --------------------------------------------------------------------------------------


def test_a_peer_that_knows_more_of_this_node_than_its_store_proves_amnesia() -> None:
    lone = SingleNode()
    lone.hold(OLD)
    effects = lone.receive(lone.peers[0], replicate(lone, record((ACTOR, NOW - 3, b"forgotten"))))
    assert lone.state.dots.actor != ACTOR
    assert lone.state.counters["amnesia"] == 1
    (report,) = of(e.Report, effects)
    assert report.level == "WARNING"
    (identity,) = [write for write in of(e.Write, effects) if write.synced]
    assert identity.rows[0][0] == row_keys.IDENTITY_ROW
    lone.put(b"next")
    assert lone.held().context[ACTOR] == NOW - 3
    assert lone.held().versions[0].dot.actor == lone.state.dots.actor


def test_what_is_written_and_not_durable_yet_is_not_forgotten() -> None:
    lone = SingleNode()
    message = next(iter(sent(m.Replicate, lone.put()).values()))
    lone.receive(lone.peers[0], m.Replicate(8, 1, 5000, message.keys, message.records))
    assert lone.state.dots.actor == ACTOR


def test_a_write_that_the_disk_refused_is_forgotten() -> None:
    """Its peers may hold it: under the old name, the next write here would erase it there."""
    lone = SingleNode()
    lone.put(b"lost here")
    lone.put(b"lost here too", ticket=2)
    lone.durable(failing="DiskFull")
    actor = lone.state.dots.actor
    assert actor != ACTOR
    assert lone.state.counters["amnesia"] == 1, "once for all writes that a bad disk refused"
    lone.after(1.0)
    lone.durable()
    lone.put(b"next", ticket=3)
    assert set(lone.held().context) == {actor}


# --- showing --------------------------------------------------------------------------------------


def fetch(lone: SingleNode, *digests: int) -> m.Message:
    rows = [lone.row, lone.state.ring.locate(ABSENT)[0]]
    return m.Fetch(7, 1, 5000, rows, list(digests))


def test_records_are_shown() -> None:
    lone = SingleNode()
    lone.hold(OLD)
    assert only(m.Fetched, lone.receive(lone.peers[0], fetch(lone))).records == [OLD, b""]


def test_equal_digests_are_the_same() -> None:
    lone = SingleNode()
    lone.hold(OLD)
    effects = lone.receive(lone.peers[0], fetch(lone, records.digest(OLD), 0))
    assert effects == [e.Send(lone.peers[0], m.DigestMatch(7))]
    effects = lone.receive(lone.peers[0], fetch(lone, records.digest(NEW), 0))
    assert only(m.Fetched, effects).records == [OLD, records.SAME]


def test_what_is_not_durable_is_not_shown() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], replicate(lone, NEW))
    assert only(m.Fetched, lone.receive(lone.peers[1], fetch(lone))).records == [b"", b""]


# --- If the disk refuses a record, the replica refuses every duplicate of it as well. A record came
# twice while the disk was full. The first copy was refused. The second brought nothing new beside
# the first, which was still being written. So it caused no write that the disk could refuse, and
# was acknowledged. Where the refusal got lost, the write counted at an owner that did not have it,
# and later reads at QUORUM missed it.


@pytest.mark.slow
def test_a_duplicate_is_refused_with_the_write_it_waits_for() -> None:
    cluster = Cluster()
    asked, full, _ = cluster.ring(3)
    disk = full.machine.disk
    assert isinstance(disk, SimulatedDisk)
    disk.capacity_bytes = 0
    cluster.network.duplicate.share = 1.0
    answers: list[type] = []

    def watch(process: Process, event: Event | None, _: list[Effect]) -> None:
        if type(event) is e.Received and event.peer == full.state.node_id:
            answers.append(type(event.message))

    cluster.watchers.append(watch)
    name = name_of(b"", b"k")
    request = m.PutRequest(0, 0, 1_000, Consistency.ALL, True, False, 0, [name], [b"v"], [])
    assert type(cluster.ask(asked, request)) is m.Failed
    cluster.run(1.0)
    assert full.engine.get(asked.state.ring.locate(name)[0]) is None
    assert m.Refused in answers
    assert m.Replicated not in answers


# --- What usual writes become at a replica, with next to no work, is what joining makes of them.


NAMES: Final = [row_keys.name_of(b"", b"%d" % number) for number in range(3)]
TIMES: Final = (1, NOW - 9, NOW - 5, NOW, NOW + 3, NOW + (9_999 << 20), NOW + (10_001 << 20))
"""The last one is too far ahead of any clock here."""

MESSAGES: Final = 80


def random_record(random: Random) -> bytes:
    """Mostly one value of one actor."""
    versions: dict[Dot, Version] = {}
    context: dict[Actor, int] = {}
    for _ in range(random.choice((1, 1, 1, 1, 2, 0))):
        dot = Dot(random.choice((ACTOR, ELSE, OTHER)), random.choice(TIMES))
        tombstone = random.random() < 0.2
        value = b"" if tombstone else random.randbytes(random.randrange(3))
        versions[dot] = Version(dot, value, tombstone, random.choice((0, 0, 5)))
        context[dot.actor] = max(dot.time, context.get(dot.actor, 0))
    if not versions or random.random() < 0.2:
        context[random.choice((ELSE, OTHER))] = NOW + 4
    return records.encode(KeyState(tuple(versions[dot] for dot in sorted(versions)), context))


def spoilt(random: Random, sound: bytes) -> bytes:
    """With a bit flipped, cut, or longer."""
    bit = random.randrange(len(sound) * 8)
    flipped = bytearray(sound)
    flipped[bit // 8] ^= 1 << bit % 8
    return random.choice((bytes(flipped), sound[: bit // 8], sound + b"x"))


def outcome(serve: Callable[..., list[e.Effect]], case: dict[str, Any]) -> tuple[Any, ...]:
    """Effects, and what later decisions depend on."""
    lone = SingleNode()
    state = lone.state
    keys = [state.ring.locate(name)[0] for name in case["names"]]
    for name, held in case["held"].items():
        lone.hold(held, name)
    for partition in {row_keys.partition_of(key) for key in keys}:
        if case["horizon"]:
            state.horizons.adopt(partition, case["horizon"])
        if case["fenced"]:
            state.horizons.fence(partition, NOW - 4, b"a member")
    message = m.Replicate(case["id"], 1, 5000, keys, case["records"])
    effects = serve(state, lone.peers[0], message)
    return effects, state.hybrid.last, state.dots.actor, state.dots.has_new_actor, +state.counters


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3 * SOAK))
@pytest.mark.unmeasured
def test_a_usual_write_is_taken_in_as_any_other(seed: int) -> None:
    random = Random(seed)
    for _ in range(MESSAGES):
        held = {name: random_record(random) for name in NAMES if random.random() < 0.6}
        names = random.sample(NAMES, random.choice((1, 1, 2, 3)))
        found = [random_record(random) for _ in names]
        found = [spoilt(random, one) if random.random() < 0.1 else one for one in found]
        if random.random() < 0.1:
            found = [held.get(name, one) for name, one in zip(names, found, strict=True)]
        case = {
            "held": held,
            "names": names,
            "records": found,
            "horizon": random.choice((0, 0, NOW - 5, NOW + 1)),
            "fenced": random.random() < 0.15,
            "id": random.choice((7, 7, 7, 0)),
        }
        merge_all = partial(replica._merge, times=[0] * len(names))
        usual, merged = outcome(replica.serve_replicate, case), outcome(merge_all, case)
        if any(type(it) is e.Write for it in merged[0]):
            assert usual == merged, case
        else:  # Before a refusal, the hybrid clock may have passed the valid records.
            assert (usual[0], usual[2:]) == (merged[0], merged[2:]), case


def test_the_sender_of_an_outdated_hint_is_not_sent_a_key_that_it_does_not_own() -> None:
    lone = SingleNode(5)
    name = lone.name(mine=True)
    key, owners = lone.state.ring.locate(name)
    lone.hold(NEW, name)
    for peer in lone.peers:
        effects = lone.receive(peer, m.Replicate(7, lone.state.ring.version, 0, [key], [OLD]))
        assert (peer in sent(m.Replicate, effects)) == (peer in owners)
