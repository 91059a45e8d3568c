"""Refuses a second deployment (*site*) of an application that has the settings of the first.

A staging site with a copy of production's URL would otherwise use production's keys. It would also
replace production's member on the same host as soon as that member stops. A process of such a site
is recognised by its own address: a member already serves there, from another data directory.

Rules:
    - The evidence is a member at that address with the same secret and cluster name. Any other
      program there is an ordinary conflict of ports, which may pass.
    - If that member's directory has the same path as this process's, both have the same URL, and so
      belong to the same site. This process may then be a sidecar without the member's volume, or a
      container that replaces the member's.
    - The refusal is noted in the directory, and holds for that cluster and address. Without the
      note, this process would look like that member's replacement once the member has stopped.
    - A directory whose member has had a place in the ring is not refused, because the process that
      now has the address may be the intruder. A process with the setting ``replace`` is not refused
      either.
    - A command of ``python -m dynamokv`` is refused too, before it becomes a client of the seeds.
      Only ``status`` is allowed.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from dynamokv.config import NodeConfig, client_of
from dynamokv.config.engines import LSM
from dynamokv.errors import AddressInUse, ConfigError, JoinError
from dynamokv.protocol.membership.joining.verdicts import STOP, meet
from dynamokv.ring.record import addresses_of
from dynamokv.runtime.process import seeds
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.reports.status import data_dir_of
from dynamokv.runtime.startup import own_address
from dynamokv.runtime.startup.client import open_client
from dynamokv.runtime.startup.own_address import OwnAddress
from dynamokv.storage.files import LOCK_NAME, open_private
from dynamokv.transport import host_names
from dynamokv.util import real_time
from dynamokv.util.addresses import split_address
from dynamokv.util.flock import try_flock
from dynamokv.util.system import fcntl
from dynamokv.wire import codec
from dynamokv.wire.messages import StatusReply, StatusRequest
from dynamokv.wire.messages.introductions import newcomer
from dynamokv.wire.status import Status

REFUSED: Final = "REFUSED"
"""The file in the data directory that notes a refusal, with its cluster and address."""

ANSWER_SECONDS: Final = 2.0
"""A member on this host answers within this time."""

STATUS_SECONDS: Final = 5.0
"""How long the ring is asked for the status of the member at this process's address."""
PAUSE_SECONDS: Final = 0.01
"""The time between two of those requests."""


@asynccontextmanager
async def check_member(
    config: NodeConfig, own: OwnAddress, *, had_place: bool
) -> AsyncIterator[None]:
    """A context manager for the code that binds a member's address, while its store is open. Raises
    ``AddressInUse`` if the member belongs to a second site. ``had_place``: the member's directory
    is, or was, that of the member at this address."""
    directory = config.data_dir if config.seeds else None
    is_exempt = had_place or config.replace
    if directory and not is_exempt and _is_noted(directory, config, own):
        raise _refuse(directory, config, own)
    try:
        yield
    except AddressInUse:
        if directory and not is_exempt and await _is_served(config, own):
            raise _refuse(directory, config, own) from None
        raise
    if directory and is_exempt:
        with suppress(OSError):
            (directory / REFUSED).unlink()


async def check_command(config: NodeConfig, is_taken: Callable[[], bool], timeout: float) -> str:
    """Raise ``AddressInUse`` if a process that does not run the member belongs to a second site.
    ``is_taken``: whether another process runs this directory's member. Returns the address of this
    host's member, if that is known."""
    if (directory := config.data_dir) is None or config.replace:
        return ""
    names = host_names.HostNames(asyncio.get_running_loop(), host_names.look_up)
    try:
        async with asyncio.timeout(timeout):
            own = await own_address.find(config, names, timeout)
            host, port = split_address(own.bind)
            # The IP addresses, with the port, at which the member would listen. Port 0 is any free
            # one, so it has no conflict.
            bound = seeds.processes(own.bind, await names.find(host)) if port else ()
    except ConfigError, TimeoutError:
        return ""  # a client needs no address

    def is_foreign() -> bool:
        """Whether the address is in use, although no process has this directory's member open."""
        is_used = not is_taken() and any(map(own_address.is_in_use, bound))
        # A process may have the store open without sharing its member. For the built-in engine,
        # the store's lock file shows that.
        return is_used and not (config.engine in (None, LSM) and _is_open(directory))

    # Asked twice, because the directory's own member may start meanwhile.
    if _is_noted(directory, config, own) or (
        is_foreign() and await _is_served(config, own) and is_foreign()
    ):
        raise _refuse(directory, config, own)
    return own.for_peers(config) if port else ""


