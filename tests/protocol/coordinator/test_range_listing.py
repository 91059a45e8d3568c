"""The listing of a range: at its coordinator, at an owner, and under read leases."""

from itertools import count

import pytest

from dynamokv import limits
from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.errors import CorruptionError, Unavailable
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import ranges
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records.key_kinds import item_key
from dynamokv.records.keys import atomic_name, name_of, partition_of
from dynamokv.records.registers import Register
from dynamokv.testing import Ring
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import encode_outcome
from dynamokv.wire.messages.ranges import FetchRange, ListRange, RangeFetched, RangeListed
from tests.protocol.extensions.leases.leasing import TERM, holding
from tests.protocol.single_node import ELSE, OTHER, SingleNode, no_reply, only, reply, sent
from tests.support.records import record

PREFIX = name_of(b"", item_key(b"p"))
LISTING = ListRange(0, 0, 1000, 0, [PREFIX], b"", b"", False, 3, 100)
VALUE = record(Version(Dot(ELSE, 1), b"value"))
TOMBSTONE = record(Version(Dot(ELSE, 1), b"", True))
EXPIRED = record(Version(Dot(ELSE, 1), b"value", False, 100))


def keys(letters):
    return [letter.encode() for letter in letters]


def hold(lone, letters, held=VALUE):
    rows = [(lone.state.ring.locate(PREFIX + key)[0], held) for key in keys(letters)]
    lone.store.disk.apply(rows, sync=True)
    return lone


def ask(lone, **fields):
    return lone.step(e.Request(1, LISTING._replace(**fields)))


def fetch(lone, **fields):
    ring = lone.state.ring
    question = FetchRange(9, ring.version, 1000, [ring.locate(PREFIX)[0]], *LISTING[5:10])
    return lone.receive(lone.peers[0], question._replace(**fields))


def damaged(*_, **__):
    raise CorruptionError("block 7 is damaged")


@pytest.mark.parametrize(
    ("reverse", "own", "other", "cursor", "listed", "end"),
    [
        (False, "b", "a", b"", "ab", b""),
        (False, "ac", "bd", b"", "abc", b"c"),
        (False, "axy", "b", b"m", "ab", b"m"),
        (True, "abx", "y", b"m", "yx", b"m"),
        (True, "ac", "db", b"", "dcb", b"b"),
    ],
)
def test_the_union_ends_where_the_shortest_answer_ends(reverse, own, other, cursor, listed, end):
    lone = hold(SingleNode(), own)
    effects = ask(lone, reverse=reverse)
    assert no_reply(effects)
    [(peer, question)] = sent(FetchRange, effects).items()
    effects = lone.receive(peer, RangeFetched(question.id, keys(other), cursor, []))
    assert reply(effects) == RangeListed(1, keys(listed), end, doubtful=keys(listed))
    assert not lone.node.pending.operations


def test_a_key_needs_no_read_if_each_owner_has_one_live_version():
    siblings = record(Version(Dot(ELSE, 1), b"value"), Version(Dot(ELSE, 2), b"", True))
    lone = hold(hold(SingleNode(), "ab"), "c", siblings)
    [(peer, question)] = sent(FetchRange, ask(lone)).items()
    effects = lone.receive(peer, RangeFetched(question.id, keys("abc"), b"c", keys("b")))
    assert reply(effects).doubtful == keys("bc")


def test_another_owner_is_asked_after_a_wrong_answer():
    lone = SingleNode()
    [(peer, question)] = sent(FetchRange, ask(lone)).items()
    assert {*sent(FetchRange, lone.receive(peer, m.DigestMatch(question.id)))} == {*lone.peers} - {
        peer
    }


def test_a_copy_that_cannot_be_read_does_not_count():
    lone = SingleNode()
    lone.store.walk_heads = damaged
    assert len(sent(FetchRange, ask(lone))) == 2
    assert only(m.Refused, fetch(lone)).reason == m.RefusedReason.STORAGE


