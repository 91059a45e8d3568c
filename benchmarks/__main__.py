"""The entry point of all benchmarks: ``python -m benchmarks [WORKLOAD] [PART] [OPTIONS]``."""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import importlib.util
import inspect
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from benchmarks import published
from benchmarks.harness import against, report, revisions, stores
from benchmarks.harness.figures import Results, Row
from benchmarks.harness.machine import OtherProcesses
from benchmarks.workloads import DEFAULT, MODULES, NEEDS, SUMMARIES, with_parts
from dynamokv import ConfigError

LATEST: Final = Path(__file__).parent / "results" / "latest.json"

OVERVIEW: Final = f"""Measure dynamokv. NAME --help describes a workload or a part, and its options.
Without a name, these run: {", ".join(DEFAULT)}.
"""


def main(given: Sequence[str]) -> int:
    """Run the workload or part that the command line names, and return the exit status."""
    what, given = _named(given)
    names = DEFAULT if what == "all" else with_parts(what) if "--all" in given else [what]
    is_alone = names == [what]
    skipped = {name: reason for name in names if (reason := _lacking(name))}
    if is_alone and skipped:
        print(skipped[what], file=sys.stderr)
        return 2
    workloads = [importlib.import_module(MODULES[it]) for it in names if it not in skipped]
    options = _parse(given, workloads[0] if is_alone else None)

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
    if options.size == "QUICK":
        rows = [row.unjudged() for row in rows]
    document["others_share"] = share = others.cpu_share()
    print(*report.table(rows), "", *report.missed(rows), *notes, report.noise(share), sep="\n")

    missed = [row.target for row in rows if row.target and row.verdict != "met"]
    is_wrong = any(target.required for target in missed)
    files = {options.output: report.as_json(document, rows)}
    if options.write_docs and not is_wrong:
        files |= _published(document, rows)
    options.output.parent.mkdir(parents=True, exist_ok=True)
    for path, text in files.items():
        path.write_text(text, "utf-8")
    print(f"written to {', '.join(map(str, files))}")
    return int(is_wrong or bool(options.check and missed))


def _published(document: Mapping[str, Any], rows: Sequence[Row]) -> dict[Path, str]:
    """The record of the published figures with this run, and the pages that show it."""
    from benchmarks.published import pages, record  # here, because they import other workloads

    runs = record.with_run(record.load(), document, rows)
    return {record.PATH: record.as_json(runs), **pages.drawn(runs)}


def _named(given: Sequence[str]) -> tuple[str, list[str]]:
    """The name of what is to run, and the arguments with that name for a part."""
    for at, word in enumerate(given):
        before, after = given[:at], given[at + 1 :]
        if word in MODULES:
            if after and after[0] in with_parts(word):
                return _named([*before, *after])
            return word, list(given)
    return "all", list(given)


def _listing(workload: ModuleType | None) -> str:
    """The parts of a workload, or all workloads with their parts, for ``--help``."""
    lines = [
        f"{'  ' * path.count('.') + path.rpartition('.')[2]:14}{summary}"
        for path, summary in SUMMARIES.items()
        if workload is None or f"benchmarks.workloads.{path}".startswith(f"{workload.__name__}.")
    ]
    return "\n".join(["further parts:"] * bool(workload and lines) + lines)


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
        epilog=_listing(workload),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(size="FULL", write_docs=False)
    add, add_exclusive = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    add("what", nargs="?", choices=("all", *MODULES), metavar="NAME")
    add("--all", action="store_true", help="also run the further parts of the workload")
    add("--check", action="store_true", help="exit with status 1 if a target is missed")
    add("--output", type=Path, default=LATEST, metavar="PATH", help="where the JSON is written")
    compare = "alternate with a git revision, or a setting NAME=VALUE of the members; print ratios"
    add("--against", action="append", type=_variant, metavar="OTHER", help=compare)
    size: dict[str, Any] = {"dest": "size", "action": "store_const"}
    add_exclusive("--quick", const="QUICK", help="only check that it works, in seconds", **size)
    if hasattr(workload, "SHORT"):
        add_exclusive("--short", const="SHORT", help="a shorter run with valid figures", **size)
    if workload is None or workload.__name__.rpartition(".")[2] in published.WORKLOADS:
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
