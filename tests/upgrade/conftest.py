"""The fixtures ``old`` and ``new``: an earlier release, and this checkout."""

import shutil
import subprocess
from contextlib import ExitStack
from functools import cache

import pytest

from tests.documents import ROOT
from tests.upgrade.releases import COMMITS, PREVIOUS, Release


@pytest.fixture(scope="session")
def source_of(tmp_path_factory):
    """A function that gives the folder with the package of a release."""

    @cache
    def unpack(name):
        git, commit = ["git", "-C", ROOT], COMMITS[name]
        if shutil.which("git") is None:
            pytest.skip(f"git is not installed, and the release {name} comes from the history")
        found = subprocess.run([*git, "cat-file", "-e", commit], capture_output=True, check=False)
        if found.returncode:
            pytest.skip(f"the commit {commit} is not in this checkout's history")
        folder = tmp_path_factory.mktemp("release")
        archive = folder / "source.zip"
        words = [*git, "archive", "-0", f"--output={archive}", commit, "dynamokv"]
        subprocess.run(words, check=True)
        shutil.unpack_archive(archive, folder)
        return folder

    return unpack


@pytest.fixture
def release(source_of):
    """A function that gives the ``Release`` with a name. Its processes end with the test."""
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(Release(source_of(name), name))


@pytest.fixture
def old(request, release):
    """The previous release, or the one that ``cases.releases`` names."""
    return release(getattr(request, "param", PREVIOUS))


@pytest.fixture
def new():
    with Release(ROOT) as checkout:
        yield checkout
