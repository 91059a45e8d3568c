"""Calls at SLOPPY_QUORUM and ANY, on one member whose peers are played by hand."""

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.errors import StorageError, Unavailable
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.new_versions import CONTEXT_ENTRIES_MAX
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.ring.preference_list import preference_list
from dynamokv.testing import Ring
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.protocol.single_node import (
    CLIENT,
    NAME,
    SingleNode,
    failed,
    get_request,
    no_reply,
    of,
    only,
    put_request,
    record,
    reply,
    sent,
)
from tests.ring import rings

SLOPPY, ANY = Consistency.SLOPPY_QUORUM, Consistency.ANY
OLD, NEW = (record((Actor(it * 8), 5, it)) for it in (b"o", b"n"))
QUESTIONS = m.Replicate, m.Hint, m.Renewal, m.Fetch, m.FetchHints, m.PutRequest, m.GetRequest


class Listed(SingleNode):
    """The member at this place of the preference list of ``NAME``, whose first three are its
    owners. It reaches those at the places ``up``. Methods name members by their places."""

    def __init__(self, place, up=(), **settings):
        ring = SingleNode(7, up=()).state.ring
        self.listed = preference_list(ring.member_ids, ring.locate(NAME)[1])
        self.questions = {}
        number = [*map(rings.node_id, range(7))].index(self.listed[place])
        super().__init__(7, number=number, up=(), **settings)
        for it in up:
            self.connect(it)

    def connect(self, place):
        self.step(e.PeerUp(self.listed[place]))
        self.receive(self.listed[place], m.Features(FEATURE_LEVEL))

    def step(self, event):
        effects = super().step(event)
        for peer, message in of(e.Send, effects):
            if type(message) in QUESTIONS and message.id:
                self.questions[self.listed.index(peer)] = message
        return effects

    def places(self, members):
        return sorted(map(self.listed.index, members))

    def answer(self, place, kind=m.Replicated, *fields):
        return self.receive(self.listed[place], kind(self.questions[place].id, *fields))

    def shows(self, place, found=b""):
        return self.answer(place, m.Fetched, [found])

    def refuses(self, place, why="no"):
        return self.answer(place, m.Refused, m.RefusedReason.NOT_READY, why)

    def keep(self, target, found):
        self.receive(self.peers[0], m.Hint(9, 1, 5000, self.listed[target], [self.row], [found]))

    def hinted(self):
        return records.decode(self.state.hints.newest_record(self.row, ()))

    def write(self, value=b"value", **fields):
        return reply(self.put(value, level=ANY, **fields) + self.durable())

    def break_hints(self, monkeypatch):
        def unreadable(key):
            raise StorageError("bad block")

        monkeypatch.setattr(self.store, "visible", unreadable)


def values(found):
    return sorted(it.value for it in found.versions)


# --- puts -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("fast_path", [True, False])
def test_with_healthy_owners_both_calls_are_strict(fast_path):
    lone = Listed(0, range(1, 7), fast_path=fast_path)
    assert lone.places(sent(m.Replicate, lone.put(level=SLOPPY))) == [1, 2]
    lone.durable()
    assert not reply(lone.answer(1)).sloppy
    (asked,) = lone.places(sent(m.Fetch, lone.get(level=SLOPPY)))
    done = reply(lone.answer(asked, m.DigestMatch))
    assert (done.sloppy, done.has_owner, lone.places(done.replicas)) == (False, True, [0, asked])
    assert sorted(lone.questions) == [1, 2]


def test_the_first_fallback_member_coordinates_and_keeps_a_hint_for_each_owner():
    lone = Listed(3, [4, 5, 6])
    hints = sent(m.Hint, lone.put(level=SLOPPY))
    assert lone.places(hints) == [4, 5]
    assert len({it.target for it in hints.values()}) == 2
    assert no_reply(lone.answer(4) + lone.answer(5)), "its own hint is not durable yet"
    done = reply(lone.durable())
    assert (done.sloppy, done.needed, lone.places(done.hinted)) == (True, 2, [0, 1, 2])
    assert lone.store.newest(lone.row) is None
    assert lone.state.counters["sloppy_writes"] == 1


def test_a_later_fallback_member_forwards_to_an_earlier_one_and_stands_in_for_that_too():
    lone = Listed(5, [4, 6])
    assert lone.places(sent(m.PutRequest, lone.put(level=ANY))) == [4]
    lone.refuses(4)
    assert reply(lone.durable()).sloppy


