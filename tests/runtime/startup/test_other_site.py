"""A staging site with a copy of production's settings is refused, and harms nothing."""

import os
import socket
from contextlib import closing

import pytest

import dynamokv
from dynamokv.api.for_adapters.host import member_of_host
from dynamokv.cli import main
from dynamokv.runtime.startup import other_site
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from tests.support import needs

pytestmark = pytest.mark.slow


@pytest.fixture
def production(tmp_path):
    """The member of this host, and its settings. The seed stands for the other hosts."""
    with (
        dynamokv.join(data_dir=tmp_path / "seed", partitions=8) as seed,
        dynamokv.join(data_dir=tmp_path / "ring", partitions=8, seeds=[seed.address]) as member,
    ):
        yield member, {"address": member.address, "seeds": [seed.address], "partitions": 8}


def server(**settings):
    dynamokv.join(**settings, shared=True).close()


def command(**settings):
    with closing(member_of_host(dynamokv.NodeConfig(**settings, shared=True), 10)) as store:
        return store.get("key")


@pytest.mark.parametrize("first", [server, command])
def test_it_is_refused_also_after_the_member_has_stopped(production, tmp_path, first):
    member, settings = production
    for start in (first, server, command):
        with pytest.raises(dynamokv.AddressInUse, match="cluster=staging"):
            start(**settings, data_dir=tmp_path / "staging" / "ring")
        member.close()
    server(**settings, data_dir=tmp_path / "ring")


def test_the_directory_serves_at_another_port_or_for_another_cluster(production, tmp_path):
    member, settings = production
    for name in ("port", "cluster"):
        with pytest.raises(dynamokv.AddressInUse):
            server(**settings, data_dir=tmp_path / name)
    server(**settings | {"address": "127.0.0.1:0"}, data_dir=tmp_path / "port")
    member.close()
    own = {"seeds": [settings["address"]], "cluster": "staging"}
    server(**settings | own, data_dir=tmp_path / "cluster")


def test_a_replacement_that_started_too_early_says_so(production, tmp_path):
    member, settings = production
    with pytest.raises(dynamokv.AddressInUse):
        server(**settings, data_dir=tmp_path / "new")
    member.close()
    server(**settings, data_dir=tmp_path / "new", replace=settings["address"], wait=False)
    assert not (tmp_path / "new" / other_site.REFUSED).exists()


@pytest.mark.parametrize("other", [{}, {"address": "127.0.0.1:0"}])
def test_a_command_beside_its_own_unshared_member_is_a_client(production, tmp_path, other):
    member, settings = production
    member.put("key", 1)
    assert command(**settings | other, data_dir=tmp_path / "ring") == 1


def test_production_returns_after_an_intruder_had_its_address(production, tmp_path):
    member, settings = production
    member.close()
    with dynamokv.join(settings["address"]):
        for start in (server, command):
            with pytest.raises(dynamokv.AddressInUse):
                start(**settings, data_dir=tmp_path / "ring")
    server(**settings, data_dir=tmp_path / "ring")


def test_another_program_at_the_port_leaves_no_note(tmp_path, monkeypatch):
    monkeypatch.setattr(other_site, "ANSWER_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        with pytest.raises(dynamokv.AddressInUse):
            server(address=address, seeds=[address], data_dir=tmp_path)
    server(address=address, seeds=[address], data_dir=tmp_path)


@needs.root
def test_a_command_of_root_leaves_the_directory_to_the_application(production, tmp_path):
    (tmp_path / "app").mkdir()
    os.chown(tmp_path / "app", 1000, 1000)
    with pytest.raises(dynamokv.AddressInUse):
        command(**production[1], data_dir=tmp_path / "app" / "ring")
    assert (tmp_path / "app" / "ring").stat().st_uid == 1000


def test_the_command_line_does_not_write_to_production(production, tmp_path, capsys):
    member, settings = production
    url = f"dynamokv://{tmp_path}/staging?address={member.address}&seeds={settings['seeds'][0]}"
    assert main(["put", url, "key", "1"]) != 0
    assert "cluster=staging" in capsys.readouterr().err
    assert member.get("key") is None


def test_another_volume_at_the_same_path_is_a_sidecar_or_a_replacement(
    production, tmp_path, monkeypatch
):
    member, settings = production
    # As in two containers: the member keeps its volume, and their paths have separate locks.
    monkeypatch.setattr(DirectoryGuard, "check", lambda _: "")
    monkeypatch.setattr("dynamokv.runtime.system.path_lock.IN_MEMORY", tmp_path)
    member.put("key", 1)
    (tmp_path / "ring").rename(tmp_path / "out of sight")
    assert command(**settings, data_dir=tmp_path / "ring") == 1
    with pytest.raises(dynamokv.AddressInUse):
        server(**settings, data_dir=tmp_path / "ring")
    assert not (tmp_path / "ring" / other_site.REFUSED).exists()


def test_the_note_has_its_documented_format(production, tmp_path):
    member, settings = production
    with pytest.raises(dynamokv.AddressInUse):
        server(**settings, data_dir=tmp_path / "staging")
    assert (tmp_path / "staging" / "REFUSED").read_text() == f"dynamokv {member.address}\n"
