"""Where a cache gets its store: a client, the member of this host, or a handle of the application.

Django makes a cache object for each thread or request. All with equal settings share one source.

Rules:
    - A store is opened on a thread of its own. So a server boots while the other hosts are down,
      and a request waits only briefly: a worker that waited long would be killed by its server.
    - Only a process that serves requests runs the member. Any other attaches to it and, whenever
      it does not run, is a client of the seeds. A shell that ran the member would stall it.
    - Tests get a ring of their own in each process, whatever the settings say.
"""

from __future__ import annotations

import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from urllib.parse import quote

from django.utils.module_loading import import_string

import dynamokv
from dynamokv.api import url
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.client import CONNECT_SECONDS, Client
from dynamokv.api.handles import ThreadHandle
from dynamokv.api.node import Node
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.parsing import seconds
from dynamokv.contrib.django import process
from dynamokv.errors import ConfigError, DynamoKVError, HandleError, JoinTimeout, UsageError
from dynamokv.logs import get_logger

log = get_logger("dynamokv.django")

JOIN_SECONDS: Final = 3600.0
"""Timeout of one attempt to start the member. The timeout is long, because the other hosts may be
deployed much later, and need this member to found the ring."""

RETRY_SECONDS: Final = 2.0
"""Pause after an attempt to start the member has failed, for example at a port that is taken."""

ATTACH_SECONDS: Final = 2.5
"""How long a command waits for the member of its host, and then for the seeds. Either answers in
milliseconds if it runs."""

GRACE_SECONDS: Final = 1.0
"""A call waits this much longer than ``timeout``, to get the attempt's own, exact error."""

FORK_SECONDS: Final = 3.0
"""A fork waits until a store is open, or has been opening for this long. By then the opening only
waits for peers, and holds no lock that the child would inherit (``gunicorn --preload``)."""

TEST_PARTITIONS: Final = 8
"""Partitions of a test process's ring. With few partitions, start-up and ``clear()`` are fast."""

MEMBER_OPTIONS: Final = frozenset({"shared", "data_dir", "address", "seeds"})

STILL_OPENING: Final = (
    "the member of this host is not ready yet. A new ring needs more than half of its seeds; the "
    "log says what the member waits for"
)

ONLY_SERVERS: Final = (
    "a command, script or Celery worker needs the web server of its host to be running (on a "
    "laptop: 'manage.py runserver'), because only the server starts the member. Cannot attach: "
)


class Source(ABC):
    """The store of all caches with the same settings.

    Args:
        live_in_tests: whether tests use the same store as the application.
    """

    def __init__(self, live_in_tests: bool) -> None:
        self._live_in_tests = live_in_tests
        self._of_tests: dict[int, Node] = {}  # by process id

    def start(self) -> None:
        """This process serves requests: begin to open the store, and do not wait for it."""
        if not self._is_isolated():
            self._start()

    def store(self, hurried: Callable[[], bool]) -> BlockingStore:
        """The store. Raises the error of the opening if it failed; the next call retries.

        Args:
            hurried: whether the caller would ignore that error. Then it waits for the first attempt
                only.
        """
        return self._ring_of_tests() if self._is_isolated() else self._store(hurried)

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def _store(self, hurried: Callable[[], bool]) -> BlockingStore: ...

    def _is_isolated(self) -> bool:
        return not self._live_in_tests and process.runs_tests()

    def _ring_of_tests(self) -> Node:
        if os.getpid() not in self._of_tests:
            # A finished configuration takes no seeds and no directory from the environment.
            config = NodeConfig(partitions=TEST_PARTITIONS)
            node = dynamokv.join(config=config, secret=dynamokv.new_secret())
            if self._of_tests.setdefault(os.getpid(), node) is not node:
                node.close()
        return self._of_tests[os.getpid()]


class Lent(Source):
    """The application's own handle, or its dotted path. It may be opened after the settings."""

    def __init__(self, store: BlockingStore | str, live_in_tests: bool) -> None:
        is_simulated = isinstance(store, BlockingStore) and not isinstance(store, ThreadHandle)
        super().__init__(live_in_tests or is_simulated)
        self._lent = store

    def _found(self) -> object:
        return import_string(self._lent) if isinstance(self._lent, str) else self._lent

    def _start(self) -> None:
        found = self._found()
        if isinstance(found, (Node, Client)):
            _Attempt(found.start, repeats=True).begin()

    def _store(self, hurried: Callable[[], bool]) -> BlockingStore:
        found = self._found()
        if not isinstance(found, BlockingStore):
            raise ConfigError(
                "OPTIONS['store'] must be a handle from dynamokv.join() or connect(), or its "
                f"dotted path, not {found!r}: open the handle before the first use of the cache"
            )
        return found


