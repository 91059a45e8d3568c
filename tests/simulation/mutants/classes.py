"""Mutants that lose a field or a write when the class of a typed bucket changes."""

from tests.simulation.mutants.patch import Edit, Mutant

_API = "dynamokv.api."
_KEPT = _API + "typed.unknown_fields:"
_ATOMIC = _API + "rewrites.items:AtomicRewrite._change"
_ORDINARY = _API + "rewrites.items:OrdinaryRewrite._write_for"
_PASS = _API + "rewrites.passes:Rewrite."
_DOT = "dynamokv.protocol.coordinator.new_versions:_backdated_dot"

_FIELDS = "api/typed/test_unknown_fields.py::test_"
_EACH_WRITE = _FIELDS + "each_write_that_follows_a_read_keeps_them_at_any_depth"
_REWRITE = "api/rewrites/test_rewrite.py::test_"
_AGE = "protocol/coordinator/test_put_versions.py::test_a_rewrite_is_as_old_as_the_horizon_allows"

_KEPT_FIELDS = (
    Mutant(
        "an atomic update erases the fields that its class lacks",
        Edit(_API + "atomic.updates:update", "if is_typed else None", "if False else None"),
        "catalogs",
    ),
    Mutant(
        "a compare-and-set erases the fields that its class lacks",
        Edit(_API + "atomic.calls:write", "unknown_of(scope, found)", "None"),
        "catalogs",
    ),
    Mutant(
        "a transaction erases the fields that its class lacks",
        Edit(_API + "transactions.private_buckets:_revising", "is_put and is_read", "False"),
        "catalogs",
    ),
    Mutant(
        "an ordinary update erases the fields that its class lacks",
        Edit(_API + "plumbing.updates:_attempt", "revised(value, unknown)", "value"),
        _EACH_WRITE,
    ),
    Mutant(
        "a put with a context keeps only the fields that its bucket object has read",
        Edit(
            _API + "plumbing.updates:revision",
            "calls.shown_versions(scope, versions, scope.clock.wall_ms())",
            "()",
        ),
        _EACH_WRITE,
    ),
    Mutant(
        "a batch with contexts erases the fields that its class lacks",
        Edit(_API + "batches.batches:batch_put", "contexts is not None and", "False and"),
        _EACH_WRITE,
    ),
    Mutant(
        "nested objects lose the fields that their class lacks",
        Edit(_KEPT + "_Pairing.pairs", "yield from self.pairs(child, other)", "pass"),
        _EACH_WRITE,
    ),
    Mutant(
        "an alias counts as an unknown field",
        Edit(
            _API + "typed.objects:StoredObject._add",
            "plain], names)",
            "plain], {})",
        ),
        _FIELDS + "only_what_the_class_does_not_know_is_kept",
    ),
    Mutant(
        "a kept field overrides the new value",
        Edit(_KEPT + "KeptFields.completed", "self._kind.check(value, deepcopy(plain))", "pass"),
        _FIELDS + "only_what_the_class_does_not_know_is_kept",
    ),
    Mutant(
        "an item that may be a changed one silently loses its fields",
        Edit(_KEPT + "_Pairing._pair_children", "raise self._refusal(gone)", "pass"),
        _FIELDS + "an_item_that_may_be_changed_or_replaced_is_refused_unless_changed_in_place",
    ),
    Mutant(
        "an update takes a default that comes back as another class",
        Edit(_API + "plumbing.markers:refuse_lost_class", "if lost and", "if False and"),
        "api/plumbing/test_markers.py"
        "::test_a_default_that_would_come_back_as_another_class_is_refused",
    ),
)

