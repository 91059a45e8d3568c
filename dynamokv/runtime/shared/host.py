"""Takeover of a shared member: this process runs the member whenever no other process of its host
does.

A *worker* is a process that sends its calls to that member. Each has a ``Host``, which polls the
lock files in the member's directory. Whoever can ``take`` the lock opens the member, and the local
server (``Workers``) through which all call it.

When its host is about to stop, the member *hands over* its data to the other members. It is then
*drained*. A marker file (``directory.drained``) says so to the next process that runs the member.
The marker expires, so a host that does not stop after all returns to the ring. A member that has
left permanently is marked by a lock file instead (``lock_if_left``).

Rules:
    - Each process is a worker, also the one that runs the member. So nothing changes for its calls
      when another process takes over.
    - Whenever no process runs the member, the first process that notices starts it, under the same
      identity, with the same data. A process with ``shared="attach"`` never does: its calls wait
      for another one.
    - A process that closes lets the member answer what it has begun, and closes it completely
      before another one may open it.
    - A process that opens waits without limit while the member keeps copying its share of the data.
      Otherwise it waits no longer than its timeout, and the error says why no member answers.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from dynamokv.errors import DynamoKVError, StorageError
from dynamokv.protocol.membership.phase import Phase
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.shared.directory import DATA_DIR_BYTES_MAX, SOCKET, SharedDirectory, Start
from dynamokv.runtime.shared.leaving import SharedStop
from dynamokv.runtime.shared.server import Workers
from dynamokv.runtime.shutdown import hand_over, leaving, stopping
from dynamokv.runtime.startup.member import open_node
from dynamokv.util.beats import next_beat
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic

log = get_logger("dynamokv.runtime")

POLL_SECONDS: Final = 0.25
"""Interval of the polls whether another process still runs the member."""

PAUSE_SECONDS: Final = 1.0
"""Time between two attempts to run the member after one has failed."""


class Host:
    """Runs the shared member in this process whenever no other process does.

    Attributes:
        member: the member, while this process runs it.
        workers: its local server.
        failure: why this process could not run it, at its last attempt.
    """

    def __init__(self, directory: SharedDirectory, timeout: float) -> None:
        self.member: MemberRuntime | None = None
        self._directory = directory
        self._timeout = timeout
        self.workers: Workers | None = None
        self.failure: DynamoKVError | None = None
        self._progress = ""  # the last progress that the starting member has published
        # Hands over on signs of a shutdown. None if the settings need no hand-over.
        self._stop: SharedStop | None = None
        # When a member that has handed over starts again, if its host has not stopped by then.
        self._returns_at: float | None = None
        self._wake = asyncio.Event()
        # The tasks that poll, that close the member, and that repeat a hand-over after a takeover.
        self._task: asyncio.Task[None] | None = None
        self._ending: asyncio.Task[None] | None = None
        self._stepping_aside: asyncio.Task[bool] | None = None
        # Held while the member is being opened or closed.
        self._changing = asyncio.Lock()

    def wake(self) -> None:
        """The member may be gone: poll at once."""
        self._wake.set()

    def follow(self) -> None:
        """Keep polling until ``close``."""
        self._task = asyncio.create_task(self._keep_polling())

    async def run_if_free(self) -> bool:
        """Run the member, unless another process does. Returns whether this process runs it.

        Raises:
            DynamoKVError: it cannot be opened.
        """
        directory = self._directory
        async with self._changing:
            if self.member is not None:
                return True
            if not directory.take():
                return False
            try:
                await self._run_member(directory)
            except BaseException:
                directory.give_back()
                raise
        return True

    async def _run_member(self, directory: SharedDirectory) -> None:
        directory.publish(Start(progress="", waits_for="it is opening its store"))
        follows_kill = directory.has_socket()  # a member that closes deletes the file
        # Delete a dead member's socket, but not that of one which still runs at this path.
        if not directory.is_open():
            with suppress(OSError):
                directory.socket.unlink()
        member = await open_node(
            directory.config,
            self._timeout,
            in_memory=directory.in_memory,
            follows_kill=follows_kill,
            make_stop=self._make_stop,
            start=self._start,
        )
        try:
            directory.find_socket()
            self.workers = Workers(member, directory)
        except BaseException:
            await member.close()
            raise
        directory.publish(None)
        # This future is done when the member has lost its place in the ring, or its directory.
        member.needs_successor.add_done_callback(self._on_place_lost)
        self.member = member
        if directory.drained.is_stop_due() and not directory.config.leave_on_exit:
            # The member was drained while another process ran it. Now that it has restarted, it
            # tells the ring again that its host is about to stop.
            self._stepping_aside = asyncio.create_task(
                hand_over.hand_over(member, permanently=False)
            )

    def _make_stop(self, member: MemberRuntime) -> SharedStop | None:
        self._stop = SharedStop(member, self._directory) if self._directory.may_hand_over else None
        return self._stop

    async def _start(self, member: MemberRuntime, timeout: float) -> None:
        """Start the member, and publish its progress to the other processes at each poll."""
        last = member.progress()
        changed_at = ""

        def progress() -> object:
            nonlocal last, changed_at
            before, last = last, member.progress()
            if last != before:
                changed_at = str(round(monotonic() * 1e9))
            self._directory.publish(Start(changed_at, member.core.why_not_ready()))
            return last

        self._stay_out_if_left(member)
        await member.start(timeout, progress)

    def _stay_out_if_left(self, member: MemberRuntime) -> None:
        """A member that has left does not join again just because another process runs it."""
        life = member.core.life
        stored = life.stored_topology
        directory = self._directory
        self._returns_at = None
        # A member that has left is missing from its own stored topology.
        if stored is None or stored.member(member.node_id):
            return
        # The marker file of a drain is valid for ``seconds`` after it is made, and the member stays
        # out of the ring until then. If this process is about to end, the member stays out for the
        # full ``seconds``, whatever the age of the marker.
        mark = directory.drained
        stay_out_seconds = mark.seconds if self._is_stop_due() else mark.seconds_left()
        if stay_out_seconds:
            self._returns_at = monotonic() + stay_out_seconds
        if stay_out_seconds or directory.lock_if_left():
            life.phase = Phase.LEFT
            member.on_ready()  # ends its start; it then forwards all calls

    def _is_stop_due(self) -> bool:
        """Whether this process is about to end."""
        return leaving.is_stop_due(self._directory.program)

    def _note_leaving(self) -> None:
        """If the member has left or is drained, record that in the directory, so that the next
        process which runs the member knows it."""
        directory = self._directory
        workers = self.workers
        if workers is not None:
            workers.announce_topology()
        if workers is not None and workers.hand_overs:  # workers have asked the member to leave
            self._returns_at = monotonic() + directory.drained.seconds
            workers.hand_overs = [answer for answer in workers.hand_overs if not answer.done()]
            if workers.hand_overs:
                directory.drained.renew()
        has_left = self.member is not None and self.member.core.life.phase is Phase.LEFT
        if has_left and self._stop is not None and self._stop.returns_at is not None:
            self._returns_at = self._stop.returns_at
        # ``knows`` creates the lock file: the member has left, and is not to return.
        with suppress(StorageError):  # its directory may be deleted by then
            directory.lock_if_left(knows=has_left and self._returns_at is None)

    def progress(self) -> str:
        """A text that changes whenever the starting member has copied more of its share of the
        data, whichever process runs the member."""
        start = self._directory.start()  # reads the published ``Start``; None once it is over
        if start is not None and start.progress:
            self._progress = start.progress
        return self._progress

    def is_served(self) -> bool:
        """Whether some process runs the member, and has finished its start."""
        directory = self._directory
        return directory.is_taken() and directory.start() is None and directory.has_socket()

    def why_absent(self) -> str:
        """Why no member answers, and what to do about it."""
        directory = self._directory
        member = f"the shared member {directory}"
        if not directory.is_taken():
            if directory.attaches:
                return (
                    f"no process runs {member}: start the application that opens it with "
                    "shared=True, or 'python -m dynamokv member --shared'. With shared='attach', "
                    "this process never runs it"
                )
            return f"no process runs {member}: {self.failure or 'another one is taking over'}"
        if (start := directory.start()) is not None:
            before = f"; the last attempt failed: {self.failure}" if self.failure else ""
            return f"{member} is still starting: {start.waits_for}{before}"
        if directory.has_socket():
            return (
                f"{member} does not answer at {directory.socket}: the process that runs it has "
                "only just started it, is stopping, is frozen, or is on another host. If the "
                "directory was replaced by a copy, restart that process"
            )
        text = f"a process runs {member}, and this one cannot see its socket {directory.socket}"
        # The socket is in the member's directory, unless that path would be too long. Then it has
        # another name, and is in /tmp.
        if directory.socket.name == SOCKET:
            return text
        return (
            f"{text}: give both the same /tmp (no PrivateTmp), or use a data_dir of at most "
            f"{DATA_DIR_BYTES_MAX} bytes, which then holds the socket"
        )

    async def _keep_polling(self) -> None:
        stopping.is_retried.set(lambda: True)  # a failed start does not end this process
        while True:
            pause = POLL_SECONDS
            try:
                await self._poll()
                self.failure = None
            except DynamoKVError as error:
                pause = PAUSE_SECONDS
                self.failure = error
                log.warning("the shared member cannot be opened, and will be retried: %s", error)
            except Exception:  # an internal error must not end the watch
                pause = PAUSE_SECONDS
                log.exception("internal error at the shared member; please report it")
            self._wake.clear()
            with suppress(TimeoutError):
                now = asyncio.get_running_loop().time()
                # Wake at a multiple of the pause, together with the other periodic jobs.
                async with asyncio.timeout_at(next_beat(now + pause / 2, pause)):
                    await self._wake.wait()

    async def _poll(self) -> None:
        directory = self._directory
        self._note_leaving()
        is_stop_due = self._is_stop_due()
        # A process that is about to end no longer counts as a user, for which a hand-over waits.
        directory.note_stop(is_due=is_stop_due)
        # False while the directory is deleted or replaced, and its locks cannot be taken again yet.
        if not directory.renew_locks():
            return
        if self.member is None:
            if await directory.is_vacant() and await self.run_if_free():
                log.info("this process runs the shared member now")
        elif directory.must_yield() and not self.member.lost_directory:
            log.info("a server, or a process with a fixed address, takes over the shared member")
            await self._give_up()
        elif self._returns_at and monotonic() > self._returns_at and not is_stop_due:
            # The host has not stopped after all. Close the member, so that its next start joins.
            log.warning(leaving.RETURNS)
            directory.drained.clear()
            await self._give_up()
        elif self.workers and not self._changing.locked():
            if not directory.has_socket():
                directory.find_socket()  # a cleaner of /tmp has deleted it, and perhaps its folder
                self.workers.bind_again()
            # The second socket, through which threads of workers call without their event loop.
            if not self.workers.direct.is_visible():
                self.workers.direct.bind_again()

    async def _give_up(self) -> None:
        """Close the member, and release its lock. That goes on even if this call is cancelled."""
        self._ending = asyncio.create_task(self._end_and_give_back(wipe=False))
        await asyncio.shield(self._ending)

    def _on_place_lost(self, _: object) -> None:
        """The member has lost its place in the ring, or its directory. Close it, so that a new
        member can join under a new id."""
        wipe = self._directory.in_memory
        self._ending = asyncio.create_task(self._end_and_give_back(wipe=wipe))

    async def _end_and_give_back(self, *, wipe: bool) -> None:
        async with self._changing:
            await self._end()
            if wipe:
                self._directory.wipe()
            self._directory.give_back()
        self.wake()

    async def after_failed_start(self, error: BaseException) -> None:
        """Handle a start of this worker that was cancelled just after the member had started. If
        the application ends, the member hands its data over."""
        if isinstance(error, asyncio.CancelledError) and self.member and self._stop:
            await self._stop.hand_over_if_it_ends()

    async def close(self) -> None:
        """Stop polling, close the member, and release all locks of the directory, so that another
        process can run the member."""
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task
        if self._ending is not None:
            await asyncio.wait([self._ending])
        async with self._changing:
            await self._end()
            self._directory.leave()

    async def abandon(self) -> None:
        """Close what is left after the event loop has ended."""
        if self.member is not None:
            if self.workers is not None:
                self.workers.close(linger_ms=0)
            await self.member.abandon()
            self.member = self.workers = None
        self._directory.leave()

    async def _end(self) -> None:
        """Close the member, if this process runs it."""
        member = self.member
        workers = self.workers
        if self._stepping_aside is not None:
            self._stepping_aside.cancel()
        if member is not None:
            if self._stop is not None:
                await self._stop.finish()
            self._note_leaving()
            if workers is not None:
                await workers.hand_over()  # moves no data: answers begun calls, refuses new ones
                workers.close(linger_ms=0)
            # If no other process shares the data, ``lock_memory_if_alone`` keeps any from starting
            # to share it, and returns True.
            if self._directory.in_memory and not self._directory.lock_memory_if_alone():
                # Another process will run the member with this data. A member that is not durable
                # would tell the ring at its close that it leaves, so mark it as durable.
                member.state.change_settings(durable=True)
            await member.close()
            self.member = self.workers = self._stop = None
