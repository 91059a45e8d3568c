"""A member that started from an older copy of its data directory counted in quorums as if nothing
had happened."""

from dataclasses import replace
from itertools import count

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.get import RETRY_SECONDS
from dynamokv.protocol.repair.recovery.catching_up import doubt_status
from dynamokv.protocol.repair.recovery.stale_disk import GRACE_SECONDS
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records.keys import marks_row
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from dynamokv.wire.messages.marks import Mark, Marked
from tests.protocol.repair.recovery.forgetful_ring import GOLDEN_MARKS, NAME, ForgetfulRing
from tests.protocol.single_node import ACTOR, CLIENT, SingleNode, of, only, reply, request_id, sent
from tests.ring import rings
from tests.ring.records import ring_record

# --- whole rings ----------------------------------------------------------------------------------


def go_back(ring, copy):
    ring.write_without_n3()
    ring.cluster.machines["n1"].restore(copy)
    ring.start("n1", "n3", seconds=3.0)


@pytest.mark.slow
def test_a_copy_of_a_stopped_member_is_noticed():
    ring = ForgetfulRing()
    ring.stop("n1")
    copy = ring.cluster.machines["n1"].snapshot()
    ring.start("n1")
    go_back(ring, copy)
    assert "older" in doubt_status(ring["n1"].state)["because"]
    assert (ring.get("n3"), ring.incr("n3"), ring.incr("n1")) == (None, None, None)
    ring.restart("n1")
    assert ring.in_doubt() == ["n1"]
    ring.start("n2", seconds=5.0)
    assert (ring.in_doubt(), ring.incr("n1")) == ([], 4)


@pytest.mark.slow
def test_a_copy_of_a_running_member_is_noticed():
    ring = ForgetfulRing()
    ring.cluster.run(2.0)
    copy = ring.cluster.machines["n1"].snapshot()
    ring.put("n2", b"later than the copy")
    ring.cluster.run(1.1)
    go_back(ring, copy)
    assert ring.in_doubt() == ["n1"]


@pytest.mark.slow
def test_restarts_without_witnesses_do_not_hide_a_copy():
    ring = ForgetfulRing()
    copy = ring.cluster.machines["n1"].snapshot()
    ring.restart("n1")
    ring.write_without_n3()
    ring.cluster.machines["n1"].restore(copy)
    ring.start("n1")
    for _ in range(5):
        ring.put("n1", b"alone", level=1)
        ring.restart("n1")
    ring.start("n3")
    assert ring.in_doubt() == ["n1"]


@pytest.mark.slow
def test_kills_and_power_cuts_raise_no_doubt():
    ring = ForgetfulRing()
    for number, end in enumerate((ring.cluster.kill, ring.cluster.power_cut) * 2):
        ring.stop("n3")
        assert ring.incr("n2") == number + 1
        end(ring["n1"])
        ring.start("n1", "n3", seconds=1.5)
        assert ring["n1"].state.counters["doubts"] == 0


@pytest.mark.slow
def test_marks_rest_while_nothing_is_written():
    ring = ForgetfulRing()
    ring.cluster.run(3.0)
    marks = ring["n1"].core.stale_disk.high_water.values()
    before = [mark.told for mark in marks]
    ring.cluster.run(10.0)
    assert [mark.told for mark in marks] == before != []


# --- one member, whose peers are played by hand ---------------------------------------------------


class Restarted(SingleNode):
    """It has asked its two witnesses for their releases."""

    def __init__(self, **settings):
        super().__init__(has_witnesses=True, peer_level=None, **settings)
        self.run = self.state.load.queue_delay.run_id
        self.ids = count(1)

    def answer(self, peer, mark=0, **fields):
        self.receive(peer, m.Features(FEATURE_LEVEL))
        return self.receive(peer, Marked(self.run, mark, self.state.ring.epoch)._replace(**fields))

    def fetch(self, peer):
        return self.receive(
            peer, m.Fetch(next(self.ids), self.state.ring.version, 999, [self.row], [])
        )


def test_no_request_overtakes_the_answer_of_a_witness():
    lone = Restarted()
    lone.answer(lone.peers[1])
    lone.after(GRACE_SECONDS)
    assert lone.fetch(lone.peers[0]) == []
    assert "in doubt" in only(m.Refused, lone.answer(lone.peers[0], mark=7)).detail
    assert lone.state.health.doubt.cause is DoubtCause.OLDER_COPY


def test_an_own_read_begins_again_without_the_own_copy():
    lone = Restarted()
    [(asked, question)] = sent(m.Fetch, lone.get()).items()
    assert lone.receive(asked, m.DigestMatch(question.id)) == []
    again = lone.answer(asked, mark=7)
    assert len(sent(m.Fetch, again)) == 2
    assert not of(e.Reply, lone.answer(*set(lone.peers) - {asked}))


def test_an_own_put_no_longer_counts_the_own_copy():
    lone = Restarted()
    lone.put()
    id = request_id(lone.answer(lone.peers[0], mark=7))
    lone.answer(lone.peers[1])
    lone.put(ticket=2)
    lone.answer(lone.peers[1], mark=9)
    id = max(lone.node.pending.by_ticket[1], id)
    lone.durable()
    assert not of(e.Reply, lone.receive(lone.peers[0], m.Replicated(id)))
    assert reply(lone.receive(lone.peers[1], m.Replicated(id))).replicas == lone.peers


