"""Members as real processes: started, spoken to, killed, frozen, and started again.

Every process that is started here is ended here, by its pid, when the ``with`` block ends. What a
member wrote to its error stream is then looked through: an internal error or a traceback fails the
test, whatever else it saw.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
import queue
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from types import TracebackType
from typing import Any, Final

from tests import waiting
from tests.chaos.member import main
from tests.support.ports import free_addresses

MAIN = main
"""What each process does."""

ANSWER_SECONDS: Final = 30.0

_forking = multiprocessing.get_context("forkserver")
_forking.set_forkserver_preload([main.__module__])


class Raised(Exception):
    """A member's call raised; ``kind`` is the name of its exception."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(f"{kind}: {text}")
        self.kind = kind
        self.text = text


class Member:
    """One process. ``options`` are those of ``dynamokv.join``; ``main`` replaces ``MAIN``."""

    def __init__(self, log: Path, main: Any = None, **options: Any) -> None:
        self.log = log
        self._main = main
        self.options = options
        self.address = ""
        self.node_id = ""
        self.acked: dict[str, str] = {}
        self.acks = 0
        self.frozen = False
        self._ids = itertools.count(1)
        self._waiting: dict[int, queue.SimpleQueue[dict[str, Any]]] = {}
        self._lock = threading.Lock()
        self.begin()

    # --- life -------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Start the process; ``wait_ready`` waits until it serves."""
        self._hello = self._expect(0)
        self._pipe, theirs = _forking.Pipe()
        arguments = (theirs, self.log, dict(os.environ), self.options)
        self.process = _forking.Process(target=self._main or MAIN, args=arguments, daemon=True)
        self.process.start()
        theirs.close()
        self._reader = threading.Thread(target=self._read, args=(self._pipe,), daemon=True)
        self._reader.start()

    def wait_ready(self) -> Member:
        """Return when it serves; raises ``Raised`` when it could not join."""
        hello = self._answer(self._hello, "join")
        self.address, self.node_id = hello["address"], hello["node_id"]
        return self

    def kill(self) -> None:
        """SIGKILL, and wait until it is gone and its last line is read."""
        self.process.kill()
        self._gone()

    def freeze(self) -> None:
        """SIGSTOP."""
        self._signal(signal.SIGSTOP)
        self.frozen = True

    def thaw(self) -> None:
        """SIGCONT."""
        self._signal(signal.SIGCONT)
        self.frozen = False

    def begin_again(self, **changes: Any) -> None:
        """Start on the same data, at the same address unless told otherwise."""
        self.options = self.options | {"address": self.address} | changes
        self.begin()

    def restart(self, **changes: Any) -> Member:
        """As ``begin_again``, and wait until it serves."""
        self.begin_again(**changes)
        return self.wait_ready()

    def close(self) -> None:
        """A clean stop."""
        self.ask("close")
        self._pipe.send(None)
        self._gone()
        assert self.process.exitcode == 0, self.said()

    def end(self) -> None:
        """Whatever state it is in, it is gone afterwards."""
        if self.process.is_alive():
            self.process.kill()
        self._gone()

    def said(self) -> str:
        """What it wrote to its error stream, in all its lives."""
        return self.log.read_text("utf-8", "replace")

    def _signal(self, number: signal.Signals) -> None:
        assert self.process.pid is not None
        os.kill(self.process.pid, number)

    def _gone(self) -> None:
        self.process.join(ANSWER_SECONDS)
        self._reader.join(ANSWER_SECONDS)
        self._pipe.close()

    # --- calls ------------------------------------------------------------------------------------

    def ask(self, do: str, *arguments: Any, **options: Any) -> Any:
        """One call in the member, and its result. Raises ``Raised`` for what it raised there."""
        return self.answer(self.send(do, *arguments, **options))

    def send(
        self, do: str, *arguments: Any, **options: Any
    ) -> tuple[queue.SimpleQueue[dict[str, Any]], str]:
        """Begin a call; ``answer`` waits for it."""
        number = next(self._ids)
        found = self._expect(number)
        with self._lock:
            self._pipe.send({"id": number, "do": do, "with": arguments, "options": options})
        return found, do

    def answer(self, sent: tuple[queue.SimpleQueue[dict[str, Any]], str]) -> Any:
        """The result of a call that ``send`` began."""
        return self._answer(*sent)

    def is_up(self, *others: Member) -> bool:
        """Whether this member reaches the others."""
        found: dict[str, Any] = self.ask("status")["members"]
        return all(found[other.node_id]["state"] == "up" for other in others)

    def _expect(self, number: int) -> queue.SimpleQueue[dict[str, Any]]:
        found: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self._waiting[number] = found
        return found

    def _answer(self, found: queue.SimpleQueue[dict[str, Any]], what: str) -> Any:
        try:
            reply = found.get(timeout=ANSWER_SECONDS)
        except queue.Empty:
            raise AssertionError(f"no answer to {what}: {self.said()}") from None
        if "raised" in reply:
            raise Raised(*reply["raised"])
        return reply["gave"]

    def _read(self, pipe: Connection) -> None:
        while True:
            try:
                reply = pipe.recv()
            except EOFError, OSError:
                return  # it is gone, perhaps in the middle of a message
            if "acked" in reply:
                key, value = reply["acked"]
                self.acked[key] = value
                self.acks += 1
            else:
                self._waiting.pop(reply["id"]).put(reply)


