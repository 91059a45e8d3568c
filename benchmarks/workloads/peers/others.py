"""The other stores, with the clients and settings that a careful user would choose.

Each opener runs in a child. It starts its servers on free loopback ports, with their data in the
given folder, and stops them when the child ends. Clients are imported inside the openers, so that
a missing package only excludes its own store.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

from benchmarks.harness import servers
from benchmarks.harness.calls import BATCH, CALLERS, LARGE, LARGE_KEY, VALUE, Call, names
from benchmarks.harness.child import Processes
from benchmarks.harness.cluster import free_ports
from benchmarks.harness.servers import HOST
from benchmarks.harness.stores import Store


class PeerFailed(Exception):
    """Another store failed a call."""


@contextlib.asynccontextmanager
async def redis(folder: Path) -> AsyncIterator[Store]:
    """One server that logs each write and takes no snapshots."""
    with servers.redis(folder) as port:
        async with redis_client(port) as store:
            yield store


@contextlib.asynccontextmanager
async def redis_client(port: int) -> AsyncIterator[Store]:
    """Concurrent calls use redis.asyncio. Sequential calls use the faster blocking client."""
    import redis

    with redis.Redis(host=HOST, port=port) as client:

        def put_batch(_: str) -> None:
            with client.pipeline(transaction=False) as pipeline:
                for key, value in BATCH.items():
                    pipeline.set(key, value)
                pipeline.execute()

        async with redis.asyncio.Redis(host=HOST, port=port) as pool:
            yield Store(
                {"get": pool.get, "put": lambda key: pool.set(key, VALUE)},
                {
                    "get.one": client.get,
                    "put.batch": put_batch,
                    "put.large": lambda _: client.set(LARGE_KEY, LARGE),
                    "get.large": lambda _: client.get(LARGE_KEY),
                },
            )


def fill_redis(port: int, keys: int) -> None:
    """Set the keys in batches, to prepare a measurement."""
    import redis

    with redis.Redis(host=HOST, port=port) as client:
        every = names(keys)
        for start in range(0, keys, len(BATCH)):
            client.mset(dict.fromkeys(every[start : start + len(BATCH)], VALUE))


@contextlib.asynccontextmanager
async def memcached(folder: Path) -> AsyncIterator[Store]:
    """One server, and aiomcache with a connection for each caller."""
    import aiomcache

    (port,) = free_ports(1)
    command = ["memcached", "-l", HOST, "-p", str(port), "-m", "512"]
    command += ["-u", "root"] if os.geteuid() == 0 else []
    with servers.running(lambda: servers.listens(port), command):
        client = aiomcache.Client(HOST, port, pool_size=CALLERS)
        named: dict[str, Call] = {
            "get": lambda key: client.get(key.encode()),
            "put": lambda key: client.set(key.encode(), VALUE),
        }
        yield Store(named)
        await client.close()


@contextlib.asynccontextmanager
async def etcd(folder: Path) -> AsyncIterator[Store]:
    """Three members, and aetcd connected to their leader, which saves a hop."""
    import aetcd
    import aetcd.transactions

    ports = free_ports(6)
    client_ports, urls = ports[:3], [f"http://{HOST}:{port}" for port in ports]
    initial = ",".join(f"{number}={url}" for number, url in enumerate(urls[3:]))
    commands = [
        [
            "etcd",
            f"--name={number}",
            f"--data-dir={folder / f'etcd-{number}'}",
            f"--listen-client-urls={urls[number]}",
            f"--advertise-client-urls={urls[number]}",
            f"--listen-peer-urls={urls[3 + number]}",
            f"--initial-advertise-peer-urls={urls[3 + number]}",
            f"--initial-cluster={initial}",
            "--logger=zap",
            "--log-level=error",
        ]
        for number in range(3)
    ]
    with servers.running(lambda: any(map(_is_leader, client_ports)), *commands):
        async with aetcd.Client(HOST, next(filter(_is_leader, client_ports))) as client:

            async def get(key: str) -> object:
                return (await client.get(key.encode())).value

            async def transact(key: str) -> object:
                name = key.encode()
                put = aetcd.transactions.Put(name, VALUE)
                return await client.transaction([aetcd.transactions.Version(name) > -1], [put], [])

            def put(key: str) -> Any:
                return client.put(key.encode(), VALUE)

            yield Store({"get": get, "put": put, "atomic.put": transact})


@contextlib.asynccontextmanager
async def pysyncobj(folder: Path) -> AsyncIterator[Store]:
    """Three members. This process is the leader, and the followers are its children."""
    ports, loop = free_ports(3), asyncio.get_running_loop()

    def settle(future: asyncio.Future[None], error: int) -> None:
        if error:
            future.set_exception(PeerFailed(f"PySyncObj failed with error {error}"))
        else:
            future.set_result(None)

    def put(key: str) -> asyncio.Future[None]:
        future: asyncio.Future[None] = loop.create_future()

        def done(_: object, error: int) -> None:
            loop.call_soon_threadsafe(settle, future, error)

        data.set(key, VALUE, callback=done)
        return future

    async def get(key: str) -> object:
        return data.get(key)

    async with Processes() as followers:
        for port in ports[1:]:
            await followers.spawn(_pysyncobj_member, folder, port, ports)
        with _pysyncobj_member(folder, ports[0], ports) as (member, data):
            servers.wait_until(member.isReady, "PySyncObj")
            yield Store({"get": get, "put": put}, {"get.one": data.get})


@contextlib.contextmanager
def _pysyncobj_member(folder: Path, port: int, ports: list[int]) -> Iterator[tuple[Any, Any]]:
    """The member on the first port becomes the leader, because its election timeout is short."""
    from pysyncobj import SyncObj, SyncObjConf
    from pysyncobj.batteries import ReplDict

    data, leads = ReplDict(), port == ports[0]
    config = SyncObjConf(
        journalFile=str(folder / f"journal-{port}"),
        # By default, a write waits up to 100 ms to be batched with others.
        appendEntriesPeriod=0.005,
        autoTickPeriod=0.005,
        raftMinTimeout=0.4 if leads else 20.0,
        raftMaxTimeout=0.5 if leads else 25.0,
        connectionTimeout=30.0,
    )
    partners = [f"{HOST}:{other}" for other in ports if other != port]
    member = SyncObj(f"{HOST}:{port}", partners, conf=config, consumers=[data])
    try:
        yield member, data
    finally:
        member.destroy_synchronous()


def _is_leader(port: int) -> bool:
    """Whether the etcd member at this client port is the leader."""
    try:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=1.0)) as connection:
            connection.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(connection.getresponse())
    except (OSError, http.client.HTTPException, ValueError):
        return False
    return "leader" in status and status["leader"] == status["header"]["member_id"]
