"""The rules of counters: on bare states, and in one member."""

from random import Random

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import EMPTY, join
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator import new_versions
from dynamokv.protocol.coordinator.counters import REST_MIN_MS, CounterWrite
from dynamokv.protocol.extensions.eviction.candidates import candidate_of
from dynamokv.protocol.overload.memory import put_grows
from dynamokv.records import counters
from dynamokv.records import record as records
from dynamokv.records.counters import ASSIGN, DELETE, INCREMENT, CounterParts, Share
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.key_kinds import COUNTERS
from dynamokv.records.keys import name_of, partition_of, row_key
from dynamokv.wire import messages as m
from tests.protocol.replica.test_damaged_store import damaged
from tests.protocol.single_node import ACTOR, NOW, SingleNode, failed, put_request, record, reply
from tests.protocol.test_worker import Worker, sent

A, B, C = (it * 8 for it in (b"a", b"b", b"c"))
NAME = name_of(b"c", COUNTERS + b"k")
LATER = 10 * REST_MIN_MS


def writer(state, actor, ms, horizon_ms):
    return CounterWrite(
        state, actor, lambda above: max(above + 1, time_at(ms)), time_at(horizon_ms)
    )


def incr(state, actor, ms, amount, *, horizon=0, expires=0):
    write = writer(state, actor, ms, horizon)
    write.increment(amount, ms, expires)
    return write.state


def reset(state, actor, ms, count=None, *, horizon=0):
    write = writer(state, actor, ms, horizon)
    write.reset(b"", count, 0)
    return write.state


def value(state, ms=0):
    count = counters.count_of(records.encode(state), ms)
    return count and count.value


HUNDRED = incr(EMPTY, A, 1, 100)


def test_an_increment_replaces_only_its_own_share():
    merged = join(incr(HUNDRED, A, 2, 1), incr(HUNDRED, B, 2, -10))
    assert (value(merged), len(merged.versions)) == (91, 2)


@pytest.mark.parametrize("ms", [REST_MIN_MS, REST_MIN_MS + 1, REST_MIN_MS + 2, LATER])
def test_a_share_is_not_both_folded_and_raised(ms):
    assert value(join(incr(HUNDRED, A, ms, 1), incr(HUNDRED, B, ms, 10, horizon=ms))) == 111


def test_of_two_concurrent_folds_the_later_cut_counts():
    state = incr(HUNDRED, A, LATER, 10)
    early, late = (incr(state, *it, 1, horizon=it[1]) for it in ((C, LATER), (B, 9 * LATER)))
    merged = join(early, late)
    assert (value(merged), len(CounterParts(merged.versions).bases)) == (112, 2)
    assert value(incr(merged, C, 9 * LATER, 1, horizon=2 * LATER)) == 113
    assert len(incr(merged, A, 99 * LATER, 1, horizon=99 * LATER).versions) == 2


def test_rare_increments_add_few_shares_while_nothing_is_folded():
    state = EMPTY
    for minute in range(1, 50):
        state = incr(state, A, minute * 60_000, 1)
    assert (value(state), len(state.versions)) == (49, 2)


def test_concurrent_resets_subtract_once_and_keep_a_concurrent_increment():
    more = incr(HUNDRED, A, 2, 10)
    resets = join(reset(more, B, 3), reset(HUNDRED, C, 4))
    assert (value(resets), value(incr(resets, A, 5, 1))) == (None, 1)
    state = join(resets, incr(more, A, 5, 1))
    for step in range(1, 5):  # The share stays open, long after the reset.
        state = incr(state, A, step * 4000, 1, horizon=step * 4000)
    state = incr(state, B, LATER, 1, horizon=LATER)
    assert (value(state), CounterParts(state.versions).offsets) == (6, {})


def test_a_concurrent_fold_does_not_undo_a_reset():
    merged = join(reset(HUNDRED, B, LATER), incr(HUNDRED, C, LATER + 1, 1, horizon=LATER))
    assert value(merged) == 1


def test_a_share_that_a_reset_has_missed_is_not_folded_before_the_reset():
    assert value(incr(join(HUNDRED, reset(EMPTY, B, LATER)), C, LATER, 1, horizon=LATER)) == 101


def test_an_offset_is_kept_as_long_as_its_share_may_grow():
    deleted, raised = reset(HUNDRED, B, 2), incr(HUNDRED, A, REST_MIN_MS, 5)
    assert raised.context[A] < collectable_at(records.encode(deleted)) < time_at(LATER)
    assert value(join(raised, incr(deleted, B, LATER, 1, horizon=99))) == 6
    assert value(join(raised, reset(deleted, C, LATER, horizon=99))) == 5


def test_a_reset_removes_what_its_caller_has_read_and_its_coordinator_lacks():
    write = writer(HUNDRED._replace(versions=()), B, 2, 0)
    write.reset(
        counters.encode_reset(0, CounterParts(HUNDRED.versions).offsets_after_reset()), 0, 0
    )
    assert value(join(write.state, incr(HUNDRED, A, 3, 5))) == 5


def test_concurrent_assignments_do_not_add_up():
    assert value(join(reset(HUNDRED, B, 2, 7), reset(HUNDRED, C, 3, 7))) == 7


def test_an_increment_joins_the_present_expiry_and_each_expiry_is_summed_apart():
    ends = 2 * LATER, 3 * LATER
    state = join(incr(EMPTY, A, 1, 100, expires=ends[0]), incr(EMPTY, B, 1, 10, expires=ends[1]))
    state = incr(state, A, 2, 1, expires=9 * LATER)
    for it in state, incr(state, C, LATER, 0, horizon=LATER):
        assert [value(it, ms) for ms in (0, *ends)] == [111, 11, None]
    assert len(incr(state, A, ends[1], 1).versions) == 1


