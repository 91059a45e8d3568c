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
            ", *aliases",
            "",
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

_TRIAL = _API + "indexes.index_trials:_try_class"
_TYPED = "api/indexes/test_typed_indexes.py::test_"

_INDEXED_FIELDS = (
    Mutant(
        "a union renames an indexed field in one member",
        Edit(_TRIAL, "if first and (dropped :=", "if False and (dropped :="),
        _TYPED + "a_union_that_renames_the_field_in_one_member_is_refused",
    ),
    Mutant(
        "a new default is noticed only by the sample",
        Edit(_TRIAL, "own.newly_defaulted(first)", "None"),
        _TYPED + "a_new_default_is_refused_although_no_sampled_item_reads_it",
    ),
    Mutant(
        "a writer without a class stores an indexed key as another type",
        Edit(_API + "indexes.index_upkeep:IndexUpkeep._check_value", "if result.kinds", "if False"),
        _TYPED + "a_value_is_not_taken_again_as_another_type",
    ),
    Mutant(
        "an update erases the rest of a dict that an alias reads",
        Edit(_API + "typed.objects:_without", "rest[name] = inner", "pass"),
        _FIELDS + "only_what_the_class_does_not_know_is_kept",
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

CLASSES = (*_KEPT_FIELDS, *_REWRITES, *_INDEXED_FIELDS)
