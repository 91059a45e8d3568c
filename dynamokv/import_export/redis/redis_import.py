"""Copies the strings of a running Redis server into a ring, under the keys that they have.

``Server`` is the connection to Redis. It counts the keys that cannot be copied in ``left_out``, and
those that vanish before they are read in ``gone``.

Rules:
    - The server is only read.
    - The adapters (dynamokv's backends for libraries such as Django) do not find the keys that this
      import writes. So the import warns of keys that look like such a library's. ``redis_moves``
      copies those keys to where the adapter reads them.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any, Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.bulk.bucket_scope import bucket_scope
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.progress import Report
from dynamokv.bulk.ring_writes import RingWrites
from dynamokv.bulk.selection import bucket_name
from dynamokv.errors import InvalidKey, UsageError, ValueTooLarge
from dynamokv.import_export.entries import FirstEntry, OnFirst, row_of
from dynamokv.import_export.kind_check import KindCheck, check_kind_options
from dynamokv.import_export.redis.layouts import adapter_of
from dynamokv.import_export.redis.left_out import LeftOutKeys
from dynamokv.import_export.redis.redis_server import INVALID_KEY, TOO_LARGE, Server
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.atomic import INTEGER_MAX

NOT_TEXT: Final = "not UTF-8"

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
"""The strings that Redis's ``INCR`` accepts as a number."""

_log = get_logger("dynamokv.backup")


class Copied(NamedTuple):
    """The result of ``import_redis``: how many keys were written or skipped.

    Attributes:
        written: the number of keys written.
        kept: the number of keys skipped because they already existed in the ring.
        expired: the number of keys that expired or were deleted during the import.
        unsupported: the numbers of keys that cannot be copied, by their Redis type (such as
            ``"hash"``) or another reason (such as ``"value over 1 MiB"``).
    """

    written: int
    kept: int
    expired: int
    unsupported: dict[str, int]


def import_redis(
    store: BlockingStore,
    url: str,
    *,
    match: Key = "*",
    bucket: Key = "",
    atomic: bool = False,
    ordinary: bool = False,
    text: bool = False,
    one_node: bool = False,
    accept_missing: bool = False,
    overwrite: bool = False,
    share: float = 1.0,
    progress: Report = lambda _: None,
    on_first: OnFirst = None,
) -> Copied:
    """Copy the strings of a Redis server into the ring, with their expiry. It is safe to repeat.

    Values become ``bytes``, as redis-py returns them. Keys of other types cannot be copied.
    For the keys of Django and other libraries, use ``import_for``. Needs
    ``pip install 'dynamokv[redis]'``.

    Args:
        store: a member or client of the ring.
        url: ``redis://HOST:PORT/DB``, ``rediss://HOST:PORT/DB`` or ``unix:///PATH?db=DB``. The
            password is in the URL, or in the environment variable ``REDISCLI_AUTH``.
        match: copy only the keys that match this pattern of ``SCAN``, such as ``"session:*"``.
        bucket: the bucket that gets the keys.
        atomic: make atomic keys. Strings that are integers become ``int``, so that ``incr`` goes on
            counting.
        ordinary: write ordinary keys even if the bucket has an index, a feed or other key kinds.
        text: decode the values as UTF-8, to ``str``. Invalid UTF-8 cannot be copied.
        one_node: the server is one primary of a Redis Cluster. Import each primary separately.
        accept_missing: succeed even if some keys cannot be copied.
        overwrite: replace the values of keys that already exist in the ring. By default, existing
            keys are skipped.
        share: the fraction of time spent sending requests, above 0 and at most 1.
        progress: called with a ``Progress`` after each page of keys.
        on_first: called with the first entry before it is written, in the form of ``preview``.

    Returns:
        A ``Copied`` with the numbers of written, skipped, expired and unsupported keys.

    Raises:
        UsageError: an argument is invalid, no key has the pattern ``match``, or the package redis
            is missing.
        BackupError: the server cannot be reached, refuses a command, or has restarted. Or some keys
            cannot be copied; all others were.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    scope = Internals(store).scope
    defaults = {"bucket": bucket, "atomic": atomic}
    _check_bucket(store, bucket, share, atomic=atomic, ordinary=ordinary)
    first = FirstEntry(on_first)
    writes = RingWrites(store, Pacer(store, share), overwrite=overwrite)
    adapters: Counter[str] = Counter()
    with Server(url, one_node=one_node) as server:
        for key, data, ttl in server.strings(match, progress):
            if adapter := adapter_of(key, data):
                adapters[adapter] += 1
            if row := _row(server.left_out, scope, defaults, text, key, data, ttl):
                first.offer(*row)  # calls ``on_first``, once
                writes.add(*row)
    writes.finish()
    _warn_of(adapters)
    unsupported = server.left_out.checked(writes.written + writes.kept, accept_missing)
    done = Copied(writes.written, writes.kept, writes.expired + server.gone, unsupported)
    if not (any(done) or one_node or match in ("*", b"*")):
        raise UsageError(f"no key has the pattern {match!r}: check --match and the URL's database")
    return done


def _check_bucket(
    store: BlockingStore, bucket: Key, share: float, *, atomic: bool, ordinary: bool
) -> None:
    """Refuse a wrong name, or a bucket of another kind, even if the server has no keys."""
    bucket_scope(Internals(store).scope, bucket, atomic)
    check_kind_options(atomic=atomic, ordinary=ordinary)
    if not (atomic or ordinary):
        KindCheck(store, share).check_bucket(bucket_name(bucket))


def _row(
    left_out: LeftOutKeys,
    scope: Scope,
    defaults: dict[str, Any],
    text: bool,
    key: bytes,
    data: bytes,
    ttl: float,
) -> tuple[bytes, bytes] | None:
    """The storage name and the record of a string; None if it is left out."""
    try:
        entry = {"key": key, "value": _value(data, defaults["atomic"], text), "ttl": ttl}
        return row_of(scope, entry, defaults)
    except UnicodeDecodeError:
        left_out.add(key, NOT_TEXT)
    except ValueTooLarge:
        left_out.add(key, TOO_LARGE)
    except InvalidKey:
        left_out.add(key, INVALID_KEY)
    return None


def _warn_of(adapters: Counter[str]) -> None:
    for adapter, number in sorted(adapters.items()):
        _log.warning(
            "%d keys look like those of %s, whose adapter will not find them: import them with "
            "--for %s (in Python, backup.import_for)",
            number,
            adapter,
            adapter,
        )


def _value(data: bytes, atomic: bool, text: bool) -> int | str | bytes:
    if atomic and _INTEGER.fullmatch(data) and abs(number := int(data)) <= INTEGER_MAX:
        return number
    return data.decode() if text else data
