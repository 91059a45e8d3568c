"""pyright agrees with what ``typed_program.py`` asserts. ``make check`` asks mypy."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import needs

pytestmark = pytest.mark.program

PROGRAM = Path(__file__).with_name("typed_program.py")


@needs.program("node")
@pytest.mark.timeout(300)
def test_pyright_finds_the_types_and_the_mistakes(tmp_path):
    shutil.copy(PROGRAM, tmp_path)
    settings = {
        "extraPaths": [str(PROGRAM.parents[2])],
        "typeCheckingMode": "strict",
        "reportUnnecessaryTypeIgnoreComment": "error",
    }
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    # With --outputjson, the launcher does not look for a newer release.
    command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable]
    run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    report = json.loads(run.stdout)
    assert report["generalDiagnostics"] == []
    assert report["summary"]["filesAnalyzed"] == 1
