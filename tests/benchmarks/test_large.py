"""The large member of ``storage``, at a small size."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness.machine import HAS_PROC

pytest.importorskip("rocksdict")

from benchmarks.workloads.storage import large
from benchmarks.workloads.storage.large.bulk_load import sorted_runs


@pytest.mark.parametrize(("engine", "levels"), [("lsm", [0, 0, 1, 2, 3]), ("rocksdb", [4, 5, 6])])
def test_ten_million_rows_fill_three_levels(engine, levels):
    runs = sorted_runs(engine, 10_000_000)
    assert [level for level, _ in runs] == levels
    assert sum(len(numbers) for _, numbers in runs) == 10_000_000


@pytest.mark.program
@pytest.mark.skipif(not HAS_PROC, reason="needs /proc")
def test_a_quick_run_reports_every_figure_and_keeps_only_the_datasets(tmp_path):
    output, kept = tmp_path / "latest.json", tmp_path / "kept"
    assert main(["storage", "--large", "--quick", f"--folder={kept}", f"--output={output}"]) == 0
    found = {row["name"] for row in json.loads(output.read_bytes())["rows"] if row["median"] > 0}
    assert found == {name for name in large.FIGURES if not name.endswith("revision")}
    assert {path.name for path in kept.iterdir()} == {
        f"{engine}-{rows}" for engine in ("lsm", "rocksdb") for rows in (1000, 10_000)
    }
