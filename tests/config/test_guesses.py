"""A setting of another store gets a pointer to ours, wherever it is written."""

import re
from dataclasses import fields

import pytest

import dynamokv
from dynamokv import ClientConfig, ConfigError, NodeConfig
from dynamokv.cli import main
from dynamokv.config import guesses


@pytest.mark.parametrize(
    ("guess", "pointer"),
    [
        ("replication_factor", "setting n"),
        ("replicationFactor", "setting n"),
        ("r", "consistency sets"),
        ("W", "consistency sets"),
        ("resolver", "kv.bucket"),
        ("contact_points", "in seeds"),
    ],
)
def test_a_guess_gets_a_pointer(guess, pointer, tmp_path):
    file = tmp_path / "ring.toml"
    file.write_text(f"{guess} = 2")
    for attempt in (
        lambda: dynamokv.join(**{guess: 2}),
        lambda: dynamokv.connect(**{guess: 2}),
        lambda: dynamokv.from_url(f"dynamokv://{tmp_path}?{guess}=2"),
        lambda: dynamokv.join(config=file),
    ):
        with pytest.raises(ConfigError, match=f"{guess}; .*{pointer}"):
            attempt()


@pytest.mark.parametrize(
    ("call", "name", "pointer"),
    [
        (dynamokv.join, "nodes", "in seeds"),
        (dynamokv.join, "SEEDS", "did you mean seeds"),
        (dynamokv.connect, "seeds", "in nodes"),
        (dynamokv.connect, "n", "only members"),
        (dynamokv.connect, "http_port", "did you mean nodes"),
    ],
)
def test_the_pointer_fits_a_member_or_a_client(call, name, pointer):
    with pytest.raises(ConfigError, match=pointer):
        call(**{name: 2})


def test_the_pointer_is_spelled_like_the_guess(monkeypatch, capsys):
    assert main(["member", "--replication-factor=3"])
    assert "setting --n " in capsys.readouterr().err
    monkeypatch.setenv("DYNAMOKV_REPLICAS", "3")
    with pytest.raises(ConfigError, match=r"DYNAMOKV_N$"):
        NodeConfig.load()


def test_advice_names_settings_that_exist():
    named = set(re.findall(r"\{(\w+)\}", " ".join(guesses._ADVICE.values())))
    assert {"n"} < named <= {it.name for it in (*fields(NodeConfig), *fields(ClientConfig))}
