"""Rings with little room, or with moves that hang: changes go in steps, or say what they await."""

from dataclasses import replace
from random import Random

import pytest

from dynamokv.protocol.membership import plans
from dynamokv.protocol.membership.agreeing import progress
from dynamokv.protocol.membership.agreeing.changes import Wanted
from dynamokv.protocol.membership.agreeing.rooms import Rooms
from dynamokv.records import evictable
from dynamokv.records.keys import name_of, partition_of
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.vitals import StoreRoom
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of
from tests.testing.simulation.clusters import put, put_of

pytestmark = pytest.mark.slow

VALUE = "v" * 4000
ROOMY = 10**8


class BoundedRing(ChangingRing):
    """Each store has a limit. ``peaks`` has the largest share of it that a member has used."""

    def __init__(self, monkeypatch, count, **settings):
        plain, self.new_limit, self.peaks, self.reports = Cluster.machine, ROOMY, {}, 0

        def machine(cluster, name, **options):
            made = plain(cluster, name, **options)
            made.bytes_max = self.new_limit
            return made

        monkeypatch.setattr(Cluster, "machine", machine)
        super().__init__(count, **{"partitions": 32, **settings})
        self.cluster.watchers.append(self._watch)

    def _watch(self, process, _, effects):
        if process.bounded is not None:
            used = process.bounded.used_share
            self.peaks[process.name] = max(self.peaks.get(process.name, 0), used)
        self.reports += sum(type(getattr(it, "message", None)) is StoreRoom for it in effects)

    def load(self, counts, value=VALUE):
        """Write this number of values into each partition."""
        left, locate = dict(counts), self.members[0].state.ring.locate
        for number in range(10**6):
            partition = partition_of(locate(name_of(b"", b"large %d" % number))[0])
            if left.get(partition):
                left[partition] -= 1
                put(self.cluster, self.members[0], f"large {number}", value)
            if not any(left.values()):
                return self.cluster.run(0.1)

    def fill_to(self, share, members=None):
        """Set the limits, and let the members tell each other."""
        for member in members or self.members:
            store = member.bounded
            store.limit_bytes = int(store.used_share * store.limit_bytes / share)
        self.cluster.run(2.5)
        self.peaks.clear()

    def decide(self, step):
        """Have a record chosen, whether or not a call for it would be refused."""
        leader, epoch = self.leader(), record_of(self.leader()).epoch
        wanted = Wanted((step,), lambda record: record.epoch > epoch, None)
        core_of(leader).life.changes.want(b"test", wanted)
        self.cluster.run_until(lambda: all(record_of(it).epoch > epoch for it in self.members), 5)

    def mark(self, member, state=MemberState.LEAVING):
        self.decide(lambda record: record.marked(member.state.node_id, state))

    def has(self, member):
        return record_of(self.members[0]).member(member.state.node_id) is not None

    def changes(self):
        """As a member sees them that does not lead, by name."""
        names = {it.state.node_id.hex(): it.name for it in self.members}
        found = progress.changes(core_of(in_order(self)[1]).life)
        return {names.get(node_id, "down"): it for node_id, it in found.items()}


@pytest.fixture
def ring_of(monkeypatch):
    return lambda count, **settings: BoundedRing(monkeypatch, count, **settings)


def evenly(count=3):
    return dict.fromkeys(range(32), count)


def leave(ring, leaver, seconds=60):
    ring.mark(leaver)
    ring.members.remove(leaver)
    ring.cluster.run_until(lambda: not ring.has(leaver), seconds)


def test_a_leave_that_cannot_fit_waits_says_why_and_ends_when_there_is_room(ring_of):
    """It filled all other members, until no put succeeded."""
    ring = ring_of(4)
    ring.load(evenly())
    ring.fill_to(0.85)
    leaver = in_order(ring)[-1]
    ring.mark(leaver)
    ring.cluster.run(15)
    ring.write(8)
    change = ring.changes()[leaver.name]
    assert change["blocked_by"].startswith("waits for room at n")
    assert (change["seconds_left"], 0 < change["partitions"] < 24) == (None, True)
    assert ring.settled()
    assert max(ring.peaks.values()) < 0.96
    ring.members.remove(leaver)
    ring.fill_to(0.5)
    ring.cluster.run_until(lambda: not ring.has(leaver), 20)
    ring.check()


def test_any_member_says_at_once_who_would_lack_room(ring_of):
    ring = ring_of(4)
    ring.load(evenly())
    *staying, leaver = ring.members
    owners = (tuple(it.state.node_id for it in staying),) * 32
    after, rooms = replace(record_of(leaver), owners=owners), core_of(leaver).life.changes.rooms
    ring.fill_to(0.6)
    assert rooms.why_not(after) == ""
    ring.fill_to(0.8, staying[:1])
    assert rooms.why_not(after).count("lacks about") == 1
    assert staying[0].address in rooms.why_not(after)


