"""Where a cache gets its store: a client, the member of this host, or a handle of the application.

Django makes a cache object for each thread or request, and these must not each open a store. So all
cache objects with equal settings share one ``Source``, which opens the store.

Rules:
    - Only a process that serves requests may run the member of its host. If a management command
      ran it, the member would stop when that command ends.
    - A process that serves requests opens its store in the background. A request waits only briefly
      for the store, because a worker that waited long would be killed by its web server.
    - Tests get a ring of their own in each process, whatever the settings say.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final, cast

from django.utils.module_loading import import_string

import dynamokv
from dynamokv.api import url
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.client import CONNECT_SECONDS, Client
from dynamokv.api.for_adapters.internals import Internals, LazyOpening, lazy_opening
from dynamokv.api.plumbing.calls import SYSTEM_CLOCK
from dynamokv.config import ClientConfig, NodeConfig, client_of
from dynamokv.config.url import is_url, load, timeout_of, with_one_timeout
from dynamokv.contrib import boot
from dynamokv.contrib.django import process
from dynamokv.errors import ConfigError, JoinTimeout, UsageError
from dynamokv.util import forks
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from dynamokv.wire.status import Status

log = get_logger("dynamokv.django")

_IN_MIGRATE: Final = (
    "This migrate uses the cache, so start the ring first. Before a first deploy nothing is "
    "cached, and you may set OPTIONS['IGNORE_EXCEPTIONS'] for this run instead"
)

GRACE_SECONDS: Final = 1.0
"""A call waits this much longer than an attempt to open the store may take. So if the attempt
fails, the call can raise the attempt's own error, which names the cause, instead of a general
timeout."""

PROBE_SECONDS: Final = 2.0
"""In a worker that is younger than this, a probe waits for the store to open. Otherwise a probe
could fail whenever the web server has just replaced a worker."""

TEST_PARTITIONS: Final = 8
"""Partitions of a test process's ring. With few partitions, start-up and ``clear()`` are fast."""

MEMBER_OPTIONS: Final = frozenset({"shared", "data_dir", "address", "seeds"})

NO_ENTRY: Final = (
    "add 'dynamokv.contrib.django' to INSTALLED_APPS. Without that entry, a host starts its member "
    "only at its first use of the cache, and the other hosts miss it until then"
)


class Source(ABC):
    """The store of all caches with the same settings.

    Args:
        live_in_tests: whether tests use the same store as the application.
    """

    def __init__(self, live_in_tests: bool) -> None:
        self._live_in_tests = live_in_tests
        self._of_tests: dict[forks.HomeProcess, dynamokv.Node] = {}  # each process's test ring

    def start(self) -> None:
        """This process serves requests: begin to open the store, and do not wait for it."""
        if not self._is_isolated():
            self._start()

    def store(self, hurried: bool) -> BlockingStore:
        """The store. Raises the error of the opening if it failed; the next call retries.

        Args:
            hurried: whether the caller would ignore that error. A hurried caller waits only during
                the first attempt to open the store, and not during later attempts.
        """
        return self._ring_of_tests() if self._is_isolated() else self._store(hurried)

    def is_open(self) -> bool:
        """Whether ``store`` returns at once, so that an event loop may call it."""
        return forks.origin() in self._of_tests if self._is_isolated() else self._is_open()

    def status(self) -> Status:
        """The status of the store, for a health probe. If the store cannot be opened, this raises
        the error that says why."""
        return cast("Client | dynamokv.Node", self.store(hurried=True)).status()

    def config(self) -> ClientConfig | NodeConfig:
        """The settings with which ``manage.py dynamokv`` reaches the ring. They are those of a
        client, or of the shared member to which the command attaches."""
        handle = self._ring_of_tests() if self._is_isolated() else self._handle()
        if isinstance(handle, Client):
            return handle.config
        if isinstance(handle, dynamokv.Node) and not handle.config.shared:
            return client_of(replace(handle.config, seeds=(handle.address,)))
        return handle.config

    @abstractmethod
    def known_store(self) -> BlockingStore | None:
        """The store that the settings name, without opening it. None if the settings give a dotted
        path that has not been imported yet."""

    @abstractmethod
    def _handle(self) -> Client | dynamokv.Node: ...

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def _is_open(self) -> bool: ...

    @abstractmethod
    def _store(self, hurried: bool) -> BlockingStore: ...

    def _is_isolated(self) -> bool:
        """Whether this process runs tests, and so gets a private ring."""
        return not self._live_in_tests and process.runs_tests()

    def _ring_of_tests(self) -> dynamokv.Node:
        if (here := forks.origin()) not in self._of_tests:
            # With a ready-made ``NodeConfig``, ``join`` ignores the environment, whose seeds and
            # directory may be those of a real ring.
            config = NodeConfig(partitions=TEST_PARTITIONS, engine="memory")
            node = dynamokv.join(config=config, secret=dynamokv.new_secret())
            if self._of_tests.setdefault(here, node) is not node:
                node.close()
        return self._of_tests[here]


