"""The cold gets of ``storage``, at a small size."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness.machine import HAS_PROC

pytest.importorskip("rocksdict")

from benchmarks.harness import stores
from benchmarks.workloads.storage import cold
from benchmarks.workloads.storage.cold.bulk_load import Dataset, sorted_runs
from dynamokv.merkle.tree import Tree
from dynamokv.records import keys, record
from tests.support.handles import runtime_of


@pytest.mark.parametrize(("engine", "levels"), [("lsm", [0, 0, 1, 2, 3]), ("rocksdb", [4, 5, 6])])
def test_ten_million_rows_fill_three_levels(engine, levels):
    runs = sorted_runs(engine, 10_000_000)
    assert [level for level, _ in runs] == levels
    assert sum(len(numbers) for _, numbers in runs) == 10_000_000


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["lsm", "rocksdb"])
def test_a_member_uses_the_loaded_trees_and_they_match_its_rows(tmp_path, engine):
    dataset, directory = Dataset(tmp_path / "kept", engine, 2000), tmp_path / "member"
    dataset.build()
    dataset.copy_founder(directory)
    dataset.load(directory)
    with stores.blocking_member(dataset.settings(directory)) as node:
        state = runtime_of(node).state
        tree = Tree(state.trees.seed)
        for key, row in state.reader.scan_visible(*keys.partition_range(1)):
            tree.replace(key, 0, record.digest(row))
        assert state.trees.tree(1).encode() == tree.encode() != Tree(tree.seed).encode()
        assert not state.counters["trees_built"]


@pytest.mark.program
@pytest.mark.skipif(not HAS_PROC, reason="needs /proc")
def test_a_quick_run_reports_every_figure_and_keeps_only_the_datasets(tmp_path):
    output, kept = tmp_path / "latest.json", tmp_path / "kept"
    assert main(["cold", "--quick", f"--folder={kept}", f"--output={output}"]) == 0
    found = {row["name"] for row in json.loads(output.read_bytes())["rows"] if row["median"] > 0}
    assert found == {name for name in cold.FIGURES if not name.endswith("revision")}
    assert {path.name for path in kept.iterdir()} == {"lsm-5000", "rocksdb-5000"}
