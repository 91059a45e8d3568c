"""Who can use a member without a secret, by its port and by its files."""

import logging
import multiprocessing
import os
import socket
from contextlib import suppress

import pytest

import dynamokv
from dynamokv.security.secret import Secret
from dynamokv.storage.memory import MemoryEngine
from dynamokv.transport import socket_users, user_gate
from tests.api.test_shared_mistakes import NOBODY
from tests.support import needs
from tests.support.handles import runtime_of
from tests.waiting import SECONDS

pytestmark = needs.linux


def has_ipv6():
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


def read(address):
    with dynamokv.connect([address], timeout=SECONDS) as client:
        return client.get("key")


def read_as_nobody(address):
    """The value of the key, or the error."""

    def child(end):
        os.setuid(NOBODY)
        try:
            end.send(read(address))
        except dynamokv.DynamoKVError as error:
            end.send(f"{type(error).__name__}: {error}")

    here, there = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=child, args=(there,))
    process.start()
    there.close()
    found = here.recv()
    process.join(SECONDS)
    return found


@needs.root
@pytest.mark.slow
def test_a_url_of_a_directory_admits_no_other_user(tmp_path, caplog):
    """Any user of the machine could read and rewrite sessions through the member's port."""
    with dynamokv.from_url(f"dynamokv://{tmp_path}/ring?partitions=8") as kv:
        kv.put("key", 1)
        assert read(kv.address) == 1
        error = read_as_nobody(kv.address)
        assert error.startswith("AuthenticationError")
        assert "another user" in error
        assert read(kv.address) == 1
    assert caplog.text.count(f"id {NOBODY}") == 1
    assert "has no secret" not in caplog.text


@needs.root
@pytest.mark.slow
@pytest.mark.parametrize("address", ["127.0.0.1:0", "127.0.0.2:0", "localhost:0", "[::1]:0"])
def test_no_loopback_address_admits_another_user(address):
    """To spell out the default address let every user of the machine read and write all data."""
    if address.startswith("[") and not has_ipv6():
        pytest.skip("this machine has no IPv6")
    with dynamokv.join(address, partitions=8) as kv:
        kv.put("key", 1)
        assert read(kv.address) == 1
        assert "another user" in read_as_nobody(kv.address)


@needs.root
@pytest.mark.parametrize("settings", [{"insecure": True}, {}])
@pytest.mark.slow
def test_insecure_admits_all_users_and_a_directory_its_owner(tmp_path, caplog, settings):
    caplog.set_level(logging.INFO, "dynamokv")
    if not settings:
        os.chown(tmp_path, NOBODY, NOBODY)
    with dynamokv.join(data_dir=tmp_path, partitions=8, **settings) as kv:
        kv.put("key", 1)
        assert read(kv.address) == read_as_nobody(kv.address) == 1
    assert ("every user of this machine" in caplog.text) == bool(settings)


@pytest.mark.parametrize("user", [NOBODY - 1, None])
def test_a_connection_of_another_user_does_not_pass_beside_an_admitted_one(monkeypatch, user):
    with dynamokv.join(partitions=8) as kv, socket.socket() as other:
        other.settimeout(SECONDS)
        other.connect(("127.0.0.1", int(kv.address.rpartition(":")[2])))
        users = {other.getsockname(): user}
        monkeypatch.setattr(user_gate, "user_of", lambda at, _: users.get(at, os.geteuid()))
        assert read(kv.address) is None
        other.setblocking(False)  # it has ended already, or ``recv`` raises
        with suppress(ConnectionError):
            while other.recv(100):
                pass


def test_the_gate_leaves_a_socket_alone_that_got_the_number_of_a_connection():
    with dynamokv.join(partitions=8) as kv, socket.socket(type=socket.SOCK_DGRAM) as own:
        own.bind(("127.0.0.1", int(kv.address.rpartition(":")[2])))
        own.connect(own.getsockname())
        socket.setdefaulttimeout(SECONDS)
        try:
            assert not runtime_of(kv).transport.gate._admit_or_cut(own.fileno())
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(own.fileno())
        assert own.send(b"open") == 4


