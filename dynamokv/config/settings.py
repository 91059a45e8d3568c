"""Settings: ``NodeConfig`` for a member and ``ClientConfig`` for a client.

Order of precedence: explicit argument > ``DYNAMOKV_<FIELD>`` in the environment > TOML file >
default. Each value is parsed alone (``parsing``), and then checked against the other settings.

The tables of ``docs/reference/configuration.md`` show the first paragraph of each field's
docstring (``docs/configuration_tables.py``).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final, Literal, Self

from dynamokv import limits
from dynamokv.config.engines import LSM, MEMORY, EngineSetting, engine, imported_engine
from dynamokv.config.parsing import (
    Parser,
    address,
    addresses,
    addresses_to_ask,
    consistency,
    durability,
    flag,
    have_ports,
    integer,
    member,
    name,
    number_of_bytes,
    optional,
    or_off,
    path,
    power_of_two,
    rate_limit,
    rate_limits,
    reachable,
    region,
    rollback_release,
    seconds,
    secrets,
    serializer,
    server,
    sharing,
    within,
    zero_or,
)
from dynamokv.config.sources import (
    TOO_DEEP,
    Given,
    advice_for,
    config_file,
    from_environment,
    from_file,
    refuse_remarks_in_names,
    refuse_unknown,
)
from dynamokv.errors import ConfigError
from dynamokv.ports import Serializer
from dynamokv.security.secret import Secret, masked
from dynamokv.types import MAJORITIES, Consistency, Durability, RateLimit
from dynamokv.util.addresses import (
    AUTO,
    DEFAULT_PORT,
    FREE_PORT,
    is_auto,
    is_loopback,
    is_only_for_binding,
    split_address,
)
from dynamokv.util.field_docs import with_field_docs
from dynamokv.util.interrupts import raise_interrupt

CLUSTER_WIDE = ("partitions",)
"""Settings that are fixed when a ring is founded. A process with other values cannot join."""

SWITCH_SECONDS: Final = 0.001
"""The default of ``switch_interval``: how long a thread waits for the GIL. With this value, four
computing threads lose about 5 % of their throughput. They lose no less at 2 ms, and lose more below
1 ms (``python -m benchmarks switching``)."""


class _NotGiven(str):
    """Marks the default address, so that it can be told from a setting with the same text."""


class _DefaultBytes(int):
    """Marks a default size, so that it can be told from a setting with the same number."""


# Only subclasses of this class are instantiated. So it gets no generated methods, each of which
# would slow down the import.
@dataclass(frozen=True, kw_only=True, slots=True, init=False, repr=False, eq=False)
class CommonConfig:
    """The settings that members and clients both have."""

    cluster: str = "dynamokv"
    """Name of the ring. A process with another name cannot join or connect, so give each ring in
    your network a different name."""

    zone: str | None = None
    """Name of a group of members that may fail together, such as a rack. The ring puts the copies
    of a key into different zones, if it has enough zones.

    Reads prefer the owners that answer soonest. Among equally quick owners, they prefer those in
    this process's zone. A client's atomic reads ignore the zone. Processes measure how quickly each
    member answers, whether or not zones are set."""

    region: str | None = None
    """Datacenter of this process. Each region stores ``n`` copies of every key. By default, the
    process belongs to the ring's first region.

    Upper and lower case are the same name. Once a region has data, its members cannot move to
    another region."""

    secret: tuple[Secret, ...] = field(default=(), repr=False)
    """The ring's shared secret, from ``python -m dynamokv keygen``.

    It encrypts traffic, and only processes that have it can connect. During a rotation, give both
    the old and the new secret. This process uses the first of them for incoming connections."""

    secret_file: Path | None = None
    """A file that contains the ring's shared secret. Use it instead of ``secret``.

    Changes to the file apply without a restart, with one exception: for incoming connections, a
    member keeps using the secret that was first in the file when the member started."""

    authorized_keys: Path | None = None
    """A file with the public keys of all members and clients, if each process has its own secret.

    Changes to the file apply without a restart."""

    consistency: int = Consistency.QUORUM
    """Default consistency level of reads and writes (R and W). Atomic keys ignore it.

    A read at ONE may be stale, and needs no network if this process owns the key. ALL fails while
    one owner is down. With several regions, LOCAL_QUORUM waits for no other region."""

    request_timeout: float = 10.0
    """Default timeout of a call, in seconds.

    With a longer timeout, a call can outlast a pause of a member."""

    in_flight_max: int = limits.IN_FLIGHT_MAX
    """Maximum number of requests that this process has in progress at once.

    Above the limit, this process's own calls queue, and a member refuses the requests of others
    with ``Overloaded``. Requests at ``ONE`` may exceed this limit and ``in_flight_bytes_max`` by an
    eighth."""

    in_flight_bytes_max: int = field(default=_DefaultBytes(limits.IN_FLIGHT_BYTES_MAX))
    """Maximum total size of the keys, values and replies of the requests in progress.

    Above the limit, calls queue or raise ``Overloaded``. Increase the limit for many concurrent
    large values, if memory allows. A member's default shrinks in a small container."""

    local_copies_max: int = limits.LOCAL_COPIES_MAX
    """Maximum number of keys that buckets with ``max_stale`` keep in this process; at most 50,000.

    Above the limit, the least recently used copy is evicted. 0 turns copies off."""

    local_copies_bytes_max: int = limits.LOCAL_COPIES_BYTES_MAX
    """Maximum total size of the values that buckets with ``max_stale`` keep in this process,
    counted in their encoded form.

    The decoded values take extra memory: as much again for text and bytes, several times as much
    for lists and dicts."""

    read_loans: bool = True
    """Whether this process may keep often-read keys of other members in its own memory, and lets
    other processes do that with its keys.

    The process *borrows* such a key from a member that owns it. Clients can borrow, but only
    members lend. A write of a lent key has to wait for the processes that have borrowed it."""

    switch_interval: float | None = SWITCH_SECONDS
    """Seconds that a thread waits for the GIL (Python's switch interval) while the handle is open,
    or ``off``.

    Calls then wait less for threads that compute. The interval (``sys.setswitchinterval``) is never
    raised, and is restored when the last handle closes. ``None`` means ``off``."""

    serializer: Serializer | None = None
    """Custom serializer for values: an object with ``dumps`` and ``loads``. Default: CBOR. Every
    member and client of a ring must use the same serializer."""

    @property
    def has_keys(self) -> bool:
        """True if ``secret`` or ``secret_file`` is set, so that connections are encrypted and
        authenticated."""
        return bool(self.secret) or self.secret_file is not None

    @classmethod
    def load(cls, source: Self | str | Path | None = None, **explicit: Any) -> Self:
        """Build the settings from keyword arguments, ``DYNAMOKV_*`` environment variables and a
        TOML file, in that order of precedence.

        ``source`` is the path of the TOML file, or an existing object of this class. Such an object
        is copied with the keyword arguments applied, and the environment is then ignored. Raises
        ``ConfigError`` for an unknown or invalid setting.
        """
        known = {f.name for f in fields(cls)}
        refuse_unknown(explicit, known, "option ", of_members=_NODE_PARSERS)
        if isinstance(source, cls):
            return replace(source, **explicit)
        if not isinstance(source, (str, Path, type(None))):
            kind = type(source).__name__
            raise ConfigError(f"config must be a {cls.__name__} or a TOML file's path, not {kind}")
        values = {
            name: given for name, given in _external_settings(source).items() if name in known
        }
        chosen = _overridden(values, explicit)
        config = cls(**chosen)
        # Refuse a cluster, zone or region whose environment variable includes a trailing comment.
        refuse_remarks_in_names(chosen)
        return config


