"""Generated from ``api/management.py``: edit that."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, cast

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.inspection import reports
from dynamokv.api.max_stale.metrics import with_own_metrics
from dynamokv.api.plumbing import ring_level
from dynamokv.api.plumbing.management_arguments import PLAN_SECONDS, checked_zone
from dynamokv.runtime.reports.local_reads import with_own_reads
from dynamokv.util.durations import Duration
from dynamokv.wire.messages import Management
from dynamokv.wire.status import Status


class BlockingManagementMethods(BlockingStore):
    """The methods that ``BlockingManagement`` has from ``AsyncManagement``."""

    _manage: Callable[..., dict[str, Any]]

    def remove(self, member: str, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.REMOVE, [member], timeout)

    def recover(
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
        self._manage(Management.RECOVER, lost, timeout, accept_loss=accept_loss)

    def drop_region(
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
        self._manage(Management.DROP_REGION, [name], timeout, accept_loss=accept_loss)

    def finish_upgrade(self, *, timeout: Duration | None = None) -> bool:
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
        return self._run(ring_level.finish_upgrade(self._session, scope))

    def regroup(self, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.REGROUP, [], timeout)

    def change_n(self, n: int, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.CHANGE_N, [], timeout, n=n)

    def plan(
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
        return self._manage(Management.PLAN, leaving, PLAN_SECONDS, **options)


class BlockingMemberRoleMethods(BlockingManagementMethods):
    """The methods that ``BlockingMemberRole`` has from ``AsyncMemberRole``."""

    node_id: Any

    def leave(self, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.LEAVE, [self.node_id], timeout)

    def stay(self, *, timeout: Duration | None = None) -> None:
        """Call off this member's leave, if one is under way. A ``leave`` call that is still waiting
        then raises ``ChangeRefused``. The member gets its share of the data back in the background.

        Args:
            timeout: seconds to wait; None waits until the members have agreed.

        Raises:
            ChangeRefused: it has left already, its host is stopping, or its region is being
                dropped.
            ChangeTimeout: the timeout passed. It is safe to repeat the call.
        """
        self._manage(Management.STAY, [self.node_id], timeout)


class BlockingClientRoleMethods(BlockingManagementMethods):
    """The methods that ``BlockingClientRole`` has from ``AsyncClientRole``."""

    def leave(self, member: str, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.LEAVE, [member], timeout)

    def stay(self, member: str, *, timeout: Duration | None = None) -> None:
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
        self._manage(Management.STAY, [member], timeout)

    def status(self) -> Status:
        """Ask a reachable member, of this client's region if possible, for its status: a dict with
        its health, its storage, and which members are up or down. Raises ``QuorumError`` if no
        member answers."""
        found = self._run(reports.ask_own_region(self._session, self._scope))
        return cast("Status", with_own_reads(found, self._session.running()))

    def metrics(self) -> dict[str, Any]:
        """Ask any reachable member for its metrics: a dict of its disk use, replication lag and
        event counters. The latencies are those of this client's own calls, once it has made some.
        Raises ``QuorumError`` if no member answers."""
        found = self._run(reports.ask_metrics(self._scope))
        found = with_own_reads(found, self._session.running())
        return with_own_metrics(found, self._session, self._scope)
