"""CPU time of a put with a context, and a general get, as a ratio to another revision.

    python -m tests.cost.general_path REVISION_OR_FOLDER

One member runs in memory, and its peers are mocked. After each event it is asked for its next
deadline, which is the most that a runtime does. Each tree runs in its own process, and the two take
short turns, so that the machine's load affects both alike. This file also runs in the other tree,
so it imports only what earlier releases have.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any, Final

from benchmarks.micro import samples
from dynamokv.wire import messages as m
from tests.cost.member import Still

ROOT: Final = Path(__file__).resolve().parents[2]
TURNS: Final = 200
REQUESTS_PER_TURN: Final = 20

_PEERS: Final = samples.NODES[1:]
_MATCH: Final = vars(m).get("DigestMatch") or vars(m)["Same"]


def _member() -> Any:
    """A member that has settled: its peers are healthy, and it has no Merkle tree to build."""
    core = samples.node(0, clock=Still())[0]
    core.state.trees.unknown.clear()
    peers: Any = getattr(core.state, "peers", core.state)
    peers.returned.clear()
    peers.slow.clear()
    return core


def put_with_context() -> Callable[[], bool]:
    """Returns a function that replaces a version, as a read-modify-write does."""
    core = _member()

    def put(request: m.PutRequest) -> tuple[Any, Any]:
        write, replies = core.request(1, request)[0], []
        core.next_deadline()
        core.step(write.then)
        core.next_deadline()
        for peer in _PEERS:
            replies += core.receive(peer, m.Replicated(write.then.id))
            core.next_deadline()
        return write, replies[0].message

    write, done = put(samples.put_request())
    core.state.reader.rows.update(write.rows)
    request = samples.put_request()._replace(contexts=done.contexts)
    return lambda: not put(request)[1].errors


def general_get() -> Callable[[], bool]:
    """Returns a function that reads from a quorum, with the fast path switched off."""
    core, request = _member(), samples.get_request()
    core.state.settings = core.state.settings._replace(fast_path=False)
    core.receive(_PEERS[0], m.StatusRequest(1, 1, samples.BUDGET_MS))  # it notices the setting

    def get() -> bool:
        [ask] = core.request(1, request)
        core.next_deadline()
        [reply] = core.receive(ask.peer, _MATCH(ask.message.id))
        core.next_deadline()
        return type(reply.message) is m.GetDone

    return get


REQUESTS: Final = {"put with a context": put_with_context, "get on the general path": general_get}


def _take_turns() -> None:
    """For each name on the standard input, write that request's microseconds of CPU."""
    requests = {name: make() for name, make in REQUESTS.items()}
    for line in sys.stdin:
        request, began = requests[line.strip()], time.process_time()
        for _ in range(REQUESTS_PER_TURN):
            assert request(), "it was not done"
        sys.stdout.write(f"{(time.process_time() - began) / REQUESTS_PER_TURN * 1e6}\n")


def _start(tree: Path) -> subprocess.Popen[str]:
    command, pipe = [sys.executable, "-uP", __file__, "--turns"], subprocess.PIPE
    env = os.environ | {"PYTHONPATH": str(tree), "PYTHONDONTWRITEBYTECODE": "1"}
    return subprocess.Popen(command, env=env, stdin=pipe, stdout=pipe, text=True, bufsize=1)


def _turn(process: Any, name: str) -> float:
    process.stdin.write(f"{name}\n")
    return float(process.stdout.readline())


def compare(other: Path) -> None:
    with _start(ROOT) as ours, _start(other) as theirs:
        for name in REQUESTS:
            turns = [(_turn(ours, name), _turn(theirs, name)) for _ in range(TURNS)]
            ratio = median(mine / its for mine, its in turns)
            here, there = map(median, zip(*turns, strict=True))
            sys.stdout.write(f"{name}: {ratio:.2f} ({here:.0f} µs against {there:.0f})\n")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    elif sys.argv[1] == "--turns":
        _take_turns()
    elif Path(sys.argv[1], "dynamokv").is_dir():
        compare(Path(sys.argv[1]))
    else:
        with tempfile.TemporaryDirectory() as folder:
            archive = subprocess.check_output(["git", "archive", sys.argv[1]], cwd=ROOT)
            subprocess.run(["tar", "-xC", folder], input=archive, check=True)
            compare(Path(folder))