@with_field_docs
@dataclass(frozen=True, kw_only=True, slots=True)
class NodeConfig(CommonConfig):
    """The settings of a member.

    ``join`` builds a ``NodeConfig`` from its keyword arguments, the environment and a TOML file.
    You can also create the object yourself, and pass it as ``config=``.

    Raises ``ConfigError`` if a setting is invalid, or two settings contradict each other.
    """

    address: str = _NotGiven(FREE_PORT)
    """The ``host:port`` at which the member listens. Port 0 picks a free port. If you set
    ``seeds``, the default is usually ``auto``.

    If you name no port, it is 7401. ``Node.address`` shows the port in use. ``auto`` means the seed
    that is an address of this host, or else the address from which this host reaches the seeds.

    If every seed is written with a port, the default is a free port of 127.0.0.1 in two cases: if
    all seeds are loopback addresses, and if neither a secret nor ``insecure`` is set."""

    advertise: str | None = None
    """The ``host:port`` that other processes connect to, if it differs from ``address``. Set it
    behind NAT, or if ``address`` names 0.0.0.0 or an interface such as ``eth0``."""

    seeds: tuple[str, ...] = ()
    """Addresses at which a starting member looks for the ring. Give all members the same list.
    Without seeds, the member starts a ring of its own.

    The port is 7401 unless given, and the order does not matter. The seed that sorts first as a
    string founds the ring.

    A seed may be one DNS name for all hosts. The host whose address sorts first then founds the
    ring, once the name's addresses have been stable for 5 seconds, or 20 if some hosts are silent.
    A host with several addresses of one IP version counts as several hosts, so list it by address.

    Each address of a host name is tried for 1.5 seconds, and ``localhost`` is never looked up.
    Names are resolved again every 30 seconds, and when a connection breaks."""

    data_dir: Path | None = None
    """Directory for the member's identity and data. Without it, the data is in memory, and each
    start creates a new, empty member.

    A member that has a secret, or a network address, must have a ``data_dir``, unless you choose
    memory explicitly, with ``engine="memory"`` or ``memory_bytes_max``."""

    shared: bool | Literal["attach"] = False
    """Whether the processes of this host share one member. With ``attach``, this process uses that
    member but never runs it.

    Processes share a member if they use the same ``data_dir`` (or the same ``address``, without a
    directory): one runs it, and the others send their calls to it. Choose ``attach`` for shells and
    cron jobs.

    The member uses the settings of the process that runs it. A process with a different
    ``cluster`` or ``partitions`` raises ``ClusterMismatch``, and one that asks for a safer
    ``durability`` raises ``ConfigError``. If the member runs at a port that was picked
    automatically, and another process asks for a fixed port, that process takes over the member.

    Blocking calls for single keys go straight to the member over a Unix socket. Calls under asyncio
    or gevent, large batches and writes over 64 KiB pass through the worker's event loop, and take a
    little longer. In an asyncio process, ``status()`` and ``metrics()`` may be a second old, but
    probes are current.

    Files that root creates belong to the directory's owner, so ``sudo`` does not lock the service
    out."""

    weight: int = 1
    """This member's share of the data, relative to the other members' weights: 1 to 100.

    A member of weight 2 stores about twice as much as one of weight 1, but at most one copy of each
    key. Spreading a key's copies evenly over the zones takes priority over weights."""

    insecure: bool = False
    """Lets a member without a secret listen on a network address, and admit other users of its
    machine. Every process that can reach the port can then read and write all data."""

    durability: Durability = Durability.FSYNC
    """When writes are synced to disk: ``fsync``, ``interval`` or ``os``.

    ``fsync`` syncs before each acknowledgement, ``interval`` periodically, and ``os`` when the
    operating system decides. The last two are faster, but can lose recent writes in a power cut."""

    fsync_interval: float = 0.1
    """Seconds between two fsyncs at durability ``interval``.

    A power cut can lose this many seconds of writes on this member."""

    hedge_after: float = 0.03
    """Maximum seconds that a read waits for a nearby owner, before it also asks another owner (a
    hedged read).

    The delay is shorter if the owners usually answer sooner. At most a tenth of the reads are
    hedged, fewer with a higher value.

    An owner is near if its round trip is at most 10 ms. For a farther owner, twice its round trip
    is added to the delay."""

    read_lease: float = limits.READ_LEASE_SECONDS
    """Seconds for which an owner may answer reads by itself, before it has to renew its lease.
    Leases between distant members last longer. 0 turns this member's leases and loans off.

    When a member dies, writes wait once for its lease to run out, which takes a little more than
    this time. Keep the setting above four round trips between the members.

    Between distant members, a lease is lengthened to six times the longest round trip. For example,
    with a round trip of 150 ms, it lasts 0.9 s. It is never lengthened beyond three times this
    setting, or beyond half of ``request_timeout``."""

    read_table_bytes: int = field(default=_DefaultBytes(limits.READ_TABLE_BYTES))
    """Bytes of memory in which a member keeps values for local reads.

    The processes that share the member all read from this memory. The default shrinks in a small
    container."""

    partitions: int = limits.PARTITIONS_DEFAULT
    """Number of equal parts of the key space: a power of two, fixed when the ring is founded. Use
    more for rings that may exceed 150 members."""

    n: int = 3
    """Replication factor: the number of members that store each key, in each region. At ``QUORUM``,
    3 copies tolerate one failed member, and 5 tolerate two. The setting applies only when the ring
    is founded. To change ``n`` later, call ``change_n``."""

    expect_members: int | None = None
    """Number of members to wait for before a new ring is founded.

    Default: the first seed (in string order) founds the ring once more than half of the seeds are
    running. With 1, the first seed does not wait for other seeds. With a majority of the seeds,
    such as 2 of 3, the ring can be founded without the first seed."""

    replace: str | None = None
    """Address or id of a permanently lost member, which this member replaces at its first start.

    Default: replace the member that last had this address, if that member is gone."""

    wait: bool = True
    """Whether ``join`` waits until a new member has copied its share of the data.

    If false, the member serves calls immediately, using the current owners until the copy is
    complete."""

    remove_after: float | None = None
    """Seconds after which the ring removes a member that stays away. The ring waits longer if the
    removal could lose a write that a quorum has acknowledged, or would leave fewer than three
    members (or fewer than ``n``, if that is less).

    If that member returns, it sets its old data aside and joins as a new one. Give all members the
    same value, longer than a reboot takes. Default: never."""

    leave_on_exit: bool = False
    """If true, the member moves its data away and leaves the ring when its application shuts down.

    The member stays in the ring if the web server only replaces its workers, or if no other member
    would remain. A member that has left joins as a new member at its next start.

    If the only member that would stay has just crashed, the leaving ones wait for its restart.

    A member that is stopped during its join leaves even without this setting, if others joined at
    the same time. A member that joined alone keeps its place, and resumes copying at its next
    start."""

    grace_period: float = 30.0
    """Seconds that your platform or web server allows between the signal to stop and the kill.

    Under ``leave_on_exit``, a member hands its data over to the others before it exits. If that
    would not end in time, the member saves work: it first makes fewer copies, and then evicts cache
    entries. The hand-over goes on beyond this time while it makes progress.

    The steps of that hand-over are:

    - At first, other members copy all partitions of this one.
    - After an eighth of the period, they copy only partitions whose owners are all leaving. The
      other partitions get their missing copies later.
    - After a quarter, if time is short, cache entries of 2 KiB or more are evicted from the
      partitions that are left. Sessions and counters are still copied.
    - The member goes on until it is killed, or has made no progress for two thirds of the period.

    So a partition in a larger ring may have only two owners for a while. If one of them fails, the
    other serves alone, because it has every ``QUORUM`` write."""

    server: str | None = None
    """The program that runs this process, if dynamokv detects it wrongly: a web server's name,
    ``other``, ``manual`` or ``command``.

    The servers are ``gunicorn``, ``uvicorn``, ``uwsgi``, ``granian``, ``hypercorn`` and ``celery``.
    Choose ``other`` for another server that ends with its last process, and ``command`` for a shell
    or a script. With ``manual``, the member hands its data over only when you run the command
    ``drain``.

    ``status()["server"]`` shows what was detected. To correct it, set ``DYNAMOKV_SERVER`` for that
    one program: in the URL, the setting would also apply to shells.

    Without ``drain``, a member has to guess whether its server stops, and may guess wrongly:

    - Under uvicorn, granian, and gunicorn with ``--user`` or ``--reuse-port``, SIGTERM to the only
      worker looks like a shutdown. So do a reload of hypercorn, and ``W`` to the master FIFO of a
      uWSGI with one worker.
    - Under uWSGI, SIGINT, ``uwsgi --stop`` and ``--die-on-term`` start a hand-over only if a worker
      is idle. Other shutdowns, such as ``q`` to the master FIFO or a signal to all processes, may
      skip Python's exit handlers, or look like a reload."""

    sibling_cap: int = limits.SIBLINGS_MAX
    """Maximum number of siblings (concurrent values) of one key.

    A put with an outdated context that would exceed the cap raises ``TooManySiblings``."""

    max_clock_drift: float = limits.CLOCK_DRIFT_MAX_MS / 1000
    """Seconds by which another member's clock may be ahead of this member's, before this member
    refuses its writes.

    Writes with later timestamps are refused."""

    rate_limit: RateLimit | None = None
    """Maximum calls and bytes per second for this member's process and its clients together, such
    as ``1000/s 50MiB/s``.

    Above the limit, calls raise ``RateLimited``. Default: no limit."""

    client_rate_limit: RateLimit | None = None
    """Rate limit for each client, in the format of ``rate_limit``."""

    bucket_rate_limits: tuple[tuple[str, RateLimit], ...] = ()
    """Rate limits for individual buckets, such as ``carts=100/s; sessions=500/s``."""

    background_bytes_per_second: int | None = None
    """Maximum bytes per second for background work: repairs, the delivery of missed writes, and
    moves of data.

    A row counts as its size plus 2 KiB. If a partition is moved in bulk, as a *stream*, a row
    counts as its size plus 128 bytes. Default: no limit. With or without a limit, background work
    slows down while requests or the event loop are slow.

    The rate never drops below a minimum, which depends on the work and on this limit:

    - A hand-over, or restoring lost copies: 16 MiB/s, or 1/8 of the limit if that is higher. Only a
      hand-over may exceed the limit.
    - Other streams: 8 MiB/s, or 1/32 of the limit if that is higher, but at most half of the limit.
    - Repair and hints: 2 MiB/s without a limit, or else 1/8 of it.
    - Other moves: 0.5 MiB/s without a limit, or else 1/32 of it.

    Streams need the engine ``lsm``, a disk of at least 256 MiB, and no ``data_bytes_max``.
    Otherwise partitions move row by row."""

    tree_check_interval: float | None = None
    """Seconds between two scrubs. Each scrub checks one partition for damage. By default, every
    partition is checked once a week.

    A scrub reads the whole partition, and compares it with its Merkle tree. A shorter interval
    finds disk corruption sooner, but reads more."""

    hint_bytes: int = limits.HINT_BYTES
    """Maximum disk bytes for hints: writes that this member stores for members that are down.

    More space covers longer outages."""

    hint_bytes_per_target: int = limits.HINT_BYTES_PER_TARGET
    """Maximum disk bytes of hints for any single member that is down.

    Anti-entropy repairs the writes that do not fit."""

    tombstone_grace: float = limits.TOMBSTONE_GRACE_SECONDS
    """Seconds for which the ring keeps the record of a deleted or expired value, at least. Keep it
    above the largest difference between clocks, and above the longest timeout of a call.

    The record is removed only once all members agree. A shorter period frees space sooner."""

    rollback_to: str | None = None
    """The number of the previous release, as a string. It keeps the ring able to go back to that
    release, whose number is in ``status()["rollback"]["to"]``.

    While any member has this setting, the upgrade cannot be finished. A ring that is founded with
    this setting admits members of the previous release."""

    memtable_bytes: int = field(default=_DefaultBytes(32 * limits.MiB))
    """Bytes of new writes that the engine collects in memory (a memtable), before it writes them to
    a data file. It holds up to three memtables at once.

    With a smaller memtable, the member restarts faster. With a larger one, it writes less to disk.

    The default shrinks in a small container."""

    cache_bytes: int = field(default=_DefaultBytes(64 * limits.MiB))
    """Bytes of memory for rows and blocks read from disk, and for table indexes.

    Raise it when ``cache_hit_rate`` is low.

    The default shrinks in a small container."""

    memory_bytes_max: int | None = None
    """Maximum bytes of memory for the data of a member without ``data_dir``. In a container with a
    memory limit, the default is half of that limit.

    At the limit, new data is refused; reads and deletes go on. If you set more than the container
    could hold, half of the container's limit applies instead. The setting also applies to a shared
    member in ``/dev/shm``, and to a ``data_dir`` on tmpfs.

    Hints may take an eighth of the limit. Repair and tombstones may exceed the limit by an eighth.
    """

    data_bytes_max: int | None = None
    """Maximum bytes of the files in ``data_dir``, including room for compactions; at least 8 MiB.

    When the data takes two thirds of this bound, new data is refused; reads and deletes go on. For
    a bound above 3 GiB, that share rises, up to four fifths. Default: what the disk can hold.

    The files exceed the bound by at most a tenth, provided that no value is larger than a twentieth
    of the bound. Concurrent writes that do not fit together raise ``Indeterminate``. Deletes make
    room at once, but the freed space is estimated from samples, so deleting under 1 % of the data
    may make none. Partitions move row by row, and slowly near the bound.

    To find a user's or group's disk quota on Linux, a growing store briefly allocates an unnamed
    file. That file is at most three times as large as the store, and at most 512 MiB (1 GiB with
    this setting). Where Linux reports that quotas are off, it is at most 32 MiB. When the store has
    just found a quota, it may refuse writes for about a second."""

    engine: EngineSetting = None
    """The storage engine: ``lsm``, ``memory``, ``rocksdb``, or your own. The default is ``lsm`` if
    there is a ``data_dir``, and otherwise ``memory``.

    Name your own engine by a path such as ``myapp.store.MyEngine`` or ``myapp.store:MyEngine``, or
    by the name of an entry point in the group ``dynamokv.engines``. You can also pass a class or
    function that takes the data directory and returns a ``StorageEngine``. A directory remembers
    its engine, and refuses another. With ``memory``, the directory holds no data, so the data is
    lost when the process that runs the member ends.

    A member notices that the files of your own engine were taken away only if the directory, or a
    file ``LOCK`` in it, is gone. If two rings of one name meet, and the member has to give up its
    own to join the other, it moves all files of the directory to the folder ``removed``."""

    def __post_init__(self) -> None:
        # Keep these two as they were given, because parsing hides whether there was an address,
        # and whether the seeds had ports.
        address = self.address
        seeds = _listed(self, "seeds")
        sources = _parse_fields(self, _NODE_PARSERS)
        if self.shared != "attach":  # otherwise this process never opens the store
            _parse_fields(self, {"engine": optional(imported_engine)}, sources)
        if type(address) is _NotGiven:
            object.__setattr__(self, "address", _default_address(self, have_ports(seeds)))
        for names, text in (*_secret_conflicts(self), *_member_conflicts(self)):
            raise ConfigError(_prefix(sources, names) + text)


