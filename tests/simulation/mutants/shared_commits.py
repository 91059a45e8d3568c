"""Mutants that let a write suffer from the others in its commit."""

from tests.simulation.mutants.patch import Edit, Mutant

_COMMIT = "dynamokv.api.indexes.shared_commits:SharedCommit."
_WRITE = "dynamokv.api.indexes.shared_commits:SharedWrite."
_INDEXED = "dynamokv.api.indexes.indexed_writes:IndexedWrite."
_TEST = "api/indexes/test_shared_commits.py::test_"
_KEEPS_ITS_PLACE = (
    "api/indexes/test_write_order.py::test_a_write_that_the_fence_refuses_keeps_its_place"
)

SHARED_COMMITS = (
    Mutant(
        "a slow indexed write loses its turn to the next write of its thread",
        Edit("dynamokv.api.plumbing.turns:Turn.wait", " or stuck.is_kept", ""),
        "api/indexes/test_write_order.py::test_a_slow_write_is_not_overtaken",
    ),
    Mutant(
        "an indexed write does not wait for an earlier one that has lost its turn",
        Edit(_INDEXED + "_queue_up_to", " or write.turn.is_lost", ""),
        "api/indexes/test_write_order.py::test_a_slow_write_is_not_overtaken",
    ),
    Mutant(
        "a write commits before an earlier one that is under way as a plain write",
        Edit(_INDEXED + "run", "done is None and will_commit", "False"),
        _KEEPS_ITS_PLACE,
    ),
    Mutant(
        "a write that the fence has refused goes to the end of the queue",
        Edit(_INDEXED + "_enter_queue", "if self._has_left_queue", "if False"),
        _KEEPS_ITS_PLACE,
    ),
    Mutant(
        "a refused write leaves a gap between itself and the later writes",
        Edit(_INDEXED + "_enter_queue", "later.ahead or self._pending", "self._pending"),
        "api/indexes/test_write_order.py::test_a_refused_write_commits_no_later_one_past_a_plain_write",
    ),
    Mutant(
        "the writes of one key in a commit get one version",
        Edit(
            _COMMIT + "_commit",
            "space.version_of(write.item, done.version)",
            "space.versions[write.item]",
        ),
        "transactions",
    ),
    Mutant(
        "a shared commit takes the writes of a key in reverse",
        Edit(_COMMIT + "_take", ".append(write)\n    return", ".insert(0, write)\n    return"),
        "transactions",
    ),
    Mutant(
        "a shared commit answers although it has lost",
        Edit(_COMMIT + "_commit", "(yield from commit.run())", "[(yield from commit.run())]"),
        _TEST + "writes_go_on_after_a_lost_attempt",
    ),
    Mutant(
        "a write that a unique index refuses is committed with the others",
        Edit(
            _COMMIT + "_apply_in_order",
            "write.goes_alone = True\n            break",
            "space.writes[write.item] = after",
        ),
        "catalogs",
    ),
    Mutant(
        "a write overtakes one that is left out of a shared commit",
        Edit(_COMMIT + "_apply_in_order", "break", "del writes[0]\n            continue"),
        _TEST + "no_write_overtakes_a_refused_one_of_its_key",
    ),
    Mutant(
        "replaced values get versions below the one that was read",
        Edit(_COMMIT + "may_commit", "<= read.version", "<= 0"),
        _TEST + "versions_rise_while_the_clock_stands_behind_them",
    ),
    Mutant(
        "a missing key takes several values in one commit",
        Edit(_COMMIT + "_may_follow", "bool(read.content) and ", ""),
        _TEST + "versions_rise_while_the_clock_stands_behind_them",
    ),
    Mutant(
        "a write is committed after its caller has left",
        Edit(_COMMIT + "may_commit", "it.has_left", "False"),
        _TEST + "a_cancelled_write_fails_no_other",
    ),
    Mutant(
        "a shared commit ends with its leader",
        Edit(_COMMIT + "_drive", "except GeneratorExit:", "except MemoryError:"),
        _TEST + "a_cancelled_write_fails_no_other",
    ),
    Mutant(
        "the writes of a commit with an unknown outcome are repeated",
        Edit(_COMMIT + "_attempt", "isinstance(error, errors.Indeterminate)", "False"),
        _TEST + "an_unknown_outcome_is_reported_to_each_write",
    ),
    Mutant(
        "a backlog begins ever more commits",
        Edit(_WRITE + "_enter_bucket_queue", "len(turn.offers()) <", "0 <"),
        _TEST + "a_backlog_does_not_begin_more_commits_at_once",
    ),
    Mutant(
        "writes with any timeouts share a commit",
        Edit(_WRITE + "suits", "self.seconds_left / 2 <= other.seconds_left <=", "0 <="),
        _TEST + "each_write_keeps_its_timeout",
    ),
)
