"""Settings: a frozen dataclass for members and one for clients. Each field states its unit, default
and trade-off.

Order of precedence: explicit argument > ``DYNAMOKV_<FIELD>`` in the environment > TOML file >
default. An unknown name in any of the three is a ``ConfigError`` with the nearest known name,
because an ignored misspelt option would only be found in production.

The TOML file is named by ``config=`` or ``DYNAMOKV_CONFIG`` and has the fields at its top level::

    seeds = ["10.0.0.1:7401", "10.0.0.2:7401"]
    data_dir = "/var/lib/app/ring"
    durability = "interval"

Settings that are valid alone, but not together: their names, and the text of the error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final, Literal, TypeVar

from dynamokv import limits
from dynamokv.addresses import is_loopback, is_only_for_binding
from dynamokv.addresses import split_address as split_address
from dynamokv.classes import ByFields
from dynamokv.config.parsing import (
    Parser,
    address,
    addresses,
    addresses_to_ask,
    consistency,
    durability,
    engine,
    flag,
    integer,
    member,
    name,
    number_of_bytes,
    optional,
    path,
    power_of_two,
    rate_limit,
    rate_limits,
    reachable,
    seconds,
    secrets,
    serializer,
    sharing,
    within,
)
from dynamokv.config.sources import Given, config_file, from_environment, from_file, refuse_unknown
from dynamokv.errors import ConfigError
from dynamokv.ports import Serializer, StorageEngine
from dynamokv.security.secret import Secret, masked
from dynamokv.types import Consistency, Durability, RateLimit

CLUSTER_WIDE = ("partitions", "n")
"""Fields that the founder fixes for ever. A joining process with other values is refused."""

_Config = TypeVar("_Config", "NodeConfig", "ClientConfig")


@dataclass(frozen=True, kw_only=True, slots=True, eq=False, repr=False)
class NodeConfig(ByFields):
    """The settings of a member. Create it directly, or let ``join`` load it."""

    address: str = "127.0.0.1:0"
    """``host:port`` to bind. Port 0 picks a free one (see ``Node.address``); choose a fixed one if
    this member is a seed."""

    advertise: str | None = None
    """``host:port`` that peers connect to. Default: ``address``. Set it behind NAT, or when binding
    0.0.0.0."""

    seeds: tuple[str, ...] = ()
    """Addresses of members to find the ring by, the same on every member, in any order. The least
    of them, as text, founds the ring. Default: a ring of one."""

    data_dir: Path | None = None
    """Directory of identity and data. Default: memory only, so that every start makes a new member,
    and the others replace the one before."""

    shared: bool | Literal["attach"] = False
    """Whether the processes of this host that name the same ``data_dir`` or, without one, the same
    address share one member. One of them runs it, and the others use it. With ``attach``, this
    process uses it and never runs it, as a shell or a cron job should."""

    cluster: str = "dynamokv"
    """Name of the ring, checked at join. Use a different name for each ring of a network."""

    zone: str | None = None
    """Failure domain (host, rack, availability zone). Replicas of a key go to distinct zones while
    there are enough."""

    weight: int = 1
    """Relative share of the data, 1 to 100. A machine with twice the disk takes 2."""

    secret: tuple[Secret, ...] = field(default=(), repr=False)
    """What ``python -m dynamokv keygen`` printed, the same in all members and clients: it encrypts
    their traffic and keeps all others out. During a rotation two, the one to serve first."""

    secret_file: Path | None = None
    """A file with the secret, instead of ``secret``. It is read again while the process runs."""

    authorized_keys: Path | None = None
    """A file with the public keys of all members and clients, if each has a secret of its own. It
    is read again while the process runs."""

    insecure: bool = False
    """Allow a bind beyond loopback without keys: every process that can reach the port can then
    read and write all data."""

    durability: Durability = Durability.FSYNC
    """``fsync`` (default), ``interval`` or ``os``: see ``types.Durability``. The weaker ones are
    faster, and can only lose data in a power cut."""

    fsync_interval: float = 0.1
    """Seconds between two fsyncs at durability ``interval``: the writes that a power cut may cost
    this member's own replica."""

    consistency: int = Consistency.QUORUM
    """Default consistency level of all calls. ONE reads locally and may be stale; ALL fails while
    one owner is down."""

    request_timeout: float = 5.0
    """Default timeout of a call, in seconds. A shorter one fails sooner, a longer one survives a
    pause of a peer."""

    hedge_after: float = 0.03
    """Seconds after which an unanswered read also asks one more owner, at the latest; sooner if
    its peers usually answer sooner. A longer time saves work. At most a tenth of the reads are
    hedged."""

    partitions: int = limits.PARTITIONS_DEFAULT
    """Equal parts of the key space, a power of two, fixed for ever. Take more for rings that may
    exceed 100 members."""

    n: int = 3
    """Replicas of each key, fixed for ever. With quorums, 3 survives one lost member, 5 survives
    two."""

    expect_members: int | None = None
    """Members to wait for before the ring is founded and serves. Default: one seed founds the ring
    alone, once more than half of the seeds run, and the others join it. With 1, it does so whatever
    other seeds run. With most of the seeds, such as 2 of 3, the least one may be missing."""

    replace: str | None = None
    """Address or id of a member that is gone for good, whose place this one takes at its first
    start. Default: the member that was last at this address, if it is gone."""

    wait: bool = True
    """Whether a new member waits until it has copied its share of the data. With false it serves at
    once, and asks the others meanwhile."""

    sibling_cap: int = limits.SIBLINGS_MAX
    """Siblings of one key beyond which a put with an old context is refused, because some client
    writes and never merges."""

    max_clock_drift: float = limits.CLOCK_DRIFT_MAX_MS / 1000
    """Seconds that a peer's timestamp may be ahead before its message is refused and counted."""

    in_flight_max: int = limits.IN_FLIGHT_MAX
    """Requests in flight at once. Beyond it, calls of this process wait for their turn, and those
    of clients and other members get ``Overloaded`` before any work."""

    in_flight_bytes_max: int = limits.IN_FLIGHT_BYTES_MAX
    """Bytes of the requests in flight: names, values and answers together. Beyond it, calls raise
    ``Overloaded`` as well. Raise it, with the memory, for many large values at once."""

    rate_limit: RateLimit | None = None
    """Calls and bytes a second of this member's own process and its clients, such as ``1000/s
    50MiB/s``. Beyond it, calls raise ``RateLimited``. Default: none."""

    client_rate_limit: RateLimit | None = None
    """The same for each single client."""

    bucket_rate_limits: tuple[tuple[str, RateLimit], ...] = ()
    """The same for single buckets, such as ``carts=100/s; sessions=500/s``."""

    background_bytes_per_second: int = limits.BACKGROUND_BYTES_PER_SECOND
    """Bytes a second that repair, hinted handoff and transfers may move while no request is slowed
    down. Each row counts for 2 KiB more than its size. The rate falls to an eighth while requests
    or the event loop are slow. More heals sooner."""

    tree_check_interval: float = limits.TREE_CHECK_SECONDS
    """Seconds between two partitions that are read completely and checked against their Merkle
    trees. A shorter time finds disk corruption sooner, a longer one reads less."""

    hint_bytes: int = limits.HINT_BYTES
    """Bytes on this member's disk for hints: writes that other members miss. More covers longer
    outages."""

    hint_bytes_per_target: int = limits.HINT_BYTES_PER_TARGET
    """The same for one such member. Anti-entropy finds the writes beyond it by comparing the
    replicas."""

    tombstone_grace: float = limits.TOMBSTONE_GRACE_SECONDS
    """Seconds before a tombstone, or an expired value, may be collected, once all members agree.
    Above any clock difference and any request's timeout; a shorter time frees space sooner."""

    memtable_bytes: int = 32 * limits.MiB
    """Bytes of new rows in memory before they are written to a table; up to three times as many are
    held. A smaller one restarts faster, a larger one writes less."""

    cache_bytes: int = 64 * limits.MiB
    """Bytes of memory for rows and blocks read from disk, and for table indexes. Raise it when
    ``cache_hit_rate`` is low."""

    engine: Callable[[Path], StorageEngine] | None = None
    """Your own storage engine, called with the data directory. Default: the durable one, or memory
    without ``data_dir``."""

    serializer: Serializer | None = None
    """Your own encoding of values. Default: CBOR. Every member and client of a ring must use the
    same one."""

    def __post_init__(self) -> None:
        places = _settle(self, _NODE_PARSERS)
        for names, text in (*keys_together(self), *together(self)):
            raise ConfigError(_at(places, names) + text)

    @property
    def has_keys(self) -> bool:
        """Whether traffic is encrypted, and only known keys are admitted."""
        return bool(self.secret) or self.secret_file is not None

    @classmethod
    def load(cls, source: NodeConfig | str | Path | None = None, **explicit: Any) -> NodeConfig:
        """The settings by precedence. ``source``: a TOML file, or a finished ``NodeConfig``, which
        only ``explicit`` changes."""
        return _load(cls, source, explicit)


