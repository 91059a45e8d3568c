"""Copies the strings of a running Redis server into a ring: ``SCAN``, then pipelined reads.

Rules:
    - The server is only read, with commands that take it a short time each.
    - Sizes are read before values, so that a batch has bounded memory, and a string that no ring
      takes is never fetched.
    - A key that cannot be copied is counted by its reason, and logged. It does not stop the import,
      because a running server cannot be corrected like a file.
    - No message has the URL, and no error has a cause, because either may hold the password.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final
from urllib.parse import urlsplit

from dynamokv import limits
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Key
from dynamokv.backup.creation import Progress, Report
from dynamokv.backup.exchange.entries import NO_TTL, bucket_scope, row_of
from dynamokv.backup.pace import Pace
from dynamokv.backup.ring_writes import RingWrites
from dynamokv.classes import NamedTuple
from dynamokv.errors import BackupError, InvalidKey, UsageError, ValueTooLarge
from dynamokv.logs import get_logger
from dynamokv.wire.atomic import INTEGER_MAX

SCAN_KEYS: Final = 500
"""Keys of one ``SCAN``, and of one pipeline: a millisecond of the server's time."""

READ_BYTES: Final = 8 * limits.MiB
"""Values of one pipeline."""

TIMEOUT_SECONDS: Final = 30.0
"""For a connection and for each answer, unless the URL gives other times."""

PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"

TOO_LARGE: Final = "value over 1 MiB"
INVALID_KEY: Final = "key empty or over 1,024 bytes"
NOT_TEXT: Final = "not UTF-8"

_URL: Final = re.compile(r"(rediss?|unix)://", re.IGNORECASE)
_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
"""What ``INCR`` takes for a number."""

_WRONG_TYPE: Final = object()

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


def is_redis_url(text: str) -> bool:
    """Whether this names a Redis server, and not a file."""
    return bool(_URL.match(text))


