"""The record of the published figures: each turn, with the command and the machine that gave it."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.harness import report
from benchmarks.harness.figures import Row
from benchmarks.published.tables import FIGURE_NAMES

PATH: Final = Path(__file__).with_name("record.json")


class Run(NamedTuple):
    """The published figures of one command.

    Attributes:
        setting: the machine, and the versions of Python, dynamokv and its libraries.
        stores: the versions of the other stores and their clients.
    """

    command: str
    began: str
    setting: str
    stores: Mapping[str, str]
    turns: Mapping[str, Sequence[float]]


def load() -> list[Run]:
    return [Run(**fields) for fields in json.loads(PATH.read_bytes())]


def as_json(runs: Iterable[Run]) -> str:
    """The text of the file, with a line for each run."""
    return "[\n" + ",\n".join(json.dumps(run._asdict()) for run in runs) + "\n]\n"


def with_run(runs: Iterable[Run], document: Mapping[str, Any], rows: Iterable[Row]) -> list[Run]:
    """These runs and a new one. Its figures replace theirs, and a run without any is dropped."""
    turns = {
        row.name: [it if isinstance(it, int) else float(f"{it:.4g}") for it in row.values]
        for row in rows
        if row.name in FIGURE_NAMES
    }
    earlier = [
        run._replace(turns={name: it for name, it in run.turns.items() if name not in turns})
        for run in runs
    ]
    setting, stores = "; ".join(report.headline(document)), document.get("stores", {})
    new = Run(document["command"], document["began"], setting, stores, turns)
    return [run for run in (*earlier, new) if run.turns]
