"""Redis, etcd and MongoDB with three synced copies, and their asyncio clients.

A write waits for two of the three copies, like dynamokv's at ``QUORUM``. Clients connect to the
leader, which saves them a hop. They are imported where they are used, so that a missing package
only excludes its own store.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.harness import servers
from benchmarks.harness.cluster import free_ports
from benchmarks.harness.network import Network
from benchmarks.harness.servers import HOST
from dynamokv.bench.child import Processes

COPIES: Final = 3
WAIT_MS: Final = 10_000
CONNECTIONS_MAX: Final = 900
"""redis-py fails a call that finds its pool full. A process can usually open 1,024 files."""

LAST: Final = "~"
"""Appended to a conversation's name, it sorts after all of its keys."""

Routes = Mapping[int, int]
"""The port of each server, and the port at which the other servers reach it."""


class PeerBinding(NamedTuple):
    """The calls of another store: YCSB's binding, and one that loads records."""

    get: Callable[[str], Awaitable[Any]]
    put: Callable[[str, bytes], Awaitable[object]]
    insert_all: Callable[[Mapping[str, bytes]], Awaitable[object]]
    post: Callable[[str, Mapping[str, bytes]], Awaitable[object]]
    scan: Callable[[str, str, int], Awaitable[list[Any]]]

    async def modify(self, key: str, change: Callable[[Any], bytes]) -> None:
        await self.put(key, change(await self.get(key)))


@contextlib.asynccontextmanager
async def _redis_client(port: int) -> AsyncIterator[PeerBinding]:
    import redis

    async def write(records: Mapping[str, bytes], index: str = "") -> None:
        pipeline = client.pipeline(transaction=False).mset(records)
        if index:
            pipeline.zadd(index, dict.fromkeys(records, 0))
        *_, replicas = await pipeline.wait(1, WAIT_MS).execute()
        if not replicas:
            raise TimeoutError(f"no replica had the write after {WAIT_MS} ms")

    async def post(conversation: str, records: Mapping[str, bytes]) -> None:
        await write(records, index=conversation)

    async def scan(conversation: str, start: str, limit: int) -> list[Any]:
        keys = await client.zrangebylex(conversation, f"[{start}", "+", 0, limit)
        return list(zip(map(bytes.decode, keys), await client.mget(keys), strict=True))

    async with redis.asyncio.Redis(host=HOST, port=port, max_connections=CONNECTIONS_MAX) as client:
        yield PeerBinding(client.get, lambda key, value: write({key: value}), write, post, scan)


@contextlib.contextmanager
def _etcd(folder: Path, routes: Routes) -> Iterator[int]:
    url, client_ports = f"http://{HOST}", free_ports(COPIES)
    members = ",".join(f"{port}={url}:{route}" for port, route in routes.items())
    commands = [
        [
            "etcd",
            f"--name={port}",
            f"--data-dir={folder / str(port)}",
            f"--listen-client-urls={url}:{client_port}",
            f"--advertise-client-urls={url}:{client_port}",
            f"--listen-peer-urls={url}:{port}",
            f"--initial-advertise-peer-urls={url}:{routes[port]}",
            f"--initial-cluster={members}",
            "--logger=zap",
            "--log-level=error",
        ]
        for port, client_port in zip(routes, client_ports, strict=True)
    ]
    with servers.running(lambda: any(map(_is_etcd_leader, client_ports)), *commands):
        yield next(filter(_is_etcd_leader, client_ports))


def _is_etcd_leader(port: int) -> bool:
    try:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=1.0)) as connection:
            connection.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(connection.getresponse())
    except OSError, http.client.HTTPException, ValueError:
        return False
    return "leader" in status and status["leader"] == status["header"]["member_id"]


def etcd_connection(port: int) -> Any:
    """An ``aetcd.Client``, for ``async with``."""
    import aetcd

    return aetcd.Client(HOST, port, options={"grpc.enable_http_proxy": 0})