@pytest.mark.parametrize("answers", [0, 1, 2])
def test_the_old_actor_id_is_used_only_after_all_witnesses_have_answered(answers):
    """A put right after the start from an older copy erased a write of the run in between."""
    lone = Restarted()
    for peer in lone.peers[:answers]:
        lone.answer(peer)
    if answers == 1:
        lone.step(e.PeerDown(lone.peers[1]))
        lone.after(GRACE_SECONDS)
    lone.put()
    assert (ACTOR in lone.held().context) == (answers == 2)


def test_a_question_is_repeated_when_the_way_back_opens():
    lone = Restarted()
    assert only(m.TopologyRequest, lone.receive(lone.peers[0], m.Identify(0))).id == ASKS_FEATURES


def test_for_a_moment_requests_wait_for_all_witnesses():
    """The one that has answered may have been away when the copy was made."""
    lone = Restarted()
    lone.answer(lone.peers[0])
    assert lone.fetch(lone.peers[0]) == []
    assert sent(m.Fetched, lone.fetch(CLIENT))
    assert sent(m.Fetched, lone.after(GRACE_SECONDS))


@pytest.mark.slow
def test_a_read_at_one_does_not_overtake_the_news_of_an_older_copy():
    ring = ForgetfulRing()
    copy = ring.cluster.machines["n1"].snapshot()
    ring.restart("n1")
    assert type(ring.put("n1", b"everywhere", level=Consistency.ALL)) is m.PutDone
    ring.stop("n1")
    ring.cluster.machines["n1"].restore(copy)
    ring.start("n1", seconds=0.0)
    assert ring["n1"].state.read_here(NAME) is None
    assert ring.get("n1", level=Consistency.ONE) == [b"everywhere"]


@pytest.mark.parametrize(("answers", "seconds"), [(2, RETRY_SECONDS), (1, GRACE_SECONDS)])
def test_a_read_at_one_waits_until_all_witnesses_have_answered_or_had_their_time(answers, seconds):
    lone = Restarted()
    effects = lone.get(level=Consistency.ONE) + lone.after(RETRY_SECONDS)
    for peer in lone.peers[:answers]:
        effects += lone.answer(peer)
    assert not of(e.Reply, effects)
    effects = lone.after(seconds) + lone.after(RETRY_SECONDS)
    assert reply(effects).replicas == [lone.state.node_id]
    assert lone.state.read_here(NAME) == b""


def test_a_read_at_one_waits_for_witnesses_no_longer_than_its_timeout():
    lone = Restarted()
    lone.get(level=Consistency.ONE, budget_ms=100)
    failed = reply(lone.after(0.1))
    assert failed.code == m.FailedCode.READ_FAILED
    assert "just started" in str(failed)


@pytest.mark.parametrize("fields", [{"run": 1}, {"epoch": 99}])
def test_an_answer_to_another_run_or_under_a_later_topology_does_not_count(fields):
    lone = Restarted()
    lone.answer(lone.peers[0], **fields)
    assert lone.peers[0] in lone.state.peers.unheard
    assert sent(Mark, lone.after(1.0))[lone.peers[0]].mark == 0


def test_a_mark_is_sent_only_when_it_is_stored():
    lone = Restarted()
    lone.receive(lone.peers[0], m.Features(FEATURE_LEVEL))
    assert not sent(Mark, lone.receive(lone.peers[0], Marked(lone.run, 0, lone.state.ring.epoch)))
    assert not sent(Mark, lone.durable(failing="full"))
    lone.after(1.0)
    assert only(Mark, lone.durable()).mark == 2


def test_a_witness_remembers_the_highest_mark():
    lone, peer = SingleNode(), rings.member(1).node_id
    for mark, in_doubt in ((5, True), (3, False)):
        lone.receive(peer, Mark(77, mark, in_doubt))
        assert only(Marked, lone.durable()) == Marked(77, 5, lone.state.ring.epoch)
    assert lone.state.peers.in_doubt == {peer}
    assert lone.store.rows[marks_row(peer)] == bytes.fromhex(GOLDEN_MARKS)
    assert only(Marked, lone.receive(CLIENT, Mark(77, 9, False))).mark == 0
    assert marks_row(CLIENT) not in lone.store.rows


def test_a_former_member_is_forgotten():
    lone = Restarted(count=4)
    gone = rings.member(3).node_id
    lone.receive(gone, Mark(77, 5, True))
    lone.learn(replace(ring_record(3, n=3, partitions=8), epoch=9))
    lone.after(1.0)
    lone.durable()
    assert gone not in {*lone.state.peers.unheard, *lone.state.peers.in_doubt}
    assert marks_row(gone) not in lone.store.rows


def test_a_damaged_mark_is_called_damage():
    lone = Restarted()
    lone.store.disk.damaged.add(marks_row(lone.peers[0]))
    lone.answer(lone.peers[0], mark=7)
    assert (len(lone.state.health.doubt.partitions), lone.state.health.doubt.cause) == (
        8,
        DoubtCause.DAMAGE,
    )


def test_waiting_messages_are_bounded_and_end_with_their_link(monkeypatch):
    monkeypatch.setattr("dynamokv.limits.PARKED_MAX", 2)
    lone = Restarted()
    for _ in range(3):
        lone.fetch(lone.peers[0])
    assert lone.state.counters["parked_dropped"] == 1
    lone.step(e.PeerDown(lone.peers[0]))
    lone.step(e.PeerUp(lone.peers[0]))
    assert not sent(m.Fetched, lone.answer(lone.peers[0]) + lone.answer(lone.peers[1]))
