"""The client calls, each implemented once: from the caller's arguments to requests, and from
replies to results.

A call is a generator, which ``drivers`` runs. It yields requests, and receives the replies. Its
return value is the result. So the blocking and the asyncio API differ only in how they wait.
``get`` and ``put`` are also available as two plain functions each: one builds the request, and the
other reads the reply. For these frequent calls, a generator would cost as much time as a message
does.

Every call takes a ``Scope``, the settings of its bucket. A *name* is the prefix of a bucket
followed by a key, and a *record* is the encoded siblings of a key. A *seal* is the keyed checksum
by which the ring recognises a context as its own; a read returns one only if it asks with
``sealed=True``. The ``id`` of a request and its ``version`` (of the ring's topology) are left 0
here, because only the code that sends it knows them.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Mapping
from datetime import timedelta
from functools import partial
from typing import Any, Final, Literal, NoReturn, Protocol
from weakref import ref

from dynamokv import errors, limits
from dynamokv.api.plumbing.key_errors import name_key
from dynamokv.api.plumbing.known_catalogs import Catalogs
from dynamokv.api.plumbing.pending_writes import PendingWrites
from dynamokv.api.plumbing.replies import error_of, hex_of, receipt_in
from dynamokv.api.receipts import REPLACE_NOTHING, Entry, Receipt
from dynamokv.api.serializers.key_names import whole_key
from dynamokv.api.serializers.values import (
    CBOR,
    TypedSerializer,
    decode_value,
    encode_value,
    evictable_value,
)
from dynamokv.api.siblings.resolvers import (
    Resolver,
    ResolverName,
    keep_all,
    latest,
    resolve,
    resolver_of,
)
from dynamokv.api.typed.revisions import remember
from dynamokv.causality.vector_clock import Version
from dynamokv.ports import Clock, Serializer
from dynamokv.records import key_kinds
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, SEAL_BYTES, token_of
from dynamokv.records.key_kinds import KeyKind
from dynamokv.records.set_values import without_sets
from dynamokv.runtime.system.clocks import SystemClock
from dynamokv.types import REGIONAL, SINGLES, SLOPPY, Consistency
from dynamokv.types import Level as Level
from dynamokv.util import forks
from dynamokv.util.classes import NamedTuple, constructor
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import messages as m

type Key = str | bytes
type Items[V = Any] = (
    Mapping[str, V] | Mapping[bytes, V] | Mapping[Key, V] | Iterable[tuple[Key, V]]
)
"""A mapping type is invariant in its keys, so each kind of mapping is listed."""

type Contexts = (
    Mapping[str, bytes | None] | Mapping[bytes, bytes | None] | Mapping[Key, bytes | None]
)
type PutContexts = Contexts | Literal[b"replace nothing"]
"""The literal is ``REPLACE_NOTHING``, for all keys of a batch."""


type Call[T] = Generator[Any, Any, T]

NO_SEAL = bytes(SEAL_BYTES)
SYSTEM_CLOCK = SystemClock()
ONE: Final = Consistency.ONE
ORDINARY: Final = KeyKind.ORDINARY
ITEM: Final = KeyKind.ITEM
LEASED_LEVELS: Final = frozenset({ONE, Consistency.QUORUM})
"""The consistency levels at which a local copy may answer a read in any ring, provided that read
leases guarantee that the copy is current."""

RING_DEPENDENT_LEVELS: Final = REGIONAL | SLOPPY
"""The levels at which a leased copy may answer only in some rings
(``CallingProcess.reads_locally_at``)."""


NO_ATOMIC_COPIES: Final = (
    "an atomic bucket has no max_stale, because its reads must see every earlier write: use "
    "kv.bucket(name, max_stale=...) for local copies, or watch() to follow an atomic key"
)

_NOT_UNDER_ITEMS: Final = (
    "a partition key has no buckets, atomic keys, sets, counters or locks of its own, so all "
    "partition keys would share these: get them from the store, and put it into their keys"
)
_SEPARATOR: Final = key_kinds.SEPARATOR
_RESERVED: Final = (
    f"the key contains the bytes {_SEPARATOR.hex()}, which mark counters and the items of ordered "
    "buckets: use kv.counters() or bucket.ordered() for those, or else encode the key, as by hex()"
)

_new_get_request = constructor(m.GetRequest)
_new_put_request = constructor(m.PutRequest)


class CallingProcess(Protocol):
    """What a call needs from its process. Any thread may use it."""

    def read_here(self, name: bytes) -> bytes | None:
        """The record in this process's own replica, ``b""`` for none. ``None`` if this process does
        not own the key."""

    def copy_of(self, name: bytes) -> bytes | None:
        """This process's copy of a key, if read leases guarantee that it is current."""

    def reads_locally_at(self, level: int) -> bool:
        """Whether this regional or sloppy level is known to allow local reads in this ring."""

    def group(
        self, names: list[bytes], sizes: list[int], put_level: int | None = None
    ) -> list[list[int]]:
        """The positions of the names, grouped by owners. Each group fits into one message, to which
        each name adds its bytes in ``sizes``. ``put_level`` is the consistency level, if the names
        are written."""


