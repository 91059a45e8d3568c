"""How an adapter uses the shared member of its host: as a server, or as a guest.

The processes of a host share one member, which one of them runs. Web workers and short commands,
such as ``manage.py migrate``, load the same settings. If a command started the member, the ring
would gain a member that vanishes seconds later. So a handle begins as a *guest*, which only uses
the member, and ``contrib/boot.py`` makes it a *server* by ``keep_open`` once it knows that the
process is a web server. The *seeds* are the addresses, from the settings, at which the ring is
found. Each ``HostState`` has a connection of its own::

    GUEST ── the member to which it was attached stops ──> DETOUR
      │                                                      │
      └─────────────── keep_open ──> SERVER <── keep_open ───┘

After ``keep_open``, a guest that is connected goes on using that connection until the member
serves.

A *handle* is the object that the application holds. Before each call, its *policy* is asked to
``choose`` a connection. A ``SharingPolicy`` opens one on demand, shares it with equal handles, and
keeps it in ``current``.

Rules:
    - A *server* runs the member whenever no other process does. It starts the member in the
      background, so that the server can boot while the other hosts are down. Its calls wait up to
      ``timeout`` seconds for the member.
    - A *guest*, such as a command, attaches to the member. If the member does not run, or stops,
      the guest is a client of the seeds. So a guest never joins a ring, which would be left with a
      dead member when the command ends.
    - As an exception, a guest runs the member itself if the ring has no other host, as on a laptop.
    - A client has no ``address``, ``node_id`` or status of its own. So if a guest that uses the
      seeds is asked about its member, it becomes a server, provided that it was made with
      ``last_resort``. Otherwise it raises ``JoinTimeout``. Django's guests are made without that
      option, so the adapter hands out a ``Client`` for a guest that uses the seeds.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Coroutine, Hashable
from dataclasses import replace
from enum import Enum, auto
from functools import cached_property, partial
from threading import Timer
from typing import Any, Final, Literal

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.client import Client
from dynamokv.api.for_adapters.any_store import MayBeGuest
from dynamokv.api.node import THREAD_NAME, Node
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState, Life
from dynamokv.api.plumbing.sessions.policy import SharingPolicy
from dynamokv.api.url import key_of
from dynamokv.config import NodeConfig, client_of
from dynamokv.errors import DynamoKVError, JoinTimeout, UsageError
from dynamokv.runtime.process.loop import Hooks, Runtime
from dynamokv.runtime.shared.directory import SharedDirectory
from dynamokv.runtime.shared.worker import WorkerRuntime, open_shared
from dynamokv.runtime.shutdown.leaving import may_hand_over
from dynamokv.runtime.startup.client import open_client
from dynamokv.runtime.startup.other_site import check_command
from dynamokv.types import RateLimit
from dynamokv.util.addresses import is_auto, is_loopback, split_address
from dynamokv.util.real_time import monotonic

JOIN_SECONDS: Final = 3600.0
"""Timeout of one attempt to start the member. The timeout is long, because the other hosts may be
deployed much later, and need this member to found the ring."""

GUEST_SECONDS: Final = 2.5
"""How long a guest waits for the member of its host, and then for the seeds. Either answers in
milliseconds if it runs."""


class HostState(Enum):
    """Which connection the next call of a handle uses."""

    GUEST = auto()
    """The handle is attached to the member of its host. If no member was running when the handle
    opened, it uses its ``Fallback``."""
    DETOUR = auto()
    """A guest whose link to the member has broken uses its ``Fallback`` from then on."""
    SERVER = auto()
    """The handle uses the member, and runs it whenever no other process does."""


class Fallback(Enum):
    """What a guest does without the member of its host. The settings decide that."""

    NONE = auto()
    """It waits for the member, and then fails."""
    SEEDS = auto()
    """It is a client of the seeds."""
    OWN_MEMBER = auto()
    """It runs the member itself, because the ring has no other host."""


def member_of_host(config: NodeConfig, timeout: float, *, last_resort: bool = False) -> Node:
    """A handle that is a guest until its policy is told to ``keep_open``. With ``last_resort``,
    even a guest runs the member if no seed answers."""
    node = HostNode._lazy(config, timeout, None)
    node._policy = HostPolicy(config, timeout, last_resort)
    node._session = LazySession(node._policy)
    node._scope.catalogs.follow(node._session)
    return node


def is_missed(config: NodeConfig) -> bool:
    """Whether this member should run, but no process runs it.

    It should run if starting it would add no unexpected member to a ring. That is so in three
    cases:

    - It has run before, and did not leave the ring at its exit (``leave_on_exit`` is off).
    - It is the only member.
    - It is a seed.
    """
    directory = _directory(config)
    has_place = directory.was_used() and not config.leave_on_exit
    is_known = has_place or _is_alone(config) or config.address in config.seeds
    return is_known and not directory.is_taken()


def _is_alone(config: NodeConfig) -> bool:
    """Whether the settings name no other member."""
    if len(config.seeds) == 1 and is_auto(config.address):
        return is_loopback(split_address(config.seeds[0])[0])
    return {*config.seeds} <= {config.address}


def _directory(config: NodeConfig) -> SharedDirectory:
    """The member's shared directory, for inspection only. With ``"attach"``, no file is created."""
    return SharedDirectory(replace(config, shared="attach"))