def test_a_copy_in_doubt_does_not_count():
    lone = SingleNode()
    lone.node._on_loss(DoubtCause.OLDER_COPY)
    assert len(sent(FetchRange, ask(lone))) == 2
    assert "doubt" in only(m.Refused, fetch(lone)).detail


def test_a_member_with_a_stalled_disk_forwards():
    lone = SingleNode()
    lone.state.health.stalled = True
    assert only(ListRange, ask(lone)).names == [PREFIX]


@pytest.mark.parametrize("dead", [TOMBSTONE, EXPIRED, None])
def test_dead_rows_end_an_answer_and_move_its_cursor(dead, monkeypatch):
    monkeypatch.setattr(limits, "RANGE_ROWS_MAX", 4)
    lone = SingleNode()
    row = lone.state.ring.locate(PREFIX)[0]
    lone.store.walk_heads = lambda *_, **__: ((row + b"%d" % n, dead) for n in range(1, 99))
    assert only(RangeFetched, fetch(lone)) == RangeFetched(9, [], b"4", [])


def test_the_callers_clock_decides_what_has_expired():
    lone = hold(SingleNode(), "ab", EXPIRED)
    assert only(RangeFetched, fetch(lone, wall_ms=99, stop=b"b")).sort_keys == [b"a"]


def test_bytes_end_an_answer(monkeypatch):
    monkeypatch.setattr(ranges, "STEP_BYTES", 2 * len(VALUE))
    assert only(RangeFetched, fetch(hold(SingleNode(), "abc"))).cursor == b"b"


def test_time_ends_an_answer():
    lone = SingleNode()
    row = lone.state.ring.locate(PREFIX)[0]

    def slowly(*_, **__):
        for number in count(1):
            lone.wait(0.6 * ranges.STEP_SECONDS)
            yield row + b"%d" % number, TOMBSTONE

    lone.store.walk_heads = slowly
    assert only(RangeFetched, fetch(lone)).cursor == b"3"


@pytest.mark.parametrize("obstacle", ["missed write", "ended lease", "level", "damage", "distrust"])
def test_a_lease_holder_lists_alone_only_while_its_copy_is_current(obstacle):
    lone = holding()
    lone.compare()
    assert reply(ask(hold(lone, "a"))) == RangeListed(1, [b"a"], b"", [])
    if obstacle == "missed write":
        lone.state.leases.copies.drop_differing([lone.state.ring.locate(PREFIX + b"b")[0]], [7])
    elif obstacle == "ended lease":
        lone.wait(2 * TERM)
    elif obstacle == "damage":
        lone.store.walk_heads = damaged
    elif obstacle == "distrust":
        lone.state.leases.copies.clear()
    effects = ask(lone, level=Consistency.ALL if obstacle == "level" else Consistency.QUORUM)
    assert no_reply(effects)
    assert sent(FetchRange, effects)


@pytest.mark.parametrize(("obstacle", "count"), [(None, 3), ("siblings", 1), ("unsettled", 1)])
def test_a_lease_holder_sends_the_records_that_it_may_show(obstacle, count):
    lone = holding()
    lone.compare()
    hold(lone, "abc")
    if obstacle == "siblings":
        hold(lone, "b", record(Version(Dot(ELSE, 1), b"v"), Version(Dot(OTHER, 1), b"w")))
    elif obstacle == "unsettled":
        lone.state.leases.copies.settled.unsettled[lone.state.ring.locate(PREFIX + b"b")[0]] = 0
    assert reply(ask(lone, with_records=True)).records == [VALUE] * count
    request = LISTING._replace(id=9, version=lone.state.ring.version, with_records=True)
    assert only(RangeListed, lone.receive(lone.peers[0], request)).records == [VALUE] * count


