"""The setting ``rollback_to`` names the previous release."""

import pytest

from dynamokv import ConfigError, NodeConfig


@pytest.mark.parametrize("value", ["0.9.0", "0.9", 0.9, '"0.9.0"'])
def test_the_previous_release_is_accepted_as_people_type_it(value):
    assert NodeConfig(rollback_to=value).rollback_to == "0.9.0"


@pytest.mark.parametrize("value", ["0.8.0", "0.10.0", "yes", True])
def test_any_other_value_is_refused(value):
    with pytest.raises(ConfigError, match=r"rollback_to .*'0\.9\.0'"):
        NodeConfig(rollback_to=value)
