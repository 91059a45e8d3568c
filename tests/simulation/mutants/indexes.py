"""Mutants that let a write pass a stored index, or a query use one that is not complete."""

from tests.simulation.mutants.patch import Edit, Mutant

_PAXOS = "dynamokv.protocol.extensions.paxos."
_API = "dynamokv.api.indexes."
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
        "an index stays ready after a loss",
        Edit(
            _API + "index_catalog:IndexCatalog.renewed",
            '"building", version',
            "it.state, version",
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