class HostNode(Node, MayBeGuest):
    """A handle that makes sure that its host's member runs before any call about that member, such
    as ``status()``."""

    _policy: HostPolicy

    @cached_property
    def _client(self) -> Client:
        client = Client.__new__(Client)
        client.config = client_of(self.config)
        client._scope = self._scope
        client._session = self._session
        return client

    def _actual(self) -> BlockingStore:
        """The handle that an adapter hands out: a ``Client`` while the calls go to the seeds."""
        return self._client if self._policy.is_client() else self

    def _running(self) -> Runtime:
        self._policy.need_member()
        return super()._running()

    def _report(self, part: Literal["status", "metrics"]) -> dict[str, Any] | None:
        self._policy.need_member()
        return super()._report(part)

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        self._policy.need_member()
        super()._limit(limit, bucket, each_client)

    def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        self._policy.need_member()
        return super().ring()


class HostPolicy(SharingPolicy):
    """Chooses the connection of each call by the ``HostState``. The connection of ``SERVER`` is
    this policy's own, ``current``. ``GUEST`` and ``DETOUR`` each have a plain ``SharingPolicy``.

    Args:
        timeout: how long a server's calls wait for the member.
        last_resort: a guest also runs the member if no seed answers. The process may be a web
            server that was not recognised as such, and it may have to found the ring.
    """

    def __init__(self, config: NodeConfig, timeout: float, last_resort: bool) -> None:
        self._serves_from = math.inf  # when it becomes a server, if ``serve_after`` has said so
        self._timer: Timer | None = None
        self._config = config
        self._timeout = timeout
        self._last_resort = last_resort
        self._guest_seconds = min(GUEST_SECONDS, timeout / 2)
        self._fallback = Fallback.SEEDS if config.seeds else Fallback.NONE
        if config.shared is True and _is_alone(config):  # with "attach", it never runs the member
            self._fallback = Fallback.OWN_MEMBER
        super().__init__(
            *self._policy_arguments(HostState.SERVER, partial(open_shared, config, JOIN_SECONDS))
        )
        # Until the server has a connection, the session uses ``interim`` for the reads that it
        # answers within this process.
        self._guest = self.interim = SharingPolicy(
            *self._policy_arguments(HostState.GUEST, self._open_as_guest)
        )
        self._detour = SharingPolicy(
            *self._policy_arguments(HostState.DETOUR, self._open_without_member)
        )

    def _policy_arguments(
        self, state: HostState, open_runtime: Callable[[Hooks], Coroutine[Any, Any, Runtime]]
    ) -> tuple[Callable[[], RingConnection], str, Hashable]:
        """The arguments of the ``SharingPolicy`` for the connection of this state: a function that
        makes it, the name of its thread, and the key under which handles share it."""
        may_serve = state is HostState.SERVER or self._last_resort
        make = partial(
            RingConnection,
            open_runtime,
            "",  # no error message for a call that comes before the connection is open
            switch_interval=self._config.switch_interval,
            hands_over=may_hand_over(self._config) and may_serve,
        )
        return make, THREAD_NAME, (state, key_of(self._config, self._timeout))

    def serve_after(self, timer: Timer) -> None:
        """Remember the timer that will call ``keep_open``. A forked child has lost the timer's
        thread, so there the first call after the timer's time calls ``keep_open``."""
        self._timer, self._serves_from = timer, monotonic() + timer.interval

    def open_now(self) -> None:
        """Open the connection. With ``last_resort``, a guest first becomes a server, and waits for
        its member."""
        if self._last_resort:
            self.keep_open()
            if not super().open_soon().wait(self._timeout):
                raise self._not_ready()
        super().open_now()

    def is_client(self) -> bool:
        """Whether the next call goes to the seeds. Opens its connection."""
        return not isinstance(self.choose().running(), WorkerRuntime)

    def need_member(self) -> None:
        """Let the next call go to the member of this host, or raise ``JoinTimeout``."""
        if self.is_client():
            self.open_now()
            if self.is_client():
                raise JoinTimeout(
                    "this call is about the member of this host, which does not serve, and a "
                    "command does not start it: start the application here"
                )

    def release(self) -> bool:
        """Release all its connections."""
        self._serves_from = math.inf
        if self._timer is not None:
            self._timer.cancel()
        self._guest.release()
        self._detour.release()
        return super().release()

    # --- the connections of a guest ---------------------------------------------------------------

    async def _open_as_guest(self, hooks: Hooks) -> Runtime:
        config = self._config
        must_attach = self._fallback is Fallback.NONE
        try:
            if must_attach or _directory(config).is_taken():
                return await open_shared(
                    replace(config, shared="attach"), self._guest_seconds, hooks
                )
        except DynamoKVError as error:
            if isinstance(error, UsageError) or must_attach:
                raise
        return await self._open_without_member(hooks)

    async def _open_without_member(self, hooks: Hooks) -> Runtime:
        config = self._config
        if self._fallback is Fallback.SEEDS:
            # This raises if a member of another data directory has this address, as when a staging
            # site has copied the URL of production.
            await check_command(config, _directory(config).is_taken, self._guest_seconds / 2)
            try:
                return await open_client(client_of(config), self._guest_seconds, hooks)
            except JoinTimeout as error:
                if not self._last_resort:
                    raise JoinTimeout(
                        "the member of this host does not serve, and a command does not start it: "
                        f"start the application here, or on the seeds. Of the seeds: {error}"
                    ) from None
        return await open_shared(config, self._timeout, hooks)

    def _state(self) -> HostState:
        """The state for the next call. It is derived from the connections, and not stored, because
        other handles share those connections, and a fork ends them. ``_persists`` is set by
        ``keep_open``."""
        if not self._persists and monotonic() >= self._serves_from:
            self.keep_open()
        if self._persists and (not self._guest.opened or super().open_soon().has_started):
            return HostState.SERVER
        may_detour = self._fallback is not Fallback.NONE
        is_detoured = self._detour.opened or (may_detour and _has_lost_member(self._guest))
        return HostState.DETOUR if is_detoured else HostState.GUEST

    def _of_guest(self) -> SharingPolicy | None:
        """The policy of ``GUEST`` or ``DETOUR`` that the next call uses. None if the call uses the
        server's connection."""
        if (state := self._state()) is HostState.SERVER:
            return None
        return self._detour if state is HostState.DETOUR else self._guest

    # --- calls ------------------------------------------------------------------------------------

    @property
    def opened(self) -> bool:
        """Whether the next call has a connection."""
        if (connection := self.current) is not None and connection.lifecycle.has_started:
            return True
        return (guest := self._of_guest()) is not None and guest.opened

    def peek(self) -> tuple[Life, Runtime | None]:
        """The state and the runtime of the server's connection, or until then of the guest's."""
        return super().peek() if self.current else self._guest.peek()

    def open_soon(self) -> ConnectionState:
        """Begin to open the connection of the next call."""
        return guest.open_soon() if (guest := self._of_guest()) else super().open_soon()

    def wait_until_open(self, seconds: float | None = None) -> bool:
        """Wait for the connection of the next call. A server raises ``JoinTimeout`` if its member
        is not ready in time."""
        if guest := self._of_guest():
            return guest.wait_until_open(seconds)
        if not super().wait_until_open(self._timeout if seconds is None else seconds):
            raise self._not_ready()
        return True

    async def connect(self) -> None:
        """``wait_until_open`` for a task."""
        if not await self.open_soon().wait_async(None if self._of_guest() else self._timeout):
            raise self._not_ready()

    def _not_ready(self) -> JoinTimeout:
        start = _directory(self._config).start()
        return JoinTimeout(
            f"the member of this host is not ready yet: {start.waits_for if start else 'it starts'}"
        )

    def choose(self) -> RingConnection:
        """The server's connection once that is open, and until then a guest's."""
        while (connection := self.current) is None or not connection.lifecycle.has_started:
            if guest := self._of_guest():
                return guest.choose()
            self.wait_until_open()
        return connection


def _has_lost_member(guest: SharingPolicy) -> bool:
    """Whether the guest has attached to the member, and its link to the member is down now."""
    runtime = guest.choose().running() if guest.opened else None
    return isinstance(runtime, WorkerRuntime) and not runtime.core.linked
