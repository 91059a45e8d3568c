"""The entry point of all benchmarks: ``python -m benchmarks [WORKLOAD] [OPTIONS]``."""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import importlib.util
import inspect
import sys
from collections.abc import Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from benchmarks.harness import against, report, revisions, stores
from benchmarks.harness.figures import Results, Row
from benchmarks.harness.machine import OtherProcesses
from benchmarks.workloads import DEFAULT, NEEDS, WORKLOADS
from dynamokv import ConfigError

LATEST: Final = Path(__file__).parent / "results" / "latest.json"

OVERVIEW: Final = "\n".join(
    (
        "Measure dynamokv. WORKLOAD --help describes a workload and its own options.\n",
        f"  {'all':11}{', '.join(DEFAULT)} (the default)",
        *(f"  {name:11}{summary}" for name, summary in WORKLOADS.items()),
    )
)


def main(given: Sequence[str]) -> int:
    """Run the workload that the command line names, and return the exit status."""
    what = next((argument for argument in given if argument in WORKLOADS), "all")
    names = DEFAULT if what == "all" else (what,)
    skipped = {name: reason for name in names if (reason := _lacking(name))}
    if what in skipped:
        print(skipped[what], file=sys.stderr)
        return 2
    workloads = [
        importlib.import_module(f"benchmarks.workloads.{it}") for it in names if it not in skipped
    ]
    options = _parse(given, None if what == "all" else workloads[0])

    document = report.begin(what, quick=options.size == "QUICK")
    document["command"] = _command(given, options.output)
    print(*report.headline(document), "", sep="\n", flush=True)
    others = OtherProcesses()
    rows: list[Row] = []
    notes = [f"skipped: {reason}" for reason in skipped.values()]
    for workload in workloads:
        counts = _counts(workload, options)
        compares = getattr(counts, "compares_revisions", hasattr(counts, "revision"))
        if options.revision and compares:  # It gives both their turns itself.
            notes.append(f"the other revision is {options.revision}")
        elif options.against:
            ratios, remarks = (
                against.other_revision(workload, counts, options.revision)
                if options.revision
                else against.other_settings(workload, counts, options.against)
            )
            rows += ratios
            notes += remarks
            continue
        results = Results(workload.FIGURES, workload.TARGETS)
        asyncio.run(workload.measure(counts, results))
        rows += results.rows()
        notes += results.notes
        document |= results.details
    document["others_share"] = share = others.cpu_share()
    print(*report.table(rows), "", *report.missed(rows), *notes, report.noise(share), sep="\n")

    files = {options.output: report.as_json(document, rows)}
    for workload in workloads:
        if options.write_docs and hasattr(workload, "pages"):
            files |= workload.pages({row.name: row for row in rows}, report.source(document))
    options.output.parent.mkdir(parents=True, exist_ok=True)
    for path, text in files.items():
        path.write_text(text, "utf-8")
    print(f"written to {', '.join(map(str, files))}")
    missed = [row.target for row in rows if row.target and row.verdict != "met"]
    return int(any(options.check or target.required for target in missed))


def _lacking(name: str) -> str:
    """The packages that a workload lacks, and how to install them; empty if it can run."""
    extra, modules = NEEDS.get(name, ("", ()))
    absent = ", ".join(it for it in modules if importlib.util.find_spec(it) is None)
    return absent and f"the workload {name} needs {absent}: pip install -e '.[{extra}]'"


def _command(given: Sequence[str], output: Path) -> str:
    """The arguments that decide what is measured, to be shown with the figures."""
    others = ("--write-docs", "--check", "--output")
    return " ".join(word for word in given if not word.startswith(others) and Path(word) != output)


def _parse(given: Sequence[str], workload: ModuleType | None) -> argparse.Namespace:
    """Parse the common options, and one for each number, flag or list of names in ``Counts``."""
    parser = argparse.ArgumentParser(
        "python -m benchmarks",
        description=workload.__doc__ if workload else OVERVIEW,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(size="FULL", write_docs=False)
    add, add_exclusive = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    add("what", nargs="?", choices=("all", *WORKLOADS), metavar="WORKLOAD")
    add("--check", action="store_true", help="exit with status 1 if a target is missed")
    add("--output", type=Path, default=LATEST, metavar="PATH", help="where the JSON is written")
    compare = "alternate with a git revision, or a setting NAME=VALUE of the members; print ratios"
    add("--against", action="append", type=_variant, metavar="OTHER", help=compare)
    size: dict[str, Any] = {"dest": "size", "action": "store_const"}
    add_exclusive("--quick", const="QUICK", help="only check that it works, in seconds", **size)
    if hasattr(workload, "SHORT"):
        add_exclusive("--short", const="SHORT", help="a shorter run with valid figures", **size)
    if workload is None or hasattr(workload, "pages"):
        add("--write-docs", action="store_true", help="update the figures in docs/")
    if workload:
        counts = parser.add_argument_group("size of the run", inspect.getdoc(workload.Counts))
        for name, value in dataclasses.asdict(workload.FULL).items():
            option = f"--{name.replace('_', '-')}"
            if type(value) in (int, float):
                default = f"default: {value:,}"
                counts.add_argument(option, type=type(value), metavar="N", help=default)
            elif name == "folder":
                counts.add_argument(option, type=Path, metavar="PATH")
            elif value is False:
                counts.add_argument(option, action="store_true", default=None)
            elif isinstance(value, tuple) and {type(item) for item in value} == {str}:
                some = f"only some of: {', '.join(value)}"
                counts.add_argument(option, nargs="+", choices=value, metavar="NAME", help=some)
    options = parser.parse_args(given)
    if options.size == "QUICK" and options.write_docs:
        parser.error("--quick measures nothing that --write-docs could use")
    if options.against and options.write_docs:
        parser.error("--against measures ratios, which --write-docs has no place for")
    options.revision = next((it for it in options.against or () if "=" not in it), None)
    if options.revision and len(options.against) > 1:
        parser.error("--against takes either one revision, or settings")
    return options


def _variant(text: str) -> str:
    """Refuse a wrong revision or setting before the first run."""
    name, is_setting, value = text.partition("=")
    if not is_setting and revisions.exists(text):
        return text
    if not value or text.split() != [text]:
        wanted = "a git revision of this checkout, or NAME=VALUE without blanks"
        raise argparse.ArgumentTypeError(f"write {wanted}, not {text!r}")
    try:
        stores.node_config({name: value})
    except (ConfigError, TypeError) as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def _counts(workload: ModuleType, options: argparse.Namespace) -> Any:
    """The workload's ``Counts`` of the chosen size, with the values that options override."""
    counts = getattr(workload, options.size)
    given = {name: getattr(options, name, None) for name in dataclasses.asdict(counts)}
    return dataclasses.replace(counts, **{name: n for name, n in given.items() if n is not None})


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
