"""Members in child processes: the parent's side of ``worker.py``.

Rules:
    - A process is only ended through the handle that started it.
    - Each child has a process group of its own, so that Ctrl-C reaches only the parent, which then
      stops its children. Each child also reads a pipe from the parent, so that it stops when the
      parent has died.
    - Every wait has a deadline.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

ANSWER_SECONDS = 60.0
"""How long the parent waits for any answer of a child. A call times out in the member after 10 s,
but a start can take longer: the machine may be busy, and a member that replaces a lost member first
waits for 10 s."""

STOP_SECONDS = 10.0
"""How long the parent waits for a child to exit. A member stops within 2 s, and its interpreter
needs some time as well."""


class MemberFailed(Exception):
    """A member's process ended unexpectedly, or did not answer."""


class CallRefused(Exception):
    """A member's call raised a ``DynamoKVError``.

    Attributes:
        kind: the class name of the error.
    """

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(f"{kind}: {message}")
        self.kind = kind


class MemberProcess:
    """One member in a child process. Any thread may call it; calls run one at a time."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.data_dir = directory / name
        self.log = directory / f"{name}.log"
        self.node_id = ""
        self.address = "127.0.0.1:0"
        self._process: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()

    @property
    def pid(self) -> int:
        """The process id."""
        return self._running().pid

    def spawn(self, seeds: tuple[str, ...]) -> None:
        """Start the process; ``ready`` waits for it. A restart uses the same address and
        directory."""
        command = [
            sys.executable,
            "-m",
            "dynamokv.cli.demo.worker",
            self.address,
            str(self.data_dir),
        ]
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                [*command, *seeds],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                process_group=0,
            )

    def ready(self) -> None:
        """Return when the member serves.

        Raises:
            MemberFailed: it did not start; the message says why.
        """
        try:
            started = self._answer(self._running())
        except CallRefused as error:
            raise MemberFailed(f"member {self.name} did not start: {error}") from None
        self.node_id, self.address = started["node_id"], started["address"]

    def call(self, name: str, **arguments: Any) -> dict[str, Any]:
        """Run a call in the member's process.

        Raises:
            CallRefused: the call raised an error of this library.
            MemberFailed: the process has ended, or does not answer.
        """
        with self._lock:
            process = self._running()
            assert process.stdin is not None
            try:
                process.stdin.write(json.dumps({"call": name, "arguments": arguments}) + "\n")
                process.stdin.flush()
            except OSError:
                raise self._died() from None
            return self._answer(process)

    def kill(self) -> None:
        """SIGKILL, without any clean-up."""
        process = self._running()
        process.kill()
        process.wait(STOP_SECONDS)
        self._forget(process)

    def freeze(self) -> None:
        """SIGSTOP: the process is suspended, and its connections stay open."""
        self._running().send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """SIGCONT: the process continues."""
        self._running().send_signal(signal.SIGCONT)

    def stop(self) -> int:
        """Stop the member cleanly, and return its exit status."""
        process = self._running()
        _close(process.stdin)
        try:
            code = process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            raise MemberFailed(f"member {self.name} did not stop in {STOP_SECONDS} s") from None
        self._forget(process)
        return code

    def discard(self) -> None:
        """Kill the process if it runs."""
        if self._process is not None:
            self.kill()

    def _running(self) -> subprocess.Popen[str]:
        if self._process is None:
            raise MemberFailed(f"member {self.name} is not running")
        return self._process

    def _forget(self, process: subprocess.Popen[str]) -> None:
        """Close the pipes of a process that has ended. The lock lets a call that is under way in
        another thread notice the end first."""
        with self._lock:
            self._process = None
            _close(process.stdin)
            _close(process.stdout)

    def _answer(self, process: subprocess.Popen[str]) -> dict[str, Any]:
        """Read the child's answer, which is one line. Each call has exactly one answer, so no
        further line can wait in the buffer, where ``select`` would not see it."""
        assert process.stdout is not None
        if not select.select([process.stdout], [], [], ANSWER_SECONDS)[0]:
            raise MemberFailed(f"member {self.name} did not answer in {ANSWER_SECONDS} s")
        line = process.stdout.readline()
        if not line:
            raise self._died()
        answer = json.loads(line)
        if "error" in answer:
            raise CallRefused(answer["error"], answer["message"])
        result: dict[str, Any] = answer["result"]
        return result

    def _died(self) -> MemberFailed:
        last = self.log.read_text(errors="replace").strip().rpartition("\n")[2]
        return MemberFailed(
            f"member {self.name} ended unexpectedly: {last or 'it left no message'}"
        )


def _close(pipe: IO[str] | None) -> None:
    """Close a pipe. If the process at its other end has died, the buffered data is dropped."""
    assert pipe is not None
    with contextlib.suppress(OSError):
        pipe.close()


@contextlib.contextmanager
def exit_on_sigterm() -> Iterator[None]:
    """Within this block, SIGTERM and SIGHUP end this process as ``sys.exit`` does, so that it
    cleans up. Only the main thread can handle signals; in other threads this has no effect."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def end(number: int, _: object) -> None:
        # Ignore a further SIGHUP: when a terminal closes, both the shell and the kernel send one.
        signal.signal(signal.SIGHUP, lambda *_: None)
        sys.exit(128 + number)

    before = signal.signal(signal.SIGTERM, end)
    if (on_hangup := signal.getsignal(signal.SIGHUP)) != signal.SIG_IGN:  # nohup ignores it
        signal.signal(signal.SIGHUP, end)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
        signal.signal(signal.SIGHUP, on_hangup)


def cpu_count() -> int:
    """CPUs that this process may use."""
    return os.process_cpu_count() or 1
