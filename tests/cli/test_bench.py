"""``dynamokv bench``: its runs, what it leaves behind, and its reports."""

import json
import platform
import signal
import sys
from unittest.mock import AsyncMock, Mock

import pytest

import dynamokv
from dynamokv.bench.load import Outcomes
from dynamokv.cli import bench, main
from dynamokv.cli.bench import instances, report
from dynamokv.cli.demo.process import exit_on_sigterm
from tests.cli.commands import start
from tests.waiting import until

pytestmark = pytest.mark.usefixtures("without_settings")

SMALL = ("--records=20", "--callers=2", "--instances=1", "--duration=50ms")
MARKUP = "</pre><b>bold</b>"


@pytest.fixture
def kv():
    with dynamokv.join(durability="os") as node:
        node.put("user0", "the application's")
        yield node
        assert dict(node.items()) == {"user0": "the application's"}
        assert not [name for name in node.buckets() if name]


@pytest.fixture
def result():
    fast, slow, failing = Outcomes(1), Outcomes(1 / 2), Outcomes(2 / 3)
    for _ in range(100):
        fast.succeeded("read", 0.002, 0)
        slow.succeeded("read", 1.0, 0)
        failing.succeeded("read", 0.002, 0)
    failing.failed(ValueError(MARKUP))
    runs = [report.figures("A", *run) for run in ((None, slow), (150, failing), (100, fast))]
    settings = dict.fromkeys(
        ("version", "records", "size", "instances", "callers", "consistency"), 1
    )
    settings |= dict.fromkeys(("started", "host", "system", "cpus", "python", "copies"), 1)
    settings |= {"members": ["a:1"], "missed": 0}
    return {**settings, "ring": MARKUP, "runs": runs, "errors": failing.error_lines()}


@pytest.mark.slow
def test_without_a_ring_it_runs_every_workload_and_leaves_no_file(tmp_path):
    process = start(tmp_path, "bench", *SMALL, "--instances=2", "--json")
    output, errors = process.communicate()
    assert (process.returncode, errors) == (0, "")
    runs = json.loads(output)["runs"]
    assert "".join(run["workload"] for run in runs) == "AAAABBBBCCCCDDDDEEEEFFFF"
    assert [run["offered"] is None for run in runs] == [True, False, False, False] * 6
    assert sum(run["calls"] for run in runs) > 20
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_a_running_ring_gets_only_the_given_rates(kv, capsys):
    options = ["--workloads=d,f", "--rate=200", "--rate=400", "--consistency=all", "--json"]
    assert main(["bench", f"dynamokv://{kv.address}", *SMALL, *options]) == 0
    result = json.loads(capsys.readouterr().out)
    assert result["consistency"] == "all"
    text = report.summary(result)
    assert all(it in text for it in (kv.address, platform.node(), result["started"]))
    assert [run["offered"] for run in result["runs"]] == [200, 400] * 2
    assert all(run["calls"] <= run["offered"] * run["seconds"] + 2 for run in result["runs"])


@pytest.mark.slow
@pytest.mark.parametrize(("options", "expected"), [([], "ABCDEF"), (["--workloads=E"], "E")])
def test_a_running_ring_gets_all_workloads_or_the_named_ones(kv, capsys, options, expected):
    assert main(["bench", kv.address, *SMALL, "--rate=400", "--json", *options]) == 0
    runs = json.loads(capsys.readouterr().out)["runs"]
    assert "".join(run["workload"] for run in runs) == expected


@pytest.mark.slow
@pytest.mark.parametrize("workload", "CE")
def test_a_wrong_value_fails_the_command(workload, kv, capsys, monkeypatch):
    async def load_nothing(self):
        pass

    monkeypatch.setattr(bench.Benchmark, "_fill", load_nothing)
    assert main(["bench", kv.address, *SMALL, f"--workloads={workload}"]) == 1
    assert "WrongValue" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_amid_inserts_leaves_no_record(kv, tmp_path, number):
    before = signal.signal(number, signal.SIG_DFL)  # the tests may run under nohup
    process = start(tmp_path, "bench", kv.address, *SMALL, "--workloads=D", "--duration=1min")
    signal.signal(number, before)
    bucket = kv.bucket(process.stderr.readline().split()[-1].rstrip("."))
    until(lambda: len(list(bucket.keys())) > 20, "a record is inserted")
    process.send_signal(number)
    assert process.communicate() == ("", "")
    assert process.returncode == 128 + number
    assert not list(bucket.keys())
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(("handler", "exits"), [(signal.SIG_IGN, 0), (Mock(), 1)])
def test_only_the_first_hangup_counts_and_none_under_nohup(handler, exits, monkeypatch):
    monkeypatch.setattr(sys, "exit", Mock())
    before = signal.signal(signal.SIGHUP, handler)
    with exit_on_sigterm():
        signal.raise_signal(signal.SIGHUP)
        signal.raise_signal(signal.SIGHUP)
    assert signal.signal(signal.SIGHUP, before) is handler
    assert sys.exit.call_count == exits


