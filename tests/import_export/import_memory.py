"""Prints the peak memory of the command ``import`` for some rows, and for ten times as many.

python -m tests.import_export.import_memory ROWS [OPTION ...]
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import dynamokv

FILES: Final = {
    "dynamodb": ('{"Items": [', '{"id": {"N": "%d"}, "text": {"S": "%s"}}', ",", "]}"),
    "cassandra": ("id,text\n", "%d,%s", "\n", "\n"),
}

MEASURE: Final = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""
"""Runs in a small process, because a child's peak begins at the size of its parent."""


def content(format: str, rows: int) -> bytes:
    start, row, between, end = FILES[format]
    return (start + between.join(row % (it, "x" * 300) for it in range(rows)) + end).encode()


def main(rows: str, *options: str) -> None:
    for format in FILES:
        for count in (int(rows), 10 * int(rows)):
            with tempfile.TemporaryDirectory() as folder, dynamokv.join() as kv:
                (path := Path(folder, "table")).write_bytes(content(format, count))
                command = [sys.executable, "-m", "dynamokv", "import", kv.address, str(path)]
                command += ["--format", format, "--key-column", "id", *options]
                peak = int(subprocess.check_output([sys.executable, "-c", MEASURE, *command]))
            unit = 1 << (20 if sys.platform == "darwin" else 10)
            print(f"{format}: {count:,} rows, {peak / unit:.1f} MiB", flush=True)  # noqa: T201


if __name__ == "__main__":
    main(*sys.argv[1:])
