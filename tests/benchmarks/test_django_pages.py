"""The workload ``pages`` serves a Django site from each store that is installed."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import pages

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]


def test_a_quick_run_reports_every_page_of_the_installed_stores(tmp_path):
    absent, output = pages.missing(), tmp_path / "latest.json"
    if "dynamokv" in absent:
        pytest.skip(absent["dynamokv"])
    assert main(["pages", "--quick", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    assert found.keys() == {
        name
        for name in pages.FIGURES
        if name.split(".")[2] not in absent and not ("redis" in absent and name.endswith(".ratio"))
    }
    for name, value in found.items():
        _, page, store, part = name.split(".")
        assert value >= 0 if part == "local" else value > 0, name
        if part == "ratio":
            ours, redis = (found[f"pages.{page}.{one}.mean"] for one in (store, "redis"))
            assert value == pytest.approx(ours / redis)
