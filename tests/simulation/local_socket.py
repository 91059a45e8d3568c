"""The local socket of a simulated shared member, which serves workers as ``runtime.shared.server``
does. Their requests join the member's own calls, and are queued and batched with them."""

from __future__ import annotations

from functools import partial
from typing import Any, cast

from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.coordinator.retries import NOT_SERVED
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.worker import WorkerNode
from dynamokv.runtime.shared.server import Answer
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.network import Network
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL, level_named_by
from dynamokv.wire.messages.fences import FenceReply


def start_worker(cluster: Cluster, name: str, host: Machine, **settings: Any) -> Process:
    """Start a worker of the member on ``host``, with the clocks of that machine. It is served
    while that member has a ``LocalSocket``."""
    machine = Machine(name, MemoryDisk(), host.clock, seed=cluster.seed)
    cluster.running[name] = process = Process(cluster, machine, next(cluster._numbers), None)
    process.host = host
    state = ProcessState(Settings(**settings), machine.clock, machine.random)
    core = WorkerNode(state, host.name, lambda: None, lambda: f"{host.name} is down")
    process.live(core, cluster.local.add(process.address, process))
    return process


class LocalSocket:
    """Listens in a network of local sockets, under the name of the member's machine."""

    def __init__(self, network: Network, member: Process) -> None:
        assert member.state.ring.topology is not None, "a member that serves has one"
        tag = frames.tag_of(member.state.ring.topology.cluster_id)
        self._head = frames.head(tag, member.state.node_id)
        self._read = frames.FrameReader().messages
        self._member = member
        self._greeted: list[bytes] = []
        self._level_by_route: dict[bytes, int] = {}
        self._closing = False
        self.endpoint = network.add(member.name, self)

    def on_frame(self, source: bytes, frame: bytes) -> None:
        """A frame of a worker arrived."""
        for message in self._read(frame):
            if type(message) not in (m.Stamp, m.Features):
                self._member.arrive(partial(self._serve, source, message))

    def on_link(self, peer: bytes, up: bool) -> None:
        """It has no links of its own."""

    def hand_over(self) -> None:
        """The member is about to stop. Tell the workers, and refuse their further requests."""
        self._closing = True
        for route in self._greeted:
            self._send(route, m.Refused.closing(0))
        member, retries = self._member, cast(MemberNode, self._member.core).pending.retries
        member.do(lambda: member.executor.perform(retries.close()))

    def _serve(self, route: bytes, message: Any) -> None:
        member, send = self._member, partial(self._send, route)
        if type(message) is m.Identify:
            self._greeted.append(route)
            send(m.Identified(message.id, member.state.node_id, member.state.ring.epoch))
        elif type(message) is m.TopologyRequest and message.id == ASKS_FEATURES:
            send(m.Features(FEATURE_LEVEL))
        elif type(message) is m.TopologyRequest:
            self._level_by_route[route] = level_named_by(message.id)
            self._send_topology(route, message.id)
        elif self._closing:
            send(m.Refused.closing(message.id))
        else:
            member.calls.submit(message, Answer(send, message.id), has_turn=True)

    def _send_topology(self, route: bytes, id: int) -> None:
        if not self._closing:
            gossip = cast(MemberNode, self._member.core).life.gossip
            topology = gossip.topology_for(route, self._level_by_route[route])
            self._send(route, m.TopologyReply(id, topology))

    def _send(self, route: bytes, message: Any) -> None:
        if type(message) is FenceReply:  # the worker takes the fence from the topology
            self._send_topology(route, 0)
        if self._closing and type(message) is m.Failed and message.code in NOT_SERVED:
            message = m.Refused.closing(message.id)
        self.endpoint.send(route, frames.encode_frame(self._head, [message]))
