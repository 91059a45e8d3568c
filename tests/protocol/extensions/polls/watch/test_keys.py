"""A member watches keys at their owners, which are played by hand."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.polls.watch import keys
from dynamokv.records import record as records
from dynamokv.records.context import token_of
from dynamokv.records.keys import name_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from dynamokv.wire.messages.polls import PollKind
from tests.protocol.open_calls import awaited
from tests.protocol.single_node import ELSE, NOW, SingleNode, of, record, sent
from tests.ring.records import renewed

V1, V2 = (record((ELSE, NOW + time, b"%d" % time)) for time in (1, 2))


class Watching(SingleNode):
    """A member of five whose application polls.

    Attributes:
        polls: by owner, its unanswered polls.
        news: the answers to the application that no test has taken.
    """

    def __init__(self, count=5):
        self.polls, self.news, self.handles, self.number = {}, [], {}, 0
        super().__init__(count, peer_level=None)
        self.key = self.name(mine=count == 3)
        self.a, self.b, *self.rest = [
            it for it in self.state.ring.locate(self.key)[1] if it != self.me
        ]

    def step(self, event):
        effects = super().step(event)
        self.news += [it.message for it in of(e.Reply, effects)]
        for peer, message in of(e.Send, effects):
            if type(message) is m.Poll:
                self.polls.setdefault(peer, []).append(message)
                self.handles |= dict(zip(message.names, message.handles, strict=True))
        for peer, message in of(e.Send, effects):
            if type(message) is m.TopologyRequest and message.id == ASKS_FEATURES:
                self.receive(peer, m.Features(FEATURE_LEVEL))
        return effects

    def poll(self, added=None, dropped=()):
        added, self.number = added or {}, self.number + 1
        fields = (7, self.number, 500, list(added), list(added.values()), list(dropped))
        self.step(e.Request(self.number, m.Poll(0, 0, 2500, PollKind.KEYS, *fields)))

    def report(self, owner, *found, held_ms=0, names=None, behind=()):
        """The owner answers its oldest poll."""
        handles = [self.handles[name] for name in names or [self.key] * len(found)]
        id = self.polls[owner].pop(0).id
        return self.receive(owner, m.News(id, held_ms, 0, handles, list(found), [], list(behind)))

    def take(self):
        """The one answer that the application has got. It polls again."""
        [news], self.news = self.news, []
        if type(news) is m.News:
            self.poll()
        return news

    def quiet(self, *owners):
        """Half a second passes, in which these owners have no news."""
        self.wait(0.4)
        for owner in owners:
            self.report(owner, held_ms=400)
        self.after(0.1)
        return self.take()


@pytest.fixture
def node():
    return watching()


def watching():
    """Two of three owners have reported ``V1``, and the application has got it."""
    node = Watching()
    node.poll({1: node.key})
    node.report(node.a, V1)
    assert not node.news
    node.report(node.b, V1)
    news = node.take()
    assert (news.handles, news.records, news.behind) == ([1], [V1], [])
    assert token_of(V1, news.seals[0]) == node.token(V1, node.key)
    return node


def test_a_write_is_shown_when_a_majority_has_it(node):
    node.report(node.a, V2)
    assert not node.news
    node.report(node.b, V2)
    assert node.take().records == [V2]


def test_a_member_counts_its_own_copy():
    node = Watching(3)
    node.poll({1: node.key})
    node.report(node.a, b"")
    assert node.take().records == [b""]
    node.report(node.a, V1)
    node.receive(
        node.a, m.Replicate(0, 1, 0, [node.state.ring.locate(node.key)[0]], [V1], m.REPAIR)
    )
    node.durable()
    assert node.take().records == [V1]


def test_quiet_owners_confirm_the_key(node):
    news = node.quiet(node.a, node.b)
    assert (news.handles, news.behind) == ([], [])
    assert 100 <= news.age_ms < 120


def test_one_owner_confirms_nothing(node):
    assert [node.quiet(node.a).behind for _ in range(3)] == [[], [], [1]]


def test_an_answer_that_is_not_complete_confirms_nothing(node):
    node.wait(0.4)
    node.report(node.b, held_ms=400, behind=[9])
    node.report(node.a, held_ms=400)
    node.after(0.1)
    assert node.take().age_ms >= 500


def test_an_owner_that_has_not_reported_the_key_does_not_confirm_it(node):
    [third] = node.rest
    assert [node.quiet(node.a, third).behind for _ in range(3)] == [[], [], [1]]


def test_an_owner_that_is_ahead_does_not_confirm_the_key_and_repairs_the_other(node):
    node.report(node.a, V2)
    assert not sent(m.Replicate, node.after(0.04))
    assert sent(m.Replicate, node.after(0.02))[node.b].records == [V2]
    assert not sent(m.Replicate, node.after(0.06))
    node.wait(0.3)
    node.report(node.a, held_ms=400)
    node.report(node.b, held_ms=400)
    node.after(0.1)
    assert node.take().behind == [1]


def test_a_collected_tombstone_leaves_an_absent_key(node):
    node.report(node.a, b"")
    node.report(node.b, b"")
    assert node.take().records == [b""]


def test_a_value_does_not_return_from_the_last_report_of_a_silent_owner(node):
    [third] = node.rest
    node.wait(0.4)
    node.report(node.b, b"", held_ms=400)
    node.report(third, b"", held_ms=400)
    assert node.take().records == [b""]
    node.report(third, V2)
    node.report(node.b, b"")
    node.report(node.b, V2)
    assert node.take().records == [V2]


def test_an_earlier_state_is_shown_once_a_majority_that_lost_a_write_confirms_it(node):
    node.wait(0.4)
    for owner in (node.a, node.b):
        node.report(owner, V2, held_ms=400)
    assert node.take().records == [V2]
    node.wait(0.01)
    for owner in (node.a, node.b):
        node.receive(
            owner,
            m.News(node.polls[owner].pop(0).id, 0, 50, [node.handles[node.key]], [V1], [], []),
        )
    assert not node.news
    for owner in (node.a, node.b):
        node.report(owner)
    node.after(0.05)
    assert node.take().records == [V1]


@pytest.mark.parametrize("third", ["down", "silent"])
def test_a_busy_key_is_shown_and_confirmed_though_two_owners_never_report_the_same(node, third):
    if third == "silent":
        node.report(*node.rest, V1)
    shown = []
    for time in range(2, 30):
        node.wait(0.05)
        node.report(
            (node.a, node.b)[time % 2], record((ELSE, NOW + time, b"%02d" % time)), held_ms=50
        )
        while node.news:
            news = node.take()
            shown += [records.live_values(it, 0)[0] for it in news.records]
    assert shown == sorted(shown)
    assert shown[-1] >= b"27"
    assert not news.behind


def test_a_sample_is_not_shown_after_a_state_that_it_lacks(node):
    [third] = node.rest
    one, other = (
        record((actor, NOW, b"x"), knows={ELSE: NOW + 1}) for actor in (b"1" * 8, b"2" * 8)
    )
    node.report(node.a, V2)
    node.report(node.a, one)
    node.report(third, other)
    node.report(node.b, other)
    assert node.take().records == [other]
    node.report(node.b, records.join_records(other, records.join_records(one, V2)))
    assert not node.news


def test_a_new_subscriber_waits_for_reports_from_after_its_arrival(node):
    node.wait(0.1)
    node.poll({2: node.key, 3: node.key})
    node.news.clear()
    node.report(node.a, V1)
    node.report(node.b, V1)
    assert not node.news
    node.poll(dropped=[3])
    assert node.news.pop().behind == [2, 3]
    node.report(node.a, V1)
    node.report(node.b, V1)
    assert node.take().handles == [2]
    node.poll(dropped=[1])
    node.news.clear()
    node.report(node.a, V2)
    node.report(node.b, V2)
    assert node.take().handles == [2]


@pytest.mark.parametrize(
    "fault",
    [
        lambda node: node.receive(node.a, m.Failed.because(node.polls[node.a][0].id, 7, "")),
        lambda node: node.report(node.a, b"no record"),
        lambda node: (node.step(e.PeerDown(node.a)), node.step(e.PeerUp(node.a))),
        lambda node: node.after(2.5),
    ],
)
def test_a_session_at_an_owner_begins_again_after_a_failure(node, fault):
    session = node.polls[node.a][0].session
    fault(node)
    node.polls.clear()
    node.after(0.1)
    [again] = node.polls[node.a]
    assert (again.number, again.names) == (1, [node.key])
    assert again.session != session


def test_an_answer_from_another_member_does_not_count(node):
    id = node.polls[node.a][0].id
    node.receive(node.b, m.News(id, 0, 0, [node.handles[node.key]], [V2], [], []))
    node.report(node.b, V2)
    assert not node.news


def test_new_owners_of_partitions_begin_all_sessions_again(node):
    node.polls.clear()
    node.learn(renewed(node.topology))
    assert [(it.number, it.version) for it in node.polls[node.a]] == [(1, node.state.ring.version)]


def test_nothing_is_left_of_a_key_without_subscribers(node):
    node.poll(dropped=[1])
    node.report(node.a, V2)
    assert [len(poll.dropped) for poll in node.polls[node.a]] == [1]
    node.report(node.a)
    assert not node.polls[node.a]
    for _ in range(3):
        node.after(3.0)
    assert not node.node.polls.active
    assert not {it.id for polls in node.polls.values() for it in polls} & awaited(node.state)


def test_large_states_take_several_answers(node):
    names = [name_of(b"", b"%d" % number) for number in range(999)]
    groups = node.state.ring.locate(node.key)[1]
    names = [it for it in names if node.state.ring.locate(it)[1] == groups and it != node.key][:2]
    node.poll({2: names[0], 3: names[1]})
    node.news.clear()
    large = record((ELSE, NOW, bytes(limits.FRAME_BYTES_TARGET)))
    for owner in (node.a, node.b):
        node.report(owner)
        node.report(owner, large, large, names=names)
    assert [(it.handles, it.behind) for it in (node.take(), node.take())] == [([2], [3]), ([3], [])]
    node.poll(dropped=[2])


def test_a_member_whose_watched_keys_are_too_large_takes_no_more(node, monkeypatch):
    monkeypatch.setattr(keys, "WATCHED_BYTES_MAX", len(V1) - 1)
    node.poll({2: node.key})
    assert node.take().code == m.FailedCode.OVERLOADED


def test_a_subscriber_whose_first_reports_are_dated_before_it_starts_with_the_next_answers():
    node = Watching()
    node.wait(1.0)
    node.poll({1: node.key})
    for owner in (node.a, node.b):
        id, handle = node.polls[owner].pop(0).id, node.handles[node.key]
        node.receive(owner, m.News(id, 0, 2, [handle], [V1], [], []))
    assert not node.news
    assert node.quiet(node.a, node.b).records == [V1]


@pytest.mark.parametrize("kind", [PollKind.KEYS, PollKind.CHANNELS])
def test_a_subscription_begins_at_once_although_time_passes_within_a_step(kind, monkeypatch):
    """The member's poll to itself arrived after the step had read the clock. The answer was then
    dated before the subscription, which never began."""
    node = SingleNode(1)
    deliver = node.node.polls._deliver
    monkeypatch.setattr(node.node.polls, "_deliver", lambda it: node.wait(0.005) or deliver(it))
    poll = m.Poll(0, 0, 2500, kind, 7, 1, 500, [1], [name_of(b"", b"key")], [])
    [reply] = of(e.Reply, node.step(e.Request(1, poll)))
    assert reply.message.handles == [1]