@dataclass(frozen=True, kw_only=True, slots=True, eq=False, repr=False)
class ClientConfig(ByFields):
    """The settings of a client, which is no member."""

    nodes: tuple[str, ...] = ()
    """Addresses of members to connect to first, kept as seeds for ever. List two or more, in case
    a member is down."""

    cluster: str = "dynamokv"
    """Name of the ring, checked at connect."""

    secret: tuple[Secret, ...] = field(default=(), repr=False)
    """What ``python -m dynamokv keygen`` printed, the same in all members and clients: it encrypts
    their traffic and keeps all others out. During a rotation two, the one to serve first."""

    secret_file: Path | None = None
    """A file with the secret, instead of ``secret``. It is read again while the process runs."""

    authorized_keys: Path | None = None
    """A file with the public keys of all members and clients, if each has a secret of its own. It
    is read again while the process runs."""

    consistency: int = Consistency.QUORUM
    """Default consistency level of all calls."""

    request_timeout: float = 5.0
    """Default timeout of a call, in seconds."""

    in_flight_max: int = limits.IN_FLIGHT_MAX
    """Requests in flight at once. Beyond it, calls wait for their turn."""

    in_flight_bytes_max: int = limits.IN_FLIGHT_BYTES_MAX
    """Bytes of the requests in flight: names, values and answers together. Beyond it, calls raise
    ``Overloaded`` as well. Raise it, with the memory, for many large values at once."""

    serializer: Serializer | None = None
    """Your own encoding of values. Default: CBOR. Every member and client of a ring must use the
    same one."""

    def __post_init__(self) -> None:
        places = _settle(self, _CLIENT_PARSERS)
        if not self.nodes:
            raise ConfigError(
                _at(places, ["nodes"])
                + "nodes is empty: give the address of at least one member, as 'host:port'"
            )
        for names, text in keys_together(self):
            raise ConfigError(_at(places, names) + text)

    @property
    def has_keys(self) -> bool:
        """Whether traffic is encrypted, and only known keys are admitted."""
        return bool(self.secret) or self.secret_file is not None

    @classmethod
    def load(cls, source: ClientConfig | str | Path | None = None, **explicit: Any) -> ClientConfig:
        """The settings by precedence, as for ``NodeConfig.load``."""
        return _load(cls, source, explicit)