class Configured(Source):
    """A client, or the shared member of this host.

    Args:
        timeout: seconds that a call waits while the store is being opened.
    """

    def __init__(
        self, config: ClientConfig | NodeConfig, timeout: float, live_in_tests: bool
    ) -> None:
        super().__init__(live_in_tests)
        self._config = config
        self._timeout = timeout
        self._can_run_member = isinstance(config, NodeConfig) and config.shared is True
        self._runs_member = False
        self._attempt: _Attempt | None = None
        self._first_began = 0.0
        self._seeds: Configured | None = None

    def _start(self) -> None:
        with _lock:
            if self._can_run_member and not self._runs_member:
                self._runs_member, self._attempt = True, None
        self._current()

    def _store(self, hurried: Callable[[], bool]) -> BlockingStore:
        store = self._open_store(hurried)
        if not self._runs_member and _has_lost_member(store):
            with suppress(DynamoKVError):  # Then the call waits for the member of this host.
                return self._client_of_seeds()._open_store(hurried)
        return store

    def _client_of_seeds(self) -> Configured:
        """Raises ``ConfigError`` if the settings are not enough for a client, as without seeds."""
        assert isinstance(self._config, NodeConfig)
        with _lock:
            if self._seeds is None:
                self._seeds = Configured(_client_of(self._config), self._brief, live_in_tests=True)
            return self._seeds

    @property
    def _brief(self) -> float:
        return min(ATTACH_SECONDS, self._timeout / 2)

    def _open_store(self, hurried: Callable[[], bool]) -> BlockingStore:
        attempt = self._attempt
        if attempt is None or attempt.store is None or attempt.is_inherited:
            if process.may_run_member():
                self._start()
            attempt = self._current()
            since = self._first_began if hurried() else time.monotonic()
            return attempt.wait(since + self._timeout + GRACE_SECONDS)
        return attempt.store

    def _current(self) -> _Attempt:
        """The attempt that has succeeded or is under way, or else a new one."""
        with _lock:
            last = self._attempt
            if last is not None and not last.is_inherited and not last.has_failed:
                return last
            self._attempt = attempt = _Attempt(self._open, repeats=self._runs_member)
            if last is None or last.is_inherited:
                self._first_began = attempt.began
            else:
                attempt.error = last.error
            attempt.begin()
            return attempt

    def _open(self) -> BlockingStore:
        config = self._config
        if isinstance(config, ClientConfig):
            return _opened(config, self._timeout)
        if self._runs_member:
            return _opened(config, JOIN_SECONDS)
        try:
            return _opened(replace(config, shared="attach"), self._brief)
        except DynamoKVError as error:
            is_absent = isinstance(error, JoinTimeout)
            if isinstance(error, UsageError) or not (config.seeds or is_absent):
                raise
            cause = str(error)
            if config.seeds:
                try:
                    return _opened(_client_of(config), self._brief)
                except JoinTimeout as silence:
                    cause += f". Of the seeds: {silence}"
            advice = ONLY_SERVERS if is_absent and self._can_run_member else ""
            raise JoinTimeout(advice + cause) from error


class _Attempt:
    """Opens a store on a thread of its own.

    Args:
        repeats: retry after an error, because the ring needs this member even if no call does.

    Attributes:
        store: the store, once it is open.
        error: the last reason why it is not.
    """

    def __init__(self, open_store: Callable[[], BlockingStore], *, repeats: bool) -> None:
        self.store: BlockingStore | None = None
        self.error: Exception | None = None
        self.began = time.monotonic()
        self._open_store = open_store
        self._repeats = repeats
        self._pid = os.getpid()
        self._ended = threading.Event()

    @property
    def is_inherited(self) -> bool:
        """Whether it is a forked child's copy, which has no thread."""
        return self._pid != os.getpid()

    @property
    def has_failed(self) -> bool:
        """Whether it has ended without a store."""
        return self._ended.is_set() and self.store is None

    def begin(self) -> None:
        """Start the thread."""
        _under_way.add(self)
        threading.Thread(target=self._run, name="dynamokv-django", daemon=True).start()

    def ends_by(self, deadline: float) -> bool:
        """Wait for its end, until this time of the monotonic clock."""
        return self._ended.wait(max(0.0, deadline - time.monotonic()))

    def wait(self, deadline: float) -> BlockingStore:
        """The store. Raises the error of the opening, or ``JoinTimeout`` at the deadline."""
        self.ends_by(deadline)
        if self.store is None:
            # Many calls raise one error, whose traceback would grow with each.
            raise (self.error or JoinTimeout(STILL_OPENING)).with_traceback(None)
        return self.store

    def _run(self) -> None:
        while self.store is None:
            try:
                self.store = self._open_store()
            except Exception as error:  # for the calls that wait
                last, self.error = self.error, error
                if not self._repeats or isinstance(error, HandleError):
                    break
                if repr(error) != repr(last):
                    log.error("the member failed to start, retrying: %s", error)
                time.sleep(RETRY_SECONDS)
        _under_way.discard(self)
        self._ended.set()


