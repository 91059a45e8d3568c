"""How often a call releases the GIL. Beside a thread that computes, each release may cost a switch
interval, which is more than the rest of the call."""

import json
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from dynamokv.runtime.threads.event_loop import KEEPS_GIL
from tests.waiting import SECONDS

WRITE_THROUGH = "write_through" if hasattr(os, "RWF_DSYNC") else "_call"  # both in libc.py
GET = {
    "ThreadFuture.wait": 1,  # the caller, for its reply
    "Selector.poll": 3,  # its loop for the answer, and both loops for their next work
}
BOUNDS = {
    "get": GET,
    "encrypted get": GET,
    # A write to the log may wait for the disk.
    "put": GET | {"RealAppendFile.append": 2},
    "synced put": {
        "ThreadFuture.wait": 1,
        "Selector.poll": 5,  # both loops wait for their commit threads as well
        "_CommitThreadState._next_job": 2,  # each commit thread, unless the loop syncs
        WRITE_THROUGH: 2,
    },
}
WITHOUT_WRITE_THROUGH = {"RealAppendFile.append": 2, "RealAppendFile.sync": 2}


@pytest.mark.skipif(
    not (KEEPS_GIL and platform.libc_ver()[0] == "glibc" and shutil.which("cc")),
    reason="the counter needs our event loop, glibc and a C compiler",
)
def test_a_call_releases_the_gil_only_to_wait(tmp_path):
    counter, source = tmp_path / "releases.so", Path(__file__).with_name("releases.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", counter, source, "-ldl"], check=True)
    run = [sys.executable, "-m", "tests.cost.releases", tmp_path]
    environment = os.environ | {"LD_PRELOAD": str(counter)}
    found = json.loads(subprocess.check_output(run, env=environment, timeout=3 * SECONDS))
    assert found.keys() == BOUNDS.keys()
    for request, releases in found.items():
        assert releases.get("ThreadFuture.wait") == 1, "the counter notices no release"
        bounds = BOUNDS[request]
        if request == "synced put" and WRITE_THROUGH not in releases:
            bounds = bounds | WITHOUT_WRITE_THROUGH
        assert {name: n for name, n in releases.items() if n > bounds.get(name, 0)} == {}, request