@contextlib.asynccontextmanager
async def _etcd_client(port: int) -> AsyncIterator[PeerBinding]:
    import aetcd

    async def get(key: str) -> object:
        found = await client.get(key.encode())
        return found and found.value

    async def insert_all(records: Mapping[str, bytes]) -> None:
        puts = [client.transactions.put(key.encode(), value) for key, value in records.items()]
        await client.transaction([], puts, [])

    def put(key: str, value: bytes) -> Any:
        return client.put(key.encode(), value)

    async def scan(conversation: str, start: str, limit: int) -> list[Any]:
        # The client's get_range takes no limit.
        end = (conversation + LAST).encode()
        request = aetcd.rpc.RangeRequest(key=start.encode(), range_end=end, limit=limit)
        return [(it.key.decode(), it.value) for it in (await client.kvstub.Range(request)).kvs]

    async with etcd_connection(port) as client:
        yield PeerBinding(get, put, insert_all, lambda _, records: insert_all(records), scan)


@contextlib.contextmanager
def _mongodb(folder: Path, routes: Routes) -> Iterator[int]:
    import pymongo

    def is_primary() -> bool:
        # An election would begin only after ten seconds. This one fails until the others can vote.
        client.admin.command("replSetStepUp", check=False)
        return bool(client.admin.command("hello")["isWritablePrimary"])

    mongod = ["mongod", "--replSet=ycsb", f"--bind_ip={HOST}", "--nounixsocket", "--quiet"]
    commands = [
        [*mongod, f"--port={port}", f"--dbpath={tempfile.mkdtemp(dir=folder)}"] for port in routes
    ]
    primary = min(routes)
    members = [
        {"_id": number, "host": f"{HOST}:{routes[port]}", "priority": int(port == primary)}
        for number, port in enumerate(routes)
    ]
    with servers.running(lambda: all(map(servers.listens, routes)), *commands):
        with pymongo.MongoClient(HOST, primary, directConnection=True) as client:
            client.admin.command("replSetInitiate", {"_id": "ycsb", "members": members})
            servers.wait_until(is_primary, "mongod")
            client.ycsb.command("create", "records", writeConcern={"w": COPIES})
        yield primary


@contextlib.asynccontextmanager
async def _mongodb_client(port: int) -> AsyncIterator[PeerBinding]:
    import pymongo

    async def get(key: str) -> object:
        found = await collection.find_one(key)
        return found and found["value"]

    async def put(key: str, value: bytes) -> None:
        await collection.replace_one({"_id": key}, {"value": value}, upsert=True)

    async def insert_all(records: Mapping[str, bytes]) -> None:
        await collection.insert_many({"_id": key, "value": value} for key, value in records.items())

    async def scan(conversation: str, start: str, limit: int) -> list[Any]:
        found = collection.find({"_id": {"$gte": start, "$lt": conversation + LAST}})
        return [(it["_id"], it["value"]) for it in await found.sort("_id").limit(limit).to_list()]

    concerns = {"w": "majority", "journal": True, "readConcernLevel": "majority"}
    async with pymongo.AsyncMongoClient(HOST, port, directConnection=True, **concerns) as client:
        collection = client.ycsb.records
        yield PeerBinding(get, put, insert_all, lambda _, records: insert_all(records), scan)


async def _start(opener: Callable[[Path, Routes], object], parent: Processes, net: Network) -> int:
    routes = {port: await net.to(port) for port in free_ports(COPIES)}
    child = await parent.spawn(opener, parent.folder, routes)
    return await net.to(await child.run(int))  # The child's subject is the leader's port.


class Peer(NamedTuple):
    """Another store. ``start`` starts its servers, and returns the port for ``connect``."""

    title: str
    promise: str
    start: Callable[[Processes, Network], Awaitable[int]]
    connect: Callable[[int], contextlib.AbstractAsyncContextManager[PeerBinding]]


PEERS: Final = {
    "redis": Peer(
        "Redis",
        "the primary has synced a write, and a replica has received it; a failover can lose it",
        lambda _, net: net.server("durable"),
        _redis_client,
    ),
    "etcd": Peer(
        "etcd",
        "a majority has synced a write; reads are linearizable",
        partial(_start, _etcd),
        _etcd_client,
    ),
    "mongodb": Peer(
        "MongoDB",
        "a majority has synced a write; reads return only such writes",
        partial(_start, _mongodb),
        _mongodb_client,
    ),
}
