"""Each row of the changelog's table of breaks is true, and its step is a cure.

``programs/breaks/`` has a function for each mark in the table. Three members run them, and each
starts on a copy of what 0.9.0 has stored: one of 0.9.0, one of this release with the unchanged
program, and one of this release with the steps applied.
"""

import re
import shutil
from functools import partial

import pytest

from tests.documents import ROOT
from tests.upgrade.programs.breaks import adapters, backups, calls, deploying, values  # noqa: F401
from tests.upgrade.programs.breaks.rows import ROWS, play, store
from tests.upgrade.releases import PREVIOUS, Release
from tests.upgrade.rings import Ring
from tests.waiting import SECONDS

ELSEWHERE = {
    # These need a release before 0.9.0.
    "older_ring": ("upgrade/test_refusals.py", "test_a_running_older_ring_must_be_stopped_whole"),
    "unfinished_ring": (
        "upgrade/test_refusals.py",
        "test_an_unfinished_ring_rolls_after_the_named_command",
    ),
    "older_clients": ("upgrade/test_refusals.py", "test_a_new_ring_refuses_older_clients"),
    # These need another user, operating system or program.
    "python_version": ("test_checks.py", "test_the_checks_run_on_the_oldest_python_that_installs"),
    "other_user": ("advice/test_hosts.py", "test_another_user_gets_in_with_the_named_setting"),
    "secret_of_user": (
        "runtime/startup/test_access.py",
        "test_a_system_that_tells_no_users_admits_those_with_the_users_secret",
    ),
    "unreadable_folder": (
        "backup/test_targets.py",
        "test_an_unreadable_backup_is_neither_passed_over_nor_broken",
    ),
    "uwsgi_import": (
        "runtime/servers/test_uwsgi.py",
        "test_a_member_in_memory_is_used_only_with_lazy_apps",
    ),
    "status_type": (
        "examples/test_typed_program.py",
        "test_pyright_finds_the_types_and_the_mistakes",
    ),
    "aws_profile": ("backup/test_object_store.py", "test_a_profile_gives_keys_and_region"),
    "old_objects": (
        "backup/test_object_store.py",
        "test_a_backup_needs_no_object_that_a_rule_for_old_ones_deletes",
    ),
    "redis_cluster": (
        "import_export/test_redis_import.py",
        "test_one_node_of_a_cluster_is_not_taken_for_all",
    ),
    # These need damage, overload or a race.
    "damaged_log": (
        "api/test_doubt.py",
        "test_the_only_member_serves_nothing_until_the_loss_of_its_log_is_accepted",
    ),
    "unfinished_calls": (
        "api/plumbing/sessions/test_loops.py",
        "test_overload_is_said_before_any_work",
    ),
    "busy_batch": (
        "runtime/calls/test_atomic_batches.py",
        "test_a_group_that_a_busy_member_refuses_waits_until_the_deadline",
    ),
    "leave_called_off": (
        "protocol/membership/test_called_off_leaves.py",
        "test_a_stay_outlasts_its_leader",
    ),
}
"""The marks that have no function, each with the file and name of the test that plays its row."""

MARK = re.compile(r"<!-- (\w+) -->")


def table():
    """The cells of each row: the break, how a user notices it, and the step. No group headings."""
    section = (ROOT / "CHANGELOG.md").read_text("utf-8").partition("\n## 0.10.0")[2]
    [text] = re.findall(r"(?m)(?:^\|.*\n)+", section.partition("\n## ")[0])
    rows = [[cell.strip() for cell in it[1:-1].split("|")] for it in text.splitlines()[2:]]
    return [cells for cells in rows if any(cells[1:])]


def test_each_row_of_the_table_is_played():
    assert [change for change, _, _ in table() if not MARK.search(change)] == []
    marks = [mark for change, _, _ in table() for mark in MARK.findall(change)]
    assert sorted(marks) == sorted([*ROWS, *ELSEWHERE])


def test_each_row_names_the_error_that_its_function_gets():
    for change, notice, _ in table():
        for mark in {*MARK.findall(change)} - {*ELSEWHERE}:
            error = ROWS[mark].notice[0]
            assert error.startswith("got ") or error in notice, mark


def test_the_tests_exist_that_play_the_other_rows():
    for file, name in ELSEWHERE.values():
        assert f"def {name}(" in (ROOT / "tests" / file).read_text("utf-8"), name


@pytest.fixture(scope="module")
def players(source_of, tmp_path_factory):
    """Three functions that run a function of the program: before, after, and with its step."""
    stored = tmp_path_factory.mktemp("stored")
    with Release(source_of(PREVIOUS), PREVIOUS) as old, Release(ROOT) as new:

        def start(release, folder):
            return Ring(folder, request_timeout=SECONDS).start(release, 0)

        def player(release, *, stepped):
            folder = shutil.copytree(stored, tmp_path_factory.mktemp("run"), dirs_exist_ok=True)
            member = start(release, folder)
            assert member.finish_upgrade()
            return partial(member.run, play, str(folder), stepped=stepped)

        writer = start(old, stored)
        for name in ROWS:
            writer.run(store, str(stored), ROWS[name].function)
        writer.close()
        yield player(old, stepped=False), player(new, stepped=False), player(new, stepped=True)


@pytest.mark.program
@pytest.mark.parametrize("name", ROWS)
def test_a_row_breaks_as_it_says_and_its_step_is_a_cure(players, name):
    if name.startswith("redis") and not shutil.which("redis-server"):
        pytest.skip("needs the program redis-server")
    row = ROWS[name]
    before, after, stepped = (run(row.function) for run in players)
    problems = []
    if before:
        problems.append(f"it fails on {PREVIOUS}: {before[1]}")
    if not after or not all(text in after[0] for text in row.notice):
        problems.append(f"the notice {row.notice} is missing: {after and after[1]}")
    if stepped:
        problems.append(f"it fails with its step: {stepped[1]}")
    assert not problems, "\n".join(problems)
