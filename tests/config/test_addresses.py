"""The default port, and which members find their own address."""

from __future__ import annotations

import copy

import pytest

import dynamokv
from dynamokv import ClientConfig, ConfigError, NodeConfig
from dynamokv.config import client_of, ring_addresses

SECRET = {"secret_file": "ring.secret"}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("10.0.0.1,KV.test.,kv:1", ("10.0.0.1:7401", "kv.test:7401", "kv:1")),
        ("[fd00::1]", ("[fd00::1]:7401",)),
        ("[fd00::1],[fd00::2]", ("[fd00::1]:7401", "[fd00::2]:7401")),
        ('["[fd00::1]", "db"]', ("[fd00::1]:7401", "db:7401")),
        ("[db:1]", ("db:1",)),
    ],
)
def test_the_port_is_7401_unless_given(text, found):
    assert NodeConfig(seeds=text, **SECRET).seeds == found
    assert ClientConfig(nodes=text).nodes == found
    own = NodeConfig(address="0.0.0.0", advertise="kv", **SECRET)
    assert (own.address, own.advertise) == ("0.0.0.0:7401", "kv:7401")


@pytest.mark.parametrize("text", ["7401", "10.0.0", "fd00::1", "kv:"])
def test_other_texts_are_no_hosts(text):
    with pytest.raises(ConfigError, match="host:port"):
        NodeConfig(seeds=text, **SECRET)


@pytest.mark.parametrize(
    ("settings", "address"),
    [
        ({"seeds": "10.0.0.1,10.0.0.2", **SECRET}, "auto:7401"),
        ({"seeds": iter(["kv"]), "insecure": True}, "auto:7401"),
        ({"seeds": "kv:7500", **SECRET}, "auto:0"),
        ({"seeds": "localhost"}, "auto:7401"),
        ({"seeds": "127.0.0.1:7401", **SECRET}, "127.0.0.1:0"),
        ({"seeds": "10.0.0.1:7401"}, "127.0.0.1:0"),
        ({"seeds": "kv", "address": "127.0.0.1:0", **SECRET}, "127.0.0.1:0"),
        (SECRET, "127.0.0.1:0"),
    ],
)
def test_which_members_find_their_address(settings, address):
    config = NodeConfig.load(NodeConfig(), **settings)
    assert config.address == address
    assert NodeConfig.load(copy.deepcopy(config), weight=2).address == address


def test_seeds_on_the_network_need_a_secret(monkeypatch):
    monkeypatch.setenv("DYNAMOKV_SEEDS", "10.0.0.1,10.0.0.2")
    with pytest.raises(ConfigError, match=r"DYNAMOKV_SEEDS.*secret_file"):
        NodeConfig.load()
    monkeypatch.setenv("DYNAMOKV_SECRET_FILE", "ring.secret")
    monkeypatch.setenv("DYNAMOKV_ADDRESS", "auto")
    assert NodeConfig.load().address == "auto:7401"
    assert ring_addresses() == ("10.0.0.1:7401", "10.0.0.2:7401")


def test_no_address_is_found_without_seeds():
    with pytest.raises(ConfigError, match="needs seeds"):
        NodeConfig(address="auto")


def test_a_url_is_also_enough_for_a_client():
    member = dynamokv.from_url("dynamokv:///ring?seeds=a,b&secret_file=/s&cluster=shop").config
    assert client_of(member) == ClientConfig(nodes="a,b", secret_file="/s", cluster="shop")
