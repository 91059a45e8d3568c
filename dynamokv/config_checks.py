"""Settings that are valid alone, but not together: their names, and the text of the error."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from dynamokv.addresses import is_loopback, is_only_for_binding, split_address
from dynamokv.types import Consistency

if TYPE_CHECKING:
    from dynamokv.config import ClientConfig, NodeConfig


def keys_together(config: NodeConfig | ClientConfig) -> Iterator[tuple[list[str], str]]:
    """The contradictions among the settings of keys."""
    if config.secret and config.secret_file is not None:
        yield ["secret", "secret_file"], "secret and secret_file are both given: remove one of them"
    if config.authorized_keys is not None and not config.has_keys:
        yield (
            ["authorized_keys"],
            "authorized_keys needs a secret of this process: pass secret_file, with what "
            "'python -m dynamokv keygen' prints",
        )


def together(config: NodeConfig) -> Iterator[tuple[list[str], str]]:
    """All others of a member."""
    if config.shared == "attach":
        return  # the process that runs the member has these settings
    levels = (Consistency.QUORUM, Consistency.ALL)
    if config.consistency not in levels and config.consistency > config.n:
        yield (
            ["consistency", "n"],
            f"consistency={config.consistency} cannot be met: the ring keeps n={config.n} copies",
        )
    host = split_address(config.address)[0]
    if not (config.insecure or config.has_keys or is_loopback(host)):
        yield (
            ["address"],
            f"address {config.address} is reachable from other machines and this member has no "
            "keys: bind 127.0.0.1, or pass secret_file with what 'python -m dynamokv keygen' "
            "prints, or insecure=True if everyone on that network may read and write everything",
        )
    if config.engine is not None and config.data_dir is None:
        yield ["engine"], "engine needs data_dir: your engine is called with this directory"
    if config.advertise is None and is_only_for_binding(host):
        yield (
            ["address"],
            f"address {config.address} is not one that peers can reach: pass advertise='host:port'",
        )
