"""The exit of a process: its member hands over if the application ends with it.

``servers/`` says whether it does, and ``shared/leaving.py`` has the rules for a shared member.
"""

from __future__ import annotations

from dynamokv.config import NodeConfig
from dynamokv.logs import get_logger
from dynamokv.runtime import hand_over
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.servers.base import Program
from dynamokv.runtime.servers.detection import detect

log = get_logger("dynamokv.ring")


class Exit:
    """The ``BeforeClose`` of a member that belongs to one process."""

    def __init__(self, runtime: Runtime, config: NodeConfig) -> None:
        self._runtime, self._for_good = runtime, config.leave_on_exit
        self._program = detect(config.server)
        self._program.observe()
        self._has_begun = False

    def takes_long(self) -> bool:
        return self._has_begun or hand_over.is_needed(self._runtime, for_good=self._for_good)

    async def run(self) -> None:
        self._has_begun = self.takes_long()
        if self._has_begun and await application_ends(self._program):
            is_guess = self._program.may_go_on()
            await hand_over.hand_over(self._runtime, for_good=self._for_good, is_guess=is_guess)


async def application_ends(program: Program) -> bool:
    """Whether to hand over, for the last process that has the member open."""
    if goes_on := await program.goes_on():
        log.info("this member stays in the ring, because its server (%s) goes on", program.name)
    return not goes_on