class Copies(Protocol):
    """The local copies that one handle keeps for its buckets with ``max_stale``."""

    def note_writes(self, names: list[bytes]) -> None:
        """This process has written these keys, or may have. Any thread may call."""


PROCESS_COPIES: Final[dict[ref[Copies], None]] = {}  # an ordered set: see ``Scope.copies``
forks.in_child(PROCESS_COPIES.clear)


class Lookups:
    """The hits and misses of the caches of one process, and its reads of keys with siblings. Any
    thread may count, without a lock."""

    hits = misses = with_siblings = 0


PROCESS_LOOKUPS: Final = Lookups()
forks.in_child(vars(PROCESS_LOOKUPS).clear)

_DEFAULT_CATALOGS: Final = Catalogs()


def _without_handle(*_: object) -> NoReturn:
    raise errors.UsageError("the bucket has indexes: write it through a member or a client")


class Scope(NamedTuple):
    """The settings of a bucket: the prefix of its names, its defaults, and the clock that decides
    which values have expired.

    Attributes:
        evict: its writes are marked as values that the ring may evict.
        chose_resolver: the application has named its resolver, even if that is ``latest``.
        kind: whether its keys are ordinary ones, counters, or the *items* of an ordered bucket,
            which are sorted under a partition key. None for tools that take stored keys of any
            kind.
        key_bytes_max: the longest key, in bytes. It is lower for ordered items and counters, whose
            prefix takes up part of the limit.
        copies: the ``max_stale`` caches of all handles of the process, which must learn of each
            write. Empty until such a bucket is read. It is a dict of weak references, because
            testing a ``WeakSet`` for emptiness would cost every put a function call.
        copy_limits: how many copies, and how many bytes, the cache of one handle may hold.
        lookups: the counts of cache hits and misses. They are shared by all handles of the process,
            because adapters open handles of their own.
        cluster: the name of the ring in the settings, which is known before the handle is open.
        intercept: set only within a transaction. It takes an atomic request or a batch, and returns
            a call that answers it, so that the request is not sent to the ring.
        indexes: the ``DeclaredIndexes`` of the bucket object, if it has any.
        catalogs: what the handle knows of stored indexes. Its ``is_upgrading`` tells whether the
            ring is in a rolling upgrade, which can affect how values are encoded.
        pending: the handle's atomic writes that are under way.
        indexed_write: makes an ``IndexedWrite``, which runs an atomic write as a transaction. It is
            passed in, because the module of that class imports this module.
    """

    prefix: bytes = row_keys.name_of(b"", b"")
    resolver: Resolver = latest
    ttl_ms: int = 0
    level: int = Consistency.QUORUM
    budget_ms: int = 10_000
    serializer: Serializer = CBOR
    evict: bool = False
    chose_resolver: bool = False
    kind: KeyKind | None = ORDINARY
    key_bytes_max: int = limits.KEY_BYTES_MAX
    clock: Clock = SYSTEM_CLOCK
    copies: dict[ref[Copies], None] = PROCESS_COPIES
    copy_limits: tuple[int, int] = (limits.LOCAL_COPIES_MAX, limits.LOCAL_COPIES_BYTES_MAX)
    lookups: Lookups = PROCESS_LOOKUPS
    cluster: str = ""
    intercept: Callable[[Any], Call[Any]] | None = None
    indexes: Any = ()
    catalogs: Catalogs = _DEFAULT_CATALOGS
    pending: PendingWrites = PendingWrites()
    indexed_write: Callable[..., Any] = _without_handle

    def name(self, key: Key) -> bytes:
        """The storage name of a key, which includes the bucket.

        Raises:
            InvalidKey, KeyTooLarge: it is no valid key.
        """
        # Only a key of bytes can contain ``_SEPARATOR``, which is not valid UTF-8. It must not pass
        # for a counter or an ordered item, except in a tool's scope, whose ``kind`` is None.
        if isinstance(key, str):
            try:
                key = key.encode()
            except UnicodeEncodeError:
                raise errors.InvalidKey("the key is not valid UTF-8: pass bytes") from None
        elif not isinstance(key, bytes):
            how = " with dynamokv.sort_key()" if self.kind is ITEM else ""
            if isinstance(key, tuple) and self.kind is ORDINARY:
                how = ", or use ordered(partition_key)[sort key] for a key of two parts"
            raise errors.InvalidKey(
                f"a key must be str or bytes, not {type(key).__name__}: convert the key{how}, and "
                "check that the key is the first argument"
            )
        elif (
            self.kind and _SEPARATOR in key and key_kinds.kind_of(self.prefix + key) is not ORDINARY
        ):
            raise errors.InvalidKey(_RESERVED)
        if not 0 < len(key) <= self.key_bytes_max:
            most = f"{self.key_bytes_max:,}"
            if not key:
                raise errors.InvalidKey(f"the key is empty: a key must have 1 to {most} bytes")
            beside = " beside this partition key" if self.kind is ITEM else ""
            raise errors.KeyTooLarge(
                f"the key has {len(key):,} bytes, the limit{beside} is {most}: hash it, or "
                "shorten it"
            )
        return self.prefix + key

    @property
    def bucket(self) -> str:
        """The name of the bucket, for display."""
        return row_keys.split_name(self.prefix)[0].decode(errors="backslashreplace")

    def level_of(self, consistency: Level | None) -> int:
        """The consistency level of a call, as its wire number."""
        return self.level if consistency is None else Consistency.parse(consistency)

    def budget_of(self, timeout: Duration | None) -> int:
        """The time budget of a call, in milliseconds."""
        if timeout is None:
            return self.budget_ms
        return milliseconds("timeout", timeout)

    def show(self, name: bytes, values: list[Any], context: bytes) -> Any:
        """The result of the bucket's resolver for the siblings of the key with this name."""
        if len(values) == 1:
            return values[0]
        if self.resolver is keep_all:
            raise errors.SiblingsError(values, context, *whole_key(name))
        try:
            return resolve(self.resolver, values, self.serializer)
        except Exception as error:  # a resolver of the application may raise anything
            raise_interrupt(error)
            name_key(error, name, "resolving the siblings of")
            raise

    def note_writes(self, names: list[bytes]) -> None:
        """Tell the local copies that a write of these keys has ended, with whatever outcome."""
        for reference in self.copies.copy():
            if copies := reference():
                copies.note_writes(names)

    def within(
        self,
        name: Key,
        resolver: ResolverName | Resolver | None,
        ttl: Duration | None,
        consistency: Level | None,
        timeout: Duration | None,
    ) -> Scope:
        """The settings of a bucket. An argument that is None is inherited from this scope. The
        options ``type`` and ``evict`` are never inherited."""
        if self.kind is ITEM:
            raise errors.UsageError(_NOT_UNDER_ITEMS)
        serializer = self.serializer
        # Build the tuple by hand from its changed first fields, because ``_replace`` would take
        # longer than a whole ``get`` from a local copy.
        changed = (
            row_keys.name_of(_bucket_bytes(name), b""),
            self.resolver if resolver is None else resolver_of(resolver),
            self.ttl_ms if ttl is None else milliseconds("ttl", ttl),
            self.level if consistency is None else self.level_of(consistency),
            self.budget_ms if timeout is None else self.budget_of(timeout),
            serializer.inner if type(serializer) is TypedSerializer else serializer,
            False,  # evict
            self.chose_resolver or resolver is not None,
        )
        return tuple.__new__(Scope, changed + self[len(changed) :])

    def atomic(self, name: Key, ttl: Duration | None, timeout: Duration | None) -> Scope:
        """The settings of an atomic bucket. The name ``""`` means the unnamed atomic bucket."""
        if self.kind is ITEM:
            raise errors.UsageError(_NOT_UNDER_ITEMS)
        return self.untyped()._replace(
            prefix=row_keys.atomic_name(_bucket_bytes(name) if name else b"", b""),
            ttl_ms=self.ttl_ms if ttl is None else milliseconds("ttl", ttl),
            level=Consistency.QUORUM,
            budget_ms=self.budget_of(timeout),
            evict=False,
            indexes=(),
        )

    def ordered(self, partition_key: Key) -> Scope:
        """These settings, for the items under a partition key."""
        if self.kind is ITEM:
            raise errors.UsageError(
                "this bucket is ordered already: join both parts in its partition key, or begin "
                "its keys with the second, as in dynamokv.sort_key(part, ...)"
            )
        if not isinstance(partition_key, (str, bytes)) or not partition_key:
            raise errors.InvalidKey(
                "a partition key must be a non-empty str or bytes, not "
                f"{errors.repr_of(partition_key):.60}: convert an id with str()"
            )
        key = self.name(partition_key)[len(self.prefix) :]
        if _SEPARATOR in key:
            raise errors.InvalidKey(_RESERVED)
        if (left := key_kinds.KEY_BYTES_MAX - len(key)) <= 0:
            raise errors.KeyTooLarge(
                f"the partition key has {len(key):,} bytes, but together with a sort key the limit "
                f"is {key_kinds.KEY_BYTES_MAX:,}: hash it, or shorten it"
            )
        prefix = self.prefix + key_kinds.item_key(key)
        return self._replace(prefix=prefix, kind=ITEM, key_bytes_max=left)

    def counters(self) -> Scope:
        """These settings, for the counters of the bucket."""
        prefix = self.prefix + key_kinds.COUNTERS
        left = key_kinds.KEY_BYTES_MAX
        return self._replace(prefix=prefix, kind=KeyKind.COUNTER, key_bytes_max=left)

    def of_any_kind(self) -> Scope:
        """These settings, for keys as they are stored."""
        return self._replace(kind=None)

    def of_all_buckets(self) -> Scope:
        """These settings, for whole storage names. Their requests go straight to the ring: they
        bypass a running transaction (``intercept``) and the declared indexes."""
        # A name is one byte for the length of the bucket's name, that name, and the key.
        longest = 1 + limits.BUCKET_NAME_BYTES_MAX + limits.KEY_BYTES_MAX
        return self._replace(
            prefix=b"", kind=None, key_bytes_max=longest, intercept=None, indexes=()
        )

    def for_values(self, evict: bool, annotation: object) -> Scope:
        """These settings, with a bucket's options ``evict`` and ``type``."""
        scope = self if evict is False else self.evicting(evict)
        return scope if annotation is None else scope.typed(annotation)

    def evicting(self, evict: bool) -> Scope:
        """These settings, with this ``evict``. Raises ``UsageError`` if it is no bool."""
        if type(evict) is not bool:
            raise errors.UsageError(f"evict must be True or False, not {errors.repr_of(evict)}")
        return self._replace(evict=evict)

    def typed(self, annotation: object) -> Scope:
        """These settings, for values of this type. Raises ``UsageError`` if it is not supported."""
        from dynamokv.api.typed.value_type import value_type  # it imports pydantic

        return self._replace(serializer=TypedSerializer(value_type(annotation), self.serializer))

    def untyped(self) -> Scope:
        """These settings, for plain values."""
        typed = self.serializer
        return self._replace(serializer=typed.inner) if type(typed) is TypedSerializer else self


