"""The fixture ``old_release``: the oldest release whose rings are upgraded while they run."""

import shutil
import subprocess

import pytest

from tests.documents import ROOT
from tests.upgrade.releases import Release

COMMIT = "82914c1"


@pytest.fixture(scope="session")
def old_source(tmp_path_factory):
    """A folder with the package as it was at ``COMMIT``."""
    if shutil.which("git") is None:
        pytest.skip(f"git is not installed, and the release {COMMIT} comes from the history")
    git = ["git", "-C", ROOT]
    found = subprocess.run([*git, "cat-file", "-e", COMMIT], capture_output=True, check=False)
    if found.returncode:
        pytest.skip(f"the commit {COMMIT} is not in this checkout's history")
    folder = tmp_path_factory.mktemp("release")
    archive = folder / "source.zip"
    subprocess.run([*git, "archive", f"--output={archive}", COMMIT, "dynamokv"], check=True)
    shutil.unpack_archive(archive, folder)
    return folder


@pytest.fixture
def old_release(old_source):
    """Has ``join`` and ``connect``, like the module ``dynamokv``."""
    with Release(old_source) as release:
        yield release
