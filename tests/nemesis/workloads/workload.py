"""What each workload provides."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import ClassVar, NamedTuple

QUIET_SECONDS = 1.0


class Finding(NamedTuple):
    """A broken promise, and the calls that show it."""

    text: str
    calls: tuple = ()


class Workload(ABC):
    """Calls that each process makes again and again, and the checker of their history.

    Attributes:
        name: of the workload in the history and the summary.
        tasks: how many turns a process takes at once.
        rest_seconds: between two turns of a task, on average.
        needed: what ``check`` has to count in a minute, or else too little happened.
    """

    name: ClassVar[str]
    tasks: ClassVar[int] = 2
    rest_seconds: ClassVar[float]
    needed: ClassVar[dict[str, int]]

    @abstractmethod
    async def turn(self, caller):
        """Make a few calls."""

    async def quiet_turn(self, caller):
        """What replaces most turns during a lull. It writes nothing."""
        await caller.rest(QUIET_SECONDS)

    @abstractmethod
    async def probe(self, caller, key):
        """Write a key that no other process uses. Returns whether the ring served that."""

    async def read(self, caller, key):
        """Read a key, as is done with each at the end. Returns ``FAILED`` if that failed."""
        return None

    @abstractmethod
    def check(self, calls, counts):
        """Yield the findings in the calls of one key, and add to ``counts`` what was checked."""
