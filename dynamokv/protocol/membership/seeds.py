"""Seeds: the addresses at which a process looks for its ring.

The host of a seed may be a name with several addresses, each of another process: the service of an
orchestrator. Such a seed stands for all of them. The runtime looks names up, again and again, and
tells the core with ``SeedResolved``.

Rules:
    - The founder is the least address of the least seed. Both are compared as text, and the seed as
      it was configured, so that lists agree while their names are looked up.
    - How many processes a shared name will have is unknown. Started at the same time, each may see
      only itself. So they found a ring only with ``expect_members``.
"""

from __future__ import annotations

from dynamokv.protocol.process_state import ProcessState


def addresses(state: ProcessState) -> dict[bytes, str]:
    """What the seeds stand for now, without this process's own address, by the names of their
    connections."""
    found = [address for group in state.seeds.values() for address in group]
    return {address.encode(): address for address in found if address != state.settings.address}


def founding_addresses(state: ProcessState) -> list[str]:
    """What the least seed stands for, in ascending order. The process at the first address founds
    the ring."""
    least = min(state.seeds, default="")
    return sorted(state.seeds[least]) if least else [state.settings.address]


def shared_seed(state: ProcessState) -> str:
    """The least seed, if it stands for several processes; empty otherwise."""
    least = min(state.seeds, default="")
    return least if least and state.seeds[least] != (least,) else ""