def _load(
    cls: type[_Config], source: _Config | str | Path | None, explicit: Mapping[str, Any]
) -> _Config:
    known = {f.name for f in fields(cls)}
    refuse_unknown(explicit, known, "option ")
    if isinstance(source, cls):
        return replace(source, **explicit)
    if not isinstance(source, (str, Path, type(None))):
        kind = type(source).__name__
        raise ConfigError(f"config must be a {cls.__name__} or a TOML file's path, not {kind}")
    values = {name: given for name, given in _found(source).items() if name in known}
    return cls(**_over(values, explicit))


def _found(source: str | Path | None) -> dict[str, Given]:
    """The settings in the file and the environment, not yet converted."""
    file = config_file(source)
    return _over(from_file(file, _ALL_FIELDS) if file else {}, from_environment(_ALL_FIELDS))


def setting(name: str, source: str | Path | None = None) -> Any:
    """One setting from the environment or the TOML file, converted. None if neither has it.

    Raises:
        ConfigError: its value is invalid, or the file cannot be read.
    """
    given = _found(source).get(name)
    try:
        return None if given is None else (_NODE_PARSERS | _CLIENT_PARSERS)[name](given.value)
    except ValueError as error:
        assert given is not None
        raise ConfigError(masked(f"{given.place}: {name} {error}")) from None


