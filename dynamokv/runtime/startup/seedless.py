"""Decides whether a member without seeds may look for its ring at the addresses in its data
directory, after it has moved to a new address.

Usually it may not: the directory may be a copy, such as one for a test, which must not join the
ring of the original. So such a member joins only a ring that its seeds lead to. But the founder of
a ring needs no seeds, and a container gets a new address at each start. So the stored addresses
stand in for seeds if both rules below hold.

Rules:
    - The member has no seeds, and was given an address. A process with neither seeds nor an address
      is only looking into the directory, and other hosts could not reach it.
    - A directory that is known to be a copy qualifies only if the original had no seeds either.
      Otherwise somebody has removed the seeds from the settings, to keep the copy away from the
      ring.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.runtime.startup.former_port import is_original
from dynamokv.storage.files import open_private
from dynamokv.util.addresses import FREE_PORT

NO_SEEDS: Final = "seedless.stamp"


def may_move(config: NodeConfig) -> bool:
    """Whether the addresses in this member's directory stand in for seeds."""
    if (directory := config.data_dir) is None or not _has_only_an_address(config):
        return False
    return is_original(directory) or (directory / NO_SEEDS).exists()


def stamp(config: NodeConfig, directory: Path) -> None:
    """Note in the directory whether the member serves without seeds. A member calls this after its
    start. A copy of the directory takes the note along, and ``may_move`` finds it there."""
    # Errors are ignored, because a member on a full disk has to start, so that keys can be deleted.
    with suppress(OSError):
        if _has_only_an_address(config):
            os.close(open_private(directory / NO_SEEDS, os.O_WRONLY | os.O_NOFOLLOW))
        elif config.seeds:
            (directory / NO_SEEDS).unlink()


def _has_only_an_address(config: NodeConfig) -> bool:
    # ``FREE_PORT`` is any free port of the loopback interface, which no other host can reach.
    return not config.seeds and bool(config.advertise or config.address != FREE_PORT)
