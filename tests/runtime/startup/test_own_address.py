"""A member finds its own address from its seeds. Each test has a network of its own, so that this
machine's addresses do not matter."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import CalledProcessError
from threading import Event

import pytest

import dynamokv
from dynamokv.protocol.membership.joining import seeds
from dynamokv.runtime.process import seeds as look_ups
from dynamokv.runtime.startup.own_address import OwnAddress, choose
from dynamokv.transport import host_names
from tests.network import command, in_own_network
from tests.support.ports import free_addresses
from tests.waiting import until

A, B, C = (f"10.9.0.{number}:7401" for number in (1, 2, 3))


def on_host(*addresses):
    """Run the decorated function on a machine with these addresses, which reaches no other."""

    def run(body):
        def prepared():
            try:
                command("ip", "link", "add", "here", "type", "veth", "peer", "name", "there")
            except CalledProcessError:
                pytest.skip("this kernel has no virtual Ethernet devices")
            for address in addresses:
                command("ip", "address", "add", address, "dev", "here")
            for device in ("here", "there"):
                command("ip", "link", "set", device, "up")
            body()

        in_own_network(prepared)

    return run


def listed(*addresses):
    return {address: (address,) for address in addresses}


@pytest.fixture
def names(monkeypatch):
    """A name server's entries."""
    known = {}

    def look_up(host, *_, **__):
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(0, 0, 0, "", (number, 0)) for number in known[host]]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(look_ups, "SEEKING_SECONDS", 0.02)
    monkeypatch.setattr(seeds, "SETTLE_SECONDS", 0.0)
    return known


def test_a_seed_is_its_own_address_also_if_the_host_has_others():
    @on_host("10.9.0.7/24", "10.9.0.2/24", "10.8.0.1/24")
    def _():
        assert choose(listed(A, B, C), 7401) == OwnAddress(B)
        assert choose({"kv:7401": (A, B)}, 7401) == OwnAddress(B)
        assert choose(listed(A, "10.9.0.2:7500"), 7401) == OwnAddress("10.9.0.2:7500")


def test_a_host_that_may_bind_any_address_is_not_every_seed():
    @on_host("10.9.0.2/24")
    def _():
        try:
            Path("/proc/sys/net/ipv4/ip_nonlocal_bind").write_text("1")
        except OSError as error:
            pytest.skip(f"cannot configure the test's network: {error}")
        assert choose(listed(A, B, C), 7401) == OwnAddress(B)


def test_another_host_takes_the_address_that_leads_to_the_seeds():
    @on_host("10.8.0.1/24", "10.9.0.4/24")
    def _():
        assert choose(listed(A, B, C), 7401) == OwnAddress("10.9.0.4:7401")
        assert choose(listed("10.9.0.1:7500"), 0) == OwnAddress("10.9.0.4:7500")
        assert choose(listed(A, "10.9.0.2:7500"), 0) == OwnAddress("10.9.0.4:7401")
        assert choose(listed(A, "127.0.0.1:7401"), 0) == OwnAddress("10.9.0.4:7401")
        assert choose({"new:7401": (), "old:7401": (A,)}, 0) == OwnAddress("10.9.0.4:7401")
        assert choose(listed("10.7.0.1:7401"), 0) is None


def test_several_addresses_are_listed_in_the_error():
    @on_host("10.8.0.1/24", "10.9.0.1/24", "10.9.0.2/24")
    def _():
        with pytest.raises(dynamokv.ConfigError, match=f"{A}, {B}.*DYNAMOKV_ADDRESS"):
            dynamokv.join(seeds="10.9.0.1,10.9.0.2,10.9.0.3", insecure=True, engine="memory")
        with pytest.raises(dynamokv.ConfigError, match=f"10.8.0.1:7401, {A}"):
            choose(listed(C, "10.8.0.2:7401"), 7401)


def test_a_host_whose_name_is_a_loopback_address_advertises_the_name(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "Web1")

    @on_host("10.9.0.1/24")
    def _():
        resolved = {"web1.test:7401": ("127.0.1.1:7401",), "web2.test:7401": (B,)}
        assert choose(resolved, 7401) == OwnAddress("0.0.0.0:7401", "web1.test:7401")


@pytest.mark.slow
def test_a_process_beside_a_seed_with_a_port_takes_a_free_port():
    @on_host("10.9.0.1/24")
    def _():
        with dynamokv.join(A, insecure=True, engine="memory") as first:
            with dynamokv.join(seeds=[A], insecure=True, engine="memory") as second:
                assert second.address.startswith("127.0.0.1:")
                assert second.status()["cluster_id"] == first.status()["cluster_id"]
            with pytest.raises(dynamokv.AddressInUse, match=A):
                dynamokv.join(seeds=["10.9.0.1"], insecure=True, engine="memory")


def test_a_name_without_an_address_is_named_in_the_error(names):
    with pytest.raises(dynamokv.JoinTimeout, match=r"own address.*kv\.test:7401"):
        dynamokv.join(seeds=["kv.test"], insecure=True, timeout=0.05, engine="memory")


@pytest.mark.slow
def test_a_url_with_a_name_that_appears_later_is_a_complete_setting(names, tmp_path):
    (tmp_path / "secret").write_text(dynamokv.new_secret())
    (tmp_path / "secret").chmod(0o600)
    url = f"dynamokv://{tmp_path}/ring?seeds=kv.test&secret_file={tmp_path}/secret"

    @on_host("10.9.0.2/24")
    def _():
        with dynamokv.from_url(url) as kv, ThreadPoolExecutor(1) as pool:
            started = pool.submit(kv.start)
            until(started.running, "the start")
            names["kv.test"] = ["10.9.0.2"]
            assert started.result().address == B
            kv["key"] = 1
            with dynamokv.connect(["10.9.0.2"], secret_file=tmp_path / "secret") as client:
                assert client["key"] == 1


def test_without_dns_a_member_takes_its_address_from_its_record():
    @on_host("10.9.0.2/24", "10.9.1.2/24")
    def _():
        nowhere = {"ring:7401": ()}
        assert choose(nowhere, 0, [B, A, "10.9.1.2:7401"]) == OwnAddress(B)
        assert choose(nowhere, 0, [C, A]) == OwnAddress(B), "it has moved"
        assert choose(nowhere, 0, ["", A]) == OwnAddress(B), "it has left"
        assert choose(nowhere, 0, ["127.0.0.1:50123"]) is None, "it ran without seeds"
        assert choose(nowhere, 0, ["web-1:7401", "web-2:7401"]) is None


@pytest.mark.slow
@pytest.mark.parametrize("hangs", [False, True])
def test_a_member_restarts_while_the_name_server_is_down(names, tmp_path, monkeypatch, hangs):
    """Recycled workers waited for DNS, so that no host was ready."""
    [address] = free_addresses(1)
    url = f"dynamokv://{tmp_path}?seeds=ring:{address.split(':')[1]}&insecure=true"
    with dynamokv.join(address, data_dir=tmp_path) as kv:
        kv.put("session", "ada")
    is_over = Event()
    if hangs:
        monkeypatch.setattr(host_names, "look_up", lambda _: is_over.wait() and ())
    try:
        with dynamokv.from_url(url) as kv:
            assert (kv.address, kv.get("session")) == (address, "ada")
    finally:
        is_over.set()