async def _is_served(config: NodeConfig, own: OwnAddress) -> bool:
    """Whether a member answers at this address, from a directory of another path."""
    address = own.for_peers(config)
    mine = data_dir_of(config)
    try:
        client = await open_client(replace(client_of(config), nodes=(address,)), ANSWER_SECONDS)
    except JoinError:
        return False
    try:
        theirs = (await _status_at(client, address)).get("data_dir", mine)
    except TimeoutError:
        theirs = None  # unknown, which counts as another directory
    finally:
        await client.close()
    # The ring's rule for two processes at one address decides whether this one has to ``STOP``.
    # This process has no id yet, so the path of a directory stands for its member. The ``run``
    # numbers only have to differ, or the rule would take the two for one process. So the result is
    # ``STOP`` exactly if the paths differ.
    me = newcomer(config.cluster, config.partitions, config.n, repr(mine).encode(), address, run=0)
    other = me._replace(member=repr(theirs).encode(), run=1)
    return meet(me, other) is STOP


async def _status_at(client: Runtime, address: str) -> Status:
    """The status of the member at this address, or of any member if the ring lists none there. A
    client asks the members in turn, so the request is repeated until the right member answers."""
    is_listed = address in addresses_of(client.state.ring.topology).values()
    async with asyncio.timeout(STATUS_SECONDS):
        while True:
            answer = client.loop.create_future()
            client.calls.submit(
                StatusRequest(id=0, version=0, budget_ms=round(ANSWER_SECONDS * 1000)), answer
            )
            if type(reply := await answer) is StatusReply:
                status: Status = codec.decode(reply.document)["status"]
                if status["address"] == address or not is_listed:
                    return status
            await real_time.sleep(PAUSE_SECONDS)


def _is_open(directory: Path) -> bool:
    """Whether some process may have the store of this directory open."""
    try:
        with (directory / LOCK_NAME).open() as file:
            return not try_flock(file.fileno(), fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)


def _note(config: NodeConfig, own: OwnAddress) -> bytes:
    return f"{config.cluster} {own.bind}\n".encode()


def _is_noted(directory: Path, config: NodeConfig, own: OwnAddress) -> bool:
    try:
        return (directory / REFUSED).read_bytes() == _note(config, own)
    except OSError:
        return False


def _refuse(directory: Path, config: NodeConfig, own: OwnAddress) -> AddressInUse:
    """Note the refusal if possible, and return its error."""
    # A process with "attach" only uses the member of another process, so it leaves no note.
    if config.shared != "attach" and not _is_noted(directory, config, own):
        with suppress(OSError):
            _make_directory(directory)
            note = open_private(directory / REFUSED, os.O_WRONLY | os.O_TRUNC)
            with os.fdopen(note, "wb") as file:
                file.write(_note(config, own))
    return AddressInUse(
        f"the address {own.bind} is in use by a member of the cluster {config.cluster!r} that "
        f"runs, or ran, from another directory than {directory}. Give a second site, such as "
        "staging, its own cluster and port, as in cluster=staging&seeds=HOST:7402. If this "
        f"directory is to replace that member, stop that, and delete {directory / REFUSED}"
    )


def _make_directory(directory: Path) -> None:
    """A command of root must not leave a directory that the application's user cannot open."""
    if not directory.exists():
        _make_directory(directory.parent)
        directory.mkdir(mode=0o700)
        if os.geteuid() == 0:
            above = directory.parent.stat()
            os.chown(directory, above.st_uid, above.st_gid)
