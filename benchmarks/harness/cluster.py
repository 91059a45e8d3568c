"""How every workload starts a ring of real members: ``async with cluster(3) as ring``."""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
import string
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from benchmarks.harness import stores
from dynamokv import AsyncNode, ClientConfig, DistributedKVStore
from dynamokv.bench.child import ROOT, Child, Processes


class Cluster(Processes):
    """Members on loopback, each with a name and a data directory, and their clients.

    Attributes:
        members: the members that run in children, by name.
        addresses: the addresses of all members, by name.
        node: the member that runs in this process, after ``join_here``.
    """

    node: AsyncNode

    def __init__(self, root: Path = ROOT, /, **settings: Any) -> None:
        super().__init__(root)
        self.members: dict[str, Child] = {}
        self.addresses: dict[str, str] = {}
        self._settings = settings

    @property
    def seeds(self) -> tuple[str, ...]:
        return tuple(self.addresses.values())

    @property
    def pids(self) -> dict[str, int]:
        """The process of each member, by name."""
        children = {name: child.pid for name, child in self.members.items()}
        return dict.fromkeys(self.addresses, os.getpid()) | children

    async def join(self, name: str, *, blocking: bool = False, **settings: Any) -> Child:
        """Start a member in a child. The subject is a ``Store``, or if ``blocking`` a ``Node``."""
        opener = stores.blocking_member if blocking else stores.member
        child = self.members[name] = await self.spawn(opener, self.settings(name) | settings)
        self.addresses[name] = await child.run(stores.address_of)
        return child

    async def join_here(self, name: str) -> None:
        """Start a member on this process's event loop."""
        config = stores.node_config(self.settings(name))
        self.node = await self.enter_async_context(AsyncNode(config=config))
        self.addresses[name] = self.node.address

    async def stop(self, name: str, *, kill: bool = False, wipe: bool = False) -> str:
        """Stop a member, or ``kill`` it, and return its address. ``wipe`` deletes its data."""
        child = self.members.pop(name)
        await (child.kill() if kill else child.stop())
        if wipe:
            shutil.rmtree(self.folder / name)
        return self.addresses.pop(name)

    async def client(self) -> Child:
        """Start a client in a child. The subject is a ``Store``."""
        return await self.spawn(stores.client, self.seeds)

    async def client_here(self) -> DistributedKVStore:
        """Connect a client on this process's event loop."""
        config = ClientConfig(nodes=self.seeds)
        return await self.enter_async_context(DistributedKVStore(config=config))

    def settings(self, name: str) -> dict[str, Any]:
        """The settings with which a member of this name joins."""
        return {"data_dir": self.folder / name, "seeds": self.seeds, **self._settings}


@contextlib.asynccontextmanager
async def cluster(
    size: int, *, here: bool = False, blocking: bool = False, **settings: Any
) -> AsyncIterator[Cluster]:
    """Start a ring, and stop all of its processes and delete its data afterwards.

    Args:
        size: the number of members. Their names are "a", "b", "c" and so on.
        here: member "a" runs in this process, as ``Cluster.node``.
        blocking: the members in children are ``Node`` objects instead of ``AsyncNode`` objects.
        settings: fields of ``NodeConfig``, for all members.
    """
    async with Cluster(**settings) as ring:
        for name in string.ascii_lowercase[:size]:
            if here and name == "a":
                await ring.join_here(name)
            else:
                await ring.join(name, blocking=blocking)
        yield ring


def free_ports(count: int) -> list[int]:
    """Loopback ports that are unused now. Another process may still take one first."""
    with contextlib.ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [server.getsockname()[1] for server in bound]
