"""A Redis server of a test's own, on loopback."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest

from tests.waiting import until

PASSWORD: Final = "hunter2"


@dataclass
class RedisServer:
    """``client`` is connected to database 0; ``folder`` has the server's files."""

    client: Any
    folder: Path
    port: int

    @property
    def url(self) -> str:
        return f"redis://:{PASSWORD}@127.0.0.1:{self.port}"


@contextmanager
def redis_server(*options: str, port_option: str = "--port") -> Iterator[RedisServer]:
    """Skips the test if the program or the package is missing."""
    redis = pytest.importorskip("redis", reason="the extra redis is not installed")
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    # The path of a socket must be short. Redis cannot choose a port, so one is reserved for it: a
    # bound socket that does not listen keeps others away, but lets Redis bind with SO_REUSEADDR.
    with tempfile.TemporaryDirectory() as name, socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        folder, port = Path(name), reserved.getsockname()[1]
        if sys.platform != "linux":  # other systems would keep Redis away as well
            reserved.close()
        path = folder / "socket"
        command = ["redis-server", "--bind", "127.0.0.1", "--port", "0", port_option, str(port)]
        command += ["--unixsocket", str(path), "--save", "", "--requirepass", PASSWORD, *options]
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
            try:
                until(lambda: path.exists() or process.poll() is not None, "Redis listens")
                if process.poll() is not None and port_option != "--port":
                    pytest.skip(f"this redis-server has no {port_option}")
                with redis.Redis(unix_socket_path=str(path), password=PASSWORD) as client:
                    yield RedisServer(client, folder, port)
            finally:
                process.kill()
