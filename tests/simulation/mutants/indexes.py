"""Mutants that let a write pass a stored index, or a query use one that is not complete."""

from tests.simulation.mutants.patch import Edit, Mutant

_PAXOS = "dynamokv.protocol.extensions.paxos."
_API = "dynamokv.api.indexes."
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
            _API + "index_catalog:IndexCatalog.state_of",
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
        Edit(_API + "index_upkeep:IndexUpkeep.write", "index.unique or ", ""),
        "api/indexes/test_declarations.py"
        "::test_a_unique_declaration_refuses_writes_until_it_is_created",
    ),
    Mutant(
        "a write passes the entries of a declaration that is not stored",
        Edit(_API + "index_traces:has_entries", "bool(pages.shown)", "False"),
        "api/indexes/test_declarations.py::test_the_entries_of_an_earlier_release_refuse_writes",
    ),
    Mutant(
        "a unique index takes new values between a loss and its rebuild",
        Edit(_API + "index_catalog:StoredIndex.rebuilding", "self.unique and was_ready", "False"),
        "api/indexes/test_index_losses.py::test_a_loss_sends_an_index_back_to_building",
    ),
    Mutant(
        "an index is ready without an odd item",
        Edit(_API + "index_builds:IndexBuild._lead", " or self._tally.left_out:", ":"),
        "api/indexes/test_index_builds.py::test_odd_items_keep_an_index_unfinished",
    ),
    Mutant(
        "a class may retype an indexed field",
        Edit(_API + "class_outlines:ClassOutline.retyped", "return path", "pass"),
        _TYPED + "class_that_renames_or_retypes_the_field_is_refused",
    ),
    Mutant(
        "a class that renames an indexed field counts as an older one",
        Edit(_API + "index_trials:_try_class", " or not {*own.fields} <= {*first.fields}", ""),
        _TYPED + "class_that_renames_an_optional_field_is_refused",
    ),
    Mutant(
        "a creation takes a changed function",
        Edit(_API + "index_trials:_try_function", "if is_suspect and", "if False and"),
        "api/indexes/test_declarations.py::test_a_creation_notices_a_changed_function",
    ),
    Mutant(
        "a query leaves out a match that it cannot read",
        Edit(_API + "index_queries:QueryPages._hand_out", "self._failure or value.error", "None"),
        _TYPED + "match_that_does_not_fit_raises_after_the_others",
    ),
    Mutant(
        "an index stays ready after a loss",
        Edit(
            _API + "index_catalog:IndexCatalog.renewed",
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
            "if known and not",
            "if wanted and not",
        ),
        "catalogs",
    ),
)
