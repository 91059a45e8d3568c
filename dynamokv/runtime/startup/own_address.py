"""Address discovery: a member finds its own address from its seeds, so that all hosts of a ring can
have the same settings. The kernel is asked, and no packet is sent.

Rules:
    - A seed that is an address of this machine is this member. Any other machine takes the address
      from which it reaches the seeds. If several addresses qualify, none is guessed.
    - Names and routes may appear after the process has started, so it waits for them.
    - A member that has a stored ring record does not wait for names and routes. If no seed
      resolves, it takes the address that it had, or else the one from which it reaches the other
      members.
    - Many systems resolve their own host name to a loopback address, which peers cannot reach.
      The member then listens at all addresses, and advertises the name.
    - Suppose that all seeds were given with ports, and all are on this machine. If one of them runs
      already, this member is an additional member beside them, and takes a free loopback port.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.errors import ConfigError, JoinTimeout
from dynamokv.runtime.process import seeds
from dynamokv.transport.host_names import HostNames, literal
from dynamokv.util import real_time
from dynamokv.util.addresses import (
    DEFAULT_PORT,
    FREE_PORT,
    is_auto,
    is_loopback,
    join_address,
    split_address,
)
from dynamokv.util.classes import NamedTuple

LOOK_UP_SECONDS: Final = 1.0
"""How long a member that knows its ring waits for a name server."""


class OwnAddress(NamedTuple):
    """The address to bind, and the one to advertise if it differs."""

    bind: str
    advertise: str | None = None

    def for_peers(self, config: NodeConfig) -> str:
        """The address at which other processes reach this member."""
        return config.advertise or self.advertise or self.bind


async def find(
    config: NodeConfig, names: HostNames, timeout: float, known: Sequence[str] = ()
) -> OwnAddress:
    """The address of a member with these settings. ``known``: the addresses in its stored record,
    its own first.

    Raises:
        ConfigError: several addresses could be meant.
        JoinTimeout: no seed has an address to which this machine has a route.
    """
    if not is_auto(config.address):
        return OwnAddress(config.address)
    port = split_address(config.address)[1]
    try:
        async with asyncio.timeout(timeout):
            while True:
                resolved: dict[str, tuple[str, ...]] = dict.fromkeys(config.seeds, ())
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_UP_SECONDS if known else None):
                        resolved = await _resolved(config.seeds, names)
                if own := choose(resolved, port, known):
                    return own
                await real_time.sleep(seeds.SEEKING_SECONDS)
    except TimeoutError:
        raise JoinTimeout(
            f"this member could not find its own address within {timeout} s, because none of the "
            f"seeds {', '.join(config.seeds)} resolves to an address that this host has a route "
            "to: check the names and the network. A Kubernetes service needs "
            "publishNotReadyAddresses"
        ) from None


async def _resolved(given: Sequence[str], names: HostNames) -> dict[str, tuple[str, ...]]:
    numbers = await asyncio.gather(*(names.find(split_address(seed)[0]) for seed in given))
    return {seed: seeds.processes(seed, ips) for seed, ips in zip(given, numbers, strict=True)}


def choose(
    resolved: Mapping[str, Sequence[str]], port: int, known: Sequence[str] = ()
) -> OwnAddress | None:
    """The address of this member, given the IP addresses and ports that each seed stands for. None
    if there is none yet. ``port`` is the port to use if this member is no seed. By default it is 0
    if all seeds were given with ports, and the member then uses the port of the seeds."""
    seed_addresses = sorted({address for of_seed in resolved.values() for address in of_seed})
    own = [address for address in seed_addresses if _is_own(address)]
    # All seeds are on this machine, and one runs already: this is a further member.
    if not port and own == seed_addresses and any(map(is_in_use, own)):
        return OwnAddress(FREE_PORT)
    # A seed is this host's own name, but resolves to a loopback address.
    for seed, of_seed in resolved.items():
        if of_seed and all(map(_is_loopback, of_seed)) and _is_this_host(seed):
            return OwnAddress(f"0.0.0.0:{split_address(seed)[1]}", advertise=seed)
    # A seed is an address of this machine. Loopback ones count only if there is no other seed.
    remote = [address for address in seed_addresses if not _is_loopback(address)]
    if own := [address for address in own if address in (remote or seed_addresses)]:
        return _only(own, "are seeds")
    ports = {port} if port else {split_address(seed)[1] for seed in resolved}
    # This member is no seed. If some seed does not resolve, the member takes the address that it
    # had, provided that the port is the expected one. A different port shows that it last ran
    # without these seeds, at an address where they cannot reach it.
    numeric = [address for address in known if address and literal(split_address(address)[0])]
    former = known[0] if known else ""
    is_former_usable = former in numeric and split_address(former)[1] in ports
    if is_former_usable and not all(resolved.values()) and _is_own(former):
        return OwnAddress(former)
    # Otherwise, the address from which it reaches the seeds, or else the members that it knows.
    remote = remote or [address for address in numeric if not _is_loopback(address)]
    port = ports.pop() if len(ports) == 1 else DEFAULT_PORT
    return _only(_sources(remote, port), "lead to the seeds")


def _only(addresses: Collection[str], why: str) -> OwnAddress | None:
    if len(addresses) > 1:
        raise ConfigError(
            f"several addresses of this host {why}: {', '.join(sorted(addresses))}. Choose the one "
            "of this member with the setting address, or with DYNAMOKV_ADDRESS"
        )
    return next(map(OwnAddress, addresses), None)


def _is_loopback(address: str) -> bool:
    return is_loopback(split_address(address)[0])


def _is_this_host(seed: str) -> bool:
    name = socket.gethostname().lower()
    return split_address(seed)[0].partition(".")[0] == name.partition(".")[0]


def _is_own(address: str) -> bool:
    host, port = split_address(address)
    try:
        with _socket_for(host, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
            # With ``ip_nonlocal_bind``, any address can be bound, but only an own one connects.
            probe.connect((host, port))
    except OSError:
        return False
    return True


def is_in_use(address: str) -> bool:
    """Whether a process of this host listens at this IP address and port."""
    host, port = split_address(address)
    try:
        with _socket_for(host, socket.SOCK_STREAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _sources(targets: Iterable[str], port: int) -> set[str]:
    """The addresses from which this machine reaches these targets, with this port."""
    sources = set[str]()
    for host, target_port in map(split_address, targets):
        try:
            with _socket_for(host, socket.SOCK_DGRAM) as probe:
                probe.connect((host, target_port))  # only chooses a route
                source = probe.getsockname()[0]
        except OSError:
            continue
        sources.add(join_address(source, port))
    return sources


def _socket_for(host: str, kind: int) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
