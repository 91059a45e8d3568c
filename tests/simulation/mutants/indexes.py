"""Mutants that let a write pass a stored index, or a query use one that is not complete."""

from tests.simulation.mutants.patch import Edit, Mutant

_PAXOS = "dynamokv.protocol.extensions.paxos."
_API = "dynamokv.api.indexes."
_CATALOG = "dynamokv.api.atomic.bucket_catalog:"
_TYPED = "api/indexes/test_typed_indexes.py::test_a_"
_SCHEDULE = "simulation/schedules/test_indexes.py::test_a_"

INDEXES = (
    Mutant(
        "a plain write passes a fence",
        Edit(_PAXOS + "decision:decide", "raise holding.Fenced", "pass"),
        "indexes",
    ),
    Mutant(
        "a hold passes a fence with an earlier version of the catalog",
        Edit(
            _PAXOS + "holding:hold",
            "intent.catalog_version < fence if fence",
            "not intent.catalog_version if fence",
        ),
        "protocol/extensions/paxos/test_fences.py::test_a_change_is_refused",
    ),
    Mutant(
        "a change of the expiry passes a fence",
        Edit(_PAXOS + "decision:decide", "READ < action < HOLD", "READ < action < TOUCH"),
        _SCHEDULE + "writer_that_knows_no_index_keeps_the_expiry_of_the_entry",
    ),
    Mutant(
        "a fence ends no ballots",
        Edit("dynamokv.ring.record:RingRecord.fenced", ", versions=versions", ""),
        _SCHEDULE + "proposer_that_has_not_heard_of_the_fence_cannot_write_behind_the_build",
    ),
    Mutant(
        "a build asks only a majority of the owners",
        Edit(
            "dynamokv.protocol.coordinator.scan:Scans._ask",
            "Consistency.ALL if page.is_unanimous else ",
            "",
        ),
        _SCHEDULE + "build_sees_a_proposal_that_has_reached_only_an_absent_owner",
    ),
    Mutant(
        "a query takes an index that is building",
        Edit(_API + "index_queries:QueryPages._look_up", 'state != "building"', "True"),
        "indexes",
    ),
    Mutant(
        "a query takes an index that is being dropped",
        Edit(_API + "index_queries:QueryPages._look_up", 'state == "dropping" or ', ""),
        "indexes",
    ),
    Mutant(
        "a builder finishes any index of its name",
        Edit(
            _CATALOG + "BucketCatalog.state_of",
            " and found.created == index.created",
            "",
        ),
        _SCHEDULE + "frozen_builder_does_not_finish_a_later_index_of_the_same_name",
    ),
    Mutant(
        "a drop deletes entries whatever the catalog says",
        Edit(
            _API + "index_lifecycle:_IndexChange._delete",
            'found and found.state == "dropping"',
            "True",
        ),
        _SCHEDULE + "frozen_drop_deletes_no_entry_of_a_later_index_of_the_same_name",
    ),
    Mutant(
        "a write passes a unique declaration that is not stored",
        Edit(_API + "index_upkeep:IndexUpkeep.write", "index.unique or", "not index.unique and"),
        "catalogs",
    ),
    Mutant(
        "a write passes the entries of a declaration that is not stored",
        Edit(_API + "index_traces:has_entries", "bool(pages.shown)", "False"),
        "api/indexes/test_declarations.py::test_the_entries_of_an_earlier_release_refuse_writes",
    ),
    Mutant(
        "a unique index takes new values between a loss and its rebuild",
        Edit(_CATALOG + "StoredIndex.rebuilding", "self.unique and was_ready", "False"),
        "api/indexes/test_index_losses.py::test_a_loss_sends_an_index_back_to_building",
    ),
    Mutant(
        "an index is ready without an odd item",
        Edit(_API + "index_builds:IndexBuild._lead", " or self._tally.left_out:", ":"),
        "catalogs",
    ),
    Mutant(
        "a class may retype an indexed field",
        Edit(_API + "class_readings:ClassReading.retyped", "return path", "pass"),
        _TYPED + "class_that_renames_or_retypes_the_field_is_refused",
    ),
    Mutant(
        "a class that renames an indexed field counts as an older one",
        Edit(_API + "class_readings:ClassReading.renamed", "and not is_known", "and False"),
        _TYPED + "class_that_renames_an_optional_field_is_refused",
    ),
    Mutant(
        "a creation takes a changed function",
        Edit(
            _API + "function_trials:FunctionTrial._differs",
            "return not all(",
            "return False and all(",
        ),
        "catalogs",
    ),
    Mutant(
        "a query leaves out a match that it cannot read",
        Edit(_API + "index_queries:QueryPages._hand_out", "failures[key].error", "None"),
        "catalogs",
    ),
    Mutant(
        "a class writes without a trial",
        Edit(_API + "class_admission:ClassAdmission.check_write", "if self.problem:", "if False:"),
        _TYPED + "class_that_renames_or_retypes_the_field_is_refused",
    ),
    Mutant(
        "a class queries without a trial",
        Edit(_API + "index_trials:IndexTrials.check_query", "if self._class is None and", "if"),
        "catalogs",
    ),
    Mutant(
        "the older class of a deploy is refused",
        Edit(_API + "class_rules:ClassRules.problem_with", " - {*self.lost}", ""),
        "catalogs",
    ),
    Mutant(
        "a build takes an item that only reads a default",
        Edit(_API + "index_checks:IndexCheck._wanted", "if is_compared and", "if False and"),
        "catalogs",
    ),
    Mutant(
        "an older class inserts an item that would read a default",
        Edit(_API + "class_readings:may_lack", "way in optional", "True"),
        "api/indexes/test_typed_indexes.py"
        "::test_an_older_class_writes_unless_its_item_would_read_a_default",
    ),
    Mutant(
        "an older class replaces an item, which then reads a default",
        Edit(
            _API + "class_rules:ClassRules._check_presence",
            "and not has_lacked",
            "and not before",
        ),
        "catalogs",
    ),
    Mutant(
        "the first class is not compared with the items",
        Edit(
            _API + "class_admission:ClassAdmission._sampled_kinds",
            "if not self._stored.is_complete",
            "if True",
        ),
        _TYPED + "retyped_class_is_refused_by_the_items_alone",
    ),
    Mutant(
        "a class may read other keys than are stored",
        Edit(
            _API + "class_admission:ClassAdmission.check_item",
            "if as_read not in",
            "if False and as_read not in",
        ),
        "api/indexes/test_typed_indexes.py"
        "::test_an_item_that_the_class_converts_has_to_be_rewritten",
    ),
    Mutant(
        "an index sorts durations as text",
        Edit(_API + "class_rules:misfit_of", "if reading.unsorted:", "if False:"),
        _TYPED + "creation_refuses_the_paths_that_do_not_suit",
    ),
    Mutant(
        "a page ends before it has raised for a match that it has passed",
        Edit(_API + "index_queries:QueryPages._hand_out", " and self._failure is None", ""),
        _TYPED + "match_that_does_not_fit_raises_after_the_others",
    ),
    Mutant(
        "a query takes a bound of another type",
        Edit(_API + "query_hints:QueryHints._refuse", "if mistake", "if False"),
        "api/indexes/test_index_queries.py::test_a_bound_of_another_type_is_refused",
    ),
    Mutant(
        "a declaration may differ from the stored index of its name",
        Edit(_API + "index_entries:check_declaration", "own != stored[: len(own)]", "False"),
        "api/indexes/test_index_queries.py"
        "::test_another_declaration_under_the_name_of_a_stored_index_is_refused",
    ),
    Mutant(
        "an index that an earlier release has left incomplete counts as complete",
        Edit(_CATALOG + "StoredIndex.is_complete", " and not self.was_declared", ""),
        "api/indexes/test_declarations.py"
        "::test_an_index_that_an_earlier_release_has_marked_as_incomplete_is_built",
    ),
    Mutant(
        "a class that cannot read an item prolongs it without its entry",
        Edit(
            _API + "index_entries:IndexEntries.changes", " or (is_complete and self.index.key)", ""
        ),
        _TYPED + "class_that_cannot_read_an_item_does_not_prolong_it_without_its_entry",
    ),
    Mutant(
        "a full ring refuses to drop an index",
        Edit("dynamokv.protocol.overload.memory:_content_grows", "+= CATALOG_SLACK_BYTES", "+= 0"),
        "api/indexes/test_declarations.py::test_a_full_ring_drops_an_index_and_creates_none",
    ),
    Mutant(
        "an index stays ready after a loss",
        Edit(
            _CATALOG + "BucketCatalog.renewed",
            "it.rebuilding(version)",
            "it._replace(created=version)",
        ),
        "catalogs",
    ),
    Mutant(
        "a loss leaves the fences as they are",
        Edit("dynamokv.ring.record:next_era", "fence - fence % ERA + ERA", "fence"),
        "catalogs",
    ),
    Mutant(
        "a restore forgets the drop of a bucket's last index",
        Edit(
            "dynamokv.bulk.ring_indexes:RingIndexes._store_definitions",
            "if not catalog.named(name):",
            "if False:",
        ),
        "bulk/test_indexes.py::test_a_dropped_name_stays_dropped_in_a_new_ring",
    ),
)
