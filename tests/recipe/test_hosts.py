"""Hosts that are set up by the README come and go, and no user notices (``hosts.py``)."""

import subprocess
import sys

import pytest

from tests.documents import ROOT
from tests.nemesis import machines
from tests.recipe.sites import SITES


@pytest.mark.chaos
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("site", SITES)
def test_hosts_are_added_destroyed_and_replaced_under_requests(site, tmp_path):
    if obstacle := machines.obstacle():
        pytest.skip(obstacle)
    command = [*machines.UNSHARE, sys.executable, "-m", "tests.recipe.hosts", site, str(tmp_path)]
    assert subprocess.run(command, cwd=ROOT).returncode == 0, (
        f"the logs of the hosts are in {tmp_path}"
    )