def test_the_copies_of_a_lost_member_go_around_one_without_room(ring_of):
    ring = ring_of(6)
    ring.load(evenly())
    *_, small, lost = in_order(ring)
    ring.fill_to(0.94, [small])
    ring.kill(lost)
    ring.cluster.run(2)
    ring.result(ring.members[0], ring.call(ring.members[0], Management.REMOVE, lost.address))
    assert record_of(small).replicas == 3
    assert ring.peaks[small.name] < 0.95
    ring.check()


def test_a_partition_too_large_for_anyone_is_given_up_and_the_others_move(ring_of):
    ring = ring_of(4)
    leaver = in_order(ring)[-1]
    huge = next(p for p, it in enumerate(record_of(leaver).owners) if leaver.state.node_id in it)
    (taker,) = [it for it in ring.members if it.state.node_id not in record_of(it).owners[huge]]
    ring.load({**evenly(1), huge: 400}, "v" * 2000)
    ring.fill_to(0.1, [taker])
    ring.mark(leaver)
    ring.cluster.run(30)
    epoch = record_of(leaver).epoch
    ring.cluster.run(10)
    assert record_of(leaver).epoch == epoch, "the move is not tried for ever"
    change = ring.changes()[leaver.name]
    assert change["partitions"] == 1
    assert f"room at {taker.address}" in change["blocked_by"]
    assert taker.bounded.used_share < 0.2, "the stopped copy is deleted"
    ring.write(8)
    ring.members.remove(leaver)
    taker.bounded.limit_bytes = ROOMY
    ring.cluster.run_until(lambda: not ring.has(leaver), 20)


def test_a_member_keeps_its_reserve_under_a_leader_that_knows_no_room(ring_of, monkeypatch):
    monkeypatch.setattr(Rooms, "_note", lambda *_: None)
    monkeypatch.setattr(Rooms, "tell", lambda *_: [])
    ring = ring_of(4, partitions=128)
    ring.load(dict.fromkeys(range(128), 4), "v" * 500)
    ring.fill_to(0.85)
    leaver = in_order(ring)[-1]
    ring.mark(leaver)
    ring.cluster.run(8)
    assert 0.96 < max(ring.peaks.values()) < 1
    assert not ring.settled()
    ring.write(8)
    ring.members.remove(leaver)
    ring.fill_to(0.5)
    ring.cluster.run_until(lambda: not ring.has(leaver), 30)


def test_a_new_member_whose_share_does_not_fit_is_refused(ring_of):
    ring = ring_of(3)
    ring.load(evenly())
    ring.new_limit = 150_000
    newcomer = ring.start("n4")
    ring.cluster.run_until(lambda: bool(newcomer.refused), 10)
    assert "does not fit" in newcomer.refused[0]


def test_cache_entries_take_no_room(ring_of):
    ring = ring_of(4)
    entry = evictable.HEADER + bytes(4000)
    for number in range(150):
        request = put_of(f"entry {number}", "")._replace(values=[entry])
        assert type(ring.cluster.ask(ring.members[0], request)) is m.PutDone
    ring.fill_to(0.85)
    leave(ring, in_order(ring)[-1])
    ring.check()


def scattered(ring):
    """Give each partition other owners, and each member as many partitions."""
    random, members = Random(1), [it.state.node_id for it in ring.members]
    halves = [random.sample(members, 6) for _ in range(16)]
    owners = [tuple(part) for it in halves for part in (it[:3], it[3:])]
    old = record_of(ring.members[0]).owners
    moves = {p: it for p, it in enumerate(owners) if set(it) != set(old[p])}
    ring.decide(lambda record: record.begun(moves))
    ring.cluster.run_until(ring.settled, 30)
    ring.cluster.run(3)
    return record_of(ring.members[0]).owner_sets


def test_a_nearly_full_ring_regroups_in_steps(ring_of):
    """The members filled each other, although the data fitted before and afterwards."""
    ring = ring_of(6)
    sets = scattered(ring)
    ring.load(evenly())
    ring.fill_to(0.8)
    caller = in_order(ring)[-1]
    assert ring.result(caller, ring.call(caller, Management.REGROUP), 120) == {}
    assert record_of(caller).owner_sets < sets / 2
    assert max(ring.peaks.values()) < 0.96
    ring.check()


def test_a_ring_without_room_for_a_step_refuses_to_regroup(ring_of):
    ring = ring_of(6)
    scattered(ring)
    ring.load(evenly())
    ring.fill_to(0.93)
    caller, before = in_order(ring)[-1], record_of(ring.members[0])
    assert "room at n" in ring.result(caller, ring.call(caller, Management.REGROUP), 15)
    assert record_of(caller) == before


