"""A web server with a shared member: what ``dynamokv.runtime`` does around the core.

Its activities are generators that yield the seconds for which they sleep. A single simulated worker
stands for all of the server's. It makes the requests, and outlives each run of the member.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.membership.phase import ENDED
from dynamokv.runtime.process import management
from dynamokv.runtime.process.member import DRAIN_POLL_SECONDS, DRAIN_POLLS
from dynamokv.runtime.process.readiness import LINKS_GRACE_SECONDS, all_linked
from dynamokv.runtime.shared import host, server
from dynamokv.runtime.shutdown import hand_over, leaving
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.session import SimulatedScheduler
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from tests.simulation.local_socket import LocalSocket, start_worker

if TYPE_CHECKING:
    from tests.simulation.platform.hosts import SimulatedHosts

Steps = Iterator[float]

POLL_SECONDS = 0.05
NO_TIMEOUT_MS = 3_600_000


class Server:
    """One run of the server of a host.

    Attributes:
        accepts: a worker takes requests. Otherwise they would wait in the listen queue.
        requests: how many are under way.
        has_stream: one more never ends, so that only SIGKILL ends the server.
    """

    def __init__(self, hosts: SimulatedHosts, machine: Machine) -> None:
        self.hosts, self.machine, self.name = hosts, machine, machine.name
        self.runs = True
        self.accepts = False
        self.requests = 0
        self.has_stream = False
        self.member: Process | None = None
        self.worker = start_worker(hosts.cluster, f"worker of {self.name}", machine)
        self.scheduler = SimulatedScheduler(LockedCluster(hosts.cluster), self.worker)
        self._socket: LocalSocket | None = None
        self._terminated = False
        self._next_worker_after: float | None = None
        self._resume(self._live())

    def terminate(self) -> None:
        self._terminated = True

    def replace_worker(self, seconds: float) -> None:
        """The worker that runs the member ends. Another one can open it after this time."""
        self._next_worker_after = seconds

    def kill(self) -> None:
        self.runs = self.accepts = False
        for process in (self.worker, self.member):
            if process is not None and process.alive:
                self.hosts.cluster.power_cut(process)  # the harder kind of kill

    def why_not_ready(self) -> str:
        """What ``/readyz`` says; empty if it passes."""
        if self.member is None:
            return "no process runs the member"
        if self._socket is None:
            return self.member.core.why_not_ready()
        if not self.worker.ready:
            return "the worker has not reached the member yet"
        health = judge(self.member.core.life)
        return "" if health.ready else health.reason

    def _live(self) -> Steps:
        plan, random = self.hosts.plan, self.hosts.random
        yield plan.load_seconds
        while not self._terminated:
            self.accepts = True
            member = self.member = self.hosts.open_member(self.machine)
            yield from self._serve(member)
            if member.refused:
                yield from self._close(member)
                yield from self._after_refusal(member)
                continue
            pause, self._next_worker_after = self._next_worker_after or 0.0, None
            exits = self._terminated or (plan.guesses_wrong and random.random() < 0.5)
            if exits or pause >= plan.load_seconds:
                self.accepts = False
            if not (self._terminated or self.accepts):
                yield from self._until(lambda: not self.requests)
            if exits:
                yield random.choice((0.0, 0.0, 1.0)) + leaving.POLL_SECONDS * random.random()
                yield from self._hand_over(member)
                yield from self._until(self._is_idle)
            yield from self._close(member)
            yield pause
            if self._terminated and not exits:
                yield from self._exit_without_member()
        self.kill()

    def _exit_without_member(self) -> Steps:
        """SIGTERM came between two workers. The next one opens the member, to hand over."""
        member = self.member = self.hosts.open_member(self.machine)
        yield from self._share(member, lambda: bool(member.refused))
        yield from self._hand_over(member)
        yield from self._until(self._is_idle)
        yield from self._close(member)

    def _is_idle(self) -> bool:
        return not self.requests and not (self.has_stream and self._terminated)

    def _serve(self, member: Process) -> Steps:
        def ends() -> bool:
            return self._terminated or bool(member.refused)

        yield from self._share(member, ends)
        yield from self._until(lambda: ends() or self._next_worker_after is not None)

    def _share(self, member: Process, gives_up: Callable[[], bool]) -> Steps:
        """Wait until the member serves, and let the workers in."""
        yield POLL_SECONDS
        yield from self._until(lambda: member.ready or gives_up())
        if member.ready and not member.refused:
            yield from self._until(
                lambda: all_linked(member.state, member=True), LINKS_GRACE_SECONDS
            )
            self.worker.executor.forget_ring()  # this member may belong to another one
            self._socket = LocalSocket(self.hosts.cluster.local, member)
            member.local_endpoint = self._socket.endpoint

    def _after_refusal(self, member: Process) -> Steps:
        if member.core.life.phase in ENDED:
            self._log("sets its data aside")
            self.hosts.set_aside(self.machine, member.core.life.ring_addresses)
        else:
            self._log(f"is refused: {member.refused[0]}")
            self.hosts.trace.advice_in(member.refused[0])
            yield host.PAUSE_SECONDS

    def _hand_over(self, member: Process) -> Steps:
        yield from self._until(lambda: bool(member.state.ring.topology), leaving.ADMISSION_SECONDS)
        node_id, permanently = member.state.node_id, self.hosts.plan.leaves
        runtime: Any = SimpleNamespace(state=member.state, node_id=node_id)
        action = m.Management.HAND_OVER if permanently else m.Management.STEP_ASIDE
        if permanently and not self._terminated:
            action = m.Management.HAND_OVER_ON_GUESS
        if member.refused or not hand_over.is_needed(runtime, permanently=permanently):
            return
        self._log(f"asks for {action.name}" + ("" if self._terminated else ", by a wrong guess"))
        while member.state.ring.is_member(node_id):
            request = m.ManageRequest(0, 0, NO_TIMEOUT_MS, action, [node_id.hex()])
            ticket = member.request(request, together=True)
            while (reply := member.replies.pop(ticket, None)) is None:
                if not member.alive:
                    return
                yield management.POLL_SECONDS
            if type(reply) is not m.Failed:
                break
            self._log(f"{action.name} has failed: {reply.detail}")
            if reply.code == m.FailedCode.USAGE:
                self.hosts.happened[f"{action.name} refused"] += 1
                if action is m.Management.HAND_OVER_ON_GUESS and self._terminated:
                    yield from self._hand_over(member)
                return
            yield management.RETRY_SECONDS
        self._log(f"{action.name} is done")
        self.hosts.happened[f"{action.name} done"] += 1

    def _close(self, member: Process) -> Steps:
        socket, self._socket = self._socket, None
        if socket is not None:
            member.do(socket.hand_over)
            yield server.QUIET_SECONDS
            yield from self._until(
                lambda: not member.calls, server.POLLS_MAX * server.QUIET_SECONDS
            )
        if member.alive and member.ready:
            requests = member.core.request_drain
            member.do(lambda: member.executor.perform(requests.begin()))
            every = DRAIN_POLL_SECONDS
            yield from self._until(requests.poll_done, DRAIN_POLLS * every, every)
        if member.alive:
            self.hosts.cluster.stop(member)
        self.member = None
        self._log("has closed its member")

    def _until(
        self, done: Callable[[], bool], seconds: float = math.inf, every: float = POLL_SECONDS
    ) -> Steps:
        while seconds > 0 and not done():
            seconds -= every
            yield every

    def _resume(self, steps: Steps) -> None:
        if self.runs and (seconds := next(steps, None)) is not None:
            self.hosts.cluster.schedule.after(nanoseconds(seconds), lambda: self._resume(steps))

    def _log(self, text: str) -> None:
        self.hosts.trace.log(f"{self.name}: {text}")
