"""An increment's expiry follows from the merge of its quorum's copies. By the coordinator's copy
alone, counters outlived their ttl, and increments vanished at the expiry of a deleted counter."""

import pytest

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import EMPTY, join
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.counters import REST_MIN_MS, SentIncrement
from dynamokv.records import record as records
from dynamokv.records.counters import CounterParts
from dynamokv.wire import messages as m
from tests.protocol.coordinator.test_counters import NAME, A, B, change, incr, reset, writer
from tests.protocol.single_node import NOW, SingleNode, no_reply, reply, request_id, sent

OLD, OWN, OTHER = 100_000, 200_000, 300_000
"""Expiries: of a deleted counter, by the increment's own ttl, and by that of another."""


def sums(state):
    parts = CounterParts(state.versions)
    return parts.sums(parts.shares)


def reissued(made, elsewhere, ms=9):
    """The state after A has added 1, and has learnt what another owner holds."""
    write = writer(join(made, elsewhere), A, ms, 0)
    if share := SentIncrement(CounterParts(made.versions), 1, OWN).corrected(write.state, A, ms):
        write.reissue(share)
    return write.state


@pytest.mark.parametrize("creator", [A, B])
@pytest.mark.parametrize("old", [OLD, 0])
@pytest.mark.parametrize(
    ("new", "expected"),
    [(None, {OWN: 1}), (OTHER, {OTHER: 11}), (0, {0: 11}), (4, {4: 10, OWN: 1})],
)
def test_an_increment_does_not_join_a_deleted_counter(creator, old, new, expected):
    stale = incr(EMPTY, creator, 1, 100, expires=old)
    made, current = incr(stale, A, 5, 1), reset(stale, B, 2)
    current = current if new is None else incr(current, B, 3, 10, expires=new)
    assert sums(join(made, reissued(made, current))) == expected


CREATED, ELSEWHERE = incr(EMPTY, A, 5, 1), incr(EMPTY, B, 7, 10, expires=OTHER)


def test_it_joins_a_missed_creation_by_a_later_clock_with_the_increments_that_followed_it():
    assert sums(reissued(CREATED, join(ELSEWHERE, incr(CREATED, A, 6, 2)))) == {OTHER: 13}


@pytest.mark.parametrize(
    ("made", "elsewhere", "ms"),
    [
        pytest.param(incr(CREATED, A, 6, 1), ELSEWHERE, 9, id="it has earlier increments"),
        pytest.param(
            incr(incr(CREATED, A, 7, 1), A, 8, 1), reset(CREATED, B, 6), 9, id="also after a reset"
        ),
        pytest.param(CREATED, ELSEWHERE, 5 + REST_MIN_MS, id="it has closed"),
        pytest.param(CREATED, reset(CREATED, B, 6), 9, id="it is deleted"),
        pytest.param(CREATED, reset(EMPTY, B, 1), 9, id="it has created the counter"),
        pytest.param(CREATED, reissued(CREATED, ELSEWHERE), 10, id="it is corrected"),
    ],
)
def test_a_share_stays_as_it_is(made, elsewhere, ms):
    assert reissued(made, elsewhere, ms) == join(made, elsewhere)


def test_a_reissue_does_not_bring_back_what_a_concurrent_reset_has_seen():
    deleted = reset(join(CREATED, ELSEWHERE), B, 8)
    assert sums(join(deleted, reissued(CREATED, ELSEWHERE))) == {OTHER: 0}


# --- in a member ----------------------------------------------------------------------------------

NOW_MS = wall_ms_of(NOW)
EXPIRING = records.encode(incr(EMPTY, B, NOW_MS, 10, expires=NOW_MS + OTHER))
LASTING = records.encode(incr(EMPTY, B, NOW_MS, 10))


def reported(lone, report):
    id = request_id(lone.step(e.Request(1, change())))
    return lone.durable() + lone.receive(lone.peers[0], m.Siblings(id, [report]))


@pytest.mark.parametrize("fast_path", [True, False])
def test_the_reply_waits_until_a_quorum_has_the_corrected_expiry(fast_path):
    lone = SingleNode(fast_path=fast_path)
    again = reported(lone, EXPIRING)
    assert no_reply(again + lone.durable())
    [record] = sent(m.Replicate, again)[lone.peers[0]].records
    assert sums(records.decode(record)) == sums(lone.held(NAME)) == {NOW_MS + OTHER: 11}
    done = lone.receive(lone.peers[0], m.Siblings(request_id(again), [LASTING]))
    assert type(reply(done)) is m.PutDone


@pytest.mark.parametrize("report", [LASTING, records.context_bytes(EXPIRING)])
def test_the_same_expiry_and_a_report_of_only_the_context_cost_no_round(report):
    assert type(reply(reported(SingleNode(), report))) is m.PutDone


def test_a_delete_before_the_reissue_stays():
    lone = SingleNode()
    id = request_id(lone.step(e.Request(1, change())))
    lone.durable()
    deleted = reset(join(lone.held(NAME), records.decode(EXPIRING)), B, NOW_MS + 1)
    lone.hold(records.encode(deleted), NAME)
    assert sent(m.Replicate, lone.receive(lone.peers[0], m.Siblings(id, [EXPIRING])))
    assert lone.held(NAME) == deleted


def test_each_counter_of_a_batch_has_its_own_expiry():
    lone, one, names = SingleNode(), change(), [NAME + b"2", NAME]
    both = one._replace(names=names, values=one.values * 2, contexts=one.contexts * 2)
    lone.receive(
        lone.peers[0], m.Siblings(request_id(lone.step(e.Request(1, both))), [b"", EXPIRING])
    )
    lone.durable()
    assert [sums(lone.held(it)) for it in names] == [{0: 1}, {NOW_MS + OTHER: 11}]


def test_an_owner_reports_its_record_also_to_a_repeated_message():
    lone, incoming = SingleNode(), records.encode(incr(EMPTY, A, NOW_MS, 1))
    lone.hold(EXPIRING, NAME)
    ring, peer = lone.state.ring, lone.peers[0]
    for id in 7, 8:
        lone.receive(peer, m.Replicate(id, ring.version, 1000, [ring.locate(NAME)[0]], [incoming]))
        merged = records.join_records(EXPIRING, incoming)
        assert lone.durable() == [e.Send(peer, m.Siblings(id, [merged]))]
