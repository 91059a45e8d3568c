"""What the simulation assumes of each earlier release is true of its code."""

import pytest

from dynamokv.wire.messages.features import RELEASES
from tests.simulation.campaign.earlier_releases import LAST_TAGS

COMMITS = {
    "0.1.0": "82914c1",
    "0.2.0": "194ed81",
    "0.3.0": "eddd5240",
    "0.4.0": "a8c0bafc",
    "0.5.0": "2b447205",
    "0.6.0": "54eef91f",
    "0.7.0": "39f6115b",
    "0.8.0": "a995271e",
}

PROGRAM = """
import sys
from dynamokv.wire.schema import TAG_OF

modules = [it for name, it in sys.modules.items() if name.startswith("dynamokv.wire")]
print([max(TAG_OF.values()), max(getattr(it, "FEATURE_LEVEL", 0) for it in modules)])
"""


@pytest.mark.chaos
@pytest.mark.parametrize(
    ("old_source", "release"), [(COMMITS[it], it) for it in LAST_TAGS], indirect=["old_source"]
)
def test_a_release_has_its_last_tag_and_its_level(old_release, release):
    assert old_release.run(PROGRAM) == [LAST_TAGS[release], RELEASES.get(release, 0)]