def test_a_fallback_member_that_reaches_an_owner_lets_that_coordinate():
    lone = Listed(4, [1, 3])
    assert lone.places(sent(m.PutRequest, lone.receive(CLIENT, put_request(level=ANY)))) == [1]
    assert not sent(m.PutRequest, lone.refuses(1))
    assert only(m.PutDone, lone.durable()).sloppy


@pytest.mark.slow
def test_a_lone_member_serves_any_but_no_quorum():
    lone = Listed(6)
    assert (
        failed(lone.put(level=SLOPPY)) == failed(lone.get(level=SLOPPY)) == FailedCode.UNAVAILABLE
    )
    assert failed(lone.put(level=ANY, sloppy=False)) == FailedCode.UNAVAILABLE
    assert not lone.state.hints.size
    lone.write()
    assert values(records.decode(reply(lone.get(level=ANY)).records[0])) == [b"value"]


def test_a_write_builds_on_all_hints_of_its_key():
    lone = Listed(3)
    lone.keep(0, OLD)
    lone.keep(2, NEW)
    lone.write(contexts=[lone.token(OLD)])
    assert values(lone.hinted()) == [b"n", b"value"]
    lone.write(b"last")
    assert values(lone.hinted()) == [b"last"]


def test_its_actor_serves_nothing_else_and_ends_with_the_delivery_of_a_hint():
    lone = Listed(3)
    lone.write()
    lone.write()
    (actor,) = lone.hinted().context
    assert actor != lone.state.dots.actor
    lone.connect(0)
    lone.after(1)
    lone.answer(0)
    lone.step(e.PeerDown(lone.listed[0]))
    lone.write()
    assert lone.hinted().versions[0].dot.actor not in (actor, lone.state.dots.actor)


@pytest.mark.parametrize("place", [0, 3])
def test_a_forged_context_writes_nothing(place):
    lone = Listed(place, [4])
    assert reply(lone.put(level=SLOPPY, contexts=[b"\x01forged"])).errors == [m.PutError.CONTEXT]
    assert not lone.state.hints.size


def test_without_an_owner_a_delete_needs_a_context_that_replaces_the_value():
    lone, other = Listed(3), Listed(4)
    other.keep(0, OLD)
    beside = other.write(contexts=[other.token(NEW)]).contexts
    only_hinted = Listed(5).write().contexts
    assert lone.write(b"", delete=True, contexts=[b"forged"]).errors == [m.PutError.CONTEXT]
    for contexts in ([], [NOTHING_SEEN], only_hinted):
        assert lone.write(b"", delete=True, contexts=contexts).code == FailedCode.NO_COPY
    assert other.write(b"", delete=True, contexts=beside).sloppy
    assert lone.write(b"", delete=True, contexts=other.write().contexts).sloppy
    joined = records.join_records(*(records.encode(it.hinted()) for it in (lone, other)))
    assert not records.live_values(joined, 0)


@pytest.mark.parametrize("delete", [False, True])
def test_a_fallback_member_replaces_the_write_of_a_receipt_but_not_its_sibling(delete):
    """The put left the replaced value as a sibling, and the delete was refused."""
    owner, lone = Listed(0), Listed(3)
    owner.write(b"unseen", contexts=[NOTHING_SEEN])
    receipt = owner.write(b"mine", contexts=[NOTHING_SEEN]).contexts
    assert lone.write(b"" if delete else b"next", delete=delete, contexts=receipt).sloppy
    joined = records.join_records(records.encode(owner.held()), records.encode(lone.hinted()))
    assert sorted(records.live_values(joined, 0)) == [b"next", b"unseen"][delete:]


@pytest.mark.parametrize("in_hint", [0, 2000, CONTEXT_ENTRIES_MAX])
def test_only_an_owner_extends_a_very_long_context(in_hint):
    """Beyond 65,535 entries, the merge of a hint raised ``struct.error``."""
    actors = [Actor(b"%08d" % it) for it in range(CONTEXT_ENTRIES_MAX)]
    held, seen = (
        record((Actor(b"o" * 8), 5, b"o"), knows=dict.fromkeys(some, 1))
        for some in (actors[:in_hint], actors[in_hint:])
    )
    lone = Listed(3, [4])
    lone.keep(0, held)
    contexts = [] if seen == OLD else [lone.token(seen)]
    done = lone.write(contexts=contexts)
    assert (done.code, lone.questions, values(lone.hinted())) == (FailedCode.NO_COPY, {}, [b"o"])
    assert str(CONTEXT_ENTRIES_MAX) in done.detail
    assert not Listed(0).write(contexts=contexts).errors


