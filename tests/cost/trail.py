"""``python -m tests.cost.trail [--show] [REVISION]``: how often a reader changes file, who follows
one blocking put through its coordinator.

Three members run in three processes, with sockets, fsync and the default settings. The *trail* of a
put lists the functions of the package that any thread of the coordinator's process enters, until
the put returns. A *change of file* is a function in another file than the one before it. Returns
are not listed, and neither is generated code.

A put needs the acknowledgement of one other member. The second one, gossip or a timer may happen to
come before it returns. So only puts with exactly one frame and no timer are compared, each of a new
key, and the one with the median number of changes is reported.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from types import CodeType, FrameType
from typing import Any, Final

import dynamokv
from benchmarks.harness.revisions import unpacked

PUTS: Final = 21
WARM_UP_PUTS: Final = 50
ATTEMPTS_MAX: Final = 2000

REST_SECONDS: Final = 0.01
"""Between two puts, so that no trail has the late acknowledgement of the put before it."""

_PACKAGE: Final = f"{Path(dynamokv.__file__).parent}/"

_TIMERS: Final = "runtime/threads/timers.py"

_PEER: Final = """
import sys, dynamokv
with dynamokv.join(data_dir=sys.argv[1], seeds=[sys.argv[2]]):
    print(flush=True)
    sys.stdin.read()
"""

Trail = list[tuple[str, list[str]]]
"""Each visit to a file, with the functions that were entered there."""


def trail_of(entered: list[CodeType]) -> Trail:
    ours = [
        (code.co_filename.removeprefix(_PACKAGE), code.co_qualname)
        for code in entered
        if code.co_filename.startswith(_PACKAGE)
    ]
    return [(file, [name for _, name in visit]) for file, visit in groupby(ours, itemgetter(0))]


def trace_puts() -> list[Trail]:
    entered: list[CodeType] = []

    def profile(frame: FrameType, event: str, _: Any) -> None:
        if event == "call":
            entered.append(frame.f_code)

    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        threading.setprofile(profile)
        kv = stack.enter_context(dynamokv.join(data_dir=f"{folder}/a"))
        for name in "bc":
            command = [sys.executable, "-c", _PEER, f"{folder}/{name}", kv.address]
            peer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(peer).stdout.readline()
            stack.callback(peer.kill)
        sys.setprofile(profile)
        trails = []
        for number in range(ATTEMPTS_MAX):
            threading.Event().wait(REST_SECONDS)
            entered.clear()
            kv.put(f"key {number}", b"value")
            trail = trail_of(entered.copy())
            frames = sum(names.count("Executor.on_frame") for _, names in trail)
            if number >= WARM_UP_PUTS and frames == 1 and _TIMERS not in dict(trail):
                trails.append(trail)
            if len(trails) == PUTS:
                return trails
        sys.exit(f"only {len(trails)} puts were undisturbed: try again on an idle machine")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("revision", nargs="?", help="of git; default: the files as they are")
    parser.add_argument("--show", action="store_true", help="also print the trail")
    options = parser.parse_args()
    if options.revision:
        with unpacked(options.revision) as root:
            command = [sys.executable, "-P", __file__, *["--show"] * options.show]
            sys.exit(subprocess.call(command, cwd=root, env=os.environ | {"PYTHONPATH": str(root)}))
    trails = sorted(trace_puts(), key=len)
    lower, median, upper = (trails[PUTS * quarter // 4] for quarter in (1, 2, 3))
    if options.show:
        sys.stdout.writelines(f"{file}: {', '.join(names)}\n" for file, names in median)
    sys.stdout.write(
        f"{len(dict(median))} files, {len(median) - 1} changes of file "
        f"(quartiles: {len(lower) - 1} and {len(upper) - 1})\n"
    )


if __name__ == "__main__":
    main()
