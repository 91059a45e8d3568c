"""Mutants of the rules for a member that has lost its data directory."""

from __future__ import annotations

from typing import Final

from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.runtime.startup.lost_directory import replacement_of
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from tests.simulation import test_lost_directories as losses
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_DURABLE: Final = "an acknowledged write is where the next start looks for it"
_ALONE: Final = losses.test_the_only_member_acknowledges_nothing_more_and_stays
_HEALS: Final = shown_by(losses.test_a_member_with_peers_replaces_itself_and_no_write_is_lost, 0)

DIRECTORIES: Final = (
    Mutant(
        "a batch does not check its directory",
        _DURABLE,
        (Edit(CommitQueue.commit, "self.guard.check()", "self.guard.loss"),),
        trial=shown_by(_ALONE, losses.emptied),
    ),
    Mutant(
        "a missing directory is a passing error",
        _DURABLE,
        (Edit(DirectoryGuard._is_lost, "error.errno in _GONE", "False"),),
        trial=shown_by(_ALONE, losses.moved),
    ),
    Mutant(
        "a copy of the directory passes for it",
        _DURABLE,
        (Edit(DirectoryGuard._is_lost, "setdefault", "get"),),
        trial=shown_by(_ALONE, losses.hidden_by_a_copy),
    ),
    Mutant(
        "a store works on in a lost directory",
        "a store writes only to its own directory",
        (Edit(DirectoryGuard._fence, "self._built_in.fence(self.loss)", "pass"),),
        trial=shown_by(losses.test_the_directory_that_has_taken_its_place_is_left_alone),
    ),
    Mutant(
        "an empty directory replaces the only copy",
        "a loss never becomes the answer that a key does not exist",
        (Edit(replacement_of, "has_only_copy or ", ""),),
        trial=shown_by(losses.test_a_member_with_the_only_copy_of_its_share_stays),
    ),
    Mutant(
        "a member forgets its ring with its directory",
        "no second ring arises",
        (Edit(replacement_of, "member.life.ring_addresses", "()"),),
        trial=_HEALS,
    ),
    Mutant(
        "a member joins beside its former self",
        "no second member arises",
        (Edit(replacement_of, "state.node_id.hex()", '""'),),
        trial=_HEALS,
    ),
)