_REWRITES = (
    Mutant(
        "a rewritten version is newer than a concurrent write",
        Edit(_DOT, "max(oldest,", "max(state.hybrid.tick(wall_ms),"),
        "catalogs",
    ),
    Mutant(
        "a rewritten version may be as old as the next horizon",
        Edit(_DOT, "max(oldest, ", "max("),
        _AGE,
    ),
    Mutant(
        "a rewritten version is older than its coordinator has promised",
        Edit(_DOT, "state.horizons.watermark, ", ""),
        _AGE,
    ),
    Mutant(
        "a rewrite takes a resolver that merges siblings",
        Edit(_PASS + "__init__", " and scope.resolver is latest", ""),
        _REWRITE + "it_needs_something_to_do_a_resolver_and_no_transaction",
    ),
    Mutant(
        "a rewrite brings back an ordinary key that a concurrent delete hides",
        Edit(_ORDINARY, "newest = versions[0]", "newest = alive[0]"),
        _REWRITE + "a_value_that_a_concurrent_delete_hides_stays_deleted",
    ),
    Mutant(
        "a rewrite leaves siblings in their old form",
        Edit(_ORDINARY, "len(alive) == 1 or self._has_written", "True"),
        _REWRITE + "only_the_newest_sibling_stays",
    ),
    Mutant(
        "a rewrite takes the expiry from an atomic key",
        Edit(_API + "rewrites.items:AtomicRewrite.run", "ttl_ms=0", "ttl_ms=0, keeps_expiry=False"),
        "catalogs",
    ),
    Mutant(
        "a rewrite takes the expiry from an ordinary key",
        Edit(_ORDINARY, "expires_ms=newest.expires_ms,", "expires_ms=0,"),
        _REWRITE + "expiries_and_marks_for_eviction_stay_whatever_the_bucket_says",
    ),
    Mutant(
        "a rewrite drops all fields that its class lacks",
        Edit(_ATOMIC, "revised(value, unknown)", "value"),
        _REWRITE + "plain_and_ordered_items_are_rewritten_once",
    ),
    Mutant(
        "a rewrite drops a field of its own class",
        Edit(_API + "rewrites.forms:NewForms.plain_of", "and self._typed and", "and False and"),
        _REWRITE + "mistakes_are_refused_and_change_nothing",
    ),
    Mutant(
        "a rewrite reports its cursor before the keys are done",
        Edit(
            _PASS + "_rewrite_all",
            "written = yield from",
            "self._progress and self._progress(keys[-1].hex()); written = yield from",
        ),
        "catalogs",
    ),
    Mutant(
        "a rewrite returns although an item keeps its old form",
        Edit(_PASS + "run", "raise error", "pass"),
        _REWRITE + "an_item_that_does_not_fit_is_named_after_all_others_are_done",
    ),
)

_INDEXES = _API + "indexes."
_ADMISSION = _INDEXES + "class_admission:ClassAdmission."
_RULES = _INDEXES + "class_rules:ClassRules."
_PROOF = _INDEXES + "class_proofs:ClassProof."
_READERS = _INDEXES + "index_readers:"
_TRIALS = _INDEXES + "index_trials:IndexTrials."
_TYPED = "api/indexes/test_typed_indexes.py::test_"
_PROVEN = "api/indexes/test_class_proofs.py::test_"
_SINGLE_ITEM = _PROVEN + "a_validator_that_changes_a_single_item_is_refused_until_a_rewrite"
_LATER_ITEM = _PROVEN + "what_another_writer_stores_after_the_pass_is_read_too"

