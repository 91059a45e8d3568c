"""pytest as users run it: in a process of its own, with dynamokv's plug-in found by its entry
point."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path

from tests.documents import ROOT, run_python

# Other plug-ins take longer to load than these tests take.
OTHERS = (
    "asyncio",
    "anyio",
    "benchmark",
    "hypothesispytest",
    "timeout",
    "xdist",
    "xdist.looponfail",
)
OPTIONS = "--strict-markers -p no:cacheprovider " + " ".join(f"-p no:{name}" for name in OTHERS)
METADATA = "Metadata-Version: 2.1\nName: dynamokv\nVersion: 0\n"


def run_pytest(*arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    """Run tests. The entry point is what pyproject.toml says, also where it is not installed."""
    (cwd / "pytest.ini").write_text(f"[pytest]\naddopts = {OPTIONS}\n")
    site = str(installed(cwd))
    return run_python("-m", "pytest", *arguments, cwd=cwd, PYTHONPATH=f"{ROOT}:{site}")


def installed(folder: Path) -> Path:
    """A folder for ``sys.path`` in which dynamokv is installed, as far as metadata goes."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    lines = ["[pytest11]"]
    lines += [f"{name} = {target}" for name, target in project["entry-points"]["pytest11"].items()]
    metadata = folder / "site" / "dynamokv-0.dist-info"
    metadata.mkdir(parents=True, exist_ok=True)
    (metadata / "entry_points.txt").write_text("\n".join(lines))
    (metadata / "METADATA").write_text(METADATA)
    return metadata.parent
