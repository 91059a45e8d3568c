"""Seeds: the addresses at which a process looks for its ring, and how long it waits for them before
it founds a ring (``seeker.py``) or serves again (``meetings.py``).

The host of a seed may be a DNS name that resolves to the addresses of several processes, as a
Kubernetes service does. Such a *shared* seed stands for all those processes. The runtime looks
names up, again and again, and tells the core with ``SeedResolved``. ``state.seeds`` maps each seed
to its present addresses.

Rules:
    - The founder is the process at the lowest address of the lowest seed. Seeds and addresses are
      compared as text. Seeds are compared as they were configured, and not by their addresses, so
      that all processes agree on the lowest one even while names are still being looked up.
    - How many processes a shared name will have is unknown. If the processes start at the same
      time, each may see only itself, and a name server may list some of them late. Without
      ``expect_members``, the founder therefore waits until the list has settled.
    - A slow seed is not an absent one. A connection to another continent takes over a second, so a
      process waits while a name is looked up, a connection is being made, or an answer is due. A
      seed is absent once its connection has failed, or after ``SLOW_SECONDS``.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv.protocol.base.process_state import ProcessState

CALL_SECONDS: Final = 3.0
"""Time for the members of an existing ring to call a seed that has started."""

RECYCLE_SECONDS: Final = 8.0
"""The wait that applies instead of ``CALL_SECONDS`` while a seed is silent.

That seed may be the only member of an existing ring, and its web server may just be replacing the
worker process.
"""

SETTLE_SECONDS: Final = 5.0
"""How long a single seed, or a name with several addresses, must resolve to the same addresses
before a ring is founded. Meanwhile, name servers list the processes that have started, and members
call."""

SILENT_SECONDS: Final = 20.0
"""Replaces ``SETTLE_SECONDS`` while some of the listed processes are silent: they may be a ring
that restarts."""

SLOW_SECONDS: Final = 10.0
"""The longest wait for a seed whose connection makes progress. It covers a DNS query that is
repeated after five seconds, and then the handshakes over any terrestrial link."""


def in_progress(state: ProcessState, links: Iterable[bytes]) -> list[bytes]:
    """The links on which an answer may still come, because they are up or still connecting."""
    return sorted(link for link in links if not state.peers.link_has_failed(link))


def addresses(state: ProcessState) -> dict[bytes, str]:
    """The present addresses of the seeds, except this process's own, by connection name."""
    found = [address for group in state.seeds.values() for address in group]
    return {address.encode(): address for address in found if address != state.settings.address}


def founding_addresses(state: ProcessState) -> list[str]:
    """The addresses of the lowest seed, in ascending order. The process at the first address founds
    the ring."""
    least = min(state.seeds, default="")
    return sorted(state.seeds[least]) if least else [state.settings.address]


def is_only_seed(state: ProcessState) -> bool:
    """Whether all hosts may have the same settings, with one seed. ``finds_address`` means that no
    address was configured, so that nothing in the settings is special to this host."""
    return state.settings.finds_address and len(state.seeds) == 1


def settle_seconds(state: ProcessState, *, some_are_silent: bool) -> float:
    """How long a founder waits after it has last learned something new about its seeds."""
    if state.settings.expect_members is not None:
        return 0.0
    if is_only_seed(state) or shared_seed(state):
        return SILENT_SECONDS if some_are_silent else SETTLE_SECONDS
    if not state.settings.finds_address:
        return 0.0
    seconds = RECYCLE_SECONDS if some_are_silent else CALL_SECONDS
    # ``RECYCLE_SECONDS`` must not use up a short timeout.
    return max(CALL_SECONDS, min(seconds, state.settings.join_timeout / 2))


def shared_seed(state: ProcessState) -> str:
    """The lowest seed, if it stands for several processes; empty otherwise."""
    least = min(state.seeds, default="")
    # A seed that is not shared is mapped to itself, even if it is a DNS name.
    return least if least and state.seeds[least] != (least,) else ""
