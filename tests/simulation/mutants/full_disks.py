"""Mutants of the rules for a disk that other programs fill."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.eviction.budget import EvictionBudget
from dynamokv.protocol.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.storage.volume import Crowding
from tests.protocol.eviction import test_budget as disks
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_KEEPS: Final = "one full disk does not empty the other members"
_WRITES: Final = "a cache makes room if its writes need that"
_PASSED_OVER: Final = "a member is passed over for as long as its disk is full"
_ONE: Final = shown_by(disks.test_one_full_member_is_passed_over_and_recovers, True)
_MOST: Final = disks.test_members_evict_if_no_majority_has_room

FULL_DISKS: Final = (
    Mutant(
        "a crowded member evicts for all",
        _KEEPS,
        (Edit(EvictionBudget._abstains, "bound.is_crowded", "False"),),
        trial=_ONE,
    ),
    Mutant(
        "a cache gives way step by step",
        _KEEPS,
        (Edit(Crowding.judge, "data_bytes < bound_bytes / 2", "True"),),
        trial=shown_by(disks.test_a_log_that_grows_slowly_takes_only_a_part_of_the_cache),
    ),
    Mutant(
        "an owner that is down has no room",
        _KEEPS,
        (Edit(EvictionBudget._majority_has_room, "- short", "- short & self._state.up"),),
        trial=shown_by(disks.test_the_restart_of_a_second_member_evicts_nothing),
    ),
    Mutant(
        "half of the owners take the writes",
        _WRITES,
        (Edit(EvictionBudget._majority_has_room, "> len(others)", ">= len(others)"),),
        trial=shown_by(_MOST, 2, 1),
    ),
    Mutant(
        "crowded members rely on each other",
        _WRITES,
        (Edit(EvictionBudget._majority_has_room, "room < enough_bytes", "False"),),
        trial=shown_by(_MOST, 3, 2),
    ),
    Mutant(
        "a small write ends the passing over",
        _PASSED_OVER,
        (Edit(Lifecycle.on_identity_stored, "not self.reach.is_passed_over", "True"),),
        trial=_ONE,
    ),
    Mutant(
        "a full member stays the proposer",
        _PASSED_OVER,
        (Edit(Reachability.set_passed_over, "self.on_disk_refused()", "[]"),),
        trial=_ONE,
    ),
)
