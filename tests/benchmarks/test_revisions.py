"""``--against REVISION`` runs today's benchmarks on another revision's package."""

import asyncio
import contextlib
import json
import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import workloads
from benchmarks.__main__ import main
from benchmarks.harness import revisions, servers
from benchmarks.harness.machine import HAS_PROC
from benchmarks.workloads import pages, services, writes
from dynamokv.bench.child import Processes

RELEASE = "72fed590"

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def release():
    if not revisions.exists(RELEASE):
        pytest.skip(f"the commit {RELEASE} is not in this checkout's history")
    with revisions.unpacked(RELEASE) as root:
        yield root


@pytest.fixture
def against(release, tmp_path, monkeypatch):
    """A quick run against the release, which is unpacked only once. Returns the medians."""
    monkeypatch.setattr(revisions, "unpacked", {RELEASE: contextlib.nullcontext(release)}.get)

    def run(line):
        output = tmp_path / "latest.json"
        assert main([*line.split(), "--quick", f"--against={RELEASE}", f"--output={output}"]) == 0
        return {row["name"]: row["median"] for row in json.loads(output.read_bytes())["rows"]}

    return run


def test_every_workload_imports_with_the_modules_of_the_release(release):
    """Five workloads failed there, because the modules that they import had moved."""
    micro = [f"benchmarks.micro.{it.stem}" for it in release.glob("benchmarks/micro/test_*.py")]
    assert micro
    program = f"import {', '.join([*workloads.MODULES.values(), *micro])}"
    subprocess.run([sys.executable, "-Ec", program], cwd=release, check=True)


def test_children_import_the_package_of_the_revision(release, monkeypatch):
    async def imported():
        async with Processes(release) as processes:
            child = await processes.spawn(contextlib.nullcontext, "dynamokv:__file__")
            return await child.run(pkgutil.resolve_name)

    monkeypatch.setenv("PYTHONSAFEPATH", "1")
    assert Path(asyncio.run(imported())).samefile(release / "dynamokv" / "__init__.py")


def test_writes_reports_each_kind_for_both_revisions(against):
    found = against("writes")
    absent = [*(writes.SERVERS if "redis" in services.missing() else ())]
    absent += () if HAS_PROC else writes.COSTS
    assert found.keys() == {
        name
        for name in writes.FIGURES
        if name.startswith("writes.loopback.") and set(name.split(".")).isdisjoint(absent)
    }
    for kind in writes.KINDS:
        ours, theirs = (found[f"writes.loopback.{kind}.{ring}.mean"] for ring in writes.RINGS)
        assert found[f"writes.loopback.{kind}.speedup"] == pytest.approx(theirs / ours)


def test_pages_gives_both_revisions_turns_on_a_network(against):
    if how := pages.missing().get("dynamokv"):
        pytest.skip(how)
    found = against("pages --shapes 1ms --pages fill restart --stores dynamokv")
    ours, theirs = (found[f"pages.1ms_fill.{site}.mean"] for site in ("dynamokv", "revision"))
    assert found["pages.1ms_fill.dynamokv.speedup"] == pytest.approx(theirs / ours)
    assert {name.split(".")[1] for name in found} == {"1ms_fill", "1ms"}
    assert "pages.1ms.round_trip" in found


def test_overload_compares_the_quick_calls_of_both_revisions(against):
    found = against("overload --times 2")
    assert found["spike.2.quick.against"] > 0
    assert found["spike.2.peak.against"] > 0


def test_features_compares_a_case_with_the_release_or_says_that_it_lacks_it(against, capsys):
    if how := servers.missing("redis") or ("" if HAS_PROC else "needs Linux"):
        pytest.skip(how)
    found = against("features --cases set-contains rewrite --interfaces member-aio")
    assert found["features.played.against"] > 0
    assert "the other revision lacks rewrite-3" in capsys.readouterr().out


def test_another_workload_runs_once_in_each_revision(against):
    found = against("services --shapes idle --stores member --instances 1")
    assert found.keys() == {f"services.idle.member.{part}.against" for part in ("mean", "p99")}


@pytest.mark.parametrize(
    ("others", "message"),
    [(["no-such-tag"], "no-such-tag"), (["--all"], "--all"), ([RELEASE, "weight=2"], "either")],
)
def test_a_wrong_revision_is_refused_before_the_first_run(release, others, message, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["writes", *(f"--against={other}" for other in others)])
    assert message in capsys.readouterr().err.splitlines()[-1]