class Lent(Source):
    """A source for ``OPTIONS["store"]``: the application's own handle, or the dotted path of that
    handle. With a path, the application can open the handle after Django has loaded its
    settings."""

    def __init__(self, store: BlockingStore | str, live_in_tests: bool) -> None:
        # A simulated store is not replaced in tests. It is recognised by having its own clock.
        is_simulated = isinstance(store, BlockingStore) and Internals(store).clock != SYSTEM_CLOCK
        super().__init__(live_in_tests or is_simulated)
        self._lent = store
        self._was_found = False  # ``_store`` has returned the handle, so its path is imported

    def known_store(self) -> BlockingStore | None:
        """The handle, unless its path has not been imported yet."""
        handle = self._found() if self._was_found else self._lent
        return handle if isinstance(handle, BlockingStore) else None

    def _is_open(self) -> bool:
        return self._was_found  # The first import of its module may join a ring.

    def _handle(self) -> Client | dynamokv.Node:
        return cast("Client | dynamokv.Node", self._store(hurried=False))

    def _found(self) -> object:
        return import_string(self._lent) if isinstance(self._lent, str) else self._lent

    def _start(self) -> None:
        # ``serve`` begins to open a lazy handle in the background, and ignores any other object.
        boot.serve(self._found())

    def _store(self, hurried: bool) -> BlockingStore:
        handle = self._found()
        if not isinstance(handle, BlockingStore):
            raise ConfigError(
                "OPTIONS['store'] must be a handle from dynamokv.join() or connect(), or its "
                f"dotted path, not {handle!r}: open the handle before the first use of the cache"
            )
        self._was_found = True
        return handle


class Configured(Source):
    """A client, or the shared member of this host.

    Args:
        timeout: seconds that a call waits while the store is being opened.
    """

    def __init__(
        self, config: ClientConfig | NodeConfig, timeout: float, live_in_tests: bool
    ) -> None:
        super().__init__(live_in_tests)
        self._timeout = timeout
        # When this process began to open the store. The first ``_began.get()`` notes that time.
        self._began = forks.PerProcess(monotonic)
        self.handle: Client | dynamokv.Node
        if isinstance(config, NodeConfig):
            from dynamokv.api.for_adapters.host import member_of_host  # not for a client

            self.handle = member_of_host(config, timeout)
        else:
            self.handle = url.lazy_client(config, timeout)
        # The handle is not connected yet. This is the policy that opens it, and says when it has.
        self._opening = cast("LazyOpening", lazy_opening(self.handle))
        has_peers = isinstance(config, NodeConfig) and config.shared is True and bool(config.seeds)
        self._lacks_installed_app = has_peers and process.lacks_installed_app()
        if self._lacks_installed_app:
            log.warning(NO_ENTRY)

    def known_store(self) -> BlockingStore:
        """The handle, which opens at its first call."""
        return self.handle

    def _handle(self) -> Client | dynamokv.Node:
        return self.handle

    def _start(self) -> None:
        self._began.get()  # the first call notes the time
        boot.serve(self.handle)

    def _is_open(self) -> bool:
        return self._opening.opened

    def status(self) -> Status:
        """The status for a probe. It waits for the store only in a worker's first moments."""
        if not self._is_isolated() and not self._opening.opened:
            self._wait_until(self._began.get() + PROBE_SECONDS)
        return super().status()

    def _store(self, hurried: bool) -> BlockingStore:
        if not self._opening.opened:
            # A server may use the cache before ``start`` is called, or without any such call.
            # A member's setting ``server`` says what program runs this process.
            if process.may_run_member(getattr(self.handle.config, "server", None)):
                self._start()
            # A hurried caller waits only until the first attempt to open the store is due to end.
            # Any other caller waits for a whole timeout from now.
            since = self._began.get() if hurried else monotonic()
            try:
                self._wait_until(since + self._timeout + GRACE_SECONDS)
            except JoinTimeout as error:
                if process.migrates():
                    raise JoinTimeout(f"{error}. {_IN_MIGRATE}") from None
                if not self._lacks_installed_app:
                    raise
                raise JoinTimeout(f"{error}. Also {NO_ENTRY}") from None
        return self.handle

    def _wait_until(self, deadline: float) -> None:
        if not self._opening.wait_until_open(max(0.0, deadline - monotonic())):
            raise JoinTimeout("the cache is still connecting to its ring")


_sources: Final[list[tuple[object, Source]]] = []
"""The sources of this process, each with its settings. It is no dict, because settings cannot be
hashed."""


def source_of(
    location: str | Iterable[str], options: dict[str, Any], *, live_in_tests: bool
) -> Source:
    """The source of this process for these settings. Raises ``ConfigError`` if one is wrong."""
    settings = (location, options, live_in_tests)
    for known, source in _sources:
        if known == settings:
            return source
    try:
        source = _new_source(location, with_one_timeout(options), live_in_tests)
    except UsageError as error:
        raise ConfigError(f"LOCATION or OPTIONS of a cache: {error}") from None
    _sources.append((settings, source))
    return source_of(location, options, live_in_tests=live_in_tests)  # another thread may be first


def _new_source(location: Any, options: dict[str, Any], live_in_tests: bool) -> Source:
    if "store" in options:
        store = options.pop("store")
        if location or options:
            others = ", ".join(["LOCATION", *options] if location else options)
            raise ConfigError(f"OPTIONS['store'] replaces all connection settings: remove {others}")
        return Lent(store, live_in_tests)
    timeout = timeout_of(options.pop("timeout", None))
    config: ClientConfig | NodeConfig
    if isinstance(location, (list, tuple)) and len(location) == 1 and is_url(location[0]):
        location = location[0]
    if is_url(location):
        config, url_timeout = load(location, options)
        timeout = timeout or url_timeout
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
    return Configured(config, timeout or CONNECT_SECONDS, live_in_tests)
