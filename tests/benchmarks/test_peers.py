"""Runs beside other stores, where they are installed, and what goes into the documentation."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks import cpu, latency, many, page, plot, report
from benchmarks.figures import Row
from benchmarks.peers import duels
from benchmarks.peers.figures import FIGURES, PEERS
from tests.benchmarks.quick import measured

ROWS_MAX = 20
"""Of all tables of the page together."""


def told(_: str) -> None:
    """Progress, which nobody looks at here."""


@pytest.mark.parametrize("name", PEERS)
def test_a_quick_run_measures_a_store_beside_ours(name: str) -> None:
    if how := duels.missing(PEERS[name]):
        pytest.skip(how)
    rows, stores = asyncio.run(duels.run(duels.QUICK, told, {name: PEERS[name]}))
    assert [row.name for row in rows] == [n for n in FIGURES if n.startswith(f"peers.{name}.")]
    assert [row.name for row in rows if not row.median > 0] == []
    assert len(stores["stores"]) == 1 + bool(PEERS[name].program)
    assert all(re.fullmatch(r"[\d.]+", version) for version in stores["stores"].values())
    assert stores["missing"] == {}


def test_what_is_not_installed_is_left_out_and_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    peers = {name: peer for name, peer in PEERS.items() if peer.program}
    rows, stores = asyncio.run(duels.run(duels.QUICK, told, peers))
    assert not rows
    assert not stores["stores"]
    assert stores["missing"].keys() == peers.keys()
    lines = report.left_out(stores)
    assert len(lines) == len(peers) > 2
    assert all(f"apt-get install {peer.debian}" in "".join(lines) for peer in peers.values())


def test_a_quick_run_has_many_keys_writers_and_calls(tmp_path: Path) -> None:
    document = measured(tmp_path / "latest.json", "many")
    rows = {row["name"]: row["median"] for row in document["rows"]}
    assert rows.keys() == {name for name in many.FIGURES if cpu.AVAILABLE or ".cpu_" not in name}
    assert [name for name, value in rows.items() if value <= 0 and "failed" not in name] == []


def test_a_quick_run_measures_latencies_at_half_of_the_peak(tmp_path: Path) -> None:
    document = measured(tmp_path / "latest.json", "latency")
    rows = {row["name"]: row["median"] for row in document["rows"]}
    assert rows.keys() == latency.FIGURES.keys()
    assert rows["latency.offered"] == latency.SHARE * rows["latency.sustained"] > 0
    for call in ("get", "put"):
        assert 0 < rows[f"latency.{call}.p50"] <= rows[f"latency.{call}.p999"]


def document_of(what: str) -> dict[str, object]:
    """The head of a run that measured this."""
    return {**report.begin(what, quick=False), "others_share": 0.0, "stores": {"redis": "7.0"}}


def test_the_page_has_a_row_for_each_figure_and_no_more_than_it_may() -> None:
    peers = [Row(name, figure, (2.0, 3.0, 9.0)) for name, figure in FIGURES.items()]
    text = page.page(page.PAGE.read_text("utf-8"), document_of("peers"), peers)
    assert "| get, 64 at once, ops/s | 3.00 | 3.00 | 1.00 |" in text
    assert "redis 7.0" in text
    figures = latency.FIGURES
    latencies = [Row(name, figure, (5.0,)) for name, figure in figures.items()]
    text = page.page(text, document_of("latency"), latencies)
    assert "| half | 5.00 | 5.00 | 5.00 |" in text
    lines = text.splitlines()
    heads = sum(line.startswith("|--") for line in lines)
    rows = sum(line.startswith("|") for line in lines) - 2 * heads
    assert heads == len(page.TABLES)
    assert sum(duel.on_page for peer in PEERS.values() for duel in peer.duels) < rows <= ROWS_MAX


def test_the_readme_has_the_headline_figures() -> None:
    rows = {name: Row(name, figure, (2.0, 3.0, 9.0)) for name, figure in FIGURES.items()}
    rows |= {name: Row(name, FIGURES[name], (6.0,)) for name in FIGURES if name.endswith(".ours")}
    before = page.README.read_text("utf-8")
    text = page.readme(before, rows)
    for label, ratio in zip(page.HEADLINES, ("2.00", "2.00", "0.50"), strict=True):
        assert f"| {label} | 6.00 | 3.00 | {ratio} |" in text, "the ratio of the two figures"
    assert len(text.splitlines()) == len(before.splitlines())
    assert page.readme(before, {}) == before


def test_a_plot_has_the_stores_that_were_measured() -> None:
    names = ["peers.redis.get.ours", "peers.redis.get.theirs", "peers.pysyncobj.put.theirs"]
    drawn = page.drawn({name: Row(name, FIGURES[name], (1234.0,)) for name in names})
    words = list(ElementTree.fromstring(drawn).itertext())
    assert {
        "dynamokv, three members",
        PEERS["redis"].title,
        PEERS["pysyncobj"].title,
        "1,234",
    } <= set(words)
    assert PEERS["etcd"].title not in words


def test_text_in_a_plot_stays_text() -> None:
    drawn = plot.bars("a < b & c", {"<b>": {"</svg>": 1.0}})
    words = [word for word in ElementTree.fromstring(drawn).itertext() if word.strip()]
    assert words[1:] == ["a < b & c", "</svg>", "<b>", "1"]