# --- reading --------------------------------------------------------------------------------------


def get(
    scope: Scope, key: Key, default: Any, consistency: Level | None, timeout: Duration | None
) -> Call[Any]:
    """Ask the ring for a key's value, with its siblings resolved. Callers try ``read_here``
    first."""
    return value_in(scope, (yield get_request(scope, key, consistency, timeout)), default, key)


def get_request(
    scope: Scope, key: Key, consistency: Level | None, timeout: Duration | None
) -> m.GetRequest:
    """The request of ``get``. It asks for a context only if the resolver is ``keep_all``, because
    no other resolver gives a context to the caller."""
    level = scope.level if consistency is None else scope.level_of(consistency)
    budget_ms = scope.budget_ms if timeout is None else scope.budget_of(timeout)
    sealed = scope.resolver is keep_all
    names = [scope.name(key)]
    return _new_get_request(
        id=0, version=0, budget_ms=budget_ms, level=level, sealed=sealed, names=names
    )


def read_here(
    session: CallingProcess,
    scope: Scope,
    key: Key,
    consistency: Level | None,
    timeout: Duration | None,
) -> bytes | None:
    """Try to answer a ``get`` from this process's own replica, or from its copies under read
    leases. Returns the record, without a context, or ``b""`` if the key has no record. Returns
    ``None`` if this ``get`` needs a request."""
    if timeout is not None:
        scope.budget_of(timeout)  # raises for an invalid timeout, even if no request follows
    level = consistency
    if level is not ONE:
        level = scope.level if consistency is None else scope.level_of(consistency)
        if level not in LEASED_LEVELS and not (
            level in RING_DEPENDENT_LEVELS and session.reads_locally_at(level)
        ):
            return None
    if scope.resolver is keep_all:
        return None  # its ``SiblingsError`` carries a context, so it needs a request
    name = scope.name(key)
    # ``SINGLES`` are the levels that one owner can serve alone.
    if level in SINGLES and (record := session.read_here(name)) is not None:
        return record
    copy = session.copy_of(name)
    # A copy is the checksum of the record's context, followed by the record.
    return None if copy is None else copy[SEAL_BYTES:]


