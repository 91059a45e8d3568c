"""A running Redis server, whose strings are read by ``SCAN`` and pipelines, or are written.

Rules:
    - Each command is short, so that the server's other clients do not wait.
    - Sizes are read before values, so that a batch has bounded memory, and a string that is too
      large for the ring is never fetched.
    - Redis reports an expiry as the time that is left. The time that a key then spends waiting in
      this process is subtracted. Otherwise a slow ring would prolong the key's life.
    - A copy fails if the server has restarted meanwhile. redis-py reconnects silently, but a
      ``SCAN`` cursor is not valid in the restarted server, and written keys may be lost.
    - A server that has only a part of the keys is refused: a node of a cluster, or a replica
      without its primary.
    - No message includes the URL, and no error has a ``__cause__``, because either may hold the
      password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final
from urllib.parse import urlsplit

from dynamokv import limits
from dynamokv.api.plumbing.calls import Key
from dynamokv.bulk.progress import Progress, Report
from dynamokv.errors import BackupError, UsageError
from dynamokv.import_export.entries import NO_TTL
from dynamokv.import_export.redis.left_out import LeftOutKeys
from dynamokv.util.real_time import monotonic

SCAN_KEYS: Final = 500
"""The number of keys in one ``SCAN`` and in one pipeline. They take about a millisecond of the
server's time."""

READ_BYTES: Final = 8 * limits.MiB
"""The bytes of values after which a pipeline is sent."""

TIMEOUT_SECONDS: Final = 30.0
"""The timeout for connecting and for each answer, unless the URL gives other times."""

PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"

TOO_LARGE: Final = "value over 1 MiB"
INVALID_KEY: Final = "key empty or over 1,024 bytes"

_URL: Final = re.compile(r"(rediss?|unix)://", re.IGNORECASE)

_WRONG_TYPE: Final = object()
"""Stands for the answer of ``STRLEN`` or ``GET`` if the key holds no string. A pipeline is not
atomic, so ``TYPE`` may find a string under the same key a moment later."""


def is_redis_url(text: str) -> bool:
    """Whether this names a Redis server, and not a file."""
    return bool(_URL.match(text))


