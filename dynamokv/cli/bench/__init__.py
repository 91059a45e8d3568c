"""``dynamokv bench``: YCSB's workloads, on a temporary ring or on a running one.

The load comes from *instances*: child processes that play the role of an application's processes.
On a running ring, they write only to a bucket with a random name. That bucket is cleared after the
instances have exited, so that none of them can write to it again. Its records also expire, in case
the command is killed.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import platform
import secrets
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dynamokv import Consistency, DynamoKVError, UsageError, __version__
from dynamokv.bench.child import ChildFailed
from dynamokv.bench.ycsb import CHECKSUM_BYTES, RECORD_BYTES, WORKLOADS
from dynamokv.cli import connection
from dynamokv.cli.bench import report
from dynamokv.cli.bench.instances import Benchmark, RingConfig
from dynamokv.cli.demo.process import cpu_count, exit_on_sigterm
from dynamokv.cli.text import ProgressBar, show

CLEAR_ATTEMPTS: Final = 3
"""How often the command tries to clear its bucket. After an error or a Ctrl-C, it tries again."""

_COUNTS: Final = (
    ("records", 1, 10_000, "records to load"),
    ("size", CHECKSUM_BYTES, RECORD_BYTES, "bytes of a record"),
    ("instances", 1, 3, "processes that call the ring; without RING, they are its members"),
    ("callers", 1, 16, "concurrent callers in each instance"),
)
"""The options that take a number, each as (name, minimum, default, help)."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("ring", metavar="RING", nargs="?", help=connection.RING)
    parser.add_argument(
        "--workloads",
        type=_workloads,
        default=list(WORKLOADS),
        metavar="LETTERS",
        help="A: half updates, B: 5%% updates, C: only reads, D: 5%% inserts and reads of the "
        "latest, E: 5%% inserts and short scans, F: half read-modify-writes (default: all)",
    )
    for name, least, default, text in _COUNTS:
        text += f" (default: {default})"
        parser.add_argument(
            f"--{name}", type=_at_least(least), default=default, metavar="N", help=text
        )
    parser.add_argument(
        "--duration",
        type=connection.seconds,
        default=1.5,
        help="length of each run, and of a workload's warm-up (default: 1.5s)",
    )
    parser.add_argument(
        "--rate",
        type=_at_least(1),
        action="append",
        metavar="N",
        help="calls a second of all instances together; repeat it for several runs (default: "
        "unlimited, and then 75%%, 50%% and 25%% of the rate reached)",
    )
    parser.add_argument(
        "--output",
        type=_directory,
        metavar="DIR",
        help="write bench.json there, and bench.html, whose plots need dynamokv[plot]",
    )
    connection.add_arguments(parser)


def run(arguments: argparse.Namespace) -> int:
    """Measure and report. The exit status is 1 if any call failed or read a wrong value."""
    if arguments.duration == math.inf:
        raise UsageError("--duration inf would never end the warm-up: pass a time, such as 5min")
    if arguments.output:
        arguments.output.mkdir(parents=True, exist_ok=True)
    bucket = f"dynamokv-bench-{secrets.token_hex(6)}"
    with exit_on_sigterm():
        if arguments.ring is None:
            if arguments.config or arguments.cluster or arguments.region or arguments.secret_file:
                raise UsageError("these options are for a running ring: pass its URL or '-' too")
            return _measure(arguments, None, bucket)
        with connection.connected(arguments, [arguments.ring]) as store:
            print(f"Writing to the temporary bucket {bucket}.", file=sys.stderr)
            try:
                return _measure(arguments, store.config, bucket)
            finally:
                _clear(store, bucket)


def _measure(arguments: argparse.Namespace, ring: RingConfig | None, bucket: str) -> int:
    code = ring.consistency if ring else Consistency.parse(arguments.consistency or "quorum")
    level = next((it.name.lower() for it in Consistency if it == code), code)
    started = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    with ProgressBar(sys.stderr) as bar:
        benchmark = Benchmark(arguments, bar)
        try:
            asyncio.run(benchmark.run(ring, bucket, level))
        except ChildFailed as error:
            raise DynamoKVError(f"the benchmark failed, because {error}") from error
    result = {
        "version": __version__,
        "started": started,
        "host": platform.node(),
        "system": f"{platform.system()} {platform.machine()}",
        "cpus": cpu_count(),
        "python": platform.python_version(),
        "ring": ring.cluster if ring else None,
        **benchmark.ring,
        "ttl": benchmark.ttl,
        "consistency": level,
        **{name: getattr(arguments, name) for name, *_ in _COUNTS},
        "runs": benchmark.runs,
        "missed": benchmark.total.missed,
        "errors": benchmark.total.error_lines(),
    }
    show(arguments, report.summary(result), result)
    if arguments.output:
        report.write(result, arguments.output)
    return 1 if benchmark.total.errors else 0


def _clear(store: connection.Store, bucket: str) -> None:
    for _ in range(CLEAR_ATTEMPTS):
        try:
            # The benchmark's own consistency level may miss keys, or need a member that is down.
            store.bucket(bucket, consistency="quorum").clear()
            return
        except (DynamoKVError, KeyboardInterrupt, SystemExit) as error:
            cause = repr(error)
    raise DynamoKVError(f"records remain after {cause}: call kv.bucket({bucket!r}).clear()")


def _directory(word: str) -> Path:
    if "://" in word:
        raise argparse.ArgumentTypeError("it needs the name of a directory, not a URL")
    return Path(word)


def _workloads(word: str) -> list[str]:
    letters = list(dict.fromkeys(word.upper().replace(",", "")))
    if not letters or not WORKLOADS.keys() >= set(letters):
        raise argparse.ArgumentTypeError(f"choose among {''.join(WORKLOADS)}, not {word!r}")
    return letters


def _at_least(least: int) -> Callable[[str], int]:
    def integer(word: str) -> int:
        if int(word) < least:
            raise argparse.ArgumentTypeError(f"it must be at least {least}, not {word}")
        return int(word)

    return integer