def test_a_leave_ends_although_a_move_hangs_on_a_dead_member(ring_of):
    """While one move was left, no partition that had settled meanwhile was planned again."""
    ring = ring_of(6)
    scattered(ring)
    *_, dead, leaver = in_order(ring)
    owners, others = record_of(dead).owners, [it.state.node_id for it in in_order(ring)[:4]]
    dead_id, leaver_id = dead.state.node_id, leaver.state.node_id
    hanging = next(p for p, it in enumerate(owners) if {dead_id, leaver_id}.isdisjoint(it))
    passing = next(p for p, it in enumerate(owners) if leaver_id in it and dead_id not in it)
    kept = [it for it in owners[passing] if it != leaver_id]
    taker = next(it for it in others if it not in kept)
    moves = {hanging: (*owners[hanging][:2], dead_id), passing: (leaver_id, kept[0], taker)}
    ring.kill(dead)
    ring.cluster.run(3)
    ring.members.remove(leaver)
    ring.decide(
        lambda it: it.batched(
            lambda it: it.begun(moves), lambda it: it.marked(leaver_id, MemberState.LEAVING)
        )
    )
    ring.cluster.run_until(lambda: not ring.has(leaver), 8)
    assert record_of(ring.members[0]).moves[hanging]


def change_n(ring, n):
    ring.decide(lambda record: record.with_n(n))


def test_a_raise_moves_few_partitions_at_a_time_and_shows_all_that_are_left(ring_of):
    ring = ring_of(6, partitions=128)
    change_n(ring, 6)
    began, moving, first = ring.cluster.now_ns, [], ring.changes()
    assert {(it["change"], it["partitions"]) for it in first.values()} == {
        ("taking partitions", 64)
    }
    promised = []
    while (record := record_of(ring.members[0])).replicas < 6:
        moving.append(sum(map(bool, record.moves)))
        ring.cluster.run(0.1)
        if left := next(iter(ring.changes().values()), {}).get("seconds_left"):
            promised.append((ring.cluster.now_ns - began) / 1e9 + left)
    seconds = (ring.cluster.now_ns - began) / 1e9
    assert seconds < 10
    assert 0 < max(moving) <= 16 + 6
    assert promised
    assert min(promised) > seconds / 2
    change_n(ring, 3)
    assert {it["change"] for it in ring.changes().values()} == {"dropping copies"}


def test_a_raise_goes_on_beside_a_member_that_is_down_and_names_it(ring_of):
    ring = ring_of(6)
    down = in_order(ring)[-1]
    change_n(ring, 6)
    ring.kill(down)
    ring.cluster.run_until(lambda: record_of(ring.members[0]).replicas == 5, 30)
    ring.cluster.run(5)
    assert {*ring.changes()} == {"down"}
    assert f"{down.address}, which cannot be reached" in ring.changes()["down"]["blocked_by"]
    ring.back(down)
    ring.cluster.run_until(lambda: record_of(ring.members[0]).replicas == 6, 30)
    ring.check()


def test_newcomers_to_a_ring_of_few_members_are_ready_with_a_copy_of_everything(ring_of):
    ring = ring_of(3, n=9)
    first = ring.start("n4")
    ring.cluster.run_until(lambda: first.state.ring.owns_data, 10)
    for newcomer in (first, ring.start("n5")):
        ring.cluster.run_until(lambda it=newcomer: it.ready, 30)
        assert all(newcomer.state.node_id in it for it in record_of(newcomer).owners)


def test_an_idle_ring_with_much_room_sends_no_reports(ring_of):
    ring = ring_of(4)
    ring.cluster.run(3)
    assert all(len(core_of(it).life.changes.rooms.known) == 4 for it in ring.members)
    ring.reports = 0
    ring.cluster.run(40)
    assert ring.reports == 0
    ring.fill_to(0.5)
    ring.reports = 0
    ring.cluster.run(40)
    assert ring.reports == 4 * 3


@pytest.mark.parametrize("small", [1, 2])
def test_a_leave_goes_around_small_members_as_planned(ring_of, small):
    """It was refused, because the usual placement would have given them a larger share."""
    ring = ring_of(5)
    ring.load(evenly())
    *staying, leaver = in_order(ring)
    ring.fill_to(0.92, staying[:small])
    plan = ring.result(
        staying[0], ring.call(staying[0], Management.PLAN, leaver.address, "", "", "")
    )
    assert (plan["fits"], plan["lacking_bytes"]) == (True, {})
    leave(ring, leaver)
    assert record_of(staying[0]).replicas == 3
    assert max(ring.peaks.values()) < 0.96
    # Or ``status --check`` would never pass.
    ring.cluster.run_until(lambda: not progress.changes(core_of(staying[-1]).life), 30)
    ring.check()


def test_the_refusal_of_a_full_member_follows_the_ring(ring_of):
    ring = ring_of(4, n=9)
    ring.load(evenly(1))
    ring.fill_to(1.1)
    ring.members[0].bounded.measure()
    health = ring.members[0].state.health
    assert health.memory_full.text.endswith("; or lower n below 4 with change_n")
    change_n(ring, 3)
    assert health.memory_full.text.endswith("; or add members")


def test_a_plan_looks_ahead_for_a_bounded_number_of_steps(ring_of, monkeypatch):
    monkeypatch.setattr(plans, "ROUNDS_MAX", 0)
    ring = ring_of(5)
    ring.load(evenly(1))
    small, *_, leaver = ring.members
    for share, fits in [(0.5, True), (0.92, False)]:
        ring.fill_to(share, [small])
        assert (
            ring.result(small, ring.call(small, Management.PLAN, leaver.address, "", "", ""))[
                "fits"
            ]
            is fits
        )