class Ring:
    """Members that know each other as seeds."""

    def __init__(self, folder: Path, count: int = 3, **options: Any) -> None:
        self.folder = folder
        self.options = options
        self.seeds = free_addresses(count)
        self.members = [
            Member(
                folder / f"member-{number}.log",
                address=address,
                seeds=self.seeds,
                data_dir=str(folder / f"data-{number}"),
                **options,
            )
            for number, address in enumerate(self.seeds)
        ]

    def wait_ready(self) -> None:
        """Return when every member serves, and reaches every other."""
        for member in self.members:
            member.wait_ready()
        waiting.until(self.linked, "all members reach each other")

    def linked(self) -> bool:
        """Whether every member reaches every other."""
        return all(
            one.is_up(*(other for other in self.members if other is not one))
            for one in self.members
        )

    def restart_all(self) -> None:
        """Start all again, at once, and wait until they serve."""
        for member in self.members:
            member.begin_again()
        self.wait_ready()

    def kill_all(self) -> None:
        """SIGKILL to all at once."""
        for member in self.members:
            member.process.kill()
        for member in self.members:
            member.kill()

    def acks(self) -> int:
        """How many writes the loads of all members were acknowledged."""
        return sum(member.acks for member in self.members)

    def wait_acks(self, more: int) -> None:
        """Return when that many more writes of loads were acknowledged."""
        goal = self.acks() + more
        waiting.until(lambda: self.acks() >= goal, f"{more} more acknowledged writes")

    def assert_nothing_lost(self) -> None:
        """Every acknowledged write of the loads, or a later one, is read at QUORUM everywhere."""
        acked = self.acked()
        assert acked, "no write was acknowledged: nothing is tested"
        for member in self.members:
            found = member.ask("get_many", sorted(acked))
            lost = {k: (v, found.get(k)) for k, v in acked.items() if int(found.get(k, 0)) < int(v)}
            assert not lost, f"{member.address} lost acknowledged writes: {lost}"

    def acked(self) -> dict[str, str]:
        """What the loads of all members were acknowledged. A key is written by one load only."""
        found: dict[str, str] = {}
        for member in self.members:
            found |= member.acked
        return found

    def __enter__(self) -> Ring:
        try:
            self.wait_ready()
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._end()
        if error is None:
            for member in self.members:
                assert_no_internal_errors(member.said())

    def _end(self) -> None:
        for member in self.members:
            member.end()


@contextmanager
def another(log: Path, **options: Any) -> Iterator[Member]:
    """A process beside the ring, ended at the end of the block. It may never get ready."""
    member = Member(log, **options)
    try:
        yield member
    finally:
        member.end()


def assert_no_internal_errors(said: str) -> None:
    """Nothing that a member wrote points at a bug of ours."""
    assert "internal error" not in said, said
    assert "Traceback" not in said, said