@pytest.mark.slow
def test_records_that_are_not_cleared_expire(kv, monkeypatch):
    monkeypatch.setattr(bench, "_clear", clear := Mock())
    assert main(["bench", kv.address, *SMALL, "--workloads=ADEF", "--rate=2000"]) == 0
    bucket = kv.bucket(clear.call_args.args[1])
    parts = bucket, *map(bucket.ordered, bucket.partition_keys())
    ttls = [part.read(key).ttl for part in parts for key in list(part.keys())]
    bucket.clear()
    assert len(ttls) >= 40
    assert all(400 < ttl < 700 for ttl in ttls)


@pytest.mark.slow
def test_expired_records_are_not_blamed_on_the_ring(kv, capsys, monkeypatch):
    monkeypatch.setattr(bench.Benchmark, "_lifetime", lambda _: 0.01)
    assert main(["bench", kv.address, *SMALL, "--workloads=C"]) == 1
    assert "outlasted" in capsys.readouterr().err


@pytest.mark.slow
def test_a_missing_record_is_only_counted_if_the_level_allows_it(kv, capsys, monkeypatch):
    monkeypatch.setattr(bench.Benchmark, "_fill", AsyncMock())
    options = "--workloads=CEF", "--rate=400", "--consistency=any"
    assert main(["bench", kv.address, *SMALL, *options]) == 0
    assert "reads missed a record" in capsys.readouterr().out


@pytest.mark.parametrize(("copies", "weak"), [(1, 2), (2, 3), (3, 3), (4, 4), (6, 5)])
def test_a_read_may_miss_a_write_unless_their_quorums_overlap(copies, weak):
    levels = ["any", "sloppy_quorum", "one", "two", 3, "quorum", "local_quorum", "all"]
    assert [it for it in levels if instances.may_miss_writes(it, copies)] == levels[:weak]


@pytest.mark.parametrize(("calls", "given"), [(1, 0), (99, 1), (100, 2), (999, 2), (1000, 3)])
def test_a_percentile_needs_enough_calls_of_its_own_operation(calls, given):
    outcomes = Outcomes(1.0)
    for kind in ["update"] * calls + ["read"] * 1000:
        outcomes.succeeded(kind, 1.0, 0)
    found = report.figures("B", None, outcomes)["latency_ms"]["update"]
    assert [*found.values()] == [1000] * given + [None] * (3 - given)


def test_clearing_is_retried_and_then_left_to_the_user():
    store = Mock()
    store.bucket().clear.side_effect = [KeyboardInterrupt, 20, *[dynamokv.DynamoKVError("no")] * 3]
    bench._clear(store, "b")
    with pytest.raises(dynamokv.DynamoKVError, match=r"bucket\('b'\).clear"):
        bench._clear(store, "b")


@pytest.mark.parametrize(
    ("argument", "named"),
    [
        ("--workloads=AG", "ABCDEF"),
        ("--rate=0", "at least 1"),
        ("--consistency=most", "most"),
        ("--cluster=shop", "running ring"),
        ("--duration=inf", "never"),
        ("--output=dynamokv://127.0.0.1:1", "not a URL"),
        ("", "variable"),
    ],
)
def test_wrong_arguments_start_nothing(argument, named, capsys):
    assert main(["bench", argument]) == 2
    assert named in capsys.readouterr().err


def test_a_target_is_met_only_by_a_fast_run_without_errors(result):
    read, update = (line.split() for line in report.summary(result).splitlines()[6:8])
    assert read == ["A", "200", "0", "read", "1000.00", "1000.00", "-", "10", "100"]
    assert update == ["update", "-", "-", "-", "50", "-"]


def test_without_plotly_the_results_are_still_written(result, tmp_path, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "plotly.graph_objects", None)
    report.write(result, tmp_path)
    assert "install plotly" in capsys.readouterr().err
    assert json.loads((tmp_path / "bench.json").read_text("utf-8")) == result
    assert (tmp_path / "bench.html").read_text("utf-8").count("&lt;b&gt;bold") == 2


@pytest.mark.slow
def test_the_page_plots_each_run_and_takes_no_markup_from_outside(result, tmp_path):
    pytest.importorskip("plotly")
    report.write(result, tmp_path)
    page = (tmp_path / "bench.html").read_text("utf-8")
    assert page.count('"x":[100.0,150.0,200.0]') == 2
    assert page.count(MARKUP) == 0
