"""Mutants that let two rings serve, or two records of one ring."""

from tests.simulation.mutants.patch import Edit, Mutant

SPLIT_RINGS = (
    Mutant(
        "a founder does not ask first",
        Edit(
            "dynamokv.protocol.membership.joining.seeker:Seeker.tick",
            "self.asked_enough(now)",
            "True",
        ),
        "protocol/membership/joining/test_one_ring.py::"
        "test_a_founder_without_data_waits_until_the_other_seeds_answer",
    ),
    Mutant(
        "a founder is not elected",
        Edit(
            "dynamokv.protocol.membership.joining.seeker:Seeker.tick",
            "are_enough and election.is_held",
            "False",
        ),
        "protocol/membership/joining/test_founding.py::"
        "test_seeds_that_cannot_hear_each_other_found_one_ring",
    ),
    Mutant(
        "a copied directory is let in",
        Edit(
            "dynamokv.protocol.membership.joining.join_server:JoinServer._change",
            "if not is_here and",
            "if False and",
        ),
        "protocol/membership/joining/test_join_server.py::"
        "test_a_member_that_answers_at_its_address_has_not_moved",
    ),
    Mutant(
        "the voters of the next record decide",
        Edit(
            "dynamokv.protocol.membership.agreeing.ballots:Ballots.on_ballot_stored",
            "topology.voters",
            "__import__('dynamokv.ring.record_codec', "
            "fromlist=['decode']).decode(codec.decode(self._value)).voters",
        ),
        "protocol/membership/agreeing/test_ballots.py::"
        "test_the_voters_of_the_current_record_decide_on_the_next",
    ),
    Mutant(
        "promises are answered before they are durable",
        Edit(
            "dynamokv.protocol.membership.agreeing.ballots:Ballots.on_request",
            "return [self._write(votes, Voted(answer) if here else Send(peer, answer))]",
            "return [self._write(votes, Voted(answer))] if here else [Send(peer, answer), "
            "self._write(votes, None)]",
        ),
        "protocol/membership/agreeing/test_ballots.py::"
        "test_a_vote_is_durable_before_it_is_answered",
    ),
    Mutant(
        "a record of another ring is adopted",
        Edit(
            "dynamokv.protocol.membership.lifecycle:Lifecycle.adopt",
            "topology.cluster_id != ring.topology.cluster_id or topology.epoch",
            "topology.epoch",
        ),
        "protocol/membership/test_lifecycle.py::"
        "test_what_is_another_rings_or_without_secrets_is_not_taken",
    ),
    Mutant(
        "a recovery does not wait for all members",
        Edit(
            "dynamokv.protocol.membership.agreeing.recovery:Recovery.on_state",
            "if self._asked(attempt.lost) - attempt.records.keys():",
            "if not attempt.records:",
        ),
        "protocol/membership/agreeing/test_recovery.py::test_all_others_have_to_answer",
    ),
    Mutant(
        "a recovery overrides a newer topology",
        Edit(
            "dynamokv.protocol.membership.agreeing.recovery:Recovery.on_state",
            "not attempt.origins and",
            "False and",
        ),
        "protocol/membership/leaving/test_ended_or_cut_off.py::"
        "test_a_newer_topology_ends_an_automatic_recovery",
    ),
    Mutant(
        "a member forgets its ring with its directory",
        Edit(
            "dynamokv.runtime.startup.lost_directory:replacement_of",
            "core.life.ring_addresses",
            "()",
        ),
        "simulation/test_lost_directories.py::"
        "test_a_member_with_peers_replaces_itself_and_no_write_is_lost",
    ),
    Mutant(
        "a founder begins alone beside other seeds",
        Edit("dynamokv.protocol.membership.joining.seeker:Seeker.expected", "min(2,", "min(1,"),
        "protocol/membership/joining/test_founding.py::"
        "test_the_first_write_has_two_copies_if_the_seeds_name_other_processes",
    ),
    Mutant(
        "a host that has left founds a ring",
        Edit(
            "dynamokv.protocol.membership.joining.seeker:Seeker.__init__",
            "if settings.former_ring",
            "if False",
        ),
        "protocol/membership/joining/test_no_second_ring.py::"
        "test_hosts_that_have_left_wait_for_the_last_member",
    ),
    Mutant(
        "a silent ring counts as gone",
        Edit(
            "dynamokv.protocol.membership.joining.seeker:Seeker._ring_is_gone", "> lately", "< inf"
        ),
        "protocol/membership/joining/test_no_second_ring.py::"
        "test_a_silent_ring_is_waited_for_until_empty_hosts_have_its_addresses",
    ),
    Mutant(
        "a copy uses the addresses that it remembers",
        Edit(
            "dynamokv.protocol.membership.joining.remembered:RememberedAddresses.load",
            "home != here",
            "False",
        ),
        "protocol/membership/joining/test_remembered.py::"
        "test_copies_stay_out_of_a_ring_that_their_seeds_do_not_name",
    ),
    Mutant(
        "the verdict STOP is TELL",
        Edit(
            "dynamokv.protocol.membership.joining.verdicts:meet",
            "next(verdict for",
            "next(TELL if verdict is STOP else verdict for",
        ),
        "protocol/membership/joining/test_verdicts.py::test_the_model_holds",
    ),
    Mutant(
        "a member serves before it has asked its seeds",
        Edit(
            "dynamokv.protocol.membership.joining.meetings:Meetings._expects",
            "bool(links)",
            "False",
        ),
        "protocol/membership/joining/test_rivals.py::"
        "test_hosts_that_a_recovery_has_removed_never_serve_again",
    ),
    Mutant(
        "a member serves before it has asked its peers",
        Edit(
            "dynamokv.protocol.membership.joining.record_check:RecordCheck._unheard",
            "return peers -",
            "return set() -",
        ),
        "protocol/membership/joining/test_record_check.py::"
        "test_the_old_machine_is_refused_and_never_serves",
    ),
    Mutant(
        "a clone takes the record of the original's ring",
        Edit(
            "dynamokv.protocol.membership.lifecycle:_is_of_a_copy",
            "len(state.ring.member_ids) == 1",
            "False",
        ),
        "protocol/membership/joining/test_rivals.py::"
        "test_a_clone_that_has_served_alone_does_not_take_the_place_of_the_original",
    ),
    Mutant(
        "a minority removes members",
        Edit(
            "dynamokv.protocol.membership.leaving.removals:Removals._reaches_most",
            "> len(members)",
            ">= len(members)",
        ),
        "protocol/membership/leaving/test_removals.py::"
        "test_a_minority_with_most_voters_removes_nobody",
    ),
    Mutant(
        "half of the voters decide",
        Edit(
            "dynamokv.protocol.membership.agreeing.paxos:RingProposer._completes_majority",
            "> len(self._voters)",
            ">= len(self._voters)",
        ),
        "protocol/membership/agreeing/test_paxos.py::test_an_epoch_has_one_value",
    ),
    Mutant(
        "a voter forgets what it has accepted",
        Edit(
            "dynamokv.protocol.membership.agreeing.paxos:RingAcceptor.receive",
            "return self.state, answer",
            "return self.state if isinstance(request, votes.RingPrepare) else None, answer",
        ),
        "protocol/membership/agreeing/test_paxos.py::test_an_epoch_has_one_value",
    ),
    Mutant(
        "a voter breaks its promise",
        Edit(
            "dynamokv.protocol.membership.agreeing.paxos:RingAcceptor.receive",
            "request.ballot < state.promised",
            "False",
        ),
        "protocol/membership/agreeing/test_paxos.py::test_an_epoch_has_one_value",
    ),
    Mutant(
        "a proposer ignores what it finds",
        Edit(
            "dynamokv.protocol.membership.agreeing.paxos:RingProposer.receive",
            "answer.accepted > self._found",
            "False",
        ),
        "protocol/membership/agreeing/test_paxos.py::test_an_epoch_has_one_value",
    ),
    Mutant(
        "a newer voter votes",
        Edit(
            "dynamokv.protocol.membership.agreeing.paxos:RingAcceptor.receive",
            "request.epoch < state.epoch",
            "False",
        ),
        "protocol/membership/agreeing/test_paxos.py::test_an_epoch_has_one_value",
    ),
    Mutant(
        "a member serves before its lifted record is stored",
        Edit(
            "dynamokv.protocol.membership.lifecycle:Lifecycle.start",
            "if self.lifted_epoch:",
            "if False:",
        ),
        "simulation/test_upgrades.py::test_a_lifted_record_is_stored_before_its_member_serves",
    ),
    Mutant(
        "the level rises although a member lacks it",
        Edit(
            "dynamokv.protocol.membership.agreeing.ring_level:RingLevel._all_have", "all(", "any("
        ),
        "simulation/test_upgrades.py::"
        "test_the_level_waits_for_a_member_that_has_stayed_dead_through_a_restart",
    ),
)
