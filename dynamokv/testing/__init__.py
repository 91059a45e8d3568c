"""Test tools for applications: a simulated ring and a simulated disk, in memory and deterministic.

``Ring`` is a whole ring in virtual time. A test can partition its network, and crash and restart
its members. ``plugin`` provides it as pytest fixtures. ``disk`` is a file system that can run full,
fail, and lose unsynced data. No other part of dynamokv imports this package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dynamokv.testing.handles import SimulatedClient, SimulatedNode
    from dynamokv.testing.ring import Ring, RingFactory

__all__ = ["Ring", "RingFactory", "SimulatedClient", "SimulatedNode"]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        # Imported at their first use: the disk and the plug-in need neither.
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from dynamokv.testing import ring

        return getattr(ring, name)
