"""A conflict on one key costs the other keys of its request nothing, and writes of one key may
share a request."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.fast_path.put import FastPut
from dynamokv.protocol.replica.requests import grows
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.keys import name_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, PutError
from tests.protocol.coordinator.test_put_reissue import ELSEWHERE, shown, siblings
from tests.protocol.coordinator.test_sloppy_levels import Listed
from tests.protocol.extensions.leases.leasing import Leasing
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    failed,
    no_reply,
    of,
    only,
    put_request,
    record,
    reply,
    request_id,
    sent,
)
from tests.protocol.test_worker import Worker

NAMES = A, HOT, C = [name_of(b"", it) for it in (b"a", b"hot", b"c")]
OLD, NEW = record((ELSE, NOW, b"old")), record((ELSE, NOW + 1, b"new"))
CONCURRENT = record((OTHER, NOW, b"concurrent"))
TWICE = {"names": [NAME] * 2, "values": [b"1", b"2"], "contexts": [NOTHING_SEEN] * 2}
SHARED, SAME = -2, records.SAME

on_both_paths = pytest.mark.parametrize("fast_path", [True, False])


def holding(*held, **settings):
    lone = SingleNode(**settings)
    lone.state.peers.slow.clear()
    lone.rows = lone.state.ring.locate_all(NAMES)[0]
    for name, it in zip(NAMES, held, strict=False):
        lone.hold(it, name)
    return lone


def confirmed(lone, effects):
    return reply(lone.durable() + lone.receive(lone.peers[0], m.Replicated(request_id(effects))))


def values(lone, name=NAME):
    return [it.value for it in lone.held(name).versions]


# --- Reissues -------------------------------------------------------------------------------------


@on_both_paths
def test_the_other_calls_are_answered_before_the_reissue(fast_path):
    lone = holding(fast_path=fast_path)
    again = shown(lone, lone.put(names=NAMES, ticket=SHARED), b"", ELSEWHERE, b"")
    assert [it.keys for it in sent(m.Replicate, again).values()] == [[lone.rows[1]]] * 2
    first, second = reply(again), confirmed(lone, again)
    assert first.errors == [0, PutError.ELSEWHERE, 0]
    assert second.errors == [PutError.ELSEWHERE, 0, PutError.ELSEWHERE]
    tokens = [lone.token(records.encode(lone.held(it)), it) for it in NAMES]
    assert [first.contexts[0], second.contexts[1], first.contexts[2]] == tokens
    assert not lone.node.pending.operations


@on_both_paths
def test_a_put_without_a_context_is_reissued_beside_one_that_has_one(fast_path):
    lone = holding(fast_path=fast_path)
    put = lone.put(names=[A, HOT], contexts=[NOTHING_SEEN, b""], ticket=SHARED)
    assert reply(shown(lone, put, ELSEWHERE, ELSEWHERE)).errors == [0, PutError.ELSEWHERE]


def test_refused_and_repeated_names_are_answered_once():
    lone, contexts = holding(), [b"forged", NOTHING_SEEN, b"", NOTHING_SEEN]
    put = lone.put(names=[A, C, HOT, C], contexts=contexts, ticket=SHARED)
    again = shown(lone, put, ELSEWHERE, ELSEWHERE)
    assert reply(again).errors == [PutError.CONTEXT, 0, PutError.ELSEWHERE, 0]
    assert [it == PutError.ELSEWHERE for it in confirmed(lone, again).errors] == [1, 1, 0, 1]
    assert [ELSE in lone.held(it).context for it in (HOT, C)] == [True, False]


def test_the_other_calls_succeed_though_the_reissue_fails():
    lone = holding()
    id = request_id(lone.put(names=[A, HOT], ticket=SHARED))
    lone.durable()
    lone.state.health.on_disk(takes_writes=False)
    first, second = of(e.Reply, lone.receive(lone.peers[0], siblings(id, b"", ELSEWHERE)))
    assert first.message.errors == [0, PutError.ELSEWHERE]
    assert failed([second]) == FailedCode.INDETERMINATE


@pytest.mark.parametrize("ticket", [1, -1, BACKGROUND_TICKETS - 1])
def test_one_call_has_one_reply_and_no_owner_gets_again_what_it_has_confirmed(ticket):
    lone = holding()
    again = shown(lone, lone.put(names=NAMES, ticket=ticket), b"", ELSEWHERE, b"")
    assert no_reply(again)
    assert [sent(m.Replicate, again)[it].keys for it in lone.peers] == [[lone.rows[1]], lone.rows]
    assert reply(shown(lone, again, CONCURRENT)).errors == []


def test_owners_that_need_all_keys_share_one_message_which_a_relay_can_pass_on():
    lone = holding(count=5, n=5)
    put = lone.put(names=NAMES)
    lone.receive(lone.peers[1], m.Replicated(request_id(put)))
    again = sent(m.Replicate, shown(lone, put, b"", ELSEWHERE, b""))
    assert again[lone.peers[2]] is again[lone.peers[3]]


@on_both_paths
@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_each_reply_waits_until_the_holder_of_a_lease_has_its_own_round(fast_path, order):
    lone = Leasing(fast_path=fast_path)
    other, holder = lone.peers
    lone.lease_to(holder)
    first, _ = lone.write(names=[A, HOT], ticket=SHARED)
    again = lone.receive(other, siblings(first, b"", ELSEWHERE))
    ids = first, request_id(again)
    assert no_reply(again + lone.durable() + lone.receive(other, m.Replicated(ids[1])))
    for at in order:
        errors = reply(lone.receive(holder, m.Replicated(ids[at]))).errors
        assert (errors[at], errors[1 - at]) == (0, PutError.ELSEWHERE)


# --- Puts with contexts ---------------------------------------------------------------------------


@on_both_paths
@pytest.mark.parametrize("size", [1, limits.ROW_HEAD_BYTES])
@pytest.mark.parametrize("writer", [0, 1])
def test_no_receipt_covers_another_write_of_the_same_request(fast_path, size, writer):
    lone, written = holding(OLD, fast_path=fast_path), [b"1" * size, b"2" * size]
    put = lone.put(names=[A, A], values=written, contexts=[lone.token(OLD, A)] * 2)
    assert values(lone, A) == written
    assert sent(m.Replicate, put)[lone.peers[0]].records == [records.encode(lone.held(A))]
    lone.put(b"next", names=[A], contexts=[confirmed(lone, put).contexts[writer]])
    assert values(lone, A) == [written[1 - writer], b"next"]


def test_a_write_beyond_the_sibling_cap_does_not_undo_those_before_it():
    lone = holding(sibling_cap=2)
    put = lone.put(names=[NAME] * 3, values=[b"1", b"2", b"3"], contexts=[NOTHING_SEEN] * 3)
    assert confirmed(lone, put).errors == [0, 0, PutError.SIBLINGS]
    assert values(lone) == [b"1", b"2"]


def test_a_second_write_of_a_key_needs_room_though_each_alone_would_not():
    lone = holding(OLD)
    for count in 1, 2:
        contexts = [lone.token(OLD, A)] * count
        put = put_request(names=[A] * count, values=[b"new"] * count, contexts=contexts)
        assert grows(lone.state, put) == (count > 1)


def test_the_fast_path_takes_siblings_and_waits_for_its_own_disk():
    lone = holding()
    id = request_id(lone.put(**TWICE))
    for peer in lone.peers:
        assert lone.receive(peer, siblings(id, ELSEWHERE)) == []
    assert type(lone.node.pending.operations[id]) is FastPut
    assert reply(lone.durable()).replicas == [*lone.peers, lone.me]


def test_a_put_that_names_a_key_twice_is_forwarded_whole():
    member = Listed(3)
    member.connect(0)
    for effects in member.put(**TWICE), Worker().ask(put_request(**TWICE)):
        assert only(m.PutRequest, effects).names == [NAME] * 2


def test_a_fallback_coordinator_takes_no_name_twice():
    effects = Listed(3).put(level=Consistency.ANY, **TWICE)
    assert (failed(effects), of(e.Write, effects)) == (FailedCode.NO_COPY, [])


def test_only_a_put_with_contexts_may_repeat_a_name():
    put_request(**TWICE).validate()
    with pytest.raises(ValueError, match="no item twice"):
        put_request(**TWICE)._replace(contexts=[]).validate()


# --- Replicas -------------------------------------------------------------------------------------


def replicate(lone, *found):
    return lone.receive(lone.peers[0], m.Replicate(9, 1, 5000, lone.rows, [*found]))


def test_a_replica_merges_only_the_record_in_conflict(monkeypatch):
    lone, checked, check = holding(OLD, OLD, OLD), [], records.check
    monkeypatch.setattr(records, "check", lambda it: checked.append(it) or check(it))
    replicate(lone, NEW, CONCURRENT, OLD)
    assert checked == [CONCURRENT]
    assert [*map(bool, only(m.Siblings, lone.durable()).contexts)] == [False, True, False]
    assert [values(lone, it) for it in NAMES] == [[b"new"], [b"old", b"concurrent"], [b"old"]]


def test_a_damaged_record_keeps_the_direct_ones_out_too():
    lone = holding(OLD, OLD, OLD)
    assert "damaged record" in str(only(m.Refused, replicate(lone, NEW, NEW[:-1], NEW)))
    assert values(lone, A) == [b"old"]


def test_a_record_that_comes_twice_is_not_confirmed_by_a_disk_that_fails():
    lone = holding()
    effects = replicate(lone, NEW, NEW, NEW) + replicate(lone, NEW, NEW, NEW)
    answers = [type(it.message) for it in of(e.Send, effects + lone.durable(failing="full"))]
    assert (answers.count(m.Refused), answers.count(m.Replicated)) == (2, 0)


# --- Digest reads ---------------------------------------------------------------------------------


def fetched(lone):
    fetch = m.Fetch(9, 1, 5000, lone.rows, records.digests([OLD] * 3))
    return only(m.Fetched, lone.receive(lone.peers[0], fetch)).records


def test_only_differing_records_are_sent_to_a_reader():
    assert fetched(holding(OLD, NEW)) == [SAME, NEW, b""]


def test_a_record_that_does_not_fit_is_not_called_the_same(monkeypatch):
    monkeypatch.setattr(records, "fitting", lambda found: [next(found)])
    assert fetched(holding(NEW, OLD, NEW)) == [NEW, SAME]


def read(lone, *found):
    [(peer, fetch)] = sent(m.Fetch, lone.get(*NAMES)).items()
    return lone.receive(peer, m.Fetched(fetch.id, [*found]))


@on_both_paths
def test_a_read_repairs_only_the_keys_that_differ(fast_path):
    lone = holding(OLD, OLD, NEW, fast_path=fast_path)
    effects = read(lone, SAME, NEW, OLD)
    assert reply(effects).records == [OLD, NEW, NEW]
    assert only(m.Replicate, effects).keys == [lone.rows[2]]
    assert values(lone, HOT) == [b"new"]


def test_a_read_does_not_merge_what_is_on_its_way_to_the_disk(monkeypatch):
    lone = holding(OLD, OLD, OLD)
    replicate(lone, OLD, NEW, OLD)
    monkeypatch.delattr(type(lone.state.store), "merge")
    assert reply(read(lone, SAME, NEW, SAME)).records == [OLD, NEW, OLD]


def test_a_reader_without_a_copy_does_not_count_a_confirmation():
    member = Listed(3, up=(0, 1))
    member.get()
    assert failed(member.shows(0, OLD) + member.shows(1, SAME)) == FailedCode.READ_FAILED


@pytest.mark.parametrize("keys", [1, 2])
def test_a_refused_key_has_the_same_effects_on_both_paths(keys):
    def outcome(fast_path):
        lone = SingleNode(sibling_cap=1, fast_path=fast_path)
        names = [name_of(b"", b"%d" % at) for at in range(keys)]
        lone.hold(record((ELSE, NOW, b"unseen")), names[0])
        put = put_request(names=names, values=[b"new"] * keys, contexts=[NOTHING_SEEN] * keys)
        effects = lone.step(e.Request(1, put))
        if keys > 1:
            effects += lone.receive(lone.peers[0], m.Replicated(request_id(effects)))
            effects += lone.durable()
        assert reply(effects).errors == [m.PutError.SIBLINGS, 0][:keys]
        return effects, lone.state.hybrid.last, lone.state.counters["sibling_cap_refused"]

    assert outcome(fast_path=True) == outcome(fast_path=False)