class Server:
    """A connection to Redis, for the time of a ``with`` block.

    Args:
        action: ``"read"`` or ``"written"``, for the text of errors.
        one_node: the caller knows that the server is one node of a cluster.

    Attributes:
        left_out: the keys that are not copied.
        gone: the number of keys that were listed, but no longer there to be read.
    """

    def __init__(self, url: str, action: str = "read", *, one_node: bool = False) -> None:
        try:
            import redis
        except ImportError:
            raise UsageError(
                "a copy from or to Redis needs the package redis: pip install 'dynamokv[redis]'"
            ) from None
        self.left_out = LeftOutKeys()
        self.gone = 0
        self._one_node = one_node
        self._connections = 0
        self._action = action
        self._library: Any = redis
        self._options = options = _options_of(url, self._library.connection.parse_url)
        self._name = options.get("path") or f"{options['host']}:{options.get('port', 6379)}"
        with self._explained():
            self._pool = self._library.ConnectionPool(redis_connect_func=self._connect, **options)
            self._client = self._library.Redis(connection_pool=self._pool)

    def __enter__(self) -> Server:
        try:
            facts = self._facts()
            self._check_whole(facts)
        except BaseException:
            self._pool.disconnect()
            raise
        self._run_id = self._run_id_in(facts)
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        try:
            if not failure and self._run_id_in(self._facts()) != self._run_id:
                raise BackupError(
                    f"Redis at {self._name} has restarted or failed over while it was "
                    f"{self._action}, so keys may be missing: check that it has its data, and run "
                    "the copy again"
                )
        finally:
            self._pool.disconnect()

    def strings(
        self, match: Key, progress: Report = lambda _: None, bytes_max: int = limits.VALUE_BYTES_MAX
    ) -> Iterator[tuple[bytes, bytes, float]]:
        """The keys that match and hold strings, each with its value and the seconds until it
        expires, or ``NO_TTL``. Strings of more than ``bytes_max`` are left out."""
        size = self._size()
        count = 0
        for number, keys in enumerate(self._pages(match), 1):
            yield from self._strings_among(keys, bytes_max)
            count += len(keys)
            # A SCAN visits about as many keys as it is asked for, however few of them match.
            progress(Progress(min(1.0, number * SCAN_KEYS / size) if size else 0.0, count, 0))

    def write(self, strings: list[tuple[bytes, bytes, int]], wall_ms: int, overwrite: bool) -> int:
        """Set each key to its value. ``wall_ms`` is the current time, by which each expiry time is
        converted to a ttl. Returns how many were set."""
        with self._explained():
            pipeline = self._client.pipeline(transaction=False)
            for key, value, expires_ms in strings:
                ttl_ms = max(1, expires_ms - wall_ms) if expires_ms else None
                pipeline.set(key, value, px=ttl_ms, nx=not overwrite)
            return sum(_checked(it) is True for it in pipeline.execute(raise_on_error=False))

    def _connect(self, connection: Any) -> None:
        self._connections += 1
        connection.on_connect()

    def _facts(self) -> dict[str, Any]:
        """The fields of ``INFO``. If the Redis user may not run ``INFO``, only ``cluster_enabled``
        is returned, which ``HELLO`` reveals."""
        with self._explained():
            with suppress(self._library.ResponseError):
                return dict(self._client.info())
            fields = self._client.execute_command("HELLO", 2)
        return {"cluster_enabled": fields[fields.index(b"mode") + 1] == b"cluster"}

    def _run_id_in(self, facts: dict[str, Any]) -> object:
        """A value that changes when the server restarts. If this user may not ask for ``INFO``, it
        is the number of connections so far, because each new one may mean a restart."""
        return facts.get("run_id", self._connections)

    def _check_whole(self, facts: dict[str, Any]) -> None:
        """Refuse a server that has only a part of the keys, unless the caller knows that."""
        if facts.get("master_link_status") == "down":
            raise BackupError(
                f"Redis at {self._name} is a replica that is not in step with its primary, so it "
                "may lack keys: name the primary, or promote this server with REPLICAOF NO ONE"
            )
        is_node = bool(facts.get("cluster_enabled"))
        if is_node and not self._one_node and self._action == "read":
            raise UsageError(
                f"{self._name} is one node of a Redis Cluster, and has only a part of the keys: "
                "import each primary with --one-node (in Python, one_node=True)"
            )
        if self._one_node and not is_node:
            raise UsageError(f"{self._name} is no node of a Redis Cluster: omit --one-node")

    def _size(self) -> int:
        """The number of keys in the database; 0 if this user may not ask for it."""
        with self._explained(), suppress(self._library.ResponseError):
            return int(self._client.dbsize())
        return 0

    def _pages(self, match: Key) -> Iterator[list[bytes]]:
        """The keys that match, some at a time."""
        cursor = None
        while cursor != 0:
            with self._explained():
                cursor, keys = self._client.scan(cursor or 0, match=match, count=SCAN_KEYS)
            yield keys

    def _strings_among(
        self, keys: list[bytes], bytes_max: int
    ) -> Iterator[tuple[bytes, bytes, float]]:
        batch = []
        room = READ_BYTES
        for key, size, kind in self._ask(keys, "STRLEN", "TYPE"):
            if kind not in (b"string", b"none"):
                self.left_out.add(key, kind.decode())
            elif size is not _WRONG_TYPE and size > bytes_max:
                self.left_out.add(key, TOO_LARGE)
            else:
                batch.append(key)
                room -= 0 if size is _WRONG_TYPE else size
            if room <= 0:
                yield from self._read(batch)
                batch = []
                room = READ_BYTES
        yield from self._read(batch)

    def _read(self, keys: list[bytes]) -> Iterator[tuple[bytes, bytes, float]]:
        asked = monotonic()
        for key, value, ttl_ms in self._ask(keys, "GET", "PTTL"):
            ttl = ttl_ms / 1000 + asked - monotonic()
            if value is _WRONG_TYPE:
                self.left_out.add(key, "type changed meanwhile")
            elif value is None or (ttl <= 0 and ttl_ms != NO_TTL):
                self.gone += 1
            else:
                yield key, value, NO_TTL if ttl_ms == NO_TTL else ttl

    def _ask(self, keys: list[bytes], first: str, second: str) -> Iterator[tuple[bytes, Any, Any]]:
        """Each key with the answers to two commands, all in one round trip."""
        with self._explained():
            pipeline = self._client.pipeline(transaction=False)
            for key in keys:
                pipeline.execute_command(first, key).execute_command(second, key)
            answers = [_checked(answer) for answer in pipeline.execute(raise_on_error=False)]
        return zip(keys, answers[::2], answers[1::2], strict=True)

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
                f"Redis at {self._name} cannot be {self._action} ({type(error).__name__}: "
                f"{reason}): check the URL, the password (in the URL or in {PASSWORD_VARIABLE}) "
                "and the user's rights, and try again"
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
        # Check the URL first. If a password contains a slash, redis-py would take the text before
        # the slash for the host. And if the database is not a number, it would use database 0.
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
