"""Connects a command to its ring, and defines the arguments that name the ring.

A *shared member* is run by one process of a host. The host's other processes *attach* to it through
its data directory, and use it as their own.

Rules:
    - An option that is not given is not passed on, so the environment and the settings file apply
      exactly as they do in the library.
    - The settings of a member are enough to find its ring.
    - A command only attaches to a shared member. If the command ran the member itself, the member
      would stop when the command ends. If no process runs the member, the command becomes a client
      of the seeds in the member's URL.
"""

from __future__ import annotations

import argparse
import asyncio
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from os import fsencode
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

import dynamokv
from dynamokv.api.client import CONNECT_SECONDS
from dynamokv.cli.text import quoted
from dynamokv.config import client_of, parsing, ring_addresses, setting
from dynamokv.config.url import is_url, load, parse
from dynamokv.util.addresses import split_address

type Store = dynamokv.Client | dynamokv.Node
"""A client, or a process that is attached to a shared member."""

FROM_SETTINGS: Final = "-"
RING: Final = (
    "the ring to connect to: comma-separated host:port addresses of members, a dynamokv:// URL, "
    f"the directory of a running shared member, or '{FROM_SETTINGS}' to take the ring from the "
    "environment or the --config file"
)

_OPTIONS: Final = ("config", "cluster", "region", "consistency", "secret_file")

_AFTER_THE_RING: Final = ("key", "value", "prefix", "target", "file", "member")
"""The positional arguments that follow RING. If a user swaps the arguments, one of these gets the
ring's address, and the error message then points that out."""


