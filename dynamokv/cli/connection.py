"""The client of a command: the arguments that name a ring, and the connection to it.

Rules:
    - An option that is not given is not passed on, so the environment and the settings file apply
      exactly as they do in the library.
    - The settings of a member are enough to find its ring.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Any, Final

import dynamokv
from dynamokv import parsing
from dynamokv.addresses import split_address
from dynamokv.config import ring_addresses

FROM_SETTINGS: Final = "-"
RING: Final = (
    "host:port of members, with commas between them; a dynamokv:// URL; the directory of a running "
    f"shared member; or '{FROM_SETTINGS}' for the ring that the settings name"
)

_AFTER_THE_RING: Final = ("key", "value", "prefix", "place", "file", "member")
"""Positional arguments in which a ring may stand by mistake."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options of all commands that talk to a ring."""
    parser.add_argument(
        "--config", metavar="FILE", help="TOML file of a client or member; default: DYNAMOKV_CONFIG"
    )
    parser.add_argument(
        "--cluster", metavar="NAME", help="name of the ring; default: from the settings"
    )
    parser.add_argument(
        "--secret-file", metavar="FILE", help="the secret of the ring; default: from the settings"
    )


def seconds(word: str) -> float:
    """An argument that is a duration, written as in the settings: ``30``, ``500ms``, ``5min``."""
    try:
        found = parsing.seconds(word)
    except ValueError:
        found = 0.0
    if not found > 0:
        raise argparse.ArgumentTypeError(
            f"must be a positive duration, such as 30, 500ms or 5min, not {word!r}"
        )
    return found


def connected(
    arguments: argparse.Namespace, ring: Sequence[str], **settings: Any
) -> dynamokv.Client:
    """A client of the ring that these words name."""
    for name in ("config", "cluster", "secret_file"):
        if getattr(arguments, name) is not None:
            settings[name] = getattr(arguments, name)
    try:
        return _opened(ring, settings)
    except (dynamokv.ConfigError, dynamokv.JoinError) as error:
        meant = _misplaced_ring(arguments, ring)
        if meant is None:
            raise
        raise type(error)(
            f"{error}. Are the arguments swapped? The ring comes first: put {meant} before "
            f"{ring[0]}"
        ) from error


def addresses_in(ring: Sequence[str]) -> tuple[str, ...]:
    """The addresses that these words list. Empty if they name the ring in another way."""
    try:
        return parsing.addresses(ring)
    except ValueError:
        return ()


def _opened(ring: Sequence[str], settings: dict[str, Any]) -> dynamokv.Client:
    if list(ring) in ([], [FROM_SETTINGS]):
        ring = ring_addresses(settings.get("config"))
        if not ring:
            raise dynamokv.ConfigError(
                "no ring is named: give the ADDRESS of a member, as host:port, or set nodes or "
                "seeds in the environment or in the file of --config"
            )
    return dynamokv.connect(ring, **settings)


def _misplaced_ring(arguments: argparse.Namespace, ring: Sequence[str]) -> str | None:
    """A later argument that looks more like a ring than the first one does."""
    if len(ring) != 1 or ring[0] == FROM_SETTINGS:
        return None
    later = [getattr(arguments, name, None) for name in _AFTER_THE_RING]
    words = [word for word in later if isinstance(word, str)]
    return next((word for word in words if _likeness(word) > _likeness(ring[0])), None)


def _likeness(word: str) -> int:
    """0 for a word that is no address, 2 for one that surely is, and 1 for such as ``user:12``."""
    if word.startswith("dynamokv") and "://" in word:
        return 2
    hosts = [split_address(address)[0] for address in addresses_in([word])]
    return max((2 if "." in host or ":" in host else 1 for host in hosts), default=0)