def value_in(scope: Scope, reply: m.GetDone | m.Failed, default: Any, key: Key) -> Any:
    """The result of ``get``, from the reply to its request. Raises if the request has failed."""
    if type(reply) is not m.GetDone:
        assert type(reply) is m.Failed
        raise error_of(reply)
    return value_of(
        scope, reply.records[0], default, reply.seals[0] if reply.seals else NO_SEAL, key
    )


def read(
    scope: Scope, key: Key, default: Any, consistency: Level | None, timeout: Duration | None
) -> Call[Entry]:
    """The value with its siblings, context, time to live and receipt."""
    entry, _ = yield from read_expiring(scope, key, default, consistency, timeout)
    return entry


def read_expiring(
    scope: Scope, key: Key, default: Any, consistency: Level | None, timeout: Duration | None
) -> Call[tuple[Entry, int]]:
    """``read``, and the exact expiry time of the value in milliseconds since 1970; 0 for none."""
    level = scope.level_of(consistency)
    budget_ms = scope.budget_of(timeout)
    name = scope.name(key)
    started = scope.clock.monotonic()
    reply = yield m.GetRequest(
        id=0, version=0, budget_ms=budget_ms, level=level, sealed=True, names=[name]
    )
    if type(reply) is not m.GetDone:
        raise error_of(reply)
    return entry_in(scope, name, reply, 0, default, started)


