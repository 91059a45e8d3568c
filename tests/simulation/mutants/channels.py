"""Mutants of channels.

Those that the checker of channels can see are hunted in runs with many subscribers. The others
need a full queue, a mixed ring or two faults at one moment: they have a test.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import pytest

from dynamokv.api.feeds.channels import _Channel
from dynamokv.api.feeds.inbox import Inbox
from dynamokv.protocol.channels.owner import OwnedChannels
from dynamokv.protocol.channels.publisher import ChannelPublisher, owners_in_order
from dynamokv.protocol.channels.queues import QueuedSessions
from dynamokv.protocol.channels.subscribers import SubscribedChannels
from dynamokv.testing import Ring
from tests.api import test_channels
from tests.protocol.channels import test_owner, test_publisher, test_subscribers
from tests.simulation import test_channels_in_moves as in_moves
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play
from tests.simulation.mutants.patch import Edit, Mutant, Trial, shown_by


def messages_under_faults(seed: int) -> tuple[str, list[str]]:
    """How many messages were marked under cuts and pauses, and what is wrong."""
    plan = Plan(
        seed=seed,
        members=4,
        clients=2,
        subscribers=6,
        operations_per_second=1.0,
        families=(("partition", 2.0), ("one-way cut", 2.0), ("pause", 2.0), ("very late", 1.0)),
        aftermath=False,
    )
    outcome = play(plan)
    return f"{outcome.happened['marked messages']} marks", [*map(str, outcome.findings)]


def _with(make: Callable[[], Any], test: Callable[..., None], *arguments: Any) -> Trial:
    """A test whose first argument is made anew. ``pytest.MonkeyPatch`` stands for that fixture."""

    def run() -> None:
        with pytest.MonkeyPatch.context() as patch:
            test(make(), *[patch if it is pytest.MonkeyPatch else it for it in arguments])

    run.__name__ = test.__name__
    return shown_by(run)


def _serving(test: Callable[..., None]) -> Trial:
    return _with(test_subscribers.standing, test)


def _a_late_owner_leaves(seed: int) -> tuple[str, list[str]]:
    test = in_moves.test_an_owner_that_learns_late_of_its_move_loses_no_message_without_a_mark
    return shown_by(test, seed)(seed)


def _ring() -> Ring:
    return Ring(3)


CHANNELS: Final = (
    Mutant(
        "a repeated message is delivered again",
        "a message arrives at most once",
        (Edit(_Channel._in_order, "number > last:", "number >= last:"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "an overtaken message is delivered",
        "the messages of a publisher keep their order",
        (Edit(_Channel._in_order, "number > last:", "number != last:"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "a broken chain of numbers leaves no mark",
        "a gap between two messages of a publisher is marked on the second",
        (Edit(_Channel._in_order, "previous > last or ", ""),),
        trial=messages_under_faults,
    ),
    Mutant(
        "the first message that arrives of a publisher is never marked",
        "a loss is marked at the latest on the next message of its publisher",
        (Edit(_Channel._in_order, "if went_elsewhere and", "if False and"),),
        trial=_with(
            _ring, test_channels.test_a_lost_first_message_is_marked_on_the_next_of_its_publisher
        ),
    ),
    Mutant(
        "an owner remembers no message",
        "a message from just before a subscription is no loss",
        (Edit(OwnedChannels.fan_out, "publish.number] = now", "publish.number] = -1e9"),),
        trial=_with(
            _ring,
            test_channels.test_a_message_from_before_the_subscription_is_no_loss,
            *(pytest.MonkeyPatch, False),
        ),
    ),
    Mutant(
        "an owner that leaves takes messages to the end",
        "a message goes to an owner that subscribers keep",
        (Edit(owners_in_order, "len(groups) > 1", "False"),),
        trial=_a_late_owner_leaves,
    ),
    Mutant(
        "a new session of a subscriber leaves no mark",
        "a loss is marked",
        (Edit(_Channel.on_restart, "subscription is self._present", "False"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "a message without an answer counts as not sent",
        "a message arrives only if its publisher was told that it may",
        (Edit(ChannelPublisher._end, "and call.is_uncertain", "and False"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "a silent subscription reports no message",
        "a subscription without owners raises",
        (Edit(Inbox._expire, "if source.is_wanted", "if False"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "a mark is never cleared",
        "no message of a healthy ring is marked",
        (Edit(Inbox.put, "self._has_gap = source.has_gap = False", "pass"),),
        trial=messages_under_faults,
    ),
    Mutant(
        "an owner without a majority takes messages",
        "the larger side of a cut misses nothing that was acknowledged",
        (Edit(OwnedChannels.fan_out, "if not is_majority", "if False and is_majority"),),
        trial=_with(test_owner.Owner, test_owner.test_an_owner_without_a_majority_takes_no_message),
    ),
    Mutant(
        "a full queue of a member leaves no mark",
        "a loss is marked",
        (Edit(QueuedSessions._drop_oldest, "record = GAP\n", "return\n"),),
        trial=_with(
            test_owner.subscribed,
            test_owner.test_a_full_queue_drops_its_oldest_messages_and_marks_that,
            *(pytest.MonkeyPatch, "QUEUE_MESSAGES_MAX", 2),
        ),
    ),
    Mutant(
        "a full inbox leaves no mark",
        "a loss is marked",
        (Edit(Inbox.put, "self._has_dropped = loser.has_dropped = True", "pass"),),
        trial=_with(_ring, test_channels.test_an_inbox_is_bounded_by_bytes, pytest.MonkeyPatch),
    ),
    Mutant(
        "a lost session at an owner leaves no mark",
        "a loss is marked when the fault is noticed",
        (Edit(SubscribedChannels.on_session_lost, "self._tell(channel, GAP)", "pass"),),
        trial=_serving(test_subscribers.test_a_malformed_record_ends_the_session_at_its_owner),
    ),
    Mutant(
        "an owner that is heard again leaves no mark",
        "what an owner has taken before it was subscribed to is marked as lost",
        (Edit(SubscribedChannels._on_subscribed, "self._tell(channel, GAP)", "pass"),),
        trial=_serving(test_subscribers.test_only_a_change_of_its_own_owners_concerns_a_channel),
    ),
    Mutant(
        "a message of another owner leaves no mark",
        "what the owner before it has lost is marked",
        (Edit(SubscribedChannels.on_news, "owner != channel.source or ", ""),),
        trial=_serving(test_subscribers.test_a_message_of_another_owner_follows_a_gap),
    ),
    Mutant(
        "an owner that only others reach leaves no marks",
        "what that owner takes is marked as lost",
        (Edit(SubscribedChannels.on_news, " or self._is_in_doubt(channel)", ""),),
        trial=_serving(
            test_subscribers.test_every_message_follows_a_gap_while_only_others_reach_an_owner
        ),
    ),
    Mutant(
        "a subscription stands before the owners have answered",
        "a subscriber gets all later messages, and no earlier ones",
        (Edit(SubscribedChannels._welcome, " if asked >= since", ""),),
        trial=_serving(
            test_subscribers.test_a_newcomer_gets_no_message_from_before_the_owners_have_answered
        ),
    ),
    Mutant(
        "a channel is confirmed without the owner that fans out",
        "a subscription that gets nothing raises",
        (Edit(SubscribedChannels._confirms, "self._serving(channel) in heard and ", ""),),
        trial=_serving(
            test_subscribers.test_a_channel_is_behind_while_only_others_reach_its_first_owner
        ),
    ),
    Mutant(
        "a message is sent to a member of an earlier release",
        "a member is sent only what it understands",
        (
            Edit(
                ChannelPublisher._send,
                "self._state.features.lacks(member, Feature.CHANNELS)",
                "False",
            ),
        ),
        trial=shown_by(test_publisher.test_a_member_of_an_earlier_release_is_sent_no_message),
    ),
)
