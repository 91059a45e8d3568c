"""Mutants that tear a transaction, show what it has not committed, or leave its keys held."""

from tests.simulation.mutants.patch import Edit, Mutant

_COMMIT = "dynamokv.api.transactions.commit:"
_HELD = "dynamokv.api.plumbing.held_keys:HeldKeys."
_PAXOS = "dynamokv.protocol.extensions.paxos."
_MEMORY = "dynamokv.protocol.overload.memory:"
_RULE = "api/transactions/test_transaction_rules.py::test_"
_DRAWN = "api/transactions/test_drawn_transactions.py::test_each_result_is_that_of_the_model"
_CLEAR = "protocol/extensions/clearing/test_intents.py::TestAHeldKey::test_"
_PAGE = (
    "protocol/coordinator/test_range_listing.py::"
    "test_an_atomic_item_is_left_out_only_if_its_delete_is_chosen"
)

TRANSACTION_RULES = (
    Mutant(
        "a page skips what one owner has deleted",
        Edit(
            "dynamokv.protocol.coordinator.range_listing:RangeAnswers.union",
            "set.intersection(*deletes)",
            "set.union(*deletes)",
        ),
        _PAGE,
    ),
    Mutant(
        "a page takes different deletes for one",
        Edit("dynamokv.protocol.replica.ranges:read_range", "digest(record)", "(0)"),
        _PAGE,
    ),
    Mutant(
        "a page trusts a delete below the promised ballot",
        Edit(
            "dynamokv.protocol.extensions.state:ExtendedState.is_accepted_delete",
            " and register.ballot >= promised",
            "",
        ),
        _PAGE,
    ),
    Mutant(
        "a hold takes any version",
        Edit(_PAXOS + "holding:hold", "request.expected != ANY_VERSION", "False"),
        _RULE + "a_hold_needs_the_version_that_was_read",
    ),
    Mutant(
        "a write replaces an intent",
        Edit(_PAXOS + "decision:decide", "action <= HOLD", "action in (READ, HOLD)"),
        _RULE + "a_held_key_refuses_other_writes",
    ),
    Mutant(
        "an intent expires with its old value",
        Edit(_PAXOS + "holding:hold", "expires_ms=0, ", ""),
        _RULE + "an_intent_outlives_the_expiry_of_its_old_value",
    ),
    Mutant(
        "a clear mark spares the old value in an intent",
        Edit("dynamokv.records.intents:without_values", 'old=b"", ', ""),
        _CLEAR + "an_undo_does_not_bring_the_old_value_back",
    ),
    Mutant(
        "a clear mark spares the new value in an intent",
        Edit("dynamokv.records.intents:without_values", "new=new, ", ""),
        _CLEAR + "a_commit_of_a_dead_caller_stays_whole",
    ),
    Mutant(
        "the sweep of a clear waits for a dead caller",
        Edit(
            "dynamokv.protocol.extensions.clearing.sweep:ClearSweep._clearing_request",
            "register is None",
            "True",
        ),
        _CLEAR + "a_commit_of_a_dead_caller_stays_whole",
    ),
    Mutant(
        "an undo makes a new version",
        Edit(_PAXOS + "holding:_ended", "found.version", "intent.new_version"),
        _RULE + "an_undo_restores_version_and_expiry",
    ),
    Mutant(
        "the primary is held last",
        Edit(
            _COMMIT + "Commit._prepare",
            "[primary.primary], primary))\n            and (yield from self._hold(others",
            "others, primary)) and (yield from self._hold([primary.primary]",
        ),
        _RULE + "a_reader_between_the_holds_undoes_nothing",
    ),
    Mutant(
        "an intent passes the check of a read",
        Edit(_COMMIT + "Commit._are_unchanged", "return False", "return True"),
        _RULE + "there_is_no_write_skew",
    ),
    Mutant(
        "a missing key is only checked",
        Edit(_COMMIT + "Commit.run", "if not found.content", "if False"),
        _RULE + "a_missing_key_cannot_come_and_go_unnoticed",
    ),
    Mutant(
        "a commit takes the intent of any attempt",
        Edit(_PAXOS + "holding:commit", " or intent.id != request.content", ""),
        _RULE + "a_frozen_caller_cannot_commit_after_its_abort",
    ),
    Mutant(
        "the primary is released with the other keys",
        Edit(_HELD + "finish", "primary.others", "[*primary.others, primary.primary]"),
        _RULE + "the_primary_stays_until_all_other_keys_are_released",
    ),
    Mutant(
        "all attempts have one id",
        Edit(_COMMIT + "Commit.run", "gil.urandom(16)", "bytes(16)"),
        _RULE + "a_late_release_does_not_end_the_next_attempt",
    ),
    Mutant(
        "nobody asks the primary",
        Edit(_HELD + "wait_for", "yield from self._resolve(name, intent, since)", "pass"),
        _RULE + "a_dead_caller_leaves_all_or_nothing_and_blocks_for_a_second",
    ),
    Mutant(
        "a local copy shows an intent",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.leased_records:LeasedCopies._copy_of",
            "register.content[:2] == INTENT",
            "False",
        ),
        _RULE + "no_local_copy_answers_for_a_held_key",
    ),
    Mutant(
        "a listing shows held keys unread",
        Edit("dynamokv.api.listings.listing:_is_undecided", "== HELD_MS", "< 0"),
        _RULE + "a_listing_reads_the_held_keys",
    ),
    Mutant(
        "an exception is raised before its reads are checked",
        Edit(_COMMIT + "run_transaction", "space.writes.clear()", "raise error"),
        _RULE + "an_exception_about_a_state_that_never_existed_is_not_raised",
    ),
    Mutant(
        "a single read is not checked",
        Edit(_COMMIT + "Commit.run", "unchanged([*reads])", "unchanged([])"),
        _RULE + "a_single_guard_key_is_checked",
    ),
    Mutant(
        "a batch with a failed key commits",
        Edit("dynamokv.api.receipts:complete", "partial or not result.errors", "True"),
        _DRAWN,
    ),
    Mutant(
        "a second attempt gets a used-up iterator",
        Edit(
            "dynamokv.api.plumbing.single_use:refuse_single_use", "_is_single_use(thing)", "False"
        ),
        "api/transactions/test_single_use.py::test_what_can_be_read_only_once_is_refused_at_once",
    ),
    Mutant(
        "a nested transaction commits at each attempt",
        Edit("dynamokv.api.transactions.transactions:transact", "outer.space is not None", "False"),
        "api/transactions/test_outside_writes.py::test_a_nested_transaction_is_refused",
    ),
    Mutant(
        "a function writes without tx what it has read",
        Edit(
            "dynamokv.api.transactions.outside_writes:OutsideWrites._check", "space is None", "True"
        ),
        "api/transactions/test_outside_writes.py::test_a_write_of_a_key_that_was_read_is_not_made",
    ),
    Mutant(
        "a loser keeps its holds",
        Edit(_COMMIT + "Commit._undo", "self._maybe_held", "[]"),
        _RULE + "a_loser_holds_nothing_while_it_waits",
    ),
    Mutant(
        "an aborted caller gets no more time",
        Edit(_COMMIT + "run_transaction", "2 * patience_ms", "patience_ms"),
        _RULE + "an_abort_gives_the_next_attempt_more_time",
    ),
    Mutant(
        "a full coordinator refuses commits",
        Edit(
            _MEMORY + "_content_grows",
            "RELEASE):\n        return False",
            "RELEASE):\n        return True",
        ),
        _RULE + "full_members_admit_commits_and_releases",
    ),
    Mutant(
        "a full replica refuses a release without its hold",
        Edit(_MEMORY + "_is_new", "register is None", "True"),
        "protocol/overload/test_memory.py::"
        "test_a_replica_that_lacks_an_atomic_key_refuses_only_new_data",
    ),
    Mutant(
        "a rate limit refuses commits",
        Edit("dynamokv.runtime.process.rate_limits:_is_exempt", "call.action >= COMMIT or ", ""),
        _RULE + "a_rate_limit_admits_commits_and_releases",
    ),
)
