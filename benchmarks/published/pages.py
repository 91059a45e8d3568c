"""The pages and charts that show the recorded figures.

A page marks the place of a table, or of one of its figures, with ``<!-- its name -->`` and
``<!-- end -->``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness.figures import is_cut_off
from benchmarks.published import chart
from benchmarks.published.record import Run
from benchmarks.published.tables import CHARTS, FIGURE_NAMES, TABLES, Table
from dynamokv.bench.child import ROOT

PERFORMANCE: Final = ROOT / "docs" / "reference" / "performance.md"
PAGES: Final = (ROOT / "README.md", PERFORMANCE, ROOT / "benchmarks" / "README.md")

PLACE: Final = re.compile(r"<!-- (?P<name>\S+) -->(?:(?!<!--).)*<!-- end -->", re.DOTALL)

SPREAD_MAX: Final = 1.25
"""If the highest turn exceeds the lowest by more than this factor, their median would mislead."""

Turns = Mapping[str, Sequence[float]]


def drawn(runs: Sequence[Run]) -> dict[Path, str]:
    """The text of each page and chart, with the figures of these runs."""
    turns = {name: values for run in runs for name, values in run.turns.items()}
    blocks = {name: _table(table, turns) for name, table in TABLES.items()} | _sources(runs)
    texts = {name: shown(turns.get(name, ())) for name in FIGURE_NAMES}
    texts |= {name: f"\n{block}\n" for name, block in blocks.items()}

    def filled(place: re.Match[str]) -> str:
        return f"<!-- {place['name']} -->{texts[place['name']]}<!-- end -->"

    files = {path: PLACE.sub(filled, path.read_text("utf-8")) for path in PAGES}
    for name, (table, one_scale) in CHARTS.items():
        if groups := _bars(table, turns):
            files[PERFORMANCE.with_name(name)] = chart.bars(table.head, groups, one_scale=one_scale)
    return files


def shown(turns: Sequence[float], digits: int = 2, cut_off_at: float | None = None) -> str:
    """The median of the turns, or their range if they differ too much; nothing without turns."""
    if not turns:
        return ""
    low, high = min(turns), max(turns)
    values = (low, high) if high > SPREAD_MAX * low else (median(turns),)
    return " to ".join(
        f"over {cut_off_at:g}" if is_cut_off(value, cut_off_at) else _rounded(value, digits)
        for value in values
    )


def _rounded(value: float, digits: int) -> str:
    """A count as it is, and another value with this many significant digits."""
    if isinstance(value, int) or not value:
        return f"{value:,.0f}"
    scientific = f"{value:.{digits - 1}e}"
    decimals = digits - 1 - int(scientific.partition("e")[2])
    return f"{float(scientific):,.{max(0, decimals)}f}"


def _table(table: Table, turns: Turns) -> str:
    def cell(label: str, name: str) -> str:
        return shown(turns.get(name, ()), table.digits, table.cut_off_at.get(label))

    rows = (
        _row((label, *(cell(label, name) for name in names.values())))
        for label, names in table.cells.items()
    )
    rule = "|---" + "|--:" * len(table.columns) + "|"
    return "\n".join((_row((table.head, *table.columns.values())), rule, *rows))


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _bars(table: Table, turns: Turns) -> dict[str, dict[str, chart.Bar]]:
    groups = {
        label: {
            column: chart.Bar(median(turns[name]), shown(turns[name], table.digits))
            for column, name in names.items()
            if name in turns
        }
        for label, names in table.cells.items()
    }
    return {label: bars for label, bars in groups.items() if bars}


def _sources(runs: Sequence[Run]) -> dict[str, str]:
    """The machine and the versions, and the commands."""
    stores = dict.fromkeys(" ".join(store) for run in runs for store in run.stores.items())
    settings = [*dict.fromkeys(run.setting for run in runs), ", ".join(stores)]
    commands = (f"python -m benchmarks {run.command}" for run in runs)
    return {
        "setting": "; ".join(settings) + ".",
        "commands": "\n".join(("```text", *commands, "```")),
    }
