"""Mutants of the rules that keep a site one ring while it grows, shrinks and restarts."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.membership import lifecycle
from dynamokv.protocol.membership.joining import seeds, verdicts
from dynamokv.protocol.membership.joining.meetings import Meetings
from dynamokv.protocol.membership.joining.profile import Profile
from dynamokv.protocol.membership.joining.seeker import Seeker
from tests.protocol.membership.joining import test_founding as founding
from tests.protocol.membership.joining import test_meetings as meetings
from tests.protocol.membership.joining import test_no_second_ring as starts
from tests.protocol.membership.joining import test_rivals as rivals
from tests.protocol.membership.joining import test_verdicts as table
from tests.simulation.mutants.patch import Edit, Mutant, Trial, shown_by

_ONE_RING: Final = "no routine operation founds a second ring"
_ONE_HISTORY: Final = "of two histories that have met, only one serves"
_DATA_STAYS: Final = "no newcomer or stranger displaces the hosts with the data"
_KEPT: Final = "no acknowledged write is deleted"


_IN_THE_MODEL: Final = shown_by(table.test_the_model_holds, 1, True)
_RECOVERED_AWAY: Final = shown_by(
    rivals.test_hosts_that_a_recovery_has_removed_never_serve_again, {}
)


def _never(verdict: str, instead: str, rule: str, trial: Trial = _IN_THE_MODEL) -> Mutant:
    changed = f"next({instead} if verdict is {verdict} else verdict for"
    edit = Edit(verdicts.meet, "next(verdict for", changed)
    return Mutant(f"the verdict {verdict} is {instead}", rule, (edit,), trial=trial)


GROWTH: Final = (
    Mutant(
        "a founder begins alone beside other seeds",
        "the first write at QUORUM has two copies",
        (Edit(Seeker.expected, "min(2,", "min(1,"),),
        trial=shown_by(
            founding.test_the_first_write_has_two_copies_if_the_seeds_name_other_processes
        ),
    ),
    Mutant(
        "a host that has left founds a ring",
        _ONE_RING,
        (Edit(Seeker.__init__, " or bool(settings.former_ring)", ""),),
        trial=shown_by(
            starts.test_hosts_that_have_left_wait_for_the_last_member, starts.LISTED, "n3:1", "n1"
        ),
    ),
    Mutant(
        "a founder does not wait out a recycled worker",
        _ONE_RING,
        (Edit(seeds.settle_seconds, "RECYCLE_SECONDS", "CALL_SECONDS"),),
        trial=shown_by(
            starts.test_newcomers_wait_for_an_only_member_whose_worker_is_replaced, starts.LISTED, 2
        ),
    ),
    Mutant(
        "a silent ring counts as gone",
        _ONE_RING,
        (Edit(Seeker._ring_is_gone, "> lately", "< inf"),),
        trial=shown_by(
            starts.test_a_silent_ring_is_waited_for_until_empty_hosts_have_its_addresses
        ),
    ),
    _never("SAME", "STOP", _DATA_STAYS),
    _never("IGNORE", "STOP", _DATA_STAYS),
    _never("TELL", "STOP", _DATA_STAYS),
    # In the model, the other side tells it all the same.
    _never("LEARN", "SAME", _ONE_HISTORY, _RECOVERED_AWAY),
    _never("STOP", "TELL", _ONE_HISTORY),
    _never("FOLLOW", "SAME", _ONE_HISTORY),
    Mutant(
        "a provisional ring is an incumbent",
        _DATA_STAYS,
        (Edit(verdicts._is_mistake, "me.is_provisional", "False"),),
        trial=shown_by(rivals.test_new_hosts_that_started_first_join_the_old_one, True),
    ),
    Mutant(
        "the copy that started first is the original",
        _DATA_STAYS,
        (Edit(verdicts._is_original, "second if ", "second if False and "),),
        trial=shown_by(
            rivals.test_an_outdated_clone_gives_way_to_the_original_that_was_restarting,
            ("n1:1",),
            True,
        ),
    ),
    Mutant(
        "a ring gives way without asking its members",
        _DATA_STAYS,
        (Edit(Profile.share, "fellow.stake", "0"),),
        trial=shown_by(rivals.test_a_write_on_a_single_member_keeps_its_whole_ring),
    ),
    Mutant(
        "a member keeps a rival to itself",
        _ONE_HISTORY,
        (Edit(Meetings._ask_again, "stronger.intent != Intent.RELAY", "False"),),
        trial=shown_by(rivals.test_one_side_that_knows_is_enough_and_tells_its_fellows),
    ),
    Mutant(
        "a member serves before it has asked its seeds",
        _ONE_HISTORY,
        (Edit(Meetings._expects, "bool(links)", "False"),),
        trial=_RECOVERED_AWAY,
    ),
    Mutant(
        "an outranked member serves on",
        _ONE_HISTORY,
        (Edit(Meetings._judge, 'self.split if stronger else ""', '""'),),
        trial=shown_by(
            meetings.test_an_outranked_member_serves_nothing_and_its_calls_wait_for_the_outcome
        ),
    ),
    Mutant(
        "a clone takes the record of the original's ring",
        _ONE_HISTORY,
        (Edit(lifecycle._is_of_a_copy, "len(state.member_ids) == 1", "False"),),
        trial=shown_by(
            rivals.test_a_clone_that_has_served_alone_does_not_take_the_place_of_the_original, {}
        ),
    ),
    Mutant(
        "a store that was recovered away is not kept",
        _KEPT,
        (
            Edit(
                lifecycle._may_lack,
                "newer.recoveries != mine.recoveries or len(shared) < 2",
                "False",
            ),
        ),
        trial=shown_by(
            rivals.test_hosts_that_a_recovery_has_removed_never_serve_again, rivals.CATTLE
        ),
    ),
    Mutant(
        "one seed of another site refuses a newcomer",
        _DATA_STAYS,
        (Edit(Seeker.tick, "self.refusing.issuperset(self.seeds)", "self.refusing"),),
        trial=shown_by(rivals.test_another_site_at_a_seed_keeps_nobody_out_and_is_left_alone, {}),
    ),
)
