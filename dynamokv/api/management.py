"""The calls that manage a ring, such as ``remove`` and ``leave``. Members and clients have them,
and buckets do not. Real members and clients, their ``blocking`` views, and the simulated ones of
``dynamokv.testing`` all inherit these calls from here.

Each change except ``finish_upgrade`` goes through ``_manage``, which checks its arguments, and has
the session (the connection to the ring) carry it out. The ``...Role`` classes add what only a
member or only a client has.

Most blocking methods are generated. After a change of an asyncio class, run
``python -m tests.api.generate_blocking``.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, cast

from dynamokv.api._generated.management import (
    BlockingClientRoleMethods,
    BlockingManagementMethods,
    BlockingMemberRoleMethods,
)
from dynamokv.api.asynchronous import AsyncStore, AsyncView
from dynamokv.api.inspection import reports
from dynamokv.api.max_stale.metrics import with_own_metrics
from dynamokv.api.plumbing import calls, ring_level
from dynamokv.api.plumbing.management_arguments import PLAN_SECONDS, checked, checked_zone
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.runtime.reports import owners
from dynamokv.runtime.reports.local_reads import with_own_reads
from dynamokv.types import RateLimit
from dynamokv.util.durations import Duration
from dynamokv.wire.messages import Management
from dynamokv.wire.status import Status


class AsyncManagement(AsyncStore):
    """An asyncio store that can change the ring's membership."""

    _session: RingConnection

    async def remove(self, member: str, *, timeout: Duration | None = None) -> None:
        """Remove a member that is permanently down, and wait until the other members have restored
        its data from their replicas. For a member that is running, use ``leave``. For a key, use
        ``delete``.

        Args:
            member: the member's address, or a prefix of its id.
            timeout: seconds to wait; None waits until the data is restored.

        Raises:
            ChangeRefused: there is no such member, it is up, or a partition would have too few
                owners left to copy from. If too few owners are left, see ``recover``.
            ChangeTimeout: the timeout passed. The removal continues in the background.
        """
        await self._manage(Management.REMOVE, [member], timeout)

    async def recover(
        self, lost: Sequence[str], *, accept_loss: bool = False, timeout: Duration | None = None
    ) -> None:
        """Repair a ring that has permanently lost a majority of its voters, the members that agree
        on membership changes. This removes the lost members; all other members must be up.

        Args:
            lost: addresses or id prefixes of all members that are down. Never restart these members
                with their old data.
            accept_loss: True proceeds even if acknowledged writes may have been lost.
            timeout: seconds to wait; None waits until the recovery is complete.

        Raises:
            ChangeRefused: nothing was changed; the message gives the reason.
            ChangeTimeout: the timeout passed. Call it again, unless ``status()`` shows the change.
        """
        await self._manage(Management.RECOVER, lost, timeout, accept_loss=accept_loss)

    async def drop_region(
        self, name: str, *, accept_loss: bool = False, timeout: Duration | None = None
    ) -> None:
        """Remove a region with all its members, and wait until the other regions have its writes.
        Afterwards, stop the members of the dropped region. Keep their data directories if you have
        accepted a loss.

        Args:
            name: the name of the region.
            accept_loss: True gives up a region that is down permanently, with the writes that only
                it holds. If the region is in fact running, and only cut off from the network, True
                splits the ring in two.
            timeout: seconds to wait; None waits until the region is gone.

        Raises:
            ChangeRefused: nothing was changed; the message gives the reason.
            ChangeTimeout: the timeout passed. Call it again, unless ``status()`` shows the change.
        """
        await self._manage(Management.DROP_REGION, [name], timeout, accept_loss=accept_loss)

    async def finish_upgrade(self, *, timeout: Duration | None = None) -> bool:
        """Enable all features of this release, once every member runs it. Afterwards the ring
        refuses members of the previous release, so you cannot roll back. In a new ring, or after a
        finished upgrade, this changes nothing.

        Args:
            timeout: seconds to wait; None means the timeout of other calls.

        Returns:
            Whether the upgrade is finished. If not, the obstacle is logged: a member runs the
                previous release or has the setting ``rollback_to``, or too many members are down.
                It is safe to repeat the call, so an application may make it each time it starts.
        """
        scope = self._scope._replace(budget_ms=self._scope.budget_of(timeout))
        return await self._run(ring_level.finish_upgrade(self._session, scope))

    async def regroup(self, *, timeout: Duration | None = None) -> None:
        """Reassign the partitions now, so that many of them have the same set of owners, and wait
        until their data has moved. Calls then cost less, because keys with the same owners share
        requests. Regrouping waits while a member is down, full, or in doubt (it may have lost
        writes). ``plan`` shows what a regrouping would move.

        A ring also regroups by itself, once its members have been stable for ten minutes. If the
        ring was created by a release that had no regrouping, this automatic regrouping begins only
        after the first call of this method.

        Args:
            timeout: seconds to wait; None waits until the data has moved.

        Raises:
            ChangeRefused: the members have no room for the moves.
            ChangeTimeout: the timeout passed. A regrouping that has begun continues in the
                background. It is safe to repeat the call.
        """
        await self._manage(Management.REGROUP, [], timeout)

    async def change_n(self, n: int, *, timeout: Duration | None = None) -> None:
        """Change the number of copies of each key, and wait until each partition has that many
        owners. With fewer than ``n`` members, it waits until every member is an owner. The ring
        serves requests meanwhile. ``plan(n=...)`` shows what would move. To call a change off,
        change ``n`` back.

        With the present ``n``, the call changes nothing. It waits until an earlier change has
        finished adding or dropping copies.

        Args:
            n: the number of copies in each region. All regions together may have 1 to 9 copies.
                With fewer than 3, calls fail while an owner is down, and a lost disk may lose data.
            timeout: seconds to wait; None waits until the data has moved.

        Raises:
            ChangeRefused: the regions would have too many copies, the members have no room for
                them, or another call has changed ``n`` meanwhile.
            Unavailable: too few members answer to begin the change.
            ChangeTimeout: the timeout passed. A change that has begun continues in the background.
                It is safe to repeat the call.
        """
        await self._manage(Management.CHANGE_N, [], timeout, n=n)

    async def plan(
        self,
        leaving: Sequence[str] = (),
        joining: int = 0,
        *,
        n: int | None = None,
        zone: str | None = None,
    ) -> dict[str, Any]:
        """Compute how much data a change would move, and whether the members have room for that
        data. This call changes nothing.

        Args:
            leaving: addresses or id prefixes of the members that would leave.
            joining: the number of new members that would join the region of this process.
            n: the number of copies that the ring would change to.
            zone: the zone of the new members; "" for none. By default, it is the zone of this
                process, or else of a member that it connects to.

        Returns:
            A dict with these entries:

                - ``copies``: by address, how many partition replicas each member would receive.
                - ``moving``, ``dropped``, ``of``: how many replicas would be copied, how many would
                  be deleted, and how many exist now.
                - ``bytes``: about how much data would move; None if no store has a size limit.
                - ``fits``: False if some members lack room. The entry ``lacking_bytes`` names them.
                - ``assumes``: what the plan assumes. It has ``n``, and the ``region``, ``zone`` and
                  ``weight`` of the new members. Its entry ``up`` lists the members that the plan
                  counts as up although they are down.
                - ``regrouping``: if regrouping would move more data after the change, a dict with
                  ``copies``, ``moving`` and ``of`` for that regrouping, and the ``owner_sets`` that
                  it would end with.
                - ``caveats``: a warning for each region that would keep fewer copies than asked
                  for, or in which the loss of one zone would leave keys without a majority.

        Raises:
            ChangeRefused: ``leaving`` names an unknown member, or all members of the ring or of a
                region. Or the regions would have too many copies.
        """
        options = {"newcomers": joining, "n": n, "zone": checked_zone(zone)}
        return await self._manage(Management.PLAN, leaving, PLAN_SECONDS, **options)

    async def _manage(
        self, action: Management, names: Sequence[str], timeout: Duration | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(action, names, timeout, **options)
        if not self._session.opened:
            await self._open()
        return await self._session.manage_async(action, names, seconds, **options)

    async def _refresh(self) -> None:
        """Make the next ``status()`` and ``metrics()`` up to date. The view ``kv.blocking`` calls
        this before either method. Only a member overrides it: if the member is shared by the
        processes of its host, those methods return the last report that this process has
        fetched."""


class AsyncHandleView(AsyncView[Any]):
    """The asyncio view of a blocking member or client."""

    _store: Any

    async def status(self) -> Status:
        """Return the result of ``status()`` on the blocking member or client."""
        report: Status = await asyncio.to_thread(self._store.status)
        return report

    async def metrics(self) -> dict[str, Any]:
        """Return the result of ``metrics()`` on the blocking member or client."""
        report: dict[str, Any] = await asyncio.to_thread(self._store.metrics)
        return report

    async def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        report: dict[str, Any] = await asyncio.to_thread(self._store.ring)
        return report


class BlockingManagement(BlockingManagementMethods):
    """A blocking store that can change the ring's membership."""

    _session: RingConnection | LazySession

    @property
    def asyncio(self) -> AsyncHandleView:
        """An asyncio version of this object's key-value calls, ``status``, ``metrics`` and
        ``ring``. It shares the connection, can be awaited on any event loop, and never blocks."""
        return AsyncHandleView(self)

    def _manage(
        self, action: Management, names: Sequence[str], timeout: Duration | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(action, names, timeout, **options)
        return self._session.manage(action, names, seconds, **options)


class MemberRole(ABC):
    """The methods of a member that are plain functions in the blocking and the asyncio API
    alike."""

    _session: Any

    @property
    @abstractmethod
    def node_id(self) -> str:
        """The unique id of this member in the ring, as a hexadecimal string."""

    def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        # ``view`` calls the function with the runtime, on its event loop, and returns the result.
        found: dict[str, Any] = self._session.view(owners.ring)
        return found

    @abstractmethod
    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        """Change the settings of the member, and apply them."""

    def limit_rate(
        self,
        limit: RateLimit | str | float | None,
        *,
        bucket: str | None = None,
        each_client: bool = False,
    ) -> None:
        """Set or remove a rate limit of this member while it runs. Calls over the limit raise
        ``RateLimited``.

        Args:
            limit: for example ``"100/s"`` or ``"100/s 5MiB/s burst 0.5s"``; None removes the limit.
            bucket: the name of a bucket, to limit only the calls for that bucket.
            each_client: True applies the limit to each client separately.
        """
        self._limit(limit, bucket, each_client)


class AsyncMemberRole(AsyncManagement, MemberRole):
    """A member in the asyncio API."""

    async def leave(self, *, timeout: Duration | None = None) -> None:
        """Remove this member from the ring permanently, and wait until the other members have
        copied its data. Afterwards, close this handle; its data directory can be deleted.

        Args:
            timeout: seconds to wait; None waits until the data is copied.

        Raises:
            ChangeRefused: this is the last member of the ring or its region, or the last that can
                vote on membership changes. It is also raised if the other members have no room, or
                if ``stay`` was called. Finally, it is raised if this member was cut off while it
                left, or if its disk was full while it held hints (writes for other members). In
                these last two cases, keep its data directory.
            ChangeTimeout: the timeout passed. The removal continues while this member runs.
        """
        await self._manage(Management.LEAVE, [self.node_id], timeout)

    async def stay(self, *, timeout: Duration | None = None) -> None:
        """Call off this member's leave, if one is under way. A ``leave`` call that is still waiting
        then raises ``ChangeRefused``. The member gets its share of the data back in the background.

        Args:
            timeout: seconds to wait; None waits until the members have agreed.

        Raises:
            ChangeRefused: it has left already, its host is stopping, or its region is being
                dropped.
            ChangeTimeout: the timeout passed. It is safe to repeat the call.
        """
        await self._manage(Management.STAY, [self.node_id], timeout)


class BlockingMemberRole(BlockingMemberRoleMethods, BlockingManagement, MemberRole):
    """A member in the blocking API."""


class AsyncClientRole(AsyncManagement):
    """A client in the asyncio API."""

    async def leave(self, member: str, *, timeout: Duration | None = None) -> None:
        """Remove a running member from the ring permanently, and wait until the other members have
        copied its data. Afterwards, you can stop the member's process.

        Args:
            member: the member's address, or a prefix of its id.
            timeout: seconds to wait; None waits until the data is copied.

        Raises:
            ChangeRefused: there is no such member, or it cannot be spared: it is the last member of
                the ring or its region, or the last that can vote on membership changes. It is also
                raised if the other members have no room, or if ``stay`` was called.
            ChangeTimeout: the timeout passed. The removal continues in the background.
        """
        await self._manage(Management.LEAVE, [member], timeout)

    async def stay(self, member: str, *, timeout: Duration | None = None) -> None:
        """Call off a member's leave, if one is under way. A ``leave`` call that is still waiting
        then raises ``ChangeRefused``. The member gets its share of the data back in the background.

        Args:
            member: the member's address, or a prefix of its id.
            timeout: seconds to wait; None waits until the members have agreed.

        Raises:
            ChangeRefused: it has left already, its host is stopping, or its region is being
                dropped.
            ChangeTimeout: the timeout passed. It is safe to repeat the call.
        """
        await self._manage(Management.STAY, [member], timeout)

    async def status(self) -> Status:
        """Ask a reachable member, of this client's region if possible, for its status: a dict with
        its health, its storage, and which members are up or down. Raises ``QuorumError`` if no
        member answers."""
        found = await self._run(reports.ask_own_region(self._session, self._scope))
        return cast("Status", with_own_reads(found, self._session.running()))

    async def metrics(self) -> dict[str, Any]:
        """Ask any reachable member for its metrics: a dict of its disk use, replication lag and
        event counters. The latencies are those of this client's own calls, once it has made some.
        Raises ``QuorumError`` if no member answers."""
        found = await self._run(reports.ask_metrics(self._scope))
        found = with_own_reads(found, self._session.running())
        return with_own_metrics(found, self._session, self._scope)

    async def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        # This sends no request. It only opens the client, if that is not open yet.
        await self._run(calls.nothing())
        return owners.ring(self._session.running())


class BlockingClientRole(BlockingClientRoleMethods, BlockingManagement):
    """A client in the blocking API."""

    def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        return self._session.view(owners.ring)
