"""Calls about the members of the ring, for both APIs; a test compares their signatures. Members and
clients have them, buckets do not."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from dynamokv import limits
from dynamokv.api.asynchronous import AsyncStore
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import milliseconds
from dynamokv.api.sessions.session import BlockingAccess, Session
from dynamokv.config.parsing import member
from dynamokv.errors import UsageError
from dynamokv.runtime.management import manage
from dynamokv.wire.messages import Management

PLAN_SECONDS = 10.0
"""A plan is computed by one member, in less than a second for rings of hundreds."""


class AsyncManagement(AsyncStore):
    """The calls as coroutines."""

    _session: Session

    async def remove(self, member: str, *, timeout: float | None = None) -> None:
        """Give up a member that is down for good. Return when the others have copied its data from
        each other, and it is no member any more.

        Args:
            member: its address, or the start of its id.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: the member is up, or there is none of this name.
            ChangeTimeout: the change goes on.
        """
        await self._manage(Management.REMOVE, [member], timeout)

    async def recover(
        self, lost: Sequence[str], *, accept_loss: bool = False, timeout: float | None = None
    ) -> None:
        """Let the ring go on after most of the members that decide were lost for good. All others
        have to be up.

        Args:
            lost: every member that is down, by address or by the start of its id. None of them may
                return with its data.
            accept_loss: go on although acknowledged writes may be gone.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: nothing was changed; the message says what is missing.
            ChangeTimeout: the change goes on.
        """
        await self._manage(Management.RECOVER, lost, timeout, accept_loss=accept_loss)

    async def plan(self, leaving: Sequence[str] = (), joining: int = 0) -> dict[str, Any]:
        """What would move if these members left, and so many new ones joined. Nothing is changed.

        Returns:
            ``copies``, the number of partition copies that each member would get, by address;
            ``moving``, their sum; ``of``, the number of all copies.

        Raises:
            ChangeRefused: there is no member of this name.
        """
        return await self._manage(Management.PLAN, leaving, PLAN_SECONDS, newcomers=joining)

    async def _manage(
        self, action: Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        if not self._session.opened:
            await self._open()
        return await manage(self._session.here(), action, names, seconds, **options)

    async def _refresh(self) -> None:
        """Make the next ``status()`` and ``metrics()`` up to date."""


class BlockingManagement(BlockingStore):
    """The calls, each of which waits for its result."""

    _session: BlockingAccess

    def remove(self, member: str, *, timeout: float | None = None) -> None:
        """Give up a member that is down for good. Return when the others have copied its data from
        each other, and it is no member any more.

        Args:
            member: its address, or the start of its id.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: the member is up, or there is none of this name.
            ChangeTimeout: the change goes on.
        """
        self._manage(Management.REMOVE, [member], timeout)

    def recover(
        self, lost: Sequence[str], *, accept_loss: bool = False, timeout: float | None = None
    ) -> None:
        """Let the ring go on after most of the members that decide were lost for good. All others
        have to be up.

        Args:
            lost: every member that is down, by address or by the start of its id. None of them may
                return with its data.
            accept_loss: go on although acknowledged writes may be gone.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: nothing was changed; the message says what is missing.
            ChangeTimeout: the change goes on.
        """
        self._manage(Management.RECOVER, lost, timeout, accept_loss=accept_loss)

    def plan(self, leaving: Sequence[str] = (), joining: int = 0) -> dict[str, Any]:
        """What would move if these members left, and so many new ones joined. Nothing is changed.

        Returns:
            ``copies``, the number of partition copies that each member would get, by address;
            ``moving``, their sum; ``of``, the number of all copies.

        Raises:
            ChangeRefused: there is no member of this name.
        """
        return self._manage(Management.PLAN, leaving, PLAN_SECONDS, newcomers=joining)

    def _manage(
        self, action: Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        return self._session.run(lambda runtime: manage(runtime, action, names, seconds, **options))


def checked(
    names: Sequence[str], timeout: float | None, *, newcomers: int = 0, accept_loss: bool = False
) -> tuple[list[str], float | None]:
    """The names as the ring spells them, and the timeout.

    Raises:
        UsageError: an argument is wrong.
    """
    if isinstance(names, str):
        raise UsageError(f"members are a list of addresses or ids, not {names!r}")
    if type(newcomers) is not int or not 0 <= newcomers <= limits.MEMBERS_MAX:
        raise UsageError(f"joining must be from 0 to {limits.MEMBERS_MAX}, not {newcomers!r}")
    if type(accept_loss) is not bool:
        raise UsageError(f"accept_loss must be True or False, not {accept_loss!r}")
    seconds = None if timeout is None else milliseconds("timeout", timeout) / 1000
    try:
        return [member(name) for name in names], seconds
    except ValueError as error:
        raise UsageError(f"a member {error}, or the start of its id") from None
