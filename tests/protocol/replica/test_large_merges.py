"""An owner merges many small records with its large ones in bounded steps."""

from random import Random

import pytest

from dynamokv.causality.vector_clock import EMPTY, Dot, Version, update
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica import requests
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, name_of
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.replica.test_heads import LARGE, VALUE, CuttingDisk
from tests.protocol.single_node import ELSE, NOW, OTHER, SingleNode, of, only, put_request, record

NAMES = [name_of(b"", b"%d" % number) for number in range(6)]
CONCURRENT, OLDER = record((OTHER, NOW, b"new")), record((ELSE, NOW - 1, b"old"))


@pytest.fixture
def lone(monkeypatch):
    monkeypatch.setattr(requests, "MERGE_STEP_BYTES", len(VALUE) * 3 // 2)
    return SingleNode(store=Store(CuttingDisk()))


def replicate(lone, incoming, names=NAMES, purpose=m.CALL):
    for name in names:
        lone.hold(LARGE, name)
    keys, version = lone.state.ring.locate_all(names)[0], lone.state.ring.version
    message = m.Replicate(7, version, 1000, keys, [incoming] * len(keys), purpose)
    return lone.receive(lone.peers[0], message)


def test_siblings_are_written_in_steps_and_reported_together(lone):
    effects = replicate(lone, CONCURRENT)
    assert lone.state.load.large_records.merges == 1
    effects += lone.durable()
    assert [len(it.rows) for it in of(e.Write, effects)] == [2, 2, 2]
    assert sum(map(bool, only(m.Siblings, effects).contexts)) == lone.store.disk.whole == 6
    assert all({it.value for it in lone.held(name).versions} == {VALUE, b"new"} for name in NAMES)
    assert not lone.state.load.large_records.is_busy


def test_later_writes_are_sent_whole_once_and_ahead_of_the_answer(lone):
    first = of(e.Send, replicate(lone, OLDER))
    *repairs, answer = [it.message for it in first + of(e.Send, lone.durable())]
    assert (len(first), answer) == (2, m.Replicated(7))
    assert [it.records for it in repairs] == [[LARGE]] * 6


def test_a_step_that_the_disk_refuses_ends_the_merge(lone):
    replicate(lone, CONCURRENT)
    assert only(m.Refused, lone.durable(failing="full")).cause == m.NO_ROOM
    assert not lone.state.load.large_records.is_busy


def test_an_accept_is_one_step(lone):
    [write] = of(e.Write, replicate(lone, CONCURRENT, [atomic_name(b"", it) for it in NAMES]))
    assert len(write.rows) == 6


@pytest.mark.parametrize("incoming", [OLDER, LARGE], ids=["older", "same"])
def test_a_repair_with_nothing_new_reads_no_value(lone, incoming):
    replicate(lone, incoming, purpose=m.REPAIR)
    assert (only(m.Replicated, lone.durable()).id, lone.store.disk.whole) == (7, 0)


@pytest.mark.parametrize("more", [0, 1000])
def test_a_full_member_compares_sizes_without_reading_values(lone, more):
    lone.hold(LARGE)
    value = VALUE + bytes(more)
    write = m.Replicate(7, 0, 1000, [lone.row], [record((ELSE, NOW + 1, value))])
    for message in (write, put_request(values=[value])):
        assert requests.grows(lone.state, message) == bool(more)
    assert lone.store.disk.whole == 0


@pytest.mark.slow
def test_a_merge_from_heads_equals_that_of_whole_records(lone):
    rng, copies = Random(1), dict.fromkeys((ELSE, OTHER), b"")
    seen = []
    for time in range(NOW, NOW + 40):
        held = copies[actor := rng.choice([*copies])]
        if seen and rng.random() < 0.5:
            held = records.join_records(held, rng.choice(seen))
        state = records.decode(held) if held else EMPTY
        version = Version(Dot(actor, time), rng.randbytes(200), False, rng.choice([0, 1 << 50]))
        copies[actor] = records.encode(update(state, rng.choice([{}, state.context]), version))
        seen += [copies[actor], records.extended(copies[actor], 0, 1 << 51)]
    for at, held in enumerate(seen):
        lone.hold(held)
        for incoming in seen[max(0, at - 6) : at + 6]:
            merged = lone.state.store.merge(lone.row, incoming) or held
            assert merged == records.join_records(held, incoming)
    assert 0 < lone.store.disk.whole < 11 * len(seen)
