"""The settings as keyword arguments, for type checkers: ``**settings: Unpack[NodeSettings]``.

Each key is a field of ``NodeConfig`` or ``ClientConfig``, with the types that its parser accepts.
Type checkers refuse a function with a named parameter that is also a key of its ``**settings``. So
the ``...Overrides`` classes leave out the named parameters of ``join`` and ``connect``. The
``...Settings`` classes have all keywords of those functions.

``import dynamokv`` does not load this module.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Literal, TypedDict

from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.engines import EngineSetting
from dynamokv.ports import Serializer
from dynamokv.security.secret import Secret
from dynamokv.types import Durability, Level, RateLimit
from dynamokv.util.durations import Duration

_Seconds = Duration | str
_Bytes = int | str
_Rate = RateLimit | str | float
"""In these three types, a string may have a unit: ``"500ms"``, ``"64MiB"``, ``"100/s"``."""


class _Common(TypedDict, total=False):
    region: str | None
    secret: str | Secret | Sequence[str | Secret]
    secret_file: str | Path | None
    authorized_keys: str | Path | None
    consistency: Level
    request_timeout: _Seconds
    in_flight_max: int
    in_flight_bytes_max: _Bytes
    local_copies_max: int
    local_copies_bytes_max: _Bytes
    read_loans: bool
    switch_interval: _Seconds | None
    serializer: Serializer | None


class ClientOverrides(_Common, total=False):
    """The fields of ``ClientConfig`` that are no parameters of ``connect``."""

    zone: str | None


class NodeOverrides(_Common, total=False):
    """The fields of ``NodeConfig`` that are no parameters of ``join``."""

    advertise: str | None
    shared: bool | Literal["attach"]
    insecure: bool
    durability: Durability | Literal["fsync", "interval", "os"]
    fsync_interval: _Seconds
    hedge_after: _Seconds
    read_lease: _Seconds
    read_table_bytes: _Bytes
    partitions: int
    n: int
    expect_members: int | None
    replace: str | None
    wait: bool
    remove_after: _Seconds | None
    leave_on_exit: bool
    grace_period: _Seconds
    server: str | None
    sibling_cap: int
    max_clock_drift: _Seconds
    rate_limit: _Rate | None
    client_rate_limit: _Rate | None
    bucket_rate_limits: Mapping[str, _Rate] | Iterable[tuple[str, _Rate]] | str
    background_bytes_per_second: _Bytes | None
    tree_check_interval: _Seconds | None
    hint_bytes: _Bytes
    hint_bytes_per_target: _Bytes
    tombstone_grace: _Seconds
    rollback_to: str | None
    memtable_bytes: _Bytes
    cache_bytes: _Bytes
    memory_bytes_max: _Bytes | None
    data_bytes_max: _Bytes | None
    engine: EngineSetting


class _Member(NodeOverrides, total=False):
    seeds: Sequence[str]
    data_dir: str | Path | None
    cluster: str
    zone: str | None
    weight: int
    timeout: Duration


class NodeSettings(_Member, total=False):
    """The keywords of ``join`` after ``address``. Annotate a dict of settings with it, so that a
    type checker checks them: ``join(address, **settings)``."""

    config: NodeConfig | str | Path | None


class ClientSettings(ClientOverrides, total=False):
    """The keywords of ``connect`` after ``nodes``. Annotate a dict of settings with it, so that a
    type checker checks them: ``connect(nodes, **settings)``."""

    cluster: str
    config: ClientConfig | str | Path | None
    connect_timeout: Duration | None
    timeout: Duration


class UrlSettings(_Member, total=False):
    """The keywords of ``from_url``, whose URL may name a member or a client."""

    address: str
    nodes: Sequence[str]
    connect_timeout: Duration | None
    config: NodeConfig | ClientConfig | str | Path | None