@with_field_docs
@dataclass(frozen=True, kw_only=True, slots=True)
class ClientConfig(CommonConfig):
    """The settings of a client: a process that connects to a ring but stores no data. Raises
    ``ConfigError`` if a setting is invalid, or ``nodes`` is empty."""

    nodes: tuple[str, ...] = ()
    """Addresses of members to connect to. List two or more, in case one is down.

    The client discovers the other members, and keeps these addresses as a fallback."""

    def __post_init__(self) -> None:
        sources = _parse_fields(self, _CLIENT_PARSERS)
        if not self.nodes:
            raise ConfigError(
                _prefix(sources, ["nodes"])
                + "nodes is empty: give the address of at least one member, as 'host:port'"
            )
        for names, text in _secret_conflicts(self):
            raise ConfigError(_prefix(sources, names) + text)


def _external_settings(source: str | Path | None) -> dict[str, Given]:
    """The settings in the file and the environment, not yet converted."""
    file = config_file(source)
    return _overridden(from_file(file, _ALL_FIELDS) if file else {}, from_environment(_ALL_FIELDS))


def setting(name: str, source: str | Path | None = None) -> Any:
    """One setting from the environment or the TOML file, converted. Returns None if it is not set.

    Raises:
        ConfigError: the value is invalid, or the file cannot be read.
    """
    if (given := _external_settings(source).get(name)) is None:
        return None
    parse = (_NODE_PARSERS | _CLIENT_PARSERS)[name]
    return _parsed(name, parse, given.value, {name: given.source})