@pytest.mark.slow
def test_the_shortcuts_of_coordinator_and_replica_equal_the_general_code():
    rng, states, ms, taken = Random(0), dict.fromkeys((A, B, C), EMPTY), 0, 0
    for _ in range(400):
        ms += rng.choice((1, 500, 4000))
        (actor, other), amount = rng.sample([*states], 2), rng.randint(-99, 99)
        before = join(states[actor], states[other])
        after = incr(before, actor, ms, amount, expires=rng.choice((0, ms + 9000)))
        states[actor] = after if rng.random() < 0.9 else reset(after, actor, ms)
        held, amount = records.encode(before), counters.encode_amount(amount)
        if quick := counters.with_raised_share(held, actor, time_at(ms), amount, ms):
            assert quick == records.encode(after)
            for held in held, records.encode(states[other]):  # noqa: B020
                if records.time_over(quick, held, other):
                    assert records.decode(quick) == join(records.decode(held), after)
                    taken += 1
    assert taken > 50


# --- in a member ----------------------------------------------------------------------------------


def change(amount=1, context=INCREMENT, name=NAME):
    return put_request(names=[name], values=[counters.encode_amount(amount)], contexts=[context])


def apply(lone, *arguments, **options):
    return lone.step(e.Request(1, change(*arguments, **options)))


def crashed(number):
    """The shares that so many crashes have left."""
    share = Share(1, REST_MIN_MS, 1).encode()
    return record(*[(b"%8d" % it, NOW - time_at(LATER), share) for it in range(number)])


def test_a_member_adds_assigns_and_deletes():
    lone, found = SingleNode(), []
    for context in INCREMENT, INCREMENT, ASSIGN, INCREMENT, DELETE, INCREMENT:
        apply(lone, 3, context)
        found.append(value(lone.held(NAME)))
    assert found == [3, 6, 3, 6, None, 3]


@pytest.mark.parametrize("wrong", [{"name": name_of(b"c", b"k")}, {"context": DELETE + b"forged"}])
def test_another_kind_of_key_and_a_forged_context_are_refused(wrong):
    assert reply(apply(SingleNode(), **wrong)).errors == [m.PutError.CONTEXT]


def test_a_member_that_lacks_its_share_does_not_replace_it():
    broken, refusing, forgetful = damaged(), SingleNode(), SingleNode()
    apply(refusing, 100)
    at_peers = refusing.held(NAME)
    refusing.durable(failing="no space")
    apply(forgetful, 0, DELETE + forgetful.token(records.encode(at_peers), NAME))
    assert forgetful.state.dots.actor != ACTOR
    for lone in broken, refusing:
        lone.wait(1)
        [made] = new_versions.make_all(lone.state, change(), [lone.state.ring.locate(NAME)[0]])
        assert value(join(at_peers, records.decode(made.record))) == 101


def test_a_fallback_replica_begins_a_new_share_after_a_handoff():
    lone, merged = SingleNode(), EMPTY
    state, key = lone.state, lone.state.ring.locate(NAME)[0]
    for _ in range(2):
        made = new_versions.make_as_fallback(state, change(), key, *change().values, INCREMENT)
        merged = join(merged, records.decode(made.record))
        state.reader.stage(rows := state.hints.add_data(lone.peers[0], [key], [made.record]))
        state.reader.stage(state.hints.forget(rows))
    assert value(merged) == 2


def test_shares_pass_the_sibling_cap_and_are_folded_once_the_disk_is_confirmed():
    lone = SingleNode(sibling_cap=2)
    lone.hold(crashed(9), NAME)
    lone.state.horizons.collected[partition_of(lone.state.ring.locate(NAME)[0])] = NOW
    for unheard, versions in ({lone.peers[0]}, 10), (set(), 2):
        lone.state.peers.unheard = unheard
        apply(lone)
        assert len(lone.held(NAME).versions) == versions
    assert value(lone.held(NAME)) == 11


def test_a_record_never_gets_more_shares_than_it_can_encode(monkeypatch):
    monkeypatch.setattr(new_versions, "CONTEXT_ENTRIES_MAX", 9)
    lone = SingleNode()
    lone.hold(crashed(9), NAME)
    assert reply(apply(lone)).errors == [m.PutError.SIBLINGS]


def test_a_replica_wants_a_horizon_for_many_shares_of_one_actor():
    state, share = SingleNode().state, Share(1, 0, 1).encode()
    state.store.merge(row_key(3, NAME), record(*[(A, it, share) for it in range(1, 9)]))
    assert 3 in state.horizons.wanted


def test_a_full_member_refuses_only_new_counters():
    cases = (INCREMENT, None), (ASSIGN, None), (DELETE, None), (INCREMENT, crashed(1))
    grows = [put_grows(change(1, it), [b"k"], {b"k": held}.get, b"") for it, held in cases]
    assert grows == [True, True, False, False]


def test_the_expiry_sweep_leaves_a_reset_alone():
    deleted = records.encode(reset(records.decode(crashed(9)), A, 1))
    assert candidate_of(row_key(0, name_of(b"c", b"k")), deleted)
    assert not candidate_of(row_key(0, NAME), deleted)


def test_a_worker_never_repeats_a_lost_increment():
    worker = Worker()
    assert sent(worker.ask(change())).contexts == [INCREMENT]
    worker.lose()
    effects = worker.link()
    assert (failed(effects), len(effects)) == (m.FailedCode.INDETERMINATE, 1)
