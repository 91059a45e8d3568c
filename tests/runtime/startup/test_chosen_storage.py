"""A member that is more than a trial keeps its data on a disk, unless it asks for memory."""

import pytest

import dynamokv
from dynamokv.config import NodeConfig, require_chosen_storage
from tests.advice.following import named
from tests.support.ports import free_addresses

SECRET = dynamokv.new_secret()


@pytest.mark.parametrize(
    "settings",
    [
        {"secret": SECRET},
        {"address": "192.0.2.1:7401", "insecure": True},
        {"seeds": "192.0.2.1", "insecure": True},
        {"address": "0.0.0.0:7401", "advertise": "192.0.2.1:7401", "insecure": True},
    ],
)
def test_a_deployment_needs_a_directory_or_asks_for_memory(settings, tmp_path):
    """A ring whose author had forgotten ``data_dir`` was healthy and empty after a deploy."""
    with pytest.raises(dynamokv.ConfigError, match="data_dir"):
        require_chosen_storage(NodeConfig(**settings))
    for choice in ({"data_dir": tmp_path}, {"engine": "memory"}, {"memory_bytes_max": "64MiB"}):
        require_chosen_storage(NodeConfig(**settings, **choice))


@pytest.mark.parametrize(
    "settings", [{}, {"address": "localhost:7401"}, {"seeds": "127.0.0.1"}, {"insecure": True}]
)
def test_a_trial_on_loopback_needs_neither(settings):
    require_chosen_storage(NodeConfig(**settings))


@pytest.mark.parametrize("shared", [False, True])
def test_the_start_is_refused_and_each_named_cure_works(shared, tmp_path):
    settings = {"secret": SECRET, "shared": shared, "partitions": 8}
    [address] = free_addresses(1)
    with pytest.raises(dynamokv.ConfigError) as refusal:
        dynamokv.join(address, **settings)
    for cure in ({"data_dir": tmp_path}, {"engine": "memory"}):
        with dynamokv.join(address, **settings, **named(str(refusal.value), **cure)) as kv:
            kv.put("key", 1)
            assert kv.get("key") == 1
