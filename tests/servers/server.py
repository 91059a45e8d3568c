"""A real server with two workers, which runs the application ``web:app`` of a folder."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.support.ports import free_addresses
from tests.support.small_rings import small_environment
from tests.waiting import until

OPTIONS = {
    "granian": "web:app --workers=2 --host={host} --port={port} --respawn-failed-workers",
    "gunicorn": "web:app --workers=2 --bind={host}:{port} --no-control-socket --timeout=120",
    "hypercorn": "web:app --workers=2 --bind={host}:{port}",
    "uvicorn": "web:app --workers=2 --host={host} --port={port} --timeout-worker-healthcheck=30",
    "uwsgi": "--module=web:app --processes=2 --http-socket={host}:{port} --virtualenv={prefix}"
    " --enable-threads --die-on-term --need-app",
}

SECONDS = 60


class Server:
    def __init__(self, process, address):
        self.process = process
        self._url = f"http://{address}"

    def open(self, path):
        return build_opener(ProxyHandler({})).open(self._url + path, timeout=SECONDS)

    def get(self, path="/"):
        """The words of the answer. None if the server does not listen."""
        try:
            with self.open(path) as answer:
                return answer.read().decode().split()
        except OSError as error:
            if isinstance(getattr(error, "reason", None), ConnectionRefusedError):
                return None
            raise

    def answers_of(self, count):
        """Make requests until ``count`` workers have answered, each with its process id first."""
        answers = [until(self.get, "the server answers", SECONDS)]

        def ask():
            answers.extend(pool.map(self.get, "////"))
            return len({answer[0] for answer in answers}) >= count

        with ThreadPoolExecutor(4) as pool:
            until(ask, f"{count} workers answer", SECONDS)
        return answers


def has_ended(pid):
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return True


@contextmanager
def serving(folder, application, command):
    """``command`` is the name of a server, and further options. A test that fails shows its log."""
    name, *options = shlex.split(command)
    program = shutil.which(name, path=Path(sys.executable).parent)
    if program is None:
        pytest.skip(f"{name} is not installed: pip install {name}")
    (folder / "web.py").write_text(application)
    [address] = free_addresses(1)
    host, port = address.split(":")
    usual = [word.format(host=host, port=port, prefix=sys.prefix) for word in OPTIONS[name].split()]
    with subprocess.Popen(
        [program, *usual, *options],
        cwd=folder,
        env=small_environment(PYTHONWARNINGS="ignore", DYNAMOKV_DURABILITY="os"),
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    ) as process:
        try:
            yield Server(process, address)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
