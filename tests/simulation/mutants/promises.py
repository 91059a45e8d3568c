"""Mutants that break a promise of ``docs/promises.md``: one for each test in ``tests/promises``."""

from tests.simulation.mutants.patch import Edit, Mutant

_PAXOS = "dynamokv.protocol.extensions.paxos."
_EVICTION = "dynamokv.protocol.extensions.eviction."
_LEASES = "dynamokv.protocol.extensions.leases."
_NEEDED = "dynamokv.types:replicas_needed"

_DURABILITY = "promises/test_durability.py::test_"
_FRESHNESS = "promises/test_freshness.py::test_"
_RECEIPT = "dynamokv.api.transactions.request_receipts:RequestReceipt."
_ATOMICITY = "promises/test_atomicity.py::test_"
_EXPIRY = "promises/test_expiry.py::test_"
_FULL = "promises/test_eviction.py::test_"
_FAILURES = "promises/test_failures.py::test_"
_CLOCKS = "promises/test_clocks.py::test_"
_VALUES = "promises/test_values.py::test_"

PROMISES = (
    Mutant(
        "a put is sent while an earlier one of its key is in flight",
        Edit("dynamokv.runtime.calls.put_order:PutOrder.add", "name in self._in_flight", "False"),
        "promises/test_order.py::test_the_later_write_wins_after_a_pause_of_any_owner",
    ),
    Mutant(
        "a batch reserves only the keys of its first part",
        Edit("dynamokv.runtime.calls.reservation:Reservation.__init__", "set(names)", "set()"),
        "promises/test_order.py::test_a_later_write_wins_over_a_batch_that_is_sent_in_parts",
    ),
    Mutant(
        "one disk is enough for a quorum",
        Edit(_PAXOS + "round:PaxosRound._enter", "Consistency.QUORUM,", "Consistency.ONE,"),
        _DURABILITY + "any_majority_of_disks_has_each_write_after_a_power_cut",
    ),
    Mutant(
        "a put that was stored is called refused",
        Edit(
            "dynamokv.protocol.coordinator.quorum_put:QuorumPut._give_up",
            "INDETERMINATE",
            "OVERLOADED",
        ),
        _DURABILITY + "a_refused_write_never_takes_effect",
    ),
    Mutant(
        "a backup trusts the copy of its own member",
        Edit("dynamokv.bulk.ring_rows:RingRows._plain", "Consistency.QUORUM", "Consistency.ONE"),
        _DURABILITY + "a_backup_has_the_writes_that_its_own_member_has_missed",
    ),
    Mutant(
        "a coordinator does not read what it is writing",
        Edit(
            "dynamokv.protocol.coordinator.get:GetOp.start",
            "owner == state.node_id",
            "owner == state.node_id and quorum.needed > 1",
        ),
        _FRESHNESS + "an_owner_reads_its_own_writes_at_one",
    ),
    Mutant(
        "a request is forgotten early",
        Edit(_RECEIPT + "_stored", "ttl_ms=_TTL_MS", "ttl_ms=REMEMBERED_MS - 2000"),
        _ATOMICITY + "a_request_is_remembered_for_ten_minutes",
    ),
    Mutant(
        "another call counts as the repeat of a request",
        Edit(_RECEIPT + "first_answer", "digest != self._digest", "False"),
        _ATOMICITY + "a_request_is_remembered_for_ten_minutes",
    ),
    Mutant(
        "nobody waits for another caller's result",
        Edit("dynamokv.api.cached.lookup:Lookup._seconds_left", "self._deadline", "0"),
        _ATOMICITY + "of_all_processes_that_miss_at_once_one_computes",
    ),
    Mutant(
        "a local copy outlives its value",
        Edit("dynamokv.api.max_stale.copy:CopyState.value", ">= self._expires_ms", "< 0"),
        _EXPIRY + "every_reader_sees_a_value_until_its_ttl_and_no_longer",
    ),
    Mutant(
        "an expired value is collected while an owner is away",
        Edit(
            "dynamokv.protocol.repair.tombstone_gc.sweeper:TombstoneSweeper._horizon",
            "self.state.horizons.collected.get(partition, 0)",
            "self.state.clock.wall_ms() << 20",
        ),
        _EXPIRY + "an_expiry_uncovers_no_older_value",
    ),
    Mutant(
        "a restore prolongs an atomic key",
        Edit("dynamokv.bulk.atomic_writes:AtomicWrites._ttl_ms", "max(1, ", "max(1, 2000 + "),
        _EXPIRY + "restarts_moves_and_restores_keep_the_time_of_an_expiry",
    ),
    Mutant(
        "an entry has no margin for another clock",
        Edit(
            "dynamokv.api.indexes.index_entries:IndexEntries.pointer_to",
            "ttl_ms + MARGIN_MS",
            "ttl_ms",
        ),
        _EXPIRY + "an_index_has_an_item_for_as_long_as_it_lives",
    ),
    Mutant(
        "an entry is held before its item",
        Edit("dynamokv.api.transactions.commit:Commit.run", "writes[it].ttl_ms and", "False and"),
        _EXPIRY + "an_index_has_an_item_whose_commit_was_slow",
    ),
    Mutant(
        "an unmarked atomic value is evicted",
        Edit(_EVICTION + "candidates:_atomic", "content.startswith(evictable.KINDS)", "True"),
        _FULL + "a_flood_of_cache_entries_evicts_nothing_else",
    ),
    Mutant(
        "busy values get less room",
        Edit(_EVICTION + "policy:lowest", "PROTECTED_SHARE", "0.7"),
        _FULL + "busy_values_stay_in_70_percent_of_the_capacity",
    ),
    Mutant(
        "a full member refuses to delete a counter",
        Edit(
            "dynamokv.protocol.overload.memory:_value_grows",
            "not record and token[:1] != counters.DELETE",
            "True",
        ),
        _FULL + "a_full_ring_reads_and_deletes_every_kind_and_applies_no_refused_write",
    ),
    Mutant(
        "an atomic key needs all its owners",
        Edit(_PAXOS + "round:PaxosRound._enter", "Consistency.QUORUM,", "Consistency.ALL,"),
        _FAILURES + "every_kind_of_call_works_without_one_of_three",
    ),
    Mutant(
        "a quorum spares only one owner",
        Edit(_NEEDED, "replicas // 2 + 1", "max(replicas // 2 + 1, replicas - 1)"),
        _FAILURES + "five_copies_survive_any_two_crashes",
    ),
    Mutant(
        "six members form no teams",
        Edit("dynamokv.ring.copysets:gather_at_once", "len(sizes) < len(set(present))", "False"),
        _FAILURES + "six_members_survive_a_crash_in_each_team",
    ),
    Mutant(
        "the lowest levels need two owners",
        Edit(_NEEDED, "return 1 if", "return min(2, replicas) if"),
        _FAILURES + "the_last_of_three_serves_all_but_atomic_keys",
    ),
    Mutant(
        "a stopped ring waits for its last member",
        Edit(_NEEDED, "replicas // 2 + 1", "replicas"),
        _FAILURES + "a_stopped_ring_starts_in_any_order",
    ),
    Mutant(
        "a lease allows for 12 % of drift",
        Edit(_LEASES + "grantor.grants:Grants.on_request", " * MARGIN", " * 1.12"),
        _CLOCKS + "a_lease_is_fresh_while_rates_differ_by_15_percent",
    ),
    Mutant(
        "a loan allows for 12 % of drift",
        Edit(_LEASES + "lender.lender:Lender.on_request", "left / MARGIN", "left / 1.12"),
        _CLOCKS + "a_loan_is_fresh_while_rates_differ_by_15_percent",
    ),
    Mutant(
        "a lock allows for 2 % of drift",
        Edit("dynamokv.api.locks.lease:Lease._end", "MARGIN", "0.02"),
        _CLOCKS + "a_lock_has_one_holder_while_rates_differ_by_3_percent",
    ),
    Mutant(
        "a value is stored without its details",
        Edit("dynamokv.api.serializers.values:_check_atom", "found.has_details = True", "pass"),
        _VALUES + "a_value_comes_back_or_is_refused",
    ),
    Mutant(
        "a typed value may lose its time zone",
        Edit("dynamokv.api.typed.differences:_keeps_zone", "given.tzinfo is None", "True"),
        _VALUES + "a_typed_value_comes_back_or_is_refused",
    ),
    Mutant(
        "an export has only the offset of a time",
        Edit("dynamokv.bulk.plain_values:_datetime_text", " + _detail(moment)", ""),
        _VALUES + "an_export_and_its_import_change_no_value",
    ),
)
