"""Servers that a workload starts on free loopback ports, and stops when it ends.

The functions block, so they are called in a child: a server then ends with that child.
"""

from __future__ import annotations

import contextlib
import importlib.metadata
import importlib.util
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.calls import check
from benchmarks.harness.cluster import free_ports
from dynamokv.bench.child import STOP_SECONDS

HOST: Final = "127.0.0.1"
START_SECONDS: Final = 60.0
REPLICAS: Final = 2

SOFTWARE: Final = {
    "redis": ("redis-server", "apt-get install redis-server", "redis"),
    "etcd": ("etcd", "apt-get install etcd-server", "aetcd"),
    "mongodb": ("mongod", "conda install -c conda-forge mongodb", "pymongo"),
}
"""Each store's server, the command that installs it, and the package of its client."""


class ServerFailed(Exception):
    """A server did not start."""


def missing(store: str) -> str:
    """The commands that install what is missing of a store; empty if nothing is."""
    program, install, package = SOFTWARE[store]
    commands = [] if shutil.which(program) else [install]
    commands += [] if importlib.util.find_spec(package) else ["pip install -e '.[bench]'"]
    return " and ".join(commands)


def versions(store: str) -> dict[str, str]:
    """The versions of a store's server and client."""
    program, _, package = SOFTWARE[store]
    numbers = re.findall(r"\d+\.[\d.]+", subprocess.check_output([program, "--version"], text=True))
    return {program: numbers[0], package: importlib.metadata.version(package)}


@contextlib.contextmanager
def redis(folder: Path) -> Iterator[int]:
    """The port of a Redis that logs each write without fsync, and takes no snapshots."""
    (port,) = free_ports(1)
    command = ["redis-server", "--port", str(port), "--bind", HOST, "--dir", str(folder)]
    command += ["--save", "", "--appendonly", "yes", "--appendfsync", "no"]
    with running(lambda: listens(port), command):
        yield port


@contextlib.contextmanager
def durable_redis(folder: Path, ports: Sequence[int], primary: int) -> Iterator[None]:
    """A Redis at the first of the ``ports``, and two replicas that reach it at the port
    ``primary``. All three log each write with fsync."""
    commands = []
    for port in ports:
        command = durable_redis_command(Path(tempfile.mkdtemp("", "redis-", folder)), port)
        commands.append(command + ["--replicaof", HOST, str(primary)] * (port != ports[0]))
    with (
        running(lambda: listens(ports[0]), commands[0]),
        importlib.import_module("redis").Redis(HOST, ports[0]) as client,
        running(lambda: client.wait(REPLICAS, 100) == REPLICAS, *commands[1:]),
    ):
        yield


def durable_redis_command(folder: Path, port: int) -> list[str]:
    command = ["redis-server", "--port", str(port), "--bind", HOST, "--dir", str(folder)]
    command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    return [*command, "--repl-diskless-sync", "no"]


def replicated(client: Any, *command: Any, **options: Any) -> Any:
    """The result of a command of ``durable_redis``, with ``WAIT`` in the same round trip."""
    pipeline = client.pipeline(transaction=False).execute_command(*command, **options)
    result, replicas = pipeline.wait(REPLICAS, int(START_SECONDS * 1000)).execute()
    check(replicas, REPLICAS)
    return result


def postgres_programs() -> Path | None:
    """The folder of PostgreSQL's server, if it is installed. Debian keeps it out of the PATH."""
    found = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=""
    )
    return Path(found).resolve().parent if found else None


@contextlib.contextmanager
def postgres(*statements: str) -> Iterator[int]:
    """The port of a PostgreSQL that has run ``statements``, and whose commits wait for no disk."""
    programs, (port,) = postgres_programs(), free_ports(1)
    if programs is None:
        raise ServerFailed("PostgreSQL is not installed: apt-get install postgresql")
    with tempfile.TemporaryDirectory("", "dynamokv-bench-") as folder:
        options: dict[str, Any] = {"cwd": folder}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            options["user"] = "nobody"
            shutil.chown(folder, "nobody")
        initdb = [str(programs / "initdb"), "--auth=trust", "--username=postgres", "--no-sync"]
        subprocess.run([*initdb, "--no-locale", "--encoding=UTF8", "data"], check=True, **options)
        address = ["-h", HOST, "-p", str(port)]
        server = [str(programs / "postgres"), "-D", "data", "-k", "", *address]
        server += ["-c", "synchronous_commit=off"]
        probe = [str(programs / "pg_isready"), "-U", "postgres", *address]
        with running(lambda: subprocess.call(probe) == 0, server, **options):
            for statement in statements:
                psql = [str(programs / "psql"), "-X", "-U", "postgres", *address, "-c", statement]
                subprocess.run(psql, check=True)
            yield port


@contextlib.contextmanager
def running(is_ready: Callable[[], bool], *commands: list[str], **options: Any) -> Iterator[None]:
    """Run the commands with the ``options`` of ``Popen``, and enter the block when ``is_ready``."""
    with contextlib.ExitStack() as stack:
        processes = []
        for command in commands:
            processes.append(subprocess.Popen(command, **options))
            stack.callback(_stop, processes[-1])
        wait_until(is_ready, commands[0][0], *processes)
        yield


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Stop a server. Three servers must be gone before their child's own time to stop is up."""
    process.terminate()
    try:
        process.wait(STOP_SECONDS / 5)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def wait_until(
    is_ready: Callable[[], bool], name: str, *processes: subprocess.Popen[bytes]
) -> None:
    deadline = time.monotonic() + START_SECONDS
    while not is_ready():
        for process in processes:
            if process.poll() is not None:
                raise ServerFailed(f"{process.args!r} exited with status {process.returncode}")
        if time.monotonic() > deadline:
            raise ServerFailed(f"{name} was not ready after {START_SECONDS:.0f} s")
        time.sleep(0.02)


def listens(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((HOST, port)):
        return True
    return False
