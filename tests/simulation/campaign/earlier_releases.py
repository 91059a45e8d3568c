"""Members of a release without read leases, which are upgraded one at a time.

Such a member names feature level 2, and neither grants a lease nor assumes one. It would drop a
whole frame that holds a message of leases, so it must not be sent any.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import get_args

from dynamokv.protocol.effects import Effect, Send
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.features import ASKS_FEATURES, Feature
from dynamokv.wire.read_leases import LeaseMessage


def make_earlier(member: Process, report: Callable[[str], None]) -> None:
    """Turn a member that has just started, with ``read_lease=0``, into one of that release."""
    core, grants = member.core, member.state.grants
    on_topology_request = core._messages[m.TopologyRequest]

    def name_level(peer: bytes, message: m.TopologyRequest) -> list[Effect]:
        if message.id == ASKS_FEATURES:
            return [Send(peer, m.Features(Feature.READ_LEASES - 1))]
        return on_topology_request(peer, message)

    def on_unknown(_: bytes, message: LeaseMessage) -> list[Effect]:
        report(f"{member.name} runs an earlier release, and is sent {message}")
        return []

    for holder in [*grants.leases]:
        grants.end(holder)
    core._messages[m.TopologyRequest] = name_level
    for handlers in (core._messages, core.fast_path.messages):
        handlers.update(dict.fromkeys(get_args(LeaseMessage), on_unknown))