def ring_addresses(source: str | Path | None = None) -> tuple[str, ...]:
    """The ring's addresses according to the environment and the TOML file: ``nodes`` if set,
    otherwise the configured member's own address and its seeds. May be empty."""
    if nodes := setting("nodes", source):
        return tuple(nodes)
    found = list(setting("seeds", source) or ())
    if own := setting("advertise", source) or setting("address", source):
        host, port = split_address(own)
        if port and not is_auto(own) and not is_only_for_binding(host):
            found.insert(0, own)
    return tuple(dict.fromkeys(found))


def is_private(member: NodeConfig) -> bool:
    """Whether the member has neither a secret nor ``insecure``. Then it admits only processes of
    its own user, of root, and of the owner of its data directory."""
    return not (member.has_keys or member.insecure)


def require_chosen_storage(member: NodeConfig) -> None:
    """Raise ``ConfigError`` if a member would keep its data in memory, although no setting asks for
    that. A member on loopback without a secret is exempt, because it is taken for a trial."""
    if member.data_dir or member.engine == MEMORY or member.memory_bytes_max is not None:
        return
    host = split_address(member.advertise or member.address)[0]
    if member.has_keys or (_remote_seeds(member) if host == AUTO else not is_loopback(host)):
        raise ConfigError(
            "this member has no data_dir, so its ring would lose all data when the members stop "
            "together: set data_dir to a directory that outlives the process. For a cache, or a "
            "script that only visits a ring, pass engine='memory'"
        )


