"""``dynamokv member``: run a member of the ring in a process of its own.

It serves until SIGINT or SIGTERM, and then stops cleanly and stays a member of the ring. With
``--leave`` it leaves the ring before it stops, and a second signal interrupts the leaving. SIGHUP
makes it read its rate limits again. The command uses the asyncio API, so that a signal can also
interrupt the member while it is still waiting to join its ring.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import signal
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, AsyncExitStack, nullcontext, suppress
from dataclasses import fields
from pathlib import Path
from typing import Any

import dynamokv
from dynamokv.api.for_adapters.background import BackgroundAsyncNode
from dynamokv.api.node import JOIN_SECONDS, refresh
from dynamokv.cli.connection import add_consistency, seconds
from dynamokv.cli.http import serving
from dynamokv.cli.text import printable
from dynamokv.config import NodeConfig, has_files, setting
from dynamokv.config.parsing import unquoted
from dynamokv.config.sources import advice_for
from dynamokv.config.url import is_url, load_member, parse
from dynamokv.limits import CLOSE_SECONDS_MAX
from dynamokv.util.addresses import is_auto, split_address
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.cli")

ENV_LOG_LEVEL = "DYNAMOKV_LOG_LEVEL"

WITHOUT_OPTION = frozenset({"secret", "serializer"})
"""The settings that get no option. Other users could see a secret on the command line, and a
serializer is an object, which cannot be given as text."""

OTHER_SETTINGS = "other settings"
"""The title of the options that are made from the fields of ``NodeConfig``."""

HTTP_SECONDS = 5.0
"""How long an HTTP request waits for an answer from the member's event loop. The caller of a health
probe usually gives up sooner."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command. Those that are not given come from the configuration."""
    _add_address(parser)
    parser.add_argument(
        "--seeds",
        nargs="+",
        metavar="HOST[:PORT]",
        help="addresses at which to find the ring; use the same list on every member. If no ring "
        "exists yet, the member with the lowest address creates it",
    )
    parser.add_argument(
        "--data-dir",
        metavar="DIR",
        help="directory for the member's identity and data. Without it they are in memory, which a "
        "member with a secret, or on the network, must choose with --engine memory",
    )
    parser.add_argument(
        "--shared",
        action="store_true",
        default=None,
        help="let other processes on this host use this member through its data directory",
    )
    parser.add_argument("--cluster", metavar="NAME", help="name of the ring to join or create")
    _add_placement(parser)
    add_consistency(parser)
    parser.add_argument(
        "--durability",
        choices=[level.value for level in dynamokv.Durability],
        help="when writes reach the disk: before they are acknowledged (fsync, the default), "
        "periodically (interval), or when the kernel decides (os)",
    )
    parser.add_argument(
        "--expect-members",
        type=int,
        metavar="N",
        help="create a new ring only once N members have started",
    )
    parser.add_argument(
        "--advertise",
        metavar="HOST:PORT",
        help="address at which other members and clients reach this member",
    )
    parser.add_argument(
        "--secret-file",
        metavar="FILE",
        help="file with the ring's secret, as printed by the keygen command",
    )
    parser.add_argument(
        "--insecure",
        action="store_true",
        default=None,
        help="without a secret, admit this machine's other users, and allow a network address",
    )
    parser.add_argument(
        "--replace",
        metavar="MEMBER",
        help="address or id of a permanently failed member that this member replaces",
    )
    _add_process_options(parser)
    _add_other_settings(parser)


def _add_address(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "url",
        nargs="?",
        metavar="ADDRESS",
        help="host:port to listen on, where port 0 picks a free port; or the dynamokv:/// URL of a "
        "shared member (default: from the settings, or found from the seeds)",
    )
    parser.add_argument(
        "--address",
        help="the same as the argument ADDRESS; beside a URL, the host:port to listen on",
    )


def _add_other_settings(parser: argparse.ArgumentParser) -> None:
    """Add an option for each setting that has no option yet. The setting's own parser checks the
    value."""
    group = parser.add_argument_group(
        OTHER_SETTINGS, "as in the settings file: --read-lease 1s sets read_lease"
    )
    taken = {action.dest for action in parser._actions} | WITHOUT_OPTION
    for field in fields(NodeConfig):
        option = f"--{field.name.replace('_', '-')}"
        if field.name in taken:
            continue
        if type(field.default) is bool:
            group.add_argument(option, action=argparse.BooleanOptionalAction)
        else:
            group.add_argument(option, metavar="VALUE")


