"""Commands find their ring as the library does: by addresses, settings, a URL or a directory."""

from __future__ import annotations

import pytest

import dynamokv
from dynamokv.cli import main
from tests.cli.commands import start_member

pytestmark = pytest.mark.usefixtures("without_settings")

NAME = "shop\x1b[31m\nx"


@pytest.fixture(scope="module")
def secret_file(tmp_path_factory):
    file = tmp_path_factory.mktemp("secret") / "secret"
    file.touch(0o600)
    file.write_text(dynamokv.new_secret())
    return file


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("a ring?")


@pytest.fixture(scope="module")
def kv(secret_file, directory):
    settings = {"cluster": "shop", "secret_file": secret_file, "partitions": 4, "durability": "os"}
    with dynamokv.join(data_dir=directory, shared=True, **settings) as node:
        node["key"] = "value"
        yield node


@pytest.fixture(params=["environment", "member's file", "shared file", "url", "directory"])
def ring(request, kv, secret_file, directory, tmp_path, monkeypatch):
    """The argument for the ring, with the settings that it needs."""
    if request.param == "url":
        return f"dynamokv://{kv.address}?cluster=shop&secret_file={secret_file}"
    if request.param == "directory":
        return str(directory)
    if request.param == "environment":
        monkeypatch.setenv("DYNAMOKV_CLUSTER", "shop")
        monkeypatch.setenv("DYNAMOKV_SECRET_FILE", str(secret_file))
        return kv.address
    place = f'address = "{kv.address}"' if request.param == "member's file" else "shared = true"
    file = tmp_path / "member.toml"
    file.write_text(
        f'{place}\ncluster = "shop"\nsecret_file = "{secret_file}"\ndata_dir = "{directory}"\n'
        'partitions = 4\ndurability = "os"\n'
    )
    monkeypatch.setenv("DYNAMOKV_CONFIG", str(file))
    return "-"


@pytest.mark.slow
def test_commands_find_the_ring(ring, tmp_path, capsys):
    place, file = str(tmp_path / "backups"), str(tmp_path / "keys.jsonl")
    for command, *words in (
        ["get", "key"],
        ["keys"],
        ["put", "other", "1"],
        ["delete", "other"],
        ["status", "--all", "--timeout", "1min"],
        ["plan", "--joining", "1"],
        ["backup", place, "--share", "1"],
        ["restore", place, "--keep-existing"],
        ["export", file, "--share", "1"],
        ["import", file],
    ):
        assert main([command, ring, *words]) == 0, capsys.readouterr().err
    assert capsys.readouterr().out.startswith("value\nkey\nring 'shop'")


def test_an_option_overrides_the_environment(kv, secret_file, tmp_path, monkeypatch):
    file = tmp_path / "client.toml"
    file.write_text(f'nodes = ["{kv.address}"]\nsecret_file = "{secret_file}"')
    monkeypatch.setenv("DYNAMOKV_CLUSTER", "another")
    assert main(["status", "--config", str(file), "--cluster", "shop"]) == 0


@pytest.mark.slow
def test_a_member_takes_its_address_from_its_file(tmp_path):
    (tmp_path / "member.toml").write_text('address = "127.0.0.1:0"')
    member = start_member(tmp_path, "--config", "member.toml", "--timeout", "1min")
    assert member.stop(15).startswith("stopped")


def test_a_command_never_starts_a_shared_member(tmp_path, capsys):
    assert main(["status", str(tmp_path), "--timeout", "200ms"]) == 1
    assert "no process runs the shared member" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_the_member_of_a_directory_is_asked_to_leave(kv, directory, capsys):
    assert main(["leave", str(directory)]) == 1
    assert "ChangeRefused" in capsys.readouterr().err  # it is the last one
    assert main(["leave", str(directory), "127.0.0.1:1"]) == 1
    assert "no member has the address" in capsys.readouterr().err


@pytest.mark.slow
def test_the_url_of_a_running_host_serves_to_make_another_member_leave(tmp_path):
    url = f"dynamokv://{tmp_path}?partitions=8"
    with (
        dynamokv.from_url(url).start() as here,
        dynamokv.join(seeds=[here.address], partitions=8) as other,
    ):
        assert main(["leave", url, other.address]) == 0
        assert [*here.status()["members"]] == [here.node_id]


@pytest.mark.parametrize(
    "words",
    [["get", "key"], ["import", "keys.jsonl"], ["backup", "no/backups"], ["remove", "5d1e"]],
)
def test_swapped_arguments_get_a_hint(words, capsys):
    assert main([*words, "127.0.0.1:1"]) == 2
    assert f"put 127.0.0.1:1 before {words[1]}" in capsys.readouterr().err


@pytest.mark.sampled
@pytest.mark.parametrize("time", ["soon", "0", "nan", "5 parsecs"])
def test_a_wrong_duration_is_named(time, capsys):
    assert main(["put", "127.0.0.1:1", "key", "value", "--ttl", time]) == 2
    assert "such as 30, 500ms or 5min" in capsys.readouterr().err


def test_control_characters_in_names_are_printed_as_text(tmp_path, capsys):
    with dynamokv.join(cluster=NAME, partitions=4) as node:
        assert main(["backup", node.address, str(tmp_path), "--cluster", NAME]) == 0
    capsys.readouterr()
    for words, lines in (
        (["backups", str(tmp_path)], 2),
        (["verify", str(tmp_path / NAME)], 1),
        (["keygen", NAME], 1),
    ):
        main(words)
        said = "".join(capsys.readouterr())
        assert r"shop\x1b[31m\nx" in said
        assert said.count("\n") == lines


def test_a_secret_in_the_wrong_place_is_not_repeated(capsys):
    secret = dynamokv.new_secret()
    assert main(["keygen", secret]) == 2
    assert secret not in capsys.readouterr().err
