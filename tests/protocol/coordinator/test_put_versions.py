"""What a put makes of the record that is there: contexts, siblings and their caps."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import Dot, KeyState, join
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.new_versions import CONTEXT_ENTRIES_MAX
from dynamokv.records import record as records
from dynamokv.records.context import for_copy, for_rewrite, token_after, token_of
from dynamokv.records.keys import name_of
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import PutError
from tests.protocol.cluster import disk_of, plain_cluster
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    get_request,
    of,
    put_request,
    record,
    reply,
    sent,
)
from tests.ring import rings

ONE = Consistency.ONE
HELD = record((ELSE, NOW - 5, b"old"))
TWO_VALUES = record((ELSE, NOW - 5, b"old"), (OTHER, NOW - 3, b"also"))


def values(key_state: KeyState) -> list[bytes]:
    return [version.value for version in key_state.versions]


# --- contexts -------------------------------------------------------------------------------------


def test_without_a_context_all_that_is_here_is_replaced() -> None:
    lone = SingleNode()
    lone.hold(TWO_VALUES)
    lone.put(b"new")
    key_state = lone.held()
    assert values(key_state) == [b"new"]
    assert {**key_state.context, ACTOR: 0} == {ELSE: NOW - 5, OTHER: NOW - 3, ACTOR: 0}


def test_without_a_context_what_is_not_durable_yet_is_replaced_as_well() -> None:
    lone = SingleNode()
    lone.put(b"first")
    first = lone.held().versions[0].dot
    lone.put(b"second", ticket=2)
    assert values(lone.held()) == [b"second"]
    assert lone.held().context[ACTOR] > first.time


def test_with_a_context_what_it_has_seen_is_replaced_and_the_rest_stays() -> None:
    lone = SingleNode()
    lone.hold(TWO_VALUES)
    lone.put(b"new", contexts=[lone.token(HELD)])
    assert set(values(lone.held())) == {b"also", b"new"}


def test_a_context_that_has_seen_more_than_is_here_is_kept() -> None:
    lone = SingleNode()
    lone.hold(HELD)
    lone.put(b"new", contexts=[lone.token(record((ELSE, NOW + 7, b"later")))])
    key_state = lone.held()
    assert (values(key_state), key_state.context[ELSE]) == ([b"new"], NOW + 7)


def test_the_context_of_nothing_replaces_nothing() -> None:
    lone = SingleNode()
    lone.hold(HELD)
    lone.put(b"new", contexts=[lone.token(record())])
    assert set(values(lone.held())) == {b"old", b"new"}


def test_a_dot_is_above_every_time_of_its_actor_in_store_and_context() -> None:
    ahead = NOW + (3 << 20)
    lone = SingleNode()
    lone.hold(record((ACTOR, ahead, b"old")))
    lone.put(b"new")
    blind = lone.held().context[ACTOR]
    assert blind > ahead
    lone = SingleNode()
    lone.hold(record((ACTOR, ahead, b"old")))
    lone.put(b"new", contexts=[lone.token(record((ACTOR, ahead - 1, b"older")))])
    assert lone.held().context[ACTOR] > ahead
    assert set(values(lone.held())) == {b"old", b"new"}


def test_the_context_of_a_receipt_replaces_that_write() -> None:
    lone = SingleNode()
    lone.put(b"mine", level=ONE)
    (token,) = reply(lone.durable()).contexts
    lone.hold(record((ELSE, NOW - 5, b"theirs"), knows=lone.held().context))
    lone.put(b"next", contexts=[token], ticket=2)
    assert set(values(lone.held())) == {b"theirs", b"next"}


def test_the_context_of_a_receipt_leaves_the_siblings_that_its_writer_never_saw() -> None:
    lone = SingleNode()
    lone.hold(TWO_VALUES)
    lone.put(b"mine", contexts=[lone.token(HELD)], level=ONE)
    (token,) = reply(lone.durable()).contexts
    lone.put(b"next", contexts=[token], ticket=2)
    assert set(values(lone.held())) == {b"also", b"next"}


@pytest.mark.parametrize(
    "damage",
    [
        lambda token: b"\x02" + token[1:],
        lambda token: token[:1] + bytes(8) + token[9:],
        lambda token: token[:-1] + b"\xff",
        lambda token: token[:5],
        lambda token: token + bytes(3),
        lambda token: b"x",
    ],
)
def test_a_forged_context_is_refused(damage: object) -> None:
    lone = SingleNode()
    lone.hold(HELD)
    assert callable(damage)
    effects = lone.put(contexts=[damage(lone.token(HELD))])
    done = reply(effects)
    assert (done.errors, done.contexts, done.replicas) == ([PutError.CONTEXT], [b""], [])
    assert of(e.Write, effects) == []
    assert lone.state.counters["contexts_refused"] == 1


def test_a_context_of_another_key_is_refused() -> None:
    lone = SingleNode()
    other = name_of(b"", b"other")
    done = reply(lone.put(contexts=[lone.token(HELD, other)]))
    assert done.errors == [PutError.CONTEXT]


def test_a_name_that_is_refused_fails_alone() -> None:
    lone = SingleNode()
    names = [name_of(b"", b"a"), name_of(b"", b"b"), name_of(b"", b"c")]
    effects = lone.put(names=names, contexts=[b"", b"forged", b""], level=ONE)
    rows = [lone.state.ring.locate(name)[0] for name in names]
    for message in sent(m.Replicate, effects).values():
        assert message.keys == [rows[0], rows[2]]
    done = reply(lone.durable())
    assert done.errors == [0, PutError.CONTEXT, 0]
    assert [bool(token) for token in done.contexts] == [True, False, True]


# --- caps -----------------------------------------------------------------------------------------


def siblings(count: int, size: int = 1) -> bytes:
    return record(*((Actor(b"actor%03d" % at), NOW - 9, b"v" * size) for at in range(count)))


def test_a_sibling_beyond_the_cap_is_refused() -> None:
    lone = SingleNode(sibling_cap=3)
    lone.hold(siblings(2))
    stale = lone.token(record())
    lone.put(contexts=[stale], level=ONE)
    assert reply(lone.durable()).errors == []
    effects = lone.put(contexts=[stale], ticket=2)
    assert (reply(effects).errors, of(e.Write, effects)) == ([PutError.SIBLINGS], [])
    assert lone.state.counters["sibling_cap_refused"] == 1


@pytest.mark.parametrize(("most", "errors"), [(4, []), (3, [PutError.SIBLINGS])])
def test_a_copy_may_pass_the_cap_up_to_what_a_merge_can_make(monkeypatch, most, errors) -> None:
    monkeypatch.setattr(limits, "MERGED_SIBLINGS_MAX", most)
    lone = SingleNode(sibling_cap=2)
    lone.hold(siblings(3))
    effects = lone.put(contexts=[for_copy(lone.token(record()))], level=ONE)
    assert reply(effects if errors else lone.durable()).errors == errors


@pytest.mark.parametrize(
    ("age_ms", "promised_age_ms", "new_age_ms"),
    [(5, 60_000, 5), (600_000, 60_000, 30_000), (600_000, 20_000, 20_000)],
)
def test_a_rewrite_is_as_old_as_the_horizon_allows(age_ms, promised_age_ms, new_age_ms) -> None:
    lone = SingleNode(tombstone_grace=60.0)
    wall_ms = lone.state.clock.wall_ms()
    lone.state.horizons.promise(time_at(wall_ms - promised_age_ms))
    lone.hold(old := record((Actor(b"actor000"), time_at(wall_ms - age_ms), b"old")))
    lone.put(b"concurrent", level=ONE)
    lone.durable()
    lone.put(b"rewritten", contexts=[for_rewrite(lone.token(old))], level=ONE, ticket=2)
    newer, older = records.newest_first(records.encode(lone.held()))
    assert (newer.value, older.value) == (b"concurrent", b"rewritten")
    assert older.dot.time == time_at(wall_ms - new_age_ms)


def test_a_put_that_does_not_raise_the_number_may_pass_the_cap() -> None:
    lone = SingleNode(sibling_cap=2)
    lone.hold(siblings(4))
    one = record((Actor(b"actor000"), NOW - 9, b"v"))
    lone.put(b"new", contexts=[lone.token(one)])
    assert sorted(values(lone.held())) == [b"new", b"v", b"v", b"v"]


def test_a_put_without_a_context_always_may() -> None:
    lone = SingleNode(sibling_cap=1)
    lone.hold(siblings(4))
    lone.put()
    assert len(lone.held().versions) == 1


def test_siblings_have_a_cap_in_bytes_as_well() -> None:
    lone = SingleNode()
    lone.hold(siblings(8, limits.RECORD_BYTES_MAX // 8 - 100))
    effects = lone.put(b"v" * 900, contexts=[lone.token(record())])
    assert reply(effects).errors == [PutError.SIBLINGS]


# --- what the store forgot ------------------------------------------------------------------------


def test_a_context_that_knows_more_of_this_node_than_its_store_proves_amnesia() -> None:
    """Under the old name the new dot would cover a forgotten write, which no other overwrote."""
    lone = SingleNode()
    lone.hold(record((ACTOR, NOW - 9, b"old")))
    effects = lone.put(b"new", contexts=[lone.token(record((ACTOR, NOW - 5, b"forgotten")))])
    key_state = lone.held()
    assert key_state.context[ACTOR] == NOW - 5
    assert lone.state.dots.actor != ACTOR
    assert [version.dot.actor for version in key_state.versions] == [lone.state.dots.actor]
    assert lone.state.counters["amnesia"] == 1
    assert of(e.Report, effects)


def test_a_context_that_knows_as_much_as_the_store_proves_nothing() -> None:
    lone = SingleNode()
    held = record((ACTOR, NOW - 5, b"old"))
    lone.hold(held)
    lone.put(b"new", contexts=[lone.token(held)])
    assert lone.state.dots.actor == ACTOR


def test_a_read_and_a_write_of_a_name_agree_on_its_row() -> None:
    lone = SingleNode()
    lone.put(level=ONE)
    lone.durable()
    found = reply(lone.get(NAME, ticket=2, level=ONE))
    assert found.records == [lone.store.rows[lone.row]]
    assert Dot(ACTOR, lone.held().context[ACTOR]) == lone.held().versions[0].dot


# --- A coordinator whose store lacks its own write takes a new actor, so no later write erases it.
# - The coordinator's disk refused a write that the other replicas had taken. The coordinator went
# on under the same actor. Its next dot covered the refused one, so every join dropped that value. -
# A receipt proved that the coordinator had forgotten a write, but only the context was looked at.
# The next context then claimed to know everything that was forgotten.


@pytest.mark.slow
def test_a_write_that_only_the_coordinator_lost_becomes_a_sibling() -> None:
    cluster = plain_cluster()
    first, second, third = cluster.ring(3)
    nothing = cluster.ask(first, get_request())
    assert type(nothing) is m.GetDone
    context = token_of(nothing.records[0], nothing.seals[0])

    disk_of(first).failing = "DiskFull"
    assert type(cluster.ask(first, put_request(values=[b"refused here"]))) is m.Failed
    disk_of(first).failing = ""
    cluster.run(2.0)
    done = cluster.ask(first, put_request(values=[b"later"], contexts=[context]))
    assert type(done) is m.PutDone
    cluster.run(0.1)
    for other in (second, third):
        row = other.state.ring.locate(put_request().names[0])[0]
        values = {version.value for version in records.decode(disk_of(other).rows[row]).versions}
        assert values == {b"refused here", b"later"}


@pytest.mark.slow
def test_another_owner_coordinates_while_the_disk_refuses_writes() -> None:
    cluster = plain_cluster()
    first, *_ = cluster.ring(3)
    disk_of(first).failing = "DiskFull"
    assert type(cluster.ask(first, put_request())) is m.Failed
    assert type(cluster.ask(first, put_request())) is m.PutDone


def test_a_receipt_of_a_forgotten_write_renews_the_actor() -> None:
    lone = SingleNode()
    read = record((ELSE, NOW - 9, b"read"))
    lone.hold(read)
    receipt = token_after(lone.token(read), Dot(ACTOR, NOW - 3), lone.row, rings.CONTEXT_KEY)
    lone.put(b"after", contexts=[receipt])
    assert lone.state.dots.actor != ACTOR
    assert lone.state.counters["amnesia"] == 1

    elsewhere = record((ACTOR, NOW - 5, b"sibling"), (ACTOR, NOW - 3, b"before"))
    joined = join(lone.held(), records.decode(elsewhere))
    assert {version.value for version in joined.versions} == {b"sibling", b"after"}


@pytest.mark.parametrize("delete", [False, True])
def test_a_receipt_replaces_its_write_at_an_owner_that_lacks_it(delete: bool) -> None:
    """The replaced value came back as a sibling."""
    first, second = SingleNode(), SingleNode()
    elsewhere = record((ELSE, NOW - 5, b"unseen"), (ELSE, NOW - 3, b"mine"))
    receipt = token_after(
        first.token(records.ABSENT), Dot(ELSE, NOW - 3), first.row, rings.CONTEXT_KEY
    )
    first.put(b"" if delete else b"next", contexts=[receipt], delete=delete, level=ONE)
    (chained,) = reply(first.durable()).contexts
    merged = records.join_records(elsewhere, records.encode(first.held()))
    assert records.live_values(merged, 0) == [b"next", b"unseen"][delete:]

    second.state.dots.actor = OTHER
    second.hold(elsewhere)
    second.put(b"last", contexts=[chained])
    assert sorted(values(second.held())) == [b"last", b"unseen"]


def test_a_receipt_of_an_unknown_write_does_not_extend_a_very_long_context() -> None:
    lone = SingleNode()
    context = {Actor(it.to_bytes(8)): 5 for it in range(CONTEXT_ENTRIES_MAX + 1)}
    lone.hold(records.encode(KeyState((), context)))
    receipt = token_after(lone.token(records.ABSENT), Dot(ELSE, NOW), lone.row, rings.CONTEXT_KEY)
    assert reply(lone.put(contexts=[receipt])).errors == [PutError.SIBLINGS]


def test_a_receipt_of_a_held_write_keeps_the_actor() -> None:
    lone = SingleNode()
    held = record((ACTOR, NOW - 3, b"before"))
    lone.hold(held)
    receipt = token_after(
        lone.token(records.ABSENT), Dot(ACTOR, NOW - 3), lone.row, rings.CONTEXT_KEY
    )
    lone.put(b"after", contexts=[receipt])
    assert lone.state.dots.actor == ACTOR
    assert [version.value for version in lone.held().versions] == [b"after"]
