"""Settings of a simulated ring: the configuration of its members, and the speed of its network and
disks.

Knows: which settings of ``NodeConfig`` apply in a simulation, and where each of them belongs.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.errors import ConfigError, UsageError
from dynamokv.runtime.startup.core_settings import core_settings
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine

LATENCY_NS: Final = (100_000, 5_000_000, 4)
"""Of a message, as in a local network: 0.1 ms to 5 ms, and mostly below one. So each seed has its
own order of events."""

COMMIT_NS: Final = (100_000, 10_000_000, 4)
"""Of an fsync, with the same distribution."""

PARTITIONS: Final = 32
"""The default. Anti-entropy compares every partition each minute, which is most of the work of an
idle ring. A test has few keys, and may simulate hours."""

_OURS: Final = frozenset(
    {"address", "advertise", "seeds", "data_dir", "engine", "expect_members", "insecure"}
)
"""Settings of a member's environment, which the simulation provides."""


def checked_count(members: object) -> int:
    """The number of members. Raises ``UsageError`` if it is invalid."""
    if isinstance(members, bool) or not isinstance(members, int):
        raise UsageError(f"a ring has a number of members, not {members!r}")
    if not 1 <= members <= limits.MEMBERS_MAX:
        raise UsageError(f"a ring has 1 to {limits.MEMBERS_MAX:,} members, not {members}")
    return members


def checked_seed(seed: object) -> int:
    """A seed. Raises ``UsageError`` if it is no integer."""
    if isinstance(seed, bool) or not isinstance(seed, int):
        raise UsageError(f"a seed is a whole number, not {seed!r}")
    return seed


def checked_seconds(seconds: object) -> float:
    """A duration. Raises ``UsageError`` if it is invalid."""
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise UsageError(f"a positive number of seconds is needed, not {seconds!r}")
    if not 0 < seconds < limits.DURATION_MS_MAX / 1000:
        raise UsageError(f"a positive number of seconds is needed, not {seconds!r}")
    return seconds


def config_of(settings: dict[str, Any]) -> NodeConfig:
    """The configuration of all members. Raises ``ConfigError`` as ``dynamokv.join`` does."""
    ours = sorted(_OURS & settings.keys())
    if ours:
        raise ConfigError(f"{', '.join(ours)} is not for a simulated ring, which runs nowhere")
    return NodeConfig.load(NodeConfig(partitions=PARTITIONS), **settings)


def member_settings(config: NodeConfig, addresses: list[str]) -> dict[str, Any]:
    """The settings of a member's protocol core, without its address."""
    known = {"seeds": tuple(addresses), "expect_members": len(addresses)}
    given = core_settings(config, zone=config.zone or "", **known)._asdict()
    del given["address"]
    return given


def client_settings(config: ClientConfig) -> dict[str, Any]:
    """The settings of a client's protocol core, without its seeds."""
    given = core_settings(config)._asdict()
    del given["seeds"]
    return given


def machine_of(cluster: Cluster, name: str, config: NodeConfig) -> Machine:
    """A machine for a member with this configuration."""
    options = LSMOptions(memtable_bytes=config.memtable_bytes, cache_bytes=config.cache_bytes)
    machine = cluster.machine(name, options=options, durability=config.durability)
    machine.commit_latency.set(*COMMIT_NS)
    machine.fsync_interval_seconds = config.fsync_interval
    machine.clock_drift_max_ms = round(config.max_clock_drift * 1000)
    return machine