def entry_in(
    scope: Scope, name: bytes, reply: m.GetDone, position: int, default: Any, started: float
) -> tuple[Entry, int]:
    """The entry of one name of a read, and its expiry as for ``read_expiring``."""
    record = reply.records[position]
    receipt = receipt_of_read(scope, reply, position, started)
    return entry_of(scope, name, record, receipt, default, scope.clock.wall_ms())


def receipt_of_read(scope: Scope, reply: m.GetDone, position: int, started: float) -> Receipt:
    """The receipt of one name of a read that has asked for contexts."""
    return Receipt(
        context=token_of(reply.records[position], reply.seals[position]),
        needed=reply.needed,
        replicas=hex_of(*reply.replicas),
        sloppy=reply.sloppy,
        epoch=reply.epoch,
        duration=scope.clock.monotonic() - started,
    )


def entry_of(
    scope: Scope, name: bytes, record: bytes, receipt: Receipt, default: Any, wall_ms: int
) -> tuple[Entry, int]:
    """The entry of a record at this time, and its expiry as for ``read_expiring``."""
    versions = records.newest_first(record) if record else []
    scope.lookups.with_siblings += len(versions) > 1
    alive = [version for version in versions if version.alive(wall_ms)]
    # Under ``latest``, the key may be ``hidden``: it reads as missing, although older siblings are
    # alive.
    shown = shown_versions(scope, versions, wall_ms)
    expires_ms = last_expiry_ms(shown)
    if type(scope.serializer) is TypedSerializer:
        # A put with this context has to keep the stored fields that the bucket's class lacks.
        remember(scope.serializer, name, receipt.context, [version.value for version in shown])
    entry = Entry(
        values=_decoded(scope, name, [version.value for version in alive]),
        ttl=(expires_ms - wall_ms) / 1000 if expires_ms else None,
        receipt=receipt,
        resolve=partial(scope.show, name),
        default=default,
        hidden=not shown,
        _name=name,
    )
    return entry, expires_ms


