"""What a workload calls the store through: it records each call, and sorts its errors."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import itertools
import logging

import dynamokv
from tests.nemesis.history import Outcome, Repeats
from tests.nemesis.threads import InThreads

KEY_SECONDS = 40.0
"""How long a key is in use: through several faults, but with a history that can be checked."""

NOT_APPLIED = (
    dynamokv.Unavailable,
    dynamokv.Overloaded,
    dynamokv.ReadFailed,
    dynamokv.DiskFull,
    dynamokv.TooManySiblings,
)
MAYBE_APPLIED = (
    dynamokv.Indeterminate,
    dynamokv.ClosedError,
    dynamokv.StorageError,
)

FAILED = object()
"""The result of a call that raised an error."""


def outcome_of(error):
    if isinstance(error, NOT_APPLIED):
        return Outcome.REFUSED
    return Outcome.UNKNOWN if isinstance(error, MAYBE_APPLIED) else Outcome.BROKEN


class Caller:
    """One workload in one process.

    Attributes:
        async_kv: the member, the worker or the client of that process.
        is_closed: a call has found it closed.
    """

    def __init__(self, kv, workload, process, recorder, random, stopping, thread_share):
        self.async_kv = kv
        self.is_closed = False
        self.random = random
        self.now = recorder.now
        self._workload = workload
        self._recorder = recorder
        self._stopping = stopping
        self._thread_share = thread_share
        self._values = (f"{process}:{number}" for number in itertools.count())

    @property
    def kv(self):
        """The handle for the next call: that of asyncio, or the blocking one in a thread."""
        in_thread = self.random.random() < self._thread_share
        return InThreads(self.async_kv.blocking) if in_thread else self.async_kv

    def unique(self):
        """A value that no other call of this workload writes."""
        return next(self._values)

    def key(self, among):
        """One of so many keys that all processes use now. They are replaced one by one."""
        return self._key(self.random.randrange(among), among)

    def keys(self, among):
        """All keys that ``key`` chooses from."""
        return [self._key(number, among) for number in range(among)]

    def _key(self, number, among):
        return f"{number}/{int(self.now() / KEY_SECONDS + number / among)}"

    async def call(self, key, action, argument, awaitable):
        """The result of a call, which must be fit for JSON, or ``FAILED``."""
        number = self._recorder.begin(self._workload, key, action, argument)
        try:
            result = await awaitable
        except Exception as error:
            outcome = outcome_of(error)
            self.is_closed |= isinstance(error, dynamokv.ClosedError)
            if outcome is Outcome.BROKEN:
                logging.getLogger(__name__).exception("%s of %s", action, key)
            self._recorder.end(number, outcome, f"{type(error).__name__}: {error}")
            return FAILED
        self._recorder.end(number, Outcome.OK, result)
        return result

    @contextlib.contextmanager
    def repeating(self):
        """A caller for one read that is made again and again. Its history is short."""
        reader = copy.copy(self)
        with contextlib.closing(Repeats(self._recorder)) as reader._recorder:
            yield reader

    def observe(self, key, action, argument, look=lambda: None):
        """Record something that does not wait, such as an attribute or a callback."""
        number = self._recorder.begin(self._workload, key, action, argument)
        result = look()
        self._recorder.end(number, Outcome.OK, result)
        return result

    @property
    def stopping(self):
        return self._stopping.is_set()

    async def rest(self, seconds):
        """Wait so long, or until the workloads are told to stop."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopping.wait()
