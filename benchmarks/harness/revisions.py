"""Another git revision of dynamokv, to be measured by today's benchmarks and interpreter.

Such a benchmark may use only those names of dynamokv that both revisions have, or that
``NAMES_IN_0_5`` and ``NAMES_IN_0_4`` translate.
"""

from __future__ import annotations

import compileall
import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from benchmarks.harness.figures import progress
from dynamokv.bench.child import ROOT

NAMES_IN_0_8: Final = {
    "dynamokv.api.serializers.values": "dynamokv.api.values",
    "dynamokv.bulk": "dynamokv.backup",
    "dynamokv.records": "dynamokv.wire.stored",
    "dynamokv/records/": "dynamokv/wire/stored/",
}
"""The internal names that workloads use, and what release 0.8 and earlier ones call them."""

NAMES_IN_0_7: Final = {"holder.holder": "holder", "lender.lender": "lender"}
"""The internal names that workloads use, and what release 0.7 and earlier ones call them."""

NAMES_IN_0_5: Final = {
    "dynamokv.protocol.extensions.state": "dynamokv.protocol.node_state",
    "ExtendedState": "NodeState",
    # Their stores have no working set.
    ", WholeStore, WorkingSet": "",
    "WholeStore()": "None",
}
"""The internal names that workloads use, and what release 0.5 and earlier ones call them."""

NAMES_IN_0_4: Final = {
    "dynamokv.protocol.base": "dynamokv.protocol",
    "dynamokv.protocol.extensions.eviction": "dynamokv.protocol.eviction",
    "dynamokv.protocol.extensions.leases": "dynamokv.protocol.read_leases",
    "dynamokv.protocol.membership.failure_detector": "dynamokv.protocol.failure_detector",
    "dynamokv.protocol.replica.trees": "dynamokv.protocol.stored.trees",
    "dynamokv.protocol.router import RequestRouter": (
        "dynamokv.protocol.node import MemberNode as RequestRouter"
    ),
    "dynamokv.wire.messages import loans": "dynamokv.wire import loans",
    "dynamokv.wire.messages import probes": "dynamokv.wire import probes",
    "dynamokv.wire.messages.": "dynamokv.wire.",
    "dynamokv.wire.stored": "dynamokv.wire",
    "state.peers.": "state.",
    "state.ring.": "state.",
    "m.DigestMatch": "m.Same",
    # The workload ``timeline`` names messages in strings.
    '"Accept': '"Propose',
    '"SubmittedAccept': '"Proposal',
}
"""The internal names that workloads use, and what release 0.4 and earlier ones call them."""


def exists(revision: str) -> bool:
    """Whether git is installed, and finds the package in this revision of the checkout."""
    if revision.startswith("-") or not shutil.which("git"):
        return False
    command = ["git", "cat-file", "-e", f"{revision}:dynamokv"]
    return subprocess.call(command, cwd=ROOT, stderr=subprocess.DEVNULL) == 0


@contextlib.contextmanager
def unpacked(revision: str) -> Iterator[Path]:
    """A temporary folder with the revision's package and today's benchmarks, for ``Processes``."""
    progress(f"unpacking {revision}")
    with tempfile.TemporaryDirectory("", "dynamokv-bench-") as folder:
        root, archive = Path(folder), Path(folder, "source.zip")
        command = ["git", "archive", "-0", f"--output={archive}", revision, "dynamokv"]
        subprocess.run(command, cwd=ROOT, check=True)
        shutil.unpack_archive(archive, root)
        shutil.copytree(ROOT / "benchmarks", root / "benchmarks")
        shutil.copytree(ROOT / "dynamokv/bench", root / "dynamokv/bench", dirs_exist_ok=True)
        if not (root / "dynamokv/records").exists():
            _use_names(NAMES_IN_0_8, root / "benchmarks")
        if not (root / "dynamokv/protocol/extensions/leases/holder").exists():
            _use_names(NAMES_IN_0_7, root / "benchmarks")
        if not (root / "dynamokv/protocol/extensions/state.py").exists():
            _use_names(NAMES_IN_0_5, root / "benchmarks")
        if not (root / "dynamokv/protocol/base").exists():
            _use_names(NAMES_IN_0_4, root / "benchmarks")
        compileall.compile_dir(root, quiet=1)  # Otherwise each child might compile it.
        yield root


def _use_names(names: dict[str, str], folder: Path) -> None:
    for path in *folder.glob("workloads/**/*.py"), *folder.glob("micro/**/*.py"):
        text = path.read_text("utf-8")
        for name, earlier in names.items():
            text = text.replace(name, earlier)
        path.write_text(text, "utf-8")
