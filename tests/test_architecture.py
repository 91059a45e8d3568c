"""The architecture page shows the folders that there are, and names files that exist."""

import re

from tests.documents import ROOT

PACKAGE = ROOT / "dynamokv"
PAGE = (ROOT / "docs" / "internals" / "architecture.md").read_text("utf-8")


def test_the_picture_shows_every_folder_of_the_package_its_api_and_its_core():
    picture = PAGE.split("```")[1]
    patterns = "*/__init__.py", "api/*/__init__.py", "protocol/*/__init__.py"
    folders = {it.parent.name for pattern in patterns for it in PACKAGE.glob(pattern)}
    assert set(re.findall(r"(\w+)/(?!O)", picture)) == folders


def test_the_files_in_its_tables_exist():
    rows = "\n".join(line for line in PAGE.splitlines() if line.startswith("|"))
    paths = re.findall(r"`(?:dynamokv/)?(\w+/[^`]*)`", rows)
    assert len(paths) > 20
    assert [path for path in paths if not (PACKAGE / path).exists()] == []
