"""The stop of a member: it hands over as soon as its host is known to stop, even while it joins.

A member that just disappears takes a copy of its data and its vote with it, and a small ring may
lose its majority. The close of the handle is often too late to prevent that: a server may first
wait for slow requests, until the platform kills it. So this file also polls for signs of a stop.

In a *hand-over*, a member gives its data and its vote to the others. It either leaves the ring
permanently, under the setting ``leave_on_exit``, or *steps aside*, and will return with its disk.

Four events start a hand-over, and the first to occur counts. Each has a method of ``MemberStop``:

- the command ``drain``, which ``_poll`` notices: ``_drain``;
- a server that shuts down, which ``_poll`` notices too: ``_at_shutdown``;
- a join that has not succeeded: ``after_failed_start``;
- the close of the handle: ``run``.

Except for ``drain``, the ``Program`` (the server that runs this process) is asked whether the
application ends, or only this process.

Rules:
    - Signals belong to the application, so no handler is set or wrapped. A handler would not help.
      If the application handles a signal, the signal need not end the process, and so is no sign of
      a stop. If a signal kills the process, it cannot be put off for a hand-over, because the
      application would run on meanwhile, perhaps without its locks. So the member then stops as in
      a crash. Only a worker of granian that still loads gets a handler (``servers/granian.py``).
    - After the hand-over the member still serves its application, as a client if it has left the
      ring. If the application is still waiting for the member to join, that wait is ended.
      Otherwise the server would be stuck in its start-up, and could not shut down.
    - A new member that joins together with other new ones leaves, even without ``leave_on_exit``.
      If a ring grows from two members to five, and the three new hosts are then switched off, the
      old two would have no majority. The new member leaves even if the others have finished their
      joins meanwhile. A member that joins alone keeps its place, and resumes its copy at the next
      start.
    - A member whose host does not stop after all returns to the ring.
"""

from __future__ import annotations

import asyncio
import math
import os
from contextlib import suppress
from typing import Final

from dynamokv.config import NodeConfig, has_files
from dynamokv.protocol.membership.phase import ENDED, Phase
from dynamokv.ring.record_plan import is_joining_beside_others, stepped_aside
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.servers import uvicorn
from dynamokv.runtime.servers.base import PreForkServer, Program
from dynamokv.runtime.servers.detection import detect, is_ending
from dynamokv.runtime.shutdown import hand_over, stopping
from dynamokv.runtime.shutdown.drain_request import DrainRequest
from dynamokv.runtime.shutdown.drained import GRACE_PERIODS
from dynamokv.storage.files import open_private, owner_of
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic

log = get_logger("dynamokv.ring")

CALLED_OFF: Final = "CALLED_OFF.stamp"
"""A file that marks the directory of a new member which has left the ring during its join, although
``leave_on_exit`` is not set."""

POLL_SECONDS: Final = 0.25
"""Interval of the polls whether the host stops."""

ADMISSION_SECONDS: Final = 0.5
"""A stopping process that has asked to join the ring waits this long for the answer. If it was
admitted, it can then leave properly."""

BLOCKED_SECONDS: Final = 5.0
"""uvicorn does not wait for a member whose event loop has stood still for this long."""

RETURNS: Final = "this host has handed over but has not stopped, so its member starts again"


def may_hand_over(config: NodeConfig) -> bool:
    """Whether the ring may need this member at its stop."""
    # With "attach", this process only uses a member that another process of its host runs.
    return config.shared != "attach" and (config.leave_on_exit or has_files(config))


def is_stop_due(program: Program) -> bool:
    """Whether this process is about to end. The masters of some servers send their workers no
    signal, so the ``program`` is asked too."""
    return is_ending() or (isinstance(program, PreForkServer) and bool(program.is_stopping()))


def unshared_stop(member: MemberRuntime, config: NodeConfig) -> MemberStop | None:
    """The stop of a member that is not shared by the processes of its host; None if it never hands
    over."""
    if not may_hand_over(config):
        return None
    program = detect(config.server)
    program.observe()
    return MemberStop(member, config, program)


