"""``dynamokv bench``: its runs, what it leaves behind, and its reports."""

import json
import signal
import sys
from unittest.mock import Mock

import pytest

import dynamokv
from dynamokv.bench.load import Outcomes
from dynamokv.cli import bench, main
from dynamokv.cli.bench import report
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
    fast, slow, failing = Outcomes(1 / 100), Outcomes(1 / 200), Outcomes(1 / 150)
    fast.succeeded("read", 0.002, 0)
    slow.succeeded("read", 1.0, 0)
    failing.succeeded("read", 0.002, 0)
    failing.failed(ValueError(MARKUP))
    runs = [report.figures("A", *run) for run in ((None, slow), (150, failing), (100, fast))]
    settings = dict.fromkeys(
        ("version", "records", "size", "instances", "callers", "consistency"), 1
    )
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
    assert [run["offered"] for run in result["runs"]] == [200, 400] * 2
    assert all(run["calls"] <= run["offered"] * run["seconds"] + 2 for run in result["runs"])


@pytest.mark.slow
@pytest.mark.parametrize(("options", "expected"), [([], "ABCDF"), (["--workloads=E"], "E")])
def test_a_running_ring_gets_ordered_keys_only_on_request(kv, capsys, options, expected):
    assert main(["bench", kv.address, *SMALL, "--rate=400", "--json", *options]) == 0
    output, errors = capsys.readouterr()
    assert "".join(run["workload"] for run in json.loads(output)["runs"]) == expected
    assert ("0.5.0" in errors) == (not options)


@pytest.mark.slow
@pytest.mark.parametrize("workload", "CE")
def test_a_wrong_value_fails_the_command(workload, kv, capsys, monkeypatch):
    async def load_nothing(self):
        pass

    monkeypatch.setattr(bench.Benchmark, "_fill", load_nothing)
    assert main(["bench", kv.address, *SMALL, f"--workloads={workload}"]) == 1
    assert "WrongValue" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_amid_inserts_leaves_no_record(kv, tmp_path, number):
    process = start(tmp_path, "bench", kv.address, *SMALL, "--workloads=D", "--duration=1min")
    bucket = kv.bucket(process.stderr.readline().split()[-1].rstrip("."))
    until(lambda: len(list(bucket.keys())) > 20, "a record is inserted")
    process.send_signal(number)
    assert process.communicate() == ("", "")
    assert process.returncode == 128 + number
    assert not list(bucket.keys())
    assert not list(tmp_path.iterdir())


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
        ("", "variable"),
    ],
)
def test_wrong_arguments_start_nothing(argument, named, capsys):
    assert main(["bench", argument]) == 2
    assert named in capsys.readouterr().err


def test_a_target_is_met_only_by_a_fast_run_without_errors(result):
    read, update = (line.split() for line in report.summary(result).splitlines()[4:6])
    assert read == ["A", "200", "0", "read", *["1000.00"] * 3, "10", "100"]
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
