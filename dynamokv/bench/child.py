"""Child processes that run functions for a workload.

A benchmark needs its members and its load in separate processes, or they would share one GIL. This
module is the program of all those children, and the parent's handle for them. A child opens one
object, its *subject*: a member, a client, a storage engine. Then it runs *jobs*: functions that
take the subject as their first argument. Functions, arguments and results travel as in
``multiprocessing``, so a job must be defined at the top level of a module or class.

Rules:
    - A child exits when its connection to the parent closes, so it never outlives the parent.
    - Every wait for a child has a timeout.
    - Pickles travel only over an unnamed socket pair, which no other process can connect to.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import sys
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any, Concatenate, Final, overload

ROOT: Final = Path(__file__).resolve().parents[2]
STOP_SECONDS: Final = 10.0
JOB_SECONDS: Final = 3600.0
"""The timeout of a job. The longest job writes five gigabytes and waits for their compaction."""

SHOWN_LINES: Final = 100
"""A failed child's log is deleted with its folder, so the error keeps this many lines of it."""


class ChildFailed(Exception):
    """A child exited or timed out. The message has the last line of its output, and the exception's
    note has the lines before it.
    """


class Child:
    """The parent's handle of a running child."""

    def __init__(self, process: asyncio.subprocess.Process, pipe: Connection, log: Path) -> None:
        self.pid = process.pid
        self._process = process
        self._pipe = pipe
        self._log = log

    @overload
    async def run[**P, T](
        self, job: Callable[Concatenate[Any, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...

    @overload
    async def run[**P, T](
        self, job: Callable[Concatenate[Any, P], T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...

    async def run(self, job: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Return ``job(subject, *args, **kwargs)``, computed in the child."""
        return await self._ask((job, args, kwargs))

    async def kill(self) -> None:
        """Send SIGKILL, and wait until the process has exited."""
        self._process.kill()
        await self._process.wait()

    async def stop(self) -> None:
        """Let the child close its subject and exit. Kill it if that takes too long."""
        self._pipe.close()
        try:
            await asyncio.wait_for(self._process.wait(), STOP_SECONDS)
        except TimeoutError:
            await self.kill()

    async def _ask(self, request: object) -> Any:
        try:
            self._pipe.send(request)
            return await asyncio.wait_for(_receive(self._pipe), JOB_SECONDS)
        except EOFError, ConnectionError:
            await self.stop()  # Only then is its traceback in the log.
            problem = "exited"
        except TimeoutError:
            problem = f"did not answer in {JOB_SECONDS:.0f} s"
        *earlier, output = self._log.read_text("utf-8", "replace").strip().split("\n")
        # A server that the child has started writes to the same log. If the server logged a
        # dynamokv error, that may be why the child failed, so show the last such error too.
        if causes := [line for line in earlier if line.startswith("dynamokv.errors.")]:
            output += f", after {causes[-1]}"
        error = ChildFailed(f"the child {self._log.stem} {problem}: {output or 'no output'}")
        error.add_note("\n".join(earlier[-SHOWN_LINES:]))
        raise error


class Processes(contextlib.AsyncExitStack):
    """A temporary folder and the children that use it. Leaving the context removes both.

    Args:
        root: the folder from which the children import ``benchmarks`` and ``dynamokv``.
        options: arguments of ``subprocess.Popen``, for each child.
    """

    def __init__(self, root: Path = ROOT, **options: Any) -> None:
        super().__init__()
        self._root = root
        # If ``PYTHONSAFEPATH`` were set, the children could not import from the folder ``root``.
        environment = os.environ | {"PYTHONSAFEPATH": ""}
        self._options: dict[str, Any] = {"cwd": root, "env": environment, **options}
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory("", "dynamokv-bench-")))
        self._started = 0

    async def spawn[**P](
        self, opener: Callable[P, object], /, *args: P.args, **kw: P.kwargs
    ) -> Child:
        """Start a child, and return when it has entered the context ``opener(*args, **kw)``.

        The context manager may be blocking or asynchronous. What it yields is the subject. Only a
        child with an asynchronous context runs an event loop, and accepts coroutines as jobs.
        """
        self._started += 1
        log = self.folder / f"{opener.__name__}-{self._started}.log"
        ours, theirs = Pipe()
        with theirs, log.open("wb") as output:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", __name__, str(theirs.fileno())),
                pass_fds=[theirs.fileno()],
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                **self._options,
            )
        child = Child(process, ours, log)
        self.push_async_callback(child.stop)
        await child._ask(partial(opener, *args, **kw))
        return child


async def _receive(pipe: Connection) -> Any:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(pipe.fileno(), readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(pipe.fileno())
    return pipe.recv()


def _serve(pipe: Connection, context: contextlib.AbstractContextManager[object]) -> None:
    with context as subject, contextlib.suppress(EOFError):
        pipe.send("ready")
        while True:
            job, args, kwargs = pipe.recv()
            pipe.send(job(subject, *args, **kwargs))


async def _serve_async(
    pipe: Connection, context: contextlib.AbstractAsyncContextManager[object]
) -> None:
    async with context as subject:
        with contextlib.suppress(EOFError):
            pipe.send("ready")
            while True:
                job, args, kwargs = await _receive(pipe)
                result = job(subject, *args, **kwargs)
                pipe.send(await result if inspect.isawaitable(result) else result)


def _main() -> None:
    pipe = Connection(int(sys.argv[1]))
    # A grandchild that held the pipe open would hide this process's exit from the parent.
    os.set_inheritable(pipe.fileno(), False)
    open_subject = pipe.recv()
    context = open_subject()
    if isinstance(context, contextlib.AbstractAsyncContextManager):
        asyncio.run(_serve_async(pipe, context))
    else:
        _serve(pipe, context)


if __name__ == "__main__":
    _main()
