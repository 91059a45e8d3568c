"""Test tools for applications: a simulated ring and a simulated disk, in memory and deterministic.

``Ring`` is a whole ring in virtual time. A test can partition its network, and crash and restart
its members. ``plugin`` provides it as pytest fixtures. ``disk`` is a file system that can run full,
fail, and lose unsynced data. ``EngineConformance`` tests a storage engine. No other part of
dynamokv imports this package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dynamokv.testing.conformance import EngineConformance, QuarantineConformance
    from dynamokv.testing.handles import SimulatedClient, SimulatedNode
    from dynamokv.testing.ring import Ring, RingFactory

__all__ = [
    "EngineConformance",
    "QuarantineConformance",
    "Ring",
    "RingFactory",
    "SimulatedClient",
    "SimulatedNode",
]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        # Imported at their first use: the disk and the plug-in need none of them.
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name.endswith("Conformance"):
            from dynamokv.testing import conformance

            return getattr(conformance, name)
        from dynamokv.testing import ring

        return getattr(ring, name)