def import_redis(
    store: BlockingStore,
    url: str,
    *,
    match: Key = "*",
    bucket: Key = "",
    atomic: bool = False,
    text: bool = False,
    overwrite: bool = False,
    share: float = 1.0,
    progress: Report = lambda _: None,
) -> Copied:
    """Copy the strings of a Redis server into the ring, with their expiry. It is safe to repeat.

    Values become ``bytes``, as redis-py returns them. Keys of other types are counted and logged,
    but not copied. Needs ``pip install 'dynamokv[redis]'``.

    Args:
        store: a member or client of the ring.
        url: ``redis://HOST:PORT/DB``, ``rediss://HOST:PORT/DB`` or ``unix:///PATH?db=DB``. The
            password is in the URL, or in the environment variable ``REDISCLI_AUTH``.
        match: copy only the keys that match this pattern of ``SCAN``, such as ``"session:*"``.
        bucket: the bucket that gets the keys.
        atomic: make atomic keys. Strings that are integers become ``int``, so that ``incr`` goes on
            counting.
        text: make the values ``str``, decoded as UTF-8. Other values are counted, but not copied.
        overwrite: replace the values of keys that already exist in the ring. By default, existing
            keys are skipped.
        share: the fraction of time spent sending requests, above 0 and at most 1.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        A ``Copied`` with the numbers of written, skipped, expired and unsupported keys.

    Raises:
        UsageError: an argument is invalid, or the package redis is missing.
        BackupError: the server cannot be reached, or refuses a command.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    scope, defaults, count = store._scope, {"bucket": bucket, "atomic": atomic}, 0
    bucket_scope(scope, bucket, atomic)  # a wrong name is refused even if there are no keys
    writes = RingWrites(store, Pace(store, share), overwrite=overwrite)
    with _Server(url) as server:
        size = server.size()
        for number, keys in enumerate(server.pages(match), 1):
            for key, data, ttl in server.strings(keys):
                try:
                    entry = {"key": key, "value": _value(data, atomic, text), "ttl": ttl}
                    row = row_of(scope, entry, defaults)
                except UnicodeDecodeError:
                    server.leave_out(key, NOT_TEXT)
                except ValueTooLarge:
                    server.leave_out(key, TOO_LARGE)
                except InvalidKey:
                    server.leave_out(key, INVALID_KEY)
                else:
                    writes.add(*row)
            count += len(keys)
            # A SCAN visits about as many keys as it is asked for, however few of them match.
            progress(Progress(min(1.0, number * SCAN_KEYS / size) if size else 0.0, count, 0))
    writes.flush()
    unsupported = dict(sorted(server.unsupported.items()))
    for reason, number in unsupported.items():
        example = server.examples[reason][:100]
        _log.warning("Redis keys not copied (%s): %d, such as %r", reason, number, example)
    return Copied(writes.written, writes.kept, writes.expired + server.gone, unsupported)


def _value(data: bytes, atomic: bool, text: bool) -> int | str | bytes:
    if atomic and _INTEGER.fullmatch(data) and abs(number := int(data)) <= INTEGER_MAX:
        return number
    return data.decode() if text else data


class _Server:
    """A connection to Redis, for the time of a ``with`` block.

    Attributes:
        unsupported, examples: the number of keys that were left out, and one of them, by reason.
        gone: the number of keys that were listed, but no longer there to be read.
    """

    def __init__(self, url: str) -> None:
        try:
            import redis
        except ImportError:
            raise UsageError(
                "an import from Redis needs the package redis: pip install 'dynamokv[redis]'"
            ) from None
        self.unsupported: Counter[str] = Counter()
        self.examples: dict[str, bytes] = {}
        self.gone = 0
        self._library: Any = redis
        self._options = options = _options_of(url, self._library.connection.parse_url)
        self._name = options.get("path") or f"{options['host']}:{options.get('port', 6379)}"
        with self._explained():
            self._pool = self._library.ConnectionPool(**options)
            self._client = self._library.Redis(connection_pool=self._pool)

    def __enter__(self) -> _Server:
        return self

    def __exit__(self, *_: object) -> None:
        self._pool.disconnect()

    def size(self) -> int:
        """The number of keys in the database; 0 if this user may not ask for it."""
        with self._explained(), suppress(self._library.ResponseError):
            return int(self._client.dbsize())
        return 0

    def pages(self, match: Key) -> Iterator[list[bytes]]:
        """The keys that match, some at a time."""
        self._warn_of_cluster()
        cursor = None
        while cursor != 0:
            with self._explained():
                cursor, keys = self._client.scan(cursor or 0, match=match, count=SCAN_KEYS)
            yield keys

    def strings(self, keys: list[bytes]) -> Iterator[tuple[bytes, bytes, float]]:
        """Those of these keys that hold strings, each with its value and its ``ttl``."""
        batch, room = [], READ_BYTES
        for key, size, kind in self._ask(keys, "STRLEN", "TYPE"):
            if kind not in (b"string", b"none"):
                self.leave_out(key, kind.decode())
            elif size is not _WRONG_TYPE and size > limits.VALUE_BYTES_MAX:
                self.leave_out(key, TOO_LARGE)
            else:
                batch.append(key)
                room -= 0 if size is _WRONG_TYPE else size
            if room <= 0:
                yield from self._read(batch)
                batch, room = [], READ_BYTES
        yield from self._read(batch)

    def leave_out(self, key: bytes, reason: str) -> None:
        """Count a key that is not copied."""
        self.unsupported[reason] += 1
        self.examples.setdefault(reason, key)

    def _read(self, keys: list[bytes]) -> Iterator[tuple[bytes, bytes, float]]:
        for key, value, ttl_ms in self._ask(keys, "GET", "PTTL"):
            if value is _WRONG_TYPE:
                self.leave_out(key, "type changed meanwhile")
            elif value is None or (ttl_ms <= 0 and ttl_ms != NO_TTL):
                self.gone += 1
            else:
                yield key, value, NO_TTL if ttl_ms == NO_TTL else ttl_ms / 1000

    def _ask(self, keys: list[bytes], first: str, second: str) -> Iterator[tuple[bytes, Any, Any]]:
        """Each key with the answers to two commands, all in one round trip."""
        with self._explained():
            pipeline = self._client.pipeline(transaction=False)
            for key in keys:
                pipeline.execute_command(first, key).execute_command(second, key)
            answers = [_checked(answer) for answer in pipeline.execute(raise_on_error=False)]
        return zip(keys, answers[::2], answers[1::2], strict=True)

    def _warn_of_cluster(self) -> None:
        # A user may lack the right to ask, and still read all keys.
        with self._explained(), suppress(self._library.ResponseError):
            if self._client.info("cluster").get("cluster_enabled"):
                _log.warning(
                    "%s is one node of a Redis Cluster, and has only a part of the keys: import "
                    "each primary",
                    self._name,
                )

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (self._library.RedisError, OSError, TypeError, ValueError) as error:
            reason = str(error).rstrip(".")
            if password := self._options.get("password"):
                # A server may quote a command that it does not know, also in part.
                reason = reason.partition(", with args")[0].replace(password, "...")
            raise BackupError(
                f"Redis at {self._name} cannot be read ({type(error).__name__}: {reason}): check "
                f"the URL, the password (in the URL or in {PASSWORD_VARIABLE}) and the user's "
                "rights, and import again"
            ) from None


def _checked(answer: Any) -> Any:
    """An answer in a pipeline, where errors are returned and not raised."""
    if not isinstance(answer, Exception):
        return answer
    if "WRONGTYPE" not in str(answer):
        raise answer
    return _WRONG_TYPE


def _options_of(url: str, parse: Callable[[str], dict[str, Any]]) -> dict[str, Any]:
    """The options of a connection. Raises ``UsageError``."""
    options: dict[str, Any] = {}
    with suppress(ValueError):  # its text may quote the password
        parts = urlsplit(url)
        # redis-py would take the start of a password with a slash for the host, and would read
        # database 0 in place of one that is no number.
        is_path_valid = parts.scheme == "unix" or re.fullmatch(r"/?\d*/?", parts.path)
        if is_path_valid and (parts.scheme == "unix" or "@" not in parts.query + parts.fragment):
            options = parse(parts.scheme + url[len(parts.scheme) :])
    if not (options.get("host") or options.get("path")):
        raise UsageError(
            "invalid Redis URL: use redis://HOST:PORT/DB, rediss://HOST:PORT/DB or unix:///PATH; "
            f"put a password into {PASSWORD_VARIABLE}, or percent-encode it in the URL"
        )
    defaults = {
        "password": os.environ.get(PASSWORD_VARIABLE) or None,
        "socket_timeout": TIMEOUT_SECONDS,
        "socket_connect_timeout": TIMEOUT_SECONDS,
        "protocol": 2,
    }
    return defaults | options | {"decode_responses": False}