def _add_placement(parser: argparse.ArgumentParser) -> None:
    """The options that decide which copies the member gets."""
    parser.add_argument(
        "--zone",
        metavar="NAME",
        help="failure domain of this member, such as a rack or an availability zone",
    )
    parser.add_argument(
        "--region",
        metavar="NAME",
        help="datacenter of this member; each region stores n copies of every key (default: the "
        "ring's first region)",
    )
    parser.add_argument(
        "--weight", type=int, help="this member's relative share of the data, from 1 to 100"
    )


def _add_process_options(parser: argparse.ArgumentParser) -> None:
    """The options that concern the process, as opposed to the member's place in the ring."""
    parser.add_argument(
        "--engine",
        metavar="NAME",
        help="storage engine: lsm, memory, rocksdb, a path such as myapp.store.MyEngine, or an "
        "entry point (default: lsm with --data-dir, or else memory)",
    )
    parser.add_argument(
        "--memory-bytes-max",
        metavar="SIZE",
        help="without --data-dir: refuse writes above this much data in memory, such as 512MiB",
    )
    parser.add_argument(
        "--data-bytes-max",
        metavar="SIZE",
        help="with --data-dir: keep its files within this size, such as 10GiB",
    )
    parser.add_argument(
        "--leave",
        action="store_true",
        help="on Ctrl-C or SIGTERM, hand over the data and leave the ring permanently",
    )
    parser.add_argument(
        "--remove-after",
        metavar="TIME",
        help="remove a member that is away for this long, if that is safe (default: never)",
    )
    parser.add_argument(
        "--http",
        metavar="HOST:PORT",
        help="serve the health probes /readyz and /livez at this address",
    )
    parser.add_argument(
        "--http-details",
        action="store_true",
        help="also serve the probes' reasons, /metrics and a status page there, without a login",
    )
    parser.add_argument(
        "--config", metavar="FILE", help="TOML settings file (default: $DYNAMOKV_CONFIG)"
    )
    parser.add_argument(
        "--timeout",
        "--connect-timeout",
        type=seconds,
        metavar="TIME",
        help="seconds to wait for joining the ring (default: 30)",
    )