def ring_addresses(source: str | Path | None = None) -> tuple[str, ...]:
    """Where the environment or the TOML file says that the ring is: ``nodes``, or else the address
    and the seeds of the member that they describe. Empty if they name no address."""
    if nodes := setting("nodes", source):
        return tuple(nodes)
    found = list(setting("seeds", source) or ())
    if own := setting("advertise", source) or setting("address", source):
        host, port = split_address(own)
        if port and not is_only_for_binding(host):
            found.insert(0, own)
    return tuple(dict.fromkeys(found))


def _over(values: dict[str, Any], later: Mapping[str, Any]) -> dict[str, Any]:
    """The settings of both sources. A secret replaces one that was given in another way."""
    if not _SECRETS.isdisjoint(later):
        values = {name: value for name, value in values.items() if name not in _SECRETS}
    return {**values, **later}


def _settle(config: NodeConfig | ClientConfig, parsers: Mapping[str, Parser]) -> dict[str, str]:
    """Convert and check every field. Returns the places of those that come from a file or the
    environment."""
    places: dict[str, str] = {}
    for option, parse in parsers.items():
        value = getattr(config, option)
        if type(value) is Given:
            places[option], value = value.place, value.value
        try:
            object.__setattr__(config, option, parse(value))
        except ValueError as error:
            text = masked(f"{_at(places, [option])}{option} {error}")
            raise ConfigError(text) from None
    return places


def _at(places: Mapping[str, str], names: list[str]) -> str:
    """The places of these settings, as the beginning of an error text."""
    found = [places[name] for name in names if name in places]
    return f"{', '.join(found)}: " if found else ""


_SECRETS: Final = frozenset({"secret", "secret_file"})

_REQUEST_SECONDS: Final = within(seconds, 0.001, 3600.0)
_ANY_BYTES: Final = within(number_of_bytes, 0, 1 << 40)

_SHARED_PARSERS: Final[dict[str, Parser]] = {
    "cluster": name,
    "consistency": consistency,
    "request_timeout": _REQUEST_SECONDS,
    "in_flight_max": within(integer, 1, 1_000_000),
    "in_flight_bytes_max": within(number_of_bytes, limits.MiB, 1 << 40),
    "serializer": optional(serializer),
    "secret": secrets,
    "secret_file": optional(path),
    "authorized_keys": optional(path),
}
_CLIENT_PARSERS: Final[dict[str, Parser]] = {**_SHARED_PARSERS, "nodes": addresses_to_ask}
_NODE_PARSERS: Final[dict[str, Parser]] = {
    **_SHARED_PARSERS,
    "address": address,
    "advertise": optional(reachable),
    "seeds": addresses,
    "data_dir": optional(path),
    "zone": optional(name),
    "weight": within(integer, 1, 100),
    "insecure": flag,
    "shared": sharing,
    "durability": durability,
    "fsync_interval": within(seconds, 0.001, 60.0),
    "hedge_after": _REQUEST_SECONDS,
    "partitions": within(power_of_two, 1, limits.PARTITIONS_MAX),
    "n": within(integer, 1, limits.REPLICAS_MAX),
    "expect_members": optional(within(integer, 1, limits.MEMBERS_MAX)),
    "replace": optional(member),
    "wait": flag,
    "sibling_cap": within(integer, 1, 10_000),
    "tree_check_interval": within(seconds, 0.001, 1_000_000.0),
    "tombstone_grace": within(seconds, 0.1, 1_000_000_000.0),
    "max_clock_drift": within(seconds, 0.1, 3600.0),
    "rate_limit": optional(rate_limit),
    "client_rate_limit": optional(rate_limit),
    "bucket_rate_limits": rate_limits,
    "background_bytes_per_second": within(number_of_bytes, 1024, 1 << 40),
    "hint_bytes": _ANY_BYTES,
    "hint_bytes_per_target": _ANY_BYTES,
    "memtable_bytes": within(number_of_bytes, 64 * limits.KiB, 1 << 40),
    "cache_bytes": _ANY_BYTES,
    "engine": optional(engine),
}
_ALL_FIELDS: Final = {f.name for cls in (NodeConfig, ClientConfig) for f in fields(cls)}
"""One file or environment may configure both a member and a client of an application. Each takes
the fields that it knows."""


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
