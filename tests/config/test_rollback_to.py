"""The setting ``rollback_to`` names an earlier release."""

import pytest

from dynamokv import ConfigError, NodeConfig


@pytest.mark.parametrize("short", [0.3, 0.4, 0.5, 0.6, 0.7])
def test_the_five_releases_before_this_one_are_accepted(short):
    for value in (f"{short}.0", str(short), short):
        assert NodeConfig(rollback_to=value).rollback_to == f"{short}.0"


@pytest.mark.parametrize("value", ["0.2.0", "0.9.0", "yes", True])
def test_any_other_value_is_refused(value):
    with pytest.raises(ConfigError, match=r"rollback_to .*'0\.3\.0' or '0\.4\.0'"):
        NodeConfig(rollback_to=value)


def test_a_region_is_refused_beside_a_release_without_regions():
    assert NodeConfig(rollback_to="0.4.0", region="eu").region == "eu"
    with pytest.raises(ConfigError, match="region or rollback_to"):
        NodeConfig(rollback_to="0.3.0", region="eu")