def shown_versions(scope: Scope, versions: list[Version], wall_ms: int) -> list[Version]:
    """The versions from which a read makes its value. ``versions`` are newest first. Under
    ``latest`` only the newest counts, also if it is a tombstone or has expired."""
    candidates = versions[:1] if scope.resolver is latest else versions
    return [version for version in candidates if version.alive(wall_ms)]


def last_expiry_ms(versions: list[Version]) -> int:
    """When the last of these versions expires; 0 for never."""
    ends = [version.expires_ms for version in versions]
    return max(ends) if ends and all(ends) else 0


def value_of(scope: Scope, record: bytes, default: Any, seal: bytes, key: Key = "") -> Any:
    """The value in a record as the bucket's resolver shows it, or the default."""
    if not record:
        return default
    value = records.lasting_value(record)
    if value is not None:
        # The usual record has one value, which never expires.
        return decode_value(value, scope.serializer)
    if record[records.VERSION_COUNT] > records.ONE_VERSION:
        scope.lookups.with_siblings += 1
        # Hide the siblings that are sets (``kv.sets``), except from ``keep_all``. Its error carries
        # a context, and a put with that context would replace the sets unseen.
        if scope.resolver is not keep_all:
            record = without_sets(record, scope.clock.wall_ms())
    if scope.resolver is latest:
        value = records.latest_value(record, scope.clock.wall_ms())
        return default if value is None else decode_value(value, scope.serializer)
    values = records.live_values(record, scope.clock.wall_ms())
    if len(values) == 1:
        return decode_value(values[0], scope.serializer)
    if not values:
        return default
    name = scope.name(key)
    return scope.show(name, _decoded(scope, name, values), token_of(record, seal))


def _decoded(scope: Scope, name: bytes, stored: list[bytes]) -> list[Any]:
    try:
        return [decode_value(value, scope.serializer) for value in stored]
    except errors.SerializationError as error:
        if len(stored) > 1:
            name_key(error, name, "resolving the siblings of")
        raise


def is_shown(scope: Scope, record: bytes) -> bool:
    """Whether ``get`` would return a value for this record. This also works for a record whose
    values were stripped."""
    if not record or records.lasting_value(record) is not None:
        return bool(record)
    return is_shown_at(scope, record, scope.clock.wall_ms())


def is_shown_at(scope: Scope, record: bytes, wall_ms: int) -> bool:
    """``is_shown`` at this time, for a record that is not absent."""
    if scope.resolver is latest:
        return records.latest_value(record, wall_ms) is not None
    return bool(records.live_values(record, wall_ms))