def run(arguments: argparse.Namespace) -> int:
    """Serve until a signal arrives."""
    level = unquoted(os.environ.get(ENV_LOG_LEVEL, "")).upper() or "WARNING"
    if level not in logging.getLevelNamesMapping():
        raise dynamokv.ConfigError(
            f"{ENV_LOG_LEVEL}={level} is not a logging level: use DEBUG, INFO, WARNING or ERROR"
            + advice_for(level)
        )
    logging.basicConfig(level=level, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    address = arguments.url or arguments.address or setting("address", arguments.config)
    if not (address or is_auto(_settings(arguments)[0].address)):
        raise dynamokv.ConfigError(
            "no address to listen on: give the ADDRESS argument as host:port, or give a secret and "
            "seeds on the network, from which the member finds its address"
        )
    return asyncio.run(_serve(arguments))


async def _serve(arguments: argparse.Namespace) -> int:
    this_task = asyncio.current_task()
    assert this_task is not None
    loop = asyncio.get_running_loop()
    signals = (signal.SIGINT, signal.SIGTERM)

    def on_signal(react: Callable[[], object]) -> None:
        for number in signals:
            loop.add_signal_handler(number, react)

    def stop() -> None:
        on_signal(lambda: None)  # a second Ctrl-C must not interrupt the clean stop
        # After ``CLOSE_SECONDS_MAX``, Ctrl-C works again. A stop takes that long only while the
        # member hands its data over to others, and an interruption does not undo what is done.
        loop.call_later(CLOSE_SECONDS_MAX, loop.add_signal_handler, signal.SIGINT, stop)
        this_task.cancel()

    on_signal(stop)
    farewell = "stopped before the member had joined a ring"
    config, timeout = _settings(arguments)
    # ``BackgroundAsyncNode`` is used because it can report its status while it joins. With
    # ``startup_wait=None``, entering it as a context manager still waits for the whole join. The
    # address is in ``config``.
    node = BackgroundAsyncNode(address=None, startup_wait=None, config=config, timeout=timeout)
    try:
        async with AsyncExitStack() as stack:
            # Start the HTTP server first, because the health probes have to answer during a long
            # join.
            stack.enter_context(_http(node, arguments.http, details=arguments.http_details))
            await stack.enter_async_context(node)
            print(printable(_greeting(node)), flush=True)
            loop.add_signal_handler(signal.SIGHUP, _reload, node, arguments)
            try:
                await asyncio.Event().wait()
            finally:
                farewell = _farewell(node)
                if arguments.leave:
                    on_signal(stop)  # a second signal interrupts the leave
                    await _leave(node)
                    on_signal(lambda: None)
                    farewell = _farewell(node)
    except asyncio.CancelledError:
        print(printable(farewell), flush=True)
    return 0


def _http(
    node: dynamokv.AsyncNode, address: str | None, *, details: bool
) -> AbstractContextManager[object]:
    """Serve HTTP if ``--http`` was given."""
    if address is None:
        if details:
            raise dynamokv.ConfigError("--http-details needs --http HOST:PORT")
        return nullcontext()
    try:
        host, port = split_address(address)
    except ValueError:
        raise dynamokv.ConfigError(f"--http must be HOST:PORT, not {address!r}") from None
    return serving(_ThreadProxy(node, asyncio.get_running_loop()), host, port, details=details)


class _ThreadProxy:
    """A blocking proxy of a member, for the HTTP threads. Each call runs on the member's loop."""

    def __init__(self, node: dynamokv.AsyncNode, loop: asyncio.AbstractEventLoop) -> None:
        self._node = node
        self._loop = loop

    def __getattr__(self, name: str) -> Callable[[], Any]:
        async def ask() -> Any:
            # The handle of a shared member would otherwise show the last status that it fetched.
            await refresh(self._node)
            return getattr(self._node, name)()

        def wait() -> Any:
            try:
                return asyncio.run_coroutine_threadsafe(ask(), self._loop).result(HTTP_SECONDS)
            except TimeoutError:
                raise dynamokv.ReadFailed(
                    needed=1, got=0, detail="the member's event loop is blocked"
                ) from None

        return wait


def _reload(node: dynamokv.AsyncNode, arguments: argparse.Namespace) -> None:
    """Reload the rate limits from the settings."""
    try:
        reloaded, _ = _settings(arguments)
    except dynamokv.ConfigError as error:
        log.warning("cannot reload the settings, so the rate limits stay as they are: %s", error)
        return
    node.limit_rate(reloaded.rate_limit)
    node.limit_rate(reloaded.client_rate_limit, each_client=True)
    buckets = dict(reloaded.bucket_rate_limits)
    for bucket in {*buckets, *dict(node.config.bucket_rate_limits)}:
        node.limit_rate(buckets.get(bucket), bucket=bucket)


async def _leave(node: dynamokv.AsyncNode) -> None:
    """Leave the ring, or say why not."""
    print("leaving the ring; a second signal stops the member at once", flush=True)
    try:
        await node.leave()
    except dynamokv.ChangeError as error:
        print(printable(f"the member could not leave, and stays in the ring: {error}"), flush=True)


def _settings(arguments: argparse.Namespace) -> tuple[dynamokv.NodeConfig, float]:
    """The member's settings, and the timeout of its join. A setting that is not on the command line
    comes from the URL, the environment, the file and the defaults."""
    names = {"config", "timeout", *(field.name for field in fields(NodeConfig))} - WITHOUT_OPTION
    given = {name: value for name in names if (value := getattr(arguments, name)) is not None}
    where = given.pop("address", None) if arguments.url is None else arguments.url
    if "address" in given and (is_url(given["address"]) or not is_url(where)):
        raise dynamokv.ConfigError(
            "--address is not allowed beside ADDRESS, except as the host:port for a URL: "
            "remove one of them"
        )
    _find_local_engine(where, given)
    config, timeout = load_member(where, given)
    return config, timeout or JOIN_SECONDS


def _find_local_engine(where: str | None, given: dict[str, Any]) -> None:
    """Look for an engine's module in the working directory too, as ``python -m dynamokv`` does.
    That directory comes last, so that it hides no installed package."""
    named = (parse(where).settings if is_url(where) else {}) | given
    engine = named.get("engine") or setting("engine", named.get("config")) or ""
    if ("." in engine or ":" in engine) and not sys.flags.safe_path:
        with suppress(FileNotFoundError):  # the working directory was deleted
            if (here := str(Path.cwd())) not in sys.path:
                sys.path.append(here)


def _greeting(node: dynamokv.AsyncNode) -> str:
    status = node.status()
    states = [member["state"] for member in status["members"].values()]
    return (
        f"member {node.node_id[:8]} serves at {node.address}: ring {status['cluster']!r}, "
        f"{states.count('up')} of {len(states)} members up; data in "
        f"{node.config.data_dir if has_files(node.config) else 'memory only'}"
    )


def _farewell(node: dynamokv.AsyncNode) -> str:
    if node.status()["state"] == "left":
        return "stopped: it has left the ring, and the others have its data"
    if node.config.leave_on_exit:
        return "stopped: under leave_on_exit it has left the ring, unless the log says otherwise"
    if not has_files(node.config):
        return "stopped: with its data in memory it cannot come back, and the others replace it"
    return f"stopped: it keeps its place, and comes back with {node.config.data_dir}"