_PROOFS = (
    Mutant(
        "a pass ends after its first step",
        Edit(_PROOF + "_step", "None if is_last else", "None if True else"),
        _SINGLE_ITEM,
    ),
    Mutant(
        "a class with a new validator counts as the proven one",
        Edit(
            _INDEXES + "class_readings:ClassReading.__init__",
            "if member.types else",
            "if False else",
        ),
        _SINGLE_ITEM,
    ),
    Mutant(
        "a class with a new default counts as the proven one",
        Edit(
            _API + "typed.field_readings:_Walk._with_step", "has_default=True", "has_default=False"
        ),
        _PROVEN + "a_required_field_that_gains_a_default_is_proven",
    ),
    Mutant(
        "an enum with a hook for unknown values counts as plain text",
        Edit(_API + "typed.field_readings:_conversions_in", 'yield "_missing_"', "pass"),
        _PROVEN + "an_enum_that_reads_an_unknown_value_as_a_member_is_noticed",
    ),
    Mutant(
        "a class takes a unique value without its proof",
        Edit(_TRIALS + "check_write", "if not is_proven and", "if False and"),
        _SINGLE_ITEM,
    ),
    Mutant(
        "a rewrite needs the proof that it is to make possible",
        Edit(_ADMISSION + "needs_proof", "if before else None", "if False else None"),
        _SINGLE_ITEM,
    ),
    Mutant(
        "another writer leaves no note",
        Edit(_ADMISSION + "check_write", "not it.takes(types)", "False"),
        _LATER_ITEM,
    ),
    Mutant(
        "a writer leaves notes that no reader needs",
        Edit(_ADMISSION + "check_write", "not it.takes(types)", "True"),
        _PROVEN + "other_fields_and_plain_writers_need_neither_a_pass_nor_notes",
    ),
    Mutant(
        "a reader looks for its notes only once",
        Edit(_ADMISSION + "prove", " and not (reader and reader.noted_ms)", ""),
        _LATER_ITEM,
    ),
    Mutant(
        "a reader forgets the notes from before they were turned off",
        Edit(
            _ADMISSION + "prove",
            "if reader := proof.reader_in(self._record):",
            "if (reader := proof.reader_in(self._record)) and reader.noted_ms:",
        ),
        _PROVEN + "a_note_that_is_left_counts_after_notes_are_turned_off",
    ),
    Mutant(
        "a pass forgets the items that its class cannot read",
        Edit(_PROOF + "pass_items", "_leave_notes(unreadable)", "_leave_notes([])"),
        _PROVEN + "an_unreadable_item_is_checked_by_the_class_that_can_read_it",
    ),
    Mutant(
        "a class deletes the note of an item that it cannot read",
        Edit(_PROOF + "_take_notes", " if item not in unreadable", ""),
        _PROVEN + "an_unreadable_item_is_checked_by_the_class_that_can_read_it",
    ),
    Mutant(
        "a class deletes a note that was written again meanwhile",
        Edit(_PROOF + "_take_notes", "version=found[it].version", "version=None"),
        _PROVEN + "a_write_while_its_note_is_read_keeps_that_note",
    ),
    Mutant(
        "a call relies on a proof that began before it",
        Edit(_TRIALS + "_prove", "latest_proof <= begun", "latest_proof < begun"),
        _LATER_ITEM,
    ),
    Mutant(
        "running writers do not learn of a class",
        Edit(_READERS + "ReadersKey._announce", "if index.created <=", "if False and 0 <="),
        _PROVEN + "a_running_writer_without_a_class_learns_of_the_first_class",
    ),
    Mutant(
        "a query does not learn that notes were turned on",
        Edit(_READERS + "IndexReaders.duties", "(it.created, it.noted_ms)", "it.created"),
        _PROVEN + "a_query_learns_that_notes_were_turned_on",
    ),
    Mutant(
        "a reader that is gone gets notes for ever",
        Edit(_ADMISSION + "turn_notes_on", "None if is_abandoned else", "None if False else"),
        _PROVEN + "a_reader_that_is_given_up_makes_its_pass_again",
    ),
    Mutant(
        "a pass counts for the index that a loss has replaced",
        Edit(_PROOF + "reader_in", " and found.created == self._stored.created", ""),
        _PROVEN + "a_pass_does_not_count_after_a_loss",
    ),
    Mutant(
        "the class that declares a copied field has to wait for a pass",
        Edit(_ADMISSION + "prove_for_successor", "if not reading.lacking", "if False"),
        _PROVEN + "the_class_that_declares_a_copied_field_needs_no_pass",
    ),
    Mutant(
        "a validator changes under its name",
        Edit(_ADMISSION + "prove", "elif not self._is_sampled", "elif False"),
        _PROVEN + "a_validator_that_changes_under_its_name_is_sampled",
    ),
    Mutant(
        "a query returns a value that does not match",
        Edit(_ADMISSION + "check_match", "if self._has_code and", "if False and"),
        _PROVEN + "a_query_returns_no_value_that_does_not_match",
    ),
    Mutant(
        "a changed function passes for the one that this process has tried",
        Edit(_TRIALS + "_subject", 'getattr(function, "__code__", None) or repr(function)', "0"),
        _PROVEN + "a_changed_function_is_noticed_without_a_creation",
    ),
    Mutant(
        "the class of an index by a function is only sampled",
        Edit(
            _INDEXES + "function_trials:FunctionTrial.pass_items",
            "if type(typed)",
            "if False and type(typed)",
        ),
        _PROVEN + "a_validator_that_changes_a_single_key_of_a_function_is_noticed",
    ),
)