# --- writing --------------------------------------------------------------------------------------


class Writing(NamedTuple):
    """The checked options of a write.

    Attributes:
        expires_ms: an absolute expiry time, in place of ``ttl_ms``. With it, an update keeps the
            expiry of the value that it replaces.
        keeps_expiry: if ``extend`` has meanwhile given the replaced value a later expiry, keep that
            later expiry.
    """

    scope: Scope
    ttl_ms: int
    level: int
    sloppy: bool
    budget_ms: int
    delete: bool = False
    expires_ms: int = 0
    keeps_expiry: bool = False

    def request(
        self, names: list[bytes], values: list[bytes], contexts: list[bytes]
    ) -> m.PutRequest:
        return m.PutRequest(
            id=0,
            version=0,
            budget_ms=self.budget_ms,
            level=self.level,
            sloppy=self.sloppy,
            delete=self.delete,
            ttl_ms=self.ttl_ms,
            names=names,
            values=values,
            contexts=contexts,
            expires_ms=self.expires_ms,
            keeps_expiry=self.keeps_expiry,
        )


def writing(
    scope: Scope,
    ttl: Duration | None = None,
    consistency: Level | None = None,
    sloppy: bool | None = None,
    timeout: Duration | None = None,
) -> Writing:
    """Check the options of a write. None stands for the bucket's default."""
    ttl_ms = scope.ttl_ms if ttl is None else milliseconds("ttl", ttl)
    level = scope.level if consistency is None else scope.level_of(consistency)
    budget_ms = scope.budget_ms if timeout is None else scope.budget_of(timeout)
    is_sloppy = level in SLOPPY
    if sloppy is not None:
        is_sloppy = _checked_sloppy(sloppy, level)
    return Writing(scope, ttl_ms, level, is_sloppy, budget_ms)


def _checked_sloppy(sloppy: bool, level: int) -> bool:
    if sloppy not in (True, False):
        raise errors.UsageError(f"sloppy must be True, False or None, not {errors.repr_of(sloppy)}")
    if sloppy and level not in SLOPPY:
        raise errors.UsageError(
            "sloppy=True does not suit this consistency level, which counts only the key's owners: "
            'to let other members stand in for them, pass consistency="SLOPPY_QUORUM" instead'
        )
    return bool(sloppy)


def put(options: Writing, key: Key, value: Any, context: bytes | None) -> Call[Receipt]:
    """Write a value. This is ``put_request``, the wait for the reply, and ``receipt_in``."""
    scope = options.scope
    started = scope.clock.monotonic()
    request = put_request(options, key, value, context)
    try:
        reply = yield request
    finally:
        if scope.copies:
            scope.note_writes(request.names)
    return receipt_in(reply, scope.clock.monotonic() - started, request)


def put_request(options: Writing, key: Key, value: Any, context: bytes | None) -> m.PutRequest:
    scope = options.scope
    name = scope.name(key)
    data = encode_value(value, scope.serializer, is_upgrading=scope.catalogs.is_upgrading)
    if scope.evict:
        data = evictable_value(data)
    return _new_put_request(
        id=0,
        version=0,
        budget_ms=options.budget_ms,
        level=options.level,
        sloppy=options.sloppy,
        delete=options.delete,
        ttl_ms=options.ttl_ms,
        names=[name],
        values=[data],
        contexts=[] if context is None else [checked_context(context)],
        expires_ms=options.expires_ms,
        keeps_expiry=options.keeps_expiry,
    )


def delete(options: Writing, key: Key, context: bytes | None) -> Call[Receipt]:
    """Write a tombstone."""
    options = deleting(options, has_context=context is not None)
    contexts = [] if context is None else [checked_context(context, delete=True)]
    scope = options.scope
    names = [scope.name(key)]
    started = scope.clock.monotonic()
    request = options.request(names, [b""], contexts)
    reply = yield from write(scope, names, request)
    return receipt_in(reply, scope.clock.monotonic() - started, request)