@pytest.mark.slow
@pytest.mark.parametrize("level", ["QUORUM", "SLOPPY_QUORUM"])
def test_a_lone_member_names_the_levels_that_work_only_if_it_is_an_owner(level):
    """The error of a range named no level, although those of a get and a put did."""
    with Ring(4, partitions=8) as ring:
        owners = ring.owners("p", kind="ordered")
        owner, [other] = owners[0], [it for it in ring if it not in owners]
        owner.ordered("p").put("key", 1, consistency="ALL")
        ring.advance(2)
        ring.partition([owner], [other], owners[1:])
        ring.advance(5)
        with pytest.raises(Unavailable, match="ANY or ONE"):
            [*owner.ordered("p").items(consistency=level)]
        for cure in ("ANY", "ONE"):
            assert [*owner.ordered("p").items(consistency=cure)] == [("key", 1)]
        with pytest.raises(Unavailable) as raised:
            [*other.ordered("p").items(consistency=level)]
        assert "ANY" not in str(raised.value)


# --- atomic items ---------------------------------------------------------------------------------

ATOMIC = atomic_name(b"", item_key(b"p"))
BALLOT = bytes(23) + b"\1"


def with_item(lone, content=b"", time=1, promised=BALLOT):
    """An owner of the atomic item "a", which by default it has deleted."""
    row = lone.state.ring.locate(ATOMIC + b"a")[0]
    register = Register(BALLOT, time, 0, 0, b"", content).encode()
    lone.store.disk.apply([(row, record(Version(Dot(ELSE, time), register, False, 50)))], sync=True)
    lone.state.acceptor.promise(partition_of(row), promised)
    return lone


@pytest.mark.parametrize(
    ("other", "listed"),
    [
        ({}, ""),
        (None, "a"),
        ({"content": b"\0v"}, "a"),
        ({"time": 2}, "a"),
        ({"promised": b"\1" * 24}, "a"),
    ],
    ids=["chosen", "missing", "alive", "digest", "ballot"],
)
def test_an_atomic_item_is_left_out_only_if_its_delete_is_chosen(other, listed):
    lone, owner = with_item(SingleNode()), SingleNode()
    if other is not None:
        with_item(owner, **other)
    [(peer, question)] = sent(FetchRange, ask(lone, names=[ATOMIC])).items()
    page = ranges.read_range(owner.state, question.keys[0], question)
    assert reply(lone.receive(peer, page._replace(id=question.id))).sort_keys == keys(listed)


def test_a_core_without_paxos_knows_no_accepted_delete():
    assert not NodeState.is_accepted_delete(SingleNode().state, b"", TOMBSTONE)


@pytest.mark.parametrize(("content", "listed"), [(b"", ""), (b"\0v", "a")])
def test_a_lease_holder_lists_atomic_items_alone_only_if_all_are_settled(content, listed):
    lone = holding()
    lone.compare()
    done = reply(ask(with_item(lone, content), names=[ATOMIC]))
    assert done == RangeListed(1, keys(listed), b"", [])
    row = lone.state.ring.locate(ATOMIC + b"a")[0]
    settled = lone.state.leases.copies.settled
    settled.unsettled[row] = 0
    assert sent(FetchRange, ask(lone, names=[ATOMIC]))
    settled.settle(row)
    settled.decided[partition_of(row)] = 1
    assert sent(FetchRange, lone.step(e.Request(2, LISTING._replace(names=[ATOMIC]))))


@pytest.mark.parametrize("is_cleared", [False, True])
def test_a_lease_holder_sends_what_a_read_of_each_atomic_item_would_return(is_cleared):
    lone = holding()
    lone.compare()
    with_item(lone, b"\0v", time=7)
    if is_cleared:
        lone.state.ring.clears = lone.topology.cleared([(ATOMIC, ())], ()).clears
    listed = reply(ask(lone, names=[ATOMIC], with_records=True))
    assert listed.sort_keys == keys("a")
    assert listed.records == ([] if is_cleared else [encode_outcome(True, 7, b"\0v", 0)])
