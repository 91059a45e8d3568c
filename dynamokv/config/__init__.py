"""Configuration. ``settings.py`` declares each setting, and the other files read and parse them."""

from dynamokv.config.settings import (
    BOUND_WITH_DIRECTORY,
    CLUSTER_WIDE,
    SWITCH_SECONDS,
    ClientConfig,
    CommonConfig,
    NodeConfig,
    client_of,
    has_files,
    is_default,
    is_private,
    require_chosen_storage,
    ring_addresses,
    setting,
)
from dynamokv.util.addresses import split_address

__all__ = [
    "BOUND_WITH_DIRECTORY",
    "CLUSTER_WIDE",
    "SWITCH_SECONDS",
    "ClientConfig",
    "CommonConfig",
    "NodeConfig",
    "client_of",
    "has_files",
    "is_default",
    "is_private",
    "require_chosen_storage",
    "ring_addresses",
    "setting",
    "split_address",
]
