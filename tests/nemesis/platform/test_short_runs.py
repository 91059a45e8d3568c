"""Both commands, at a small size."""

import subprocess
import sys

import pytest

from tests.documents import ROOT
from tests.nemesis import machines
from tests.nemesis.platform.containers import TOOLS

pytestmark = pytest.mark.timeout(900)


def output_of(arguments, folder):
    if obstacle := machines.obstacle(TOOLS):
        pytest.skip(obstacle)
    command = [sys.executable, "-m", __package__, *arguments.split(), "--logs", folder]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.program
def test_a_scale_in_keeps_the_sessions_and_the_cache(tmp_path):
    output = output_of("scale-in --hosts 4 3 --megabytes 2 --sessions 50 --seed 1", tmp_path)
    assert "2 of 2 MB are still cached; 0 of " in output


@pytest.mark.chaos
def test_no_user_notices_random_operations(tmp_path):
    assert "read at the end" in output_of("operate --seconds 120 --hosts-max 6 --seed 1", tmp_path)
