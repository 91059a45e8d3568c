"""Lines of an env file as Docker and systemd pass them on: with their remarks and quotes."""

from __future__ import annotations

import os
from dataclasses import fields, replace
from pathlib import Path
from typing import Final

import pytest

import dynamokv
from dynamokv import ClientConfig, ConfigError, NodeConfig

REMARKS: Final = ("{}  # on /dev/sda", "{}\t#SSD\r", '"{}" # "fast"', "'{}'# x", "  # {}")


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in [name for name in os.environ if name.startswith("DYNAMOKV_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("line", REMARKS)
def test_a_remark_is_refused_in_every_variable(monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    """After a directory, it started an empty store. After a name, it named another ring."""
    secret = dynamokv.new_secret()
    values = {"secret": secret, "seeds": "127.0.0.1:1", "engine": "lsm", "data_dir": "ring"}
    for name in ("config", *(field.name for field in fields(NodeConfig))):
        with monkeypatch.context() as patched:
            patched.setenv(variable := f"DYNAMOKV_{name.upper()}", line.format(values.get(name, 1)))
            with pytest.raises(ConfigError, match=f"^{variable}.*remark.*'#'") as raised:
                NodeConfig.load()
        assert secret not in str(raised.value)


@pytest.mark.parametrize(
    "line", ['"{}', "\u201c{}\u201d", '{}"', "{};", "{} \\", "{} #2", "{}# x", "{} ; x", "{} // x"]
)
def test_a_slip_does_not_lead_away_from_a_directory(tmp_path: Path, line: str) -> None:
    (tmp_path / "ring").mkdir()
    with pytest.raises(ConfigError, match="data_dir must be a path without"):
        NodeConfig(data_dir=line.format(tmp_path / "ring"))


@pytest.mark.parametrize("name", ["c#", "C# code/ring", "#a/ring", "disk #2/ring", "James'", "a;b"])
def test_a_new_path_may_have_such_characters(tmp_path: Path, name: str) -> None:
    assert NodeConfig(data_dir=f"{tmp_path}/{name}").data_dir == tmp_path / name


def test_a_name_that_exists_is_taken_as_written(tmp_path: Path) -> None:
    (made := tmp_path / "ring # SSD").mkdir()
    (tmp_path / "ring").mkdir()
    for meant in (made, made / "new"):
        assert NodeConfig(data_dir=str(meant)).data_dir == meant


def test_a_name_may_have_a_hash_in_quotes_or_in_code(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_CLUSTER", '"shop # 1"')
    monkeypatch.setenv("DYNAMOKV_ZONE", "rack #3")
    found = replace(NodeConfig.load(region="eu # west"))
    assert (found.cluster, found.zone, found.region) == ("shop # 1", "rack #3", "eu # west")


@pytest.mark.parametrize("name", ["cluster", "zone", "region"])
def test_a_remark_in_a_name_is_refused_beside_stored_data_too(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str
) -> None:
    """A remark moved a member to a zone of its own, so two copies could share a rack."""
    (tmp_path / "CURRENT").touch()
    monkeypatch.setenv(f"DYNAMOKV_{name.upper()}", "shop # live")
    with pytest.raises(ConfigError, match="quotes"):
        NodeConfig.load(data_dir=tmp_path)
    with pytest.raises(ConfigError, match="quotes"):
        ClientConfig.load(nodes="a:1")


def test_a_byte_order_mark_does_not_hide_a_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("\ufeffDYNAMOKV_DATA_DIR", "ring \r")
    assert NodeConfig.load().data_dir == Path("ring")


def test_empty_quotes_count_as_unset(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("CONFIG", "ZONE", "WEIGHT", "SECRET_FILE"):
        monkeypatch.setenv(f"DYNAMOKV_{name}", '""\r')
    assert NodeConfig.load() == NodeConfig()
