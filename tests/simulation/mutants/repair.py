"""Mutants of what heals: trees that say what a store holds, and exchanges between owners."""

from __future__ import annotations

from typing import Final

from dynamokv.merkle import exchange as merkle_exchange
from dynamokv.protocol.anti_entropy.exchange import ExchangeSession
from dynamokv.protocol.anti_entropy.scheduler import AntiEntropyScheduler, SlowRounds, _Round
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.stored.damage import DamagedPartitions
from dynamokv.protocol.stored.trees import MerkleTrees, PartitionTree
from dynamokv.runtime.commits.commit_queue import CommitQueue
from tests.protocol.anti_entropy import test_quarantine_repair, test_scheduler_damage
from tests.simulation import test_idle
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

TREES: Final = (
    Mutant(
        "a tree is not told of writes",
        "a tree changes in the same step as the store",
        (Edit(MerkleTrees.changed, "if tree is not None:", "if False:"),),
    ),
    Mutant(
        "a tree that is being built is not told of writes",
        "what changes after the snapshot is added to the tree that is built from it",
        (
            Edit(
                MerkleTrees.changed,
                "if self.build and self.build.is_reading(partition):",
                "if False:",
            ),
        ),
    ),
    Mutant(
        "a refused batch is accounted for",
        "a tree says what is visible in the store",
        (
            Edit(
                CommitQueue._done,
                "changes, self._changes = self._changes, None",
                "changes, self._changes = self._changes, None\n"
                "    if error and self.change_listener is not None and changes is not None:\n"
                "        self.change_listener.changed(changes)",
            ),
        ),
    ),
    Mutant(
        "the first record of a key counts that a batch has twice",
        "of two writes of a key in one batch, the second replaces the first",
        (Edit(MerkleTrees.about_to_change, "dict(rows)", "dict([*rows][::-1])"),),
    ),
    Mutant(
        "a key written twice leaves its first record in the tree",
        "what a tree was told and has not worked in is what a key had first, and has now",
        (Edit(PartitionTree.change, "if key not in after:", "if True:"),),
    ),
    Mutant(
        "trees are trusted after an unclean stop",
        "a kept tree is taken over by the life that follows a clean stop, and by no other",
        (
            Edit(
                MerkleTrees._decode,
                " or whose != actor",
                "",
            ),
        ),
    ),
    Mutant(
        "trees are kept while writes are on their way",
        "what is kept says what is in the store when the life ends",
        (
            Edit(
                MemberNode._event_handlers,
                "shutdown.begin(state, parts)",
                "[it for part in parts for it in part.close()]"
                " + self.life.identity.write_clean_shutdown(_)",
            ),
        ),
    ),
)

EXCHANGES: Final = (
    Mutant(
        "no comparison at all but in rounds",
        "a start, a return, a new ring and a repair are followed by a comparison",
        (
            Edit(
                AntiEntropyScheduler.on_return,
                "if peer in self.state.other_owners(partition):",
                "if False:",
            ),
            Edit(AntiEntropyScheduler.schedule, "self._schedule(peer, partition)", "pass"),
            Edit(SlowRounds.next, "if peer in up:", "if False:"),
        ),
    ),
    Mutant(
        "an idle round waits for more partitions than it has",
        "an idle ring still compares each partition once in a round",
        (Edit(_Round.next, "min(least, count)", "least"),),
        trial=shown_by(test_idle.test_an_idle_ring_finds_a_difference_within_a_round),
    ),
    Mutant(
        "what differs is found and not pushed",
        "at the end both sides hold what either had",
        (Edit(ExchangeSession._to_push, "for key in self._push:", "for key in ():"),),
    ),
    Mutant(
        "what differs is found and not fetched",
        "at the end both sides hold what either had",
        (
            Edit(
                ExchangeSession._prepare_next,
                "self._fetch, self._push, self._equal = list(fetch), list(push), set()",
                "self._fetch, self._push, self._equal = [], list(push), set()",
            ),
        ),
    ),
    Mutant(
        "what is fetched replaces what is held",
        "repair joins, as every other way does",
        (
            Edit(
                ExchangeSession._on_fetched,
                "taken = state.take_in(key, record) if record else None",
                "taken = record or None",
            ),
        ),
    ),
    Mutant(
        "all that was fetched is thought to be equal",
        "what the peer holds less of is pushed to it",
        (
            Edit(
                ExchangeSession._on_fetched,
                "if record and (joined or state.held(key)) == record:",
                "if record:",
            ),
        ),
    ),
    Mutant(
        "roots are all the same",
        "a difference of any record shows in the root",
        (Edit(merkle_exchange.answer, "if question.root == tree.root():", "if True:"),),
    ),
    Mutant(
        "what cannot be read is left to itself",
        "a damaged partition is brought back by its other owners, and not only in its turn",
        (Edit(DamagedPartitions.begin, "self._fresh.append(partition)", "pass"),),
        trial=shown_by(
            test_scheduler_damage.test_damage_that_shows_later_is_brought_back_at_once_as_well
        ),
    ),
    Mutant(
        "who gave what it has before more was lost is not asked again",
        "a quarantine is lifted when all were asked after the last damage",
        (Edit(DamagedPartitions.now, "if not damage.covers(lost):", "if False:"),),
        trial=shown_by(
            test_quarantine_repair.test_an_answer_from_before_more_was_lost_does_not_count
        ),
    ),
    Mutant(
        "a quarantine ends with all that has been lost by then",
        "it ends for those ranges that all other owners were asked about",
        (
            Edit(
                AntiEntropyScheduler._after,
                "LiftQuarantine(mended.lost)",
                "LiftQuarantine([(bytes(1), bytes([255]))])",
            ),
        ),
        trial=shown_by(
            test_quarantine_repair.test_rows_lost_as_the_quarantine_ends_are_not_given_up
        ),
    ),
)

REPAIR: Final = (*TREES, *EXCHANGES)
