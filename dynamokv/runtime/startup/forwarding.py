"""Forwarding: a member that has left its ring passes the calls of its host to a client.

So its application serves until it is stopped, and its handles and workers need not change.

Rules:
    - The client is made for the first such call. Most members that have left are only closed.
    - It begins with the member's last topology, so that call does not wait for a seed.
    - The member takes each newer topology from the client, because callers group keys by it.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from dynamokv.config import NodeConfig
from dynamokv.errors import DynamoKVError
from dynamokv.protocol.base import effects as e
from dynamokv.runtime.process.client import ClientRuntime
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.startup.client import client_core, core_settings
from dynamokv.runtime.system import forked
from dynamokv.runtime.system.clocks import SystemClock, SystemRng
from dynamokv.transport.lines import ClientTransport
from dynamokv.util import resources
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL


def forward_after_leaving(member: Runtime, config: NodeConfig) -> None:
    """Let a member forward its calls once it has left."""
    member.member.forwards = True
    member.executor.handle(e.Forward, partial(_forward, member, config))


def _forward(member: Runtime, config: NodeConfig, call: e.Forward) -> None:
    reply: asyncio.Future[Any] = member.loop.create_future()
    reply.add_done_callback(partial(_answer, member, call.ticket))
    try:
        client = member.client = member.client or _client_of(member, config)
    except DynamoKVError as error:
        reply.set_result(m.Failed.because(0, m.FailedCode.UNAVAILABLE, str(error)))
        return
    if ticket := client.calls.expect(reply):
        client.executor.request(ticket, call.request)
        client.flush()


def _answer(member: Runtime, ticket: int, reply: asyncio.Future[Any]) -> None:
    if reply.exception() is not None or member.closed:
        return  # the member has failed its calls when it closed
    theirs = member.client.state.ring.topology if member.client else None
    ours = member.state.ring.topology
    if theirs and ours and theirs.epoch > ours.epoch and theirs.cluster_id == ours.cluster_id:
        member.member.state.adopt(theirs)
    member.on_reply(ticket, reply.result()._replace(id=ticket))
    member.flush()


def _client_of(member: Runtime, config: NodeConfig) -> Runtime:
    """A client of the member's ring. Raises ``ResourceExhausted``."""
    topology = member.state.ring.record
    seeds = dict.fromkeys([*config.seeds, *(other.address for other in topology.members)])
    seeds.pop(member.address, None)
    settings = core_settings(config, seeds=tuple(seeds))
    core = client_core(settings, clock=SystemClock(), rng=SystemRng())
    core.state.requests.message_numbers = member.state.requests.message_numbers
    with resources.explained():
        transport = ClientTransport(member.loop, keyring=member.transport.keyring)
    forked.watch(transport)
    client = ClientRuntime(member.loop, core, transport)
    client.on_ring_lost = member.on_ring_lost
    client.begin()
    encoded = member.member.life.gossip.topology_for(b"", FEATURE_LEVEL)
    client.executor.step(e.Received(b"", m.Announce(encoded)))
    return client
