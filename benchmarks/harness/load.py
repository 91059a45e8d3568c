"""The load generator, which is part of the package."""

from dynamokv.bench.load import STEP, Load, Outcomes, merged

__all__ = ["STEP", "Load", "Outcomes", "merged"]
