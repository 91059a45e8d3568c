"""The fixture ``old_release``: the oldest release whose rings are upgraded while they run."""

import shutil
import subprocess

import pytest

from tests.documents import ROOT
from tests.upgrade.releases import Release

COMMIT = "82914c1"


@pytest.fixture(scope="session")
def old_source(request, tmp_path_factory):
    """A folder with the package as it was at ``COMMIT``, or at the commit that a test passes."""
    commit = getattr(request, "param", COMMIT)
    if shutil.which("git") is None:
        pytest.skip(f"git is not installed, and the release {commit} comes from the history")
    git = ["git", "-C", ROOT]
    found = subprocess.run([*git, "cat-file", "-e", commit], capture_output=True, check=False)
    if found.returncode:
        pytest.skip(f"the commit {commit} is not in this checkout's history")
    folder = tmp_path_factory.mktemp("release")
    archive = folder / "source.zip"
    subprocess.run([*git, "archive", f"--output={archive}", commit, "dynamokv"], check=True)
    shutil.unpack_archive(archive, folder)
    return folder


@pytest.fixture
def old_release(old_source):
    """Has ``join`` and ``connect``, like the module ``dynamokv``."""
    with Release(old_source) as release:
        yield release
