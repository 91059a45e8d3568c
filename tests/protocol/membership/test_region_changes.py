"""Naming, joining and dropping regions, with whole members in virtual time."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.leaving.region_drops import NOTICE_SECONDS
from dynamokv.ring.record_codec import decode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import NAMES_LEVEL
from dynamokv.wire.messages.regions import DropRegion
from tests.protocol.single_node import get_request, of, put_request

LOCAL_QUORUM = 254


def drop_request(name, *, accept_loss):
    return m.ManageRequest(0, 0, 60_000, m.Management.DROP_REGION, [name], 0, accept_loss)


class Site:
    """A ring of two members for each of these regions, with two copies in each."""

    def __init__(self, *regions, n=2, **settings):
        self.cluster, self.refusals = Cluster(1, memory=True), {}
        self.settings = {"seeds": ("n1:1",), "n": n, "partitions": 2, **settings}
        self.reports = []
        self.cluster.watchers.append(self._note_refusals)
        self.members, self.tickets = [], 1 << 30
        for region in regions:
            for _ in range(n):
                self.add(region)
        self.cluster.run(5)

    def _note_refusals(self, process, event, effects):
        self.reports += [it.text for it in of(e.Report, effects)]
        for refusal in of(e.JoinFailed, effects):
            self.refusals[process.name] = refusal.text

    def add(self, region):
        name = f"n{len(self.members) + 1}"
        self.members.append(self.cluster.member(name, region=region, **self.settings))
        self.cluster.run(3)
        return self.members[-1]

    def restart(self, at, **settings):
        self.members[at] = self.cluster.start(self.cluster.stop(self.members[at]), **settings)
        self.cluster.run(5)
        return self.members[at]

    @property
    def record(self):
        running = [
            it.state.ring.topology for it in self.members if it.alive and it.state.ring.topology
        ]
        return max(running, key=lambda it: it.epoch)

    def region_of(self, member):
        return self.record.region_of[member.state.node_id]

    def cut(self, *members, seconds=3):
        side = [it.address for it in members]
        self.cluster.network.partition(
            side, [it.address for it in self.members if it not in members]
        )
        self.cluster.run(seconds)

    def manage(self, member, request):
        self.tickets -= 1
        member.do(lambda: member.executor.step(e.Manage(self.tickets, request)))
        self.cluster.run_until(lambda: self.tickets in member.replies, 60)
        return member.replies[self.tickets]

    def drop(self, member, name, *, accept_loss=False):
        answer = self.manage(member, drop_request(name, accept_loss=accept_loss))
        return answer.detail if type(answer) is m.Failed else ""


# --- names ----------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(("first", "old"), [(0, ""), (1, "west")])
def test_a_region_is_renamed_when_all_its_members_agree_and_nothing_moves(first, old):
    """One restart with a misspelt name renamed the region, and its clients failed."""
    site = Site(old)
    before = site.record
    assert site.restart(first, region="ue").ready
    assert site.restart(1 - first, region="eu").ready
    assert site.record == before
    assert sum("region='ue'" in text for text in site.reports) == 1
    site.restart(first, region="eu")
    assert site.record.regions == ("eu",)
    assert (site.record.owners, site.record.versions) == (before.owners, before.versions)


@pytest.mark.slow
def test_a_name_that_was_taken_back_does_not_count():
    site = Site("eu")
    for at in (0, 1, 0):
        site.restart(at, region="us")
        assert site.record.regions == ("eu",)
        site.restart(at, region="eu")


@pytest.mark.slow
def test_a_newcomer_without_a_name_is_in_the_first_region_or_refused():
    site = Site("eu")
    assert site.region_of(site.add("")) == "eu"
    site.add("us"), site.add("us")
    assert "set region to one of 'eu', 'us'" in site.refusals[site.add("").name]


@pytest.mark.slow
def test_an_owner_cannot_start_in_another_region_but_a_misspelt_name_can_be_corrected():
    site = Site("eu", "us")
    site.add("su")
    assert site.region_of(site.restart(4, region="us")) == "us"
    site.restart(3, region="eu")
    assert "holds copies for the region 'us'" in site.refusals["n4"]


@pytest.mark.slow
def test_a_region_beyond_nine_copies_is_refused():
    site = Site("eu", n=5)
    assert "at most 9 copies" in site.refusals[site.add("us").name]


# --- cuts and drops -------------------------------------------------------------------------------


@pytest.mark.slow
def test_nobody_is_advised_to_remove_the_members_of_a_region_that_is_cut_off():
    """Without remove_after, the status said of each to start it, or to remove it."""
    site = Site("eu", "us", n=1)
    site.cut(site.members[1])
    [why] = site.members[0].core.life.changes.removals.status().values()
    assert "may only be cut off" in why


@pytest.mark.slow
def test_a_call_that_a_cut_refuses_names_the_level_that_works():
    site = Site("eu", "us", n=1)
    far = site.members[1]
    site.cut(far)
    site.cluster.run(10)
    assert "LOCAL_QUORUM" in site.cluster.ask(far, put_request()).detail
    assert type(site.cluster.ask(far, put_request(level=LOCAL_QUORUM))) is m.PutDone


@pytest.mark.slow
def test_local_quorum_says_why_a_new_region_does_not_serve_yet():
    """While the region copied, a get failed with "needed 1, got 1", and blamed the setting."""
    site = Site("eu")
    cluster, us = site.cluster, site.add("us")

    def assert_refused(cause):
        for request in (get_request, put_request):
            failed = cluster.ask(us, request(level=LOCAL_QUORUM, version=us.state.ring.version))
            assert failed.got < failed.needed
            assert cause in failed.detail
        assert type(cluster.ask(us, put_request(version=us.state.ring.version))) is m.PutDone

    assert_refused("start n=2 members")
    cluster.member("n4", region="us", **site.settings)
    cluster.run_until(
        lambda: all(us.state.node_id in us.state.ring.replicas(it) for it in (0, 1)), 10
    )
    assert_refused("still copying")


@pytest.mark.slow
def test_a_member_hands_over_within_its_region_and_the_last_one_keeps_its_data():
    site = Site("eu", "us")
    answers = [
        site.manage(it, m.ManageRequest(0, 0, 60_000, m.Management.HAND_OVER, [it.address]))
        for it in site.members[2:]
    ]
    assert [type(it) for it in answers] == [m.StatusReply, m.Failed]
    assert "of its region" in answers[1].detail
    assert {*site.record.by_region(site.record.owners[0])["us"]} == {site.members[3].state.node_id}


@pytest.mark.slow
def test_remove_after_spares_a_region_that_is_cut_off():
    site = Site("eu", "us", "ap", remove_after=2.0)
    site.add("ap")
    before, far = site.record, site.members[4:]
    site.cut(*far)
    site.cluster.run(10)
    assert (site.record.members, site.record.owners) == (before.members, before.owners)
    why = site.members[0].core.life.changes.removals.status()
    assert all("may only be cut off" in why[it.state.node_id.hex()] for it in far)


@pytest.mark.slow
@pytest.mark.parametrize(("is_owner", "durable"), [(False, True), (False, False), (True, True)])
def test_a_cut_of_half_a_region_removes_no_member_and_moves_nothing(is_owner, durable):
    """The ring could spare the member that owns nothing, and copy the other one's partition."""
    site = Site("eu", "us", n=1, partitions=1, remove_after=2.0, durable=durable)
    for region in ("eu", "eu", "us"):
        site.add(region)
    before, far = site.record, [it for it in site.members if site.region_of(it) == "us"]
    [silent] = [it for it in far if (it.state.node_id in before.owners[0]) == is_owner]
    site.cut(silent)
    site.cluster.run(12)
    after = site.record
    assert (after.members, after.owners, after.moves) == (before.members, before.owners, (None,))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "caller"), [("us", 0), ("eu", 2)])
