"""Read repair: a replica that answered with less is brought up to date, after the reply."""

from __future__ import annotations

from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    of,
    only,
    record,
    reply,
    sent,
)

MINE = record((ELSE, NOW - 9, b"mine"))
NEWER = record((ELSE, NOW - 5, b"newer"))
BESIDE = record((OTHER, NOW - 5, b"beside"))
BOTH = records.join_records(MINE, BESIDE)
FAR_AHEAD = record((ELSE, NOW + (60_000 << 20), b"tomorrow"))


def test_a_stale_replica_is_repaired_after_the_reply() -> None:
    lone = SingleNode()
    lone.hold(MINE)
    asked = sent(m.Fetch, lone.get(level=Consistency.ALL))
    first, second = asked
    id = asked[first].id
    lone.receive(first, m.Fetched(id, [BESIDE]))
    effects = lone.receive(second, m.Fetched(id, [BOTH]))
    assert reply(effects[:1]).records == [BOTH]
    repairs = sent(m.Replicate, effects)
    assert repairs == {first: m.Replicate(0, 1, 0, [lone.row], [BOTH], m.REPAIR)}
    (write,) = of(e.Write, effects)
    assert (write.rows, write.then) == ([(lone.row, BOTH)], None)
    assert lone.state.counters["read_repairs"] == 2


def test_only_the_keys_that_differ_are_repaired() -> None:
    lone = SingleNode()
    names = [name_of(b"", b"same"), NAME]
    lone.hold(MINE, names[0])
    lone.hold(NEWER)
    asked = sent(m.Fetch, lone.get(*names))
    (peer,) = asked
    effects = lone.receive(peer, m.Fetched(asked[peer].id, [MINE, b""]))
    assert only(m.Replicate, effects).keys == [lone.row]


def test_what_was_written_here_meanwhile_is_not_undone_by_the_repair() -> None:
    lone = SingleNode()
    lone.hold(MINE)
    asked = sent(m.Fetch, lone.get())
    (peer,) = asked
    lone.put(b"meanwhile", ticket=2)
    lone.durable()
    lone.receive(peer, m.Fetched(asked[peer].id, [BESIDE]))
    lone.durable()
    found = {version.value for version in lone.held().versions}
    assert found == {b"meanwhile", b"beside"}


def test_a_store_that_has_it_by_now_is_not_repaired() -> None:
    lone = SingleNode()
    asked = sent(m.Fetch, lone.get())
    (peer,) = asked
    lone.receive(peer, m.Replicate(0, 1, 0, [lone.row], [NEWER], m.REPAIR))
    assert of(e.Write, lone.receive(peer, m.Fetched(asked[peer].id, [NEWER]))) == []


def test_a_record_from_tomorrow_is_shown_and_not_taken_over() -> None:
    lone = SingleNode()
    asked = sent(m.Fetch, lone.get())
    (peer,) = asked
    effects = lone.receive(peer, m.Fetched(asked[peer].id, [FAR_AHEAD]))
    assert reply(effects).records == [FAR_AHEAD]
    assert of(e.Write, effects) == []
    assert lone.state.counters["clock_drift_refused"] == 1


def test_a_member_without_a_copy_repairs_the_owners() -> None:
    lone = SingleNode(5)
    name = lone.name(mine=False)
    asked = sent(m.Fetch, lone.get(name))
    first, second = asked
    id = asked[first].id
    lone.receive(first, m.Fetched(id, [MINE]))
    effects = lone.receive(second, m.Fetched(id, [NEWER]))
    assert list(sent(m.Replicate, effects)) == [first]
    assert of(e.Write, effects) == []
