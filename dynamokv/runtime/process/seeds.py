"""Periodic DNS look-ups of the seeds: they tell the protocol core the processes behind a name.

A *seed* is a configured address at which a process looks for its ring. Its name may be *shared*: a
service of Kubernetes has one name, and an address for each process. That address changes when the
process moves. ``Runtime.begin`` starts the look-ups.

Rules:
    - A name with one IPv4 and one IPv6 address is one process in both families. So only the family
      with more addresses counts, IPv4 if there are as many of each.
    - A name with one address is used as it is. The transport looks it up when it connects.
    - A name that has had several addresses stays shared, even while it has only one. The other
      processes may be starting, and a process that saw only its own address would start a separate
      ring.
    - If all hosts have the same settings with a single seed, that seed counts as shared from the
      start, and is looked up often. Its name may move to a new, empty host. The members must
      contact that host before it starts a ring of its own.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from dynamokv import limits
from dynamokv.protocol.base.effects import SeedResolved
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.membership.joining.seeds import is_only_seed
from dynamokv.runtime.threads.timers import Background
from dynamokv.transport.host_names import HostNames, literal
from dynamokv.util.addresses import spelled, split_address

SEEKING_SECONDS = 1.0
SETTLED_SECONDS = 30.0
"""The time between two look-ups of a seed. ``SEEKING_SECONDS`` applies while no other member is
reachable, and ``SETTLED_SECONDS`` while some member is."""


class SeedLookUps:
    """The DNS look-ups of one process.

    Args:
        report: passes a change of addresses to the core.
    """

    def __init__(
        self, state: ProcessState, names: HostNames, report: Callable[[SeedResolved], None]
    ) -> None:
        self._state = state
        self._names = names
        self._report = report
        self._has_single_seed = is_only_seed(state)  # the case of the last rule above
        # A ``literal`` host, which is an IP address or ``localhost``, needs no look-up.
        seeds = [seed for seed in state.settings.seeds if not literal(split_address(seed)[0])]
        # By seed, the addresses that the core knows for it. For a seed that is not shared, that is
        # just the seed itself.
        self._reported: dict[str, tuple[str, ...]] = {seed: (seed,) for seed in seeds}
        self._asked: set[str] = set()  # the look-ups that are under way
        self._due = 0.0

    def start(self, background: Background) -> None:
        """Look up all names now, and then periodically."""
        if self._reported:
            for seed in self._reported:
                self._update(seed)  # the transport may know the name, and connect at once
            self._look_up()
            background.every("seeds", SEEKING_SECONDS, self._look_up)

    def _look_up(self) -> None:
        state = self._state
        now = state.clock.monotonic()
        # Look-ups are rare only while another member is up. That is checked at every turn, because
        # once the last such member is lost, only DNS knows where the ring is.
        is_settled = bool(state.peers.up - {state.node_id}) and not self._has_single_seed
        if is_settled and now < self._due:
            return
        self._due = now + SETTLED_SECONDS if is_settled else now
        for seed in self._reported.keys() - self._asked:
            self._asked.add(seed)
            self._names.ask(split_address(seed)[0], partial(self._update, seed))

    def _update(self, seed: str) -> None:
        self._asked.discard(seed)
        addresses = processes(seed, self._names.known.get(split_address(seed)[0], ()))
        is_shared = self._has_single_seed or len(addresses) > 1 or self._reported[seed] != (seed,)
        if addresses and is_shared and addresses != self._reported[seed]:
            self._reported[seed] = addresses
            self._report(SeedResolved(seed, addresses))


def processes(seed: str, numbers: tuple[str, ...]) -> tuple[str, ...]:
    """The addresses of the processes behind a seed whose host has these IP addresses."""
    port = split_address(seed)[1]
    ipv4 = [f"{ip}:{port}" for ip in numbers if ":" not in ip]
    ipv6 = [f"[{ip}]:{port}" for ip in numbers if ":" in ip]
    addresses = max(ipv4, ipv6, key=len)
    # ``spelled`` gives an address its canonical spelling.
    return tuple(sorted(map(spelled, addresses)))[: limits.MEMBERS_MAX]
