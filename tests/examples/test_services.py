"""The other services. Each checks its own statements, here with few partitions."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from tests.documents import ROOT, run_python
from tests.support.small_rings import PARTITIONS

pytest.importorskip("uvicorn")
pytest.importorskip("flask")

FOLDER: Final = Path(__file__).resolve().parents[2] / "examples"
FEWER: Final = "demo.PEOPLE, demo.THINK_SECONDS, demo.WORKERS = 20, 0.4, 2"
"""People and workers than in ``make examples``, for as many requests a second."""

RUNS: Final = {
    "sessions": ("-c", f"import demo; {FEWER}; demo.main()"),
    "flags": ("-m", "demo"),
}
"""What Python is told."""


@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("name", "last"), [("sessions", "and each stayed logged in"), ("flags", "the limiter")]
)
@pytest.mark.program
def test_a_service_keeps_its_word(name: str, last: str, tmp_path: Path) -> None:
    environment = {
        "DYNAMOKV_PARTITIONS": PARTITIONS,
        "PYTHONPATH": f"{ROOT}:{FOLDER / name}",
        "TMPDIR": str(tmp_path),
    }
    run = run_python(*RUNS[name], cwd=tmp_path, **environment)
    assert run.returncode == 0, run.stdout + run.stderr
    assert last in run.stdout.splitlines()[-1]
    assert not [path for path in tmp_path.iterdir() if not path.name.startswith("dynamokv-")]