def test_a_dropped_region_leaves_behind_the_writes_that_only_it_had(name, caller):
    site = Site("eu", "us", hint_bytes=1, hint_bytes_per_target=1)
    cluster = site.cluster
    leaving = [it for it in site.members if site.region_of(it) == name]
    site.cut(*leaving)
    assert type(cluster.ask(leaving[0], put_request(level=LOCAL_QUORUM))) is m.PutDone
    assert "cannot be reached" in site.drop(site.members[caller], name)
    cluster.network.heal()
    cluster.run(0.5)
    assert site.drop(site.members[caller], name) == ""
    assert name not in site.record.region_of.values()
    assert cluster.ask(site.members[caller], get_request(level=255)).records != [b""]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "caller"), [("us", 0), ("eu", 2)])
def test_a_lost_region_is_given_up_if_the_loss_is_accepted(name, caller):
    site = Site("eu", "us")
    for member in [it for it in site.members if site.region_of(it) == name]:
        site.cluster.kill(member)
    site.cluster.run(3)
    assert "accept_loss" in site.drop(site.members[caller], name)
    assert site.drop(site.members[caller], name, accept_loss=True) == ""
    site.cluster.run(10)
    assert name not in site.record.regions
    assert type(site.cluster.ask(site.members[caller], put_request(level=255))) is m.PutDone


