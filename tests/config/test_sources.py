"""Files as editors save them, and environments as platforms and deployments fill them."""

from __future__ import annotations

import os
from dataclasses import fields
from pathlib import Path
from typing import Final

import pytest

import dynamokv
from dynamokv import ClientConfig, ConfigError, NodeConfig, config

SAMPLE: Final = '# Größe\nseeds = ["a:1",\n  "b:2"]\nzone = "süd"\nweight = 3\n'


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("DYNAMOKV_")]:
        monkeypatch.delenv(name)


@pytest.fixture
def toml(tmp_path: Path) -> Path:
    return tmp_path / "app.toml"


@pytest.mark.parametrize("ends", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"]
)
def test_a_file_as_an_editor_saves_it(toml: Path, encoding: str, ends: str) -> None:
    toml.write_bytes(SAMPLE.replace("\n", ends).encode(encoding))
    config = NodeConfig.load(toml)
    assert (config.seeds, config.zone, config.weight) == (("a:1", "b:2"), "süd", 3)


def test_another_encoding_is_named_with_its_line(toml: Path) -> None:
    toml.write_bytes(SAMPLE.replace("# Größe", "").encode("latin-1"))
    with pytest.raises(ConfigError, match=r"app\.toml is not TOML: line 4 is not UTF-8"):
        NodeConfig.load(toml)


def test_a_value_is_refused_with_its_line(toml: Path) -> None:
    toml.write_text('cluster = """\nweight = 1\n"""\n"weight" = 0\n')
    with pytest.raises(ConfigError, match=r"app\.toml, line 4: weight must be between"):
        NodeConfig.load(toml)
    toml.write_text('zone = "a"\n\n[dynamokv]\nweight = 1\n')
    with pytest.raises(ConfigError, match=r"dynamokv; known .*\(line 3\)\. Settings .* top of the"):
        NodeConfig.load(toml)


@pytest.mark.parametrize("kind", [NodeConfig, ClientConfig])
def test_every_field_is_parsed(kind: type[NodeConfig | ClientConfig]) -> None:
    """A field without a parser would hold the unparsed value from the environment."""
    parsers = (
        config.settings._NODE_PARSERS if kind is NodeConfig else config.settings._CLIENT_PARSERS
    )
    assert set(parsers) == {field.name for field in fields(kind)}


def test_a_value_is_refused_with_its_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_WEIGHT", "many")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_WEIGHT: weight must be a whole number"):
        NodeConfig.load()
    assert NodeConfig.load(weight=2).weight == 2, "what is not used is not looked at"
    monkeypatch.delenv("DYNAMOKV_WEIGHT")
    monkeypatch.setenv("DYNAMOKV_ADDRESS", "10.0.0.1:7401")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_ADDRESS: address .* insecure=True"):
        NodeConfig.load()
    monkeypatch.setenv("DYNAMOKV_NODES", " , ")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_NODES: nodes is empty"):
        ClientConfig.load()


def test_a_serializer_from_the_environment_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DYNAMOKV_SERIALIZER", "json")
    for opening in (dynamokv.join, lambda: dynamokv.connect(["127.0.0.1:1"])):
        with pytest.raises(ConfigError, match=r"^DYNAMOKV_SERIALIZER: serializer must be an obj"):
            opening()


def test_an_empty_variable_counts_as_unset(
    monkeypatch: pytest.MonkeyPatch, toml: Path, tmp_path: Path
) -> None:
    toml.write_text('zone = "file"\n')
    monkeypatch.setenv("DYNAMOKV_CONFIG", f" {toml}\n")
    for field in NodeConfig.__dataclass_fields__:
        if field != "data_dir":
            monkeypatch.setenv(f"DYNAMOKV_{field.upper()}", "" if field < "m" else " \n")
    assert NodeConfig.load() == NodeConfig(zone="file")
    monkeypatch.setenv("DYNAMOKV_CONFIG", "")
    assert NodeConfig.load() == NodeConfig()
    monkeypatch.setenv("DYNAMOKV_DATA_DIR", "")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_DATA_DIR: data_dir .* is empty"):
        NodeConfig.load()
    assert NodeConfig.load(data_dir=tmp_path).data_dir == tmp_path


PLATFORM: Final = {
    "DYNAMOKV_SERVICE_HOST": "10.96.0.7",
    "DYNAMOKV_SERVICE_PORT": "7401",
    "DYNAMOKV_SERVICE_PORT_CLIENT": "7401",
    "DYNAMOKV_PORT": "tcp://10.96.0.7:7401",
    "DYNAMOKV_PORT_7401_TCP": "tcp://10.96.0.7:7401",
    "DYNAMOKV_PORT_7401_TCP_PROTO": "tcp",
    "DYNAMOKV_PORT_7401_TCP_PORT": "7401",
    "DYNAMOKV_PORT_7401_TCP_ADDR": "10.96.0.7",
    "DYNAMOKV_HEADLESS_SERVICE_HOST": "10.96.0.8",
    "DYNAMOKV_HEADLESS_PORT": "udp://10.96.0.8:53",
    "DYNAMOKV_NAME": "/web/dynamokv",
    "DYNAMOKV_ENV_PYTHON_VERSION": "3.11.7",
    "DYNAMOKV_1_NAME": "/web/dynamokv_1",
    "DYNAMOKV_1_ENV_ZONE": "a",
}


def test_kubernetes_and_docker_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable, value in PLATFORM.items():
        monkeypatch.setenv(variable, value)
    assert NodeConfig.load() == NodeConfig()


@pytest.mark.parametrize(
    ("variable", "value"),
    [("DYNAMOKV_PORT", "7401"), ("DYNAMOKV_NAME", "a"), ("DYNAMOKV_ENV_A", "1"),
     ("DYNAMOKV_HOST", "10.0.0.1"), ("DYNAMOKV_ENV", "prod")],
)  # fmt: skip
def test_unknown_variables_that_resemble_platform_ones_are_refused(
    monkeypatch: pytest.MonkeyPatch, variable: str, value: str
) -> None:
    monkeypatch.setenv(variable, value)
    with pytest.raises(ConfigError, match=f"unknown environment variable {variable}; .*DYNAMOKV_A"):
        NodeConfig.load()
