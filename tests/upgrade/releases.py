"""The released builds, and their members, clients and workers in processes of their own."""

import operator
import pickle
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager, suppress
from os import pathsep

from tests.documents import ROOT
from tests.support.small_rings import small_environment
from tests.upgrade.programs.handles import open_handle
from tests.waiting import SECONDS

COMMITS = {
    "0.1.0a": "3953a3e",
    "0.1.0b": "82914c1",
    "0.1.0": "f58fdc5",
    "0.2.0": "194ed81",
    "0.3.0": "eddd5240",
    "0.4.0": "a8c0bafc",
    "0.5.0": "2b447205",
    "0.6.0": "54eef91f",
    "0.7.0": "39f6115b",
    "0.8.0": "a995271e",
    "0.9.0": "72fed590",
}
"""Oldest first. The first two builds also call themselves 0.1.0."""

PREVIOUS = "0.9.0"
"""The one release whose rings are upgraded while they run."""


def since(first):
    """This release and all later ones."""
    names = [*COMMITS]
    return names[names.index(first) :]


class RemoteError(Exception):
    """Its text is the class and the text of an error in another process."""


class Process:
    """Runs ``programs/serve_calls.py``. Threads take turns at calling it."""

    def __init__(self, popen):
        self.popen, self._turn = popen, threading.Lock()

    def call(self, function, /, *arguments, **options):
        """Call a function there, which must be importable there by its name."""
        request, reply = _Request(self.popen.stdin), _Reply(self)
        with self._turn:
            request.dump((function, arguments, options))
            self.popen.stdin.flush()
            result, failure = reply.load()
        if failure:
            error = RemoteError(failure[0])
            error.add_note(failure[1])
            raise error
        return result


class _Request(pickle.Pickler):
    def persistent_id(self, value):
        return value._number if isinstance(value, Remote) else None


class _Reply(pickle.Unpickler):
    def __init__(self, process):
        super().__init__(process.popen.stdout)
        self._process = process

    def persistent_load(self, number):
        return Remote(self._process, number)


class Remote:
    """A proxy for an object in another process. Results that are no plain data are proxies too."""

    def __init__(self, process, number):
        self._process, self._number = process, number

    def __getattr__(self, name):
        return self.run(getattr, name)

    def __call__(self, *arguments, **options):
        return self.run(operator.call, *arguments, **options)

    def run(self, function, /, *arguments, **options):
        """Call ``function(this object, ...)`` in its process."""
        return self._process.call(function, self, *arguments, **options)


class RemoteHandle(Remote):
    """A member, client or worker that has a process to itself."""

    def close(self):
        self.run(operator.methodcaller("close"))
        self._process.popen.stdin.close()
        assert self._process.popen.wait(SECONDS) == 0

    def kill(self):
        self._process.popen.kill()
        self._process.popen.wait(SECONDS)

    def freeze(self):
        self._process.popen.send_signal(signal.SIGSTOP)

    @contextmanager
    def frozen(self):
        self.freeze()
        try:
            yield
        finally:
            self._process.popen.send_signal(signal.SIGCONT)


class Release(ExitStack):
    """``join`` and ``connect`` of the package in this folder. Its processes end with the block."""

    def __init__(self, folder, name="this checkout"):
        super().__init__()
        self.folder, self.name = folder, name
        # Without bytecode, each process would compile the package again.
        self._environment = small_environment(
            PYTHONPATH=f"{folder}{pathsep}{ROOT}", PYTHONDONTWRITEBYTECODE=""
        )

    def has(self, kinds):
        """Those of these kinds of data that it can write."""
        return [kind for kind in kinds if self.name in since(kind.since)]

    def join(self, *arguments, **options):
        return self._open("join", *arguments, **options)

    def connect(self, *arguments, **options):
        return self._open("connect", *arguments, **options)

    def python(self, *words, cwd=None):
        """Run Python to its end, and return the ``CompletedProcess``."""
        return subprocess.run(
            [sys.executable, "-P", *words],
            cwd=cwd,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
        )

    def command(self, *words):
        """Run a command of dynamokv, which must succeed, and return its output."""
        done = self.python("-m", "dynamokv", *words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def _open(self, function, *arguments, **options):
        popen = subprocess.Popen(
            [sys.executable, "-P", "-m", "tests.upgrade.programs.serve_calls"],
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self.callback(_end, popen)
        process = Process(popen)
        handle = process.call(open_handle, self.folder, function, *arguments, **options)
        return RemoteHandle(process, handle._number)


def _end(popen):
    with suppress(BrokenPipeError), popen:
        popen.kill()