def test_a_full_hint_store_refuses_before_anything_is_sent():
    lone = Listed(3, [4], hint_bytes=10)
    done = lone.write()
    assert (done.code, done.no_room, lone.questions) == (FailedCode.UNAVAILABLE, True, {})


def test_the_next_member_takes_the_place_of_one_that_refuses():
    lone = Listed(0, [3, 4, 5])
    lone.put(level=SLOPPY)
    lone.refuses(3)
    assert lone.places(sent(m.Hint, lone.refuses(4))) == [5]
    assert failed(lone.refuses(5)) == FailedCode.INDETERMINATE


@pytest.mark.parametrize("fast_path", [True, False])
def test_a_put_passes_over_silent_owners_with_the_same_version(fast_path):
    lone = Listed(0, [1, 2, 3], fast_path=fast_path)
    lone.put(level=SLOPPY)
    lone.durable()
    assert not sent(m.Hint, lone.after(0.9))
    assert only(m.Hint, lone.after(0.11)).records == lone.questions[1].records
    lone.durable()
    assert lone.places(reply(lone.answer(3)).replicas) == [0, 3]


def test_silent_owners_are_awaited_if_nobody_can_replace_them():
    lone = Listed(0, [1])
    lone.put(level=SLOPPY)
    lone.durable()
    lone.after(1.01)
    assert not reply(lone.answer(1)).sloppy
    lone.get(level=SLOPPY)
    assert no_reply(lone.after(0.1) + lone.after(1.01))
    assert not reply(lone.answer(1, m.DigestMatch)).sloppy
    lone.put(level=SLOPPY)
    assert failed(lone.after(5)) == FailedCode.INDETERMINATE


def test_a_paused_put_goes_on_when_one_other_fallback_member_is_back():
    lone = Listed(3, [4], restart_seconds=5)
    lone.state.peers.changed_at |= dict.fromkeys(lone.listed[:3], lone.state.clock.monotonic())
    lone.put(level=SLOPPY)
    assert no_reply(lone.durable() + lone.step(e.PeerDown(lone.listed[4])) + lone.after(0.3))
    lone.connect(5)
    assert lone.places(sent(m.Hint, lone.after(0.3))) == [5]
    assert reply(lone.durable() + lone.answer(5)).sloppy


def test_one_owner_and_a_fallback_member_extend_an_expiry():
    lone = Listed(0, [3])
    lone.write(ttl_ms=1000)
    lone.step(e.Request(7, m.Touch(0, 0, 5000, SLOPPY, 60_000, NAME)))
    assert no_reply(lone.shows(3) + lone.durable())
    assert type(reply(lone.answer(3))) is m.GetDone
    for kept in (lone.store.newest(lone.row), *lone.questions[3].records):
        assert records.live_values(kept, lone.state.clock.wall_ms() + 50_000)


def renewal_for():
    """What an owner sends to a fallback member, a hybrid minute after the put."""
    owner = Listed(0, [3])
    owner.write(ttl_ms=1000)
    owner.state.hybrid.pass_by(time_at(owner.state.clock.wall_ms() + 60_000))
    owner.step(e.Request(7, m.Touch(0, 0, 5000, SLOPPY, 60_000, NAME)))
    owner.shows(3)
    return owner.questions[3]


@pytest.mark.parametrize(("promised_ms", "kind"), [(30_000, m.Replicated), (90_000, m.Refused)])
def test_a_fallback_member_keeps_an_old_version_only_if_it_was_alive_lately(promised_ms, kind):
    """After any collection of tombstones, it refused to extend all that was written before."""
    lone, renewal = Listed(3, [0]), renewal_for()
    lone.state.horizons.promise(time_at(lone.state.clock.wall_ms() + promised_ms))
    effects = lone.receive(lone.listed[0], renewal) + lone.durable()
    assert [it.id for _, it in of(e.Send, effects) if type(it) is kind] == [renewal.id]
    assert bool(lone.state.hints.size) is (kind is m.Replicated)


@pytest.mark.slow
def test_an_extension_beside_one_owner_outlives_it_but_undoes_no_delete():
    with Ring(5, partitions=1, consistency=SLOPPY, tombstone_grace=2) as ring:
        lone, *others = owners = ring.owners("kept")
        lone.batch_put({"kept": 1, "deleted": 1}, ttl=90)
        ring.advance(1)
        lone.delete("something else")
        ring.advance(30)
        ring.partition(others, [it for it in ring if it is lone or it not in owners])
        ring.advance(12)
        others[0].delete("deleted")
        assert lone.extend("kept", 900)
        assert lone.extend("deleted", 900)
        ring.crash(lone)
        ring.heal()
        ring.advance(60)
        assert (others[0].get("kept"), others[0].get("deleted")) == (1, None)


