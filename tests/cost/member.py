"""A whole member, from its face to its frames, over a transport whose peers answer at once."""

from __future__ import annotations

import asyncio
from typing import Any

import cbor2
import pytest

from benchmarks.micro import samples
from dynamokv.api.asynchronous import AsyncStore
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.scopes import keeping_indexes
from dynamokv.runtime.calls.observer import CallObserver
from dynamokv.runtime.cold_reads.read_pool import ReadPool
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.runtime.process.loop import NO_HOOKS
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.read_table.files import MemberReadTable
from dynamokv.runtime.system.clocks import SystemClock
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.schema import TAG_OF

ANSWERS = {TAG_OF[m.Fetch]: TAG_OF[m.DigestMatch], TAG_OF[m.Replicate]: TAG_OF[m.Replicated]}
HEAD_BYTES = len(frames.head(frames.NO_TAG, frames.NO_SENDER))


class Still:
    """A clock that stands still, so that no timer comes in between."""

    def __init__(self) -> None:
        self.now_ms = SystemClock().wall_ms()
        self.seconds = 1000.0

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic(self) -> float:
        return self.seconds


class Loop(asyncio.SelectorEventLoop):
    """Its clock stands still, too."""

    def time(self) -> float:
        return 1000.0


class Peers:
    """The transport: both other owners have what is asked for, and take what is written."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.listener: Any = None

    def has_failed(self, peer: bytes) -> bool:
        return True

    def has_frames(self) -> bool:
        return False

    def connect(self, peer: bytes, address: str) -> None:
        pass

    def remember(self, peer: bytes, route: bytes) -> None:
        pass

    def send(self, peer: bytes, frame: bytes) -> bool:
        # In C, since what others do is not what this member does.
        asked = cbor2.loads(frame[HEAD_BYTES:])
        answers = [(ANSWERS[tag], id) for tag, id, *_ in asked if tag in ANSWERS]
        if answers:
            answer = frame[: HEAD_BYTES - len(peer)] + peer + cbor2.dumps(answers)
            self.loop.call_soon(self._answer, peer, answer)
        return True

    def _answer(self, peer: bytes, frame: bytes) -> None:
        self.listener.on_frame(peer, frame)
        self.listener.on_drained()


class Writes(CommitQueue):
    """Nothing here needs an fsync, so no job ever starts."""

    def _start(self, job: Any) -> None:
        raise AssertionError("a write was handed to another thread")


def bare_member(loop: Any, core: Any, transport: Any, committer: Any) -> MemberRuntime:
    """A runtime without keys, a table or background jobs."""
    return MemberRuntime(
        loop,
        core,
        transport,
        NO_HOOKS,
        keys=None,
        committer=committer,
        read_pool=ReadPool(loop),
        member_table=MemberReadTable(),
        describe=lambda _: b"",
        make_observer=lambda _: CallObserver(),
        make_stop=lambda _: None,
        make_client=lambda _: pytest.fail("it has left its ring"),
    )


class Store(AsyncStore):
    """What an application holds."""

    def __init__(self, loop: Any, runtime: MemberRuntime, clock: Still, level: int = 0) -> None:
        async def opened(_: object) -> MemberRuntime:
            return runtime

        self._session = RingConnection(opened, "")
        self._scope = keeping_indexes(Scope(level=level, clock=clock))
        loop.run_until_complete(self._session.open())


class Member(Store):
    """The store of a single member."""

    def __init__(self, loop: asyncio.AbstractEventLoop, level: int = 0) -> None:
        committer: Any = Writes(MemoryEngine(), Durability.OS)
        core, _ = samples.node(0, committer, clock := Still())
        core.state.peers.returned.clear()
        core.state.peers.slow.clear()
        # As in a ring that has been quiet for a while: no partition waits for its tree.
        core.state.trees.unknown.clear()
        super().__init__(loop, bare_member(loop, core, Peers(loop), committer), clock, level)
