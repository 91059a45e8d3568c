"""The exit of a process that shares a member: which of the processes asks for the hand-over, and
when.

In a *hand-over*, a member whose application ends gives its data and its vote to the other members.
A *user* is a process that has the shared member open, and is not about to end. The *program* is the
server that runs this process. Its ``is_stopping()`` says whether it ends all its workers: True,
False, or None if that is unknown.

Only the last process of a host may ask for a hand-over. If each worker asked when its server
replaces it, the host would copy all its data away and back again.

``SharedStop`` acts in the process that runs the member, on signs of a shutdown. ``SharedExit`` acts
in each process, when its handle closes.

Rules:
    - A process that is told to stop no longer counts as a user. Once no user is left, the process
      that runs the member hands over, whether it has been closed or not.
    - If a server is known to stop, each of its workers asks for the hand-over at once, unless
      another application uses the member. So a worker that is stuck in a request until it is killed
      does not delay the hand-over.
    - Otherwise the last process to close decides. The process that runs the member waits a moment
      for the others, so that it is the last. If another process had to take the member over, that
      would use up the *grace period*, the time between the platform's stop signal and its kill.
    - After the command ``drain``, the last process hands over once more, because a member that
      keeps its place in the ring may have taken its partitions back meanwhile.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Protocol

from dynamokv.errors import StorageError
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.servers.base import lasts
from dynamokv.runtime.shared.directory import SharedDirectory, UseState
from dynamokv.runtime.shutdown.hand_over import IsGuess
from dynamokv.runtime.shutdown.leaving import MemberStop, application_ends


class MemberLink(Protocol):
    """What the exit needs of ``WorkerRuntime``, this process's connection to the shared member.
    ``catch_up`` fetches the latest topology, and ``drain`` asks the member to hand over."""

    async def catch_up(self, *, waits: bool = True) -> None: ...
    def needs_hand_over(self, *, permanently: bool) -> bool: ...
    async def drain(self, *, permanently: bool, is_guess: IsGuess) -> bool: ...


class SharedStop(MemberStop):
    """The stop of a shared member, in the process that runs it. The base class polls for signs of a
    shutdown, keeps the program in ``_program``, and calls the three methods below."""

    def __init__(self, member: MemberRuntime, directory: SharedDirectory) -> None:
        super().__init__(member, directory.config, directory.program)
        self._directory = directory

    async def _application_ends(self) -> bool:
        """This process is about to end. Returns whether the member should hand over now."""
        directory = self._directory
        program = self._program
        if directory.state >= UseState.CLOSING:
            return False  # this process's handle is closing, so ``SharedExit`` decides
        if await program.goes_on():  # the application outlives this process
            return False
        directory.note_stop(is_due=True)  # this process no longer counts as a user
        if program.is_stopping():
            return not directory.is_used(by_others=True)  # by other applications
        stays_in_use = await lasts(directory.is_used)  # the other users get a moment to close
        return not stays_in_use

    def _on_drain(self) -> None:
        """The command ``drain`` has come. Write the file ``drained``, which keeps a worker that
        takes the member over from joining the ring just before the host stops."""
        self._directory.drained.renew()

    def _return(self) -> None:
        """Called if the host has not stopped after all. There is nothing to do here, because the
        ``Host`` object of this process starts the member again."""


class SharedExit:
    """Runs before a handle closes, in each process that may run the shared member."""

    def __init__(self, worker: MemberLink, directory: SharedDirectory) -> None:
        self._worker = worker
        self._directory = directory
        self._program = directory.program
        # If true, the member leaves the ring. Otherwise it stays a member while it is down, and
        # will return with the data on its disk.
        self._permanently = directory.config.leave_on_exit
        self._has_begun = False  # ``run`` has found that a hand-over may be needed

    def takes_long(self) -> bool:
        """Whether the close may exceed its time limit, because of a hand-over."""
        return self._has_begun or self._is_needed()

    async def run(self) -> None:
        """Hand over if the application ends with this process."""
        directory = self._directory
        self._has_begun = self._permanently or self._is_needed()
        if self._program.is_stopping() and not directory.is_used(by_others=True):
            if await self._check_need_again():
                await self._drain()
            # With ``stops_to_reload``, this stop may be only a reload. So the last process deletes
            # the file ``drained``, which would keep the new workers from joining the ring.
            if await self._close_and_claim_last() and self._program.stops_to_reload:
                directory.drained.clear()
        elif await self._close_and_claim_last() and await self._check_need_again():
            # The file ``drained`` says that the member has handed over before, as for the command
            # ``drain``. Its host is expected to stop within one grace period of that hand-over.
            was_drained = directory.drained.is_stop_due()
            if was_drained and not self._permanently:
                await self._drain()
            elif await application_ends(self._program) and not directory.is_used():
                await self._drain()
                if not was_drained:
                    directory.drained.clear()  # after a wrong guess, the next worker joins at once

    async def _drain(self) -> None:
        """Hand over. ``may_go_on`` says whether the end of the application is only a guess."""
        await self._worker.drain(permanently=self._permanently, is_guess=self._program.may_go_on)

    def _is_needed(self) -> bool:
        return self._worker.needs_hand_over(permanently=self._permanently)

    async def _check_need_again(self) -> bool:
        """Fetch the latest topology, and return whether the ring needs a hand-over."""
        if not self._directory.is_ours:
            # Another process runs the member. Wait out a takeover only if a hand-over is likely.
            await self._worker.catch_up(waits=self._has_begun)
        is_needed = self._is_needed()
        self._has_begun |= is_needed
        return is_needed

    async def _close_and_claim_last(self) -> bool:
        """Stop being a user. Returns whether this process is the last one."""
        directory = self._directory
        program = self._program
        # A worker whose server may be stopping, and which also runs the member (``is_ours``), tries
        # to be the last. That saves a takeover.
        is_server_worker = program.master is not None
        may_stop = is_server_worker and program.is_stopping() is not False
        with suppress(StorageError):  # the directory is gone, so no other process can find it
            if may_stop and directory.is_ours and self._is_needed():
                with directory.closing_with_last_reserved():  # no other can be the last meanwhile
                    await lasts(directory.is_used)  # wait a moment for the other users to close
                    if not directory.is_used():
                        return directory.close_and_claim_last()
            return directory.close_and_claim_last()
        return True