@pytest.mark.slow
def test_overloaded_owners_are_not_replaced():
    lone = Listed(0, [1])
    lone.put(level=SLOPPY)
    lone.connect(3)
    assert failed(lone.refuses(1, NotAsked.NO_CREDIT)) == FailedCode.INDETERMINATE
    lone.get(level=SLOPPY)
    assert failed(lone.refuses(1, NotAsked.NO_CREDIT)) == FailedCode.READ_FAILED
    lone = Listed(3, [0])
    lone.put(level=ANY)
    busy = lone.answer(0, m.Failed, FailedCode.OVERLOADED, 0, 0, [], "busy")
    assert failed(busy) == FailedCode.OVERLOADED


def test_a_withdrawn_owner_is_replaced_although_credit_is_short():
    """It counted as overloaded, so the put failed."""
    lone = Listed(3, [0])
    lone.state.peers.withdrawn.add(lone.listed[0])
    lone.state.load.credit.short.add(lone.listed[0])
    assert lone.write().sloppy


def test_a_put_whose_keys_move_apart_goes_on_with_their_owners():
    lone = Listed(3, [4])
    ring = lone.state.ring
    names = (row_keys.name_of(b"", b"%d" % it) for it in range(99))
    other = next(it for it in names if ring.locate(it)[0][:2] != lone.row[:2])
    before = ring.requested
    ring.requested = (ring.locate(NAME)[1],) * len(before)
    lone.put(names=[NAME, other], level=SLOPPY)
    ring.requested = before
    assert failed(lone.node.pending.restart_coordinated()) == FailedCode.INDETERMINATE
    assert failed(lone.get(NAME, other, level=SLOPPY)) == FailedCode.REGROUP


def test_a_member_that_closes_or_cannot_write_does_not_stand_in():
    lone = Listed(3)
    lone.put(level=ANY)
    assert failed(lone.durable(failing="broken")) == FailedCode.INDETERMINATE
    assert not lone.state.hints.actors
    assert failed(lone.put(level=ANY)) == FailedCode.UNAVAILABLE
    lone.step(e.Stop())
    late = e.StandIn(e.Origin(e.LOCAL, 2), put_request(level=ANY))
    assert failed(lone.step(late)) == FailedCode.UNAVAILABLE


# --- gets -----------------------------------------------------------------------------------------


def test_a_get_waits_for_the_owner_merges_the_hints_and_repairs_only_the_owner():
    lone = Listed(3, [0, 4, 5])
    assert lone.places(sent(m.FetchHints, lone.get(level=SLOPPY))) == [4]
    assert no_reply(lone.shows(4, NEW))
    effects = lone.shows(0, OLD)
    done = reply(effects)
    assert values(records.decode(done.records[0])) == [b"n", b"o"]
    assert (done.sloppy, done.has_owner, lone.places(done.replicas)) == (True, True, [0, 3, 4])
    assert lone.places(sent(m.Replicate, effects)) == [0]


def test_only_an_owner_can_say_that_a_key_is_missing():
    owner, fallback = Listed(0, [4]), Listed(3, [4])
    owner.get(level=SLOPPY)
    assert reply(owner.shows(4)).records == [b""]
    fallback.step(e.StandIn(e.Origin(e.LOCAL, 1), get_request(level=SLOPPY)))
    assert failed(fallback.shows(4)) == FailedCode.NO_COPY
    fallback.receive(CLIENT, get_request(level=SLOPPY))
    assert not only(m.GetDone, fallback.shows(4, NEW)).has_owner


def test_a_get_passes_over_silent_members():
    lone = Listed(6, range(6))
    lone.get(level=SLOPPY)
    assert not sent(m.FetchHints, lone.after(0.1))
    assert lone.places(sent(m.FetchHints, lone.after(1.01))) == [3, 4, 5]
    assert no_reply(lone.shows(3, NEW) + lone.shows(4))
    assert reply(lone.after(1.01)).records == [NEW]


def test_a_get_awaits_a_slow_owner_if_no_fallback_member_has_the_key():
    lone = Listed(3, [0, 4])
    lone.get(level=SLOPPY)
    assert no_reply(lone.shows(4) + lone.after(1.01) + lone.shows(4))
    assert no_reply(lone.shows(4) + lone.after(1.01))
    assert reply(lone.shows(0, OLD)).records == [OLD]


