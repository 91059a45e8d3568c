"""Mutants that lose an acknowledged write or delete, or apply one twice."""

from tests.simulation.mutants.patch import Edit, Mutant

LOST_WRITES = (
    Mutant(
        "join drops what the other side lacks",
        Edit(
            "dynamokv.causality.vector_clock:join",
            "if v.dot in by_dot or not covers(b.context, v.dot)",
            "if v.dot in by_dot",
        ),
        "atomic",
    ),
    Mutant(
        "join keeps what the other side replaced",
        Edit(
            "dynamokv.causality.vector_clock:join",
            "if v.dot in by_dot or not covers(b.context, v.dot)",
            "",
        ),
        "atomic",
    ),
    Mutant(
        "the newer record wins",
        Edit(
            "dynamokv.records.record:join_checked",
            "if ahead != behind and not _may_differ_in_expiry(held, incoming):\n"
            "        return held if ahead else incoming",
            "if True:\n        newer = max(theirs.values()) > max(ours.values())\n"
            "        return incoming if newer else held",
        ),
        "records/test_record.py::test_states_with_one_context_and_other_versions",
    ),
    Mutant(
        "a receipt covers the siblings",
        Edit(
            "dynamokv.protocol.coordinator.new_versions:_make_over",
            "if siblings == 1:",
            "if True:",
        ),
        "protocol/coordinator/test_put_versions.py::"
        "test_the_context_of_a_receipt_leaves_the_siblings_that_its_writer_never_saw",
    ),
    Mutant(
        "a receipt replaces its write only where that is known",
        Edit("dynamokv.causality.vector_clock:update", "context.update(dot_entry(own))", "pass"),
        "protocol/coordinator/test_put_versions.py::"
        "test_a_receipt_replaces_its_write_at_an_owner_that_lacks_it",
    ),
    Mutant(
        "a receipt's write takes the earlier ones of its actor along",
        Edit("dynamokv.causality.vector_clock:update", "dot_entry(own)", "[own]"),
        "protocol/coordinator/test_put_versions.py::"
        "test_a_receipt_replaces_its_write_at_an_owner_that_lacks_it",
    ),
    Mutant(
        "the clock resumes seconds ahead after a crash",
        Edit(
            "dynamokv.protocol.replica.dots:DotSource.next_ceiling",
            "limits.CLOCK_CEILING_STEP_MS",
            "limits.BALLOT_LEAD_MS",
        ),
        "protocol/replica/test_dots.py::test_a_later_write_is_newer_than_those_after_a_crash",
    ),
    Mutant(
        "a late renewal brings a collected value back",
        Edit(
            "dynamokv.protocol.repair.hinted_handoff.delivery:serve_hint",
            " and message.read_at >= state.horizons.watermark",
            "",
        ),
        "protocol/coordinator/test_sloppy_levels.py::"
        "test_a_fallback_member_keeps_an_old_version_only_if_it_was_alive_lately",
    ),
    Mutant(
        "the actor survives a crash",
        Edit(
            "dynamokv.protocol.replica.identity:next_identity",
            "before.clean and not forgot",
            "not forgot",
        ),
        "protocol/replica/test_identity.py::test_names_over_clean_stops_and_crashes",
    ),
    Mutant(
        "saved trees go on after a refused batch",
        Edit(
            "dynamokv.protocol.replica.saved_trees:SavedTrees.on_refused", "self._give_up()", "pass"
        ),
        "protocol/replica/test_saved_trees.py::test_loaded_trees_equal_the_store_after_any_history",
    ),
    Mutant(
        "a saved tree outlives a streamed table",
        Edit(
            "dynamokv.protocol.replica.saved_trees:SavedTrees.rows_before_bypass",
            "self._discard(partition)",
            "pass",
        ),
        "protocol/replica/test_saved_trees.py::"
        "test_a_saved_tree_is_gone_before_a_table_is_installed",
    ),
    Mutant(
        "saved trees are trusted after another release",
        Edit(
            "dynamokv.protocol.replica.saved_trees:SavedTrees._read_seal",
            "if is_current and ",
            "if ",
        ),
        "protocol/replica/test_saved_trees.py::"
        "test_nothing_is_loaded_after_another_release_has_used_the_store",
    ),
    Mutant(
        "time goes back with the wall clock",
        Edit("dynamokv.causality.hlc:HybridClock.tick", "if time < after:", "if False:"),
        "causality/test_hlc.py::test_a_wall_clock_that_went_back_costs_counts_and_no_time",
    ),
    Mutant(
        "an ack that comes twice counts twice",
        Edit(
            "dynamokv.protocol.coordinator.quorum:Quorum.add",
            "owner in self.owners and owner not in self.yes",
            "owner in self.owners",
        ),
        "protocol/coordinator/test_quorum.py::test_the_verdict_over_every_history_of_four_answers",
    ),
    Mutant(
        "a refusal counts as done",
        Edit(
            "dynamokv.protocol.router:RequestRouter.on_answer",
            "if type(message) is m.Refused:",
            "if False:",
        ),
        "protocol/coordinator/test_put.py::test_a_lost_quorum_is_indeterminate",
    ),
    Mutant(
        "a replica answers at once when nothing is new",
        Edit(
            "dynamokv.protocol.replica.requests:_merge",
            "merged = store.unsynced(key)",
            "return [Send(peer, Replicated(message.id))]",
        ),
        "protocol/replica/test_requests.py::test_what_is_known_already_is_acknowledged_by_the_log_as_well",
    ),
    Mutant(
        "a coordinator ignores what owners show",
        Edit(
            "dynamokv.protocol.coordinator.put:PutOp._reply",
            "if self.writes.missed:",
            "if False:",
        ),
        "protocol/coordinator/test_put_reissue.py::test_it_is_made_again_over_what_an_owner_shows",
    ),
    Mutant(
        "a fallback coordinator builds on one hint",
        Edit(
            "dynamokv.protocol.replica.hint_store:HintStore._joined",
            "sorted({*owners, *self.by_target})",
            "sorted({*owners, *self.by_target})[:1]",
        ),
        "protocol/coordinator/test_sloppy_levels.py::test_a_write_builds_on_all_hints_of_its_key",
    ),
    Mutant(
        "a fallback coordinator keeps its actor",
        Edit("dynamokv.protocol.replica.hint_store:HintStore.forget", "actors.pop(", "actors.get("),
        "sloppy",
    ),
    Mutant(
        "a fallback actor is used again after a restart",
        Edit(
            "dynamokv.protocol.coordinator.new_versions:make_as_fallback",
            "new_fallback_actor(state.rng)",
            "new_fallback_actor(state.rng)[:2] + (new_fallback_actor(state.rng) "
            "if state.counters['hints_kept'] else state.node_id)[2:8]",
        ),
        "sloppy",
    ),
    Mutant(
        "a horizon passes a hint",
        Edit(
            "dynamokv.protocol.repair.tombstone_gc.collector:TombstoneCollector._settle",
            "state.custody.holds(p)",
            "False",
        ),
        "protocol/repair/tombstone_gc/test_busy_round.py::test_a_hint_keeps_the_tombstone",
    ),
    Mutant(
        "a member leaves with its hints",
        Edit(
            "dynamokv.protocol.membership.agreeing.changes:Changes._gone",
            "self.hint_reports.is_awaited(member.node_id)",
            "False",
        ),
        "protocol/membership/leaving/test_hint_reports.py::"
        "test_hints_go_to_another_member_while_all_owners_are_down",
    ),
    Mutant(
        "a former owner deletes rows that no owner has",
        Edit(
            "dynamokv.protocol.repair.range_transfer.leftovers:Leftovers.deletable",
            "self._owners_may_lack(it)",
            "False",
        ),
        "protocol/repair/range_transfer/test_handoff.py::test_the_rows_stay_until_an_owner_has_them",
    ),
    Mutant(
        "the records of a removed member are taken",
        Edit(
            "dynamokv.protocol.membership.request_gate:RequestGate.serve",
            "type(message) in _RECORDS",
            "False",
        ),
        "protocol/membership/leaving/test_removed_members.py::test_its_records_are_refused",
    ),
    Mutant(
        "a copy in memory counts beside owners with directories",
        Edit(
            "dynamokv.protocol.base.ring_map:RingMap.stand_ins",
            "self.in_memory.isdisjoint(owners)",
            "False",
        ),
        "protocol/membership/leaving/test_removed_members.py::"
        "test_a_member_in_memory_confirms_no_write_of_durable_owners",
    ),
    Mutant(
        "a hint goes before it is acknowledged",
        Edit(
            "dynamokv.protocol.repair.hinted_handoff.delivery:HintDelivery.deliver",
            "return effects + self.calls",
            "return [*effects, Write(hints.forget(page.rows))] + self.calls",
        ),
        "sloppy",
    ),
    Mutant(
        "a page that is refused counts as delivered",
        Edit(
            "dynamokv.protocol.repair.hinted_handoff.delivery:HintDelivery._on_outcome",
            "if is_receipt(",
            "if type(answer) is m.Refused or is_receipt(",
        ),
        "protocol/repair/hinted_handoff/test_delivery.py::"
        "test_a_page_that_is_refused_comes_again_later_and_smaller",
    ),
    Mutant(
        "a stand-in says so before it is durable",
        Edit(
            "dynamokv.protocol.repair.hinted_handoff.delivery:serve_hint",
            ", done, HintsRefused(peer, message.id))]",
            "), done]",
        ),
        "protocol/repair/hinted_handoff/test_delivery.py::test_a_hint_is_acknowledged_when_it_is_durable",
    ),
    Mutant(
        "a put replaces a set that it has missed",
        Edit("dynamokv.protocol.replica.store:ReplicaStore.missed_by", "if context", "if False"),
        "protocol/coordinator/test_put_over_sets.py::test_an_owner_does_not_report_its_set",
    ),
    Mutant(
        "a stand-in counts for a strict write",
        Edit(
            "dynamokv.protocol.coordinator.quorum_put:QuorumPut.on_reply",
            "self.fallbacks.on_acknowledged(replica)",
            "self.quorum.add(self.fallbacks.owner_of[replica])",
        ),
        "protocol/coordinator/test_fallback_replicas.py::"
        "test_a_put_counts_owners_only_and_leaves_its_hints_all_the_same",
    ),
    Mutant(
        "what is fetched replaces what is held",
        Edit(
            "dynamokv.protocol.repair.anti_entropy.exchange:ExchangeSession._on_fetched",
            "taken = store.merge_valid(key, record, store.validate(record)) if record else None",
            "taken = record or None",
        ),
        "protocol/repair/anti_entropy/test_scheduler_damage.py::"
        "test_not_before_all_other_owners_gave_what_they_have",
    ),
    Mutant(
        "a copy begins with leftovers",
        Edit(
            "dynamokv.protocol.repair.range_transfer.leftovers:Leftovers.delete_some",
            "if page.rows:",
            "if False:",
        ),
        "protocol/repair/range_transfer/test_leftovers.py::"
        "test_a_copy_begins_with_nothing_and_a_new_actor",
    ),
    Mutant(
        "one source is enough",
        Edit(
            "dynamokv.protocol.repair.range_transfer.incoming_partitions:"
            "IncomingPartitions._has_enough_sources",
            "have_all_writes(ring.record, ring.owners[partition], sources)",
            "bool(sources)",
        ),
        "protocol/repair/range_transfer/test_incoming_partitions.py::"
        "test_a_joint_copy_needs_owners_that_every_quorum_meets",
    ),
    Mutant(
        "a copy is reported before it is durable",
        Edit(
            "dynamokv.protocol.repair.range_transfer.incoming_partitions:"
            "IncomingPartitions._report_done",
            "[e.Write(e.NO_ROWS, e.CopiesStored(done), None, synced=True)]",
            "self.on_stored(e.CopiesStored(done))",
        ),
        "protocol/repair/range_transfer/test_incoming_partitions.py::test_a_copy_is_reported_when_it_is_on_the_disk",
    ),
    Mutant(
        "a move settles without a new owner",
        Edit(
            "dynamokv.protocol.membership.agreeing.changes:Changes._after_joint",
            "complete >= new | (staying & following) and",
            "",
        ),
        "protocol/membership/agreeing/test_changes.py::test_a_move_waits_for_its_new_owner",
    ),
    Mutant(
        "a move settles with too few copies",
        Edit(
            "dynamokv.protocol.membership.agreeing.changes:Changes._after_joint",
            "and moving.are_enough(complete)",
            "",
        ),
        "protocol/membership/agreeing/test_changes.py::"
        "test_a_move_waits_for_a_write_quorum_of_the_next_owners",
    ),
    Mutant(
        "a batch does not check its directory",
        Edit(
            "dynamokv.runtime.commits.commit_queue:CommitQueue._apply",
            "self.guard.check()",
            "self.guard.loss",
        ),
        "simulation/test_lost_directories.py::"
        "test_the_only_member_acknowledges_nothing_more_and_stays",
    ),
    Mutant(
        "a floor by age",
        Edit(
            "dynamokv.protocol.coordinator.new_versions:with_floor",
            "state.horizons.collected.get(partition, 0)",
            "state.hybrid.last - (300 << 20)",
        ),
        "floors",
    ),
    Mutant(
        "a write below the floor is acknowledged",
        Edit("dynamokv.protocol.replica.requests:_is_below_floor", "newest.time <= floor", "False"),
        "protocol/repair/tombstone_gc/test_floors.py::"
        "test_a_new_write_below_the_floor_is_refused_and_not_taken_for_replaced",
    ),
    Mutant(
        "a member that lost writes counts at once",
        Edit(
            "dynamokv.protocol.replica.doubt:PartitionsInDoubt.begin",
            "for partition in partitions}",
            "for partition in ()}",
        ),
        "protocol/repair/recovery/test_abstention.py::test_it_shows_and_coordinates_nothing",
    ),
    Mutant(
        "damaged logs settle each other's doubt",
        Edit(
            "dynamokv.protocol.repair.anti_entropy.responder:ExchangeResponder.on_question",
            " or state.health.doubt.is_damaged(partition)",
            "",
        ),
        "protocol/repair/recovery/test_catching_up.py::"
        "test_an_owner_that_was_away_does_not_settle_two_damaged_logs",
    ),
    Mutant(
        "a get trusts the horizon of a partition that has moved away",
        Edit(
            "dynamokv.protocol.coordinator.read_set:ReadSet._without_deleted",
            " and is_replica(state.ring, state.node_id, key)",
            "",
        ),
        "protocol/coordinator/test_get_restarts.py::"
        "test_the_horizon_of_a_partition_that_has_left_hides_nothing",
    ),
    Mutant(
        "a copy in doubt ends a quarantine",
        Edit(
            "dynamokv.protocol.repair.anti_entropy.responder:ExchangeResponder._possibly_lost",
            "may_lack_any or ",
            "",
        ),
        "protocol/repair/anti_entropy/test_scheduler_damage.py::"
        "test_a_copy_in_doubt_ends_no_quarantine",
    ),
    Mutant(
        "a copy that lacks the same keys ends a quarantine",
        Edit(
            "dynamokv.protocol.replica.damage:DamagedPartitions.on_copy_fetched",
            "lacking or ",
            "",
        ),
        "protocol/repair/anti_entropy/test_scheduler_damage.py::"
        "test_what_all_owners_have_lost_stays_in_quarantine_until_one_gives_it_up",
    ),
    Mutant(
        "a replica acknowledges a write over damage",
        Edit(
            "dynamokv.protocol.replica.requests:_answer",
            "message.purpose is not REPAIR and state.health",
            "False and state.health",
        ),
        "protocol/repair/recovery/test_write_over_damage.py::"
        "test_a_put_replaces_the_value_that_an_owner_cannot_read",
    ),
    Mutant(
        "an unmarked ordinary value is evicted",
        Edit(
            "dynamokv.protocol.extensions.eviction.candidates:_ordinary",
            "it.value.startswith(evictable.HEADER)",
            "True",
        ),
        "bounded",
    ),
    Mutant(
        "an eviction deletes any version",
        Edit(
            "dynamokv.protocol.extensions.eviction.removal:Remover._delete",
            "victim.version if",
            "atomic.ANY_VERSION if",
        ),
        "protocol/extensions/eviction/test_removal.py::test_a_value_that_is_written_after_it_was_judged_stays",
    ),
    Mutant(
        "a removal counts on an owner that is away",
        Edit(
            "dynamokv.protocol.membership.leaving.removals:Removals._risk",
            "peer not in missing or",
            "True or",
        ),
        "protocol/membership/leaving/test_removals.py::test_it_stays_while_a_second_owner_is_away",
    ),
    Mutant(
        "tombstones are collected by a timer",
        Edit(
            "dynamokv.protocol.repair.tombstone_gc.sweeper:TombstoneSweeper._horizon",
            "self.state.horizons.collected.get(partition, 0)",
            "self.state.clock.wall_ms() << 20",
        ),
        "protocol/repair/tombstone_gc/test_sweeper.py::test_one_scan_lists_the_rows_of_many_later_sweeps",
    ),
    Mutant(
        "old writes come in after all",
        Edit(
            "dynamokv.protocol.replica.store:ReplicaStore.merge_valid",
            "admitted = horizons.admit(key, incoming, ours)",
            "admitted = incoming",
        ),
        "protocol/replica/test_horizons.py::"
        "test_a_write_that_a_fence_refuses_is_not_reported_as_outdated",
    ),
    Mutant(
        "values go like tombstones",
        Edit(
            "dynamokv.records.horizon_rules:collectable_at",
            "if not records.is_passing(record):",
            "if not record:",
        ),
        "records/test_horizon_rules.py::test_a_value_stays",
    ),
    Mutant(
        "rounds wait for nobody",
        Edit(
            "dynamokv.protocol.repair.tombstone_gc.round:RoundDriver.on_agreed",
            "effects = self._drop(set(asked) - set(message.partitions))",
            "effects = self._drop(set())",
        ),
        "collecting",
    ),
    Mutant(
        "acknowledged before the fsync",
        Edit(
            "dynamokv.runtime.commits.commit_queue:CommitQueue._apply",
            "rows, sync=synced",
            "rows, sync=False",
        ),
        "runtime/commits/test_commit_queue.py::"
        "test_a_write_is_released_after_its_batch_is_applied_and_synced",
    ),
    Mutant(
        "the last record is taken for a torn one",
        Edit(
            "dynamokv.storage.lsm.framing:_record_at", "if end > len(data)", "if end >= len(data)"
        ),
        "storage/lsm/test_framing.py::test_a_cut_at_every_byte_costs_the_record_that_it_is_in",
    ),
    Mutant(
        "the oldest log is not replayed",
        Edit(
            "dynamokv.storage.lsm.opening:Opening.run",
            "if n >= tree.log_number]",
            "if n > tree.log_number]",
        ),
        "storage/lsm/test_opening.py::test_a_missing_table_is_a_lost_range",
    ),
    Mutant(
        "the old log is not synced before the next",
        Edit("dynamokv.storage.lsm.write_stall:WriteStall._rotate", "self._writer.sync()", "pass"),
        "storage/lsm/test_failing_disks.py::test_a_directory_that_cannot_be_synced_stops_the_store",
    ),
    Mutant(
        "writes go on after a failed fsync",
        Edit(
            "dynamokv.storage.lsm.record_writer:RecordWriter.sync",
            'raise self.fail("a sync", error) from error',
            'raise storage_error("a sync failed", error) from error',
        ),
        "storage/lsm/test_failing_disks.py::test_a_failed_sync_stops_the_store",
    ),
    Mutant(
        "a table is not synced",
        Edit(
            "dynamokv.storage.lsm.sstable.builder:TableBuilder.finish", "self._file.sync()", "pass"
        ),
        "storage/lsm/test_failing_disks.py::test_a_sync_of_a_table_that_fails_stops_the_store",
    ),
    Mutant(
        "an edit is not synced",
        Edit(
            "dynamokv.storage.lsm.manifest.manifest:Manifest.append", "self.writer.sync()", "pass"
        ),
        "storage/lsm/manifest/test_manifest.py::test_an_edit_is_durable_when_append_returns",
    ),
    Mutant(
        "logs go before their table has its place",
        Edit(
            "dynamokv.storage.lsm.store:TableStore.install_flush",
            "self._refresh_cached(memtable)",
            "self._refresh_cached(memtable)\n"
            "    self.folder.remove([self.folder.path(FileType.WAL, p.number) for p in "
            "memtable.logs])",
        ),
        "storage/lsm/test_engine.py::test_a_log_is_removed_only_after_the_manifest_names_its_table",
    ),
    Mutant(
        "a step does not see its own writes",
        Edit(
            "dynamokv.runtime.commits.store_view:StoreView.stage",
            "self.staged.update(staged)",
            "pass",
        ),
        "runtime/commits/test_commit_queue.py::"
        "test_a_row_on_its_way_out_is_gone_for_writes_and_there_for_reads",
    ),
    Mutant(
        "one owner decides an atomic key",
        Edit(
            "dynamokv.protocol.extensions.paxos.round:PaxosRound._enter",
            "Consistency.QUORUM,",
            "Consistency.ONE,",
        ),
        "atomic",
    ),
    Mutant(
        "an owner accepts what it promised to refuse",
        Edit(
            "dynamokv.protocol.extensions.paxos.acceptor_requests:serve_accept",
            "if ballot < promised:",
            "if False:",
        ),
        "protocol/extensions/paxos/test_acceptor_requests.py::test_lower_ballots_are_refused_after_a_promise",
    ),
    Mutant(
        "a repeated request is applied again",
        Edit(
            "dynamokv.protocol.extensions.paxos.decision:decide",
            "if before is not None:",
            "if False:",
        ),
        "atomic",
    ),
    Mutant(
        "a move needs the owners of one region only",
        Edit("dynamokv.ring.regions:have_all_writes", "return all(", "return any("),
        "ring/test_regions.py::test_quorums_that_have_to_overlap_do",
    ),
    Mutant(
        "survivors serve before they have compared their copies",
        Edit(
            "dynamokv.protocol.repair.recovery.survivors:doubt_after_loss",
            "if doubted:",
            "if False:",
        ),
        "protocol/repair/recovery/test_survivors.py::test_a_drop_keeps_what_only_one_survivor_has",
    ),
    Mutant(
        "the only whole copy is dropped",
        Edit("dynamokv.ring.record:RingRecord.without_region", "if lacks_heir:", "if False:"),
        "ring/test_regions.py::test_the_only_whole_copy_is_not_dropped",
    ),
    Mutant(
        "a lowering ends at a lost owner",
        Edit(
            "dynamokv.protocol.membership.leaving.lost_owners:shrinks_to_lost",
            "not lost.isdisjoint(part)",
            "False",
        ),
        "protocol/membership/agreeing/test_changes.py::"
        "test_a_lowering_does_not_end_at_owners_that_were_lost_meanwhile",
    ),
    Mutant(
        "a recovery keeps only n survivors",
        Edit(
            "dynamokv.protocol.membership.leaving.lost_owners:without_lost_owners",
            "record.owners_max if holders else record.safe_n",
            "record.n",
        ),
        "protocol/membership/test_changing_n.py::test_a_recovery_keeps_every_surviving_owner",
    ),
    Mutant(
        "a table is installed over rows",
        Edit(
            "dynamokv.storage.lsm.streams:Streams.install", "next(self._scan(*keys), None)", "None"
        ),
        "storage/lsm/test_streams.py::test_a_range_with_a_row_takes_no_table",
    ),
    Mutant(
        "a worker repeats a lost put without looking",
        Edit(
            "dynamokv.protocol.worker:WorkerNode._send",
            "call.lost and type(request) is m.PutRequest",
            "False",
        ),
        "protocol/coordinator/test_lost_write.py::test_without_an_owner_a_put_is_found_and_never_repeated",
    ),
)
