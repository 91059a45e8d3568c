"""An executor for tests, with a scripted core and a transport that records its frames."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.overload.queue_delay import QueueDelay
from dynamokv.ring.record import RingMember, RingRecord
from dynamokv.runtime.commits.committer import Committer
from dynamokv.runtime.executor import Executor, carry_on
from dynamokv.types import ClusterId, NodeId
from dynamokv.wire import frame as frames
from dynamokv.wire.messages import Message, Stamp

ME = NodeId(b"me".ljust(16, b"\0"))
PEER = NodeId(b"a member of ours")
ROUTE = b"\0\1\2\3\4"
CLUSTER = ClusterId(bytes(range(16)))
OURS = frames.tag_of(CLUSTER)
TOPOLOGY = RingRecord(
    cluster_id=CLUSTER,
    cluster="test",
    epoch=1,
    partitions=8,
    n=3,
    seed=1,
    context_key=bytes(16),
    durable=True,
    members=(RingMember(ME, "127.0.0.1:1", "", 1), RingMember(PEER, "127.0.0.1:2", "", 1)),
    voters=(ME,),
    owners=((ME, PEER),) * 8,
    versions=(1,) * 8,
    moves=(None,) * 8,
)

Answer = Callable[[Event], list[Effect]]


class Core:
    """Answers events as the test says, and keeps them."""

    def __init__(self, topology: RingRecord | None = TOPOLOGY) -> None:
        self.state: Any = SimpleNamespace(
            node_id=ME,
            ring=SimpleNamespace(topology=topology, is_member=lambda peer: peer in (ME, PEER)),
            peers=SimpleNamespace(linked={ME, PEER}, seen_up={PEER}),
            features=SimpleNamespace(levels={}, awaited=set()),
            deadlines=SimpleNamespace(idle_until=0.0),
            clock=SimpleNamespace(monotonic=lambda: 100.0),
            load=SimpleNamespace(queue_delay=QueueDelay()),
        )
        self.events: list[Event] = []
        self.answer: Answer = lambda event: []

    def start(self) -> list[Effect]:
        return []

    def step(self, event: Event) -> list[Effect]:
        self.events.append(event)
        return self.answer(event)

    def request(self, ticket: int, message: Any) -> list[Effect]:
        return self.step(e.Request(ticket, message))

    def receive(self, peer: bytes, message: Any) -> list[Effect]:
        return self.step(e.Received(peer, message))

    def next_deadline(self) -> float:
        return 0.0


class Wire:
    """The part of a transport that an executor uses."""

    def __init__(self) -> None:
        self.sent: list[tuple[bytes, bytes]] = []
        self.down: set[bytes] = set()
        self.routes: dict[bytes, bytes] = {}
        self.links: dict[bytes, str] = {}

    def send(self, peer: bytes, frame: bytes) -> bool:
        if peer in self.down:
            return False
        self.sent.append((peer, frame))
        return True

    def connect(self, peer: bytes, address: str) -> None:
        self.links[peer] = address

    def disconnect(self, peer: bytes) -> None:
        self.links.pop(peer, None)

    def remember(self, peer: bytes, route: bytes) -> None:
        self.routes[peer] = route

    def messages(self, peer: bytes, *, stamps: bool = False) -> list[list[Message]]:
        """What went to a peer, frame by frame; without stamps, unless they are wanted."""
        reader = frames.FrameReader()
        return [
            [one for one in reader.messages(frame) if stamps or type(one) is not Stamp]
            for to, frame in self.sent
            if to == peer
        ]


class FakeExecutor:
    """An executor with its surroundings."""

    def __init__(
        self,
        core: Core | None = None,
        committer: Committer | None = None,
        on_bug: Callable[[Exception], None] = carry_on,
    ) -> None:
        self.core = core or Core()
        self.wire = Wire()
        self.replies: list[tuple[int, Message]] = []
        self.ready = 0
        self.join_failures: list[tuple[int, str]] = []
        self.executor = Executor(self.core, self.wire, committer, self, on_bug)
        self.executor.perform([])

    def on_reply(self, ticket: int, message: Message) -> None:
        self.replies.append((ticket, message))

    def on_ready(self) -> None:
        self.ready += 1

    def on_join_failed(self, reason: int, text: str) -> None:
        self.join_failures.append((reason, text))

    def describe(self) -> bytes:
        return b"status"

    def send(self, peer: bytes, *messages: Message) -> None:
        """Send effects, and the end of the round."""
        self.executor.perform([e.Send(peer, message) for message in messages])
        self.executor.flush()

    def receive(
        self, *messages: Message, source: bytes = PEER, sender: bytes = PEER, tag: bytes = OURS
    ) -> None:
        """A frame comes in."""
        frame = frames.encode_frame(frames.head(tag, sender), messages)
        self.executor.on_frame(source, frame)

    def received(self) -> list[Event]:
        """What of it got to the core."""
        return [event for event in self.core.events if isinstance(event, e.Received)]
