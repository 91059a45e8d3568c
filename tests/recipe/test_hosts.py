"""Hosts that are set up by the recipes come and go, and no user notices (``hosts.py``)."""

import subprocess
import sys

import pytest

from tests.documents import ROOT
from tests.nemesis import machines
from tests.recipe.sites import SITES


def play(program, *arguments, tmp_path):
    if obstacle := machines.obstacle(machines.TOOLS.keys() - {"nft"}):
        pytest.skip(obstacle)
    command = [
        *machines.UNSHARE,
        sys.executable,
        "-m",
        f"tests.recipe.{program}",
        *arguments,
        str(tmp_path),
    ]
    assert subprocess.run(command, cwd=ROOT).returncode == 0, (
        f"the logs of the hosts are in {tmp_path}"
    )


@pytest.mark.chaos
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("site", SITES)
def test_hosts_are_added_destroyed_and_replaced_under_requests(site, tmp_path):
    play("hosts", site, tmp_path=tmp_path)


@pytest.mark.chaos
@pytest.mark.timeout(600)
@pytest.mark.parametrize("first", ["old", "new"])
@pytest.mark.parametrize("sizes", ["1,2,3", "1,3"])
def test_a_site_grows_with_its_logins(sizes, first, tmp_path):
    play("growth", sizes, first, tmp_path=tmp_path)
