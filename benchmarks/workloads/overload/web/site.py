"""The processes of a run: three instances of the service, their store, and the load generators.

The hot instance has the last core. All other processes share the first.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import os
import resource
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import servers, stores
from benchmarks.harness.cluster import free_ports
from benchmarks.harness.gunicorn import Gunicorn
from benchmarks.workloads.overload.web import apps
from benchmarks.workloads.overload.web.proxy import Proxy
from dynamokv.bench.child import Processes

INSTANCES: Final = 3
THREADS: Final = 8
KEEP_ALIVE_SECONDS: Final = 60

DESCRIPTORS: Final = 10_000
"""Each process may open this many files, if the hard limit allows. A connection takes one."""

CAN_PIN: Final = hasattr(os, "sched_getaffinity") and len(os.sched_getaffinity(0)) > 1


async def start(processes: Processes, server: str, store: str) -> list[int]:
    """Start the instances with a store of ``apps``. Return their ports, the hot one's first."""
    options: list[dict[str, Any]]
    if store == "redis":
        redis = await processes.spawn(_redis, processes.folder)
        options = [{"port": await redis.run(int)}] * INSTANCES  # The subject is the port.
    free = free_ports(2 * INSTANCES)
    ports, seeds = free[:INSTANCES], [f"{servers.HOST}:{port}" for port in free[INSTANCES:]]
    if store != "redis":
        ring = {"seeds": seeds, "expect_members": INSTANCES, "durability": "fsync"}
        options = [
            {"address": seed, "data_dir": str(processes.folder / str(number))}
            | ring
            | stores.common_settings()
            for number, seed in enumerate(seeds)
        ]
    opener = {"uvicorn": _uvicorn, "gunicorn": _gunicorn}[server]
    async with asyncio.TaskGroup() as starts:  # A member waits for the others.
        for port, own in zip(ports, options, strict=True):
            starts.create_task(processes.spawn(opener, store, own, port, is_hot=port == ports[0]))
    return ports


async def counters(ports: Sequence[int]) -> Counter[str]:
    """The sum of ``local_reads.of_member`` at these instances; empty with Redis."""
    total = Counter[str]()
    for port in ports:
        with contextlib.closing(Proxy(port)) as proxy:
            total.update(json.loads(await proxy.get("/counters")))
    return total


# Openers, for ``Processes.spawn``.


@contextlib.asynccontextmanager
async def generator() -> AsyncIterator[None]:
    """A process for the jobs of ``proxy``."""
    _prepare(is_hot=False)
    gc.disable()  # A collection among thousands of waiting requests would delay the next ones.
    yield


@contextlib.asynccontextmanager
async def _uvicorn(
    store: str, options: Mapping[str, Any], port: int, *, is_hot: bool
) -> AsyncIterator[None]:
    import uvicorn

    _prepare(is_hot=is_hot)
    async with apps.fastapi_app(store, options) as app:
        config = uvicorn.Config(
            app, servers.HOST, port, log_level="error", timeout_keep_alive=KEEP_ALIVE_SECONDS
        )
        server = uvicorn.Server(config)
        serving = asyncio.create_task(server.serve())
        await asyncio.to_thread(servers.wait_until, lambda: server.started, "uvicorn")
        yield
        server.should_exit = True
        await serving


@contextlib.contextmanager
def _gunicorn(store: str, options: Mapping[str, Any], port: int, *, is_hot: bool) -> Iterator[None]:
    _prepare(is_hot=is_hot)
    flags = [f"--threads={THREADS}", f"--keep-alive={KEEP_ALIVE_SECONDS}"]
    flags.append(f"--worker-connections={DESCRIPTORS}")
    with contextlib.closing(Gunicorn(apps.__name__, store, options, port, 1, *flags)) as server:
        server.wait()
        yield


@contextlib.contextmanager
def _redis(folder: Path) -> Iterator[int]:
    """One server that syncs each write, as the members do."""
    import redis

    _prepare(is_hot=False)
    with servers.redis(folder) as port:
        with redis.Redis(servers.HOST, port) as client:
            client.config_set("appendfsync", "always")
        yield port


def _prepare(*, is_hot: bool) -> None:
    """Choose this process's core, and allow its connections. What it starts inherits both."""
    if CAN_PIN:
        cores = os.sched_getaffinity(0)
        os.sched_setaffinity(0, [max(cores) if is_hot else min(cores)])
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(DESCRIPTORS, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))
