"""The results of ``dynamokv bench``: as JSON, as a table, and as a page that needs no network.

Text from outside, such as a ring's name or an error, reaches the page only through ``escape``.
Such text is never put into the plots, because Plotly interprets markup in labels.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from html import escape
from pathlib import Path
from typing import Any, Final

from dynamokv.bench.load import Outcomes
from dynamokv.bench.ycsb import P99_TARGETS_MS, WORKLOADS
from dynamokv.cli.text import printable, table

PERCENTILES: Final = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}
WITHOUT_PLOTS: Final = "The plots need Plotly: pip install plotly"
COLOURS: Final = ("#2f6f9f", "#d9822b")
"""The colours of reads and of writes in the plots."""

PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>dynamokv bench</title>
<style>
body {{ font-family: sans-serif; max-width: 80rem; margin: 2rem auto; padding: 0 1rem }}
pre {{ overflow-x: auto; line-height: 1.4 }}
main {{ display: grid; grid-template-columns: repeat(auto-fill, minmax(22rem, 1fr)) }}
</style>
<h1>dynamokv bench</h1>
<pre>{summary}</pre>
<h2>Latency against throughput</h2>
<p>Each point is a run. At a fixed rate, latency counts from a call's scheduled start, so it can
exceed that of the unlimited run. Dashed lines are the p99 targets.</p>
<main>{plots}</main>
</html>
"""


def figures(workload: str, offered: int | None, outcomes: Outcomes) -> dict[str, Any]:
    """One run, as it appears in the JSON. An operation that never succeeded has no latencies.
    ``offered`` is the fixed rate in calls a second; None for an unlimited run."""
    return {
        "workload": workload,
        "offered": offered,
        "rate": round(outcomes.rate, 1),
        "seconds": round(outcomes.seconds, 3),
        "calls": outcomes.calls,
        "errors": outcomes.errors.total(),
        "missed": outcomes.missed,
        "latency_ms": {kind: _percentiles(outcomes, kind) for kind in outcomes.histograms},
    }


def _percentiles(outcomes: Outcomes, kind: str) -> dict[str, float | None]:
    """The latencies of one kind of call, in ms. A percentile is None if there are too few calls,
    such as under 100 for p99, because it would then only be the slowest call."""
    calls = outcomes.histograms[kind].total()
    return {
        name: round(outcomes.percentile_ms(at, kind), 4) if calls >= round(1 / (1 - at)) else None
        for name, at in PERCENTILES.items()
    }


def summary(result: dict[str, Any]) -> str:
    """The text report: the settings, and a table of the runs at an unlimited rate. If there were no
    such runs, the table shows the runs at fixed rates."""
    runs = result["runs"]
    shown = [run for run in runs if run["offered"] is None] or runs
    head = ["", "calls/s", "errors", "operation", *PERCENTILES, "target", "met at"]
    ring = f"ring {result['ring']!r}" if result["ring"] else "a temporary ring on this machine"
    lines = [
        f"YCSB on {ring}, with dynamokv {result['version']}",
        f"members: {', '.join(result['members'])}; copies of a key: {result['copies']}",
        "started {started} on {host} ({system}, {cpus} CPUs, Python {python})".format_map(result),
        "{records:,} records of {size:,} bytes, {instances} x {callers} callers, "
        "consistency {consistency}\n".format_map(result),
        *table([head, *(row for run in shown for row in _rows(run, runs))]),
        "\nTimes are in ms. 'met at' is the highest measured rate with p99 within its target.",
        "A percentile is '-' if it has too few calls: p99 needs 100, and p99.9 needs 1,000.",
    ]
    if result["missed"]:
        lines.append(f"{result['missed']:,} reads missed a record, as this consistency allows.")
    return "\n".join(lines + result["errors"])


def _rows(run: dict[str, Any], runs: list[dict[str, Any]]) -> Iterator[list[str]]:
    workload = run["workload"]
    offered = f" of {run['offered']:,}" if run["offered"] else ""
    first = [workload, f"{run['rate']:,.0f}{offered}", f"{run['errors']:,}"]
    faultless = [it for it in runs if not it["errors"]]
    for kind in WORKLOADS[workload]:
        latency = run["latency_ms"].get(kind, {})
        target = P99_TARGETS_MS[kind]
        times = ["-" if ms is None else f"{ms:.2f}" for ms in map(latency.get, PERCENTILES)]
        met = [rate for rate, ms in _curve(faultless, workload, kind, "p99") if ms <= target]
        yield [*first, kind, *times, str(target), f"{max(met):,.0f}" if met else "-"]
        first = [""] * len(first)


def _curve(
    runs: list[dict[str, Any]], workload: str, kind: str, percentile: str
) -> list[tuple[float, float]]:
    """Pairs of a workload's rate and an operation's latency, by rising rate."""
    return sorted(
        (run["rate"], ms)
        for run in runs
        if run["workload"] == workload
        and (ms := run["latency_ms"].get(kind, {}).get(percentile)) is not None
    )


def write(result: dict[str, Any], folder: Path) -> None:
    """Write bench.json and bench.html."""
    data = folder / "bench.json"
    page = folder / "bench.html"
    data.write_text(json.dumps(result, indent=2) + "\n", "utf-8")
    try:
        plots = "".join(_plots(result["runs"]))
    except ImportError:
        plots = WITHOUT_PLOTS
        print(WITHOUT_PLOTS, file=sys.stderr)
    page.write_text(PAGE.format(summary=escape(summary(result)), plots=plots), "utf-8")
    print(printable(f"Wrote {data} and {page}."), file=sys.stderr)


def _plots(runs: list[dict[str, Any]]) -> Iterator[str]:
    from plotly.graph_objects import Figure  # an optional dependency

    for number, workload in enumerate(dict.fromkeys(run["workload"] for run in runs)):
        figure = Figure()
        mix = WORKLOADS[workload]
        for kind, colour in zip(mix, COLOURS, strict=False):
            for name, dash in (("p99", "solid"), ("p50", "dot")):
                curve = _curve(runs, workload, kind, name)
                figure.add_scatter(
                    x=[rate for rate, _ in curve],
                    y=[ms for _, ms in curve],
                    name=f"{kind} {name}",
                    line={"color": colour, "dash": dash},
                )
            figure.add_hline(
                P99_TARGETS_MS[kind], line={"color": colour, "dash": "dash", "width": 1}
            )
        figure.update_layout(
            title=f"{workload}: " + ", ".join(f"{share}% {kind}" for kind, share in mix.items()),
            xaxis={"title": "calls a second", "rangemode": "tozero"},
            yaxis={"title": "latency in ms", "type": "log", "dtick": 1},
            legend={"orientation": "h", "y": -0.25},
            margin={"r": 20, "t": 60, "b": 130},
            template="plotly_white",
        )
        yield figure.to_html(
            {"displayModeBar": False},
            full_html=False,
            include_plotlyjs=number == 0,
            default_height=420,
        )
