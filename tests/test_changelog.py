"""The changelog is short and dated, and each of its releases can be installed."""

import re
import shutil
import subprocess

import pytest

import dynamokv
from tests.documents import ROOT

TEXT = (ROOT / "CHANGELOG.md").read_text("utf-8")


def test_each_release_stays_short():
    assert max(len(release.split()) for release in TEXT.split("\n## ")) <= 1400


def test_each_release_has_a_date_and_a_row_in_the_table_of_releases():
    headings = re.findall(r"^## (\d.*)$", TEXT, flags=re.MULTILINE)
    upgrading = (ROOT / "docs" / "operate" / "upgrading.md").read_text("utf-8")
    version = dynamokv.__version__
    assert "\n## Unreleased\n" in TEXT if "dev" in version else headings[0].startswith(version)
    for heading in headings:
        assert re.fullmatch(r"[\d.]+ - \d{4}-\d\d-\d\d", heading)
        assert f"\n| {heading.split()[0]} " in upgrading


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