def deleting(options: Writing, *, has_context: bool) -> Writing:
    """The options of a delete. A delete without a context has to remove every value, but a sloppy
    quorum may miss some values. That is harmless under the resolver ``latest``, where the tombstone
    hides older siblings. Under any other resolver, such a delete needs a strict quorum."""
    is_strict = options.level in SLOPPY and not has_context and shows_siblings(options.scope)
    return options._replace(delete=True, ttl_ms=0, sloppy=options.sloppy and not is_strict)


def shows_siblings(scope: Scope) -> bool:
    """Whether a bucket's reads show older siblings of a tombstone."""
    return scope.resolver is not latest


def shown_resolver(scope: Scope) -> str:
    """The end of a bucket's ``repr``: its resolver, unless that is ``latest``."""
    name = getattr(scope.resolver, "__name__", type(scope.resolver).__name__)
    return f", resolver={name}" if shows_siblings(scope) else ""


def write(scope: Scope, names: list[bytes], request: Any) -> Call[Any]:
    """Send a request that changes these keys, or a list of such requests, and return the reply. The
    local copies are told of the write afterwards, even if the call is interrupted. ``put`` repeats
    this code inline."""
    try:
        return (yield request)
    finally:
        if scope.copies:
            scope.note_writes(names)


def checked_context(context: object, *, delete: bool = False) -> bytes:
    """The token that is sent for a context from the caller. Raises ``InvalidContext`` if it is
    empty or not bytes, or if a delete was given ``REPLACE_NOTHING``."""
    if not isinstance(context, bytes):
        raise errors.InvalidContext(
            f"context must be the bytes of read(key).context, not {type(context).__name__}"
        )
    if not context:
        raise errors.InvalidContext(
            "context is empty: pass read(key).context, which is set even for a missing key, or "
            "dynamokv.REPLACE_NOTHING for a put that adds a sibling"
        )
    if context != REPLACE_NOTHING:
        return context
    if delete:
        raise errors.InvalidContext(
            "a delete with REPLACE_NOTHING would remove no value: pass read(key).context to delete "
            "the values that you have read, or no context to delete all"
        )
    return NOTHING_SEEN


# --- the ring -------------------------------------------------------------------------------------


def publish(scope: Scope, channel: Key, value: Any, timeout: Duration | None) -> Call[None]:
    """Pass a value to the subscribers of a channel. The protocol code numbers the message later."""
    names = [scope.name(channel)]
    encoded = encode_value(value, scope.serializer, is_upgrading=scope.catalogs.is_upgrading)
    reply = yield m.Publish(
        id=0,
        version=0,
        budget_ms=scope.budget_of(timeout),
        names=names,
        value=encoded,
        publisher=0,
        number=0,
        previous=0,
    )
    if type(reply) is not m.Published:
        raise error_of(reply)


def nothing() -> Call[None]:
    """A call without a request. Like any other call, it opens a store that is not open yet."""
    yield from ()


# --- options --------------------------------------------------------------------------------------


def milliseconds(name: str, seconds: Duration) -> int:
    """A duration from the caller, as it is sent. Raises ``UsageError`` if it is not positive."""
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)) or not seconds > 0:
        if not isinstance(seconds, timedelta) or seconds <= timedelta(0):
            raise errors.UsageError(
                f"{name} must be a positive number of seconds, not {errors.repr_of(seconds)}"
            )
        seconds = seconds.total_seconds()
    return max(1, round(min(seconds * 1000, limits.DURATION_MS_MAX)))


def _bucket_bytes(name: object) -> bytes:
    if isinstance(name, str):
        try:
            name = name.encode()
        except UnicodeEncodeError:
            raise errors.UsageError(f"the name {name!r} is not valid UTF-8: pass bytes") from None
    elif not isinstance(name, bytes):
        raise errors.UsageError(f"a bucket's name must be str or bytes, not {type(name).__name__}")
    if not 0 < len(name) <= limits.BUCKET_NAME_BYTES_MAX:
        raise errors.UsageError(
            f"a bucket's name must have 1 to {limits.BUCKET_NAME_BYTES_MAX} bytes, not {len(name)}"
        )
    return name