@pytest.fixture
def home(tmp_path, monkeypatch):
    """That of a user on a system which does not say who connects."""
    monkeypatch.setattr(socket_users, "user_of", lambda *_: None)
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


@pytest.mark.slow
def test_a_system_that_tells_no_users_admits_those_with_the_users_secret(home, monkeypatch):
    """It admitted every user of the machine, with a warning."""
    with dynamokv.join() as kv, dynamokv.join(seeds=[kv.address]):
        kv.put("key", 1)
        assert read(kv.address) == 1
        assert [(it.name, it.stat().st_mode & 0o777) for it in home.iterdir()] == [
            (".dynamokv-secret", 0o600)
        ]
        (other := home / "other").mkdir()
        monkeypatch.setenv("HOME", str(other))
        with pytest.raises(dynamokv.AuthenticationError):
            read(kv.address)


@pytest.mark.slow
def test_an_insecure_member_needs_no_secret_of_the_user(home):
    with dynamokv.join(insecure=True, partitions=8) as kv:
        assert (read(kv.address), [*home.iterdir()]) == (None, [])


@pytest.mark.slow
def test_a_user_without_a_home_starts_with_the_named_setting(home, monkeypatch):
    monkeypatch.setenv("HOME", str(home / "missing"))
    with pytest.raises(dynamokv.ConfigError, match="secret_file"):
        dynamokv.join(partitions=8)
    (file := home / "secret").touch(0o600)
    file.write_text(Secret.new().reveal())
    dynamokv.join(partitions=8, secret_file=file, engine="memory").close()


@pytest.mark.parametrize("has_netlink", [True, pytest.param(False, marks=needs.proc)])
def test_only_an_open_socket_has_a_user(monkeypatch, has_netlink):
    if not has_netlink:
        monkeypatch.setattr(socket_users, "_NETLINK_SOCK_DIAG", -1)
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as client:
            ends = client.getsockname(), client.getpeername()
            assert socket_users.user_of(*ends) == os.geteuid()
        assert socket_users.user_of(*ends) is None
        assert socket_users.user_of(server.getsockname(), ("127.0.0.1", 1)) is None
    with dynamokv.join(partitions=8) as kv:
        assert runtime_of(kv).transport.gate is not None
        assert read(kv.address) is None


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("has_netlink", [True, pytest.param(False, marks=needs.proc)])
def test_the_user_of_an_ipv6_socket_is_known(monkeypatch, has_netlink):
    if not has_netlink:
        monkeypatch.setattr(socket_users, "_NETLINK_SOCK_DIAG", -1)
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        listening = server.getsockname()[:2]
        assert socket_users.user_of(listening, socket_users.LISTENING) == os.geteuid()
        with socket.create_connection(listening) as client:
            assert socket_users.user_of(client.getsockname()[:2], listening) == os.geteuid()


@pytest.mark.parametrize("shared", [False, True])
def test_files_and_sockets_are_private_whatever_the_umask(tmp_path, shared):
    ring, before = tmp_path / "app" / "ring", os.umask(0)
    try:
        with dynamokv.join(data_dir=ring, shared=shared, partitions=8):
            assert {path.stat().st_mode & 0o777 for path in ring.iterdir()} == {0o600}
    finally:
        os.umask(before)
    assert [path.stat().st_mode & 0o777 for path in (ring.parent, ring)] == [0o755, 0o700]


def test_the_directory_of_a_custom_engine_is_closed_to_others(tmp_path):
    tmp_path.chmod(0o755)
    dynamokv.join(data_dir=tmp_path, engine=lambda _: MemoryEngine(), partitions=8).close()
    assert tmp_path.stat().st_mode & 0o777 == 0o750