def add_ring(parser: argparse.ArgumentParser) -> None:
    """The positional argument RING, and the options of the connection."""
    parser.add_argument("ring", metavar="RING", help=RING)
    add_arguments(parser)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options of all commands that talk to a ring."""
    parser.add_argument(
        "--config",
        metavar="FILE",
        help="TOML settings file of a client or member (default: $DYNAMOKV_CONFIG)",
    )
    parser.add_argument(
        "--cluster",
        metavar="NAME",
        help="name of the ring (default: from the environment or the --config file)",
    )
    parser.add_argument(
        "--region",
        metavar="NAME",
        help="region in which this command runs (default: from the environment or the --config "
        "file, or else the ring's first region)",
    )
    add_consistency(parser)
    parser.add_argument(
        "--secret-file",
        metavar="FILE",
        help="file with the ring's secret (default: from the environment or the --config file)",
    )


def add_consistency(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--consistency",
        metavar="LEVEL",
        help="one, quorum (the default), local_quorum, each_quorum, all, sloppy_quorum, any, or a "
        "number of owners",
    )


def seconds(word: str) -> float:
    """An argument that is a duration, written as in the settings: ``30``, ``500ms``, ``5min``."""
    try:
        found = parsing.seconds(word)
    except ValueError:
        found = 0.0
    if not found > 0:
        raise argparse.ArgumentTypeError(
            f"the time must be a positive duration, such as 30, 500ms or 5min, not {word!r}"
        )
    return found


def connected(
    arguments: argparse.Namespace,
    ring: Sequence[str],
    *,
    waits: bool = True,
    any_site: bool = False,
    **settings: Any,
) -> Store:
    """Connect to the ring that the command-line words in ``ring`` name.

    Args:
        waits: what to do if this host's shared member is still starting. If true, the command waits
            for the member. If false, it connects to the member's seeds instead.
        any_site: allow the command in a *second site*. That is a deployment which has copied the
            URL of another deployment, as staging may copy the URL of production. Only a command
            that changes nothing and reads no key passes true. A second site is recognised when the
            address of its member is already in use by a member with another data directory
            (``runtime/startup/other_site.py``).
    """
    for name in _OPTIONS:
        if getattr(arguments, name) is not None:
            settings[name] = getattr(arguments, name)
    if "site" in arguments:  # under ``manage.py``, the settings of the application name the ring
        return _of_site(arguments.site, settings, waits=waits, any_site=any_site)
    try:
        return _opened(ring, settings, waits=waits, any_site=any_site)
    except (dynamokv.ConfigError, dynamokv.JoinError) as error:
        meant = _misplaced_ring(arguments, ring)
        if meant is None:
            error.args = (with_ring(str(error), arguments, ring),)
            raise
        raise type(error)(
            f"{error}. Are the arguments swapped? The ring comes first: put {meant} before "
            f"{ring[0]}"
        ) from error


def options_in(arguments: argparse.Namespace) -> list[str]:
    """The options of the connection that the user has given."""
    return [f"--{it.replace('_', '-')}" for it in _OPTIONS if getattr(arguments, it) is not None]


def addresses_in(ring: Sequence[str]) -> tuple[str, ...]:
    """The addresses that these words list. Empty if they name the ring in another way."""
    try:
        return parsing.addresses(ring) if _are_addresses(ring) else ()
    except ValueError:
        return ()


def directory_in(ring: Sequence[str]) -> Path | None:
    """The data directory, if these words are the URL or the directory of a shared member."""
    url = _url_of(ring)
    directory = parse(url)[1].get("data_dir") if url is not None else None  # among its settings
    return None if directory is None else Path(directory)


def with_ring(text: str, arguments: argparse.Namespace, ring: Sequence[str]) -> str:
    """A message may advise the user to run ``recover`` or ``drop-region``. Rewrite those command
    lines in ``text``, so that they name the ring with the arguments that the user has just given.
    The text stays as it is if that would show a secret."""
    if "site" in arguments:
        return text
    words = [",".join(ring) or FROM_SETTINGS]
    if re.search(r"(?i)(secrets?|key)=|@", unquote(words[0])):
        return text
    for name in _OPTIONS:
        if (value := getattr(arguments, name)) is not None:
            words += [f"--{name.replace('_', '-')}", value]
    return re.sub(
        r"(`python -m dynamokv (?:recover|drop-region)) [^\s`]+",
        lambda command: f"{command[1]} {' '.join(map(quoted, words))}",
        text,
    )


def _are_addresses(words: Sequence[str]) -> bool:
    """Whether these words look like addresses: they have ports, or are IP addresses. Any other word
    is more likely a key or a directory than a host."""
    return parsing.have_ports(words) or all(re.match(r"\d+\.\d|\[", word) for word in words)


def _opened(ring: Sequence[str], settings: dict[str, Any], *, waits: bool, any_site: bool) -> Store:
    if list(ring) == [""]:
        raise dynamokv.ConfigError(
            "the ring is empty, as if a variable were not set: pass the URL of the application, "
            "or the host:port of a member"
        )
    if list(ring) in ([], [FROM_SETTINGS]):
        ring = _from_settings(settings.get("config"))
    url = _url_of(ring)
    if url is None:
        if not _are_addresses(ring) or "@" in "".join(ring):  # a password must not be split
            raise dynamokv.ConfigError(f"the ring must be 'host:port', not {' '.join(ring)!r}")
        return dynamokv.connect(ring, **settings)
    is_member, in_url = parse(url)  # whether it names a data directory, and the URL's settings
    if is_member:
        settings["shared"] = "attach"
        settings.setdefault("timeout", in_url.get("timeout", CONNECT_SECONDS))
        member, timeout = load(url, settings)
        assert isinstance(member, dynamokv.NodeConfig)
        timeout = timeout or CONNECT_SECONDS
        if "seeds" in in_url and not _is_running(member, or_starting=waits):
            return _of_seeds(member, timeout, waits=waits, any_site=any_site)
    return dynamokv.from_url(url, **settings).start()


def _of_site(
    config: dynamokv.ClientConfig | dynamokv.NodeConfig,
    settings: dict[str, Any],
    *,
    waits: bool,
    any_site: bool,
) -> Store:
    """Like ``_opened``, but with the loaded settings of a Django project. ``site.py`` calls such a
    project a *site*, which has nothing to do with the second site of ``any_site``."""
    timeout = settings.pop("timeout", CONNECT_SECONDS)
    settings.setdefault("serializer", None)  # the application's serializer may load pickles
    if isinstance(config, dynamokv.ClientConfig):
        return dynamokv.connect(config=config, timeout=timeout, **settings)
    member = replace(config, shared="attach", **settings)
    if member.seeds and not _is_running(member, or_starting=waits):
        return _of_seeds(member, timeout, waits=waits, any_site=any_site)
    return dynamokv.join(config=member, timeout=timeout)


def _of_seeds(member: dynamokv.NodeConfig, timeout: float, *, waits: bool, any_site: bool) -> Store:
    """A client of a shared member's seeds, for when no process here runs that member."""
    client = client_of(member) if any_site else _own_client(member, timeout, waits=waits)
    return dynamokv.connect(config=client, timeout=timeout)


