"""What ``--write-docs`` puts into the documentation."""

import importlib
from xml.etree import ElementTree

import pytest

from benchmarks.harness import page, report
from benchmarks.harness.child import ROOT
from benchmarks.harness.figures import Row
from benchmarks.workloads import peers

README = ROOT / "README.md"


def rows_of(figures, value=3.0):
    return {name: Row(name, figure, (2.0, value, 9.0)) for name, figure in figures.items()}


def words(svg):
    return [word for word in ElementTree.fromstring(svg).itertext() if word.strip()]


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("peers", "| get, 64 at once, ops/s | 3.00 | 3.00 | 1.00 |"),
        ("latency", "| half | 3.00 | 3.00 | 3.00 |"),
        ("storage", "| scan, rows/s | 3.00 | 3.00 | 3.00 |"),
    ],
)
def test_a_workload_replaces_its_table_and_names_its_source(name, line):
    if name == "storage":
        pytest.importorskip("rocksdict")
    workload = importlib.import_module(f"benchmarks.workloads.{name}")
    document = report.begin(name, quick=False) | {"others_share": 0.0, "stores": {"redis": "7.0"}}
    text = workload.pages(rows_of(workload.FIGURES), report.source(document))[page.PERFORMANCE]
    assert line in text
    assert f"`python -m benchmarks {name}`, {document['began'][:10]}" in text
    assert "redis 7.0. " in text
    assert text.count("\n") == page.PERFORMANCE.read_text("utf-8").count("\n")


def test_the_readme_shows_the_ratios_of_the_headline_medians():
    ours = {name: figure for name, figure in peers.FIGURES.items() if name.endswith(".ours")}
    text = peers.pages(rows_of(peers.FIGURES) | rows_of(ours, 6.0), "")[README]
    for label, ratio in zip(peers.HEADLINES, ("2.00", "2.00", "0.50"), strict=True):
        assert f"| {label} | 6.00 | 3.00 | {ratio} |" in text
    assert text.count("\n") == README.read_text("utf-8").count("\n")


def test_stores_that_were_not_measured_are_left_out():
    figures = {name: figure for name, figure in peers.FIGURES.items() if ".pysyncobj." in name}
    files = peers.pages(rows_of(figures), "")
    assert README not in files
    drawn = words(files[page.PERFORMANCE.with_suffix(".svg")])
    assert [name for name, peer in peers.PEERS.items() if peer.title in drawn] == ["pysyncobj"]
    assert peers.pages({}, "") == {}


def test_a_page_without_the_marker_is_refused():
    with pytest.raises(ValueError, match="needs the lines <!-- unknown -->"):
        page.replaced(README, "unknown", "text")


def test_text_in_a_chart_stays_text():
    drawn = page.bars("a < b & c", {"<b>": {"</svg>": 1.0}})
    assert words(drawn)[1:] == ["a < b & c", "</svg>", "<b>", "1"]
