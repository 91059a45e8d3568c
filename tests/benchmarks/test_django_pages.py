"""The workload ``pages`` serves a Django site from each store that is installed."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import pages

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]


def quick_run(tmp_path, options=""):
    if how := pages.missing().get("dynamokv"):
        pytest.skip(how)
    output = tmp_path / "latest.json"
    assert main(["pages", "--quick", f"--output={output}", *options.split()]) == 0
    return {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}


def test_a_kill_is_timed_and_the_other_hosts_go_on(tmp_path):
    found = quick_run(tmp_path, "--hosts 3 --stores dynamokv --shapes three down --pages read kill")
    assert found.get("pages.kill.dynamokv.until_local", 0) < pages.QUICK.after_kill
    assert found["pages.kill.dynamokv.longest_write"] > 0
    assert found["pages.down.dynamokv.mean"] > 0


def test_a_ring_that_would_not_survive_is_not_killed(tmp_path):
    with pytest.raises(SystemExit, match="--hosts 1"):
        quick_run(tmp_path, "--shapes down")


def test_a_quick_run_reports_every_page_of_the_installed_stores(tmp_path):
    absent, found = pages.missing(), quick_run(tmp_path)
    measured = tuple(f"{pages.name_of('clients', page)}." for page in pages.QUICK.pages)
    assert found.keys() == {
        name
        for name in pages.FIGURES
        if name.startswith(measured)
        if name.split(".")[2] not in absent and not ("redis" in absent and name.endswith(".ratio"))
        if ".revision." not in name and not name.endswith(".speedup")
    }
    for name, value in found.items():
        _, page, store, part = name.split(".")
        assert value >= 0 if part == "local" else value > 0, name
        if part == "ratio":
            ours, redis = (found[f"pages.{page}.{one}.mean"] for one in (store, "redis"))
            assert value == pytest.approx(ours / redis)
