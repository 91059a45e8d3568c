"""Client start-up, and the settings of the protocol core of any process.

This module must not import the core or the store of a member, so that a client starts quickly.
"""

from __future__ import annotations

import asyncio
from dataclasses import fields
from typing import Any

from dynamokv import limits
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.ports import Clock, CopyTable, Rng
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.client import ClientNode
from dynamokv.runtime.inspection.reporter import CallReporter
from dynamokv.runtime.process.client import ClientRuntime
from dynamokv.runtime.process.key_files import open_keys
from dynamokv.runtime.process.loop import NO_HOOKS, Hooks
from dynamokv.runtime.read_table.table import private_table
from dynamokv.runtime.system import forked
from dynamokv.runtime.system.clocks import SystemClock, SystemRng
from dynamokv.transport.lines import ClientTransport
from dynamokv.util import resources
from dynamokv.util.system import require_posix


async def open_client(
    config: ClientConfig, timeout: float, hooks: Hooks = NO_HOOKS
) -> ClientRuntime:
    """A client that knows its ring's topology.

    Raises:
        JoinError: no member answered, or the ring refused this client.
    """
    require_posix()
    loop = asyncio.get_running_loop()
    keys = await open_keys(config)
    settings = core_settings(config, seeds=config.nodes)
    with resources.explained():  # A lack of descriptors or memory raises ``ResourceExhausted``.
        # The client's cache of often-read records, which members lend to it.
        table = private_table(limits.CLIENT_TABLE_BYTES) if config.read_loans else None
        core = client_core(settings, clock=SystemClock(), rng=SystemRng(), table=table)
        # Check for the free file descriptors of a start. The event loop has its own already.
        resources.require(resources.START - resources.LOOP)
        transport = ClientTransport(loop, keyring=keys.ring if keys else None)
        forked.watch(transport)  # A forked child drops its copies of these sockets.
        runtime = ClientRuntime(
            loop,
            core,
            transport,
            hooks,
            make_observer=lambda client: CallReporter(client, lambda: core.state.peers.up),
            keys=keys,
            table=table and table.reader(),
        )
        await runtime.start(timeout)
        return runtime


def client_core(
    settings: Settings, *, clock: Clock, rng: Rng, table: CopyTable | None = None
) -> ClientNode:
    return ClientNode(ProcessState(settings, clock, rng), table)


def worker_state(config: ClientConfig | NodeConfig) -> ProcessState:
    """The state of a worker's protocol core. It has no seeds, because a worker talks only to the
    member that its host shares."""
    return ProcessState(core_settings(config, seeds=()), SystemClock(), SystemRng())


def core_settings(config: NodeConfig | ClientConfig, **changes: Any) -> Settings:
    """The core's settings: the fields of ``config`` with the same names, and ``changes``. A field
    that is None gets the core's default."""
    shared = {field.name for field in fields(config)} & {*Settings._fields}
    given = {name: getattr(config, name) for name in shared}
    return Settings(**{name: value for name, value in given.items() if value is not None} | changes)