class MemberStop:
    """Decides whether and when one run of a member hands over.

    A *run* is one start of the member. Its ``core`` is the protocol, and ``core.life`` is the part
    that joins and leaves the ring.

    The member's ``startup`` is ``done`` once its core is ready or has failed, and ``over`` once its
    start has returned. ``stopping.note_begin`` lets the close exceed its time limit. ``is_guess``
    says whether the application may go on after all; if so, the hand-over is given up sooner.

    Attributes:
        returns_at: when the member joins again if it has left for a stop that does not come, in
            monotonic seconds. The value is infinite while the member is leaving, and None if no
            return is planned.
    """

    def __init__(self, member: MemberRuntime, config: NodeConfig, program: Program) -> None:
        self.returns_at: float | None = None
        self._member = member
        self._config = config
        self._program = program
        self._drain_request = DrainRequest(config.data_dir)
        self._permanently = config.leave_on_exit
        stored = member.core.life.stored_topology
        # A member is new unless its stored topology shows that it owns partitions, or has stepped
        # aside from them.
        established = stepped_aside(stored).union(*stored.owners) if stored else ()
        self._was_new = member.node_id not in established
        self._task: asyncio.Task[None] | None = None  # runs ``_drain`` or ``_at_shutdown``
        self._hand_over_task: asyncio.Task[bool] | None = None
        self._has_tried_hand_over = False  # for the present shutdown of the server
        self._is_closing = False
        self._joins_with_others = False  # others have joined or left during its first join
        self._polled_at = monotonic()
        self._shutdown_seen_at = -math.inf  # when the last finished ``_at_shutdown`` began
        self._called_off_file = config.data_dir and config.data_dir.resolve() / CALLED_OFF
        # Whether the last run has left that file. ``owner_of`` is None for a missing file.
        self._was_called_off = (
            self._called_off_file is not None and owner_of(self._called_off_file) is not None
        )
        if self._was_called_off:
            # The member left the ring in its last run. With this setting, it asks the ring to let
            # it stay after all, or else joins as a new member.
            member.state.change_settings(leave_on_exit=True)
        member.core.state.topology_listeners.append(self._note_other_joins)
        member.background.every("stop", POLL_SECONDS, self._poll)
        uvicorn.delayers[id(self)] = self  # uvicorn's shutdown then polls ``delays``

    # --- the close --------------------------------------------------------------------------------

    def takes_long(self) -> bool:
        """Whether the close may exceed its time limit, because of a hand-over."""
        return stopping.has_begun(self._member.loop) or self._is_needed()

    async def run(self) -> None:
        """The handle closes: hand over if the application ends."""
        if self._is_needed():
            stopping.note_begin(self._member.loop)
            if await application_ends(self._program):
                await self._hand_over(is_guess=self._program.may_go_on)
        await self.finish()

    async def finish(self) -> None:
        """Wait for a hand-over that has begun, and begin no other. The member is about to close."""
        self._is_closing = True
        if self._hand_over_task is not None:
            await asyncio.wait([self._hand_over_task])
        if self._task is not None:
            await asyncio.sleep(0)  # lets the task write its answer for ``drain``
            self._task.cancel()

    async def after_failed_start(self, error: BaseException) -> None:
        """Hand over if the start was cancelled, or a new member will not try again."""
        is_cancelled = isinstance(error, asyncio.CancelledError)
        # The context variable holds a function, which says whether this task will start again.
        if is_cancelled or (self._was_new and not stopping.is_retried.get()()):
            await self.hand_over_if_it_ends()
        await self.finish()

    # --- before the close -------------------------------------------------------------------------

    def delays(self, since: float) -> bool:
        """Whether a shutdown that began at this time still has to wait for this member."""
        is_running = monotonic() - self._polled_at < BLOCKED_SECONDS
        has_finished = self._shutdown_seen_at >= since and not self._is_handing_over()
        return is_running and not self._member.closed and not has_finished

    def _poll(self) -> None:
        self._polled_at = monotonic()
        is_drain_asked = self._drain_request.acknowledge()  # whether the command waits for a result
        if is_drain_asked:
            self._on_drain()
        if self._is_closing or (self._task is not None and not self._task.done()):
            return
        if is_drain_asked:
            self._task = asyncio.create_task(self._drain())
        elif is_stop_due(self._program):
            self._task = asyncio.create_task(self._at_shutdown())
        else:
            self._has_tried_hand_over = False
            self._while_no_stop_is_due()

    async def _drain(self) -> None:
        """Hand over for the command ``drain``, and tell it the result."""
        await self._await_admission()
        result = "not_needed"
        if self._is_needed():
            if await self._hand_over(is_guess=lambda: False):
                result = "left" if self._permanently else "stepped_aside"
            elif len(self._member.state.ring.member_ids) > 1:
                result = "failed"
            self._end_wait_for_join()
        self._drain_request.answer(result)

    async def _at_shutdown(self) -> None:
        """Hand over at a server's shutdown. ``_poll`` repeats this until a hand-over was tried. The
        first call may be too early: the member may not have been admitted to the ring yet, or other
        processes may still use it."""
        began = monotonic()
        if not self._has_tried_hand_over:
            self._has_tried_hand_over = await self.hand_over_if_it_ends()
        self._shutdown_seen_at = began
        self._end_wait_for_join()

    def _end_wait_for_join(self) -> None:
        """Let the start return if the member has left, or is new and can serve while it copies."""
        life = self._member.core.life
        if life.phase is Phase.LEFT or (self._was_new and life.could_serve):
            self._member.on_ready()  # as if the core had reported that it is ready

    def _while_no_stop_is_due(self) -> None:
        """A member that has left returns to the ring when that is due. If a member that once gave
        up its join has now joined, the file ``CALLED_OFF`` is deleted."""
        member = self._member
        if member.core.life.phase is Phase.LEFT:
            if self.returns_at is not None and monotonic() > self.returns_at:
                self._return()
        elif self._was_called_off and member.startup.over and self._called_off_file is not None:
            self._was_called_off = False
            with suppress(OSError):
                self._called_off_file.unlink()

    # --- the hand-over ----------------------------------------------------------------------------

    async def hand_over_if_it_ends(self) -> bool:
        """This process ends: hand over if the application does. Returns whether it has tried."""
        await self._await_admission()
        if not self._is_needed():
            return False
        stopping.note_begin(self._member.loop)
        if not await self._application_ends():
            return False
        await self._hand_over(is_guess=self._program.may_go_on)
        return True

    async def _await_admission(self) -> None:
        """If the member's request to join may be under way, wait a moment for the answer."""
        member = self._member
        until = member.loop.time() + ADMISSION_SECONDS
        while member.state.ring.topology is None and member.transport.has_link():
            if member.startup.done or member.loop.time() > until:
                return
            await asyncio.sleep(ADMISSION_SECONDS / 10)

    def _is_needed(self) -> bool:
        member = self._member
        if member.core.life.phase in ENDED:
            return False
        return hand_over.is_needed(member, permanently=self._leaves_permanently())

    def _leaves_permanently(self) -> bool:
        """Whether the member leaves the ring, and does not just step aside. It leaves under
        ``leave_on_exit``, and if it is still joining together with other new members."""
        return self._permanently or (self._joins_with_others and not self._member.startup.over)

    def _note_other_joins(self, _: frozenset[int]) -> None:
        """Remember that others have joined or left during this member's first join."""
        member = self._member
        record = member.state.ring.topology
        if record is not None and self._was_new and not member.startup.over:
            self._joins_with_others |= is_joining_beside_others(record, member.node_id)

    def _is_handing_over(self) -> bool:
        """Whether a hand-over is under way, at the request of this process or of another."""
        stop = self._member.core.life.hand_over.stop
        # ``stop`` is the core's record of a hand-over, and its ``callers`` wait for the result.
        return bool(stop and stop.callers) or (
            self._hand_over_task is not None and not self._hand_over_task.done()
        )

    async def _hand_over(self, *, is_guess: hand_over.IsGuess) -> bool:
        """Hand over, or wait for the hand-over that has begun."""
        if self._hand_over_task is None or self._hand_over_task.done():
            self._hand_over_task = asyncio.create_task(self._run_hand_over(is_guess=is_guess))
        return await asyncio.shield(self._hand_over_task)

    async def _run_hand_over(self, *, is_guess: hand_over.IsGuess) -> bool:
        if self._leaves_permanently() and not self._permanently:
            self._call_off_join()
        self.returns_at = math.inf if self._permanently else None
        stopping.note_begin(self._member.loop)
        try:
            return await hand_over.hand_over(
                self._member, permanently=self._permanently, is_guess=is_guess
            )
        finally:
            if self._permanently:
                # A platform stops the host within one grace period. If it still runs well after
                # that, the stop was called off.
                self.returns_at = monotonic() + GRACE_PERIODS * self._config.grace_period

    def _call_off_join(self) -> None:
        """Leave permanently without ``leave_on_exit``, and note that for the next start."""
        self._permanently = True
        self._was_called_off = False  # or ``_while_no_stop_is_due`` could delete the new file
        if self._called_off_file is not None:
            with suppress(OSError):  # the next start then asks for an empty directory
                os.close(open_private(self._called_off_file, os.O_WRONLY))

    # --- what differs for a shared member ---------------------------------------------------------

    async def _application_ends(self) -> bool:
        return not await self._program.goes_on()

    def _on_drain(self) -> None:
        """Called while the command ``drain`` waits for this member. Only a shared member has
        something to do here."""

    def _return(self) -> None:
        """The host has not stopped after all: start a new run of the member."""
        if self._member.startup.over:
            log.warning(RETURNS)
            self.returns_at = None
            self._member.ask_for_successor()


async def application_ends(program: Program) -> bool:
    """Whether to hand over, for the last process that has the member open."""
    if goes_on := await program.goes_on():
        log.info("this member stays in the ring, because its server (%s) goes on", program.name)
    return not goes_on
