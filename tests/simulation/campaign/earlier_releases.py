"""Members that stand for an earlier release. They run the present code, and differ in three ways:

- They name the feature level of that release, as a member with ``rollback_to`` does.
- They take no peer for a later release than their own, so they use none of its features.
- They must not be sent a message that the release lacks, because it would drop the whole frame.

``tests/upgrade/`` runs the real code of those releases.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dynamokv.protocol.base.effects import Effect, Event, Received
from dynamokv.testing.simulation.cluster import Watcher
from dynamokv.testing.simulation.process import Process
from dynamokv.version import VERSION
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, RELEASES, Feature
from dynamokv.wire.messages.introductions import Introduction
from dynamokv.wire.schema import TAG_OF

EARLIER: Final = [release for release in RELEASES if release != VERSION]
"""The releases from which a simulated ring is upgraded."""

LAST_TAGS: Final = {
    "0.1.0": 70,
    "0.2.0": 95,
    "0.3.0": 133,
    "0.4.0": 141,
    "0.5.0": 146,
    "0.6.0": 155,
    "0.7.0": 157,
    "0.8.0": 177,
}
"""Tags are append-only, so a release knows the messages up to this one."""

EARLIER_VOTERS_MAX: Final = 5
"""Releases before 0.9 take a record with more voters for damage."""


def make_earlier(member: Process, release: str) -> None:
    """Turn a member that has just started with ``rollback_to=release`` into one of that release."""
    handlers, state = member.core.router.messages, member.state
    on_features = handlers[m.Features]
    handlers[m.Features] = lambda peer, it: on_features(
        peer, m.Features(min(it.level, state.named_level))
    )
    if RELEASES[release] < Feature.PARTIAL_LEASES:
        grants = state.leases.grants
        for lease in grants.leases.values():
            lease.without = grants.left_out = frozenset()


def make_client_earlier(client: Process, release: str) -> None:
    """Have a new client name the level of that release, and so get records in its format."""
    features, named = client.state.features, ASKS_FEATURES + RELEASES[release]
    features.topology_request = features.topology_request._replace(id=named)


def unknown_messages(
    release: str, runs_it: Callable[[Process], bool], report: Callable[[str], None]
) -> Watcher:
    """A watcher that reports each message of a later release to a member that runs this one."""
    unknown = {kind for kind, tag in TAG_OF.items() if tag > LAST_TAGS[release]}
    unknown -= {m.Features, Introduction}  # They answer questions that the present code asks.

    def watch(process: Process, event: Event | None, _: list[Effect]) -> None:
        is_unknown = type(event) is Received and type(event.message) in unknown
        if is_unknown and event.peer != process.state.node_id and runs_it(process):
            report(f"{process.name} runs {release}, and is sent {event.message}")

    return watch
