"""One host of the Django site: a gunicorn that can be restarted and killed."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import servers

MODULE: Final = f"{__package__}.site"
REQUEST_SECONDS: Final = 120


@dataclass(slots=True)
class User:
    """A browser, and the number of write pages that its session must have counted."""

    cookie: str = ""
    visits: int = 0


class Gunicorn:
    """A server that is starting. Each worker that is ready puts its process id into ``ready``."""

    def __init__(
        self, store: str, options: Mapping[str, Any], port: int, workers: int, ready: Path
    ) -> None:
        self.workers, self._port, self._ready = workers, port, ready
        self._command = [
            *(sys.executable, "-m", "gunicorn", "--no-control-socket", "--limit-request-line=0"),
            f"--workers={workers}",
            f"--timeout={REQUEST_SECONDS}",
            f"--bind={servers.HOST}:{port}",
            # The master imports the module once, and each worker opens its store after the fork.
            f"--config=python:{MODULE}",
            f"{MODULE}:create({store!r}, {json.dumps(options)!r}, {str(ready)!r})",
        ]
        ready.mkdir()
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
