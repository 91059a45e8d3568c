"""The figures of a run as a part of ``docs/performance.md``, and three of them in the README.

Each workload that has a part there owns what stands between ``<!-- its name -->`` and
``<!-- end -->``, and a run replaces it. The pages are for users: a few rows of each, no bounds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from benchmarks import plot
from benchmarks.child import ROOT
from benchmarks.figures import Row
from benchmarks.peers.figures import PEERS, SIDES, name_of
from benchmarks.report import shown, source

PAGE: Final = ROOT / "docs" / "performance.md"
PLOT: Final = PAGE.with_suffix(".svg")
README: Final = ROOT / "README.md"

HEADLINES: Final = {
    "reads a second at `QUORUM`": "peers.redis.get",
    "writes a second, on three replicas": "peers.redis.put",
    "one read of the local replica (`ONE`), in microseconds": "peers.redis.get.one.alone",
}
"""The rows of the README's table: what each is called, and the comparison that it shows."""

Rows = Mapping[str, Row]


def write(document: Mapping[str, Any], rows: Sequence[Row]) -> list[str]:
    """Put the figures in the place of those of an earlier run; returns the names of the files."""
    PAGE.write_text(page(PAGE.read_text("utf-8"), document, rows), "utf-8")
    if document["what"] not in ("all", "peers"):
        return [str(PAGE)]
    by_name = {row.name: row for row in rows}
    PLOT.write_text(drawn(by_name), "utf-8")
    README.write_text(readme(README.read_text("utf-8"), by_name), "utf-8")
    return [str(PAGE), str(PLOT), str(README)]


def page(text: str, document: Mapping[str, Any], rows: Sequence[Row]) -> str:
    """The page with these figures."""
    part = "peers" if document["what"] == "all" else document["what"]
    table = "\n".join(TABLES[part]({row.name: row for row in rows}))
    return _replaced(text, part, f"{table}\n\n{source(document)}\n")


def readme(text: str, rows: Rows) -> str:
    """The README with its headline figures; as it was if Redis was not measured."""
    if any(f"{name}.ratio" not in rows for name in HEADLINES.values()):
        return text
    lines = ((label, *_compared(rows, name)) for label, name in HEADLINES.items())
    table = "\n".join(_table(("", "dynamokv", "Redis", "times as fast"), lines))
    return _replaced(text, "headline", f"{table}\n")


def _compared(rows: Rows, prefix: str) -> tuple[str, str, str]:
    """Our median, the other store's, and how many times as fast the first is as the second."""
    ours, theirs = (rows[f"{prefix}.{side}"] for side in SIDES)
    ratio = ours.median / theirs.median
    is_duration = ours.figure.unit == "us"
    return shown(ours.median), shown(theirs.median), shown(1 / ratio if is_duration else ratio)


def _replaced(text: str, part: str, content: str) -> str:
    """The text with this content between the markers of one part."""
    start, end = f"<!-- {part} -->\n", "<!-- end -->"
    pattern = re.compile(re.escape(start) + ".*?" + re.escape(end), re.DOTALL)
    if len(pattern.findall(text)) != 1:
        raise ValueError(f"the page needs one {start.strip()} ... {end}")
    return pattern.sub(lambda _: f"{start}{content}{end}", text)


def _table(names: Sequence[str], lines: Iterable[Sequence[str]]) -> Iterator[str]:
    """The last three columns are numbers."""
    yield f"| {' | '.join(names)} |"
    yield "|---" * (len(names) - 3) + "|--:" * 3 + "|"
    for line in lines:
        yield f"| {' | '.join(line)} |"


def _peers(rows: Rows) -> Iterator[str]:
    def lines() -> Iterator[Sequence[str]]:
        for name, peer in PEERS.items():
            for duel in peer.duels:
                prefix = name_of(name, duel)
                if f"{prefix}.ratio" not in rows or not duel.on_page:
                    continue
                beside = f"{peer.title}, {peer.kept}" if duel is peer.duels[0] else ""
                unit = rows[f"{prefix}.ours"].figure.unit
                yield beside, f"{duel.label}, {unit}", *_compared(rows, prefix)

    return _table(("beside", "", "dynamokv", "the other", "times as fast"), lines())


def _latency(rows: Rows) -> Iterator[str]:
    columns = {"p50 of a get, ms": "get.p50", "p99": "get.p99", "p99 of a put": "put.p99"}
    lines = (
        (load, *(shown(rows[f"{prefix}.{name}"].median) for name in columns.values()))
        for load, prefix in (("an eighth", "latency.light"), ("half", "latency"))
    )
    return _table(("of what the ring sustains", *columns), lines)


def _storage(rows: Rows) -> Iterator[str]:
    kinds = {
        "put": "put, rows/s",
        "synced": "put of 64 rows, synced, rows/s",
        "random": "get of any row, rows/s",
        "hot": "get of 100 hot rows, rows/s",
        "scan": "scan, rows/s",
    }

    def lines() -> Iterator[Sequence[str]]:
        for kind, label in kinds.items():
            names = ("lsm.rate", "rocksdict.rate", "over_rocksdict")
            yield label, *(shown(rows[f"storage.1KB.{kind}.{name}"].median) for name in names)

    return _table(("", "lsm", "rocksdb", "times as fast"), lines())


TABLES: Final[dict[str, Callable[[Rows], Iterator[str]]]] = {
    "peers": _peers,
    "latency": _latency,
    "storage": _storage,
}


def drawn(rows: Rows) -> str:
    """Calls a second of every store, 64 at once."""
    places = [("dynamokv, three members", "redis", "ours")]
    places += [(peer.title, name, "theirs") for name, peer in PEERS.items() if name != "etcd"]
    places += [("the same with fsync", "etcd", "ours"), (PEERS["etcd"].title, "etcd", "theirs")]
    stores = {
        title: {
            call: rows[name].median
            for call in ("get", "put")
            if (name := f"peers.{peer}.{call}.{side}") in rows
        }
        for title, peer, side in places
    }
    bars = {title: calls for title, calls in stores.items() if calls}
    return plot.bars("Calls a second, 64 at once, values of 1 KB", bars)
