"""Addresses: one spelling for each."""

from __future__ import annotations

import socket
from random import Random

import pytest

from dynamokv.config import NodeConfig
from dynamokv.errors import ConfigError
from dynamokv.util.addresses import is_loopback, spelled, split_address

SAME = [
    ("127.0.0.1:7401", ["localhost:7401", "LocalHost:7401", "localhost.:07401",
                        "[::ffff:127.0.0.1]:7401"]),
    ("host-1.example.org:7401", ["Host-1.Example.ORG:7401", "host-1.example.org.:7401"]),
    ("[::1]:7401", ["[0:0:0:0:0:0:0:1]:7401", "0:0:0:0:0:0:0:1:7401", "::1:7401"]),
    ("[2001:db8::a]:1", ["[2001:DB8:0:0::A]:1", "[2001:0db8::000a]:1"]),
    ("[fe80::1%eth0]:1", ["[FE80::1%eth0]:1"]),
]  # fmt: skip


@pytest.mark.parametrize(("one", "others"), SAME)
def test_one_spelling(one: str, others: list[str]) -> None:
    assert {spelled(address) for address in (one, *others)} == {one}


@pytest.mark.parametrize(
    "address",
    ["", ":1", "h", "h:", "h:x", "h:-1", "h:65536", "h:0", "h: 1", "a b:1", "10.0.0.256:1",
     "127.1:1", "[::1:1", "[h]:1", "::1", "fe80::1:", "h:1:2", "..:1", "a..b:1", "h:\u0661",
     "'h':1", "\0:1"],
)  # fmt: skip
def test_invalid_addresses_are_refused(address: str) -> None:
    with pytest.raises(ValueError, match=r"^must be 'host:port'"):
        spelled(address)


@pytest.mark.parametrize("address", ["tcp://10.0.0.1:7401", "http://10.0.0.1:7401/path"])
def test_a_scheme_is_named_with_the_address_behind_it(address: str) -> None:
    with pytest.raises(ValueError, match=r"without a scheme .* write 10\.0\.0\.1:7401$"):
        spelled(address)


@pytest.mark.slow
def test_canonical_addresses_are_stable_and_can_be_split() -> None:
    rng, taken = Random(5), 0
    for _ in range(20_000):
        host = "".join(rng.choices("aB.:[]1207-_%f /", k=rng.randrange(1, 6)))
        text = f"{host}:{rng.randrange(70_000)}"
        try:
            address = spelled(text, port_zero=True)
        except ValueError:
            continue
        taken += 1
        assert spelled(address, port_zero=True) == address
        host, port = split_address(address)
        assert address in (f"{host}:{port}", f"[{host}]:{port}")
    assert taken > 500


def test_loopback() -> None:
    for host in ("127.0.0.1", "127.9.9.9", "::1", "localhost"):
        assert is_loopback(host)
    for host in ("10.0.0.1", "127.999.0.1", "0.0.0.0", "::", "h", "127.a.example.org"):
        assert not is_loopback(host)


@pytest.mark.parametrize("host", ["0x0", "0.0x0", "[::%1]", socket.if_nameindex()[0][1]])
def test_a_host_that_only_binds_is_never_advertised(host):
    """Peers were told an address that led nowhere, or to themselves."""
    with pytest.raises(ConfigError, match="address"):
        NodeConfig(address=f"{host}:7401", insecure=True)
    with pytest.raises(ConfigError, match="advertise"):
        NodeConfig(advertise=f"{host}:7401")