def is_default(size_bytes: int) -> bool:
    """Whether a buffer's size is the default, which may shrink in a small container. A size that
    the user has set never counts as the default, even if it is the same number."""
    return type(size_bytes) is _DefaultBytes


def has_files(member: NodeConfig) -> bool:
    """Whether a member keeps its rows in its data directory."""
    return member.data_dir is not None and member.engine != MEMORY


def client_of(member: NodeConfig, also: Sequence[str] = ()) -> ClientConfig:
    """The settings for a client of this member's ring. The client connects to the member's seeds,
    and to the addresses in ``also``. Raises ``ConfigError`` if both are empty."""
    names = [field.name for field in fields(ClientConfig) if field.name != "nodes"]
    nodes = tuple(dict.fromkeys((*member.seeds, *also)))
    return ClientConfig(nodes=nodes, **{name: getattr(member, name) for name in names})


def _overridden(values: dict[str, Any], later: Mapping[str, Any]) -> dict[str, Any]:
    """``values`` updated with ``later``. ``secret`` and ``secret_file`` override each other."""
    if not _SECRETS.isdisjoint(later):
        values = {name: value for name, value in values.items() if name not in _SECRETS}
    return {**values, **later}


def _parse_fields(
    config: CommonConfig,
    parsers: Mapping[str, Parser],
    earlier_sources: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Convert and check every field. Returns the source of each field that was set by a file or an
    environment variable."""
    sources = dict(earlier_sources or {})
    for option, parse in parsers.items():
        value = getattr(config, option)
        if is_default(value):
            continue
        # ``Given`` wraps a value from a file or the environment, together with its source.
        if type(value) is Given:
            sources[option] = value.source
            value = value.value
        object.__setattr__(config, option, _parsed(option, parse, value, sources))
    return sources


def _parsed(option: str, parse: Parser, value: object, sources: Mapping[str, str]) -> Any:
    """The converted value of a setting. Raises ``ConfigError``, which names its source."""
    try:
        return parse(value)
    except RecursionError:
        problem = TOO_DEEP
    except ValueError as error:
        raise_interrupt(error)
        problem = f"{error}{advice_for(value)}"
    raise ConfigError(masked(f"{_prefix(sources, [option])}{option} {problem}")) from None


def _listed(config: NodeConfig, option: str) -> Any:
    """The value of a list option as it was written. An iterator is replaced by its items, so that
    it can be read twice."""
    value = getattr(config, option)
    if isinstance(value, Iterator):
        object.__setattr__(config, option, value := tuple(value))
    return value.value if type(value) is Given else value


def _default_address(config: NodeConfig, seeds_have_ports: bool) -> str:
    """The address of a member that has no setting ``address``. If all seeds are written with ports,
    they may be other processes of this machine. Then the address is ``auto`` only if a seed is not
    on loopback, and a secret or ``insecure`` allows the member to serve the network."""
    if not seeds_have_ports:
        return f"{AUTO}:{DEFAULT_PORT}"
    if (config.has_keys or config.insecure) and _remote_seeds(config):
        return f"{AUTO}:0"
    return _NotGiven(FREE_PORT)


def _remote_seeds(config: NodeConfig) -> list[str]:
    return [seed for seed in config.seeds if not is_loopback(split_address(seed)[0])]


def _prefix(sources: Mapping[str, str], names: list[str]) -> str:
    """The sources of these settings, as the beginning of an error text."""
    found = [sources[name] for name in names if name in sources]
    return f"{', '.join(found)}: " if found else ""


_SECRETS: Final = frozenset({"secret", "secret_file"})

_REQUEST_SECONDS: Final = within(seconds, low=0.001, high=3600.0)
_ANY_BYTES: Final = within(number_of_bytes, 0, 1 << 40)

_COMMON_PARSERS: Final[dict[str, Parser]] = {
    "cluster": name,
    "consistency": consistency,
    "request_timeout": _REQUEST_SECONDS,
    "in_flight_max": within(integer, low=1, high=1_000_000),
    "in_flight_bytes_max": within(number_of_bytes, limits.MiB, 1 << 40),
    "local_copies_max": within(integer, low=0, high=50_000),
    "local_copies_bytes_max": _ANY_BYTES,
    "read_loans": flag,
    "switch_interval": or_off(within(seconds, low=0.00001, high=1.0)),
    "serializer": optional(serializer),
    "secret": secrets,
    "secret_file": optional(path),
    "authorized_keys": optional(path),
    "zone": optional(name),
    "region": optional(region),
}
_CLIENT_PARSERS: Final[dict[str, Parser]] = {**_COMMON_PARSERS, "nodes": addresses_to_ask}
_NODE_PARSERS: Final[dict[str, Parser]] = {
    **_COMMON_PARSERS,
    "address": address,
    "advertise": optional(reachable),
    "seeds": addresses,
    "data_dir": optional(path),
    "weight": within(integer, low=1, high=100),
    "insecure": flag,
    "shared": sharing,
    "durability": durability,
    "fsync_interval": within(seconds, low=0.001, high=60.0),
    "hedge_after": _REQUEST_SECONDS,
    "read_lease": zero_or(within(seconds, low=0.05, high=60.0)),
    "read_table_bytes": within(number_of_bytes, limits.MiB, 2 << 30),
    "partitions": within(power_of_two, 1, limits.PARTITIONS_MAX),
    "n": within(integer, 1, limits.REPLICAS_MAX),
    "expect_members": optional(within(integer, 1, limits.MEMBERS_MAX)),
    "replace": optional(member),
    "wait": flag,
    "remove_after": or_off(within(seconds, low=1.0, high=1_000_000_000.0)),
    "leave_on_exit": flag,
    "grace_period": within(seconds, low=1.0, high=1_000_000_000.0),
    "server": optional(server),
    "sibling_cap": within(integer, low=1, high=10_000),
    "tree_check_interval": optional(within(seconds, low=0.001, high=1_000_000.0)),
    "tombstone_grace": within(seconds, low=0.1, high=1_000_000_000.0),
    "rollback_to": optional(rollback_release),
    "max_clock_drift": within(seconds, low=0.1, high=3600.0),
    "rate_limit": optional(rate_limit),
    "client_rate_limit": optional(rate_limit),
    "bucket_rate_limits": rate_limits,
    "background_bytes_per_second": optional(within(number_of_bytes, 1024, 1 << 40)),
    "hint_bytes": _ANY_BYTES,
    "hint_bytes_per_target": _ANY_BYTES,
    "memtable_bytes": within(number_of_bytes, 64 * limits.KiB, 1 << 40),
    "cache_bytes": _ANY_BYTES,
    "memory_bytes_max": optional(within(number_of_bytes, limits.MiB, 1 << 40)),
    "data_bytes_max": optional(within(number_of_bytes, 8 * limits.MiB, 1 << 50)),
    "engine": optional(engine),
}
BOUND_WITH_DIRECTORY: Final = (
    "memory_bytes_max is for a member without data_dir: remove one of them; with data_dir, "
    "cache_bytes and memtable_bytes bound the memory, and data_bytes_max the files"
)
_ALL_FIELDS: Final = {f.name for cls in (NodeConfig, ClientConfig) for f in fields(cls)}
"""The names of all settings. One file or environment may configure both a member and a client of an
application, so each of the two ignores the settings that only the other has."""


def _secret_conflicts(config: CommonConfig) -> Iterator[tuple[list[str], str]]:
    """Contradictions among the secret settings: the settings involved, and the error text."""
    if config.secret and config.secret_file is not None:
        yield ["secret", "secret_file"], "secret and secret_file are both given: remove one of them"
    if config.authorized_keys is not None and not config.has_keys:
        yield (
            ["authorized_keys"],
            "authorized_keys needs a secret of this process: set secret_file to a file with the "
            "output of 'python -m dynamokv keygen'",
        )


def _member_conflicts(config: NodeConfig) -> Iterator[tuple[list[str], str]]:
    """Contradictions among a member's other settings: the settings involved, and the error text."""
    if config.shared == "attach":
        return  # the process that runs the member has these settings
    # The number of regions is not known here, so allow for as many as ``REPLICAS_MAX`` permits.
    copies = config.n * (limits.REPLICAS_MAX // config.n if config.region else 1)
    if (
        config.consistency not in (*MAJORITIES, Consistency.ANY, Consistency.ALL)
        and config.consistency > copies
    ):
        each = f" in each region, and at most {copies} in all" if config.region else ""
        yield (
            ["consistency", "n"],
            f"consistency={config.consistency} cannot be met: a ring founded with n={config.n} "
            f"keeps that many copies{each}. Lower it, or set n to that of the ring",
        )
    host = split_address(config.address)[0]
    needs_loopback = not (config.insecure or config.has_keys)
    if host == AUTO and not config.seeds:
        yield ["address"], "address 'auto' needs seeds, from which the member finds its address"
    if host == AUTO and needs_loopback and (remote := _remote_seeds(config)):
        yield (
            ["seeds"],
            f"the seed {remote[0]} is on the network, and this member has no secret: set "
            "secret_file to a file with the output of 'python -m dynamokv keygen', the same on "
            "every host, or pass insecure=True if everyone on that network may read and write "
            "everything",
        )
    if host != AUTO and needs_loopback and not is_loopback(host):
        yield (
            ["address"],
            f"address {config.address} is reachable from other machines and this member has no "
            "secret: bind 127.0.0.1, or set secret_file to a file with the output of "
            "'python -m dynamokv keygen', or pass insecure=True if everyone on that network may "
            "read and write everything",
        )
    if config.engine not in (None, MEMORY) and config.data_dir is None:
        yield (
            ["engine"],
            "engine needs data_dir for its files, unless it is 'memory'",
        )
    # A shared member in memory gets a directory in /dev/shm, so ``SharedDirectory`` checks it.
    if config.memory_bytes_max is not None and has_files(config) and not config.shared:
        yield ["memory_bytes_max", "data_dir"], BOUND_WITH_DIRECTORY
    if config.data_bytes_max is not None and config.data_dir is None:
        yield (
            ["data_bytes_max"],
            "data_bytes_max needs data_dir: without one, set memory_bytes_max instead",
        )
    if config.data_bytes_max is not None and config.engine not in (None, LSM):
        yield (
            ["data_bytes_max", "engine"],
            "only the engine 'lsm' can keep its files within data_bytes_max: remove engine or "
            "data_bytes_max",
        )
    if config.advertise is None and is_only_for_binding(host):
        yield (
            ["address"],
            f"address {config.address} can be bound, but other members cannot connect to it: also "
            "pass advertise='host:port'",
        )