def _is_running(member: dynamokv.NodeConfig, *, or_starting: bool) -> bool:
    """Whether a process of this host runs this shared member. A member that is still starting
    counts as running only with ``or_starting``."""
    from dynamokv.runtime.shared.directory import SharedDirectory  # few commands need it

    directory = SharedDirectory(member)
    # ``start()`` starts nothing. It returns the progress of a member that is starting, or None.
    return directory.is_taken() and (or_starting or directory.start() is None)


def _own_client(
    member: dynamokv.NodeConfig, timeout: float, *, waits: bool
) -> dynamokv.ClientConfig:
    """The settings of a client of this member's ring. Raises ``AddressInUse`` if these settings
    were copied from another deployment (see ``any_site`` in ``connected``)."""
    from dynamokv.runtime.startup.other_site import check_command  # few commands need it

    is_taken = partial(_is_running, member, or_starting=True)
    # ``own`` is the address of this host's member, or empty if that is unknown.
    own = asyncio.run(check_command(member, is_taken, timeout / 2))
    client = client_of(member)
    if waits or not own or own in client.nodes:
        return client
    # Without ``waits``, as in ``recover``, this host's member may be up, but still starting. Ask it
    # too: it may be the only member left, and it is not among the seeds.
    return replace(client, nodes=(*client.nodes, own))


def _from_settings(file: str | None) -> Sequence[str]:
    if found := ring_addresses(file):
        return found
    if setting("shared", file) and (directory := setting("data_dir", file)):
        return [str(directory.absolute())]
    raise dynamokv.ConfigError(
        "no ring is named: pass the ADDRESS of a member as host:port, or set 'nodes' or 'seeds' "
        "in the environment or in the --config file"
    )


def _url_of(ring: Sequence[str]) -> str | None:
    """The ring's URL, if the words are a URL or a directory. None if they are addresses."""
    if len(ring) != 1 or addresses_in(ring):
        return None
    [word] = ring
    if is_url(word):
        return word
    if word and Path(word).is_dir():
        return f"dynamokv://{quote(fsencode(Path(word).absolute()))}"
    if "/" in word and ":" not in word:
        raise dynamokv.ConfigError(f"{word} is neither host:port nor an existing directory")
    return None


def _misplaced_ring(arguments: argparse.Namespace, ring: Sequence[str]) -> str | None:
    """A later argument that looks more like a ring than the argument RING does; else None."""
    if len(ring) != 1 or ring[0] == FROM_SETTINGS:
        return None
    later = [getattr(arguments, name, None) for name in _AFTER_THE_RING]
    words = [word for word in later if isinstance(word, str)]
    return next((word for word in words if _likeness(word) > _likeness(ring[0])), None)


def _likeness(word: str) -> int:
    """How much a word looks like a ring: 0 if it is no address, 2 if it surely is one, and 1 for a
    word such as ``user:12``, which may be a key or an address."""
    if word.startswith("dynamokv") and "://" in word:
        return 2
    hosts = [split_address(address)[0] for address in addresses_in([word])]
    return max((2 if "." in host or ":" in host else 1 for host in hosts), default=0)