def test_a_get_sees_the_writes_that_owners_with_full_disks_have_refused():
    lone = Listed(6, range(6))
    lone.state.peers.full.add(lone.listed[0])
    assert not sent(m.FetchHints, lone.get(level=SLOPPY))
    lone.state.peers.full.add(lone.listed[1])
    assert lone.places(sent(m.FetchHints, lone.get(level=SLOPPY))) == [3, 4]
    assert no_reply(lone.shows(0) + lone.shows(1) + lone.shows(2) + lone.shows(3))
    assert reply(lone.shows(4, NEW)).records == [NEW]


@pytest.mark.parametrize("fast_path", [True, False])
def test_an_owner_also_asks_for_the_writes_that_full_owners_have_refused(fast_path):
    lone = Listed(0, range(1, 7), fast_path=fast_path)
    lone.state.peers.slow.clear()
    lone.state.peers.returned.clear()
    lone.state.peers.full.update(lone.listed[1:3])
    assert lone.places(sent(m.FetchHints, lone.get(level=SLOPPY))) == [3, 4]


def test_an_answered_get_does_not_spread_for_a_silent_owner():
    lone = Listed(0, range(1, 7))
    lone.state.peers.returned = dict.fromkeys(lone.listed[1:3], lone.state.clock.monotonic())
    lone.get(level=SLOPPY)
    assert not reply(lone.answer(1, m.DigestMatch)).sloppy
    assert not sent(m.FetchHints, lone.after(0.1) + lone.after(2))


def test_an_owner_that_may_have_lost_writes_calls_no_key_missing():
    lone = Listed(0, [1, 3, 4])
    lone.get(level=SLOPPY)
    lone.state.health.on_lost_record(row_keys.partition_of(lone.row))
    lone.refuses(1)
    assert failed(lone.shows(3) + lone.shows(4)) == FailedCode.NO_COPY


def test_a_fallback_member_shows_only_durable_hints_and_reports_unreadable_ones(monkeypatch):
    lone = Listed(3)
    question = m.FetchHints(1, 1, 5000, [lone.row])
    lone.keep(0, OLD)
    assert only(m.Fetched, lone.receive(CLIENT, question)).records == [b""]
    lone.durable()
    assert only(m.Fetched, lone.receive(CLIENT, question)).records == [OLD]
    lone.break_hints(monkeypatch)
    assert "bad block" in only(m.Refused, lone.receive(CLIENT, question)).detail
    assert "bad block" in str(reply(lone.get(level=ANY)).failed)


@pytest.mark.slow
def test_a_quorum_stays_in_its_region_and_any_goes_to_a_far_owner():
    with Ring(7, regions=["east"] * 4 + ["west"] * 3, partitions=1) as ring:
        owners = ring.owners("key")
        (spare,) = (it for it in ring.nodes if it not in owners)
        for owner in ring.nodes_in("east"):
            if owner is not spare:
                ring.crash(owner)
        ring.advance(12)
        with pytest.raises(Unavailable):
            spare.put("key", 1, consistency=SLOPPY)
        assert not spare.put("key", 1, consistency=ANY).sloppy
        ring.cut_off("east")
        ring.advance(5)
        assert spare.put("key", 2, consistency=ANY).sloppy


@pytest.mark.slow
def test_an_error_says_that_only_the_owners_of_one_region_were_asked():
    """It said that no owner could be reached, while three in another region were up."""
    with Ring(
        7, regions=["east"] * 5 + ["west"] * 2, n=2, partitions=1, consistency=SLOPPY
    ) as ring:
        down = [it for it in ring.nodes_in("east") if it in ring.owners("key")]
        spare = next(it for it in ring.nodes_in("east") if it not in down)
        for owner in down:
            ring.crash(owner)
        ring.advance(12)
        for call in (spare.get, spare.delete, lambda key: spare.extend(key, 60)):
            with pytest.raises(Unavailable, match=r"region 'east'.*ANY"):
                call("key")
        with pytest.raises(Unavailable, match=r"region 'east'.*QUORUM"):
            spare.put("key", 1, consistency="LOCAL_QUORUM")
        assert spare.get("key", consistency=ANY) is None


@pytest.mark.slow
def test_a_member_that_is_alone_is_advised_to_use_any():
    """The error also blamed missing data directories, though no member was left out for that."""
    with Ring(3, partitions=1, consistency=SLOPPY) as ring:
        ring.partition([ring[0]])
        ring.advance(12)
        for call in (ring[0].get, lambda key: ring[0].put(key, 1)):
            with pytest.raises(Unavailable, match="ANY") as caught:
                call("key")
            assert "data directory" not in str(caught.value)
