"""The changelog is dated and in order, and each of its releases can be installed."""

import re
import shutil
import subprocess

import pytest

import dynamokv
from tests.documents import ROOT

TEXT = (ROOT / "CHANGELOG.md").read_text("utf-8")
RELEASES = re.findall(r"^## (\d\S*)(.*)$", TEXT, flags=re.MULTILINE)
"""The version in each heading, and the rest of that heading."""


def numbers_of(version):
    """As text, 0.10.0 would sort before 0.9.0. A suffix such as ``.dev0`` is left out."""
    return tuple(map(int, version.split(".")[:3]))


def released():
    """All sections but the first, if that is unreleased."""
    return RELEASES[1:] if RELEASES[0][1] == " - unreleased" else RELEASES


def test_the_newest_release_comes_first():
    versions = [numbers_of(version) for version, _ in RELEASES]
    assert versions == sorted(set(versions), reverse=True)


def test_the_package_has_the_version_of_the_last_release_or_of_the_next():
    newest = {numbers_of(version) for version, _ in (RELEASES[0], released()[0])}
    assert numbers_of(dynamokv.__version__) in newest


def test_each_release_has_a_date_and_a_row_in_the_table_of_releases():
    upgrading = (ROOT / "docs" / "operate" / "upgrading.md").read_text("utf-8")
    for version, rest in released():
        assert re.fullmatch(r" - \d{4}-\d\d-\d\d", rest), version
        assert f"\n| {version} " in upgrading


def test_the_page_on_installing_names_the_wheel_of_this_version():
    page = (ROOT / "docs" / "installation.md").read_text("utf-8")
    assert re.findall(r"dynamokv-(.*)-py3-none-any.whl", page) == [dynamokv.__version__]


def test_each_commit_in_the_table_of_releases_has_its_version():
    upgrading = (ROOT / "docs" / "operate" / "upgrading.md").read_text("utf-8")
    rows = re.findall(r"^\| ([\d.]+) \| `(\w+)` \|$", upgrading, flags=re.MULTILINE)
    assert len(rows) >= 8
    for version, commit in rows:
        search = ["git", "grep", "-qF", f'"{version}"', commit, "--", "pyproject.toml", "dynamokv"]
        if not shutil.which("git") or (status := subprocess.call(search, cwd=ROOT)) == 128:
            pytest.skip(f"the commit {commit} is not in this checkout's history")
        assert status == 0, f"{commit} is not release {version}"
