"""The changelog is short and dated, and each of its releases can be installed."""

import re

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
