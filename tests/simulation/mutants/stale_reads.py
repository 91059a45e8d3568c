"""Mutants that let a read miss an acknowledged write, or show one that may be undone."""

from tests.simulation.mutants.patch import Edit, Mutant

_LEASES = "dynamokv.protocol.extensions.leases."
_WRITTEN = "protocol/extensions/leases/test_written_keys.py::test_"

STALE_READS = (
    Mutant(
        "half of the owners is a quorum",
        Edit("dynamokv.types:replicas_needed", "replicas // 2 + 1", "(replicas + 1) // 2"),
        "protocol/coordinator/test_quorum.py::test_any_two_quorums_share_an_owner",
    ),
    Mutant(
        "a read trusts its own copy",
        Edit(
            "dynamokv.protocol.coordinator.get:GetOp._reply",
            "merged = self.reads.merged()",
            "merged = self.reads.local or self.reads.merged()",
        ),
        "protocol/coordinator/test_get.py::test_answers_are_joined",
    ),
    Mutant(
        "a verdict makes the quorum smaller",
        Edit(
            "dynamokv.protocol.coordinator.quorum_put:QuorumPut._choose_replicas",
            "quorum_of(state, level, *self.owner_sets)",
            "quorum_of(state, level, *[tuple(o for o in owners if o not in state.peers.slow) for "
            "owners in self.owner_sets])",
        ),
        "protocol/coordinator/test_put.py::"
        "test_while_an_owner_is_added_the_others_have_to_be_a_quorum_without_it",
    ),
    Mutant(
        "joint owners are asked as one group",
        Edit(
            "dynamokv.protocol.coordinator.quorum:quorum_of",
            " or type(owners) is JointOwners:",
            ":",
        ),
        "protocol/coordinator/test_quorum.py::test_a_joint_move_needs_the_level_in_both_groups",
    ),
    Mutant(
        "a coordinator ignores clear marks",
        Edit(
            "dynamokv.protocol.extensions.paxos.updater:RegisterUpdater._without_cleared_value",
            "state.ring.clears",
            "()",
        ),
        "clears",
    ),
    Mutant(
        "a member in doubt answers others",
        Edit(
            "dynamokv.protocol.repair.recovery.abstention:abstain",
            "not _relies_on_this_copy(state.ring, peer, message)",
            "True",
        ),
        "protocol/repair/recovery/test_abstention.py::test_it_shows_and_coordinates_nothing",
    ),
    Mutant(
        "a member in doubt reads its own copy",
        Edit(
            "dynamokv.protocol.coordinator.quorum:why_not_here",
            "unfit is None",
            "unfit is not eligibility.UNPREPARED",
        ),
        "protocol/repair/recovery/test_catching_up.py::test_a_read_does_not_go_back",
    ),
    Mutant(
        "a restarted member counts before it has heard its witness",
        Edit(
            "dynamokv.protocol.repair.recovery.stale_disk:StaleDiskDetection.holds_back",
            "type(message) not in _QUORUM_MESSAGES",
            "True",
        ),
        "protocol/repair/recovery/test_stale_disk.py::test_no_request_overtakes_the_answer_of_a_witness",
    ),
    Mutant(
        "a put on the fast path waits for no holder",
        Edit(
            "dynamokv.protocol.fast_path.put:start",
            "keys, records, confirmed=",
            "(), records, confirmed=",
        ),
        "leases",
    ),
    Mutant(
        "an atomic write on the fast path waits for no holder",
        Edit(
            "dynamokv.protocol.fast_path.atomic_write:FastAtomicWrite.start",
            "keys=cached,",
            "keys=(),",
        ),
        "protocol/extensions/leases/test_answers.py::test_an_atomic_write_waits_for_the_holder",
    ),
    Mutant(
        "the coordinator of a submitted write waits for no holder",
        Edit(
            "dynamokv.protocol.fast_path.atomic_write:coordinate_for",
            "delayed(state, submitter, accept, effects)",
            "effects",
        ),
        "simulation/schedules/test_round_trips.py::test_a_holder_goes_without_the_callers_member",
    ),
    Mutant(
        "a put waits for no holder",
        Edit(
            "dynamokv.protocol.coordinator.quorum_put:QuorumPut._acknowledge",
            "if visibility.",
            "if False and visibility.",
        ),
        "simulation/schedules/test_leases.py::test_a_holder_is_cut_off_from_the_writer",
    ),
    Mutant(
        "an atomic read waits for no holder",
        Edit(
            "dynamokv.protocol.extensions.leases.grantor.answers:HeldAnswers.answer",
            "if not leases:",
            "if not leases or shown.is_read:",
        ),
        "simulation/schedules/test_leases.py::test_a_write_that_waits_is_read",
    ),
    Mutant(
        "the lease of one other owner is enough",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.holder:LeaseHolder._leased_partitions",
            "owners - without <= granted",
            "owners & granted",
        ),
        "simulation/schedules/test_leases.py::test_one_owner_grants_nothing",
    ),
    Mutant(
        "a lease counts from its arrival",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.holder:LeaseHolder.on_granted",
            "grantor.last_request = message.number",
            "grantor.last_request = message.number\n"
            "    sent = self._state.clock.monotonic(), self._state.clock.wall_ms()",
        ),
        "simulation/schedules/test_leases.py::test_a_grant_is_late",
    ),
    Mutant(
        "a grantor counts no longer than its holder",
        Edit(
            "dynamokv.protocol.extensions.leases.grantor.grants:Grants.on_request", " * MARGIN", ""
        ),
        "simulation/schedules/test_leases.py::test_a_holder_is_cut_off_from_the_writer",
    ),
    Mutant(
        "a write keeps the copy",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.leased_records:LeasedCopies._on_stage",
            "if leased and table",
            "if False and table",
        ),
        "leases",
    ),
    Mutant(
        "a restart forgets the leases that were granted",
        Edit(
            "dynamokv.protocol.extensions.leases.grantor.grantor:Grantor.start",
            "state.settings.has_witnesses",
            "False",
        ),
        "simulation/schedules/test_leases.py::test_a_grantor_restarts_unnoticed",
    ),
    Mutant(
        "a new owner does not wait for earlier leases",
        Edit(
            "dynamokv.protocol.membership.request_gate:has_to_wait",
            "state.has_outdated_caches()",
            "False",
        ),
        "simulation/schedules/test_leases.py::test_a_holder_freezes_and_leaves",
    ),
    Mutant(
        "a grantor confirms to the absent owner at once",
        Edit(
            "dynamokv.protocol.extensions.leases.grantor.confirmations:delayed",
            "peer in state.leases.grants.left_out or ",
            "",
        ),
        "simulation/schedules/test_absent_owners.py::test_the_absent_owner_writes",
    ),
    Mutant(
        "a store is current without a comparison",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.settled:SettledKeys.__contains__",
            "self.current.get(partition, 0)",
            "ALL_BRANCHES",
        ),
        "simulation/schedules/test_stores.py::test_a_holder_has_missed_a_write_before_its_leases",
    ),
    Mutant(
        "an atomic key stays settled when it is written",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.leased_records:LeasedCopies._on_stage",
            "settled.unsettled[key] = now",
            "pass",
        ),
        "simulation/schedules/test_stores.py::test_only_its_coordinator_has_a_proposal",
    ),
    Mutant(
        "a cached key vouches for a damaged row",
        Edit(
            _LEASES + "holder.leased_records:LeasedCopies._on_stage",
            "partition not in settled.damaged",
            "True",
        ),
        _WRITTEN + "a_key_that_was_cached_in_a_damaged_partition_does_not_vouch_for_its_repair",
    ),
    Mutant(
        "a staged key is lent",
        Edit(_LEASES + "lender.lender:Lender._lend", "key in state.reader.staged", "False"),
        _WRITTEN + "a_key_is_not_lent_while_a_write_of_it_is_staged",
    ),
    Mutant(
        "a staged key is cached",
        Edit(
            _LEASES + "holder.leased_records:LeasedCopies.from_store",
            " and key not in self._reader.staged",
            "",
        ),
        "leases",
    ),
    Mutant(
        "a drop trusts a staged write",
        Edit(
            _LEASES + "holder.leased_records:LeasedCopies.drop_differing",
            "self.durable(key, head=True)",
            "self._reader.newest_head(key)",
        ),
        _WRITTEN + "a_drop_does_not_trust_a_write_that_is_only_staged",
    ),
    Mutant(
        "the own copy outlives a write without the own disk",
        Edit(
            _LEASES + "grantor.answers:HeldAnswers.answer",
            "state.node_id not in shown.confirmed",
            "False",
        ),
        _WRITTEN + "a_write_that_ends_without_the_own_disk_drops_the_own_copy",
    ),
    Mutant(
        "a loan runs for a whole term",
        Edit(
            "dynamokv.protocol.extensions.leases.lender.lender:Lender.on_request",
            "left / MARGIN",
            "self._lease_seconds / MARGIN",
        ),
        "simulation/schedules/test_loans.py::test_a_lender_is_cut_off_from_its_grantors",
    ),
    Mutant(
        "a write recalls nothing",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.leased_records:LeasedCopies._on_stage",
            "if self.loans.lent:",
            "if False:",
        ),
        "simulation/schedules/test_loans.py::test_the_lender_writes",
    ),
    Mutant(
        "a restart forgets the loans",
        Edit(
            "dynamokv.protocol.extensions.leases.lender.lender:Lender.start",
            "self._loans.assume(self._term.assumed_until)",
            "pass",
        ),
        "simulation/schedules/test_loans.py::test_a_lender_restarts",
    ),
    Mutant(
        "the caller's member waits for no holder",
        Edit(
            "dynamokv.protocol.fast_path.submitted:on_proposal",
            "confirmed=write.yes,",
            "confirmed=write.owners,",
        ),
        "simulation/schedules/test_round_trips.py::test_a_holder_hears_nothing_of_the_write",
    ),
    Mutant(
        "the row cache keeps what a flush replaced",
        Edit(
            "dynamokv.storage.lsm.store:TableStore._refresh_cached",
            "self.rows.refresh(memtable.rows)",
            "pass",
        ),
        "storage/lsm/test_engine.py::test_rows_move_through_the_files_unseen",
    ),
    Mutant(
        "the older row wins a merge",
        Edit("dynamokv.storage.lsm.compaction.merge:_newest", "reversed(filled)", "filled"),
        "storage/lsm/compaction/test_run_job.py::"
        "test_a_merge_of_runs_is_the_newest_row_of_each_key",
    ),
    Mutant(
        "what is found is shown at once",
        Edit(
            "dynamokv.protocol.extensions.paxos.updater:RegisterUpdater.apply",
            "change or inherited",
            "change",
        ),
        "protocol/extensions/paxos/test_operation.py::"
        "test_what_is_found_is_proposed_again_before_it_is_shown",
    ),
    Mutant(
        "an owner reads alone",
        Edit(
            "dynamokv.protocol.extensions.paxos.reads:AtomicReadsOp._read_own",
            "self._prepare(state) if self.records else ",
            "",
        ),
        "protocol/extensions/paxos/test_reads.py::test_another_owner_confirms_what_this_one_holds",
    ),
    Mutant(
        "LOCAL_QUORUM is one owner of the region",
        Edit(
            "dynamokv.ring.regions:groups_at",
            "groups = (parts.get(region, ()),)",
            "return [(parts.get(region, ()), 1)]",
        ),
        "regions",
    ),
    Mutant(
        "EACH_QUORUM is QUORUM",
        Edit("dynamokv.ring.regions:groups_at", "groups = parts.values()", "pass"),
        "ring/test_regions.py::test_quorums_that_have_to_overlap_do",
    ),
)
