"""Mutants of doubt: what keeps a member that has lost writes out of quorums until it has caught
up."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol import replica
from dynamokv.protocol.atomic.replica import awaits_repair
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.quorum import why_not_here
from dynamokv.protocol.coordinator.write_path import admit
from dynamokv.protocol.doubt import abstention, catching_up
from dynamokv.protocol.doubt.witnesses import Witnesses
from dynamokv.protocol.short_path.roles import ShortPath
from dynamokv.protocol.stored.doubt import PartitionsInDoubt
from dynamokv.storage.lsm.wal.recovery import recover_logs
from dynamokv.wire import implied_fields
from dynamokv.wire.messages import CALL
from tests.protocol.doubt import test_catching_up, test_witnesses, test_write_over_damage
from tests.simulation.mutants.applications import short_runs
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.wire import test_implied_fields


def _under(family: str):
    return short_runs(
        hot_keys=3, atomic_users=2, operations_per_second=40.0, families=((family, 3.0),)
    )


def _over_damage(coordinator: str, *, fast_path: bool):
    test = test_write_over_damage.test_a_put_replaces_the_value_that_an_owner_cannot_read
    return shown_by(test, coordinator, fast_path)


DOUBT: Final = (
    Mutant(
        "a member that lost writes counts at once",
        "a member that may have lost writes counts in no quorum until it has caught up",
        (Edit(PartitionsInDoubt.begin, "for partition in partitions}", "for partition in ()}"),),
    ),
    Mutant(
        "a log that lost its end passes for torn",
        "a crash never takes a record that was synced",
        (Edit(recover_logs, "recovery.found.sequence < synced", "False"),),
        trial=_under("damaged log"),
    ),
    Mutant(
        "a higher mark is no news",
        "a witness that remembers more than the store holds proves an older copy",
        (Edit(Witnesses.on_marked, "effects += self._on_loss(", "int("),),
        trial=_under("older copy"),
    ),
    Mutant(
        "a member in doubt answers others",
        "its copy counts for no other coordinator",
        (Edit(abstention.abstain, "not _counts(state, peer, message)", "True"),),
        trial=_under("damaged log"),
    ),
    Mutant(
        "a member in doubt reads its own copy",
        "its copy does not count for its own reads",
        (Edit(why_not_here, "unfit is None", "unfit is not standing.UNPREPARED"),),
        trial=_under("damaged log"),
    ),
    Mutant(
        "a member in doubt coordinates atomic keys",
        "its copy does not count for its own atomic calls",
        (
            Edit(awaits_repair, "unfit is None", "unfit in (None, standing.IN_DOUBT)"),
            Edit(admit, "if unfit or ", "if "),
        ),
        trial=shown_by(test_catching_up.test_a_counter_does_not_go_back),
    ),
    Mutant(
        "a call travels with the budget of repair",
        "no timeout lets a member in doubt answer a call",
        (Edit(implied_fields._pack_purpose, "REPAIR_BUDGETS.get", "max"),),
        trial=shown_by(
            test_implied_fields.test_the_purpose_arrives_whatever_the_budget,
            1,
            CALL,
            56_332,
            56_331,
        ),
    ),
    Mutant(
        "a replica acknowledges a write over damage",
        "an owner that cannot read a record cannot say what a put has to replace",
        (Edit(replica._join, "not REPAIR and standing", "None and standing"),),
        trial=_over_damage("behind", fast_path=True),
    ),
    Mutant(
        "a coordinator counts its write over damage",
        "an owner that cannot read a record cannot say what a put has to replace",
        (Edit(PutOp._replicate, "unfit is standing.IN_DOUBT", "False"),),
        trial=_over_damage("damaged", fast_path=False),
    ),
    Mutant(
        "the short path counts its write over damage",
        "an owner that cannot read a record cannot say what a put has to replace",
        (Edit(ShortPath.coordinate, "put.abstain(state)", "pass"),),
        trial=_over_damage("damaged", fast_path=True),
    ),
    Mutant(
        "a put ignores the repair of its own damage",
        "a coordinator that counts again shows its siblings",
        (Edit(PutOp.start, "if self.abstains:", "if False:"),),
        trial=shown_by(
            test_write_over_damage.test_a_put_that_outlasts_the_doubt_replaces_what_repair_has_brought
        ),
    ),
    Mutant(
        "one owner ends a doubt",
        "any other owner may be the only one that still has a write",
        (
            Edit(
                catching_up.CatchingUp._has_caught_up,
                "_missing(state, partition)",
                "not state.doubt.partitions[partition]",
            ),
        ),
        trial=_under("damaged log"),
    ),
    Mutant(
        "a restart ends a doubt",
        "the doubt is stored before the evidence of the loss is gone",
        (Edit(PartitionsInDoubt.load, "elif row is not None:", "elif False:"),),
        trial=shown_by(test_catching_up.test_a_restart_does_not_end_the_doubt),
    ),
    Mutant(
        "a restarted member counts before it has heard its witness",
        "the first request may come before the news of an older copy",
        (Edit(Witnesses.holds_back, "type(message) not in _WAITING", "True"),),
        trial=shown_by(test_witnesses.test_no_request_overtakes_the_answer_of_a_witness),
    ),
    Mutant(
        "a restarted member reads alone before it has heard its witnesses",
        "a read at ONE may come before the news of an older copy",
        (Edit(GetOp.start, "quorum.needed == 1", "False"),),
        trial=shown_by(
            test_witnesses.test_a_read_at_one_does_not_overtake_the_news_of_an_older_copy
        ),
    ),
)
