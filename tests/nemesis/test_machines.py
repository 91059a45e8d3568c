"""The faults that the nemesis causes are real, and it says why it cannot run."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.documents import run_python
from tests.nemesis import machines
from tests.nemesis.__main__ import main
from tests.nemesis.ring import ROOT

TRIAL = """
import errno, subprocess, sys
from tests.nemesis import machines

one, two = machines.in_namespaces(["one", "two"])

def reaches(sender, receiver):
    # No process listens: a refusal is an answer.
    code = f"import socket; socket.create_connection({receiver.host, receiver.port}, 1)"
    done = subprocess.run([*sender.enter, sys.executable, "-c", code], capture_output=True)
    return b"ConnectionRefusedError" in done.stderr

with machines.dropping(two, [one], only_their_connections=True):
    print(reaches(one, two), reaches(two, one))
with machines.dropping(two, [one]):
    print(reaches(two, one))
print(reaches(one, two))
with machines.filled(one):
    try:
        (one.disk / "file").write_text("x")
    except OSError as error:
        print(errno.errorcode[error.errno])
print((one.disk / "file").write_text("x"))
"""


@pytest.mark.chaos
def test_cuts_and_full_disks_take_effect_and_are_repaired():
    if obstacle := machines.obstacle():
        pytest.skip(obstacle)
    command = [*machines.UNSHARE, sys.executable, "-c", TRIAL]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.stdout.split() == ["False", "True", "False", "True", "ENOSPC", "1"], done.stderr


@pytest.mark.slow
def test_clock_offset_reaches_the_store(tmp_path):
    code = """
import time
from tests.nemesis.clock import set_clocks
before = time.time()
set_clocks(86_400, phase=0)
from dynamokv.runtime.system import clocks
print(round((clocks.time_ns() / 1e9 - before) / 86_400))
"""
    assert run_python("-c", code, cwd=tmp_path).stdout == "1\n"


@pytest.mark.skipif(sys.platform != "linux", reason="other systems are refused first")
@pytest.mark.parametrize(("user", "cure"), [(1000, "sudo"), (0, "iproute2 and nftables")])
def test_missing_root_or_tools_are_named(user, cure, monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main([]) == 2
    assert cure in capsys.readouterr().err
