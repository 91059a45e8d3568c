"""The command line, targets and verdicts, and child processes."""

import asyncio
import contextlib
import json
import operator
import os
import subprocess
import sys
import time

import pytest

from benchmarks.__main__ import _parse, main
from benchmarks.harness import machine, report
from benchmarks.harness.figures import Figure, Results, Row, Target
from benchmarks.harness.loop_steps import LongestStep, Step
from benchmarks.workloads import joining, overload, ring, ycsb
from dynamokv.bench.child import ChildFailed, Processes
from tests.support import needs


@pytest.fixture
def faked(monkeypatch, tmp_path):
    """Run a command line on a workload that reports given values. Returns status and counts."""

    def run(module, values, *options):
        seen = []

        async def measure(counts, results):
            seen.append(counts)
            for name, value in values.items():
                results.add(name, value)

        monkeypatch.setattr(module, "measure", measure)
        output = tmp_path / "latest.json"
        status = main([module.__name__.rpartition(".")[2], *options, f"--output={output}"])
        assert [row["name"] for row in json.loads(output.read_bytes())["rows"]] == list(values)
        return status, seen[0]

    return run


@pytest.mark.parametrize(
    ("microseconds", "options", "status"),
    [(9.0, ["--check"], 1), (9.0, [], 0), (1.0, ["--check"], 0)],
)
def test_a_missed_speed_target_fails_only_with_check(faked, microseconds, options, status):
    assert faked(ring, {"local.blocking": microseconds}, *options)[0] == status


@pytest.mark.parametrize(("wrong", "status"), [(0, 0), (1, 1)])
def test_a_missed_correctness_target_always_fails(faked, wrong, status):
    assert faked(joining, {"joining.wrong": wrong}, "--quick")[0] == status


@pytest.mark.parametrize("microseconds", [1.0, 9.0])
def test_a_quick_run_has_no_verdicts(faked, microseconds, capsys):
    assert faked(ring, {"local.blocking": microseconds}, "--quick", "--check")[0] == 0
    assert {"verdict", "met", "missed", "<="}.isdisjoint(capsys.readouterr().out.split())


def test_options_override_the_counts_of_the_chosen_size(faked):
    assert faked(overload, {})[1] == overload.FULL
    _, counts = faked(overload, {}, "--short", "--members", "7")
    assert (counts.members, counts.times) == (7, overload.SHORT.times)


@pytest.mark.parametrize(
    "line",
    ["ring --rows 5", "ring --short", "ring --write-docs", "ycsb --quick --write-docs", "x"],
)
def test_an_option_that_does_not_apply_is_refused(line):
    with pytest.raises(SystemExit, match="2"):
        main(line.split())


def test_a_short_run_may_write_the_docs():
    options = _parse(["ycsb", "--short", "--write-docs"], ycsb)
    assert (options.size, options.write_docs) == ("SHORT", True)


@pytest.mark.parametrize(
    ("values", "verdict"),
    [((1.0, 2.0, 9.0), "met"), ((1.0, 3.0, 3.0), "at best"), ((3.0, 3.0, 3.0), "missed")],
)
def test_the_verdict_is_about_the_median(values, verdict):
    row = Row("time", Figure("group", "label", "us"), values, Target("a reason", at_most=2.0))
    assert row.verdict == verdict
    explained = [f"{verdict}: group: label: <= 2 us, because a reason"]
    assert report.missed([row]) == ([] if verdict == "met" else explained)


@pytest.mark.parametrize(("value", "met"), [(19_999.0, False), (20_000.0, True)])
def test_a_target_may_be_a_lower_bound(value, met):
    target = Target("a reason", at_least=20_000)
    assert target.met_by(value) is met
    assert str(target) == ">= 20,000"


def test_an_undeclared_figure_is_refused():
    with pytest.raises(AssertionError, match="unknown"):
        Results({}, {}).add("unknown", 1.0)


@pytest.mark.slow
def test_a_child_runs_jobs_reports_its_failure_and_leaves_nothing_behind():
    async def run():
        async with Processes() as processes:
            child = await processes.spawn(contextlib.nullcontext, 6)
            assert await child.run(operator.mul, 7) == 42
            with pytest.raises(ChildFailed, match="exited: ZeroDivisionError") as failure:
                await child.run(operator.truediv, 0)
            assert "Traceback" in failure.value.__notes__[0]
        return child.pid, processes.folder

    pid, folder = asyncio.run(run())
    assert not folder.exists()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_the_longest_step_of_a_loop_has_its_cpu_time_and_its_name():
    async def compute():
        until = time.thread_time() + 0.02
        while time.thread_time() < until:
            pass

    steps = LongestStep()
    with steps.watching():
        asyncio.run(compute())
    longest = steps.take()
    assert longest.seconds >= 0.02
    assert longest.name == compute.__qualname__
    assert steps.take() == Step()


@pytest.mark.slow
@needs.proc
def test_the_cpu_time_of_a_family_keeps_that_of_a_child_that_has_exited():
    before = machine.family_cpu_seconds(os.getpid())
    compute = "import time\nwhile time.process_time() < 0.2: pass"
    subprocess.run([sys.executable, "-c", compute], check=True)
    assert machine.family_cpu_seconds(os.getpid()) - before >= 0.15


def test_an_orphan_counts_as_our_own_whether_or_not_init_has_reaped_it(tmp_path, monkeypatch):
    def process(pid, state, own_ticks, reaped_ticks):
        (tmp_path / pid).mkdir()
        fields = f"{pid} (a name) {state} {'0 ' * 10}{own_ticks} 0 {reaped_ticks} 0"
        (tmp_path / pid / "stat").write_text(fields, "ascii")

    process("1", "S", own_ticks=5000, reaped_ticks=100)
    process("2", "Z", own_ticks=20, reaped_ticks=3)
    process("3", "R", own_ticks=7000, reaped_ticks=0)
    (thread := tmp_path / "1/task/1").mkdir(parents=True)
    (thread / "children").write_text("4 2 3", "ascii")  # 4 has been reaped since.
    monkeypatch.setattr(machine, "PROC", tmp_path)
    monkeypatch.setattr(machine, "HAS_PROC", True)
    assert machine._ticks_of_orphans() == 123
