"""Members of an earlier release, which are upgraded one at a time.

One of feature level 2 neither grants a lease nor assumes one. One of level 7 knows no loans, no
comparisons, and no leases without an owner. Each would drop a whole frame that holds a message
which it does not know, so it must not be sent any.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import loans
from dynamokv.wire.messages import read_leases as wire
from dynamokv.wire.messages.features import ASKS_FEATURES, Feature
from dynamokv.wire.schema import TAG_OF

_SINCE_LOANS = (
    wire.PartialLeaseRequest,
    wire.AskSummary,
    wire.StoreSummary,
    wire.TakeBallots,
    wire.PromiseBallots,
)


def _messages_of(module):
    return [kind for kind in TAG_OF if kind.__module__ == module.__name__]


def make_earlier(member: Process, report: Callable[[str], None], level: int = 2) -> None:
    """Turn a member that has just started into one of that release. Its settings have switched off
    what that lacks."""
    core, grants = member.core, member.state.leases.grants
    on_topology_request = core.router.messages[m.TopologyRequest]

    def name_level(peer: bytes, message: m.TopologyRequest) -> list[Effect]:
        if message.id == ASKS_FEATURES:
            return [Send(peer, m.Features(level))]
        return on_topology_request(peer, message)

    def on_unknown(_: bytes, message: m.Message) -> list[Effect]:
        report(f"{member.name} runs an earlier release, and is sent {message}")
        return []

    if level < Feature.READ_LEASES:
        unknown = _messages_of(wire)
        for holder in [*grants.leases]:
            grants.end(holder)
    else:
        unknown, on_features = _SINCE_LOANS, core.router.messages[m.Features]
        core.router.messages[m.Features] = lambda peer, it: on_features(
            peer, m.Features(min(it.level, level))
        )
        for lease in grants.leases.values():
            lease.without = grants.left_out = frozenset()
    core.router.messages[m.TopologyRequest] = name_level
    member.state.features.strict.add(member.state.node_id)  # Neither has the sloppy levels.
    for handlers in core.router.tables:
        handlers.update(dict.fromkeys((*unknown, m.FetchHints, *_messages_of(loans)), on_unknown))