_sources: Final[list[tuple[object, Source]]] = []
"""With their settings, which cannot be hashed."""

_under_way: Final[set[_Attempt]] = set()
_lock = threading.RLock()


def _before_fork() -> None:
    for attempt in list(_under_way):
        attempt.ends_by(attempt.began + FORK_SECONDS)


def _after_fork() -> None:
    global _lock
    _lock = threading.RLock()
    _under_way.clear()


os.register_at_fork(before=_before_fork, after_in_child=_after_fork)


def source_of(
    location: str | Iterable[str], options: dict[str, Any], *, live_in_tests: bool
) -> Source:
    """The source of this process for these settings. Raises ``ConfigError`` if one is wrong."""
    settings = (location, options, live_in_tests)
    with _lock:
        for known, source in _sources:
            if known == settings:
                return source
        try:
            source = _new_source(location, dict(options), live_in_tests)
        except UsageError as error:
            raise ConfigError(f"LOCATION or OPTIONS of a cache: {error}") from None
        _sources.append((settings, source))
        return source


def _new_source(location: Any, options: dict[str, Any], live_in_tests: bool) -> Source:
    if "store" in options:
        store = options.pop("store")
        if location or options:
            others = ", ".join(["LOCATION"] * bool(location) + [*options])
            raise ConfigError(f"OPTIONS['store'] replaces all connection settings: remove {others}")
        return Lent(store, live_in_tests)
    timeout = options.pop("timeout", None)
    config: ClientConfig | NodeConfig
    if isinstance(location, str) and location.strip().lower().startswith("dynamokv:"):
        config = dynamokv.from_url(location, **options).config
        timeout = url.parse(location).settings.get("timeout") if timeout is None else timeout
    elif MEMBER_OPTIONS.isdisjoint(options):
        nodes = {"nodes": location} if location else {}
        config = ClientConfig.load(options.pop("config", None), **options | nodes)
    elif location:
        raise ConfigError(
            "LOCATION configures a client, but OPTIONS configure a member: move the addresses "
            "from LOCATION to OPTIONS['seeds']"
        )
    else:
        config = NodeConfig.load(options.pop("config", None), **{"shared": True} | options)
    if isinstance(config, NodeConfig) and not config.shared:
        raise ConfigError("shared must be True or 'attach': the workers of a host share one member")
    return Configured(config, _seconds(timeout), live_in_tests)


def _seconds(timeout: object) -> float:
    try:
        found = CONNECT_SECONDS if timeout is None else seconds(timeout)
    except ValueError as error:
        raise ConfigError(f"timeout {error}") from None
    if not 0 < found <= threading.TIMEOUT_MAX / 2:
        raise ConfigError(f"timeout must be a positive, finite number of seconds, not {timeout!r}")
    return found


def _opened(config: ClientConfig | NodeConfig, timeout: float) -> BlockingStore:
    """An open handle with exactly these settings."""
    if isinstance(config, ClientConfig):
        hosts = quote(",".join(config.nodes))
        return dynamokv.from_url(f"dynamokv://{hosts}", config=config, timeout=timeout).start()
    # The keyword replaces the directory of the URL, also by None for a member in memory.
    url = "dynamokv:///data_dir"
    return dynamokv.from_url(url, config=config, data_dir=config.data_dir, timeout=timeout).start()


def _has_lost_member(store: BlockingStore) -> bool:
    """Whether it is attached to a shared member that does not run at the moment."""
    if not isinstance(store, Node):
        return False
    worker: Any = store._running().core
    return not worker.linked


def _client_of(member: NodeConfig) -> ClientConfig:
    """The settings of a client of the member's ring."""
    names = ("cluster", "secret", "secret_file", "authorized_keys", "request_timeout")
    return ClientConfig(nodes=member.seeds, **{name: getattr(member, name) for name in names})
