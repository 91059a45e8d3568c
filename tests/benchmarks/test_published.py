"""The documentation shows the recorded figures, and those are of one release on one machine."""

import importlib
import shutil
from collections import Counter
from xml.etree import ElementTree

import pytest

from benchmarks import published
from benchmarks.__main__ import _named, _parse, main
from benchmarks.harness import report
from benchmarks.harness.figures import Row
from benchmarks.published import chart, pages, record, tables
from benchmarks.workloads import MODULES

OURS, REDIS = "ycsb.peers.C.dynamokv", "ycsb.peers.C.redis"


def words(svg):
    return [word for word in ElementTree.fromstring(svg).itertext() if word.strip()]


def with_run(runs, command, turns):
    document = report.begin(command, quick=False)
    return record.with_run(runs, document, [Row(name, None, it) for name, it in turns.items()])


def test_the_pages_show_the_record():
    for path, text in pages.drawn(record.load()).items():
        assert path.read_text("utf-8") == text, "run: python -m benchmarks.published --redraw"


def test_the_record_is_of_the_published_commands_on_one_machine_and_release():
    runs = record.load()
    assert sorted(run.command for run in runs) == sorted(published.COMMANDS)
    assert len({run.setting for run in runs}) == 1, "run: make figures"


def test_no_figure_is_missing():
    """The largest ring is only modelled, so it lacks some."""
    missing = tables.FIGURE_NAMES.difference(*(run.turns for run in record.load()))
    assert [name for name in missing if not name.startswith("scale.1000.")] == []


def test_each_table_stands_once():
    text = "".join(path.read_text("utf-8") for path in pages.PAGES)
    places = Counter(pages.PLACE.findall(text))
    assert [name for name in tables.TABLES if places[name] != 1] == []


@pytest.mark.slow
@pytest.mark.parametrize("command", published.COMMANDS)
def test_a_command_has_valid_arguments(command):
    pytest.importorskip("rocksdict")
    what, given = _named([*command.split(), "--write-docs"])
    assert _parse(given, importlib.import_module(MODULES[what])).write_docs


@pytest.mark.parametrize(
    ("turns", "text"),
    [
        ([1_272_303.0], "1,300,000"),
        ([9.96], "10"),
        ([0.304], "0.30"),
        ([0.00004], "0.000040"),
        ([4096], "4,096"),
        ([0.0, 0.0], "0"),
        ([4.0, 4.4, 5.0], "4.4"),
        ([4.0, 4.4, 5.1], "4.0 to 5.1"),
        ([], ""),
    ],
)
def test_a_figure_has_two_digits_and_a_range_if_turns_differ_by_over_a_quarter(turns, text):
    assert pages.shown(turns) == text


def test_a_run_replaces_only_its_own_figures():
    runs = with_run([], "first", {OURS: (1.0,), REDIS: (2.0,), "unpublished": (3.0,)})
    runs = with_run(runs, "second", {OURS: (4.0, 9.0)})
    assert [run.turns for run in runs] == [{REDIS: [2.0]}, {OURS: [4.0, 9.0]}]
    files = pages.drawn(runs)
    assert "| C, only reads | 4.0 to 9.0 | 2.0 |  |  |" in files[pages.PERFORMANCE]
    assert words(files[pages.PERFORMANCE.with_name("ycsb.svg")])[-2:] == ["4.0 to 9.0", "2.0"]
    assert [run.command for run in with_run(runs, "third", {REDIS: (5.0,)})] == ["second", "third"]


@pytest.mark.parametrize("wrong", [0, 1])
def test_only_a_run_without_wrong_values_is_published(wrong, tmp_path, monkeypatch):
    async def measure(_, results):
        results.add(OURS, 7.0)
        results.add("ycsb.wrong", wrong)

    (page := tmp_path / "page.md").write_text(f"<!-- {OURS} -->1.0<!-- end -->", "utf-8")
    monkeypatch.setattr(f"{MODULES['ycsb']}.measure", measure)
    monkeypatch.setattr(record, "PATH", shutil.copy(record.PATH, tmp_path / "record.json"))
    monkeypatch.setattr(pages, "PERFORMANCE", page)
    monkeypatch.setattr(pages, "PAGES", [page])
    assert main(["ycsb", "--write-docs", f"--output={tmp_path / 'latest.json'}"]) == wrong
    assert (">7.0<" in page.read_text("utf-8")) == (not wrong)
    assert (record.load()[-1].turns == {OURS: [7.0]}) == (not wrong)


def test_text_in_a_chart_stays_text():
    drawn = chart.bars("a < b & c", {"<b>": {"</svg>": chart.Bar(1.0, "<1")}})
    assert words(drawn)[1:] == ["a < b & c", "</svg>", "<b>", "<1"]
