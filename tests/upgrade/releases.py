"""Members and clients of an earlier release, each in a process of its own."""

import json
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.support.small_rings import small_environment
from tests.waiting import SECONDS

PROGRAM = Path(__file__).with_name("serve_calls.py")


class RemoteCalls:
    """The methods of a handle or one of its buckets in another process. Arguments and results must
    be fit for JSON, and an error fails the test."""

    def __init__(self, process, bucket=None):
        self._process = process
        self._bucket = bucket

    def __getattr__(self, method):
        return partial(self._call, method)

    def _call(self, method, *arguments, **options):
        return _ask(self._process, self._bucket, method, arguments, options)


class RemoteHandle(RemoteCalls):
    def atomic(self, bucket):
        return RemoteCalls(self._process, ("atomic", bucket))

    def counters(self, bucket):
        return RemoteCalls(self._process, ("counters", bucket))

    def ordered(self, key):
        return RemoteCalls(self._process, ("ordered", key))

    def close(self):
        self._process.stdin.close()
        assert self._process.wait(SECONDS) == 0

    @contextmanager
    def frozen(self):
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def kill(self):
        self._process.kill()
        self._process.wait(SECONDS)


class Release(ExitStack):
    """``join`` and ``connect`` of the package in this folder. Its processes end with the block."""

    def __init__(self, folder):
        super().__init__()
        self._folder = folder

    def join(self, *arguments, **options):
        return self._open("join", arguments, options)

    def connect(self, *arguments, **options):
        return self._open("connect", arguments, options)

    def run(self, program, *arguments):
        """Run a Python program, and return the JSON that it prints."""
        words = [sys.executable, "-c", program, *arguments]
        return json.loads(subprocess.check_output(words, cwd=self._folder, env=small_environment()))

    def _open(self, function, arguments, options):
        process = subprocess.Popen(
            [sys.executable, PROGRAM],
            env=small_environment(PYTHONPATH=str(self._folder)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)
        imported = _ask(process, function, arguments, options)
        assert Path(imported).is_relative_to(self._folder)
        return RemoteHandle(process)


def _ask(process, *call):
    print(json.dumps(call), file=process.stdin, flush=True)
    line = process.stdout.readline()
    assert line, f"the process ended during {call}"
    outcome = json.loads(line)
    assert "error" not in outcome, f"{call} raised {outcome['error']}"
    return outcome["result"]
