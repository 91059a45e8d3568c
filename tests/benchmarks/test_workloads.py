"""Quick runs of the workloads report all their figures. No test depends on how fast they were."""

import ast
import importlib
import json
import pkgutil
import re
import subprocess
import sys

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import report, servers
from benchmarks.harness.machine import HAS_PROC
from benchmarks.workloads import MODULES, NEEDS, WORKLOADS, ring
from dynamokv.bench.child import ROOT
from tests.support import needs

pytestmark = pytest.mark.program

NEEDS_PROC = re.compile(r"\bcpu|\.memory\.")
NEEDS_REDIS = re.compile(r"joining\.redis\..*|bulk\.(scan|save|.*redis).*")


def workload(name):
    for module in NEEDS.get(name, ("", ()))[1]:
        pytest.importorskip(module)
    return importlib.import_module(MODULES[name])


def expected(module):
    names = {name for name in module.FIGURES if HAS_PROC or not NEEDS_PROC.search(name)}
    names = {name for name in names if not name.endswith(".against")}  # they need a revision
    if servers.missing("etcd"):
        names = {name for name in names if ".etcd" not in name}
    if servers.missing("redis"):
        return {name for name in names if not NEEDS_REDIS.fullmatch(name)}
    return names


@pytest.fixture
def quick(tmp_path):
    """Run a workload, check that it reports its figures, and return their medians by name."""

    def run(name):
        module, output = workload(name), tmp_path / "latest.json"
        assert main([name, "--quick", f"--output={output}"]) == 0
        rows = json.loads(output.read_text("utf-8"))["rows"]
        medians = {row["name"]: row["median"] for row in rows}
        assert expected(module) <= medians.keys()
        return medians

    return run


def zeros(medians):
    return {name for name, value in medians.items() if value <= 0}


def test_every_workload_is_listed():
    modules = {it.name for it in pkgutil.iter_modules([ROOT / "benchmarks" / "workloads"])}
    assert modules == set(WORKLOADS)
    readme = (ROOT / "benchmarks" / "README.md").read_text("utf-8")
    assert [name for name in MODULES if f"`{name}`" not in readme] == []


@pytest.mark.parametrize("name", MODULES)
def test_a_workload_has_help_and_a_figure_for_each_target(name, capsys):
    module = workload(name)
    assert module.TARGETS.keys() <= module.FIGURES.keys()
    with pytest.raises(SystemExit, match="0"):
        main([name, "--help"])
    assert module.__doc__.splitlines()[0] in capsys.readouterr().out


def test_ring_prints_and_writes_every_figure_from_the_command_line(tmp_path):
    output = tmp_path / "results" / "latest.json"
    command = [sys.executable, "-m", "benchmarks", "ring", "--quick", f"--output={output}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    document, lines = json.loads(output.read_text("utf-8")), done.stdout.splitlines()
    rows = {row["name"]: row for row in document["rows"]}
    assert rows.keys() == expected(ring)
    unmeasured = [name for name, row in rows.items() if not 0 < row["low"] <= row["high"]]
    # A replica that a few quick gets did not need has used no CPU time.
    assert [name for name in unmeasured if not re.fullmatch(r"cpu\.\w+\.get\.[bc]", name)] == []
    assert not any(row["verdict"] for row in rows.values())
    for row in rows.values():
        cells = (row["label"], report.shown(row["median"]), row["unit"])
        assert any(all(cell in line for cell in cells) for line in lines), row["name"]

    assert document["quick"] is True
    assert "late_replies" in document["counters"]
    assert document["machine"]["cores"] > 0
    assert {"python", "pyzmq", "libzmq", "cbor2", "dynamokv"} <= document["versions"].keys()
    assert all(document["versions"].values())


def test_micro_reports_every_micro_benchmark(quick):
    written = {
        f"micro.{path.stem.removeprefix('test_')}.{node.name.removeprefix('test_')}"
        for path in (ROOT / "benchmarks" / "micro").glob("test_*.py")
        for node in ast.parse(path.read_text("utf-8")).body
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
    }
    medians = quick("micro")
    assert len(written) > 10
    assert {name.partition("[")[0] for name in medians} == written
    assert not zeros(medians)


@pytest.mark.parametrize(
    ("name", "may_be_zero"),
    [
        ("encrypted", ()),
        ("shared", ()),
        ("watch", ()),
        ("ordered", (".failed",)),
        ("transactions", ()),
        ("indexes", (".failed", ".wrong", ".stale")),
        pytest.param("feeds", (".wrong", ".idle", ".p50", ".p99"), marks=needs.proc),
        ("backups", (".failed", ".wrong")),
        ("restores", ()),
        ("idle", (".written", ".files", ".cpu")),
        ("limited", ()),
        ("switching", ()),
        ("stdlib", ()),
        ("clearing", (".left",)),
        ("collecting", (".wrong", ".read", ".cpu")),
        ("bulk", (".wrong", "cpu")),
        ("storage", (".working",)),
        ("overload", (".quick", ".started", ".served", ".recovery", ".failed", ".growth")),
        ("healing", (".failed",)),
        ("joining", (".missing", ".failed", ".wrong")),
        ("changes", (".failed", "deploy.moved", "lower.moved", ".cpu", ".cpu_per_mb")),
    ],
)
def test_a_quick_run_reports_positive_figures(quick, name, may_be_zero):
    assert [figure for figure in zeros(quick(name)) if not figure.endswith(may_be_zero)] == []
