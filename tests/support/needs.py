"""Marks that skip a test where the machine lacks what it needs: ``@needs.proc``."""

import multiprocessing
import os
import shutil
import socket
import sys
from pathlib import Path

import pytest


def _can_bind(host: str) -> bool:
    try:
        socket.create_server((host, 0)).close()
    except OSError:
        return False
    return True


def _has_semaphores() -> bool:
    try:
        multiprocessing.get_context("fork").Lock()
    except ImportError, OSError:
        return False
    return True


def _unless(is_here: object, what: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not is_here, reason=f"needs {what}")


def program(name: str) -> pytest.MarkDecorator:
    return _unless(shutil.which(name), f"the program {name}")


linux = _unless(sys.platform == "linux", "Linux")
proc = _unless(Path("/proc/self/stat").exists(), "Linux's /proc")
loopback_addresses = _unless(_can_bind("127.0.0.2"), "loopback addresses besides 127.0.0.1")
root = _unless(os.geteuid() == 0, "root")
semaphores = _unless(_has_semaphores(), "named semaphores, which Linux keeps in /dev/shm")
