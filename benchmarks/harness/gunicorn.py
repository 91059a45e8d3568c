"""One host of a web application: a gunicorn that can be restarted and killed."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import servers
from benchmarks.harness.cluster import free_ports

REQUEST_SECONDS: Final = 120


@dataclass(slots=True)
class User:
    """A browser, and the number of visits that its session must have counted."""

    cookie: str = ""
    visits: int = 0


class Gunicorn:
    """A server that is starting. Its application is ``module.create(store, options, ready)``.

    Each worker that is ready puts its process id into the folder ``ready``.
    """

    def __init__(
        self,
        module: str,
        store: str,
        options: Mapping[str, Any],
        port: int,
        workers: int,
        *flags: str,
    ) -> None:
        self._folder = tempfile.TemporaryDirectory("", "dynamokv-bench-")
        self.workers, self._port, self._ready = workers, port, Path(self._folder.name)
        self._command = [
            *(sys.executable, "-m", "gunicorn", "--no-control-socket", "--limit-request-line=0"),
            *flags,
            f"--workers={workers}",
            f"--timeout={REQUEST_SECONDS}",
            f"--bind={servers.HOST}:{port}",
            # The master imports the module once, and each worker opens its store after the fork.
            f"--config=python:{module}",
            f"{module}:create({store!r}, {json.dumps(options)!r}, {self._folder.name!r})",
        ]
        self._master = subprocess.Popen(self._command)

    def wait(self) -> None:
        """Return when all workers are ready."""
        servers.wait_until(
            lambda: len([*self._ready.iterdir()]) >= self.workers, "gunicorn", self._master
        )

    def restart(self) -> None:
        """Stop in order, and start again."""
        self._master.terminate()
        self._master.wait(servers.START_SECONDS)
        for worker in self._ready.iterdir():
            worker.unlink()
        self._master = subprocess.Popen(self._command)
        self.wait()

    def kill(self) -> None:
        """End all its processes at once, as a crash of the host does."""
        self._master.kill()
        for worker in self._ready.iterdir():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(worker.name), signal.SIGKILL)
            worker.unlink()
        self._master.wait()

    def close(self) -> None:
        self.kill()
        self._folder.cleanup()

    def get(self, path: str, user: User | None = None) -> Any:
        """The JSON of a page."""
        user = user or User()
        connection = http.client.HTTPConnection(servers.HOST, self._port, timeout=REQUEST_SECONDS)
        with contextlib.closing(connection):
            connection.request("GET", path, headers={"Cookie": user.cookie})
            response = connection.getresponse()
            if response.status != 200:
                raise servers.ServerFailed(f"{path:.80}: {response.status} {response.read(500)!r}")
            user.cookie = response.headers.get("Set-Cookie", user.cookie).partition(";")[0]
            return json.load(response)


@contextlib.contextmanager
def serving(
    module: str, store: str, options: Sequence[Mapping[str, Any]], workers: int, *flags: str
) -> Iterator[list[Gunicorn]]:
    """One ready server for each host's options."""
    with contextlib.ExitStack() as stack:
        hosts = []
        for of_host, port in zip(options, free_ports(len(options)), strict=True):
            hosts.append(Gunicorn(module, store, of_host, port, workers, *flags))
            stack.callback(hosts[-1].close)
        for host in hosts:
            host.wait()
        yield hosts