_INDEXED_FIELDS = (
    Mutant(
        "a union renames an indexed field in one member",
        Edit(_INDEXES + "class_readings:_has_lost", "len(now) < len(before)", "not now and before"),
        _TYPED + "a_union_that_also_gains_or_loses_a_member_does_not_hide_a_rename",
    ),
    Mutant(
        "a new member of a union hides a rename",
        Edit(_INDEXES + "class_readings:_has_lost", "and not has_successors", "and False"),
        _TYPED + "a_union_that_also_gains_or_loses_a_member_does_not_hide_a_rename",
    ),
    Mutant(
        "a field that a serializer has brought may be retyped for ever",
        Edit(_INDEXES + "class_readings:ClassReading.completed_kinds", "[] for", "[ANY] for"),
        _TYPED + "a_class_may_add_the_field_in_its_serializer",
    ),
    Mutant(
        "a serializer hides an indexed field",
        Edit(_RULES + "_check_presence", "if is_hidden or", "if False or"),
        _TYPED + "a_member_with_a_serializer_has_to_store_the_field",
    ),
    Mutant(
        "an update hides a rename behind the field that it keeps",
        Edit(_RULES + "_check_presence", "if path in self.renamed:", "if False:"),
        _TYPED + "an_update_does_not_hide_a_rename_behind_the_field_that_it_keeps",
    ),
    Mutant(
        "a writer without a class stores an indexed key as another type",
        Edit(_RULES + "_check_kind", "if kind not in", "if False and kind not in"),
        _TYPED + "a_value_is_not_taken_again_as_another_type",
    ),
    Mutant(
        "an update erases the rest of a dict or list that an alias reads",
        Edit(_API + "typed.objects:_unknown_in", "if has_unknown:", "if not tails:"),
        _FIELDS + "only_what_the_class_does_not_know_is_kept",
    ),
    Mutant(
        "an update erases the rest of a dict that a field reads under its own name",
        Edit(_API + "typed.objects:_unknown_in", "len(first) > 1 and", "False and"),
        _FIELDS + "only_what_the_class_does_not_know_is_kept",
    ),
    Mutant(
        "a set of objects loses the zone of a time",
        Edit(_API + "typed.value_type:ValueType._dump", "keeps_zones=True", "keeps_zones=False"),
        "api/typed/test_typed_parts.py::test_a_value_that_loses_nothing_is_stored",
    ),
    Mutant(
        "a member of an Enum is no bound of a query",
        Edit(_API + "ordered.sort_keys:_encoded", "isinstance(part, Enum) and", "False and"),
        "api/indexes/test_indexed_values.py::test_a_member_of_an_enum_is_a_key_and_a_bound_of_a_query",
    ),
    Mutant(
        "a commit mixes writes from before and after the drop of the last index",
        Edit(_API + "transactions.workspace:Workspace.note_catalog", " or 1", ""),
        "api/indexes/test_shared_commits.py::test_"
        "a_commit_with_an_outdated_write_names_an_outdated_catalog",
    ),
    Mutant(
        "a restore copies the entries of an index",
        Edit("dynamokv.bulk.ring_writes:RingWrites.add", "name.startswith(DERIVED)", "False"),
        "bulk/test_indexes.py::test_a_dropped_index_and_its_entries_stay_dropped",
    ),
)

CLASSES = (*_KEPT_FIELDS, *_REWRITES, *_PROOFS, *_INDEXED_FIELDS)
