"""Mutants that let a stalled disk fail calls, or keep its member out for ever."""

from tests.simulation.mutants.patch import Edit, Mutant

_WATCH = "dynamokv.protocol.membership.failure_detector.disk_watch:DiskWatch.upkeep"

STALLED_DISKS = (
    Mutant("a stalled member stays", Edit(_WATCH, "self._can_be_spared()", "False"), "disks"),
    Mutant(
        "all slow members withdraw", Edit(_WATCH, "self._can_be_spared()", "True"), "slow-disks"
    ),
    Mutant("a stall never ends", Edit(_WATCH, ">= QUICK_SECONDS", "< 0"), "disks"),
)