@pytest.mark.slow
@pytest.mark.parametrize(("name", "caller"), [("us", 0), ("eu", 2)])
def test_a_region_that_was_lost_a_moment_ago_is_given_up_too(name, caller):
    """Its members still counted as up, so the call waited for them forever."""
    site = Site("eu", "us")
    site.cut(*site.members[2:], seconds=0)
    first = site.manage(site.members[caller], drop_request(name, accept_loss=True))
    assert first.code == m.FailedCode.INDETERMINATE, "a refusal would deny the drop that has begun"
    assert site.drop(site.members[caller], name, accept_loss=True) == ""
    site.cluster.run(10)
    assert name not in site.members[caller].state.ring.topology.regions
    assert type(site.cluster.ask(site.members[caller], put_request(level=255))) is m.PutDone


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [True, False])
def test_a_region_whose_members_are_noticed_one_by_one_is_given_up_only_if_all_are_lost(is_lost):
    """The drop was refused while the last member of a lost region still counted as up."""
    site = Site("eu", "us", n=3)
    caller, request = site.members[0], drop_request("us", accept_loss=True)
    for member in site.members[3:5]:
        site.cluster.kill(member)
    site.cluster.run(1)
    if is_lost:
        site.cut(site.members[5], seconds=0)
    assert site.manage(caller, request).code == m.FailedCode.INDETERMINATE
    assert "most members" in site.drop(caller, "us")
    site.cluster.run(NOTICE_SECONDS)
    answer = site.manage(caller, request)
    assert type(answer) is m.StatusReply if is_lost else answer.code == m.FailedCode.USAGE
    assert ("us" in caller.state.ring.topology.regions) != is_lost


@pytest.mark.slow
def test_a_client_that_was_there_before_its_region_is_served_by_it():
    """It refused its calls by its own topology, so no member told it of a newer one."""
    site = Site("eu")
    client = site.cluster.client("client", "n1:1", region="us")
    site.cluster.run(3)
    assert type(site.cluster.ask(client, put_request(level=LOCAL_QUORUM))) is m.Failed
    site.add("us")
    site.add("us")
    site.cluster.run(20)
    assert type(site.cluster.ask(client, put_request(level=LOCAL_QUORUM))) is m.PutDone


@pytest.mark.slow
def test_a_cut_long_after_the_call_gives_no_region_up():
    site = Site("eu", "us")
    caller, request = site.members[0], drop_request("us", accept_loss=True)
    site.cluster.kill(site.members[1])  # the drop waits for this owner
    caller.do(lambda: caller.executor.step(e.Manage(1, request)))
    site.cluster.run(NOTICE_SECONDS + 2)
    site.cut(*site.members[2:], seconds=NOTICE_SECONDS + 2)
    assert 1 not in caller.replies
    assert "us" in site.record.regions


@pytest.mark.slow
def test_what_cannot_be_dropped_says_why():
    site = Site("eu")
    assert "the regions are 'eu'" in site.drop(site.members[0], "us")
    assert "call a member of another region" in site.drop(site.members[0], "eu")
    assert "no other region has a copy" in site.drop(site.add("us"), "eu")
    stranger = site.members[0].core.step(e.Received(b"stranger", DropRegion(1, "us")))
    assert (stranger, site.members[0].core.life.changes.wanted) == ([], {})


@pytest.mark.slow
def test_a_plan_counts_the_copies_of_a_new_region():
    site = Site("eu")
    request = m.ManageRequest(0, 0, 5000, m.Management.PLAN, m.PlanOptions("us").words(), 2)
    plan = codec.decode(site.manage(site.members[0], request).document)
    assert plan["copies"] == {"newcomer 1": 2, "newcomer 2": 2}


@pytest.mark.slow
def test_a_drop_that_a_cut_interrupts_ends_after_it():
    site = Site("eu", "us")
    caller, cluster = site.members[0], site.cluster
    request = m.ManageRequest(0, 0, 60_000, m.Management.DROP_REGION, ["us"])
    caller.do(lambda: caller.executor.step(e.Manage(7, request)))
    cluster.run_until(lambda: caller.state.ring.topology.is_dropping("us"))
    site.cut(*site.members[2:])
    assert (7 in caller.replies, site.record.regions) == (False, ("eu", "us"))
    cluster.network.heal()
    cluster.run_until(lambda: 7 in caller.replies)
    assert (type(caller.replies[7]), caller.state.ring.topology.regions) == (m.StatusReply, ("eu",))


def test_a_process_without_a_place_has_no_entry_to_correct():
    move = Cluster(memory=True).member("n1", seeds=("n0:1",), region="eu").core.life.move
    assert (move.correction, move.tick()) == (None, [])


@pytest.mark.slow
def test_a_client_gets_the_owners_of_all_regions():
    site = Site("eu", "us", n=1)
    [reply] = site.members[0].core.receive(b"client", m.TopologyRequest(NAMES_LEVEL, "dynamokv"))
    shown = decode(reply.message.topology)
    assert (shown.regions, shown.n) == (("eu", "us"), 1)
    assert (shown.owners, shown.versions) == (site.record.owners, site.record.versions)
