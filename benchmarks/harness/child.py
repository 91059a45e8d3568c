"""Child processes, which are part of the package."""

from dynamokv.bench.child import ROOT, STOP_SECONDS, Child, ChildFailed, Processes

__all__ = ["ROOT", "STOP_SECONDS", "Child", "ChildFailed", "Processes"]
